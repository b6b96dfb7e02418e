//! The hashes with which passwords for unknown names are compared.
//!
//! A refusal takes as long as the hash costs, and hashes in one file may have different costs: after a change of the
//! default, each user gets the new cost with the next password. If all unknown names had one cost, the time would show
//! that a name with another cost exists.
//!
//! The costs of unknown names are distributed like those of the users in the file. A name keeps its cost on every node
//! and after a restart, but some names change it when the file changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_proto::seal::keyring::{KeyRing, Purpose};
use zeroize::Zeroizing;

use super::password::{Cost, DEFAULT_COST, StoredHash};
use castor_util::clock::Rng;

/// The key that assigns costs to unknown names.
///
/// *Security*: whoever has the key can tell from the time of a refusal which names are unknown.
#[derive(Clone)]
pub struct NameKey(Zeroizing<[u8; 32]>);

impl NameKey {
    /// The key of the cluster. If each node had its own, the time for a name would differ between nodes.
    pub fn of(ring: &KeyRing) -> Self {
        let key = ring.current().subkey(Purpose::UnknownName);
        Self(Zeroizing::new(*key))
    }

    /// A random key, for a node without a cluster.
    pub fn drawn(rng: &Rng) -> Self {
        Self(Zeroizing::new(rng.bytes()))
    }
}

impl std::fmt::Debug for NameKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NameKey")
    }
}

/// The costs of the hashes in a users file.
#[derive(Debug)]
pub struct Costs {
    /// A hash for each cost, cheapest first, with the number of users who have this cost or a lower one.
    dummies: Vec<(u64, Arc<StoredHash>)>,
    users: u64,
    /// Used if the file has no users.
    default: Arc<StoredHash>,
}

impl Costs {
    /// Takes the number of users for each cost.
    pub fn new(users: BTreeMap<Cost, u32>, rng: &Rng) -> Self {
        let dummy = |cost| Arc::new(StoredHash::dummy(cost, rng));
        let mut up_to = 0;
        let dummies = users.into_iter().map(|(cost, users)| {
            up_to += u64::from(users);
            (up_to, dummy(cost))
        });
        Self {
            dummies: dummies.collect(),
            users: up_to,
            default: dummy(DEFAULT_COST),
        }
    }

    /// The hash with which the password for an unknown name is compared.
    ///
    /// The digest of the name picks a position in the list of users, sorted by cost. When a few users change their
    /// cost, only names near the border between two costs change theirs.
    pub fn dummy(&self, name: &str, key: &NameKey) -> &Arc<StoredHash> {
        let [a, b, c, d, ..] = *blake3::keyed_hash(&key.0, name.as_bytes()).as_bytes();
        let place = (u64::from(u32::from_le_bytes([a, b, c, d])) * self.users) >> 32;
        let index = self.dummies.partition_point(|(up_to, _)| *up_to <= place);
        let found = self.dummies.get(index);
        found.map_or(&self.default, |(_, dummy)| dummy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: usize = 10_000;

    /// The number of passes for each of many unknown names, if `users` users have 1, 2, 3… passes.
    fn dealt(users: &[u32], key: &NameKey, seed: u64) -> Vec<u32> {
        let cost = |passes| Cost {
            passes,
            ..DEFAULT_COST
        };
        let users = (1..).map(cost).zip(users.iter().copied()).collect();
        let costs = Costs::new(users, &Rng::seeded(seed));
        let names = (0..NAMES).map(|number| format!("nobody{number}"));
        names
            .map(|name| costs.dummy(&name, key).cost().passes)
            .collect()
    }

    fn key(seed: u64) -> NameKey {
        NameKey::drawn(&Rng::seeded(seed))
    }

    fn moved(before: &[u32], after: &[u32]) -> usize {
        let pairs = before.iter().zip(after);
        pairs.filter(|(before, after)| before != after).count()
    }

    #[test]
    fn unknown_names_take_each_cost_as_often_as_known_ones() {
        let dealt = dealt(&[700, 250, 50], &key(1), 1);
        for (passes, percent) in [(1, 70), (2, 25), (3, 5)] {
            let names = dealt.iter().filter(|dealt| **dealt == passes).count();
            let wanted = NAMES * percent / 100;
            // Six standard deviations are 275 names at most.
            assert!(names.abs_diff(wanted) < 275, "{passes} passes: {names}");
        }
    }

    #[test]
    fn a_name_keeps_its_cost_on_every_node_and_over_restarts() {
        let users = [700, 250, 50];
        let here = dealt(&users, &key(1), 1);
        assert_eq!(here, dealt(&users, &key(1), 2));
        let elsewhere = dealt(&users, &key(2), 1);
        assert!(
            moved(&here, &elsewhere) > NAMES / 4,
            "the key decides nothing"
        );
    }

    #[test]
    fn few_unknown_names_change_their_cost_with_few_known_ones() {
        let before = dealt(&[700, 250, 50], &key(1), 1);
        // Ten of 1000 users get a more expensive hash, or ten users are added.
        for users in [[700, 240, 60], [710, 250, 50]] {
            let moved = moved(&before, &dealt(&users, &key(1), 1));
            assert!((1..NAMES / 50).contains(&moved), "{users:?}: {moved}");
        }
    }

    #[test]
    fn a_file_without_users_has_the_default_cost() {
        let dealt = dealt(&[], &key(1), 1);
        assert!(dealt.iter().all(|passes| *passes == DEFAULT_COST.passes));
    }
}
