//! Descends the hash trees of two nodes, from shards to buckets to the tickets that differ (rule
//! 19).
//!
//! The initiator requests digests and compares them with its own. The responder scans only a few
//! shards per response, so that it does not delay other work. Anything that a response omits is
//! requested again, so every difference is found. Digest rounds descend at a limited rate; repairs
//! are not throttled.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::anti_entropy::tree::HashTree;
use castor_proto::ids::Member;
use castor_proto::limits;
use castor_proto::rounds::{
    BucketCursor, BucketDigests, DigestQuery, DigestResponse, ShardCursor, TicketDigests,
};
use castor_proto::ticket::TicketKey;

use crate::Engine;
use crate::anti_entropy::digests::CandidateCutoffs;
use crate::anti_entropy::recent::{MAX_FLIGHT_TIME, XorSpan};
use crate::anti_entropy::responder::MAX_SHARD_SCANS;
use crate::config::Micros;

/// The number of shards whose buckets are requested in one message.
const SHARDS_PER_STEP: usize = 64;

/// The maximum number of recently updated tickets queried before the wait. This takes 16 KiB in
/// each direction.
const MAX_HOT_KEYS: usize = 1_024;

/// The progress of one descent.
pub(crate) struct Descent {
    pub(crate) peer: Member,
    first_bucket: u32,
    /// Whether all buckets are compared, regardless of clock skew.
    exhaustive: bool,
    /// Whether shards that differ only by changes in flight are skipped.
    deferred: bool,
    wait: Option<InFlightWait>,
    shards: VecDeque<ShardCursor>,
    buckets: VecDeque<BucketCursor>,
    /// The shards in the outstanding request.
    requested_shards: Vec<ShardCursor>,
    requested_buckets: Vec<BucketCursor>,
}

/// A peer's digests, kept while this node waits for changes in flight.
struct InFlightWait {
    until: Micros,
    shard_digests: Vec<u128>,
    /// Tickets that were just updated. Two updates of a ticket may arrive in either order, so the
    /// peer may pass through a state that this node never has.
    hot_keys: Vec<TicketKey>,
    /// The peer's digests of `hot_keys`, read shortly after `shard_digests`. Empty until it
    /// responds.
    hot_digests: Vec<u128>,
}

impl InFlightWait {
    fn needs_hot_digests(&self) -> bool {
        self.hot_digests.len() != self.hot_keys.len()
    }
}

/// A ticket whose digest differs between the two nodes. The digest of a missing ticket is 0.
pub(crate) struct DigestMismatch {
    pub(crate) key: TicketKey,
    pub(crate) local: u128,
    pub(crate) remote: u128,
}

impl Descent {
    pub(crate) fn new(peer: Member, first_bucket: u32, exhaustive: bool) -> Self {
        Self {
            peer,
            first_bucket,
            exhaustive,
            deferred: false,
            wait: None,
            shards: VecDeque::new(),
            buckets: VecDeque::new(),
            requested_shards: Vec::new(),
            requested_buckets: Vec::new(),
        }
    }

    /// Creates a descent that first waits for changes in flight. It finds everything that is
    /// missing here, but not the recent changes that the peer is missing.
    pub(crate) fn deferred(peer: Member, first_bucket: u32) -> Self {
        Self {
            deferred: true,
            ..Self::new(peer, first_bucket, false)
        }
    }

    pub(crate) fn first_request(&self) -> DigestQuery {
        DigestQuery::Shards(self.first_bucket)
    }

    /// Returns the request for the digests of recently updated tickets, if they are still needed
    /// before the wait.
    pub(crate) fn hot_keys_request(&self) -> Option<DigestQuery> {
        let wait = self.wait.as_ref().filter(|wait| wait.needs_hot_digests())?;
        Some(DigestQuery::States(wait.hot_keys.clone()))
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.buckets.is_empty() && self.shards.is_empty()
    }

    /// Returns the next request, at the deepest level that has work left. Subtracts from `budget`
    /// the number of shards that the peer must scan; a request for buckets costs one.
    pub(crate) fn next_request(&mut self, budget: &mut usize) -> Option<DigestQuery> {
        if *budget == 0 || self.is_finished() {
            return None;
        }
        if self.buckets.is_empty() {
            *budget -= 1;
            let count = self.shards.len().min(SHARDS_PER_STEP);
            self.requested_shards = self.shards.drain(..count).collect();
            return Some(DigestQuery::Buckets(self.requested_shards.clone()));
        }
        let max_shards = MAX_SHARD_SCANS.min(*budget);
        let mut shards = BTreeSet::new();
        while self.requested_buckets.len() < limits::MAX_DIGEST_PARTS
            && let Some(part) = self.buckets.front()
            && (shards.contains(&part.shard) || shards.len() < max_shards)
        {
            shards.insert(part.shard);
            self.requested_buckets.extend(self.buckets.pop_front());
        }
        *budget -= shards.len();
        Some(DigestQuery::Pairs(self.requested_buckets.clone()))
    }

