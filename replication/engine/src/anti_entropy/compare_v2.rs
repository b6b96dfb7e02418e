//! Answers the comparisons of nodes with wire version 2, which ask in other messages for the same things.

use std::collections::BTreeMap;

use crate::anti_entropy::tree::HashTree;
use castor_proto::ids::Member;
use castor_proto::message::{BucketPairs, Compare, PeerMessage};
use castor_proto::ticket::TicketKey;

use crate::Engine;
use crate::anti_entropy::digests::bucket_of;

/// When an answer has this many buckets, no further shard is added. Each takes 22 bytes.
const BUCKETS_MAX: usize = 20_000;

/// When an answer has this many pairs of key and digest, no further bucket is added.
const PAIRS_MAX: usize = 20_000;

/// Keys and digests of a shard by bucket.
type ByBucket = BTreeMap<u32, Vec<(TicketKey, u128)>>;

impl Engine {
    pub(crate) fn on_compare_request(&mut self, from: &Member, rpc: u64, mine: Compare) {
        let theirs = match mine {
            Compare::Shards(first, _) => {
                let cutoff = self.hash_tree().cutoff().from(first);
                Compare::Shards(first, self.indexed.digests().shards(cutoff))
            }
            Compare::Buckets(shards) => {
                let mut total = 0;
                let mut own = Vec::new();
                for (shard, _) in shards {
                    if total >= BUCKETS_MAX {
                        break;
                    }
                    let buckets: Vec<_> = self
                        .indexed
                        .digests()
                        .buckets(shard, 0, self.hash_tree().cutoff())
                        .collect();
                    total += buckets.len();
                    own.push((shard, buckets));
                }
                Compare::Buckets(own)
            }
            Compare::Entries(buckets) => Compare::Entries(self.hash_tree().pairs_of(&buckets)),
        };
        self.send(from, PeerMessage::CompareReply { rpc, theirs });
    }
}

impl HashTree<'_> {
    /// Keys and digests of some buckets: as many whole buckets as fit, at least one.
    fn pairs_of(&self, buckets: &[BucketPairs]) -> Vec<BucketPairs> {
        let cutoff = self.cutoff();
        let mut pairs = Vec::new();
        let mut total = 0;
        // The buckets are sorted by shard, so each shard is searched once.
        let mut walked: Option<(u8, ByBucket)> = None;
        for (shard, bucket, _) in buckets {
            if walked.as_ref().is_none_or(|(known, _)| known != shard) {
                let mut sorted = ByBucket::new();
                let held = self.store.shard_keys(*shard).into_iter();
                for (key, end, digest) in held.filter(|(_, end, _)| !cutoff.leaves_out(*end)) {
                    sorted
                        .entry(bucket_of(end))
                        .or_default()
                        .push((key, digest));
                }
                walked = Some((*shard, sorted));
            }
            let sorted = walked.as_mut().map(|(_, sorted)| sorted);
            let list = sorted.and_then(|sorted| sorted.remove(bucket));
            let list = list.unwrap_or_default();
            total += list.len();
            if total > PAIRS_MAX && !pairs.is_empty() {
                break;
            }
            pairs.push((*shard, *bucket, list));
        }
        pairs
    }
}
