//! Everything that comes out of the engine: what the driver must do.

use std::sync::Arc;

use castor_proto::delta::{Entry, ServiceKey, ServiceUse};
use castor_proto::fields::FieldError;
use castor_proto::ids::{Member, NodeName, TicketTime, ZoneName};
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::ticket::{TicketBody, TicketId, TicketKey};
use castor_proto::version::WireVersion;
use castor_proto::voters::VoterRecord;

use crate::{NodeNotice, ProtocolViolation, Reachability, StartBlocked, UpgradeState, VoteReport};

use crate::config::Micros;

/// A session or proxy-granting ticket was created.
#[derive(Debug, Clone)]
pub struct Created {
    /// The ticket.
    pub body: Arc<TicketBody>,
    /// How many peers have it.
    pub acked: usize,
    /// How many peers should have it but have not confirmed it in time. They get it when they answer again.
    pub missing: usize,
}

/// A service or proxy ticket was issued.
#[derive(Debug, Clone)]
pub struct Issued {
    /// The ticket.
    pub body: Arc<TicketBody>,
}

/// Why nothing was created or issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CreateTicketError {
    /// This node is not ready, or is fenced.
    #[error("this node is not in service")]
    NotReady,
    /// A limit is reached. Existing tickets are kept.
    #[error("the ticket limit is reached")]
    Full,
    /// The session is unknown, destroyed or expired.
    #[error("the session has ended")]
    SessionEnded,
    /// The ticket would be too large.
    #[error("the ticket would be too large")]
    TooLarge,
    /// One of its fields cannot be written now.
    #[error("the ticket cannot be made: {0}")]
    Field(#[from] FieldError),
}

/// How a claim ended.
#[derive(Debug, Clone)]
pub enum ClaimOutcome {
    /// This request consumed the ticket.
    Won(Arc<TicketBody>),
    /// The same request had already consumed the ticket, and gets its answer again (rule 8).
    Replayed(Arc<TicketBody>),
    /// Another request consumed it.
    Lost,
    /// The ticket or its session is destroyed.
    Destroyed,
    /// The ticket has expired.
    Expired,
    /// No node knows the ticket.
    Unknown,
    /// The ticket cannot be decided now. The answer is 503.
    NoQuorum,
}

/// How a destruction ended.
#[derive(Debug, Clone, Default)]
pub struct Destroyed {
    /// The visited services: everything that any acknowledging node knew.
    pub services: Vec<(ServiceKey, ServiceUse)>,
    /// How many peers know it.
    pub acked: usize,
    /// How many nodes have not confirmed it in time, dead members and silent seeds included.
    pub missing: usize,
    /// Whether the session was destroyed before.
    pub already: bool,
}

/// Which refresh token follows the one that was shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenRotation {
    /// That with this number. It may be the same.
    Next(u64),
    /// None: the grant has ended.
    Ended,
}

/// One peer as the engine sees it.
#[derive(Debug, Clone)]
pub struct PeerStatus {
    /// Name.
    pub node: NodeName,
    /// Incarnation of the link, or of gossip when there is no link.
    pub member: Option<Member>,
    /// Whether the link works.
    pub link: bool,
    /// Whether it has been heard on the link lately.
    pub reached: bool,
    /// Whether gossip believes it alive; `None` if gossip has not met it.
    pub alive: Option<bool>,
    /// Whether it is there: alive for gossip, or linked and not declared dead since its last answer.
    pub present: bool,
    /// The zone that it names, if any.
    pub zone: Option<ZoneName>,
    /// The phase that it reports.
    pub phase: Option<Phase>,
    /// Age of the oldest change by this node that it has not acknowledged, microseconds.
    pub lag: u64,
    /// Number of changes by this node that it has not acknowledged.
    pub backlog: u64,
    /// Highest sequence of this node's stream that it has acknowledged.
    pub acked: u64,
    /// When that acknowledgement came, ticket time; 0 if there was none.
    pub acked_at: TicketTime,
    /// Highest sequence of its stream that this node has applied.
    pub applied: u64,
    /// When that was applied, ticket time; 0 if there was none.
    pub applied_at: TicketTime,
    /// Highest sequence of its stream that this node knows of.
    pub head: u64,
    /// The clock of its host minus that of this one, milliseconds.
    pub clock_offset_ms: Option<i64>,
    /// The wire version of the link; `None` without a link.
    pub wire: Option<WireVersion>,
    /// The measured round trip, microseconds.
    pub rtt: Option<u64>,
}

