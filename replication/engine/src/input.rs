//! The inputs of the engine. The current time is passed along with each.

use castor_proto::delta::{DestroyReason, Entry, ServiceKey, ServiceUse};
use castor_proto::failures::FailureKey;
use castor_proto::fields::Fields;
use castor_proto::ids::{ClaimId, Member, NodeName, ZoneName};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{Payload, TicketId, TicketKey, TicketKind};
use castor_proto::time::{TicketTime, WallMs};
use castor_proto::version::WireVersion;

use crate::clock::wall_time::HostClock;
use crate::config::{EngineTuning, Micros};
use crate::consensus::codes::AcceptorSet;
use crate::consensus::single_use::OneTimeToken;
use crate::consensus::vote_recovery::VoteReport;
use crate::membership::reachability::{NodeNotice, SeedStatus};
use crate::membership::upgrade::UpgradeState;

/// The current time, read from both clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Monotonic microseconds since an arbitrary point before the process started.
    pub mono: Micros,
    /// The clock of the host, which may step.
    pub wall: WallMs,
}

/// The keys for generating ticket ids.
#[derive(Clone)]
pub struct TicketKeys {
    /// Key-ring id of the cluster key.
    pub key_id: u32,
    /// The key for computing an id's check characters.
    pub check: [u8; 32],
    /// The key for computing an id's node tags.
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
    /// The lifetime. The ticket expires no later than its root.
    pub lifetime_ms: u64,
    /// The idle timeout, or 0 for none.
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
    /// The lifetime. The ticket expires no later than its root.
    pub lifetime_ms: u64,
    /// The part that depends on the kind of ticket. The session records the service that it names.
    pub payload: Payload,
}

/// Whether the reply to [`Command::Destroy`] waits for the journal. The tombstone is written at
/// once in both cases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// It waits until no restore can undo the change (rule J3).
    Journaled,
    /// It waits only for the peers, because a login must not wait for a disk.
    Replicated,
}

