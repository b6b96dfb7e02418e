//! Sends shards to a bootstrapping node (rule 20).
//!
//! A donor sends a shard only after it has reached the stream positions in the request. Shards are
//! sent in parts, so that no message is large enough to delay others for long.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::{Config, TicketStore};
use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::ticket::TicketKey;

use crate::Engine;

/// How many lists of keys are kept for peers that fetch shards; the oldest is dropped first. With 1,000,000
/// tickets each takes 62 KiB.
const MAX_LISTINGS: usize = 64;

/// The shards that are being sent in parts.
#[derive(Default)]
pub(crate) struct Donor {
    listings: VecDeque<ShardListing>,
}

/// The keys of a shard that a peer fetches.
struct ShardListing {
    recipient: Member,
    shard: u8,
    keys: Arc<[TicketKey]>,
}

impl Donor {
    /// The sorted keys of a shard that a peer fetches. They are listed once, for the first part. The peer
    /// gets later tickets from the streams, or finds them in the comparison at the end.
    fn keys_to_serve(
        &mut self,
        store: &TicketStore,
        recipient: &Member,
        shard: u8,
        after: Option<TicketKey>,
    ) -> Arc<[TicketKey]> {
        let is_match =
            |listing: &ShardListing| listing.shard == shard && listing.recipient == *recipient;
        let index = self.listings.iter().position(is_match);
        if let Some(listing) = index.and_then(|index| self.listings.remove(index))
            && after.is_some()
        {
            let keys = Arc::clone(&listing.keys);
            self.listings.push_back(listing);
            return keys;
        }
        let tickets = store.shard_keys(shard);
        let keys: Arc<[TicketKey]> = tickets.into_iter().map(|(key, _, _)| key).collect();
        if self.listings.len() >= MAX_LISTINGS {
            self.listings.pop_front();
        }
        self.listings.push_back(ShardListing {
            recipient: recipient.clone(),
            shard,
            keys: Arc::clone(&keys),
        });
        keys
    }

    /// Returns as many entries after the key `after` as fit into one message, and whether more
    /// remain.
    fn read_part(
        &mut self,
        store: &TicketStore,
        config: &Config,
        recipient: &Member,
        shard: u8,
        after: Option<TicketKey>,
    ) -> (Vec<Entry>, bool) {
        let mut entries = Vec::new();
        let mut weight = 0;
        let mut more = false;
        let keys = self.keys_to_serve(store, recipient, shard, after);
        let start = keys.partition_point(|key| Some(*key) <= after);
        for key in keys.iter().skip(start) {
            if weight > config.batch_bytes || entries.len() >= config.max_batch_deltas {
                more = true;
                break;
            }
            if let Some(entry) = store.entry(key) {
                weight += entry.weight();
                entries.push(entry);
            }
        }
        (entries, more)
    }
}

impl Engine {
    pub(crate) fn on_shard_request(
        &mut self,
        from: &Member,
        rpc: u64,
        shard: u8,
        after: Option<TicketKey>,
        vector: &[(Member, u64)],
    ) {
        let is_caught_up = vector.iter().all(|(origin, start)| {
            let peer = self
                .peers
                .by_member(origin)
                .filter(|peer| peer.is_reachable());
            peer.is_none_or(|peer| peer.inbound.started && peer.inbound.applied >= *start)
        });
        if !self.may_donate_to(from) || !is_caught_up {
            return self.send(
                from,
                PeerMessage::ShardPart {
                    rpc,
                    entries: None,
                    more: false,
                },
            );
        }
        let (entries, more) = self
            .donor
            .read_part(&self.store, &self.config, from, shard, after);
        self.send(
            from,
            PeerMessage::ShardPart {
                rpc,
                entries: Some(entries),
                more,
            },
        );
    }
}
