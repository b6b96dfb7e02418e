//! What the engine of one node says to that of another.
//!
//! Many messages travel in one sealed envelope. The envelope names the sender and its incarnation, so no
//! message repeats them. `rpc` connects an answer with its question. An answer to a question that nobody
//! waits for any more is ignored.

use std::sync::Arc;

use crate::codec::{SchemaRead, SchemaWrite};
use crate::delta::{Entry, ServiceKey, ServiceUse};
use crate::failures::{self, FailureCounter};
use crate::ids::{Ballot, ClaimId, Member, WallMs};
use crate::limits;
use crate::rounds::{DigestQuery, DigestResponse, ReplicationPosition};
use crate::ticket::{TicketKey, TicketKind};

/// The phase of a node's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum Phase {
    /// It fills itself, and has nothing yet.
    Empty,
    /// It fills itself, and has something.
    Bootstrapping,
    /// It serves requests.
    Ready,
    /// It finishes its open work and takes no new sign-ins.
    Draining,
}

/// Why a member does not vote on a ticket or store it (rule 5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum VoteRefusal {
    /// The view does not contain this member with its present incarnation.
    NotInView,
    /// The ticket ended more than the tolerance ago, by its clock.
    Expired,
    /// The ticket or one of its ancestors is destroyed.
    Destroyed,
    /// It does not have the body, and the message did not bring it.
    UnknownBody,
    /// The issuer has already promised a fallback ballot (rule 6).
    Preempted,
    /// It takes no new tickets: draining, full or fenced.
    Unwilling,
}

/// A member's answer to a question about a ticket.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Vote {
    /// Answer to `Open`: the issuer's only value for ballot 0, and whether the issuer accepted it itself.
    Value {
        /// The value of ballot 0.
        claim: ClaimId,
        /// Whether the issuer has accepted it.
        accepted: bool,
    },
    /// Answer to `Prepare`: promises this ballot, and reports what it accepted at the highest ballot so far.
    /// The ballot tells this answer from those to earlier attempts.
    Promise(Ballot, Option<(Ballot, ClaimId)>),
    /// Answer to `Accept`: accepted at this ballot.
    Accepted(Ballot),
    /// A higher ballot is promised.
    Outbid(Ballot),
    /// The ticket is decided, and the member says nothing else about it any more. With the time since it
    /// learned of the decision, in milliseconds.
    Decided(ClaimId, u64),
    /// The member does not vote.
    Refused(VoteRefusal),
}

/// A question to a member of the view (rule 6).
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum VoteRequest {
    /// To the issuer: take this claim for ballot 0.
    Open(ClaimId),
    /// Promise this ballot.
    Prepare(Ballot),
    /// Accept this claim at this ballot.
    Accept(Ballot, ClaimId),
}

/// Keys and state digests of one bucket: shard, bucket, pairs.
pub type BucketPairs = (u8, u32, Vec<(TicketKey, u128)>);

/// One level of a comparison, as nodes of wire version 2 ask it (rule 19).
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DigestComparison {
    /// The digest of each of the 256 shards, counted from this bucket on.
    Shards(u32, Vec<u128>),
    /// Digests of the expiry buckets of some shards.
    Buckets(Vec<(u8, Vec<(u32, u128)>)>),
    /// Keys and state digests in some buckets.
    Entries(Vec<BucketPairs>),
}

