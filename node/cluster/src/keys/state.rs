//! The cluster's keys and the banned nodes, as a state that nodes join in any order.
//!
//! Promises: nodes that know the same facts have the same ring; a removed key never comes back; the key that was
//! taken into use last seals; parsing a fact returns for every input.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;
use castor_proto::limits::KEYS_MAX;
use castor_proto::seal::{ClusterKey, KeyId, KeyRing, KeyRole, base64url};
use castor_replication::driver::Bans;
use zeroize::Zeroizing;

/// Most removed keys that are remembered: more than a ring that changes every day has in half a year.
const REMOVED_MAX: usize = 200;
/// Most nodes of which an operator has decided something.
const BANS_MAX: usize = 200;

/// A key of the cluster.
#[derive(Clone, Debug)]
pub struct Held {
    /// The key.
    pub key: ClusterKey,
    /// Since when it seals, in milliseconds since the Unix epoch; `None` while it is only installed.
    pub used: Option<u64>,
}

/// What an operator decided about a node last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ban {
    /// When, in milliseconds since the Unix epoch.
    pub since: u64,
    /// Whether the node is refused.
    pub banned: bool,
}

/// One line of the state.
#[derive(Clone, Debug)]
pub enum Fact {
    /// The cluster has this key.
    Key(Held),
    /// The cluster has removed this key, at this time.
    Removed(KeyId, u64),
    /// An operator has banned this node, or let it in again.
    Ban(NodeName, Ban),
}

impl Fact {
    /// A name that no other fact has, for gossip.
    pub fn name(&self) -> String {
        match self {
            Self::Key(held) => format!("key.{}", held.key.id()),
            Self::Removed(id, _) => format!("removed.{id}"),
            Self::Ban(node, _) => format!("ban.{node}"),
        }
    }

    /// The fact as a line, with the secret if it has one.
    pub fn line(&self) -> Zeroizing<String> {
        Zeroizing::new(match self {
            Self::Key(Held { key, used }) => {
                let secret = Zeroizing::new(base64url::encode(key.secret()));
                let used = used.map_or_else(|| "-".to_owned(), |used| used.to_string());
                format!("key {} {} {used} {}", key.id(), key.created(), *secret)
            }
            Self::Removed(id, when) => format!("removed {id} {when}"),
            Self::Ban(node, Ban { since, banned }) => {
                format!(
                    "{} {node} {since}",
                    if *banned { "banned" } else { "allowed" }
                )
            }
        })
    }

    /// The latest moment that it names.
    pub fn latest(&self) -> u64 {
        match self {
            Self::Key(held) => held.key.created().max(held.used.unwrap_or_default()),
            Self::Removed(_, when) => *when,
            Self::Ban(_, ban) => ban.since,
        }
    }

    /// Reads what [`Self::line`] wrote.
    pub fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        match *words.as_slice() {
            ["key", id, created, used, secret] => {
                let decoded = Zeroizing::new(base64url::decode(secret)?);
                let mut secret = Zeroizing::new([0; 32]);
                if decoded.len() != secret.len() {
                    return None;
                }
                secret.copy_from_slice(&decoded);
                let used = if used == "-" {
                    None
                } else {
                    Some(used.parse().ok()?)
                };
                let key = ClusterKey::new(key_id(id)?, secret, created.parse().ok()?);
                Some(Self::Key(Held { key, used }))
            }
            ["removed", id, when] => Some(Self::Removed(key_id(id)?, when.parse().ok()?)),
            [word @ ("banned" | "allowed"), node, since] => {
                let (since, banned) = (since.parse().ok()?, word == "banned");
                Some(Self::Ban(
                    NodeName::parse(node).ok()?,
                    Ban { since, banned },
                ))
            }
            _ => None,
        }
    }
}

/// Reads the public id of a key, eight hex digits.
pub fn key_id(text: &str) -> Option<KeyId> {
    let id = u32::from_str_radix(text, 16).ok().map(KeyId);
    id.filter(|id| id.to_string() == text)
}

/// What a node knows.
#[derive(Clone, Debug, Default)]
pub struct State {
    keys: BTreeMap<KeyId, Held>,
    removed: BTreeMap<KeyId, u64>,
    bans: BTreeMap<NodeName, Ban>,
}

impl State {
    /// What a key file says. It has no times of use, so they follow from the roles: the same on every node that has the
    /// same file.
    pub fn of_ring(ring: &KeyRing) -> Self {
        let made = |role| ring.role(role).map(|entry| entry.key().created());
        let previous = made(KeyRole::Previous);
        let mut state = Self::default();
        for entry in ring.iter() {
            let created = entry.key().created();
            let used = match entry.role() {
                KeyRole::Next => None,
                KeyRole::Current => {
                    Some(previous.map_or(created, |previous| created.max(previous + 1)))
                }
                KeyRole::Previous | KeyRole::Old => Some(created),
            };
            let key = entry.key().clone();
            state.learn(Fact::Key(Held { key, used }));
        }
        state
    }

