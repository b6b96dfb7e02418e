//! Distinguishes changes in flight from real differences, using only the digest of a shard (rule
//! 19).
//!
//! Each change alters the shard's digest by the XOR of the entry's old and new digests. If a peer's
//! digest differs from the local one by the XOR of a subset of recent changes, the peer had nothing
//! that is missing here, and was only missing those changes. Gaussian elimination tests this
//! without trying every subset.

use std::collections::VecDeque;

use castor_proto::ticket::TicketKey;

use crate::config::{MS, Micros};

/// The longest time a change is in flight in a healthy cluster. A session use waits for the next
/// tick (rule 49).
pub(crate) const MAX_FLIGHT_TIME: Micros = 500 * MS;

/// How long a change is kept. It may have arrived before the peer responded, or during the wait
/// afterwards.
const RETENTION: Micros = 5 * MAX_FLIGHT_TIME / 2;

/// With this many changes, a real difference is explained by accident once in 2^(128 - 80) times.
const MAX_CHANGES_PER_SHARD: usize = 80;

/// Takes about 1 MiB, and is enough for about 15,000 changes per second.
const MAX_CHANGES: usize = 256 * MAX_CHANGES_PER_SHARD;

/// The most recent changes to the store, oldest first.
#[derive(Default)]
pub(crate) struct RecentChanges(VecDeque<DigestChange>);

pub(crate) struct DigestChange {
    pub(crate) at: Micros,
    pub(crate) key: TicketKey,
    /// The XOR of the entry's digests before and after.
    pub(crate) value: u128,
    /// True unless the entry was inserted or deleted.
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

    /// Returns the retained changes, newest first.
    pub(crate) fn changes(&self, now: Micros) -> impl Iterator<Item = &DigestChange> {
        let latest = self.0.iter().rev();
        latest.take_while(move |change| change.at + RETENTION >= now)
    }
}

/// The set of all XOR combinations of some values, stored as a basis. No basis vector has the
/// highest bit of an earlier one set.
#[derive(Default)]
pub(crate) struct XorSpan(Vec<u128>);

impl XorSpan {
    /// Builds the span of the first `MAX_CHANGES_PER_SHARD` values.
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

    /// Returns the remainder of `value` after eliminating the highest bit of each basis vector.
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
