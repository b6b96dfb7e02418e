//! The cluster's keys and bans, as a state that can be merged in any order.
//!
//! Nodes with the same records have the same ring. A removed key is not added again, and the most
//! recently activated key is the current one.

use std::collections::BTreeMap;

use castor_proto::ids::NodeName;
use castor_proto::limits::MAX_RING_KEYS;
use castor_proto::seal::{ClusterKey, KeyId, KeyRing, KeyRole, base64url};
use castor_proto::time::WallMs;
use castor_replication::driver::BanList;
use zeroize::Zeroizing;

/// Enough for more than half a year of daily rotations.
const MAX_TOMBSTONES: usize = 200;
/// The maximum number of ban entries, including lifted bans.
const MAX_BANS: usize = 200;

/// A cluster key and its activation time.
#[derive(Clone, Debug)]
pub struct ManagedKey {
    /// The key.
    pub key: ClusterKey,
    /// When the key became current, in milliseconds since the Unix epoch. `None` while it is only
    /// installed.
    pub active_since: Option<WallMs>,
}

/// The latest ban or unban of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BanEntry {
    /// The time of the decision.
    pub since: WallMs,
    /// Whether the node is refused.
    pub banned: bool,
}

/// One record of the state, as stored and gossiped.
#[derive(Clone, Debug)]
pub enum KeyRecord {
    /// A key in the ring.
    Key(ManagedKey),
    /// The tombstone of a key, with the time of its removal.
    Removed(KeyId, WallMs),
    /// A node was banned or unbanned.
    Ban(NodeName, BanEntry),
}

impl KeyRecord {
    /// Returns the record's unique gossip key.
    pub fn gossip_name(&self) -> String {
        match self {
            Self::Key(entry) => format!("key.{}", entry.key.id()),
            Self::Removed(id, _) => format!("removed.{id}"),
            Self::Ban(node, _) => format!("ban.{node}"),
        }
    }

    /// Serializes the record, including any secret.
    pub fn to_line(&self) -> Zeroizing<String> {
        Zeroizing::new(match self {
            Self::Key(ManagedKey { key, active_since }) => {
                let secret = Zeroizing::new(base64url::encode(key.secret()));
                let active_since = active_since
                    .map_or_else(|| "-".to_owned(), |active_since| active_since.to_string());
                format!(
                    "key {} {} {active_since} {}",
                    key.id(),
                    key.created(),
                    *secret
                )
            }
            Self::Removed(id, removed_at) => format!("removed {id} {removed_at}"),
            Self::Ban(node, BanEntry { since, banned }) => {
                format!(
                    "{} {node} {since}",
                    if *banned { "banned" } else { "allowed" }
                )
            }
        })
    }

    /// Returns the latest time in the record.
    pub fn timestamp(&self) -> WallMs {
        match self {
            Self::Key(entry) => entry
                .key
                .created()
                .max(entry.active_since.unwrap_or_default()),
            Self::Removed(_, removed_at) => *removed_at,
            Self::Ban(_, ban) => ban.since,
        }
    }

    /// Parses the output of [`Self::to_line`].
    pub fn parse(line: &str) -> Option<Self> {
        let words: Vec<&str> = line.split(' ').collect();
        match *words.as_slice() {
            ["key", id, created, active_since, secret] => {
                let decoded = Zeroizing::new(base64url::decode(secret)?);
                let mut secret = Zeroizing::new([0; 32]);
                if decoded.len() != secret.len() {
                    return None;
                }
                secret.copy_from_slice(&decoded);
                let active_since = if active_since == "-" {
                    None
                } else {
                    Some(active_since.parse().ok()?)
                };
                let key = ClusterKey::new(parse_key_id(id)?, secret, created.parse().ok()?);
                Some(Self::Key(ManagedKey { key, active_since }))
            }
            ["removed", id, removed_at] => {
                Some(Self::Removed(parse_key_id(id)?, removed_at.parse().ok()?))
            }
            [word @ ("banned" | "allowed"), node, since] => {
                let (since, banned) = (since.parse().ok()?, word == "banned");
                Some(Self::Ban(
                    NodeName::parse(node).ok()?,
                    BanEntry { since, banned },
                ))
            }
            _ => None,
        }
    }
}