    /// Compares the tickets in the range of a bucket that the response covers.
    fn compare_tickets(
        &mut self,
        local: Vec<(TicketKey, u128)>,
        response: &TicketDigests,
        mismatches: &mut Vec<DigestMismatch>,
    ) {
        let last = response.digests.last().map(|(key, _)| *key);
        let is_covered = |key: &TicketKey| !response.more || last.is_some_and(|last| *key <= last);
        let mut local: BTreeMap<TicketKey, u128> = local.into_iter().collect();
        for (key, remote) in &response.digests {
            let local_digest = local.remove(key).unwrap_or(0);
            if local_digest != *remote {
                mismatches.push(DigestMismatch {
                    key: *key,
                    local: local_digest,
                    remote: *remote,
                });
            }
        }
        let local_only = local.into_iter().filter(|(key, _)| is_covered(key));
        mismatches.extend(local_only.map(|(key, local)| DigestMismatch {
            key,
            local,
            remote: 0,
        }));
        if response.more && last.is_some() {
            let rest = BucketCursor {
                after: last,
                ..response.cursor
            };
            self.buckets.push_back(rest);
        }
    }
}

impl Engine {
    /// Handles a response and appends to `mismatches`. Returns false if the response does not match
    /// the request.
    pub(crate) fn descend(
        &mut self,
        descent: &mut Descent,
        response: DigestResponse,
        mismatches: &mut Vec<DigestMismatch>,
    ) -> bool {
        let is_first = matches!(response, DigestResponse::Shards(..));
        let is_expected = self.hash_tree().descend(descent, response, mismatches);
        if is_expected && is_first {
            // Work per descent may be limited, so start at a random shard to avoid starving any.
            let rotation = self.random.u64() as usize % descent.shards.len().max(1);
            descent.shards.rotate_left(rotation);
        }
        is_expected
    }
}

