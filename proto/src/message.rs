//! The messages that engines exchange.
//!
//! Many messages share one sealed envelope, which names the sender and its incarnation. The `rpc`
//! field matches a response to its request. Responses to requests that are no longer pending are
//! ignored.

use std::sync::Arc;

use crate::archive::ArchiveReport;
use crate::codec::{SchemaRead, SchemaWrite};
use crate::delta::{Entry, ServiceKey, ServiceUse};
use crate::failures::{self, FailureCounter};
use crate::ids::{Ballot, ClaimId, Member};
use crate::journal::JournalReport;
use crate::limits;
use crate::rounds::{DigestQuery, DigestResponse, ReplicationPosition};
use crate::ticket::{TicketKey, TicketKind};
use crate::time::TicketTime;

/// The lifecycle phase of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum Phase {
    /// Bootstrapping, with no data yet.
    Empty,
    /// Bootstrapping, with some data.
    Bootstrapping,
    /// Serving requests.
    Ready,
    /// Finishing open requests, and accepting no new logins.
    Draining,
}

/// Why a member does not vote on a ticket or store it (rule 5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum VoteRefusal {
    /// The view does not contain this member's current incarnation.
    NotInView,
    /// By the member's clock, the ticket expired more than the tolerance ago.
    Expired,
    /// The ticket or one of its ancestors is destroyed.
    Destroyed,
    /// The member does not have the body, and the message did not include it.
    UnknownBody,
    /// The issuer has already promised a fallback ballot (rule 6).
    Preempted,
    /// The member accepts no new tickets, because it is draining, full or fenced.
    Unwilling,
}

/// A member's response to a consensus request.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum Vote {
    /// Response to `Open`: the issuer's only value for ballot 0, and whether the issuer itself
    /// accepted it.
    Value {
        /// The value of ballot 0.
        claim: ClaimId,
        /// Whether the issuer has accepted it.
        accepted: bool,
    },
    /// Response to `Prepare`: promises this ballot, and reports the claim accepted at the highest
    /// ballot so far. The ballot distinguishes this response from those to earlier attempts.
    Promise(Ballot, Option<(Ballot, ClaimId)>),
    /// Response to `Accept`: accepted at this ballot.
    Accepted(Ballot),
    /// A higher ballot is promised.
    Outbid(Ballot),
    /// The ticket is decided, and the member gives no other response from now on. The number is the
    /// time in milliseconds since it received the decision.
    Decided(ClaimId, u64),
    /// The member does not vote.
    Refused(VoteRefusal),
}

/// A consensus request to a member of the view (rule 6).
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum VoteRequest {
    /// Asks the issuer to propose this claim in ballot 0.
    Open(ClaimId),
    /// Promise this ballot.
    Prepare(Ballot),
    /// Accept this claim at this ballot.
    Accept(Ballot, ClaimId),
}

/// How far the issuer has taken a forwarded claim (rule 47).
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum ClaimProgress {
    /// The requester must propose the claim itself.
    Undecided,
    /// The issuer's response to [`VoteRequest::Open`].
    Opened(Vote),
    /// A majority has just accepted this claim, which may be that of another request.
    Chosen(ClaimId),
}

/// Keys and state digests of one bucket: shard, bucket, pairs.
pub type BucketPairs = (u8, u32, Vec<(TicketKey, u128)>);

/// One level of an anti-entropy comparison in wire version 2 (rule 19).
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum DigestComparison {
    /// The digest of each of the 256 shards, covering only this expiry bucket and later ones.
    Shards(u32, Vec<u128>),
    /// Digests of the expiry buckets of some shards.
    Buckets(Vec<(u8, Vec<(u32, u128)>)>),
    /// Keys and state digests in some buckets.
    Entries(Vec<BucketPairs>),
}