/// Parses a key id of exactly eight hex digits.
pub fn parse_key_id(text: &str) -> Option<KeyId> {
    let id = u32::from_str_radix(text, 16).ok().map(KeyId);
    id.filter(|id| id.to_string() == text)
}

/// A node's view of the cluster's keys and bans.
#[derive(Clone, Debug, Default)]
pub struct ClusterKeyState {
    keys: BTreeMap<KeyId, ManagedKey>,
    removed: BTreeMap<KeyId, WallMs>,
    bans: BTreeMap<NodeName, BanEntry>,
}

impl ClusterKeyState {
    /// Builds the state for a key file. The file has no activation times, so they are derived
    /// deterministically from the roles.
    pub fn from_ring(ring: &KeyRing) -> Self {
        let created_at = |role| ring.role(role).map(|entry| entry.key().created());
        let previous = created_at(KeyRole::Previous);
        let mut state = Self::default();
        for entry in ring.iter() {
            let created = entry.key().created();
            let active_since = match entry.role() {
                KeyRole::Next => None,
                KeyRole::Current => {
                    Some(previous.map_or(created, |previous| created.max(previous + 1)))
                }
                KeyRole::Previous | KeyRole::Old => Some(created),
            };
            let key = entry.key().clone();
            state.merge(KeyRecord::Key(ManagedKey { key, active_since }));
        }
        state
    }

    /// Merges a record, and returns whether the state changed.
    pub fn merge(&mut self, record: KeyRecord) -> bool {
        match record {
            KeyRecord::Key(entry) => {
                let (id, is_full) = (entry.key.id(), self.is_full());
                match self.keys.get_mut(&id) {
                    _ if self.removed.contains_key(&id) => false,
                    Some(existing) if existing.active_since < entry.active_since => {
                        existing.active_since = entry.active_since;
                        true
                    }
                    Some(_) => false,
                    None if is_full => false,
                    None => self.keys.insert(id, entry).is_none(),
                }
            }
            KeyRecord::Removed(id, removed_at) => {
                let is_target_or_pending =
                    |entry: &ManagedKey| entry.key.id() == id || entry.active_since.is_none();
                // Keep the last activated key until a successor is known.
                if self.removed.contains_key(&id) || self.keys.values().all(is_target_or_pending) {
                    return false;
                }
                self.keys.remove(&id);
                self.removed.insert(id, removed_at);
                if self.removed.len() > MAX_TOMBSTONES {
                    let oldest = self
                        .removed
                        .iter()
                        .min_by_key(|(_, removed_at)| **removed_at);
                    let oldest = oldest.map(|(id, _)| *id);
                    oldest.map(|id| self.removed.remove(&id));
                    return oldest != Some(id);
                }
                true
            }
            KeyRecord::Ban(node, ban) => {
                let existing = self.bans.get(&node);
                let has_room = self.bans.len() < MAX_BANS;
                let newer = existing.map_or(has_room, |existing| *existing < ban);
                if newer {
                    self.bans.insert(node, ban);
                }
                newer
            }
        }
    }

    /// Returns all records, in an order in which they can be merged.
    pub fn records(&self) -> impl Iterator<Item = KeyRecord> {
        let keys = self.sorted_keys().into_iter().cloned().map(KeyRecord::Key);
        let removed = self
            .removed
            .iter()
            .map(|(id, removed_at)| KeyRecord::Removed(*id, *removed_at));
        let bans = self
            .bans
            .iter()
            .map(|(node, ban)| KeyRecord::Ban(node.clone(), *ban));
        keys.chain(removed).chain(bans)
    }