/// What one engine says to another.
#[derive(Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum PeerMessage {
    /// Heartbeat of a link. Measures the round trip and the difference of the clocks, and tells the phase.
    Ping {
        /// The sender's monotonic clock, microseconds; comes back in the answer. It rises with each
        /// heartbeat, so that the receiver knows which of two phases is the later one.
        sent: u64,
        /// The sender's phase.
        phase: Phase,
    },
    /// Answer to `Ping`.
    Pong {
        /// The same number as in the heartbeat.
        sent: u64,
        /// The answering node's clock, milliseconds.
        wall: WallMs,
        /// The answering node's phase. Answers can overtake each other, so only a node that fills itself uses
        /// it.
        phase: Phase,
    },
    /// From receiver to origin: send me your stream from after `have` (rule 18).
    Subscribe {
        /// Connects the answer with this question.
        nonce: u64,
        /// Highest sequence that the receiver has applied of this incarnation; 0 for none.
        have: u64,
    },
    /// From origin to receiver: the stream goes on at `next`. Changes between `have` and `next` are a gap to
    /// repair.
    StreamStart {
        /// The same number as in the question.
        nonce: u64,
        /// Sequence of the next delta that will be sent.
        next: u64,
        /// Highest sequence so far.
        head: u64,
    },
    /// Consecutive changes of the origin, starting with number `first`.
    Deltas {
        /// Sequence of the first entry.
        first: u64,
        /// Highest sequence of the origin when it sent this.
        head: u64,
        /// The deltas.
        entries: Arc<[Entry]>,
    },
    /// Everything up to `applied` is joined into the receiver's state.
    DeltasAck {
        /// The highest such sequence.
        applied: u64,
        /// For each session that these changes destroyed, the applications that the receiver knows of it
        /// (rule 15).
        services: Vec<(TicketKey, Vec<(ServiceKey, ServiceUse)>)>,
    },
    /// Store this service or proxy ticket (rule 3).
    Store {
        /// Connects the answer with the question.
        rpc: u64,
        /// The encoded body.
        body: Arc<[u8]>,
    },
    /// Answer to `Store`.
    Stored {
        /// Connects the answer with the question.
        rpc: u64,
        /// Why the ticket is not stored; absent if it is.
        refused: Option<VoteRefusal>,
    },
    /// A question of the consensus about a ticket. It brings the body for members that do not have it.
    Ask {
        /// Connects the answer with the question.
        rpc: u64,
        /// Which ticket.
        key: TicketKey,
        /// The encoded body, if the asking node has it.
        body: Option<Arc<[u8]>>,
        /// The question.
        ask: VoteRequest,
    },
    /// Answer to `Ask`.
    Answer {
        /// Connects the answer with the question.
        rpc: u64,
        /// The vote.
        vote: Vote,
    },
    /// A fact (rule 9): this claim has consumed the ticket.
    Decided {
        /// Which ticket.
        key: TicketKey,
        /// Its kind.
        kind: TicketKind,
        /// Its hard expiry.
        hard_expiry: WallMs,
        /// The claim.
        claim: ClaimId,
    },
    /// Asks what the peer knows about this ticket.
    Find {
        /// Connects the answer with the question.
        rpc: u64,
        /// Which ticket.
        key: TicketKey,
    },
    /// Answer to `Find`.
    Found {
        /// Connects the answer with the question.
        rpc: u64,
        /// What the answering node knows; absent if it does not know the ticket.
        entry: Option<Entry>,
    },
    /// Asks for a part of a shard (rule 20), from a node that has applied everything in `vector`.
    ShardRequest {
        /// Connects the answer with the question.
        rpc: u64,
        /// Number of the shard, 0 to 255.
        shard: u8,
        /// The last key of the part before; the answer continues after it.
        after: Option<TicketKey>,
        /// How far the answering node must have applied each stream.
        vector: Vec<(Member, u64)>,
    },
    /// Answer to `ShardRequest`.
    ShardPart {
        /// Connects the answer with the question.
        rpc: u64,
        /// The entries, sorted by key; absent if the node has not applied everything in the vector yet.
        entries: Option<Vec<Entry>>,
        /// Whether the shard has more entries after these.
        more: bool,
    },
    /// Compares states at one level (rule 19). Only nodes of wire version 2 send it. The answer has the
    /// digests of the answering node for the named shards or buckets.
    CompareRequest {
        /// Connects the answer with the question.
        rpc: u64,
        /// The digests of the asking node.
        digests: DigestComparison,
    },
    /// Answer to `CompareRequest`.
    CompareReply {
        /// Connects the answer with the question.
        rpc: u64,
        /// The digests of the answering node where they differ.
        digests: DigestComparison,
    },
    /// Asks for these entries.
    EntriesRequest {
        /// Connects the answer with the question.
        rpc: u64,
        /// The keys of the entries.
        keys: Vec<TicketKey>,
    },
    /// Entries that were asked for, or that the receiver lacks.
    Entries {
        /// The number of the `EntriesRequest` that this answers; otherwise connects the `EntriesTaken` with
        /// it.
        rpc: u64,
        /// The entries.
        entries: Vec<Entry>,
        /// How many of the requested keys, counted from the first, this answers. Some of their entries may be
        /// deleted by now.
        covered: u64,
    },
    /// The entries that were sent are joined.
    EntriesTaken {
        /// Connects the answer with the question.
        rpc: u64,
    },
    /// Tells the receiver to exit, because its incarnation was seen going backwards (rule 1).
    Fenced,
    /// A step of a comparison of digests (rule 19).
    RoundRequest {
        /// Connects the answer with the question.
        rpc: u64,
        /// Which digests are wanted.
        query: DigestQuery,
    },
    /// Answer to `RoundRequest`.
    RoundReply {
        /// Connects the answer with the question.
        rpc: u64,
        /// How far the answering node had applied all streams at that moment.
        position: ReplicationPosition,
        /// The digests of the answering node.
        digests: DigestResponse,
    },
    /// Counters of failed sign-ins, the sender's own or those of others (rule 25). There is no answer.
    Failures {
        /// The counters with the values that the sender has.
        counters: Vec<FailureCounter>,
    },
}

