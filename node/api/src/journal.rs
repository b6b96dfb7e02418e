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

impl JournalInfo {
    /// Lasting reasons take precedence over those that pass by themselves.
    pub(crate) fn crash_safety(&self, is_starting: bool) -> CrashSafety {
        if self.survives_crash {
            CrashSafety::Safe
        } else if self.state == JournalState::Off {
            CrashSafety::Off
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
    pub fn describe_fault(self) -> Option<&'static str> {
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
                 `castor start-alone`, but then sessions may be lost",
                self.missing.join(", ")
            )),
            RestoreState::WaitingForClock => Some(
                "Set the clocks (timedatectl). The wait also ends with `castor start-alone`, or \
                 after tickets.snapshot_wait if they are behind, but then the sessions are lost"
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

impl fmt::Display for CrashSafety {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LOST: &str = "sessions would not survive a crash of all nodes";
        const AT_RISK: &str = "sessions might not survive a crash of all nodes";
        const ENABLE: &str = "Set tickets.snapshot = \"journal\" on every node";
        match self {
            Self::Safe => f.write_str("sessions would survive a crash of all nodes"),
            Self::Off => write!(f, "{LOST}: the journal is off. {ENABLE}"),
            Self::FaultyDisk => write!(f, "{LOST}: this node cannot write its journal. Free some space, or repair the disk"),
            Self::PeersWithoutJournal(nodes) => write!(f, "{LOST}: the journal is off on {}. {ENABLE}", nodes.join(", ")),
            Self::Starting => f.write_str("whether sessions would survive a crash of all nodes is unknown until this node is ready"),
            Self::PeersNotCurrent(nodes) => write!(f, "{AT_RISK}: the journal is not known to be current on {}. If this lasts, run `castor status` there", nodes.join(", ")),
            Self::CatchingUp => write!(f, "{AT_RISK}: this node's journal is catching up. No action is needed"),
        }
    }
}
