//! Responds to comparisons from nodes with wire version 2, which request the same digests with
//! different messages.

use std::collections::BTreeMap;

use crate::anti_entropy::tree::HashTree;
use castor_proto::ids::Member;
use castor_proto::message::{BucketPairs, DigestComparison, PeerMessage};
use castor_proto::ticket::TicketKey;

use crate::Engine;
use crate::anti_entropy::digests::bucket_of;

/// Once a response has this many buckets, no further shard is added. A bucket takes 22 bytes.
const MAX_BUCKETS: usize = 20_000;

/// Once a response has this many key-digest pairs, no further bucket is added.
const MAX_PAIRS: usize = 20_000;

/// Keys and digests of a shard by bucket.
type DigestsByBucket = BTreeMap<u32, Vec<(TicketKey, u128)>>;

impl Engine {
    pub(crate) fn on_compare_request(
        &mut self,
        from: &Member,
        rpc: u64,
        request: DigestComparison,
    ) {
        let response = match request {
            DigestComparison::Shards(first, _) => {
                let cutoff = self.hash_tree().cutoff().at_least_bucket(first);
                DigestComparison::Shards(first, self.indexed.digests().shards(cutoff))
            }
            DigestComparison::Buckets(shards) => {
                let mut total = 0;
                let mut digests = Vec::new();
                for (shard, _) in shards {
                    if total >= MAX_BUCKETS {
                        break;
                    }
                    let buckets: Vec<_> = self
                        .indexed
                        .digests()
                        .buckets(shard, 0, self.hash_tree().cutoff())
                        .collect();
                    total += buckets.len();
                    digests.push((shard, buckets));
                }
                DigestComparison::Buckets(digests)
            }
            DigestComparison::Entries(buckets) => {
                DigestComparison::Entries(self.hash_tree().list_bucket_pairs(&buckets))
            }
        };
        self.send(
            from,
            PeerMessage::CompareReply {
                rpc,
                digests: response,
            },
        );
    }
}

impl HashTree<'_> {
    /// Returns the keys and digests of as many whole buckets as fit, but at least one.
    fn list_bucket_pairs(&self, buckets: &[BucketPairs]) -> Vec<BucketPairs> {
        let cutoff = self.cutoff();
        let mut pairs = Vec::new();
        let mut total = 0;
        // The buckets are sorted by shard, so each shard is searched once.
        let mut scanned: Option<(u8, DigestsByBucket)> = None;
        for (shard, bucket, _) in buckets {
            if scanned
                .as_ref()
                .is_none_or(|(scanned_shard, _)| scanned_shard != shard)
            {
                let mut by_bucket = DigestsByBucket::new();
                let tickets = self.store.shard_keys(*shard).into_iter();
                for (key, expiry, digest) in
                    tickets.filter(|(_, expiry, _)| !cutoff.excludes(*expiry))
                {
                    by_bucket
                        .entry(bucket_of(expiry))
                        .or_default()
                        .push((key, digest));
                }
                scanned = Some((*shard, by_bucket));
            }
            let by_bucket = scanned.as_mut().map(|(_, by_bucket)| by_bucket);
            let list = by_bucket.and_then(|by_bucket| by_bucket.remove(bucket));
            let list = list.unwrap_or_default();
            total += list.len();
            if total > MAX_PAIRS && !pairs.is_empty() {
                break;
            }
            pairs.push((*shard, *bucket, list));
        }
        pairs
    }
}
