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
pub struct Position {
    /// The node itself with the head of its own stream, then every other member that it knows by a link or by
    /// gossip or has lost within a minute, with how much of that stream it has applied. A stream with an open
    /// gap is left out.
    pub vector: Vec<(Member, u64)>,
    /// For how many milliseconds nothing has happened that explains a difference.
    pub quiet_ms: u64,
}

impl Position {
    /// How far this member's stream is applied; `None` if it is not in the list.
    pub fn of(&self, member: &Member) -> Option<u64> {
        let place = self.vector.iter().find(|(named, _)| named == member)?;
        Some(place.1)
    }

    pub(crate) fn check(&self) -> bool {
        let fits =
            |(member, at): &(Member, u64)| member.node.check() && *at <= limits::SEQUENCE_MAX;
        self.vector.len() <= limits::MEMBERS_MAX && self.vector.iter().all(fits)
    }
}

/// The buckets of a shard, from a first one on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ShardFrom {
    /// Which shard.
    pub shard: u8,
    /// The first bucket.
    pub bucket: u32,
}

/// The tickets of a bucket, from a first one on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct BucketFrom {
    /// Which shard.
    pub shard: u8,
    /// Which bucket.
    pub bucket: u32,
    /// The last key of the part before; the answer continues after it.
    pub after: Option<TicketKey>,
}

/// Which digests are wanted.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DigestsWanted {
    /// Those of all 256 shards, counted from this bucket on.
    Shards(u32),
    /// Those of the buckets of these shards.
    Buckets(Vec<ShardFrom>),
    /// Those of the tickets in these buckets.
    Pairs(Vec<BucketFrom>),
    /// Those of these tickets.
    States(Vec<TicketKey>),
}

/// Digests of buckets, sorted by bucket.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct BucketDigests {
    /// Where they belong.
    pub of: ShardFrom,
    /// The digests.
    pub digests: Vec<(u32, u128)>,
    /// Whether the shard has more buckets after these.
    pub more: bool,
}

/// Digests of tickets, sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct TicketDigests {
    /// Where they belong.
    pub of: BucketFrom,
    /// The digests.
    pub digests: Vec<(TicketKey, u128)>,
    /// Whether the bucket has more tickets after these.
    pub more: bool,
}

/// The digests of the answering node. They may be incomplete; the asking node then asks for the rest.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Digested {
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

impl DigestsWanted {
    pub(crate) fn check(&self) -> bool {
        match self {
            Self::Shards(_) => true,
            Self::Buckets(parts) => parts.len() <= limits::DIGEST_PARTS_MAX,
            Self::Pairs(parts) => parts.len() <= limits::DIGEST_PARTS_MAX,
            Self::States(keys) => keys.len() <= limits::DIGEST_KEYS_MAX,
        }
    }
}

impl Digested {
    pub(crate) fn check(&self) -> bool {
        match self {
            Self::Shards(_, shards) => shards.len() == 256,
            Self::Buckets(parts) => {
                let told: usize = parts.iter().map(|part| part.digests.len()).sum();
                parts.len() <= limits::DIGEST_PARTS_MAX
                    && told <= limits::DIGEST_BUCKETS_MAX
                    && parts.iter().all(|part| is_rising(&part.digests))
            }
            Self::Pairs(parts) => {
                let told: usize = parts.iter().map(|part| part.digests.len()).sum();
                parts.len() <= limits::DIGEST_PARTS_MAX
                    && told <= limits::DIGEST_PAIRS_MAX
                    && parts.iter().all(|part| is_rising(&part.digests))
            }
            Self::States(digests) => digests.len() <= limits::DIGEST_KEYS_MAX,
        }
    }
}

fn is_rising<K: Ord>(digests: &[(K, u128)]) -> bool {
    digests.windows(2).all(|pair| match pair {
        [a, b] => a.0 < b.0,
        _ => true,
    })
}
