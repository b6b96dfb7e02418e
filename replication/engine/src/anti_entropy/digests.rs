//! Digests of shards and of their buckets, updated with every join (rule 19).
//!
//! A digest is the XOR of the digests of whole entries, so it can be updated in place, and the order does not
//! matter. A bucket has the tickets that expire within the same five minutes.
//!
//! Each node deletes ended tickets at a moment of its own. So a comparison starts at a [`Cutoff`], exact to
//! two seconds, and ignores what ends before it. For this, buckets that end soon also have digests for slots
//! of two seconds. Two nodes never have quite the same cutoff, so a digest matches if it fits any cutoff that the
//! peer may have.

use std::collections::{BTreeMap, BTreeSet};

use castor_proto::ids::TicketTime;

use crate::anti_entropy::recent::XorSpan;

/// Length of a bucket, milliseconds.
const BUCKET_MS: u64 = 300_000;

/// Length of a slot, milliseconds: the tolerance between clocks. A bucket has a whole number of slots.
const SLOT_MS: u64 = 2_000;

/// Slots in a bucket.
const SLOTS_PER_BUCKET: u32 = (BUCKET_MS / SLOT_MS) as u32;

/// How many buckets have slots, counted from the present one. Computing all shards anew takes 256 s, less
/// than a bucket lasts, so the second bucket has its slots when it is needed.
const SLOTTED_BUCKETS: u32 = 2;

/// The bucket of a hard expiry.
pub(crate) fn bucket_of(hard_expiry: TicketTime) -> u32 {
    u32::try_from(hard_expiry / BUCKET_MS).unwrap_or(u32::MAX)
}

fn slot_of(hard_expiry: TicketTime) -> u32 {
    u32::try_from(hard_expiry / SLOT_MS).unwrap_or(u32::MAX)
}

/// Tickets that end before this slot are ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cutoff(u32);

impl Cutoff {
    /// Nothing is ignored.
    pub(crate) const NONE: Self = Self(0);

    /// Ignores what has ended at this moment, to within a slot.
    pub(crate) fn at(time: TicketTime) -> Self {
        Self(slot_of(time))
    }

    /// Ignores also what ends shortly after this moment.
    pub(crate) fn after(time: TicketTime) -> Self {
        Self(slot_of(time).saturating_add(1))
    }

    /// Ignores also everything in earlier buckets than this one.
    pub(crate) fn at_least_bucket(self, bucket: u32) -> Self {
        Self(self.0.max(bucket.saturating_mul(SLOTS_PER_BUCKET)))
    }

    /// The first bucket that is not ignored as a whole.
    pub(crate) fn bucket(self) -> u32 {
        self.0 / SLOTS_PER_BUCKET
    }

    /// Whether a ticket with this end is ignored.
    pub(crate) fn excludes(self, hard_expiry: TicketTime) -> bool {
        slot_of(hard_expiry) < self.0
    }
}

/// The cutoffs that a peer may have, the most likely one first.
pub(crate) struct CandidateCutoffs(Vec<Cutoff>);

impl CandidateCutoffs {
    /// For a peer whose clock is between these two moments, starting at this bucket or later.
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
    /// Digests of slots, for the buckets before `near`.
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

    /// The digest of what is ignored in the cutoff's own bucket.
    fn expired_digest(&self, cutoff: Cutoff) -> u128 {
        let first = cutoff.bucket().saturating_mul(SLOTS_PER_BUCKET);
        let expired = self.slots.range(first..cutoff.0);
        expired.fold(0, |sum, (_, digest)| sum ^ digest)
    }

    fn live_digest(&self, cutoff: Cutoff) -> u128 {
        // Only few buckets are ignored: those that ended just now.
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

    /// Updates the digests after an entry was added, changed or deleted. `digest` is the XOR of the digests
    /// before and after; `entries` is the change of the number of entries.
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

    /// The shards that differ from the peer's digests, whichever cutoff it has.
    pub(crate) fn differing_shards(&self, remote: &[u128], cutoffs: &CandidateCutoffs) -> Vec<u8> {
        let pairs = self.shards.iter().zip(remote).zip(0..=255u8);
        let differing = pairs.filter(|((local, remote), _)| {
            !cutoffs.any(|cutoff| local.live_digest(cutoff) == **remote)
        });
        differing.map(|(_, shard)| shard).collect()
    }

    /// Whether these changes explain how a shard differs from the peer's digest, whichever cutoff it has.
    pub(crate) fn explains(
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

    /// The buckets of a shard, within a range, that differ from the peer's digests, whichever cutoff it has.
    pub(crate) fn differing_buckets(
        &self,
        shard: u8,
        (first, last): (u32, u32),
        remote: &[(u32, u128)],
        cutoffs: &CandidateCutoffs,
    ) -> Vec<u32> {
        let Some(shard) = self.shards.get(usize::from(shard)) else {
            return Vec::new();
        };
        let remote: BTreeMap<u32, u128> = remote.iter().copied().collect();
        if first > last {
            return Vec::new();
        }
        let local_buckets = shard.buckets.range(first..=last).map(|(bucket, _)| *bucket);
        let remote_buckets = remote.range(first..=last).map(|(bucket, _)| *bucket);
        let all: BTreeSet<u32> = local_buckets.chain(remote_buckets).collect();
        let differs = |bucket: &u32| {
            let remote = remote.get(bucket).copied().unwrap_or(0);
            !cutoffs.any(|cutoff| shard.bucket_digest(*bucket, cutoff) == remote)
        };
        all.into_iter().filter(differs).collect()
    }

    /// Computes the digests of one shard anew, from (end, digest) of its tickets. Returns whether they were
    /// right.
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
