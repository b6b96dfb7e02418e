//! Masks unknown user names in the audit log, because users sometimes enter a password in the name
//! field.
//!
//! A mask is a digest under a cluster key. All nodes write the same mask for a name, so its events
//! can be counted, but the log alone does not allow guessing names. An operator who knows the name
//! can still find its events, even after a key rotation.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::Hash;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;

use super::{Throttle, name_digest};
use castor_user::UserKey;
use castor_user::name::to_skeleton;
use castor_util::boxed;
use castor_util::clock::Rng;

const MASK_PREFIX: &str = "masked:";
/// Bytes of the digest in a mask.
const MASK_BYTES: usize = 10;
/// How many existing user names a node caches.
const MAX_KNOWN_NAMES: usize = 10_000;
/// Equals the number of rejected logins that a node retains.
const MAX_RECENT_MASKS: usize = 4_000;
/// Beyond this, names are masked without a lookup, so that an attacker cannot flood the
/// directories.
const MAX_CONCURRENT_LOOKUPS: usize = 4;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

type NameDigest = [u8; 16];

/// This node's cache of entered names.
pub(super) struct NameCache {
    /// A per-process key. Digests under it never leave the process.
    secret: [u8; 32],
    known: Mutex<BoundedSet<NameDigest>>,
    /// Recent masks with the local digest of their name, for searches after their cluster key has
    /// been removed.
    masks: Mutex<BoundedSet<(NameDigest, String)>>,
    lookups: Semaphore,
}

/// A set that evicts its oldest value when it is full.
struct BoundedSet<T> {
    capacity: usize,
    members: HashSet<T>,
    order: VecDeque<T>,
}

impl<T: Clone + Eq + Hash> BoundedSet<T> {
    fn with_capacity(capacity: usize) -> Mutex<Self> {
        Mutex::new(Self {
            capacity,
            members: HashSet::new(),
            order: VecDeque::new(),
        })
    }

    fn insert(&mut self, value: T) {
        if self.members.insert(value.clone()) {
            self.order.push_back(value);
        }
        if self.order.len() > self.capacity
            && let Some(oldest) = self.order.pop_front()
        {
            self.members.remove(&oldest);
        }
    }
}

impl NameCache {
    pub(super) fn new() -> Self {
        Self {
            secret: Rng::system().bytes(),
            known: BoundedSet::with_capacity(MAX_KNOWN_NAMES),
            masks: BoundedSet::with_capacity(MAX_RECENT_MASKS),
            lookups: Semaphore::new(MAX_CONCURRENT_LOOKUPS),
        }
    }

    fn digest(&self, text: &str) -> NameDigest {
        let hash = blake3::keyed_hash(&self.secret, text.as_bytes());
        hash.as_bytes().first_chunk().copied().unwrap_or_default()
    }
}

impl Throttle {
    /// Records that a user with this name exists.
    pub fn remember_name(&self, name: &str) {
        let cache = &self.0.names;
        let digest = cache.digest(UserKey::new(name).as_str());
        let known = cache.known.lock();
        known.unwrap_or_else(PoisonError::into_inner).insert(digest);
    }

    /// Returns the name if this node knows that the user exists, and otherwise its mask. Does not
    /// query any directory.
    #[boxed]
    pub async fn loggable_name(&self, name: &str) -> String {
        if self.is_remembered(name) || self.is_in_users_file(name).await {
            name.to_owned()
        } else {
            self.mask(name)
        }
    }

    /// Returns whether a source has this name. Returns false if that cannot be determined now.
    ///
    /// *Security*: the duration reveals the result, so use this only for authenticated operators.
    #[boxed]
    pub async fn user_exists(&self, name: &str) -> bool {
        let config = self.0.config.load_full();
        let name = config.authn.parse_typed_name(name);
        let name = name.as_str();
        if self.is_remembered(name) || self.is_in_users_file(name).await {
            return true;
        }
        let Ok(_permit) = self.0.names.lookups.try_acquire() else {
            return false;
        };
        let mut is_found = false;
        for source in &self.0.handlers {
            let result = tokio::time::timeout(LOOKUP_TIMEOUT, source.has_user(name)).await;
            is_found |= result == Ok(Some(true));
        }
        if is_found {
            self.remember_name(name);
        }
        is_found
    }

    fn is_remembered(&self, name: &str) -> bool {
        let cache = &self.0.names;
        let known = cache.known.lock();
        let known = known.unwrap_or_else(PoisonError::into_inner);
        known
            .members
            .contains(&cache.digest(UserKey::new(name).as_str()))
    }

    /// Returns whether the users file has this name. This needs no I/O.
    async fn is_in_users_file(&self, name: &str) -> bool {
        let file = self
            .0
            .handlers
            .iter()
            .find(|source| source.name() == "file");
        match file {
            Some(file) => file.has_user(name).await == Some(true),
            None => false,
        }
    }

    /// Returns the mask for a name under the current key.
    pub fn mask(&self, name: &str) -> String {
        let config = self.0.config.load();
        let name = config.authn.parse_typed_name(name);
        let name = name.as_str();
        let mask = format_mask(&name_digest(self.0.replica.keyring().current(), name));
        let cache = &self.0.names;
        let local_digest = cache.digest(&to_skeleton(name));
        let masks = cache.masks.lock();
        let mut masks = masks.unwrap_or_else(PoisonError::into_inner);
        masks.insert((local_digest, mask.clone()));
        mask
    }

    /// Returns all masks that the log may have for a name: one per key, and cached ones from
    /// removed keys.
    pub fn all_masks(&self, name: &str) -> BTreeSet<String> {
        let config = self.0.config.load();
        let name = config.authn.parse_typed_name(name);
        let name = name.as_str();
        let keyring = self.0.replica.keyring();
        let mut result: BTreeSet<String> = keyring
            .iter()
            .map(|key| format_mask(&name_digest(key, name)))
            .collect();
        let cache = &self.0.names;
        let local_digest = cache.digest(&to_skeleton(name));
        let masks = cache.masks.lock();
        let masks = masks.unwrap_or_else(PoisonError::into_inner);
        let cached = masks
            .order
            .iter()
            .filter(|(digest, _)| *digest == local_digest);
        result.extend(cached.map(|(_, mask)| mask.clone()));
        result
    }
}

pub(super) fn format_mask(digest: &NameDigest) -> String {
    format!("{MASK_PREFIX}{}", hex::encode(&digest[..MASK_BYTES]))
}

/// Returns whether a string has the format of a mask.
pub fn is_mask(text: &str) -> bool {
    let hex = text.strip_prefix(MASK_PREFIX);
    hex.is_some_and(|hex| {
        hex.len() == 2 * MASK_BYTES && hex.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounded_set_evicts_oldest() {
        let set = BoundedSet::with_capacity(2);
        let mut set = set.lock().unwrap();
        for number in [1, 2, 2, 3] {
            set.insert(number);
        }
        assert_eq!(set.order, [2, 3]);
        assert!(set.members.len() == 2 && !set.members.contains(&1));
    }

    #[test]
    fn mask_has_fixed_length() {
        let mask = format_mask(&[0xab; 16]);
        assert_eq!(mask, "masked:abababababababababab");
        assert!(is_mask(&mask) && !is_mask("masked:ab") && !is_mask("jane"));
    }
}
