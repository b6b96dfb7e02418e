//! An index from users to their sessions, which avoids scanning the store.
//!
//! The engine updates it whenever a session starts or ends, so it holds exactly the live sessions.
//! To keep it small, users are identified by a short hash. Hashes can collide, so
//! [`crate::TicketStore::sessions_of`] compares the names. A session is also indexed under each of
//! its aliases.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use castor_proto::ticket::{SessionOwner, TicketKey};

use crate::store::sync::Lock;

/// One set for each value of a byte, each behind its own lock.
const SETS: usize = 256;

/// With 6 bytes for the user, a B-tree node fills an allocation of 256 bytes exactly.
const USER_HASH_BYTES: usize = 6;
const KEY_BYTES: usize = 16;

/// What a session adds to the index, in bytes, as measured.
const SESSION_BYTES: i64 = 38;

/// The user and the key of the session.
#[derive(Clone, Copy, PartialEq, Eq)]
struct IndexEntry([u8; USER_HASH_BYTES + KEY_BYTES]);

/// Byte order. The first eight bytes almost always differ, and comparing them avoids a call to
/// `memcmp`.
impl Ord for IndexEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        let head = |entry: &Self| entry.0.first_chunk().copied().map(u64::from_be_bytes);
        head(self)
            .cmp(&head(other))
            .then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for IndexEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

pub(crate) struct UserIndex {
    sets: Vec<Lock<BTreeSet<IndexEntry>>>,
}

impl UserIndex {
    pub(crate) fn new() -> Self {
        Self {
            sets: (0..SETS).map(|_| Lock::default()).collect(),
        }
    }

    /// Adds or removes a session. Returns the change in the index's size in bytes.
    pub(crate) fn update(&self, session: TicketKey, body: &[u8], started: bool) -> i64 {
        let Some(owner) = SessionOwner::decode(body) else {
            return 0;
        };
        let change = |name: &str| {
            let (set, user_hash) = self.locate(name);
            let entry = index_entry(user_hash, session.0);
            set.write(|entries| {
                if started && entries.insert(entry) {
                    SESSION_BYTES
                } else if !started && entries.remove(&entry) {
                    -SESSION_BYTES
                } else {
                    0
                }
            })
        };
        change(owner.principal) + owner.aliases.into_iter().map(change).sum::<i64>()
    }

    /// Returns up to `limit` sessions whose user has the same hash as `principal`.
    pub(crate) fn candidate_sessions(&self, principal: &str, limit: usize) -> Vec<TicketKey> {
        let (set, user_hash) = self.locate(principal);
        let range =
            index_entry(user_hash, [0; KEY_BYTES])..=index_entry(user_hash, [u8::MAX; KEY_BYTES]);
        set.read(|entries| {
            let keys = entries.range(range).take(limit).filter_map(|entry| {
                let (_, key) = entry.0.split_last_chunk()?;
                Some(TicketKey(*key))
            });
            keys.collect()
        })
    }

    /// Recomputes the estimated size.
    pub(crate) fn recount_bytes(&self) -> i64 {
        let sizes = self.sets.iter().map(|set| set.read(BTreeSet::len));
        sizes.sum::<usize>() as i64 * SESSION_BYTES
    }

    fn locate(&self, principal: &str) -> (&Lock<BTreeSet<IndexEntry>>, [u8; USER_HASH_BYTES]) {
        let [set, a, b, c, d, e, f, ..] = *blake3::hash(principal.as_bytes()).as_bytes();
        (&self.sets[usize::from(set)], [a, b, c, d, e, f])
    }
}

