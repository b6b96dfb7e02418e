//! The journals that a node has set aside, and the reports that nodes exchange about them. See
//! `docs/internals/journal.md`.

use std::fmt;

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::{Incarnation, Member, NodeName};
use crate::journal::{JournalContents, MAX_NEVER_SERVED};
use crate::limits::{MAX_MEMBERS, MAX_SEQUENCE, MAX_TICKET_TIME};
use crate::time::{TicketTime, WallMs};

/// The maximum length of [`JournalArchive::journals`].
pub const MAX_ARCHIVED_JOURNALS: usize = 8;

/// The maximum length of [`JournalArchive::merged`].
pub const MAX_MERGED_JOURNALS: usize = 32;

/// What has become of the journals of a node's earlier processes. Every write replaces it together
/// with the header. This is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct JournalArchive {
    /// The journals that are set aside, oldest first.
    pub journals: Vec<ArchivedJournal>,
    /// The writers of the latest journals whose set was closed, oldest first. The journal that
    /// followed each has the revocations of that whole set.
    pub merged: Vec<Incarnation>,
    /// When this node last began to serve with a release that keeps no archive.
    pub legacy_serving_since: TicketTime,
    /// The processes that stopped together with the writer of the current journal, including that
    /// writer. Empty unless the whole cluster was shut down.
    pub stop: Vec<Member>,
}

/// A journal that is set aside.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ArchivedJournal {
    /// From its last header. The writer identifies the journal.
    pub contents: JournalContents,
    /// Its [`JournalArchive::stop`].
    pub stop: Vec<Member>,
    /// What is to be done with its sessions.
    pub state: ArchiveState,
    /// Whether its entries are kept. Otherwise the journal that followed it has them.
    pub has_entries: bool,
    /// False if it may lack a revocation of its writer, or a process in its roster.
    pub is_complete: bool,
    /// Whether a node has served since that could not reliably revoke its sessions.
    pub is_exposed: bool,
    /// When this node began to serve without it; 0 until then.
    pub set_aside_at: TicketTime,
}

/// What is to be done with the sessions of an archived journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub enum ArchiveState {
    /// They are restored when no revocation can be missing.
    Pending,
    /// An operator has accepted that revocations may be missing.
    Approved,
    /// An operator has discarded them, and those of all older journals.
    Discarded,
    /// They are restored. The entries are kept for a while, in case the clocks were wrong.
    Restored,
}

/// Why sessions that are set aside have not been restored yet, from the mildest reason.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum RestoreObstacle {
    /// Nothing is missing so far. The nodes are reading or comparing their journals.
    InProgress,
    /// The sessions would not leave enough room for new logins.
    Memory,
    /// The clocks do not tell how long the cluster was down.
    Clock,
    /// These nodes have not returned, or cannot read their journals yet.
    AbsentJournals(Vec<NodeName>),
    /// A node has served since that could not reliably revoke these sessions: it had an older
    /// release, no journal, or a clock that was behind.
    Exposed,
    /// These nodes have returned without a complete journal of the process in question.
    LostJournals(Vec<NodeName>),
}

impl fmt::Display for RestoreObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nodes: &[NodeName]| {
            let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
            names.join(", ")
        };
        match self {
            Self::InProgress => f.write_str("the restore is in progress"),
            Self::Memory => f.write_str("there is too little room"),
            Self::Clock => f.write_str("the downtime is unknown"),
            Self::AbsentJournals(nodes) => write!(f, "the journal of {} is absent", list(nodes)),
            Self::Exposed => f.write_str("a node has served that could not revoke them"),
            Self::LostJournals(nodes) => write!(f, "the journal of {} is lost", list(nodes)),
        }
    }
}

/// Sessions that are on a disk, but not in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct PendingRestore {
    /// The number of sessions and grants; 0 until the journal has been read.
    pub tickets: u64,
    /// The last write to their journal, unless it cannot be read.
    pub written_wall: Option<WallMs>,
    /// When the cluster began to serve without them.
    pub since: TicketTime,
    /// Why they have not been restored yet.
    pub obstacle: RestoreObstacle,
}

/// An operator's decision about archived journals.
#[derive(Debug, Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ArchiveOrder {
    /// The writer of the journal.
    pub writer: Incarnation,
    /// [`ArchiveState::Approved`] or [`ArchiveState::Discarded`].
    pub state: ArchiveState,
}

/// What a node tells its peers about its archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct ArchiveReport {
    /// Increases when anything else in the report changes.
    pub version: u64,
    /// `None` until the sender's store has the revocations of all these journals.
    pub archive: Option<JournalArchive>,
    /// Whether the sender's disk shows that it has served since the last of these journals.
    pub is_durable: bool,
    /// The journals whose revocations it has moved to a later ticket time, with the milliseconds.
    pub shifts: Vec<(Incarnation, u64)>,
    /// As in the sender's header.
    pub never_served: Vec<Incarnation>,
    /// The sessions in the sender's archive that the cluster lacks.
    pub pending: Option<PendingRestore>,
    /// The decisions that an operator has given to the sender, and that a peer has yet to record.
    pub orders: Vec<ArchiveOrder>,
    /// The end of the sender's stream, once it has stopped serving in a shutdown of the cluster.
    pub stopped_at: Option<u64>,
}

impl JournalArchive {
    /// Checks the limits of a decoded archive.
    pub fn is_valid(&self) -> bool {
        self.journals.len() <= MAX_ARCHIVED_JOURNALS
            && self.journals.iter().all(ArchivedJournal::is_valid)
            && self.merged.len() <= MAX_MERGED_JOURNALS
            && self.legacy_serving_since <= MAX_TICKET_TIME
            && is_valid_stop(&self.stop)
    }

    /// Returns the writers of the journals whose entries are kept.
    pub fn kept_writers(&self) -> impl Iterator<Item = Incarnation> {
        let kept = self.journals.iter().filter(|journal| journal.has_entries);
        kept.map(|journal| journal.contents.writer)
    }
}

impl ArchivedJournal {
    fn is_valid(&self) -> bool {
        self.contents.is_valid()
            && is_valid_stop(&self.stop)
            && self.set_aside_at <= MAX_TICKET_TIME
    }
}

fn is_valid_stop(stop: &[Member]) -> bool {
    stop.len() <= MAX_MEMBERS && stop.iter().all(|member| member.node.is_valid())
}

impl PendingRestore {
    fn is_valid(&self) -> bool {
        let nodes = match &self.obstacle {
            RestoreObstacle::AbsentJournals(nodes) | RestoreObstacle::LostJournals(nodes) => {
                nodes.as_slice()
            }
            _ => &[],
        };
        let is_in_range = |wall: WallMs| wall.as_millis() <= MAX_TICKET_TIME.as_millis();

        nodes.len() <= MAX_MEMBERS
            && nodes.iter().all(NodeName::is_valid)
            && self.since <= MAX_TICKET_TIME
            && self.written_wall.is_none_or(is_in_range)
    }
}

impl ArchiveReport {
    pub(crate) fn is_valid(&self) -> bool {
        self.archive.as_ref().is_none_or(JournalArchive::is_valid)
            && self.shifts.len() <= MAX_ARCHIVED_JOURNALS
            && self.never_served.len() <= MAX_NEVER_SERVED
            && self.pending.as_ref().is_none_or(PendingRestore::is_valid)
            && self.orders.len() <= MAX_MEMBERS * MAX_ARCHIVED_JOURNALS
            && self.stopped_at <= Some(MAX_SEQUENCE)
    }
}