    /// Returns the keys in order of activation, followed by the pending ones.
    pub fn sorted_keys(&self) -> Vec<&ManagedKey> {
        let mut keys: Vec<&ManagedKey> = self.keys.values().collect();
        let sort_key = |entry: &&ManagedKey| {
            (
                entry.active_since.is_none(),
                entry.active_since,
                entry.key.created(),
                entry.key.id(),
            )
        };
        keys.sort_by_key(sort_key);
        keys
    }

    /// Returns the key that is used for sealing.
    pub fn current(&self) -> Option<&ManagedKey> {
        let order = self.sorted_keys();
        order
            .into_iter()
            .rfind(|entry| entry.active_since.is_some())
    }

    /// Returns the installed key that will become current next.
    pub fn next_key(&self) -> Option<&ManagedKey> {
        let order = self.sorted_keys();
        order.into_iter().find(|entry| entry.active_since.is_none())
    }

    /// Finds a key by its id.
    pub fn get(&self, id: KeyId) -> Option<&ManagedKey> {
        self.keys.get(&id)
    }

    /// Returns whether the ring has reached its size limit.
    pub fn is_full(&self) -> bool {
        self.keys.len() >= MAX_RING_KEYS
    }

    /// Returns whether a key is in the ring or has a tombstone.
    pub fn has_seen(&self, id: KeyId) -> bool {
        self.keys.contains_key(&id) || self.removed.contains_key(&id)
    }

    /// Returns when a key stopped being current, or `None` if it is current or pending.
    pub fn retired_at(&self, id: KeyId) -> Option<WallMs> {
        let order = self.sorted_keys();
        let mut later = order
            .into_iter()
            .skip_while(|entry| entry.key.id() != id)
            .skip(1);
        later.next()?.active_since
    }

    /// Builds the key ring. Returns `None` if there is no current key.
    pub fn ring(&self) -> Option<KeyRing> {
        let (mut activated, pending): (Vec<&ManagedKey>, Vec<&ManagedKey>) = self
            .sorted_keys()
            .into_iter()
            .partition(|entry| entry.active_since.is_some());
        let current = activated.pop()?.key.clone();
        let previous = activated.pop().map(|entry| entry.key.clone());
        let mut pending = pending.into_iter().map(|entry| entry.key.clone());
        let ring = KeyRing::new(previous, current, pending.next()).ok()?;
        let old = activated.into_iter().map(|entry| entry.key.clone());
        Some(ring.with_old(old.chain(pending)))
    }

    /// Returns the latest ban entry for a node.
    pub fn ban(&self, node: &NodeName) -> Option<BanEntry> {
        self.bans.get(node).copied()
    }

    /// Returns the bans to enforce. The local name is excluded, because this node may have replaced
    /// a banned one.
    pub fn bans_except(&self, local: &NodeName) -> BanList {
        let bans = self
            .bans
            .iter()
            .filter(|(node, ban)| ban.banned && *node != local);
        bans.map(|(node, ban)| (node.clone(), ban.since)).collect()
    }