/// A message from one engine to another.
#[derive(Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum PeerMessage {
    /// A heartbeat. It measures round-trip time and clock offset, and carries the sender's phase.
    Ping {
        /// The sender's monotonic clock in microseconds, echoed in the response. It increases with
        /// each heartbeat, so the receiver can also order phases by it.
        sent: u64,
        /// The sender's phase.
        phase: Phase,
    },
    /// Response to `Ping`.
    Pong {
        /// Echoed from the `Ping`.
        sent: u64,
        /// The responder's ticket time.
        wall: TicketTime,
        /// The responder's phase. Responses can be reordered, so only a bootstrapping node uses it.
        phase: Phase,
    },
    /// Asks the origin for its stream, starting after `have` (rule 18).
    Subscribe {
        /// The request id.
        nonce: u64,
        /// The highest sequence number of the origin's stream that the subscriber has applied; 0
        /// for none.
        have: u64,
    },
    /// Response to `Subscribe`: the stream continues at `next`. Any deltas between `have` and
    /// `next` are a gap that must be repaired.
    StreamStart {
        /// Echoed from the `Subscribe`.
        nonce: u64,
        /// Sequence of the next delta that will be sent.
        next: u64,
        /// Highest sequence so far.
        head: u64,
    },
    /// Consecutive deltas of the origin, starting at sequence `first`.
    Deltas {
        /// Sequence of the first entry.
        first: u64,
        /// Highest sequence of the origin when it sent this.
        head: u64,
        /// The deltas.
        entries: Arc<[Entry]>,
    },
    /// Acknowledges that all deltas up to `applied` have been joined.
    DeltasAck {
        /// The highest applied sequence.
        applied: u64,
        /// For each session that these deltas destroyed, the visited services known to the receiver
        /// (rule 15).
        services: Vec<(TicketKey, Vec<(ServiceKey, ServiceUse)>)>,
    },
    /// Store this service or proxy ticket (rule 3).
    Store {
        /// The request id.
        rpc: u64,
        /// The encoded body.
        body: Arc<[u8]>,
    },
    /// Response to `Store`.
    Stored {
        /// The request id.
        rpc: u64,
        /// Why the ticket is not stored; absent if it is.
        refused: Option<VoteRefusal>,
    },
    /// A consensus request about a ticket. It includes the body for members that lack it.
    Ask {
        /// The request id.
        rpc: u64,
        /// The ticket's key.
        key: TicketKey,
        /// The encoded body, if the requester has it.
        body: Option<Arc<[u8]>>,
        /// The consensus step.
        ask: VoteRequest,
    },
    /// Response to `Ask`.
    Answer {
        /// The request id.
        rpc: u64,
        /// The vote.
        vote: Vote,
    },
    /// Announces that this claim has consumed the ticket (rule 9).
    Decided {
        /// The ticket's key.
        key: TicketKey,
        /// Its kind.
        kind: TicketKind,
        /// Its hard expiry.
        hard_expiry: TicketTime,
        /// The claim.
        claim: ClaimId,
    },
    /// Requests the peer's entry for a ticket.
    Find {
        /// The request id.
        rpc: u64,
        /// The ticket's key.
        key: TicketKey,
    },
    /// Response to `Find`.
    Found {
        /// The request id.
        rpc: u64,
        /// `None` if the responder does not have the ticket.
        entry: Option<Entry>,
    },
    /// Requests part of a shard (rule 20). The responder must have applied everything in `vector`.
    ShardRequest {
        /// The request id.
        rpc: u64,
        /// Number of the shard, 0 to 255.
        shard: u8,
        /// The last key of the previous part. The response continues after it.
        after: Option<TicketKey>,
        /// How far the responder must have applied each stream.
        vector: Vec<(Member, u64)>,
    },
    /// Response to `ShardRequest`.
    ShardPart {
        /// The request id.
        rpc: u64,
        /// The entries, sorted by key; absent if the node has not applied everything in the vector yet.
        entries: Option<Vec<Entry>>,
        /// Whether the shard has more entries after these.
        more: bool,
    },
    /// Compares states at one level (rule 19). Only nodes of wire version 2 send it. The response
    /// has the responder's digests for the same shards or buckets.
    CompareRequest {
        /// The request id.
        rpc: u64,
        /// The requester's digests.
        digests: DigestComparison,
    },
    /// Response to `CompareRequest`.
    CompareReply {
        /// The request id.
        rpc: u64,
        /// The responder's digests, where they differ.
        digests: DigestComparison,
    },
    /// Asks for these entries.
    EntriesRequest {
        /// The request id.
        rpc: u64,
        /// The keys of the entries.
        keys: Vec<TicketKey>,
    },
    /// Entries that were asked for, or that the receiver lacks.
    Entries {
        /// The id of the `EntriesRequest`, if this is a response. Otherwise, a new id that
        /// `EntriesTaken` echoes.
        rpc: u64,
        /// The entries.
        entries: Vec<Entry>,
        /// How many of the requested keys, from the start, this response covers. Some of them may
        /// no longer have an entry.
        covered: u64,
    },
    /// Acknowledges that the entries have been joined.
    EntriesTaken {
        /// The request id.
        rpc: u64,
    },
    /// Orders the receiver to exit, because its state appears to have been rolled back (rule 1).
    Fenced,
    /// One step of a digest round (rule 19).
    RoundRequest {
        /// The request id.
        rpc: u64,
        /// The requested digests.
        query: DigestQuery,
    },
    /// Response to `RoundRequest`.
    RoundReply {
        /// The request id.
        rpc: u64,
        /// How far the responder had applied all streams at that moment.
        position: ReplicationPosition,
        /// The responder's digests.
        digests: DigestResponse,
    },
    /// Login failure counters, from the sender or relayed from other nodes (rule 25). There is no
    /// response.
    Failures {
        /// The counters with the values that the sender has.
        counters: Vec<FailureCounter>,
    },
    /// The state of the sender's journal. It is sent only to a peer that has announced a journal,
    /// so it needs no new wire version.
    Journal(Box<JournalReport>),
    /// The journals that the sender has set aside. It is sent only to a peer that has announced an
    /// archive.
    Archive(Box<ArchiveReport>),
    /// Forwards a claim to the issuer, because the sender lacks the ticket (rule 47). Since wire
    /// version 4.
    ClaimRequest {
        /// The request id.
        rpc: u64,
        /// The ticket's key.
        key: TicketKey,
        /// The claim.
        claim: ClaimId,
    },
    /// Response to `ClaimRequest`.
    ClaimReply {
        /// The request id.
        rpc: u64,
        /// The encoded body, or `None` if the responder does not have the ticket.
        body: Option<Arc<[u8]>>,
        /// What the responder has done with the claim.
        progress: ClaimProgress,
    },
}

