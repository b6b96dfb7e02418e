//! The messages of a digest round (rule 19).
//!
//! A round descends from shards to expiry buckets to pairs of key and digest, and then rechecks
//! individual tickets. For each query, the responder sends its own digests and how far it had
//! applied all streams at that moment. Each level can be paged, so no message exceeds its limit
//! however large a bucket is.

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::Member;
use crate::limits;
use crate::ticket::TicketKey;

/// How far a node has applied all streams.
#[derive(Debug, Clone, PartialEq, Eq, Default, SchemaRead, SchemaWrite)]
pub struct ReplicationPosition {
    /// First the node itself, with the head of its own stream. Then the applied sequence for every
    /// other member that it knows by link or gossip, or lost within the last minute. Streams with
    /// an open gap are omitted.
    pub vector: Vec<(Member, u64)>,
    /// The time since the last event that could explain a difference.
    pub quiet_ms: u64,
}

impl ReplicationPosition {
    /// Returns the applied sequence of a member's stream, if it is listed.
    pub fn applied(&self, member: &Member) -> Option<u64> {
        let entry = self.vector.iter().find(|(other, _)| other == member)?;
        Some(entry.1)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let in_limits = |(member, sequence): &(Member, u64)| {
            member.node.is_valid() && *sequence <= limits::MAX_SEQUENCE
        };
        self.vector.len() <= limits::MAX_MEMBERS && self.vector.iter().all(in_limits)
    }
}

/// Selects the buckets of a shard, starting at `bucket`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ShardCursor {
    /// The shard number.
    pub shard: u8,
    /// The first bucket.
    pub bucket: u32,
}

/// Selects the tickets of a bucket, starting after a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct BucketCursor {
    /// The shard number.
    pub shard: u8,
    /// The expiry bucket.
    pub bucket: u32,
    /// The last key of the previous page.
    pub after: Option<TicketKey>,
}

/// The digests that a round requests.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DigestQuery {
    /// One for each of the 256 shards, covering the buckets from this one on.
    Shards(u32),
    /// One for each bucket of these shards.
    Buckets(Vec<ShardCursor>),
    /// One for each ticket in these buckets.
    Pairs(Vec<BucketCursor>),
    /// One for each of these tickets.
    States(Vec<TicketKey>),
}

/// Digests of buckets, sorted by bucket.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct BucketDigests {
    /// The start of this page.
    pub cursor: ShardCursor,
    /// The digests.
    pub digests: Vec<(u32, u128)>,
    /// Whether the shard has more buckets after these.
    pub more: bool,
}

/// Digests of tickets, sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct TicketDigests {
    /// The start of this page.
    pub cursor: BucketCursor,
    /// The digests.
    pub digests: Vec<(TicketKey, u128)>,
    /// Whether the bucket has more tickets after these.
    pub more: bool,
}

/// The responder's digests. If they are incomplete, the requester asks for the rest.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DigestResponse {
    /// The first bucket covered, which is not below the requested one, and the digests of the 256
    /// shards.
    Shards(u32, Vec<u128>),
    /// For some of the requested shards.
    Buckets(Vec<BucketDigests>),
    /// For some of the requested buckets.
    Pairs(Vec<TicketDigests>),
    /// For the requested tickets, in order. A digest is 0 if the node does not have the ticket, or
    /// if it expires so soon that two clocks may disagree.
    States(Vec<u128>),
}

impl DigestQuery {
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Shards(_) => true,
            Self::Buckets(parts) => parts.len() <= limits::MAX_DIGEST_PARTS,
            Self::Pairs(parts) => parts.len() <= limits::MAX_DIGEST_PARTS,
            Self::States(keys) => keys.len() <= limits::MAX_DIGEST_KEYS,
        }
    }
}

impl DigestResponse {
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Shards(_, shards) => shards.len() == 256,
            Self::Buckets(parts) => {
                let total: usize = parts.iter().map(|part| part.digests.len()).sum();
                parts.len() <= limits::MAX_DIGEST_PARTS
                    && total <= limits::MAX_DIGEST_BUCKETS
                    && parts.iter().all(|part| is_strictly_sorted(&part.digests))
            }
            Self::Pairs(parts) => {
                let total: usize = parts.iter().map(|part| part.digests.len()).sum();
                parts.len() <= limits::MAX_DIGEST_PARTS
                    && total <= limits::MAX_DIGEST_PAIRS
                    && parts.iter().all(|part| is_strictly_sorted(&part.digests))
            }
            Self::States(digests) => digests.len() <= limits::MAX_DIGEST_KEYS,
        }
    }
}

fn is_strictly_sorted<K: Ord>(digests: &[(K, u128)]) -> bool {
    digests.windows(2).all(|pair| match pair {
        [a, b] => a.0 < b.0,
        _ => true,
    })
}
