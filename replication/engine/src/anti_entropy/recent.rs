//! Tells changes in flight from real differences, by the digest of a shard alone (rule 19).
//!
//! Each change alters the digest of its shard by a value, the XOR of the entry's digests before and after. Suppose that a peer's
//! digest differs from this node's by the XOR of some of the latest values. Then the peer had nothing that is missing here, and it
//! lacked only what has just happened. Gaussian elimination finds this out without trying every subset.

use std::collections::VecDeque;

use castor_proto::ticket::TicketKey;

use crate::config::{MS, Micros};

/// How long a change is in flight at most, while nothing is wrong. A use waits for the next heartbeat (rule 18).
pub(crate) const MAX_FLIGHT_TIME: Micros = 500 * MS;

/// How long a change is remembered: it may have come here before the peer answered, or while this node waited afterwards.
const RETENTION: Micros = 5 * MAX_FLIGHT_TIME / 2;

/// Most changes of a shard that count. They explain a real difference by chance once in 2^(128 - 80) times.
const MAX_CHANGES_PER_SHARD: usize = 80;

/// Most changes that are remembered, about 1 MiB. That is enough for some 15,000 a second.
const MAX_CHANGES: usize = 256 * MAX_CHANGES_PER_SHARD;

/// The latest changes of the store, the oldest first.
#[derive(Default)]
pub(crate) struct RecentChanges(VecDeque<DigestChange>);

pub(crate) struct DigestChange {
    pub(crate) at: Micros,
    pub(crate) key: TicketKey,
    /// The XOR of the entry's digests before and after.
    pub(crate) value: u128,
    /// Whether the entry was there before, and still is.
    pub(crate) is_update: bool,
}

impl RecentChanges {
    pub(crate) fn record(&mut self, change: DigestChange) {
        if change.value == 0 {
            return;
        }
        while let Some(oldest) = self.0.front()
            && (oldest.at + RETENTION < change.at || self.0.len() >= MAX_CHANGES)
        {
            self.0.pop_front();
        }
        self.0.push_back(change);
    }

    /// The latest first.
    pub(crate) fn changes(&self, now: Micros) -> impl Iterator<Item = &DigestChange> {
        let latest = self.0.iter().rev();
        latest.take_while(move |change| change.at + RETENTION >= now)
    }
}

/// Every XOR of some values. None of its vectors has the highest bit of an earlier one.
#[derive(Default)]
pub(crate) struct XorSpan(Vec<u128>);

impl XorSpan {
    /// Of these values, or of the first ones if they are too many.
    pub(crate) fn from_values(values: impl Iterator<Item = u128>) -> Self {
        let mut span = Self::default();
        for value in values.take(MAX_CHANGES_PER_SHARD) {
            let rest = span.reduce(value);
            span.0.extend((rest != 0).then_some(rest));
        }
        span
    }

    pub(crate) fn contains(&self, value: u128) -> bool {
        self.reduce(value) == 0
    }

    /// What is left of a value when the highest bit of each vector is cleared in it.
    fn reduce(&self, value: u128) -> u128 {
        let vectors = self.0.iter();
        vectors.fold(value, |rest, vector| rest.min(rest ^ vector))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(number: usize) -> u128 {
        let hash = blake3::hash(&number.to_le_bytes());
        u128::from_le_bytes(*hash.as_bytes().first_chunk().unwrap())
    }

    #[test]
    fn span_contains_only_subsets_of_first_values() {
        let span = XorSpan::from_values((0..200).map(value));
        for step in 1..10 {
            let chosen = (0..MAX_CHANGES_PER_SHARD).step_by(step);
            let subset_xor = chosen.fold(0, |sum, number| sum ^ value(number));
            assert!(span.contains(subset_xor));
            assert!(!span.contains(subset_xor ^ value(MAX_CHANGES_PER_SHARD)));
        }
    }

    #[test]
    fn changes_are_bounded_in_age_and_number() {
        let mut recent = RecentChanges::default();
        for _ in 0..2 * MAX_CHANGES {
            recent.record(DigestChange {
                at: 0,
                key: TicketKey([0; 16]),
                value: 1,
                is_update: false,
            });
        }
        assert_eq!(recent.changes(RETENTION).count(), MAX_CHANGES);
        assert_eq!(recent.changes(RETENTION + 1).count(), 0);
    }
}
