//! Answers to the questions of a peer that compares digests (rule 19). The work for each answer is limited.

use std::collections::BTreeMap;

use crate::anti_entropy::tree::HashTree;
use castor_proto::ids::Member;
use castor_proto::limits;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{
    BucketDigests, BucketFrom, Digested, DigestsWanted, ShardFrom, TicketDigests,
};
use castor_proto::ticket::TicketKey;

use crate::anti_entropy::digests::bucket_of;
use crate::{Engine, stats};

/// Most shards that are searched for one answer. With 1,000,000 tickets each has about 4,000.
pub(crate) const WALKS_MAX: usize = 8;

impl Engine {
    pub(crate) fn on_round_request(&mut self, from: &Member, rpc: u64, asked: &DigestsWanted) {
        let digests = match asked {
            DigestsWanted::Shards(first) => {
                let cutoff = self.hash_tree().cutoff().from(*first);
                Digested::Shards(cutoff.bucket(), self.indexed.digests().shards(cutoff))
            }
            DigestsWanted::Buckets(parts) => {
                Digested::Buckets(self.hash_tree().list_buckets(parts))
            }
            DigestsWanted::Pairs(parts) => {
                let listed = self.hash_tree().list_tickets(parts);
                stats::add(&self.stats.buckets_listed, listed.len() as u64);
                Digested::Pairs(listed)
            }
            DigestsWanted::States(keys) => {
                let states = keys.iter().map(|key| self.hash_tree().settled_digest(key));
                Digested::States(states.collect())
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
    fn list_buckets(&self, parts: &[ShardFrom]) -> Vec<BucketDigests> {
        let mut room = limits::DIGEST_BUCKETS_MAX;
        let mut told = Vec::new();
        for of in parts {
            if room == 0 {
                break;
            }
            let mut digests: Vec<_> = self
                .indexed
                .digests()
                .buckets(of.shard, of.bucket, self.cutoff())
                .take(room + 1)
                .collect();
            let more = digests.len() > room;
            digests.truncate(room);
            room -= digests.len();
            told.push(BucketDigests {
                of: *of,
                digests,
                more,
            });
        }
        told
    }

    fn list_tickets(&self, parts: &[BucketFrom]) -> Vec<TicketDigests> {
        let mut room = limits::DIGEST_PAIRS_MAX;
        let mut told = Vec::new();
        for (of, mut digests) in self.pairs_in(parts) {
            if room == 0 {
                break;
            }
            let more = digests.len() > room;
            digests.truncate(room);
            room -= digests.len();
            told.push(TicketDigests { of, digests, more });
        }

        told
    }

    /// Keys and digests of some parts of buckets, sorted. Contains as many parts as the limited search
    /// covers.
    pub(crate) fn pairs_in(
        &self,
        parts: &[BucketFrom],
    ) -> Vec<(BucketFrom, Vec<(TicketKey, u128)>)> {
        let mut by_shard: BTreeMap<u8, Vec<&BucketFrom>> = BTreeMap::new();
        for part in parts {
            if by_shard.len() < WALKS_MAX || by_shard.contains_key(&part.shard) {
                by_shard.entry(part.shard).or_default().push(part);
            }
        }
        let cutoff = self.cutoff();
        let mut all = Vec::new();
        for (shard, parts) in by_shard {
            let mut found: BTreeMap<u32, Vec<(TicketKey, u128)>> =
                parts.iter().map(|part| (part.bucket, Vec::new())).collect();
            for (key, end, digest) in self.store.shard_keys(shard) {
                if let Some(pairs) = found.get_mut(&bucket_of(end))
                    && !cutoff.leaves_out(end)
                {
                    pairs.push((key, digest));
                }
            }
            for part in parts {
                let pairs = found.get(&part.bucket).into_iter().flatten();
                let behind = |(key, _): &&(TicketKey, u128)| part.after.is_none_or(|at| *key > at);
                all.push((*part, pairs.filter(behind).copied().collect()));
            }
        }
        all
    }
}
