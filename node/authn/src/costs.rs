//! Selects the dummy hash that is verified for an unknown user name.
//!
//! The duration of a rejection depends on the cost of the hash. One file can have several costs,
//! because after a change of the default, each user gets the new cost only with the next password.
//! If all unknown names had the same cost, any other duration would reveal an existing user.
//!
//! The costs of unknown names therefore have the same distribution as those in the file. A name has
//! the same cost on every node and after a restart, although a change to the file reassigns some
//! names.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_proto::seal::keyring::{KeyPurpose, KeyRing};
use zeroize::Zeroizing;

use super::password::{Argon2Cost, DEFAULT_COST, StoredHash};
use castor_util::clock::Rng;

/// The key that assigns costs to unknown names.
///
/// *Security*: with this key, an attacker could identify unknown names from the timing of
/// rejections.
#[derive(Clone)]
pub struct DummyHashKey(Zeroizing<[u8; 32]>);

impl DummyHashKey {
    /// Derives the cluster-wide key. With a key per node, the timing for a name would differ
    /// between nodes.
    pub fn from_keyring(ring: &KeyRing) -> Self {
        let key = ring.current().subkey(KeyPurpose::UnknownName);
        Self(Zeroizing::new(*key))
    }

    /// Generates a key, for a node without a cluster.
    pub fn random(rng: &Rng) -> Self {
        Self(Zeroizing::new(rng.bytes()))
    }
}

impl std::fmt::Debug for DummyHashKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DummyHashKey")
    }
}

/// The distribution of hash costs in a users file.
#[derive(Debug)]
pub struct CostDistribution {
    /// A dummy hash for each cost, cheapest first, with the cumulative number of users.
    dummies: Vec<(u64, Arc<StoredHash>)>,
    users: u64,
    /// Used if the file has no users.
    default: Arc<StoredHash>,
}

impl CostDistribution {
    /// Creates the distribution from the number of users with each cost.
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

    /// Returns the hash to verify for an unknown name.
    ///
    /// A keyed hash of the name selects a position in the list of users, sorted by cost. When a few
    /// users change their cost, only names near the boundary between two costs are reassigned.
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

    /// Returns the passes assigned to many unknown names. `users[i]` is the number of users with
    /// `i + 1` passes.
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
            "the result does not depend on the key"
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
