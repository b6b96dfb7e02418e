//! Everything that goes into the engine. The time comes with every call.

use castor_proto::delta::{DestroyReason, Entry, ServiceKey, ServiceUse};
use castor_proto::failures::FailureKey;
use castor_proto::fields::Fields;
use castor_proto::ids::{ClaimId, Member, NodeName, TicketTime, WallMs, ZoneName};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{Payload, TicketId, TicketKey, TicketKind};
use castor_proto::version::WireVersion;

use crate::clock::wall_time::HostClock;
use crate::config::{EngineTuning, Micros};
use crate::consensus::codes::AcceptorSet;
use crate::consensus::single_use::OneTimeToken;
use crate::consensus::vote_recovery::VoteReport;
use crate::membership::reachability::{NodeNotice, SeedStatus};
use crate::membership::upgrade::UpgradeState;

/// The time of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Monotonic microseconds. They started at some time before the process.
    pub mono: Micros,
    /// The clock of the host, which may step.
    pub wall: WallMs,
}

/// The keys for new ids.
#[derive(Clone)]
pub struct TicketKeys {
    /// Key-ring id of the cluster key.
    pub key_id: u32,
    /// Key of an id's check characters.
    pub check: [u8; 32],
    /// Key of an id's node tags.
    pub tag: [u8; 32],
}

impl std::fmt::Debug for TicketKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TicketKeys({})", self.key_id)
    }
}

/// A reusable ticket to create: a session or a proxy-granting ticket.
#[derive(Debug, Clone)]
pub struct NewReusableTicket {
    /// The id, if it is computed from a claim (rule 12); otherwise a new one is made.
    pub id: Option<TicketId>,
    /// Life, in milliseconds. The ticket ends no later than its root.
    pub lifetime_ms: u64,
    /// Longest pause between uses, in milliseconds; 0 for none.
    pub idle_ms: u64,
    /// The root first; empty for a session.
    pub ancestors: Vec<TicketKey>,
    /// The part that depends on the kind of ticket.
    pub payload: Payload,
    /// Id of the key for derived ids, if it is not the current one.
    pub key_id: Option<u32>,
    /// Fields to add to the ticket.
    pub fields: Fields,
}

/// A service or proxy ticket to issue.
#[derive(Debug, Clone)]
pub struct NewSingleUseTicket {
    /// Root session first, then every ancestor.
    pub ancestors: Vec<TicketKey>,
    /// Life, in milliseconds. The ticket ends no later than its root.
    pub lifetime_ms: u64,
    /// The part that depends on the kind of ticket. The session records the service that it names.
    pub payload: Payload,
}

