//! Responds to a peer's digest requests (rule 19). The work per response is bounded.

use std::collections::BTreeMap;

use crate::anti_entropy::tree::HashTree;
use castor_proto::ids::Member;
use castor_proto::limits;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{
    BucketCursor, BucketDigests, DigestQuery, DigestResponse, ShardCursor, TicketDigests,
};
use castor_proto::ticket::TicketKey;

use crate::anti_entropy::digests::bucket_of;
use crate::{Engine, stats};

/// The maximum number of shards scanned for one response. With 1,000,000 tickets, a shard holds
/// about 4,000.
pub(crate) const MAX_SHARD_SCANS: usize = 8;

impl Engine {
    pub(crate) fn on_round_request(&mut self, from: &Member, rpc: u64, request: &DigestQuery) {
        let digests = match request {
            DigestQuery::Shards(first) => {
                let cutoff = self.hash_tree().cutoff().at_least_bucket(*first);
                DigestResponse::Shards(cutoff.bucket(), self.indexed.digests().shards(cutoff))
            }
            DigestQuery::Buckets(ranges) => {
                DigestResponse::Buckets(self.hash_tree().list_buckets(ranges))
            }
            DigestQuery::Pairs(ranges) => {
                let listed = self.hash_tree().list_tickets(ranges);
                stats::add(&self.stats.buckets_listed, listed.len() as u64);
                DigestResponse::Pairs(listed)
            }
            DigestQuery::States(keys) => {
                let states = keys.iter().map(|key| self.hash_tree().stable_digest(key));
                DigestResponse::States(states.collect())
            }
        };
        let position = self.position();
        let reply = PeerMessage::RoundReply {
            rpc,
            position,
            digests,
        };
        self.send(from, reply);
    }
}

impl HashTree<'_> {
    fn list_buckets(&self, ranges: &[ShardCursor]) -> Vec<BucketDigests> {
        let mut remaining = limits::MAX_DIGEST_BUCKETS;
        let mut response = Vec::new();
        for range in ranges {
            if remaining == 0 {
                break;
            }
            let mut digests: Vec<_> = self
                .indexed
                .digests()
                .buckets(range.shard, range.bucket, self.cutoff())
                .take(remaining + 1)
                .collect();
            let more = digests.len() > remaining;
            digests.truncate(remaining);
            remaining -= digests.len();
            response.push(BucketDigests {
                cursor: *range,
                digests,
                more,
            });
        }
        response
    }

    fn list_tickets(&self, ranges: &[BucketCursor]) -> Vec<TicketDigests> {
        let mut remaining = limits::MAX_DIGEST_PAIRS;
        let mut response = Vec::new();
        for (cursor, mut digests) in self.ticket_digests_in(ranges) {
            if remaining == 0 {
                break;
            }
            let more = digests.len() > remaining;
            digests.truncate(remaining);
            remaining -= digests.len();
            response.push(TicketDigests {
                cursor,
                digests,
                more,
            });
        }

        response
    }

    /// Returns the sorted keys and digests in each bucket range. Ranges beyond the scan limit are
    /// omitted.
    pub(crate) fn ticket_digests_in(
        &self,
        ranges: &[BucketCursor],
    ) -> Vec<(BucketCursor, Vec<(TicketKey, u128)>)> {
        let mut by_shard: BTreeMap<u8, Vec<&BucketCursor>> = BTreeMap::new();
        for range in ranges {
            if by_shard.len() < MAX_SHARD_SCANS || by_shard.contains_key(&range.shard) {
                by_shard.entry(range.shard).or_default().push(range);
            }
        }
        let cutoff = self.cutoff();
        let mut result = Vec::new();
        for (shard, ranges) in by_shard {
            let mut by_bucket: BTreeMap<u32, Vec<(TicketKey, u128)>> = ranges
                .iter()
                .map(|range| (range.bucket, Vec::new()))
                .collect();
            for (key, expiry, digest) in self.store.shard_keys(shard) {
                if let Some(pairs) = by_bucket.get_mut(&bucket_of(expiry))
                    && !cutoff.excludes(expiry)
                {
                    pairs.push((key, digest));
                }
            }
            for range in ranges {
                let pairs = by_bucket.get(&range.bucket).into_iter().flatten();
                let is_after_cursor =
                    |(key, _): &&(TicketKey, u128)| range.after.is_none_or(|cursor| *key > cursor);
                result.push((*range, pairs.filter(is_after_cursor).copied().collect()));
            }
        }
        result
    }
}
