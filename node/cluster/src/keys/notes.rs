//! Tells other nodes what this one knows of the keys, so that only a node that has a key of the cluster can read it or add
//! to it.
//!
//! Each key is sealed under the one before it and under the one after it. So a node that has any key of the ring, because
//! it was away or was set up with an old file, finds all others, one after the other. The current key is also sealed under
//! the join keys, which no rotation removes. A join key opens nothing else.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;
use castor_proto::limits::KEYS_MAX;
use castor_proto::seal::aead::SealedValue;
use castor_proto::seal::{ClusterKey, KeyRing, Purpose};
use castor_replication::driver::{Notes, of_part};

use super::state::{Fact, State};
use castor_util::clock::Rng;

/// The part of the application that writes these notes.
pub(super) const PART: &str = "ring";

/// The part that has the current key under the join keys.
pub(super) const JOIN_PART: &str = "join";
/// How much later than here it may be on another node: a day.
const AHEAD_MAX_MS: u64 = 86_400_000;

/// Everything that a node knows, for the others.
pub(super) fn write(state: &State, rng: &Rng) -> Notes {
    let keys: Vec<&ClusterKey> = state.in_order().into_iter().map(|held| &held.key).collect();
    let current = state.current().map(|held| &held.key);
    let notes = state.facts().map(|fact| {
        let place = match &fact {
            Fact::Key(held) => keys.iter().position(|key| key.id() == held.key.id()),
            Fact::Removed(..) | Fact::Ban(..) => None,
        };
        let under: Vec<&ClusterKey> = match place {
            Some(_) if keys.len() == 1 => keys.clone(),
            Some(place) => {
                let beside = [place.checked_sub(1), Some(place + 1)];
                beside
                    .into_iter()
                    .filter_map(|at| keys.get(at?).copied())
                    .collect()
            }
            None => current.into_iter().collect(),
        };
        let sealed = under.into_iter().filter_map(|key| seal(key, &fact, rng));
        (fact.name(), sealed.collect::<Vec<_>>().join(" "))
    });
    notes.collect()
}

/// The current key, for nodes that have only a join key.
pub(super) fn write_for_joining(state: &State, join: Option<&KeyRing>, rng: &Rng) -> Notes {
    let note = state.current().zip(join).map(|(current, join)| {
        let fact = Fact::Key(current.clone());
        let sealed = join
            .iter()
            .filter_map(|entry| seal(entry.key(), &fact, rng));
        (fact.name(), sealed.collect::<Vec<_>>().join(" "))
    });
    note.into_iter().collect()
}

fn seal(under: &ClusterKey, fact: &Fact, rng: &Rng) -> Option<String> {
    let ring = KeyRing::new(None, under.clone(), None).ok()?;
    let (name, line) = (fact.name(), fact.line());
    let sealed = SealedValue::seal(
        &ring,
        Purpose::KeyExchange,
        name.as_bytes(),
        rng.bytes(),
        line.as_bytes(),
    );
    sealed.ok().map(|sealed| sealed.to_text())
}

/// The facts in these notes that a key of the ring opens.
pub(super) fn read(notes: &Notes, ring: &KeyRing) -> Vec<Fact> {
    read_part(notes, PART, ring)
}

fn read_part(notes: &Notes, part: &str, ring: &KeyRing) -> Vec<Fact> {
    let open = |name: &str, text: &str| {
        let opened = SealedValue::from_text(text)
            .ok()?
            .open(ring, Purpose::KeyExchange, name.as_bytes())
            .ok()?;
        let fact = Fact::parse(std::str::from_utf8(&opened.plaintext).ok()?)?;
        (fact.name() == name).then_some(fact)
    };
    let read = of_part(notes, part)
        .filter_map(|(name, text)| text.split(' ').find_map(|text| open(name, text)));
    read.collect()
}

/// Takes the current key of the other nodes by a join key; returns whether it is new. [`learn`] then finds the rest.
pub(super) fn learn_by_join_key(
    state: &mut State,
    others: &BTreeMap<NodeName, Notes>,
    join: &KeyRing,
    now: u64,
) -> bool {
    let facts = others
        .values()
        .flat_map(|notes| read_part(notes, JOIN_PART, join));
    let keys = facts.filter(|fact| matches!(fact, Fact::Key(_)) && is_timely(fact, now));
    keys.filter(|fact| state.learn(fact.clone())).count() > 0
}

