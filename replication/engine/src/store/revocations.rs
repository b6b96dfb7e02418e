//! An index of the revocation entries, which answers the common questions without reading them.
//!
//! A revocation entry is a tombstone without a ticket. A *record* has only watermarks, which are
//! times. An *intent* also has services, whose URLs carry its text. The node gives both their
//! meaning; the engine joins, replicates and journals them like any other tombstone.

use std::collections::{BTreeSet, VecDeque};

use castor_proto::delta::{Entry, ServiceKey};
use castor_proto::ticket::{SessionOwner, TicketKey, TicketKind};
use castor_proto::time::TicketTime;

use crate::store::keymap::KeyMap;
use crate::store::sync::Lock;

/// The kind of revocation entries. No ticket of this kind is ever stored, so they count against no
/// limit of any release.
pub const REVOCATION_KIND: TicketKind = TicketKind::PgtIou;

/// The watermark that extends a record beyond the times of its revocations.
pub const REVOCATION_REACH: ServiceKey = ServiceKey(0);

const MAX_RECENT_CHANGES: usize = 1_024;

/// A session that arrives later than this after its start may have missed a revocation.
const MAX_TIMELY_ARRIVAL_MS: u64 = 1_000;

/// The last bytes of a record's key. They are a fast hash of its subject, so that a request needs
/// no cryptographic hash to learn that there is no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevocationTag(pub [u8; 4]);

/// What the store knows about its revocation entries. Any thread can read it.
#[derive(Default)]
pub struct RevocationIndex(Lock<IndexState>);

#[derive(Default)]
struct IndexState {
    tags: KeyMap<TaggedRecords>,
    /// When each of the last changes of a record reached this node.
    recent: VecDeque<(TicketTime, RevocationTag)>,
    open_intents: BTreeSet<TicketKey>,
    latest_revocation: TicketTime,
    latest_session_expiry: TicketTime,
    generation: u64,
}

#[derive(Default)]
struct TaggedRecords {
    count: u32,
    latest: TicketTime,
}

impl RevocationTag {
    fn of(key: &TicketKey) -> Self {
        let [.., a, b, c, d] = key.0;
        Self([a, b, c, d])
    }

    /// The map takes its hash from the first eight bytes.
    fn to_map_key(self) -> TicketKey {
        let repeated = u128::from(u32::from_le_bytes(self.0)) * 0x1_0000_0001;
        TicketKey(repeated.to_le_bytes())
    }
}

impl RevocationIndex {
    /// Returns the greatest watermark of the records with one of these tags.
    pub fn find_latest(&self, tags: &[RevocationTag]) -> Option<TicketTime> {
        self.0.read(|state| {
            let found = tags
                .iter()
                .filter_map(|tag| state.tags.get(&tag.to_map_key()));
            found.map(|records| records.latest).max()
        })
    }

    /// Returns whether a record with one of these tags may have changed on this node after `since`,
    /// and by `now`.
    pub fn may_have_changed(
        &self,
        tags: &[RevocationTag],
        since: TicketTime,
        now: TicketTime,
    ) -> bool {
        let is_in_period = |time: &TicketTime| since < *time && *time <= now;

        self.0.read(|state| {
            let newest_first = state.recent.iter().rev();
            let mut changes = newest_first.take_while(|(time, _)| is_in_period(time));
            changes.clone().count() == MAX_RECENT_CHANGES
                || changes.any(|(_, tag)| tags.contains(tag))
        })
    }

    /// Returns the time of the latest revocation in any record.
    pub fn latest_revocation(&self) -> TicketTime {
        self.0.read(|state| state.latest_revocation)
    }

    /// Returns the latest expiry of any session that this process has seen.
    pub fn latest_session_expiry(&self) -> TicketTime {
        self.0.read(|state| state.latest_session_expiry)
    }

    /// Returns a number that grows whenever a stored session may have become revoked. It is 0 until
    /// there is a record.
    pub fn generation(&self) -> u64 {
        self.0.read(|state| state.generation)
    }

    /// Returns the keys of the intents that have a text.
    pub fn open_intents(&self) -> Vec<TicketKey> {
        self.0
            .read(|state| state.open_intents.iter().copied().collect())
    }