/// What a request asks the engine to do.
#[derive(Debug, Clone)]
pub enum Command {
    /// Create a reusable ticket and wait until the others hold it (rule 16).
    Create(Box<NewReusableTicket>),
    /// Issue a service or proxy ticket (rules 2 and 3).
    Issue(NewSingleUseTicket),
    /// Create a session and issue its first ticket. The caller leaves the ticket's ancestors empty.
    Login(Box<(NewReusableTicket, NewSingleUseTicket)>),
    /// Consume a service or proxy ticket (rules 4 to 8).
    Claim {
        /// The ticket to consume.
        key: TicketKey,
        /// The nodes that the id's tags name, if they are known.
        hints: Vec<NodeName>,
        /// Whether some tag names no known node.
        unresolved_hint: bool,
        /// The id of the request's claim.
        claim: ClaimId,
    },
    /// Consume a TOTP code or another one-time token (rule 23). The reply is the same as for
    /// `Claim`.
    UseOnce {
        /// The token to consume.
        token: OneTimeToken,
        /// The nodes that vote on it.
        acceptors: AcceptorSet,
        /// The id of the attempt.
        claim: ClaimId,
    },
    /// Build the vote report for a voter that has restarted (rule 41).
    ReportVotes(NodeName),
    /// Apply another voter's report.
    RecoverVotes(NodeName, Box<VoteReport>),
    /// Take a step of voter reconfiguration (rule 43).
    Voters(Box<crate::VoterInput>),
    /// An operator allows this node to become ready without its peers (rule 40).
    StartAlone,
    /// Return the body of a service or proxy ticket if this node still has it, without consuming it
    /// or querying peers.
    Peek(TicketKey),
    /// Rotate a refresh token (rule 37). If the presented token was replaced long ago, its grant is
    /// destroyed, and the reply is the same as for `Destroy`.
    Refresh {
        /// The proxy-granting ticket that represents the grant.
        key: TicketKey,
        /// The number of the presented token.
        presented: u64,
    },
    /// Destroy a ticket and wait for the other nodes to acknowledge it (rule 15).
    Destroy {
        /// The ticket to destroy.
        key: TicketKey,
        /// Its kind.
        kind: TicketKind,
        /// Its hard expiry, for a tombstone that arrives before the body.
        hard_expiry: TicketTime,
        /// The reason to record in the tombstone.
        reason: DestroyReason,
        /// What the reply waits for.
        durability: Durability,
    },
    /// Join a tombstone that carries a revocation record or an intent. The reply is the same as for
    /// `Destroy`, and waits for the journal.
    Revoke(Box<Entry>),
    /// Ask the other nodes what they know about a reusable ticket.
    Find {
        /// The ticket to look up.
        key: TicketKey,
        /// Whether to wait for all responses (to find the last use), or only for the first body.
        wait_for_all: bool,
    },
    /// Record that logout requests were sent to these services (rule 15b).
    LogoutsSent {
        /// The session.
        key: TicketKey,
        /// Each service, with the timestamp of the use that the logout request covered.
        services: Vec<(ServiceKey, TicketTime)>,
    },
    /// Add the visited services of a replaced session to its successor.
    AdoptServices {
        /// The session.
        key: TicketKey,
        /// The services.
        services: Vec<(ServiceKey, ServiceUse)>,
    },
    /// Record a use of this reusable ticket, so that it does not become idle (rule 17).
    Touch(TicketKey),
    /// Count a failed login against these keys (rule 25).
    RecordFailure(Vec<FailureKey>),
    /// Reset the failure counts of these keys.
    ClearFailures(Vec<FailureKey>),
    /// Leave service (rule 21).
    Drain,
    /// Return to service.
    Resume,
    /// Remove a node that an operator has declared permanently gone.
    Remove(NodeName),
    /// Record an operator's confirmation that no node will be rolled back.
    FinishUpgrade,
    /// Restore entries that were saved while all nodes were stopped.
    Restore {
        /// One batch of entries.
        entries: Vec<Entry>,
        /// Whether this is the last batch, after which a waiting node starts.
        done: bool,
    },
    /// Write everything to the journal, before the process exits.
    SyncJournal,
    /// The same while all nodes stop, so that a majority of their journals can be restored.
    SyncJournalForShutdown,
    /// Make all starting nodes discard their journals, or all serving nodes those that they have
    /// set aside.
    DiscardJournals,
    /// Restore the journals that are set aside, although revocations may be missing.
    ApproveRestore,
    /// Return the engine's status.
    Status,
}

impl Command {
    /// Returns whether the command is refused while too many operations are running. Failed logins
    /// must be counted even then.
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
                | Self::SyncJournal
                | Self::SyncJournalForShutdown
                | Self::DiscardJournals
                | Self::ApproveRestore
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
    /// Its published clock state. Absent before it serves, and for older releases.
    pub clock: Option<HostClock>,
    /// Its zone, if any.
    pub zone: Option<ZoneName>,
    /// The newest wire version that it supports.
    pub wire: Option<u16>,
    /// The upgrade state that it announces.
    pub upgrade: UpgradeState,
    /// Whether it keeps a journal.
    pub has_journal: bool,
    /// Whether it can also set a journal aside, which release 0.3 cannot.
    pub has_archive: bool,
}

/// An input to the engine.
#[derive(Debug)]
pub enum Input {
    /// A command from a request on this node, with an id that the reply repeats.
    Command(u64, Command),
    /// A message from an authenticated peer.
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
    /// Another node reports that an operator has removed this member.
    Removed(Member),
    /// The current state of the configured seeds.
    Seeds(SeedStatus),
    /// The notices of all peers that gossip believes alive.
    Notices(Vec<(NodeName, NodeNotice)>),
    /// The keys for generating ticket ids.
    Keys(TicketKeys),
    /// Changed settings.
    Tuning(EngineTuning),
    /// The result of an [`Output::Journal`](crate::Output::Journal).
    Journal(crate::JournalResponse),
    /// Time has passed.
    Tick,
}
