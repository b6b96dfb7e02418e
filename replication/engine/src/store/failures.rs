//! Counts failed logins for the cluster-wide rate limits (rule 25), with one grow-only counter per
//! process.
//!
//! The counters are in one map, sorted by minute. Expired and excess counters are removed from its
//! start, so nodes that received the same counters keep the same ones. Request handlers read the
//! map directly; only the engine writes.
//!
//! Each failure is broadcast immediately, without acknowledgment. To recover from lost messages,
//! broken links and restarts, each peer also gets periodic full syncs, which include other nodes'
//! counters. A sync sends 256 counters per heartbeat, and the next starts [`FAILURE_SYNC_INTERVAL`]
//! after it ends: every 10 s with few counters, and every 108 s with a full map.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use std::ops::{Bound, RangeInclusive};
use std::sync::{Mutex, MutexGuard, PoisonError};

use castor_proto::failures::{
    FailureCount, FailureCounter, FailureCounterId, FailureKey, MINUTE_MS, minute_of,
};
use castor_proto::ids::{Incarnation, Member};
use castor_proto::limits;
use castor_proto::message::PeerMessage;
use castor_proto::time::TicketTime;
use castor_proto::version::WireVersion;

use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::{Engine, MS, stats};

/// The pause between two full syncs of the failure counters to a peer.
pub const FAILURE_SYNC_INTERVAL: Micros = 10_000 * MS;

/// The number of counters that a sync sends per heartbeat.
const SYNC_BATCH_SIZE: usize = 256;

/// The sum of all counters of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FailureTally {
    /// The number of failures that have not been cleared.
    pub failures: u64,
    /// When the latest of them happened.
    pub last: TicketTime,
}

impl FailureTally {
    fn add(&mut self, count: &FailureCount) {
        if count.outstanding() > 0 {
            self.failures += u64::from(count.outstanding());
            self.last = self.last.max(count.last);
        }
    }
}

/// The result of joining a counter into the map.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CounterJoin {
    /// It was known, or is older than everything in a full map.
    Unchanged,
    Changed,
    /// It was added, and the oldest one was removed.
    Evicted,
}

/// One node's copy of the failed-login counters.
#[derive(Default)]
pub struct FailureCounters {
    counters: Mutex<BTreeMap<FailureCounterId, FailureCount>>,
}

impl FailureCounters {
    /// Sums the failures of `key` between `since` and `now`.
    pub fn tally(&self, key: &FailureKey, since: TicketTime, now: TicketTime) -> FailureTally {
        let counters = self.lock();
        let mut tally = FailureTally::default();
        let (Some((oldest, _)), Some((newest, _))) =
            (counters.first_key_value(), counters.last_key_value())
        else {
            return tally;
        };
        let first = minute_of(since).max(oldest.minute);
        let last = minute_of(now).saturating_add(1).min(newest.minute);
        // The counters of one minute are next to each other.
        for minute in first..=last {
            let from = counter_id(minute, *key, [0; 16]);
            let to = counter_id(minute, *key, [0xff; 16]);
            for (_, count) in counters.range(from..=to) {
                tally.add(count);
            }
        }
        tally
    }

    /// Returns the nonzero tallies of all keys, starting at `since`.
    pub fn tally_all(&self, since: TicketTime) -> BTreeMap<FailureKey, FailureTally> {
        let mut keys: BTreeMap<FailureKey, FailureTally> = BTreeMap::new();
        for (id, count) in self.lock().iter() {
            if id.minute >= minute_of(since) && count.outstanding() > 0 {
                keys.entry(id.key).or_default().add(count);
            }
        }
        keys
    }

    /// Every counter, sorted by minute.
    pub fn counters(&self) -> Vec<FailureCounter> {
        let counters = self.lock();
        counters.iter().map(|(id, count)| (*id, *count)).collect()
    }

    /// Number of counters.
    pub fn len(&self) -> usize {
        self.lock().len()
    }

