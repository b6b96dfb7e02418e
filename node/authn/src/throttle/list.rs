//! Lists the failed sign-ins for operators, and clears them.
//!
//! A counter has only the digest of a user name. Names that a handler can list are found by computing their digests.
//! Any other name stays hidden, because it may be a password that somebody typed into the wrong field.

use std::collections::HashMap;
use std::net::Ipv6Addr;

use castor_proto::failures::FailureKey;
use castor_proto::ids::WallMs;
use castor_replication::driver::RequestError;
use castor_replication::engine::Tally;
use castor_util::boxed;

use super::clients::{DEVICES, unmarked};
use super::names::{is_mask, masked};
use super::{By, CODES, Purpose, Throttle, UNKNOWN, digest, rule_of};

/// Length of a handle in bytes, before hexadecimal encoding.
const HANDLE_BYTES: usize = 10;
/// Most keys in one command, because each requires a look at every minute that is kept.
const AT_ONCE: usize = 256;

/// Selects counters; a counter must match every given field.
#[derive(Debug, Clone, Default)]
pub struct Which {
    /// The handle of the counter.
    pub handle: Option<String>,
    /// Counters of this user name, from any address.
    pub user: Option<String>,
    /// Counters of this address or its network, for any user name and for the address alone.
    pub address: Option<String>,
    /// Only counters that refuse sign-ins now.
    pub refusing: bool,
    /// The client ids of all applications, which name their counters.
    pub clients: Vec<String>,
}

/// The failures of one user from one address, or of one address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    /// Name of the counter for operators, the same on every node.
    pub handle: String,
    /// What is counted.
    pub by: By,
    /// The user name or the client id, if it is known.
    pub user: Option<String>,
    /// The address, or the network that it belongs to; `-` if it is not known or does not matter.
    pub address: String,
    /// Failures within `authn.throttle.window`.
    pub failures: u64,
    /// Time of the latest failure.
    pub last: WallMs,
    /// When sign-ins are accepted again; `None` if they are not refused.
    pub until: Option<WallMs>,
    key: FailureKey,
}

/// Clearing stopped before the end.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct PartlyCleared {
    /// Number of counters that were cleared.
    pub done: usize,
    /// Why the rest was not.
    pub error: RequestError,
}

impl Throttle {
    /// Whether wrong passwords are counted.
    pub fn is_enabled(&self) -> bool {
        self.0.config.load().authn.throttle.enabled
    }

    /// The counters that matter now, the latest failure first. Goes through all counters and all user names, so call it
    /// on a blocking thread.
    pub fn counted(&self, which: &Which) -> Vec<Counted> {
        let config = self.0.config.load();
        let limits = &config.authn.throttle;
        let now = self.0.handle.now();
        let since = now.saturating_sub(limits.window.as_millis());
        let names = self.names(which);
        // An operator may have the mask of a name from the audit record.
        let mask = which.user.as_deref().filter(|user| is_mask(user));
        let tallies = self.0.handle.store().failures().all(since);
        let ring = self.0.handle.keyring();
        let devices: Vec<_> = ring.iter().map(|key| Some(digest(key, DEVICES))).collect();
        let counted = tallies.into_iter().map(|(key, tally)| {
            let by = match By::of(&key) {
                By::Client if devices.contains(&key.user) => By::Device,
                by => by,
            };
            let until = rule_of(limits, by).until(&tally, now);
            let mut counted = self.describe(key, by, &tally, until, &names);
            if let (Some(mask), Some(user)) = (mask, &key.user) {
                counted.user = (masked(user) == mask).then(|| mask.to_owned());
            }
            counted
        });
        let mut counted: Vec<Counted> = counted.filter(|counted| which.has(counted)).collect();
        counted.sort_by(|a, b| b.last.cmp(&a.last).then_with(|| a.key.cmp(&b.key)));
        counted
    }

    /// Clears these counters on every node, so that sign-ins are accepted again.
    ///
    /// # Errors
    /// Too many requests are under way, or replication has stopped; some counters may be cleared already.
    #[boxed]
    pub async fn clear(&self, counted: &[Counted]) -> Result<(), PartlyCleared> {
        let mut done = 0;
        for some in counted.chunks(AT_ONCE) {
            let keys = some.iter().map(|counted| counted.key).collect();
            let forgiven = self.0.handle.forgive(keys).await;
            forgiven.map_err(|error| PartlyCleared { done, error })?;
            done += some.len();
        }
        Ok(())
    }

    fn describe(
        &self,
        key: FailureKey,
        by: By,
        tally: &Tally,
        until: Option<WallMs>,
        names: &HashMap<[u8; 16], String>,
    ) -> Counted {
        Counted {
            handle: self.handle_of(&key),
            by,
            user: key.user.and_then(|user| names.get(&user).cloned()),
            address: address_text(&key.address),
            failures: tally.failures,
            last: self.0.handle.date(tally.last),
            until: until.map(|until| self.0.handle.date(until)),
            key,
        }
    }

    /// The names behind the digests, as far as they are known. Computes the digests under every key of the ring,
    /// because a counter may be older than the last change of keys.
    fn names(&self, which: &Which) -> HashMap<[u8; 16], String> {
        let (ring, config) = (self.0.handle.keyring(), self.0.config.load());
        let mut names = HashMap::new();
        let mut enter = |name: &str| {
            let meant = config.authn.parse_typed_name(name);
            let meant = meant.as_str();
            for key in ring.iter() {
                names.insert(digest(key, meant), name.to_owned());
            }
        };
        match &which.user {
            // The operator who asks for a name knows it already.
            Some(name) => enter(name),
            None => {
                which.clients.iter().for_each(|client| enter(client));
                for handler in &self.0.people {
                    handler.visit_names(&mut enter);
                }
            }
        }
        names
    }

    fn handle_of(&self, key: &FailureKey) -> String {
        let ring = self.0.handle.keyring();
        let mut hasher = blake3::Hasher::new_keyed(ring.current().subkey(Purpose::FailedName));
        hasher.update(&key.address);
        hasher.update(key.user.as_ref().map_or(&[], |user| user.as_slice()));
        let hash = hasher.finalize();
        let bytes = hash.as_bytes().iter().take(HANDLE_BYTES);
        bytes.map(|byte| format!("{byte:02x}")).collect()
    }
}

impl Which {
    fn has(&self, counted: &Counted) -> bool {
        let same = |wanted: &Option<String>, is: &str| wanted.as_deref().is_none_or(|w| w == is);
        // If a name was asked for, only its digest has a name.
        let user = self.user.is_none() || counted.user.is_some();
        let address = self.address.as_deref().is_none_or(|wanted| {
            let wanted = wanted.parse().map(|ip| address_text(&super::network(ip)));
            wanted.is_ok_and(|wanted| wanted == counted.address)
        });
        user && (address || self.address.as_deref() == Some(&counted.address))
            && same(&self.handle, &counted.handle)
            && (!self.refusing || counted.until.is_some())
    }
}

fn address_text(address: &[u8; 16]) -> String {
    if [UNKNOWN, CODES].contains(address) {
        return "-".to_owned();
    }
    let address = Ipv6Addr::from(unmarked(address).unwrap_or(*address));
    match address.to_ipv4_mapped() {
        Some(address) => address.to_string(),
        None => format!("{address}/64"),
    }
}
