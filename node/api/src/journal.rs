//! The state of the session journal and of a restore.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The journal of a node, and what the node knows about those of its peers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JournalInfo {
    pub state: JournalState,
    /// Whether the sessions would be restored if all nodes crashed now.
    pub survives_crash: bool,
    /// The age of the oldest change that is not on disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers_without_journal: Vec<String>,
    /// The live peers whose journal is not known to be current.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub peers_not_current: Vec<String>,
    /// Absent if the node had nothing to restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreInfo>,
    /// Why the node cannot open its journal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_error: Option<String>,
    /// The sessions that are in a journal of any node, but not in the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingRestoreInfo>,
    /// The sessions and grants that this process has restored while it served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_tickets: Option<u64>,
    /// Whether expired sessions are kept, because the hosts' clocks may have been ahead at the start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_downtime_in_doubt: bool,
    /// What keeps sessions from being restored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<JournalProblem>,
}

/// Sessions that are set aside, and have not been restored yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PendingRestoreInfo {
    pub reason: PendingReason,
    /// The nodes whose journals are missing.
    pub missing: Vec<String>,
    /// The nodes whose journals have the sessions.
    pub holders: Vec<String>,
    /// The number of sessions and grants; 0 until a journal has been read.
    pub tickets: u64,
    /// The last write to their journal, in milliseconds since the Unix epoch.
    pub written_at_ms: Option<u64>,
    /// What `castor journal restore` could undo. `null` if that command would not help.
    pub risk: Option<String>,
}

/// Why sessions have not been restored yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PendingReason {
    /// The nodes are reading their journals, as they do after every restart.
    InProgress,
    Memory,
    Clock,
    AbsentJournals,
    Exposed,
    LostJournals,
    #[default]
    #[serde(other)]
    Unknown,
}

/// A reason why sessions are missing, in the words that all tools show.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JournalProblem {
    pub kind: JournalProblemKind,
    /// Whole sentences, which name the nodes concerned.
    pub detail: String,
    pub remedy: String,
}

/// What has become of the sessions in a journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JournalProblemKind {
    /// The node cannot open its journal.
    Unreadable,
    /// The sessions cannot be restored any more.
    Lost,
    /// The sessions can still be restored. This also covers the kinds of later releases.
    #[default]
    #[serde(other)]
    Pending,
}

/// The state of one node's journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JournalState {
    /// `tickets.snapshot` is not `journal`, or the node's release has no journal.
    #[default]
    Off,
    Current,
    CatchingUp,
    /// The disk does not respond.
    Stalled,
    /// The disk has reported an error.
    Failed,
    /// The node is overloaded, or runs a later release.
    #[serde(other)]
    Unknown,
}

/// The progress or result of a restore.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreInfo {
    pub state: RestoreState,
    /// A description of the state, with its reason.
    pub detail: String,
    /// The nodes whose journals are missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The sessions and grants restored so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tickets: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percent: Option<u8>,
}

/// The stage or outcome of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreState {
    WaitingForJournals,
    WaitingForClock,
    Merging,
    Loading,
    Restored,
    PartlyRestored,
    /// A peer was serving, and had the sessions.
    NotNeeded,
    Skipped,
    #[default]
    #[serde(other)]
    Unknown,
}

/// Whether the sessions would survive a crash of all nodes now, or the main reason why not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind", content = "nodes")]
pub enum CrashSafety {
    Safe,
    Off,
    Unreadable,
    FaultyDisk,
    PeersWithoutJournal(Vec<String>),
    /// The node cannot tell before it has the sessions.
    Starting,
    PeersNotCurrent(Vec<String>),
    CatchingUp,
}

/// `POST /admin/v1/journal/discard`, and the output of `castor journal discard --json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DiscardResponse {
    /// Whether the node is stopped, so that its peers get the order only when it starts.
    pub deferred: bool,
}

/// `POST /admin/v1/journal/restore`, and the output of `castor journal restore --json`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreResponse {
    /// Whether the restore was approved.
    pub approved: bool,
    /// The sessions that were pending before.
    pub pending: Option<PendingRestoreInfo>,
    /// What still keeps sessions from being restored.
    pub problems: Vec<JournalProblem>,
}

