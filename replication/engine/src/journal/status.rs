//! The state of the journal and of a restore, for operators.

use std::fmt;

use castor_proto::ids::NodeName;
use castor_proto::journal::JournalHealth;

use super::archive::status::LateRestoreStatus;
use crate::Engine;
use crate::config::Micros;

/// The state of this node's journal, and what it knows about those of its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalStatus {
    /// The state of this node's journal.
    pub health: JournalHealth,
    /// The age of the oldest change that is not on disk.
    pub lag: Micros,
    /// The size on disk.
    pub bytes: u64,
    /// The live peers that keep no journal.
    pub peers_without_journal: Vec<NodeName>,
    /// The live peers whose journal is not known to be current.
    pub peers_not_current: Vec<NodeName>,
    /// The progress or result of the restore. `None` if the node had nothing to restore.
    pub restore: Option<RestoreStatus>,
    /// The sessions that are set aside.
    pub late_restore: LateRestoreStatus,
    /// Why the journal in the state folder cannot be opened.
    pub open_error: Option<JournalOpenError>,
}

/// Why a node does not use the journal in its state folder.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JournalOpenError {
    /// The text says why, and what to do. The node keeps trying.
    #[error("{0}")]
    Unreadable(String),
    /// The node's other files come from the previous folder too, so it must be restarted.
    #[error("node.state_folder was mounted or replaced after the node had started")]
    Replaced,
}

impl JournalStatus {
    /// Returns whether the sessions would be restored if all nodes crashed now and came back.
    pub fn survives_crash(&self) -> bool {
        self.health == JournalHealth::Current
            && self.peers_without_journal.is_empty()
            && self.peers_not_current.is_empty()
    }
}

/// The progress or result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreStatus {
    /// The journals of these nodes are not available yet.
    WaitingForJournals(Vec<NodeName>),
    /// No host has a plausible clock.
    WaitingForClock(ClockProblem),
    /// The node reads revocations, and exchanges them with its peers.
    Merging,
    /// The node reads sessions.
    Loading {
        /// The sessions and grants restored so far.
        tickets: u64,
        /// How much of the journal it has read.
        percent: u8,
    },
    /// The node has read its journal.
    Restored {
        /// The number of sessions and grants.
        tickets: u64,
        /// False if a disk error ended the restore early.
        is_complete: bool,
    },
    /// The node starts without its journal's sessions. They are set aside, unless discarded.
    Skipped(SkipReason),
}

/// Why the downtime is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClockProblem {
    /// Sessions that have expired would be valid.
    #[error("the clocks of the hosts are behind the journal's last write")]
    Behind,
    /// Every session would have expired.
    #[error("the clocks of the hosts are more than 400 days after the journal's last write")]
    Ahead,
}

/// Why a journal is not restored at the start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// The usual case when one node restarts (rule J6).
    #[error("a peer is serving")]
    PeerIsServing,
    /// The set is not closed (rule J4).
    #[error("it needed the journal of {}", list(.0))]
    MissingJournals(Vec<NodeName>),
    /// The journal is outdated (rule J9).
    #[error("{0} had served since it was written")]
    Superseded(NodeName),
    /// The downtime is unknown.
    #[error("the clocks did not tell how long the cluster was down")]
    Clock(ClockProblem),
    /// The disk has failed.
    #[error("it could not be read or written")]
    Unreadable,
    /// An operator has discarded it.
    #[error("an operator has discarded it")]
    Discarded,
}

fn list(nodes: &[NodeName]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    names.join(", ")
}

impl RestoreStatus {
    /// Returns whether the restore needs something that only an operator can provide.
    pub fn is_waiting(&self) -> bool {
        matches!(self, Self::WaitingForJournals(_) | Self::WaitingForClock(_))
    }
}

impl fmt::Display for RestoreStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WaitingForJournals(nodes) => {
                write!(f, "waiting for the journal of {}", list(nodes))
            }
            Self::WaitingForClock(problem) => write!(f, "waiting for the correct time: {problem}"),
            Self::Merging => f.write_str("reading the revocations in the journals"),
            Self::Loading { tickets, percent } => {
                write!(f, "restoring the journal: {percent} %, {tickets} tickets")
            }
            Self::Restored {
                tickets,
                is_complete,
            } => {
                let part = if *is_complete { "" } else { "a part of " };
                let plural = if *tickets == 1 { "" } else { "s" };
                write!(
                    f,
                    "restored {tickets} ticket{plural} from {part}the journal"
                )
            }
            Self::Skipped(reason @ (SkipReason::PeerIsServing | SkipReason::Discarded)) => {
                write!(f, "this node's journal was not restored: {reason}")
            }
            Self::Skipped(reason) => {
                write!(f, "this node's journal was set aside: {reason}")
            }
        }
    }
}

impl Engine {
    /// Returns the state of the journal, or `None` if this node keeps none.
    pub fn journal_status(&self) -> Option<JournalStatus> {
        let writer = self.config.has_journal.then_some(&self.journal.writer)?;
        let oldest_change = writer.oldest_change().filter(|_| self.journal.is_active());
        let mut status = JournalStatus {
            health: self.journal_health(),
            lag: oldest_change.map_or(0, |at| self.now.mono.saturating_sub(at)),
            bytes: writer.bytes,
            peers_without_journal: Vec::new(),
            peers_not_current: Vec::new(),
            restore: self.journal.restore.status.clone(),
            late_restore: self.journal.archive.status.clone(),
            open_error: writer.open_error.clone(),
        };
        for peer in self.peers.iter().filter(|peer| self.may_be_running(peer)) {
            let node = peer.member.node.clone();
            if peer.journal.exists == Some(false) {
                status.peers_without_journal.push(node);
            } else if peer.journal.health() != Some(JournalHealth::Current) || !self.reaches(peer) {
                status.peers_not_current.push(node);
            }
        }
        Some(status)
    }
}