/// Progress of the bootstrap of an empty node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BootstrapStatus {
    /// Number of shards received, of 256.
    pub shards: usize,
    /// Entries received.
    pub entries: u64,
    /// Time spent so far, or in all if finished, microseconds.
    pub elapsed: u64,
    /// Estimated time until all shards are here, microseconds. `None` before the first shard and after the
    /// last.
    pub remaining: Option<u64>,
    /// Whether the bootstrap has finished.
    pub done: bool,
    /// Why it will not finish by a timeout.
    pub blocked: Option<StartBlocked>,
}

/// Everything about one node.
#[derive(Debug, Clone)]
pub struct EngineStatus {
    /// This node.
    pub me: Member,
    /// Its zone, if it has one.
    pub zone: Option<ZoneName>,
    /// Its phase.
    pub phase: Phase,
    /// Newest wire version that it speaks.
    pub wire: WireVersion,
    /// Whether its ticket time can be trusted.
    pub clock_ok: bool,
    /// This host's clock minus what most hosts show, milliseconds.
    pub clock_offset_ms: i64,
    /// Highest sequence of its own stream.
    pub head: u64,
    /// When the latest change was made, ticket time; 0 if there was none.
    pub head_at: TicketTime,
    /// Its peers.
    pub peers: Vec<PeerStatus>,
    /// Progress of the bootstrap.
    pub bootstrap: BootstrapStatus,
    /// Single-use tickets held.
    pub single_use_tickets: usize,
    /// Operations under way.
    pub operations: usize,
    /// Whether it was told to exit (rule 1).
    pub fenced: bool,
    /// How far the upgrade of the cluster has come.
    pub upgrade: UpgradeState,
    /// How long this node does not vote on TOTP codes yet; `None` if it is no voter.
    pub voting_delay_ms: Option<u64>,
    /// The voters whose reports it wants (rule 41).
    pub wanted_reports: Vec<NodeName>,
    /// What it reaches.
    pub reachability: Reachability,
    /// The size of the ticket store at which logins are refused, bytes.
    pub max_bytes: u64,
}

/// An answer to a command.
#[derive(Debug)]
pub enum Reply {
    /// To `Create`.
    Created(Result<Created, CreateTicketError>),
    /// To `Issue`.
    Issued(Result<Issued, CreateTicketError>),
    /// To `SignIn`: the session, and the result for its first ticket.
    SignedIn(Result<(Created, Result<Issued, CreateTicketError>), CreateTicketError>),
    /// To `Claim`.
    Claimed(ClaimOutcome),
    /// To `Refresh`, unless the token was replaced long ago.
    Refreshed(TokenRotation),
    /// To `Recall`.
    Peeked(Option<Arc<TicketBody>>),
    /// To `Destroy`.
    Destroyed(Destroyed),
    /// To `Find`. What the node learned is in the store.
    Found {
        /// Some node had it.
        known: bool,
        /// Whether every node that is believed alive has answered.
        complete: bool,
        /// How many dead members and silent seeds were not asked. They may be behind a partition.
        absent: usize,
    },
    /// To `ReportVotes`; `None` if there is no report yet.
    VoteReport(Option<Box<VoteReport>>),
    /// To `Voters`: the record to store, and what to do then.
    Voters(Box<(VoterRecord, crate::VoterAction)>),
    /// To `Status`.
    Status(Box<EngineStatus>),
    /// To `Remove`.
    Removal(MemberRemoval),
    /// To `FinishUpgrade`. It is finished, unless `behind` names any node.
    Upgrade {
        /// Nodes with an older release, or limited to an older wire version.
        behind: Vec<NodeName>,
    },
    /// To all other commands.
    Done,
    /// Too many operations are under way.
    Busy,
}

