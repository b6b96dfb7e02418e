//! The messages of a digest round (rule 19).
//!
//! A round goes down from shards to expiry buckets to pairs of key and digest, and looks at single tickets a
//! second time. The asking node says what it wants to know. The answering node sends its own digests and says
//! how far it had applied all streams at that moment. Each level can be sent in parts, so no message exceeds
//! its limit, however much a bucket contains.

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::Member;
use crate::limits;
use crate::ticket::TicketKey;

/// How far a node has applied all streams.
#[derive(Debug, Clone, PartialEq, Eq, Default, SchemaRead, SchemaWrite)]
pub struct ReplicationPosition {
    /// The node itself with the head of its own stream, then every other member that it knows by a link or by
    /// gossip or has lost within a minute, with how much of that stream it has applied. A stream with an open
    /// gap is left out.
    pub vector: Vec<(Member, u64)>,
    /// For how many milliseconds nothing has happened that explains a difference.
    pub quiet_ms: u64,
}

impl ReplicationPosition {
    /// How far this member's stream is applied; `None` if it is not in the list.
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

/// The buckets of a shard, from a first one on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ShardCursor {
    /// Which shard.
    pub shard: u8,
    /// The first bucket.
    pub bucket: u32,
}

/// The tickets of a bucket, from a first one on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct BucketCursor {
    /// Which shard.
    pub shard: u8,
    /// Which bucket.
    pub bucket: u32,
    /// The last key of the part before; the answer continues after it.
    pub after: Option<TicketKey>,
}

/// Which digests are wanted.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DigestQuery {
    /// Those of all 256 shards, counted from this bucket on.
    Shards(u32),
    /// Those of the buckets of these shards.
    Buckets(Vec<ShardCursor>),
    /// Those of the tickets in these buckets.
    Pairs(Vec<BucketCursor>),
    /// Those of these tickets.
    States(Vec<TicketKey>),
}

/// Digests of buckets, sorted by bucket.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct BucketDigests {
    /// Where they belong.
    pub cursor: ShardCursor,
    /// The digests.
    pub digests: Vec<(u32, u128)>,
    /// Whether the shard has more buckets after these.
    pub more: bool,
}

/// Digests of tickets, sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct TicketDigests {
    /// Where they belong.
    pub cursor: BucketCursor,
    /// The digests.
    pub digests: Vec<(TicketKey, u128)>,
    /// Whether the bucket has more tickets after these.
    pub more: bool,
}

/// The digests of the answering node. They may be incomplete; the asking node then asks for the rest.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DigestResponse {
    /// The first bucket that was counted, which is not below the requested one, and the digests of the 256
    /// shards.
    Shards(u32, Vec<u128>),
    /// For some of the requested shards.
    Buckets(Vec<BucketDigests>),
    /// For some of the requested buckets.
    Pairs(Vec<TicketDigests>),
    /// For the requested tickets, in that order. 0 if the node does not have the ticket, or if it ends so
    /// soon that two clocks may disagree about it.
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