    /// Joins a fact; returns whether anything is new.
    pub fn learn(&mut self, fact: Fact) -> bool {
        match fact {
            Fact::Key(held) => {
                let (id, is_full) = (held.key.id(), self.is_full());
                match self.keys.get_mut(&id) {
                    _ if self.removed.contains_key(&id) => false,
                    Some(known) if known.used < held.used => {
                        known.used = held.used;
                        true
                    }
                    Some(_) => false,
                    None if is_full => false,
                    None => self.keys.insert(id, held).is_none(),
                }
            }
            Fact::Removed(id, when) => {
                let only = |held: &Held| held.key.id() == id || held.used.is_none();
                // A node that knows no other key yet learns of the others first.
                if self.removed.contains_key(&id) || self.keys.values().all(only) {
                    return false;
                }
                self.keys.remove(&id);
                self.removed.insert(id, when);
                if self.removed.len() > REMOVED_MAX {
                    let oldest = self.removed.iter().min_by_key(|(_, when)| **when);
                    let oldest = oldest.map(|(id, _)| *id);
                    oldest.map(|id| self.removed.remove(&id));
                    return oldest != Some(id);
                }
                true
            }
            Fact::Ban(node, ban) => {
                let known = self.bans.get(&node);
                let fits = self.bans.len() < BANS_MAX;
                let newer = known.map_or(fits, |known| *known < ban);
                if newer {
                    self.bans.insert(node, ban);
                }
                newer
            }
        }
    }

    /// Everything, in an order in which another state can learn it.
    pub fn facts(&self) -> impl Iterator<Item = Fact> {
        let keys = self.in_order().into_iter().cloned().map(Fact::Key);
        let removed = self
            .removed
            .iter()
            .map(|(id, when)| Fact::Removed(*id, *when));
        let bans = self
            .bans
            .iter()
            .map(|(node, ban)| Fact::Ban(node.clone(), *ban));
        keys.chain(removed).chain(bans)
    }

    /// The keys, those first that sealed first, and those last that are only installed.
    pub fn in_order(&self) -> Vec<&Held> {
        let mut keys: Vec<&Held> = self.keys.values().collect();
        let place = |held: &&Held| {
            (
                held.used.is_none(),
                held.used,
                held.key.created(),
                held.key.id(),
            )
        };
        keys.sort_by_key(place);
        keys
    }

    /// The key that seals.
    pub fn current(&self) -> Option<&Held> {
        let order = self.in_order();
        order.into_iter().rfind(|held| held.used.is_some())
    }

    /// The key that will seal next.
    pub fn next(&self) -> Option<&Held> {
        let order = self.in_order();
        order.into_iter().find(|held| held.used.is_none())
    }

    /// Whether this key is known.
    pub fn get(&self, id: KeyId) -> Option<&Held> {
        self.keys.get(&id)
    }

    /// Whether there is no place for another key.
    pub fn is_full(&self) -> bool {
        self.keys.len() >= KEYS_MAX
    }

    /// Whether this key is known, or was.
    pub fn has_met(&self, id: KeyId) -> bool {
        self.keys.contains_key(&id) || self.removed.contains_key(&id)
    }

    /// When a key ceased to seal; `None` while it seals or has yet to.
    pub fn sealed_until(&self, id: KeyId) -> Option<u64> {
        let order = self.in_order();
        let mut later = order
            .into_iter()
            .skip_while(|held| held.key.id() != id)
            .skip(1);
        later.next()?.used
    }

    /// The ring of these keys; `None` if there is none that seals.
    pub fn ring(&self) -> Option<KeyRing> {
        let (mut sealed, waiting): (Vec<&Held>, Vec<&Held>) = self
            .in_order()
            .into_iter()
            .partition(|held| held.used.is_some());
        let current = sealed.pop()?.key.clone();
        let previous = sealed.pop().map(|held| held.key.clone());
        let mut waiting = waiting.into_iter().map(|held| held.key.clone());
        let ring = KeyRing::new(previous, current, waiting.next()).ok()?;
        let old = sealed.into_iter().map(|held| held.key.clone());
        Some(ring.with_old(old.chain(waiting)))
    }

    /// What an operator decided about this node last.
    pub fn ban(&self, node: &NodeName) -> Option<Ban> {
        self.bans.get(node).copied()
    }