    /// Returns the names of the banned nodes.
    pub fn banned(&self) -> impl Iterator<Item = &NodeName> {
        let bans = self.bans.iter().filter(|(_, ban)| ban.banned);
        bans.map(|(node, _)| node)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(in crate::keys) fn test_key(id: u32, active_since: Option<u64>) -> ManagedKey {
        let secret = Zeroizing::new([(id as u8).wrapping_add(1); 32]);
        let key = ClusterKey::new(KeyId(id), secret, WallMs::from_millis(id.into()));
        let active_since = active_since.map(WallMs::from_millis);
        ManagedKey { key, active_since }
    }

    fn describe(state: &ClusterKeyState) -> Vec<(String, Option<KeyRole>)> {
        let ring = state.ring();
        let role = |record: &KeyRecord| match record {
            KeyRecord::Key(entry) => Some(ring.as_ref()?.get(entry.key.id())?.role()),
            KeyRecord::Removed(..) | KeyRecord::Ban(..) => None,
        };
        state
            .records()
            .map(|record| (record.to_line().to_string(), role(&record)))
            .collect()
    }

    fn any_record() -> impl Strategy<Value = KeyRecord> {
        prop_oneof![
            4 => (0_u32..5, prop::option::of(0_u64..9)).prop_map(|(id, active_since)| KeyRecord::Key(test_key(id, active_since))),
            // Never remove key 4, because removing the last key is refused.
            1 => (0_u32..4).prop_map(|id| KeyRecord::Removed(KeyId(id), WallMs::from_millis(1))),
            1 => (0_u64..9, any::<bool>()).prop_map(|(since, banned)| {
                let since = WallMs::from_millis(since);
                KeyRecord::Ban(NodeName::parse("n1").unwrap(), BanEntry { since, banned })
            }),
        ]
    }

    proptest! {
        #[test]
        fn merge_is_order_independent(
            (records, shuffled) in prop::collection::vec(any_record(), 0..20)
                .prop_flat_map(|records| (Just(records.clone()), Just(records).prop_shuffle()))
        ) {
            let merge_all = |records: &[KeyRecord]| {
                let mut state = ClusterKeyState::default();
                state.merge(KeyRecord::Key(test_key(4, Some(0))));
                for record in records {
                    state.merge(record.clone());
                }
                describe(&state)
            };
            prop_assert_eq!(merge_all(&records), merge_all(&shuffled));
        }

        #[test]
        fn records_round_trip(record in any_record()) {
            let line = record.to_line();
            prop_assert_eq!(KeyRecord::parse(&line).unwrap().to_line(), line);
        }

        #[test]
        fn any_line_is_parsed_without_panic(line in "\\PC{0,80}") {
            let _ = KeyRecord::parse(&line);
        }
    }

    #[test]
    fn rotation_updates_key_roles() {
        let file = KeyRing::new(Some(test_key(1, None).key), test_key(2, None).key, None).unwrap();
        let mut state = ClusterKeyState::from_ring(&file);
        assert!(state.ring().unwrap().has_same_keys(&file));
        assert!(state.merge(KeyRecord::Key(test_key(3, None))));
        let role = |state: &ClusterKeyState, id| {
            state
                .ring()
                .unwrap()
                .get(KeyId(id))
                .map(castor_proto::seal::KeyEntry::role)
        };
        assert_eq!(role(&state, 3), Some(KeyRole::Next));
        assert_eq!(state.retired_at(KeyId(2)), None);
        assert!(state.merge(KeyRecord::Key(test_key(3, Some(50)))));
        let roles = [1, 2, 3].map(|id| role(&state, id));
        assert_eq!(
            roles,
            [KeyRole::Old, KeyRole::Previous, KeyRole::Current].map(Some)
        );
        assert_eq!(state.retired_at(KeyId(2)), Some(WallMs::from_millis(50)));
        assert!(state.merge(KeyRecord::Removed(KeyId(1), WallMs::from_millis(60))));
        assert!(
            !state.merge(KeyRecord::Key(test_key(1, Some(99)))),
            "a removed key cannot be added again"
        );
        assert!(state.merge(KeyRecord::Removed(KeyId(2), WallMs::from_millis(60))));
        assert!(
            !state.merge(KeyRecord::Removed(KeyId(3), WallMs::from_millis(60))),
            "the last key cannot be removed"
        );
        assert_eq!(state.current().unwrap().key.id(), KeyId(3));
    }

    #[test]
    fn latest_ban_entry_wins() {
        let node = NodeName::parse("n1").unwrap();
        let mut state = ClusterKeyState::default();
        let mut merge_ban = |since, banned| {
            let new = state.merge(KeyRecord::Ban(node.clone(), BanEntry { since, banned }));
            (new, state.banned().count())
        };
        assert_eq!(merge_ban(WallMs::from_millis(5), true), (true, 1));
        assert_eq!(merge_ban(WallMs::from_millis(4), false), (false, 1));
        assert_eq!(merge_ban(WallMs::from_millis(6), false), (true, 0));
    }
}