    /// Notes the new state of a revocation entry.
    pub(crate) fn record_change(&self, entry: &Entry, is_new: bool, now: TicketTime) {
        self.0.write(|state| {
            let tag = RevocationTag::of(&entry.key);
            let records = state.tags.entry(tag.to_map_key()).or_default();
            records.count += u32::from(is_new);

            if !entry.services.is_empty() {
                if entry.services.iter().any(|(_, slot)| !slot.url.is_empty()) {
                    state.open_intents.insert(entry.key);
                } else {
                    state.open_intents.remove(&entry.key);
                }
                return;
            }

            for (slot, time) in &entry.watermarks {
                records.latest = records.latest.max(*time);
                if *slot != REVOCATION_REACH {
                    state.latest_revocation = state.latest_revocation.max(*time);
                }
            }

            if state.recent.len() == MAX_RECENT_CHANGES {
                state.recent.pop_front();
            }
            state.recent.push_back((now, tag));
            state.generation += 1;
        });
    }

    pub(crate) fn record_removal(&self, key: &TicketKey) {
        self.0.write(|state| {
            state.open_intents.remove(key);

            let map_key = RevocationTag::of(key).to_map_key();
            if let Some(records) = state.tags.get_mut(&map_key) {
                records.count = records.count.saturating_sub(1);
                if records.count == 0 {
                    state.tags.remove(&map_key);
                }
            }
        });
    }

    /// Notes a session that is set aside, and may still join the store.
    pub(crate) fn record_pending_session(&self, hard_expiry: TicketTime) {
        self.0.write(|state| {
            state.latest_session_expiry = state.latest_session_expiry.max(hard_expiry);
        });
    }

    /// Notes a session whose body is new to this node.
    pub(crate) fn record_session(&self, entry: &Entry, now: TicketTime) {
        let is_late = || {
            let owner = entry.body.as_deref().and_then(SessionOwner::decode);
            // The start is in the future if the session comes from a node with a wrong clock.
            let age = owner.map(|owner| now.signed_millis_since(owner.created));
            age.is_none_or(|age| age.unsigned_abs() > MAX_TIMELY_ARRIVAL_MS)
        };

        self.0.write(|state| {
            state.latest_session_expiry = state.latest_session_expiry.max(entry.hard_expiry);
            if state.generation > 0 && is_late() {
                state.generation += 1;
            }
        });
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use castor_proto::delta::ServiceUse;

    use super::*;

    fn at(ms: u64) -> TicketTime {
        TicketTime::from_millis(ms)
    }

    fn record(number: u8, tag: u8, watermarks: &[(u64, u64)]) -> Entry {
        let mut key = [number; 16];
        key[12..].fill(tag);

        let mut entry = Entry::bottom(TicketKey(key), REVOCATION_KIND, at(1_000_000));
        entry.watermarks = watermarks
            .iter()
            .map(|(slot, time)| (ServiceKey(*slot), at(*time)))
            .collect();
        entry
    }

    #[test]
    fn tag_is_found_until_its_last_record_is_removed() {
        let index = RevocationIndex::default();
        let tags = [RevocationTag([7; 4])];
        let first = record(1, 7, &[(1, 50)]);
        let second = record(2, 7, &[(0, 900), (1, 40)]);

        index.record_change(&first, true, at(60));
        index.record_change(&second, true, at(60));
        assert_eq!(index.find_latest(&tags), Some(at(900)));
        assert_eq!(index.find_latest(&[RevocationTag([8; 4])]), None);
        assert_eq!(
            index.latest_revocation(),
            at(50),
            "the reach is no revocation"
        );

        index.record_removal(&second.key);
        assert!(index.find_latest(&tags) >= Some(at(50)));
        index.record_removal(&first.key);
        assert_eq!(index.find_latest(&tags), None);
    }

    #[test]
    fn change_is_assumed_when_too_many_have_arrived() {
        let index = RevocationIndex::default();
        let tags = [RevocationTag([7; 4])];
        index.record_change(&record(1, 7, &[(1, 50)]), true, at(60));

        assert!(index.may_have_changed(&tags, at(59), at(70)));
        assert!(!index.may_have_changed(&tags, at(60), at(70)));

        for _ in 0..MAX_RECENT_CHANGES {
            index.record_change(&record(2, 8, &[(1, 50)]), false, at(65));
        }
        assert!(index.may_have_changed(&tags, at(59), at(70)));
        assert!(!index.may_have_changed(&tags, at(65), at(70)));
    }

    #[test]
    fn intent_is_open_while_it_has_a_text_and_revokes_nothing() {
        let index = RevocationIndex::default();
        let mut intent = record(1, 7, &[(1, 50)]);

        for (text, open) in [("?write", 1), ("", 0)] {
            let slot = ServiceUse {
                stamp: at(50),
                ticket: String::new(),
                url: text.to_owned(),
            };
            intent.services = vec![(ServiceKey(1), slot)];
            index.record_change(&intent, open == 1, at(60));
            assert_eq!(index.open_intents().len(), open);
        }
        assert_eq!(index.generation(), 0);
    }
}