fn index_entry(user_hash: [u8; USER_HASH_BYTES], key: [u8; KEY_BYTES]) -> IndexEntry {
    let mut entry = [0; USER_HASH_BYTES + KEY_BYTES];
    entry[..USER_HASH_BYTES].copy_from_slice(&user_hash);
    entry[USER_HASH_BYTES..].copy_from_slice(&key);
    IndexEntry(entry)
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use castor_proto::delta::{DestroyReason, Entry};
    use castor_proto::ids::NodeName;
    use castor_proto::ticket::{
        IdKeys, IdParts, Payload, Principal, Tgt, TicketBody, TicketId, TicketKind,
    };
    use castor_proto::time::TicketTime;
    use proptest::prelude::*;

    use super::*;
    use crate::store::map::TicketStore;

    fn entry(number: u64, user: u8, created: TicketTime) -> Entry {
        let node = NodeName::parse("n1").unwrap();
        let keys = IdKeys {
            check: &[1; 32],
            tag: &[2; 32],
        };
        let parts = IdParts {
            kind: TicketKind::Tgt,
            sequence: number,
            random: &"a".repeat(27),
            nodes: &[&node],
        };
        let body = TicketBody {
            id: TicketId::build(&parts, &keys),
            created,
            hard_expiry: created + 1_000_000,
            idle_ms: 0,
            ancestors: Vec::new(),
            view: Vec::new(),
            key_id: 1,
            payload: Payload::Tgt(Tgt {
                principal: Principal {
                    id: format!("person{user}"),
                    attributes: vec![(
                        SessionOwner::ALIASES.to_owned(),
                        vec![format!("alias{user}")],
                    )],
                },
                authenticated_at: created,
                handler: "test".into(),
                remember_me: false,
                client_address: "192.0.2.1".into(),
            }),
            fields: Default::default(),
        };
        let mut entry = Entry::bottom(body.key(), TicketKind::Tgt, body.hard_expiry);
        entry.body = Some(body.encode().into());
        entry
    }

    fn scan_sessions(store: &TicketStore, user: u8) -> Vec<TicketKey> {
        let mut found = Vec::new();
        store.visit(TicketKind::Tgt, &mut |entry| {
            let body = TicketBody::decode(entry.body.as_ref().unwrap()).unwrap();
            let Payload::Tgt(tgt) = body.payload else {
                return true;
            };
            if entry.destroyed.is_none() && tgt.principal.id == format!("person{user}") {
                found.push((body.created, entry.key));
            }
            true
        });
        found.sort_unstable();
        found.into_iter().map(|(_, key)| key).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn index_matches_full_scan(
            steps in prop::collection::vec((0u64..12, 0u8..3, 0u8..4), 0..60)
        ) {
            let store = TicketStore::new([3; 32]);
            for (number, step, after) in steps {
                // Three users, and several sessions that started at the same moment.
                let session = entry(number, (number % 3) as u8, TicketTime::from_millis(1_000 + number / 4));
                match step {
                    0 => drop(store.join(&session)),
                    1 => {
                        let mut tombstone = Entry::bottom(session.key, session.kind, session.hard_expiry);
                        tombstone.destroyed = Some(DestroyReason::Logout);
                        store.join(&tombstone);
                    }
                    _ => drop(store.remove_if(&session.key, |_| after > 1)),
                }
                for user in 0..3 {
                    let name = format!("person{user}");
                    let sessions = store.sessions_of(&name);
                    for limit in 0..13 {
                        let more = store.may_have_more_sessions(&name, limit);
                        prop_assert_eq!(more, sessions.len() > limit);
                    }
                    let alias = format!("alias{user}");
                    prop_assert_eq!(&store.sessions_with_alias(&alias), &sessions);
                    prop_assert!(store.sessions_of(&alias).is_empty());
                    prop_assert!(store.sessions_with_alias(&name).is_empty());
                    prop_assert_eq!(sessions, scan_sessions(&store, user));
                }
            }
            for number in 0..12 {
                store.remove_if(&entry(number, (number % 3) as u8, TicketTime::from_millis(1_000 + number / 4)).key, |_| true);
            }
            prop_assert_eq!(store.gauges().bytes(), 0, "the byte count returns to zero");
        }
    }

    #[test]
    fn hash_collision_does_not_mix_sessions() {
        let store = TicketStore::new([3; 32]);
        let (ada, bob) = (
            entry(1, 0, TicketTime::from_millis(1_000)),
            entry(2, 1, TicketTime::from_millis(1_000)),
        );
        store.join(&ada);
        store.join(&bob);
        // Simulate a collision by indexing Bob's session under Ada's hash.
        let (set, user_hash) = store.user_index().locate("person0");
        set.write(|entries| entries.insert(index_entry(user_hash, bob.key.0)));
        assert_eq!(store.user_index().candidate_sessions("person0", 9).len(), 2);
        assert_eq!(store.sessions_of("person0"), [ada.key]);
        assert_eq!(store.sessions_of("person1"), [bob.key]);
    }
}