/// The result of removing a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberRemoval {
    /// It is forgotten here, and the other nodes will be told.
    Done(Member),
    /// It is there, or its link still is, as for some seconds after a process has died.
    StillPresent,
    /// It is this node itself.
    LocalNode,
    /// No such node is known.
    Unknown,
}

/// Something that happened, for logs and for other parts of the node.
#[derive(Debug, Clone)]
pub enum EngineEvent {
    /// The process had stood still for a while. It must meet the other nodes again before it serves.
    Paused {
        /// Time between two inputs, microseconds.
        silence: Micros,
    },
    /// The node's own phase changed.
    Phase(Phase),
    /// Progress of the bootstrap, once a second.
    BootstrapProgress(BootstrapStatus),
    /// The node will not become ready by a timeout.
    StartBlocked(StartBlocked),
    /// Empty nodes start a cluster, although an expected node was not reached (rule 40).
    StartsWithoutNodes,
    /// Gossip this to the peers.
    Notice(NodeNotice),
    /// What the node reaches has changed.
    Reachability(Reachability),
    /// The bootstrap has finished.
    Bootstrapped(BootstrapStatus),
    /// How far the upgrade of the cluster has come, when this changes.
    Upgrade(UpgradeState),
    /// The drain has finished: the process may exit.
    Drained,
    /// This incarnation was fenced. The process must exit (rule 1).
    Fenced,
    /// A node is forgotten because an operator has removed it.
    Removed {
        /// The node.
        member: Member,
        /// Whether the operator did so on this node, which then tells the others.
        is_local: bool,
    },
    /// Two different claims of one ticket were reported as decided. This must never happen.
    DecidedConflict(TicketKey),
    /// This node must tell these services that their session has ended, because the node that took the
    /// logout is gone (rule 15b).
    DeliverLogout {
        /// The session.
        entry: Box<Entry>,
    },
    /// A logout or a new session reached fewer peers than it should.
    PartiallyReplicated {
        /// The ticket. Log only its masked id.
        ticket: Option<TicketId>,
        /// How many peers are missing.
        missing: usize,
    },
    /// Another ticket time wins, because more nodes have it or it has lasted longer. This engine must start
    /// again with it.
    ClockOverruled,
    /// Dates have followed the clocks of most hosts, or this host's clock differs from them.
    ClockStep {
        /// Milliseconds; positive if the clock went ahead.
        by_ms: i64,
        /// Whether dates follow it.
        adopted: bool,
    },
    /// A peer acknowledged deltas.
    Acknowledged {
        /// Who.
        peer: NodeName,
        /// Age of each of these deltas, microseconds.
        ages: Vec<Micros>,
    },
    /// A peer said something that no correct node says. It was refused.
    Refused {
        /// Who.
        peer: Member,
        /// What.
        violation: ProtocolViolation,
    },
    /// From now on a peer is ignored, and told to exit.
    FencedPeer {
        /// Who.
        peer: Member,
        /// The violation that led to this.
        violation: ProtocolViolation,
    },
    /// Tickets of a peer differed, and nothing explains it (rule 19). They are being joined.
    Diverged {
        /// The peer.
        peer: Member,
        /// How many.
        entries: u64,
        /// One of them.
        first: TicketKey,
    },
    /// The maintained digests of a shard did not match the store. This must never happen.
    DigestsRebuilt {
        /// Which.
        shard: u8,
    },
    /// A repair with a peer has ended.
    Repaired {
        /// With whom.
        peer: Member,
        /// Entries taken in.
        received: u64,
        /// Entries given.
        sent: u64,
    },
}

/// Everything that comes out of the engine.
#[derive(Debug)]
pub enum Output {
    /// Send this message to this member. It may get lost; the engine repeats what matters.
    Send(Member, PeerMessage),
    /// Answer the command with this number.
    Reply(u64, Reply),
    /// Report an event.
    Event(EngineEvent),
}
