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

use castor_proto::seal::keyring::{KeyPurpose, KeyRing};
use zeroize::Zeroizing;

use super::password::{Argon2Cost, DEFAULT_COST, StoredHash};
use castor_util::clock::Rng;

/// The key that assigns costs to unknown names.
///
/// *Security*: whoever has the key can tell from the time of a refusal which names are unknown.
#[derive(Clone)]
pub struct DummyHashKey(Zeroizing<[u8; 32]>);

impl DummyHashKey {
    /// The key of the cluster. If each node had its own, the time for a name would differ between nodes.
    pub fn from_keyring(ring: &KeyRing) -> Self {
        let key = ring.current().subkey(KeyPurpose::UnknownName);
        Self(Zeroizing::new(*key))
    }

    /// A random key, for a node without a cluster.
    pub fn random(rng: &Rng) -> Self {
        Self(Zeroizing::new(rng.bytes()))
    }
}

impl std::fmt::Debug for DummyHashKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DummyHashKey")
    }
}

/// The costs of the hashes in a users file.
#[derive(Debug)]
pub struct CostDistribution {
    /// A hash for each cost, cheapest first, with the number of users who have this cost or a lower one.
    dummies: Vec<(u64, Arc<StoredHash>)>,
    users: u64,
    /// Used if the file has no users.
    default: Arc<StoredHash>,
}

impl CostDistribution {
    /// Takes the number of users for each cost.
    pub fn new(users: BTreeMap<Argon2Cost, u32>, rng: &Rng) -> Self {
        let dummy = |cost| Arc::new(StoredHash::dummy(cost, rng));
        let mut cumulative = 0;
        let dummies = users.into_iter().map(|(cost, users)| {
            cumulative += u64::from(users);
            (cumulative, dummy(cost))
        });
        Self {
            dummies: dummies.collect(),
            users: cumulative,
            default: dummy(DEFAULT_COST),
        }
    }

    /// The hash with which the password for an unknown name is compared.
    ///
    /// The digest of the name picks a position in the list of users, sorted by cost. When a few users change their
    /// cost, only names near the border between two costs change theirs.
    pub fn dummy_hash(&self, name: &str, key: &DummyHashKey) -> &Arc<StoredHash> {
        let [a, b, c, d, ..] = *blake3::keyed_hash(&key.0, name.as_bytes()).as_bytes();
        let position = (u64::from(u32::from_le_bytes([a, b, c, d])) * self.users) >> 32;
        let index = self
            .dummies
            .partition_point(|(cumulative, _)| *cumulative <= position);
        let entry = self.dummies.get(index);
        entry.map_or(&self.default, |(_, dummy)| dummy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_SIZE: usize = 10_000;

    /// The number of passes for each of many unknown names, if `users` users have 1, 2, 3… passes.
    fn assigned_passes(users: &[u32], key: &DummyHashKey, seed: u64) -> Vec<u32> {
        let cost = |passes| Argon2Cost {
            passes,
            ..DEFAULT_COST
        };
        let users = (1..).map(cost).zip(users.iter().copied()).collect();
        let costs = CostDistribution::new(users, &Rng::seeded(seed));
        let names = (0..SAMPLE_SIZE).map(|number| format!("nobody{number}"));
        names
            .map(|name| costs.dummy_hash(&name, key).cost().passes)
            .collect()
    }

    fn key(seed: u64) -> DummyHashKey {
        DummyHashKey::random(&Rng::seeded(seed))
    }

    fn count_changed(before: &[u32], after: &[u32]) -> usize {
        let pairs = before.iter().zip(after);
        pairs.filter(|(before, after)| before != after).count()
    }

    #[test]
    fn unknown_names_follow_the_cost_distribution() {
        let assigned = assigned_passes(&[700, 250, 50], &key(1), 1);
        for (passes, percent) in [(1, 70), (2, 25), (3, 5)] {
            let names = assigned
                .iter()
                .filter(|assigned| **assigned == passes)
                .count();
            let expected = SAMPLE_SIZE * percent / 100;
            // Six standard deviations are 275 names at most.
            assert!(names.abs_diff(expected) < 275, "{passes} passes: {names}");
        }
    }

    #[test]
    fn cost_depends_only_on_name_and_key() {
        let users = [700, 250, 50];
        let first = assigned_passes(&users, &key(1), 1);
        assert_eq!(first, assigned_passes(&users, &key(1), 2));
        let other_key = assigned_passes(&users, &key(2), 1);
        assert!(
            count_changed(&first, &other_key) > SAMPLE_SIZE / 4,
            "the key decides nothing"
        );
    }

    #[test]
    fn small_change_reassigns_few_names() {
        let before = assigned_passes(&[700, 250, 50], &key(1), 1);
        // Ten of 1000 users get a more expensive hash, or ten users are added.
        for users in [[700, 240, 60], [710, 250, 50]] {
            let changed = count_changed(&before, &assigned_passes(&users, &key(1), 1));
            assert!(
                (1..SAMPLE_SIZE / 50).contains(&changed),
                "{users:?}: {changed}"
            );
        }
    }

    #[test]
    fn empty_file_uses_default_cost() {
        let assigned = assigned_passes(&[], &key(1), 1);
        assert!(assigned.iter().all(|passes| *passes == DEFAULT_COST.passes));
    }
}