/// What a request asks the engine to do.
#[derive(Debug, Clone)]
pub enum Command {
    /// Create a reusable ticket and wait until the others hold it (rule 16).
    Create(Box<NewReusableTicket>),
    /// Issue a service or proxy ticket (rules 2 and 3).
    Issue(Box<NewSingleUseTicket>),
    /// Both at once: create a session and issue its first ticket. The ticket's list of ancestors is left
    /// empty.
    Login(Box<(NewReusableTicket, NewSingleUseTicket)>),
    /// Consume a service or proxy ticket (rules 4 to 8).
    Claim {
        /// Which ticket.
        key: TicketKey,
        /// The nodes that the id's tags name, if they are known.
        hints: Vec<NodeName>,
        /// Whether some tag names no known node.
        unresolved_hint: bool,
        /// The id of the request's claim.
        claim: ClaimId,
    },
    /// Use a TOTP code or another value that nobody has issued (rule 23). The answer is that to a claim.
    UseOnce {
        /// Which one.
        token: OneTimeToken,
        /// Who decides.
        acceptors: AcceptorSet,
        /// The id of the attempt.
        claim: ClaimId,
    },
    /// Make the report for a voter that has restarted (rule 41).
    ReportVotes(NodeName),
    /// Take the report of another voter.
    RecoverVotes(NodeName, Box<VoteReport>),
    /// Take a step of voter reconfiguration (rule 43).
    Voters(Box<crate::VoterInput>),
    /// An operator allows this node to become ready without its peers (rule 40).
    StartAlone,
    /// Tell the body of a service or proxy ticket, if this node still has it. Asks nobody, and consumes nothing.
    Peek(TicketKey),
    /// Tell which refresh token a service gets for the one that it shows (rule 37). If it was replaced long ago, its grant
    /// ends, and the answer is that to `Destroy`.
    Refresh {
        /// The grant: the proxy-granting ticket that stands for it.
        key: TicketKey,
        /// The number of the token that was shown.
        presented: u64,
    },
    /// End a ticket, and wait until the other nodes know it (rule 15).
    Destroy {
        /// Which ticket.
        key: TicketKey,
        /// Its kind.
        kind: TicketKind,
        /// Its hard expiry, for a tombstone that arrives before the body.
        hard_expiry: TicketTime,
        /// Why.
        reason: DestroyReason,
    },
    /// Ask the other nodes what they know about a reusable ticket.
    Find {
        /// Which ticket.
        key: TicketKey,
        /// Whether to wait for all answers (for the last use), or only for the first body.
        wait_for_all: bool,
    },
    /// These services have been told of a session's end (rule 15b).
    LogoutsSent {
        /// The session.
        key: TicketKey,
        /// Each service, with the stamp of the use that it was told about.
        services: Vec<(ServiceKey, TicketTime)>,
    },
    /// These services belong to this session, too. It replaces the session in which they were visited.
    AdoptServices {
        /// The session.
        key: TicketKey,
        /// The services.
        services: Vec<(ServiceKey, ServiceUse)>,
    },
    /// Record a use of this reusable ticket, so that it does not become idle (rule 17).
    Touch(TicketKey),
    /// A login failed, and counts against these keys (rule 25).
    RecordFailure(Vec<FailureKey>),
    /// Forgive the failures of these keys.
    ClearFailures(Vec<FailureKey>),
    /// Leave service (rule 21).
    Drain,
    /// Return to service.
    Resume,
    /// An operator says that this node is gone for good.
    Remove(NodeName),
    /// An operator says that no node will go back to an older release.
    FinishUpgrade,
    /// Take back entries that were kept while all nodes were stopped.
    Restore {
        /// Some of them.
        entries: Vec<Entry>,
        /// Whether these are the last, so that a node that waits for them starts.
        done: bool,
    },
    /// Report on everything.
    Status,
}

impl Command {
    /// Whether it is refused while too many operations are running. Failed logins must be counted even then.
    pub(super) fn is_subject_to_limit(&self) -> bool {
        !matches!(
            self,
            Self::Status
                | Self::Peek(_)
                | Self::Drain
                | Self::Resume
                | Self::Remove(_)
                | Self::FinishUpgrade
                | Self::Restore { .. }
                | Self::RecordFailure(_)
                | Self::ClearFailures(_)
                | Self::ReportVotes(_)
                | Self::RecoverVotes(..)
                | Self::Voters(_)
                | Self::StartAlone
        )
    }
}

/// A member as gossip sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipMember {
    /// Name, and the latest incarnation that gossip knows.
    pub member: Member,
    /// Whether the failure detector believes it alive.
    pub alive: bool,
    /// What it says about its time. Absent before it serves, and from older releases.
    pub clock: Option<HostClock>,
    /// The zone that it names, if any.
    pub zone: Option<ZoneName>,
    /// The newest wire version that it speaks.
    pub wire: Option<u16>,
    /// How far it says that the upgrade has come.
    pub upgrade: UpgradeState,
}

/// Everything that goes into the engine.
#[derive(Debug)]
pub enum Input {
    /// A command from a request on this node. The answer has the same number.
    Command(u64, Command),
    /// From a peer, authenticated as this member.
    Message(Member, PeerMessage),
    /// The link to this member is up.
    LinkUp(Member),
    /// The wire version agreed on for the link that has just come up.
    WireNegotiated(Member, WireVersion),
    /// The link to this member is gone.
    LinkDown(Member),
    /// So many envelopes from this member were refused for this reason that it must be fenced.
    Violation(Member, &'static str),
    /// All members that gossip knows, except this node.
    Gossip(Vec<GossipMember>),
    /// Another node says that its operator has removed this member.
    Removed(Member),
    /// News about the configured seeds.
    Seeds(SeedStatus),
    /// The notices of all peers that gossip believes alive.
    Notices(Vec<(NodeName, NodeNotice)>),
    /// The keys for new ids.
    Keys(TicketKeys),
    /// Changed settings.
    Tuning(EngineTuning),
    /// Time has passed.
    Tick,
}
