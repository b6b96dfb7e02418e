//! Digests of shards and of their buckets, updated with every join (rule 19).
//!
//! A digest is the XOR of the digests of whole entries, so it can be updated in place and in any
//! order. A bucket holds the tickets that expire within the same five minutes.
//!
//! Nodes delete expired tickets at different times. A comparison therefore ignores tickets that
//! expire before a [`Cutoff`], which has a resolution of two seconds. For this, buckets that expire
//! soon also keep a digest per two-second slot. The cutoffs of two nodes are never quite the same,
//! so a digest matches if it is equal under any cutoff that the peer may have.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use castor_proto::time::TicketTime;

use crate::anti_entropy::recent::XorSpan;

const BUCKET_MS: u64 = 300_000;

/// The length of a slot, equal to the tolerated clock skew. It divides the length of a bucket.
const SLOT_MS: u64 = 2_000;

const SLOTS_PER_BUCKET: u32 = (BUCKET_MS / SLOT_MS) as u32;

/// The number of buckets that have slots, starting at the current one. Recomputing all shards takes
/// 256 s, less than the length of a bucket, so the second bucket has its slots in time.
const SLOTTED_BUCKETS: u32 = 2;

pub(crate) fn bucket_of(hard_expiry: TicketTime) -> u32 {
    u32::try_from(hard_expiry.as_millis() / BUCKET_MS).unwrap_or(u32::MAX)
}

fn slot_of(hard_expiry: TicketTime) -> u32 {
    u32::try_from(hard_expiry.as_millis() / SLOT_MS).unwrap_or(u32::MAX)
}

/// Tickets that expire before this slot are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cutoff(u32);

impl Cutoff {
    /// Nothing is ignored.
    pub(crate) const NONE: Self = Self(0);

    /// Returns the cutoff at the start of the slot that contains `time`.
    pub(crate) fn at(time: TicketTime) -> Self {
        Self(slot_of(time))
    }

    /// Returns the cutoff at the end of the slot that contains `time`.
    pub(crate) fn after(time: TicketTime) -> Self {
        Self(slot_of(time).saturating_add(1))
    }

    /// Advances the cutoff to the start of `bucket` if it is earlier.
    pub(crate) fn at_least_bucket(self, bucket: u32) -> Self {
        Self(self.0.max(bucket.saturating_mul(SLOTS_PER_BUCKET)))
    }

    /// The first bucket that is not ignored as a whole.
    pub(crate) fn bucket(self) -> u32 {
        self.0 / SLOTS_PER_BUCKET
    }

    pub(crate) fn excludes(self, hard_expiry: TicketTime) -> bool {
        slot_of(hard_expiry) < self.0
    }
}

/// The cutoffs that a peer may have, the most likely one first.
pub(crate) struct CandidateCutoffs(Vec<Cutoff>);

impl CandidateCutoffs {
    /// Returns the cutoffs of a peer whose clock is between `earliest` and `latest`. Each is
    /// clamped to the start of `bucket` or later.
    pub(crate) fn between(earliest: TicketTime, latest: TicketTime, bucket: u32) -> Self {
        let slots = slot_of(earliest)..=slot_of(latest);
        let mut cutoffs: Vec<Cutoff> = slots
            .rev()
            .map(|slot| Cutoff(slot).at_least_bucket(bucket))
            .collect();
        cutoffs.dedup();
        Self(cutoffs)
    }

    fn any(&self, predicate: impl Fn(Cutoff) -> bool) -> bool {
        self.0.iter().any(|cutoff| predicate(*cutoff))
    }
}

#[derive(Default, Clone)]
struct ShardDigests {
    /// The digest of all buckets.
    total: u128,
    /// For each bucket its digest and the number of entries.
    buckets: BTreeMap<u32, (u128, u64)>,
    /// Digests of slots, for the buckets before `slotted_until`.
    slots: BTreeMap<u32, u128>,
    slotted_until: u32,
}

impl ShardDigests {
    fn new(ticket_time: TicketTime) -> Self {
        Self {
            slotted_until: bucket_of(ticket_time).saturating_add(SLOTTED_BUCKETS),
            ..Self::default()
        }
    }

    fn toggle(&mut self, hard_expiry: TicketTime, digest: u128, count_delta: i64) {
        let bucket = bucket_of(hard_expiry);
        self.total ^= digest;
        let state = self.buckets.entry(bucket).or_default();
        state.0 ^= digest;
        state.1 = state.1.saturating_add_signed(count_delta);
        if state.1 == 0 && state.0 == 0 {
            self.buckets.remove(&bucket);
        }
        if bucket < self.slotted_until {
            let slot = self.slots.entry(slot_of(hard_expiry)).or_default();
            *slot ^= digest;
            if *slot == 0 {
                self.slots.remove(&slot_of(hard_expiry));
            }
        }
    }

    /// Returns the digest of the excluded tickets in the cutoff's own bucket.
    fn expired_digest(&self, cutoff: Cutoff) -> u128 {
        let first = cutoff.bucket().saturating_mul(SLOTS_PER_BUCKET);
        let expired = self.slots.range(first..cutoff.0);
        expired.fold(0, |sum, (_, digest)| sum ^ digest)
    }

