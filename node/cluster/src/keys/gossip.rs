//! Exchanges the key state by gossip, sealed so that only holders of a cluster key can read or
//! extend it.
//!
//! Each key is sealed under its predecessor and its successor. A node with any key of the ring,
//! such as one that was down or has an old key file, can therefore follow the chain to all others.
//! The current key is also sealed under the join keys, which survive rotations and open nothing
//! else.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;
use castor_proto::limits::MAX_RING_KEYS;
use castor_proto::seal::aead::SealedValue;
use castor_proto::seal::{ClusterKey, KeyPurpose, KeyRing};
use castor_proto::time::WallMs;
use castor_replication::driver::{GossipNotes, notes_in_namespace};

use super::state::{ClusterKeyState, KeyRecord};
use castor_util::clock::Rng;

pub(super) const RING_PREFIX: &str = "ring";

/// The gossip prefix for the current key, sealed under the join keys.
pub(super) const JOIN_PREFIX: &str = "join";
/// Records dated more than one day in the future are ignored.
const MAX_FUTURE_SKEW_MS: u64 = 86_400_000;

/// Seals every record of the state.
pub(super) fn encode(state: &ClusterKeyState, rng: &Rng) -> GossipNotes {
    let keys: Vec<&ClusterKey> = state
        .sorted_keys()
        .into_iter()
        .map(|entry| &entry.key)
        .collect();
    let current = state.current().map(|entry| &entry.key);
    let notes = state.records().map(|record| {
        let position = match &record {
            KeyRecord::Key(entry) => keys.iter().position(|key| key.id() == entry.key.id()),
            KeyRecord::Removed(..) | KeyRecord::Ban(..) => None,
        };
        let sealing_keys: Vec<&ClusterKey> = match position {
            Some(_) if keys.len() == 1 => keys.clone(),
            Some(position) => {
                let neighbors = [position.checked_sub(1), Some(position + 1)];
                neighbors
                    .into_iter()
                    .filter_map(|index| keys.get(index?).copied())
                    .collect()
            }
            None => current.into_iter().collect(),
        };
        let sealed = sealing_keys
            .into_iter()
            .filter_map(|key| seal(key, &record, rng));
        (record.gossip_name(), sealed.collect::<Vec<_>>().join(" "))
    });
    notes.collect()
}

/// Seals the current key for nodes that have only a join key.
pub(super) fn encode_for_joining(
    state: &ClusterKeyState,
    join: Option<&KeyRing>,
    rng: &Rng,
) -> GossipNotes {
    let note = state.current().zip(join).map(|(current, join)| {
        let record = KeyRecord::Key(current.clone());
        let sealed = join
            .iter()
            .filter_map(|entry| seal(entry.key(), &record, rng));
        (record.gossip_name(), sealed.collect::<Vec<_>>().join(" "))
    });
    note.into_iter().collect()
}

fn seal(key: &ClusterKey, record: &KeyRecord, rng: &Rng) -> Option<String> {
    let ring = KeyRing::new(None, key.clone(), None).ok()?;
    let (name, line) = (record.gossip_name(), record.to_line());
    let sealed = SealedValue::seal(
        &ring,
        KeyPurpose::KeyExchange,
        name.as_bytes(),
        rng.bytes(),
        line.as_bytes(),
    );
    sealed.ok().map(|sealed| sealed.to_text())
}

/// Returns the records that a key in `ring` can open.
pub(super) fn decode(notes: &GossipNotes, ring: &KeyRing) -> Vec<KeyRecord> {
    decode_prefix(notes, RING_PREFIX, ring)
}

fn decode_prefix(notes: &GossipNotes, prefix: &str, ring: &KeyRing) -> Vec<KeyRecord> {
    let open = |name: &str, text: &str| {
        let opened = SealedValue::from_text(text)
            .ok()?
            .open(ring, KeyPurpose::KeyExchange, name.as_bytes())
            .ok()?;
        let record = KeyRecord::parse(std::str::from_utf8(&opened.plaintext).ok()?)?;
        (record.gossip_name() == name).then_some(record)
    };
    let records = notes_in_namespace(notes, prefix)
        .filter_map(|(name, text)| text.split(' ').find_map(|text| open(name, text)));
    records.collect()
}

/// Obtains the peers' current key with a join key, and returns whether it is new. `merge` then
/// finds the other keys.
pub(super) fn merge_by_join_key(
    state: &mut ClusterKeyState,
    peer_notes: &BTreeMap<NodeName, GossipNotes>,
    join: &KeyRing,
    now: WallMs,
) -> bool {
    let records = peer_notes
        .values()
        .flat_map(|notes| decode_prefix(notes, JOIN_PREFIX, join));
    let keys = records
        .filter(|record| matches!(record, KeyRecord::Key(_)) && has_plausible_date(record, now));
    keys.filter(|record| state.merge(record.clone())).count() > 0
}