/// The three lanes of a link. Each message has its lane, so that claims never wait behind bulk data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum Lane {
    /// Questions that a request waits for, and their answers.
    Fast,
    /// The stream of changes and its acknowledgements.
    Stream,
    /// Filling and repair.
    Bulk,
}

/// How many streams the fast lane has.
pub const FAST_LANE_STREAMS: usize = 16;

impl Lane {
    /// Every lane, in wire order.
    pub const ALL: [Self; 3] = [Self::Fast, Self::Stream, Self::Bulk];

    /// How many streams carry this lane. A lost packet delays what follows on the same stream, so independent
    /// questions use different ones.
    pub fn stream_count(self) -> usize {
        match self {
            Self::Fast => FAST_LANE_STREAMS,
            Self::Stream | Self::Bulk => 1,
        }
    }
}

/// The tags of messages that are signed.
const SIGNED_TAGS: [u8; 4] = [4, 12, 14, 18];

/// Like [`PeerMessage::is_signed`], for an encoded message.
pub fn is_signed(encoded: &[u8]) -> bool {
    encoded.first().is_some_and(|tag| SIGNED_TAGS.contains(tag))
}

impl PeerMessage {
    /// Whether the sender signs this message in addition to the protection of the link. It does so for
    /// everything that the receiver joins to its own tickets.
    pub fn is_signed(&self) -> bool {
        matches!(
            self,
            Self::Deltas { .. }
                | Self::Found { .. }
                | Self::ShardPart { .. }
                | Self::Entries { .. }
        )
    }

    /// The lane that this message uses.
    pub fn lane(&self) -> Lane {
        match self {
            Self::Ping { .. }
            | Self::Pong { .. }
            | Self::Store { .. }
            | Self::Stored { .. }
            | Self::Ask { .. }
            | Self::Answer { .. }
            | Self::Decided { .. }
            | Self::Find { .. }
            | Self::Found { .. }
            | Self::Fenced => Lane::Fast,
            Self::Subscribe { .. }
            | Self::StreamStart { .. }
            | Self::Deltas { .. }
            | Self::DeltasAck { .. } => Lane::Stream,
            Self::ShardRequest { .. }
            | Self::ShardPart { .. }
            | Self::CompareRequest { .. }
            | Self::CompareReply { .. }
            | Self::EntriesRequest { .. }
            | Self::Entries { .. }
            | Self::EntriesTaken { .. }
            | Self::RoundRequest { .. }
            | Self::RoundReply { .. }
            | Self::Failures { .. } => Lane::Bulk,
        }
    }