    fn live_digest(&self, cutoff: Cutoff) -> u128 {
        // This range is short: it holds only the buckets that have just expired.
        let before = self.buckets.range(..cutoff.bucket());
        let before = before.fold(0, |sum, (_, (digest, _))| sum ^ digest);
        self.total ^ before ^ self.expired_digest(cutoff)
    }

    fn bucket_digest(&self, bucket: u32, cutoff: Cutoff) -> u128 {
        let total = self.buckets.get(&bucket).map_or(0, |(digest, _)| *digest);
        match bucket.cmp(&cutoff.bucket()) {
            std::cmp::Ordering::Less => 0,
            std::cmp::Ordering::Equal => total ^ self.expired_digest(cutoff),
            std::cmp::Ordering::Greater => total,
        }
    }
}

#[derive(Default)]
pub(crate) struct StoreDigests {
    shards: Vec<ShardDigests>,
}

impl StoreDigests {
    /// Digests of an empty store at this ticket time.
    pub(crate) fn new(ticket_time: TicketTime) -> Self {
        Self {
            shards: vec![ShardDigests::new(ticket_time); 256],
        }
    }

    /// Updates the digests after an entry was added, changed or deleted. `digest` is the XOR of its
    /// old and new digests, and `count_delta` is the change in the number of entries.
    pub(crate) fn toggle(
        &mut self,
        shard: u8,
        hard_expiry: TicketTime,
        digest: u128,
        count_delta: i64,
    ) {
        if let Some(shard) = self.shards.get_mut(usize::from(shard)) {
            shard.toggle(hard_expiry, digest, count_delta);
        }
    }

    /// The digest of each shard.
    pub(crate) fn shards(&self, cutoff: Cutoff) -> Vec<u128> {
        self.shards
            .iter()
            .map(|shard| shard.live_digest(cutoff))
            .collect()
    }

    /// Returns the shards that differ from the peer's digests under every candidate cutoff.
    pub(crate) fn differing_shards(&self, remote: &[u128], cutoffs: &CandidateCutoffs) -> Vec<u8> {
        let pairs = self.shards.iter().zip(remote).zip(0..=255u8);
        let differing = pairs.filter(|((local, remote), _)| {
            !cutoffs.any(|cutoff| local.live_digest(cutoff) == **remote)
        });
        differing.map(|(_, shard)| shard).collect()
    }

    /// Returns whether `changes` explain the difference from the peer's shard digest under some
    /// candidate cutoff.
    pub(crate) fn explains_difference(
        &self,
        shard: u8,
        remote: u128,
        cutoffs: &CandidateCutoffs,
        changes: &XorSpan,
    ) -> bool {
        let local = self.shards.get(usize::from(shard));
        local.is_some_and(|local| {
            cutoffs.any(|cutoff| changes.contains(local.live_digest(cutoff) ^ remote))
        })
    }

    /// The digests of the buckets of one shard, starting at `first`.
    pub(crate) fn buckets(
        &self,
        shard: u8,
        first: u32,
        cutoff: Cutoff,
    ) -> impl Iterator<Item = (u32, u128)> {
        let shard = self.shards.get(usize::from(shard));
        let first = first.max(cutoff.bucket());
        let buckets = shard.into_iter().flat_map(move |shard| {
            let buckets = shard.buckets.range(first..);
            buckets.map(move |(bucket, _)| (*bucket, shard.bucket_digest(*bucket, cutoff)))
        });
        buckets.filter(|(_, digest)| *digest != 0)
    }

    /// Returns the buckets in a range that differ from the peer's digests under every candidate
    /// cutoff.
    pub(crate) fn differing_buckets(
        &self,
        shard: u8,
        range: RangeInclusive<u32>,
        remote: &[(u32, u128)],
        cutoffs: &CandidateCutoffs,
    ) -> Vec<u32> {
        let Some(shard) = self.shards.get(usize::from(shard)) else {
            return Vec::new();
        };
        let remote: BTreeMap<u32, u128> = remote.iter().copied().collect();
        if range.is_empty() {
            return Vec::new();
        }
        let local_buckets = shard
            .buckets
            .range(range.clone())
            .map(|(bucket, _)| *bucket);
        let remote_buckets = remote.range(range).map(|(bucket, _)| *bucket);
        let all: BTreeSet<u32> = local_buckets.chain(remote_buckets).collect();
        let differs = |bucket: &u32| {
            let remote = remote.get(bucket).copied().unwrap_or(0);
            !cutoffs.any(|cutoff| shard.bucket_digest(*bucket, cutoff) == remote)
        };
        all.into_iter().filter(differs).collect()
    }

    /// Recomputes the digests of a shard from the expiry and digest of each ticket. Returns whether
    /// they were correct.
    pub(crate) fn recompute(
        &mut self,
        shard: u8,
        ticket_time: TicketTime,
        tickets: impl Iterator<Item = (TicketTime, u128)>,
    ) -> bool {
        let mut recomputed = ShardDigests::new(ticket_time);
        for (expiry, digest) in tickets {
            recomputed.toggle(expiry, digest, 1);
        }
        let Some(current) = self.shards.get_mut(usize::from(shard)) else {
            return true;
        };
        let was_correct =
            current.total == recomputed.total && current.buckets == recomputed.buckets;
        *current = recomputed;
        was_correct
    }
}
