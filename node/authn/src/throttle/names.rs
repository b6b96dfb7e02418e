//! Masks typed names that no source knows: people sometimes type a password into the field for the name.
//!
//! A mask is a digest under a key of the cluster. So all nodes write the same one, which can be counted, and whoever has only
//! the record cannot try names. An operator who knows the name still finds its events, also after a change of keys.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::Hash;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;

use super::{Throttle, digest};
use castor_user::UserKey;
use castor_user::name::to_skeleton;
use castor_util::boxed;
use castor_util::clock::Rng;

/// What a mask begins with.
const MASK: &str = "masked:";
/// Bytes of the digest in a mask.
const MASK_BYTES: usize = 10;
/// Names that a node remembers because a source has had them.
const KNOWN_MAX: usize = 10_000;
/// Masks that a node remembers, as many as refusals.
const MASKS_MAX: usize = 4_000;
/// Names that are looked up at the same time. Whoever tries many gets masks for the others, and directories get no flood.
const ASKING_MAX: usize = 4;
/// Time for the sources to find a name.
const PATIENCE: Duration = Duration::from_secs(1);

type Digest = [u8; 16];

/// What a node remembers of typed names.
pub(super) struct Names {
    /// A key of this process: these digests never leave it.
    secret: [u8; 32],
    known: Mutex<Lately<Digest>>,
    /// Each with the digest of its name, for searches when the key of the cluster is gone.
    masks: Mutex<Lately<(Digest, String)>>,
    asking: Semaphore,
}

/// The last values, each once.
struct Lately<T> {
    most: usize,
    all: HashSet<T>,
    order: VecDeque<T>,
}

impl<T: Clone + Eq + Hash> Lately<T> {
    fn of(most: usize) -> Mutex<Self> {
        Mutex::new(Self {
            most,
            all: HashSet::new(),
            order: VecDeque::new(),
        })
    }

    fn enter(&mut self, value: T) {
        if self.all.insert(value.clone()) {
            self.order.push_back(value);
        }
        if self.order.len() > self.most
            && let Some(oldest) = self.order.pop_front()
        {
            self.all.remove(&oldest);
        }
    }
}

impl Names {
    pub(super) fn new() -> Self {
        Self {
            secret: Rng::system().bytes(),
            known: Lately::of(KNOWN_MAX),
            masks: Lately::of(MASKS_MAX),
            asking: Semaphore::new(ASKING_MAX),
        }
    }

    fn digest(&self, text: &str) -> Digest {
        let hash = blake3::keyed_hash(&self.secret, text.as_bytes());
        hash.as_bytes().first_chunk().copied().unwrap_or_default()
    }
}

impl Throttle {
    /// Remembers that a source has this name.
    pub fn learn(&self, name: &str) {
        let names = &self.0.names;
        let digest = names.digest(UserKey::of(name).as_str());
        let known = names.known.lock();
        known.unwrap_or_else(PoisonError::into_inner).enter(digest);
    }

    /// The typed name for the record, or its mask if this node knows of no source that has it. Asks no directory.
    #[boxed]
    pub async fn shown(&self, typed: &str) -> String {
        match self.remembers(typed) || self.is_listed(typed).await {
            true => typed.to_owned(),
            false => self.mask(typed),
        }
    }

    /// The same, after a look into all sources. It takes the same time for every name.
    #[boxed]
    pub async fn shown_or_found(&self, typed: &str) -> String {
        match self.finds(typed).await {
            true => typed.to_owned(),
            false => self.mask(typed),
        }
    }

    /// Whether a source has this name; false if none can tell now.
    #[boxed]
    pub async fn finds(&self, name: &str) -> bool {
        let config = self.0.config.load_full();
        let name = config.authn.parse_typed_name(name);
        let name = name.as_str();
        if self.remembers(name) || self.is_listed(name).await {
            return true;
        }
        let Ok(_turn) = self.0.names.asking.try_acquire() else {
            return false;
        };
        let mut is_found = false;
        for source in &self.0.people {
            let knows = tokio::time::timeout(PATIENCE, source.knows(name)).await;
            is_found |= knows == Ok(Some(true));
        }
        if is_found {
            self.learn(name);
        }
        is_found
    }

    fn remembers(&self, name: &str) -> bool {
        let names = &self.0.names;
        let known = names.known.lock();
        let known = known.unwrap_or_else(PoisonError::into_inner);
        known
            .all
            .contains(&names.digest(UserKey::of(name).as_str()))
    }

    /// Whether the users file has the name. It answers at once.
    async fn is_listed(&self, name: &str) -> bool {
        let file = self.0.people.iter().find(|source| source.name() == "file");
        match file {
            Some(file) => file.knows(name).await == Some(true),
            None => false,
        }
    }

    /// What stands for this name in the record.
    pub fn mask(&self, name: &str) -> String {
        let config = self.0.config.load();
        let name = config.authn.parse_typed_name(name);
        let name = name.as_str();
        let mask = masked(&digest(self.0.handle.keyring().current(), name));
        let names = &self.0.names;
        let own = names.digest(&to_skeleton(name));
        let masks = names.masks.lock();
        let mut masks = masks.unwrap_or_else(PoisonError::into_inner);
        masks.enter((own, mask.clone()));
        mask
    }

    /// Everything that may stand for this name in the record: a mask for each key, and those of keys that are gone.
    pub fn masks(&self, name: &str) -> BTreeSet<String> {
        let config = self.0.config.load();
        let name = config.authn.parse_typed_name(name);
        let name = name.as_str();
        let ring = self.0.handle.keyring();
        let mut found: BTreeSet<String> =
            ring.iter().map(|key| masked(&digest(key, name))).collect();
        let names = &self.0.names;
        let own = names.digest(&to_skeleton(name));
        let masks = names.masks.lock();
        let masks = masks.unwrap_or_else(PoisonError::into_inner);
        let earlier = masks.order.iter().filter(|(digest, _)| *digest == own);
        found.extend(earlier.map(|(_, mask)| mask.clone()));
        found
    }
}

/// The mask of a name with this digest.
pub(super) fn masked(digest: &Digest) -> String {
    let bytes = digest.iter().take(MASK_BYTES);
    let digits: String = bytes.map(|byte| format!("{byte:02x}")).collect();
    format!("{MASK}{digits}")
}

/// Whether a text is a mask.
pub fn is_mask(text: &str) -> bool {
    let digits = text.strip_prefix(MASK);
    digits.is_some_and(|digits| {
        digits.len() == 2 * MASK_BYTES && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_names_are_remembered() {
        let lately = Lately::of(2);
        let mut lately = lately.lock().unwrap();
        for number in [1, 2, 2, 3] {
            lately.enter(number);
        }
        assert_eq!(lately.order, [2, 3]);
        assert!(lately.all.len() == 2 && !lately.all.contains(&1));
    }

    #[test]
    fn a_mask_says_nothing_about_the_length_of_a_name() {
        let mask = masked(&[0xab; 16]);
        assert_eq!(mask, "masked:abababababababababab");
        assert!(is_mask(&mask) && !is_mask("masked:ab") && !is_mask("jane"));
    }
}