impl JournalInfo {
    /// Returns why the node cannot write its journal.
    pub fn describe_fault(&self) -> Option<&'static str> {
        match self.open_error {
            Some(_) => Some("it cannot be opened"),
            None => self.state.describe_fault(),
        }
    }

    /// Lasting reasons take precedence over those that pass by themselves.
    pub(crate) fn crash_safety(&self, is_starting: bool) -> CrashSafety {
        if self.survives_crash {
            CrashSafety::Safe
        } else if self.state == JournalState::Off {
            CrashSafety::Off
        } else if self.open_error.is_some() {
            CrashSafety::Unreadable
        } else if self.state.describe_fault().is_some() {
            CrashSafety::FaultyDisk
        } else if !self.peers_without_journal.is_empty() {
            CrashSafety::PeersWithoutJournal(self.peers_without_journal.clone())
        } else if is_starting {
            CrashSafety::Starting
        } else if self.peers_not_current.is_empty() {
            CrashSafety::CatchingUp
        } else {
            CrashSafety::PeersNotCurrent(self.peers_not_current.clone())
        }
    }
}

impl JournalState {
    /// Returns what is wrong with the disk, if anything.
    pub(crate) fn describe_fault(self) -> Option<&'static str> {
        match self {
            Self::Stalled => Some("the disk of node.state_folder does not respond"),
            Self::Failed => Some("node.state_folder is full, read-only or failing"),
            Self::Off | Self::Current | Self::CatchingUp | Self::Unknown => None,
        }
    }
}

impl RestoreInfo {
    /// Returns how to end the wait, if the restore is waiting.
    pub fn remedy(&self) -> Option<String> {
        match self.state {
            RestoreState::WaitingForJournals => Some(format!(
                "Start or reconnect {}. The wait also ends after tickets.snapshot_wait or with \
                 `castor start-alone`. The journals are then kept, and restored later",
                self.missing.join(", ")
            )),
            RestoreState::WaitingForClock => Some(
                "Set the clocks (timedatectl). The wait also ends with `castor start-alone`, or \
                 after tickets.snapshot_wait if they are behind. The journals are then kept, and \
                 restored later"
                    .to_owned(),
            ),
            _ => None,
        }
    }

    /// Returns whether the sessions come from this node's journal, rather than from a peer.
    pub fn replaces_bootstrap(&self) -> bool {
        !matches!(self.state, RestoreState::NotNeeded | RestoreState::Skipped)
    }
}

impl fmt::Display for JournalProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = match self.kind {
            JournalProblemKind::Unreadable => "journal unreadable",
            JournalProblemKind::Lost => "sessions lost",
            JournalProblemKind::Pending => "sessions pending",
        };
        write!(f, "{label}: {} {}", self.detail, self.remedy)
    }
}

impl fmt::Display for CrashSafety {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LOST: &str = "sessions would not survive a crash of all nodes";
        const AT_RISK: &str = "sessions might not survive a crash of all nodes";
        const ENABLE: &str = "Set tickets.snapshot = \"journal\" on every node";
        match self {
            Self::Safe => f.write_str("sessions would survive a crash of all nodes"),
            Self::Off => write!(f, "{LOST}: the journal is off. {ENABLE}"),
            Self::Unreadable => write!(f, "{AT_RISK}: this node cannot open its journal"),
            Self::FaultyDisk => write!(f, "{LOST}: this node cannot write its journal. Free some space, or repair the disk"),
            Self::PeersWithoutJournal(nodes) => write!(f, "{LOST}: the journal is off on {}. {ENABLE}", nodes.join(", ")),
            Self::Starting => f.write_str("whether sessions would survive a crash of all nodes is unknown until this node is ready"),
            Self::PeersNotCurrent(nodes) => write!(f, "{AT_RISK}: the journal is not known to be current on {}. If this lasts, run `castor status` there", nodes.join(", ")),
            Self::CatchingUp => write!(f, "{AT_RISK}: this node's journal is catching up. No action is needed"),
        }
    }
}