    /// Whether there are no counters.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<FailureCounterId, FailureCount>> {
        // Each counter changes in one step, so a panic elsewhere leaves no counter half changed.
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds one failure of this process. Returns the new value of its counter.
    fn increment(
        &self,
        id: FailureCounterId,
        now: TicketTime,
        limit: usize,
    ) -> (FailureCount, CounterJoin) {
        let existing = self.lock().get(&id).copied();
        let count = FailureCount {
            count: existing
                .map_or(0, |existing| existing.count)
                .saturating_add(1),
            forgiven: existing.map_or(0, |existing| existing.forgiven),
            last: now,
        };
        let outcome = self.join(id, count, limit);
        let now = self.lock().get(&id).copied().unwrap_or(count);
        (now, outcome)
    }

    fn join(&self, id: FailureCounterId, count: FailureCount, limit: usize) -> CounterJoin {
        let mut counters = self.lock();
        let full = counters.len() >= limit;
        let oldest = counters.first_key_value().map(|(oldest_id, _)| *oldest_id);
        match counters.entry(id) {
            Slot::Occupied(mut existing) => {
                return if existing.get_mut().join(&count) {
                    CounterJoin::Changed
                } else {
                    CounterJoin::Unchanged
                };
            }
            Slot::Vacant(_) if full && oldest.is_some_and(|oldest| id < oldest) => {
                return CounterJoin::Unchanged;
            }
            Slot::Vacant(slot) => {
                slot.insert(count);
            }
        }
        if full {
            counters.pop_first();
            CounterJoin::Evicted
        } else {
            CounterJoin::Changed
        }
    }

    /// Clears all failures of these keys, and returns the counters that changed.
    fn clear(&self, keys: &[FailureKey]) -> Vec<FailureCounter> {
        let mut counters = self.lock();
        let minutes = occupied_minutes(&counters);
        let mut changed = Vec::new();
        for key in keys {
            for minute in &minutes {
                let range =
                    counter_id(*minute, *key, [0; 16])..=counter_id(*minute, *key, [0xff; 16]);
                for (id, count) in counters.range_mut(range) {
                    if count.outstanding() > 0 {
                        count.forgiven = count.count;
                        changed.push((*id, *count));
                    }
                }
            }
        }
        changed
    }

    /// The next counters in order, after the given one.
    fn counters_after(&self, last: Option<FailureCounterId>, limit: usize) -> Vec<FailureCounter> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let counters = self.lock();
        let batch = counters.range((from, Bound::Unbounded)).take(limit);
        batch.map(|(id, count)| (*id, *count)).collect()
    }

    /// Deletes every counter outside these minutes.
    fn retain_minutes(&self, minutes: RangeInclusive<u32>) {
        let mut counters = self.lock();
        while let Some(oldest) = counters.first_entry()
            && oldest.key().minute < *minutes.start()
        {
            oldest.remove();
        }
        // These counters were made while a clock was wrong.
        while let Some(newest) = counters.last_entry()
            && newest.key().minute > *minutes.end()
        {
            newest.remove();
        }
    }
}

/// The minutes that have counters. There are few, even if a wrong clock has made them decades apart.
fn occupied_minutes(counters: &BTreeMap<FailureCounterId, FailureCount>) -> Vec<u32> {
    let mut minutes = Vec::new();
    let mut oldest = counters.first_key_value();
    while let Some((found, _)) = oldest {
        minutes.push(found.minute);
        oldest = found.minute.checked_add(1).and_then(|next| {
            let first = FailureKey {
                address: [0; 16],
                user: None,
            };
            counters.range(counter_id(next, first, [0; 16])..).next()
        });
    }
    minutes
}

fn counter_id(minute: u32, key: FailureKey, origin: [u8; 16]) -> FailureCounterId {
    FailureCounterId {
        minute,
        key,
        origin: Incarnation(origin),
    }
}

/// The progress of a full sync to one peer.
#[derive(Debug, Clone, Copy)]
struct SyncCursor {
    /// The last counter that was sent; `None` at the start.
    after: Option<FailureCounterId>,
    /// When the next step is due.
    due: Micros,
}

/// The sync progress of each linked peer.
#[derive(Default)]
pub(crate) struct FailureGossip(BTreeMap<Member, SyncCursor>);