    /// Whether a decoded message keeps the limits that can be checked without other data.
    pub fn is_valid(&self) -> bool {
        let valid_seq = |number: &u64| *number <= limits::MAX_SEQUENCE;
        let valid_time = |time: &WallMs| *time <= limits::MAX_WALL_MS;
        match self {
            Self::Ping { sent, .. } => valid_seq(sent),
            Self::Pong {
                sent, wall: time, ..
            } => valid_seq(sent) && valid_time(time),
            Self::Subscribe { have, .. } => valid_seq(have),
            Self::StreamStart { next, head, .. } => valid_seq(next) && valid_seq(head),
            Self::Deltas {
                first,
                head,
                entries,
            } => *first > 0 && valid_seq(first) && valid_seq(head) && check_entries(entries),
            Self::DeltasAck { applied, services } => valid_seq(applied) && check_visited(services),
            Self::Entries { entries, .. }
            | Self::ShardPart {
                entries: Some(entries),
                ..
            } => check_entries(entries),
            Self::Found {
                entry: Some(entry), ..
            } => entry.is_valid(),
            Self::Store { body, .. } => body.len() <= limits::MAX_TICKET_BODY_BYTES,
            Self::Ask { body, ask, .. } => {
                let in_limits = |body: &Arc<[u8]>| body.len() <= limits::MAX_TICKET_BODY_BYTES;
                body.as_ref().is_none_or(in_limits) && ask.is_valid()
            }
            Self::Answer { vote, .. } => vote.is_valid(),
            Self::Decided { hard_expiry, .. } => valid_time(hard_expiry),
            Self::EntriesRequest { keys, .. } => keys.len() <= limits::MAX_BATCH_DELTAS,
            Self::ShardRequest { vector, .. } => {
                let in_limits = |(member, sequence): &(Member, u64)| {
                    member.node.is_valid() && valid_seq(sequence)
                };
                vector.len() <= limits::MAX_MEMBERS && vector.iter().all(in_limits)
            }
            Self::CompareRequest {
                digests: compare, ..
            }
            | Self::CompareReply {
                digests: compare, ..
            } => compare.is_valid(),
            Self::RoundRequest { query, .. } => query.is_valid(),
            Self::RoundReply {
                position, digests, ..
            } => position.is_valid() && digests.is_valid(),
            Self::Failures { counters } => failures::are_valid(counters),
            Self::Stored { .. }
            | Self::Find { .. }
            | Self::Found { entry: None, .. }
            | Self::ShardPart { entries: None, .. }
            | Self::EntriesTaken { .. }
            | Self::Fenced => true,
        }
    }
}

impl std::fmt::Debug for PeerMessage {
    /// Shows only the lane, because bodies contain credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PeerMessage({:?}, digest ", self.lane())?;
        let digest = blake3::hash(&crate::codec::encode(self));
        digest
            .as_bytes()
            .iter()
            .take(4)
            .try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_str(")")
    }
}

fn check_entries(entries: &[Entry]) -> bool {
    entries.len() <= limits::MAX_BATCH_DELTAS && entries.iter().all(Entry::is_valid)
}

fn check_visited(visited: &[(TicketKey, Vec<(ServiceKey, ServiceUse)>)]) -> bool {
    let in_limits = |(_, service): &(ServiceKey, ServiceUse)| {
        service.stamp <= limits::MAX_WALL_MS
            && service.url.len() <= limits::MAX_SERVICE_URL_BYTES
            && service.ticket.len() <= crate::ticket::TicketId::MAX
    };
    visited.len() <= limits::MAX_BATCH_DELTAS
        && visited.iter().all(|(_, list)| {
            list.len() <= limits::MAX_VISITED_SERVICES && list.iter().all(in_limits)
        })
}

impl VoteRequest {
    fn is_valid(&self) -> bool {
        match self {
            Self::Open(_) => true,
            Self::Prepare(ballot) | Self::Accept(ballot, _) => {
                ballot.round <= limits::MAX_BALLOT_ROUND
            }
        }
    }
}

impl Vote {
    fn is_valid(&self) -> bool {
        let in_range = |ballot: &Ballot| ballot.round <= limits::MAX_BALLOT_ROUND;
        match self {
            Self::Promise(ballot, reported) => {
                in_range(ballot) && reported.as_ref().is_none_or(|(ballot, _)| in_range(ballot))
            }
            Self::Accepted(ballot) | Self::Outbid(ballot) => in_range(ballot),
            Self::Value { .. } | Self::Decided(..) | Self::Refused(_) => true,
        }
    }
}

impl DigestComparison {
    fn is_valid(&self) -> bool {
        match self {
            Self::Shards(_, shards) => shards.len() == 256,
            Self::Buckets(shards) => shards.len() <= 256,
            Self::Entries(buckets) => buckets.len() <= limits::MAX_COMPARE_BUCKETS,
        }
    }
}