fn is_timely(fact: &Fact, now: u64) -> bool {
    fact.latest() <= now.saturating_add(AHEAD_MAX_MS)
}

/// Joins what all other nodes tell; returns whether anything is new. A fact from far after `now` would stand for ever, so it
/// is left out.
pub(super) fn learn(state: &mut State, others: &BTreeMap<NodeName, Notes>, now: u64) -> bool {
    let mut changed = false;
    // A key that was found may open the next one.
    for _ in 0..=KEYS_MAX {
        let Some(ring) = state.ring() else { break };
        let facts = others.values().flat_map(|notes| read(notes, &ring));
        let facts = facts.filter(|fact| is_timely(fact, now));
        let new = facts.filter(|fact| state.learn(fact.clone())).count();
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

    use super::super::state::Ban;
    use super::super::state::tests::held;
    use super::*;

    fn state(keys: &[(u32, Option<u64>)]) -> State {
        let mut state = State::default();
        for (id, used) in keys {
            state.learn(Fact::Key(held(*id, *used)));
        }
        state
    }

    /// What other nodes see.
    fn published(state: &State, seed: u64) -> Notes {
        let notes = write(state, &Rng::seeded(seed)).into_iter();
        notes
            .map(|(name, text)| (format!("{PART}.{name}"), text))
            .collect()
    }

    fn lines(state: &State) -> Vec<String> {
        state.facts().map(|fact| fact.line().to_string()).collect()
    }

    #[test]
    fn a_node_with_any_one_key_finds_all_others() {
        let mut full = state(&[(1, Some(1)), (2, Some(2)), (3, Some(3)), (4, None)]);
        full.learn(Fact::Removed(KeyId(9), 1));
        let ban = Ban {
            since: 5,
            banned: true,
        };
        full.learn(Fact::Ban(NodeName::parse("n9").unwrap(), ban));
        let notes = published(&full, 1);
        let others = BTreeMap::from([(NodeName::parse("n1").unwrap(), notes)]);
        for known in [(1, Some(1)), (2, Some(2)), (3, Some(3)), (4, Some(0))] {
            let mut late = state(&[known]);
            assert!(learn(&mut late, &others, 100));
            assert_eq!(late.banned().count(), 1);
            if known.0 < 4 {
                assert_eq!(lines(&late), lines(&full), "from {}", known.0);
            }
            assert!(!learn(&mut late, &others, 100), "there is nothing more");
        }
        let mut stranger = state(&[(7, Some(1))]);
        assert!(
            !learn(&mut stranger, &others, 100),
            "without a key there is nothing to learn"
        );
    }

    #[test]
    fn a_removed_key_is_forgotten_as_soon_as_another_is_known() {
        let mut full = state(&[(1, Some(1)), (2, Some(2))]);
        let before = published(&full, 1);
        full.learn(Fact::Removed(KeyId(1), 3));
        let after = published(&full, 2);
        let mut late = state(&[(1, Some(1))]);
        let name = |name| NodeName::parse(name).unwrap();
        assert!(
            !learn(
                &mut late,
                &BTreeMap::from([(name("n1"), after.clone())]),
                100
            ),
            "it has missed too much"
        );
        assert!(learn(
            &mut late,
            &BTreeMap::from([(name("n1"), after), (name("n2"), before)]),
            100
        ));
        assert_eq!(lines(&late), lines(&full));
    }

    #[test]
    fn a_note_under_another_name_is_not_believed() {
        let full = state(&[(1, Some(1)), (2, Some(2))]);
        let notes = published(&full, 1);
        let moved = notes
            .values()
            .map(|text| ("ring.key.0000000a".to_owned(), text.clone()))
            .collect();
        assert!(read(&moved, &full.ring().unwrap()).is_empty());
        assert!(
            notes.values().all(|text| text.len() < 1_024),
            "gossip carries it"
        );
    }
}