impl FailureGossip {
    /// The counters that are due for a peer.
    fn next_batch(
        &mut self,
        member: &Member,
        failures: &FailureCounters,
        now: Micros,
        interval: Micros,
    ) -> Vec<FailureCounter> {
        // A link that has just come up may still turn out to use wire version 1.
        let initial = SyncCursor {
            after: None,
            due: now + interval,
        };
        let cursor = *self.0.entry(member.clone()).or_insert(initial);
        if cursor.due > now {
            return Vec::new();
        }
        let counters = failures.counters_after(cursor.after, SYNC_BATCH_SIZE);
        let next = match counters.last() {
            Some((last, _)) if counters.len() == SYNC_BATCH_SIZE => SyncCursor {
                after: Some(*last),
                due: now,
            },
            _ => SyncCursor {
                after: None,
                due: now + FAILURE_SYNC_INTERVAL,
            },
        };
        self.0.insert(member.clone(), next);
        counters
    }
}

impl Engine {
    /// Counts a login that failed on this node.
    pub(crate) fn record_failure(&mut self, keys: &[FailureKey]) {
        let ticket_time = self.ticket_time();
        let (minute, origin) = (minute_of(ticket_time), self.config.me.incarnation);
        let mut counters = Vec::with_capacity(keys.len());
        for key in keys.iter().take(limits::MAX_FAILURE_COUNTERS) {
            let id = FailureCounterId {
                minute,
                key: *key,
                origin,
            };
            let limit = self.config.max_failure_counters;
            let (count, outcome) = self.store.failures().increment(id, ticket_time, limit);
            self.count_evicted(outcome);
            counters.push((id, count));
        }
        self.broadcast_failures(&counters);
    }

    /// Clears the failures of these keys on all nodes.
    pub(crate) fn clear_failures(&mut self, keys: &[FailureKey]) {
        let changed = self.store.failures().clear(keys);
        self.broadcast_failures(&changed);
    }

    fn broadcast_failures(&mut self, counters: &[FailureCounter]) {
        let peers = self
            .peers
            .iter()
            .filter(|peer| self.accepts_failure_counters(peer));
        let members: Vec<Member> = peers.map(|peer| peer.member.clone()).collect();
        for member in members {
            for batch in counters.chunks(limits::MAX_FAILURE_COUNTERS) {
                let counters = batch.to_vec();
                self.send(&member, PeerMessage::Failures { counters });
            }
        }
    }

    /// Wire version 1 has no failure counters.
    fn accepts_failure_counters(&self, peer: &Peer) -> bool {
        peer.is_reachable() && peer.wire.unwrap_or(self.config.wire) >= WireVersion::V2
    }

    /// Joins the counters of a peer.
    pub(crate) fn on_failures(&mut self, counters: &[FailureCounter]) {
        let minutes = self.failure_minutes();
        for (id, count) in counters {
            // A node with an unsynchronized clock skips the time check (rule 10).
            if minutes.contains(&id.minute) || !self.clock.is_synchronized() {
                let limit = self.config.max_failure_counters;
                let outcome = self.store.failures().join(*id, *count, limit);
                self.count_evicted(outcome);
            }
        }
    }

    fn count_evicted(&self, outcome: CounterJoin) {
        if outcome == CounterJoin::Evicted {
            stats::increment(&self.stats.failures_evicted);
        }
    }

    /// Returns the minutes whose counters are kept. The next minute is included to allow for clock
    /// skew.
    fn failure_minutes(&self) -> RangeInclusive<u32> {
        let ticket_time = self.ticket_time();
        let earliest = ticket_time.saturating_sub(self.config.failure_retention_ms);
        minute_of(earliest)..=minute_of(ticket_time + self.config.tolerance_ms + MINUTE_MS)
    }