/// The three lanes of a link. Each message has its lane, so that claims never wait behind bulk data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum Lane {
    /// Requests that an HTTP request is waiting for, and their responses.
    Fast,
    /// The delta stream and its acknowledgments.
    Stream,
    /// Bootstrap and repair.
    Bulk,
}

/// How many streams the fast lane has.
pub const FAST_LANE_STREAMS: usize = 16;

impl Lane {
    /// Every lane, in wire order.
    pub const ALL: [Self; 3] = [Self::Fast, Self::Stream, Self::Bulk];

    /// Returns the number of QUIC streams for this lane. Independent requests use different streams
    /// to avoid head-of-line blocking.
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
    /// Returns whether this message is signed in addition to the link's protection. That applies to
    /// all messages with entries that the receiver joins.
    pub fn is_signed(&self) -> bool {
        matches!(
            self,
            Self::Deltas { .. }
                | Self::Found { .. }
                | Self::ShardPart { .. }
                | Self::Entries { .. }
        )
    }

    /// Returns the lane that carries this message.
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
            | Self::ClaimRequest { .. }
            | Self::ClaimReply { .. }
            | Self::Fenced => Lane::Fast,
            Self::Subscribe { .. }
            | Self::StreamStart { .. }
            | Self::Deltas { .. }
            | Self::DeltasAck { .. }
            | Self::Journal(_)
            | Self::Archive(_) => Lane::Stream,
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

    /// Checks the limits of a decoded message.
    pub fn is_valid(&self) -> bool {
        let valid_seq = |number: &u64| *number <= limits::MAX_SEQUENCE;
        let valid_time = |time: &TicketTime| *time <= limits::MAX_TICKET_TIME;
        let valid_body = |body: &Arc<[u8]>| body.len() <= limits::MAX_TICKET_BODY_BYTES;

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
            } => *first > 0 && valid_seq(first) && valid_seq(head) && are_entries_valid(entries),
            Self::DeltasAck { applied, services } => {
                valid_seq(applied) && are_visits_valid(services)
            }
            Self::Entries { entries, .. }
            | Self::ShardPart {
                entries: Some(entries),
                ..
            } => are_entries_valid(entries),
            Self::Found {
                entry: Some(entry), ..
            } => entry.is_valid(),
            Self::Store { body, .. } => valid_body(body),
            Self::Ask { body, ask, .. } => body.as_ref().is_none_or(valid_body) && ask.is_valid(),
            Self::ClaimReply { body, progress, .. } => {
                body.as_ref().is_none_or(valid_body) && progress.is_valid()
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
            Self::Journal(report) => report.is_valid(),
            Self::Archive(report) => report.is_valid(),
            Self::Stored { .. }
            | Self::Find { .. }
            | Self::Found { entry: None, .. }
            | Self::ShardPart { entries: None, .. }
            | Self::EntriesTaken { .. }
            | Self::ClaimRequest { .. }
            | Self::Fenced => true,
        }
    }
}

impl std::fmt::Debug for PeerMessage {
    /// Shows only the lane and a short digest, because bodies contain credentials.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let digest = blake3::hash(&crate::codec::encode(self));
        let digest = hex::encode(&digest.as_bytes()[..4]);
        write!(f, "PeerMessage({:?}, digest {digest})", self.lane())
    }
}

fn are_entries_valid(entries: &[Entry]) -> bool {
    entries.len() <= limits::MAX_BATCH_DELTAS && entries.iter().all(Entry::is_valid)
}

fn are_visits_valid(visited: &[(TicketKey, Vec<(ServiceKey, ServiceUse)>)]) -> bool {
    let in_limits = |(_, service): &(ServiceKey, ServiceUse)| {
        service.stamp <= limits::MAX_TICKET_TIME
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

impl ClaimProgress {
    fn is_valid(&self) -> bool {
        match self {
            Self::Opened(vote) => vote.is_valid(),
            Self::Undecided | Self::Chosen(_) => true,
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
