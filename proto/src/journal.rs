//! The header of a session journal, and the reports that nodes exchange about their journals. See
//! `docs/internals/journal.md`.

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::{Incarnation, Member, NodeName};
use crate::limits::{MAX_MEMBERS, MAX_SEQUENCE, MAX_TICKET_TIME};
use crate::time::{TicketTime, WallMs};

/// The maximum size of a roster. It can name several incarnations of each node.
pub const MAX_ROSTER: usize = 4 * MAX_MEMBERS;

/// The maximum length of [`JournalHeader::never_served`].
pub const MAX_NEVER_SERVED: usize = 32;

/// Describes a journal. Every write replaces it atomically. This is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct JournalHeader {
    /// `None` if the entries must not be loaded.
    pub contents: Option<JournalContents>,
    /// The latest incarnations of this node that started and have not served, oldest first. They
    /// took no revocations, so a roster that names one needs no journal of it.
    pub never_served: Vec<Incarnation>,
    /// When this node last began to serve.
    pub serving_since: TicketTime,
    /// The other nodes of the cluster, alive or not. A restore waits for them.
    pub members: Vec<NodeName>,
}

/// Describes the entries of a loadable journal.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct JournalContents {
    /// The incarnation that wrote them.
    pub writer: Incarnation,
    /// The other processes that may have revocations which this journal lacks.
    pub roster: Vec<Member>,
    /// The time of the writer's last write.
    pub written_at: TicketTime,
    /// The same moment in the cluster's wall time, from which the downtime is computed.
    pub written_wall: WallMs,
}

/// A node's progress from its start until it writes a journal of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum RestoreStage {
    /// It reads the header.
    Opening,
    /// It waits for the other members and a plausible clock, or bootstraps from a peer.
    Waiting,
    /// It reads the revocations.
    LoadingRevocations,
    /// It fetches the revocations of the other journals.
    Merging,
    /// It has all revocations, and waits until its peers have them.
    Merged,
    /// It reads the sessions.
    LoadingSessions,
    /// It has read the sessions.
    Loaded,
    /// It will not read the sessions before it serves.
    Skipped,
    /// It serves, or is about to.
    Active,
}

/// How starting nodes treat what is missing. They adopt the latest variant that a peer reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum RestorePolicy {
    /// Wait for it.
    Wait,
    /// The time limit has passed. Wait only for a clock that is far ahead.
    TimedOut,
    /// An operator has ended the wait.
    Proceed,
    /// An operator has discarded the journals.
    Discard,
}

/// The state of a node's journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum JournalHealth {
    /// It can be restored together with the journals of the live peers.
    Current,
    /// It is being opened or rewritten, or still names a dead process.
    CatchingUp,
    /// The disk does not respond.
    Stalled,
    /// The disk has reported an error, and the journal has not been rewritten since.
    Failed,
}

impl JournalHealth {
    /// Returns whether the disk is at fault. No request waits for such a disk.
    pub fn is_faulty(self) -> bool {
        matches!(self, Self::Stalled | Self::Failed)
    }

    /// Returns the name used in status output and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::CatchingUp => "catching_up",
            Self::Stalled => "stalled",
            Self::Failed => "failed",
        }
    }
}

/// What a node tells one peer about its journal.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct JournalReport {
    /// Increases with each report, because reports may be reordered.
    pub sequence: u64,
    /// The sender's progress.
    pub stage: RestoreStage,
    /// The state of its journal.
    pub health: JournalHealth,
    /// A position in the receiver's stream. The sender's journal cannot be restored without the
    /// receiver's, unless it has all deltas up to there.
    pub confirmed: Option<u64>,
    /// Present from the time when the journal is open until the sender is active.
    pub offer: Option<RestoreOffer>,
}

/// What a starting node contributes to a restore.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct RestoreOffer {
    /// The header as the node found it, without the contents if it has discarded them.
    pub header: JournalHeader,
    /// Whether it still waits.
    pub policy: RestorePolicy,
    /// The clock of its host.
    pub host_time: WallMs,
    /// How long its process has run.
    pub uptime_ms: u64,
    /// Its ticket time, once it has adopted one.
    pub ticket_time: Option<TicketTime>,
}

impl JournalContents {
    pub(crate) fn is_valid(&self) -> bool {
        self.roster.len() <= MAX_ROSTER
            && self.roster.iter().all(|member| member.node.is_valid())
            && self.written_at <= MAX_TICKET_TIME
            && self.written_wall.as_millis() <= MAX_TICKET_TIME.as_millis()
    }
}

impl JournalHeader {
    /// Checks the limits of a decoded header.
    pub fn is_valid(&self) -> bool {
        self.contents.as_ref().is_none_or(JournalContents::is_valid)
            && self.never_served.len() <= MAX_NEVER_SERVED
            && self.serving_since <= MAX_TICKET_TIME
            && self.members.len() <= MAX_MEMBERS
            && self.members.iter().all(NodeName::is_valid)
    }
}

impl JournalReport {
    pub(crate) fn is_valid(&self) -> bool {
        let has_valid_offer = self.offer.as_ref().is_none_or(|offer| {
            offer.header.is_valid()
                && offer.host_time.as_millis().max(offer.uptime_ms) <= MAX_TICKET_TIME.as_millis()
                && offer.ticket_time <= Some(MAX_TICKET_TIME)
        });
        has_valid_offer && self.confirmed <= Some(MAX_SEQUENCE)
    }
}