    /// The bans that this node enforces. It may have taken the name of a banned node.
    pub fn bans_of_others(&self, own: &NodeName) -> Bans {
        let bans = self
            .bans
            .iter()
            .filter(|(node, ban)| ban.banned && *node != own);
        bans.map(|(node, ban)| (node.clone(), ban.since)).collect()
    }

    /// The banned names.
    pub fn banned(&self) -> impl Iterator<Item = &NodeName> {
        let bans = self.bans.iter().filter(|(_, ban)| ban.banned);
        bans.map(|(node, _)| node)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(in crate::keys) fn held(id: u32, used: Option<u64>) -> Held {
        let secret = Zeroizing::new([(id as u8).wrapping_add(1); 32]);
        let key = ClusterKey::new(KeyId(id), secret, u64::from(id));
        Held { key, used }
    }

    fn seen(state: &State) -> Vec<(String, Option<KeyRole>)> {
        let ring = state.ring();
        let role = |fact: &Fact| match fact {
            Fact::Key(held) => Some(ring.as_ref()?.get(held.key.id())?.role()),
            Fact::Removed(..) | Fact::Ban(..) => None,
        };
        state
            .facts()
            .map(|fact| (fact.line().to_string(), role(&fact)))
            .collect()
    }

    fn any_fact() -> impl Strategy<Value = Fact> {
        prop_oneof![
            4 => (0_u32..5, prop::option::of(0_u64..9)).prop_map(|(id, used)| Fact::Key(held(id, used))),
            // The last key of all always stays, so here it is never removed.
            1 => (0_u32..4).prop_map(|id| Fact::Removed(KeyId(id), 1)),
            1 => (0_u64..9, any::<bool>()).prop_map(|(since, banned)| {
                Fact::Ban(NodeName::parse("n1").unwrap(), Ban { since, banned })
            }),
        ]
    }

    proptest! {
        #[test]
        fn the_order_of_facts_does_not_matter(
            (facts, shuffled) in prop::collection::vec(any_fact(), 0..20)
                .prop_flat_map(|facts| (Just(facts.clone()), Just(facts).prop_shuffle()))
        ) {
            let learn = |facts: &[Fact]| {
                let mut state = State::default();
                state.learn(Fact::Key(held(4, Some(0))));
                for fact in facts {
                    state.learn(fact.clone());
                }
                seen(&state)
            };
            prop_assert_eq!(learn(&facts), learn(&shuffled));
        }

        #[test]
        fn facts_survive_their_lines(fact in any_fact()) {
            let line = fact.line();
            prop_assert_eq!(Fact::parse(&line).unwrap().line(), line);
        }

        #[test]
        fn any_line_is_parsed_without_panic(line in "\\PC{0,80}") {
            let _ = Fact::parse(&line);
        }
    }

    #[test]
    fn a_change_of_keys_keeps_the_roles_in_step() {
        let file = KeyRing::new(Some(held(1, None).key), held(2, None).key, None).unwrap();
        let mut state = State::of_ring(&file);
        assert!(state.ring().unwrap().same_as(&file));
        assert!(state.learn(Fact::Key(held(3, None))));
        let role = |state: &State, id| {
            state
                .ring()
                .unwrap()
                .get(KeyId(id))
                .map(castor_proto::seal::KeyEntry::role)
        };
        assert_eq!(role(&state, 3), Some(KeyRole::Next));
        assert_eq!(state.sealed_until(KeyId(2)), None);
        assert!(state.learn(Fact::Key(held(3, Some(50)))));
        let roles = [1, 2, 3].map(|id| role(&state, id));
        assert_eq!(
            roles,
            [KeyRole::Old, KeyRole::Previous, KeyRole::Current].map(Some)
        );
        assert_eq!(state.sealed_until(KeyId(2)), Some(50));
        assert!(state.learn(Fact::Removed(KeyId(1), 60)));
        assert!(
            !state.learn(Fact::Key(held(1, Some(99)))),
            "it never comes back"
        );
        assert!(state.learn(Fact::Removed(KeyId(2), 60)));
        assert!(
            !state.learn(Fact::Removed(KeyId(3), 60)),
            "the last one stays"
        );
        assert_eq!(state.current().unwrap().key.id(), KeyId(3));
    }

    #[test]
    fn the_latest_word_about_a_node_counts() {
        let node = NodeName::parse("n1").unwrap();
        let mut state = State::default();
        let mut say = |since, banned| {
            let new = state.learn(Fact::Ban(node.clone(), Ban { since, banned }));
            (new, state.banned().count())
        };
        assert_eq!(say(5, true), (true, 1));
        assert_eq!(say(4, false), (false, 1));
        assert_eq!(say(6, false), (true, 0));
    }
}