fn has_plausible_date(record: &KeyRecord, now: WallMs) -> bool {
    record.timestamp() <= now.saturating_add(MAX_FUTURE_SKEW_MS)
}

/// Merges the records of all peers, and returns whether the state changed. Records dated far in the
/// future are ignored, because they could never be superseded.
pub(super) fn merge(
    state: &mut ClusterKeyState,
    peer_notes: &BTreeMap<NodeName, GossipNotes>,
    now: WallMs,
) -> bool {
    let mut changed = false;
    // Each new key may open the next one.
    for _ in 0..=MAX_RING_KEYS {
        let Some(ring) = state.ring() else { break };
        let records = peer_notes.values().flat_map(|notes| decode(notes, &ring));
        let records = records.filter(|record| has_plausible_date(record, now));
        let new = records.filter(|record| state.merge(record.clone())).count();
        if new == 0 {
            break;
        }
        changed = true;
    }
    changed
}

#[cfg(test)]
mod tests {
    use castor_proto::seal::KeyId;

    use super::super::state::BanEntry;
    use super::super::state::tests::test_key;
    use super::*;

    fn state(keys: &[(u32, Option<u64>)]) -> ClusterKeyState {
        let mut state = ClusterKeyState::default();
        for (id, active_since) in keys {
            state.merge(KeyRecord::Key(test_key(*id, *active_since)));
        }
        state
    }

    /// Returns the gossip as peers receive it.
    fn published(state: &ClusterKeyState, seed: u64) -> GossipNotes {
        let notes = encode(state, &Rng::seeded(seed)).into_iter();
        notes
            .map(|(name, text)| (format!("{RING_PREFIX}.{name}"), text))
            .collect()
    }

    fn lines(state: &ClusterKeyState) -> Vec<String> {
        state
            .records()
            .map(|record| record.to_line().to_string())
            .collect()
    }

    #[test]
    fn any_one_key_recovers_all_others() {
        let mut full = state(&[(1, Some(1)), (2, Some(2)), (3, Some(3)), (4, None)]);
        full.merge(KeyRecord::Removed(KeyId(9), WallMs::from_millis(1)));
        let ban = BanEntry {
            since: WallMs::from_millis(5),
            banned: true,
        };
        full.merge(KeyRecord::Ban(NodeName::parse("n9").unwrap(), ban));
        let notes = published(&full, 1);
        let peer_notes = BTreeMap::from([(NodeName::parse("n1").unwrap(), notes)]);
        for initial in [(1, Some(1)), (2, Some(2)), (3, Some(3)), (4, Some(0))] {
            let mut lagging = state(&[initial]);
            assert!(merge(&mut lagging, &peer_notes, WallMs::from_millis(100)));
            assert_eq!(lagging.banned().count(), 1);
            if initial.0 < 4 {
                assert_eq!(lines(&lagging), lines(&full), "from {}", initial.0);
            }
            assert!(
                !merge(&mut lagging, &peer_notes, WallMs::from_millis(100)),
                "merging again changes nothing"
            );
        }
        let mut outsider = state(&[(7, Some(1))]);
        assert!(
            !merge(&mut outsider, &peer_notes, WallMs::from_millis(100)),
            "a node without a cluster key cannot decrypt any record"
        );
    }

    #[test]
    fn removal_applies_once_another_key_is_known() {
        let mut full = state(&[(1, Some(1)), (2, Some(2))]);
        let before = published(&full, 1);
        full.merge(KeyRecord::Removed(KeyId(1), WallMs::from_millis(3)));
        let after = published(&full, 2);
        let mut lagging = state(&[(1, Some(1))]);
        let name = |name| NodeName::parse(name).unwrap();
        assert!(
            !merge(
                &mut lagging,
                &BTreeMap::from([(name("n1"), after.clone())]),
                WallMs::from_millis(100)
            ),
            "a removed key cannot decrypt newer gossip"
        );
        assert!(merge(
            &mut lagging,
            &BTreeMap::from([(name("n1"), after), (name("n2"), before)]),
            WallMs::from_millis(100)
        ));
        assert_eq!(lines(&lagging), lines(&full));
    }

    #[test]
    fn record_under_wrong_name_is_ignored() {
        let full = state(&[(1, Some(1)), (2, Some(2))]);
        let notes = published(&full, 1);
        let moved = notes
            .values()
            .map(|text| ("ring.key.0000000a".to_owned(), text.clone()))
            .collect();
        assert!(decode(&moved, &full.ring().unwrap()).is_empty());
        assert!(
            notes.values().all(|text| text.len() < 1_024),
            "each value must fit in gossip"
        );
    }
}