impl HashTree<'_> {
    fn descend(
        &self,
        descent: &mut Descent,
        response: DigestResponse,
        mismatches: &mut Vec<DigestMismatch>,
    ) -> bool {
        match response {
            DigestResponse::Shards(first_bucket, remote) => {
                self.on_shard_digests(descent, first_bucket, remote)
            }
            DigestResponse::Buckets(response) => self.on_bucket_digests(descent, response),
            DigestResponse::Pairs(response) => {
                self.on_ticket_digests(descent, response, mismatches)
            }
            DigestResponse::States(states) => {
                let is_expected = |wait: &&mut InFlightWait| {
                    wait.needs_hot_digests() && wait.hot_keys.len() == states.len()
                };
                let wait = descent.wait.as_mut().filter(is_expected);
                wait.map(|wait| wait.hot_digests = states).is_some()
            }
        }
    }

    /// Returns the deadline while the descent still waits for changes in flight. After the
    /// deadline, drops the shards whose difference these changes explain. Recently updated tickets
    /// that were needed to explain a shard are appended to `mismatches`.
    pub(crate) fn discount_in_flight(
        &self,
        descent: &mut Descent,
        mismatches: &mut Vec<DigestMismatch>,
    ) -> Option<Micros> {
        let now = self.now.mono;
        let Some(wait) = descent.wait.take_if(|wait| wait.until <= now) else {
            return descent.wait.as_ref().map(|wait| wait.until);
        };
        let mut changes: BTreeMap<u8, Vec<u128>> = BTreeMap::new();
        for change in self.indexed.recent().changes(now) {
            let values = changes.entry(change.key.shard()).or_default();
            values.push(change.value);
        }
        let mut hot: BTreeMap<u8, Vec<DigestMismatch>> = BTreeMap::new();
        for (key, remote) in wait.hot_keys.into_iter().zip(wait.hot_digests) {
            let local = self.stable_digest(&key);
            let mismatch = (local != remote).then_some(DigestMismatch { key, local, remote });
            hot.entry(key.shard()).or_default().extend(mismatch);
        }
        let cutoffs = self.cutoffs_for(descent);
        descent.shards.retain(|ShardCursor { shard, .. }| {
            let remote = wait
                .shard_digests
                .get(usize::from(*shard))
                .copied()
                .unwrap_or(0);
            let explains = |span| {
                self.indexed
                    .digests()
                    .explains_difference(*shard, remote, &cutoffs, &span)
            };
            let changes = changes.get(shard).into_iter().flatten().copied();
            if explains(XorSpan::from_values(changes.clone())) {
                return false;
            }
            let tickets = hot.remove(shard).unwrap_or_default();
            let values = tickets.iter().map(|ticket| ticket.local ^ ticket.remote);
            let is_explained = explains(XorSpan::from_values(values.chain(changes)));
            if is_explained {
                mismatches.extend(tickets);
            }
            !is_explained
        });
        None
    }

    /// Starts the wait for changes in flight. `differing` must be sorted.
    fn start_wait(&self, differing: &[u8], shard_digests: Vec<u128>) -> InFlightWait {
        let updates = self
            .indexed
            .recent()
            .changes(self.now.mono)
            .filter(|change| {
                change.is_update && differing.binary_search(&change.key.shard()).is_ok()
            });
        let hot_keys: BTreeSet<TicketKey> = updates.map(|change| change.key).collect();
        InFlightWait {
            until: self.now.mono + MAX_FLIGHT_TIME,
            shard_digests,
            hot_keys: hot_keys.into_iter().take(MAX_HOT_KEYS).collect(),
            hot_digests: Vec::new(),
        }
    }

    /// Returns the cutoffs that may explain a difference. An exhaustive descent makes no allowance
    /// for skew beyond the tolerance, because the peer may never have received a ticket that it
    /// considers expired.
    fn cutoffs_for(&self, descent: &Descent) -> CandidateCutoffs {
        let skew = self.clock.offset(&descent.peer.node).unwrap_or(0);
        let is_skewed = skew.unsigned_abs() > self.config.tolerance_ms;
        let offset = if descent.exhaustive && is_skewed {
            0
        } else {
            skew
        };
        self.cutoffs_around(offset, descent.first_bucket)
    }

    fn on_shard_digests(
        &self,
        descent: &mut Descent,
        first_bucket: u32,
        remote: Vec<u128>,
    ) -> bool {
        let is_idle = descent.requested_shards.is_empty() && descent.requested_buckets.is_empty();
        if first_bucket < descent.first_bucket || !descent.is_finished() || !is_idle {
            return false;
        }
        if !descent.exhaustive {
            descent.first_bucket = first_bucket;
        }
        let first_bucket = descent.first_bucket;
        let cutoffs = self.cutoffs_for(descent);
        let shards = self.indexed.digests().differing_shards(&remote, &cutoffs);
        if descent.deferred && !shards.is_empty() {
            descent.wait = Some(self.start_wait(&shards, remote));
        }
        let to_cursor = |shard| ShardCursor {
            shard,
            bucket: first_bucket,
        };
        descent.shards = shards.into_iter().map(to_cursor).collect();
        true
    }

    fn on_bucket_digests(&self, descent: &mut Descent, response: Vec<BucketDigests>) -> bool {
        let mut requested = std::mem::take(&mut descent.requested_shards);
        let requested_count = requested.len();
        let cutoffs = self.cutoffs_for(descent);
        for part in response {
            let Some(index) = requested
                .iter()
                .position(|bucket_range| *bucket_range == part.cursor)
            else {
                return false;
            };
            requested.swap_remove(index);
            let shard = part.cursor.shard;
            let last = part.digests.last().map(|(bucket, _)| *bucket);
            let end = if part.more { last } else { None };
            let range = part.cursor.bucket..=end.unwrap_or(u32::MAX);
            let differing =
                self.indexed
                    .digests()
                    .differing_buckets(shard, range, &part.digests, &cutoffs);
            let bucket_range = |bucket| BucketCursor {
                shard,
                bucket,
                after: None,
            };
            descent
                .buckets
                .extend(differing.into_iter().map(bucket_range));
            if let Some(next) = last.filter(|_| part.more).and_then(|b| b.checked_add(1)) {
                let rest = ShardCursor {
                    shard,
                    bucket: next,
                };
                descent.shards.push_back(rest);
            }
        }
        let made_progress = requested.len() < requested_count;
        descent.shards.extend(requested);
        made_progress
    }

    fn on_ticket_digests(
        &self,
        descent: &mut Descent,
        response: Vec<TicketDigests>,
        mismatches: &mut Vec<DigestMismatch>,
    ) -> bool {
        let mut requested = std::mem::take(&mut descent.requested_buckets);
        let requested_count = requested.len();
        let cursors: Vec<BucketCursor> = response.iter().map(|part| part.cursor).collect();
        let mut local = self.ticket_digests_in(&cursors);
        for part in response {
            let Some(index) = requested.iter().position(|cursor| *cursor == part.cursor) else {
                return false;
            };
            requested.swap_remove(index);
            if let Some(index) = local.iter().position(|(cursor, _)| *cursor == part.cursor) {
                let (_, local_digests) = local.swap_remove(index);
                descent.compare_tickets(local_digests, &part, mismatches);
            }
        }
        let made_progress = requested.len() < requested_count;
        descent.buckets.extend(requested);
        made_progress
    }
}