    /// Deletes expired counters, and sends each peer the next batch of its sync.
    pub(crate) fn sync_failures(&mut self) {
        if self.clock.is_synchronized() {
            self.store.failures().retain_minutes(self.failure_minutes());
        }
        let peers = self
            .peers
            .iter()
            .filter(|peer| self.accepts_failure_counters(peer));
        let members: Vec<Member> = peers.map(|peer| peer.member.clone()).collect();
        self.failure_gossip
            .0
            .retain(|member, _| members.contains(member));
        for member in members {
            let (now, interval) = (self.now.mono, self.config.ping_interval);
            let counters =
                self.failure_gossip
                    .next_batch(&member, self.store.failures(), now, interval);
            if !counters.is_empty() {
                self.send(&member, PeerMessage::Failures { counters });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> FailureKey {
        FailureKey {
            address: [number; 16],
            user: None,
        }
    }

    fn one_failure(last: TicketTime) -> FailureCount {
        FailureCount {
            count: 1,
            forgiven: 0,
            last,
        }
    }

    #[test]
    fn full_map_keeps_newest_in_any_order() {
        let ids: Vec<FailureCounterId> = (0..6u8)
            .map(|number| counter_id(100 + u32::from(number), key(9 - number), [1; 16]))
            .collect();
        let kept = |order: &[usize]| {
            let failures = FailureCounters::default();
            for index in order {
                failures.join(
                    ids[*index],
                    one_failure(TicketTime::from_millis(
                        u64::from(ids[*index].minute) * MINUTE_MS,
                    )),
                    3,
                );
                assert!(failures.len() <= 3);
            }
            failures.counters()
        };
        let ascending = kept(&[0, 1, 2, 3, 4, 5]);
        assert_eq!(ascending.len(), 3);
        assert_eq!(ascending[0].0, ids[3]);
        assert_eq!(ascending, kept(&[5, 4, 3, 2, 1, 0]));
        assert_eq!(ascending, kept(&[3, 0, 5, 1, 4, 2, 0]));
    }

    #[test]
    fn tally_counts_uncleared_failures_in_window() {
        let failures = FailureCounters::default();
        let (first, second) = (key(1), key(2));
        let minute = |number: u64| TicketTime::from_millis(number * MINUTE_MS);
        for (start, origin, times) in [(10, 1, 2), (10, 2, 1), (12, 1, 3)] {
            for time in 0..times {
                let id = counter_id(start, first, [origin; 16]);
                failures.increment(id, minute(u64::from(start)) + time, 100);
            }
        }
        failures.increment(counter_id(12, second, [1; 16]), minute(12), 100);
        let tally = |key, since| failures.tally(key, minute(since), minute(13));
        assert_eq!(tally(&first, 10).failures, 6);
        assert_eq!(tally(&first, 11).failures, 3);
        assert_eq!(tally(&first, 10).last, minute(12) + 2);
        assert_eq!(failures.clear(&[first]).len(), 3);
        assert_eq!(tally(&first, 10), FailureTally::default());
        assert_eq!(tally(&second, 10).failures, 1);
        assert_eq!(
            failures
                .tally_all(TicketTime::ZERO)
                .into_keys()
                .collect::<Vec<_>>(),
            [second]
        );
        let (after, _) = failures.increment(counter_id(12, first, [1; 16]), minute(12) + 9, 100);
        assert_eq!((after.count, after.forgiven), (4, 3));
        assert_eq!(
            tally(&first, 10).failures,
            1,
            "a failure after clearing is counted"
        );
        failures.retain_minutes(12..=12);
        assert_eq!(failures.len(), 2);
        failures.retain_minutes(10..=11);
        assert!(failures.is_empty());
    }

    #[test]
    fn clear_visits_only_occupied_minutes() {
        let failures = FailureCounters::default();
        // These were made while a clock was wrong.
        for minute in [0, 29_000_000, u32::MAX] {
            failures.increment(
                counter_id(minute, key(1), [1; 16]),
                TicketTime::from_millis(7),
                100,
            );
            failures.increment(
                counter_id(minute, key(2), [1; 16]),
                TicketTime::from_millis(7),
                100,
            );
        }
        assert_eq!(
            occupied_minutes(&failures.lock()),
            [0, 29_000_000, u32::MAX]
        );
        assert_eq!(failures.clear(&[key(1)]).len(), 3);
        assert_eq!(
            failures
                .tally_all(TicketTime::ZERO)
                .into_keys()
                .collect::<Vec<_>>(),
            [key(2)]
        );
        assert!(occupied_minutes(&BTreeMap::new()).is_empty());
    }
}
