//! Converts the state of the session journal to the status that the API reports.

mod audit;
mod problems;

use castor_api::journal::{JournalInfo, JournalState, RestoreInfo, RestoreState};
use castor_proto::ids::NodeName;
use castor_proto::journal::JournalHealth;
use castor_replication::driver::ReplicationHandle;
use castor_replication::engine::{JournalStatus, RestoreStatus, SkipReason};

use crate::replica::micros_to_seconds;

pub use audit::audit_late_restores;

/// The component under which a faulty disk makes the node degraded.
pub(crate) const DEGRADED_KEY: &str = "journal";

/// Returns whether a `degraded` line is about the journal, for which `castor doctor` has its own
/// finding.
pub fn is_fault_line(line: &str) -> bool {
    line.split(':').next() == Some(DEGRADED_KEY)
}

/// Returns the state of this node's journal.
pub async fn query(handle: &ReplicationHandle) -> JournalInfo {
    match handle.status().await {
        Ok(status) => describe(handle.node(), status.journal.as_ref()),
        Err(_) => JournalInfo {
            state: JournalState::Unknown,
            ..JournalInfo::default()
        },
    }
}

pub(crate) fn describe(node: &NodeName, status: Option<&JournalStatus>) -> JournalInfo {
    let Some(status) = status else {
        return JournalInfo::default();
    };

    let late = &status.late_restore;
    JournalInfo {
        state: match status.health {
            JournalHealth::Current => JournalState::Current,
            JournalHealth::CatchingUp => JournalState::CatchingUp,
            JournalHealth::Stalled => JournalState::Stalled,
            JournalHealth::Failed => JournalState::Failed,
        },
        survives_crash: status.survives_crash(),
        lag_seconds: Some(micros_to_seconds(status.lag)),
        size_bytes: Some(status.bytes),
        peers_without_journal: to_strings(&status.peers_without_journal),
        peers_not_current: to_strings(&status.peers_not_current),
        restore: status.restore.as_ref().map(describe_restore),
        open_error: status.open_error.as_ref().map(ToString::to_string),
        pending: problems::describe_pending(late),
        restored_tickets: Some(late.restored).filter(|tickets| *tickets > 0),
        is_downtime_in_doubt: late.is_downtime_in_doubt,
        problems: problems::list_problems(node, late, status.open_error.as_ref()),
    }
}

fn describe_restore(status: &RestoreStatus) -> RestoreInfo {
    let base = |state| RestoreInfo {
        state,
        detail: status.to_string(),
        ..RestoreInfo::default()
    };
    match status {
        RestoreStatus::WaitingForJournals(nodes) => RestoreInfo {
            missing: to_strings(nodes),
            ..base(RestoreState::WaitingForJournals)
        },
        RestoreStatus::WaitingForClock(_) => base(RestoreState::WaitingForClock),
        RestoreStatus::Merging => base(RestoreState::Merging),
        RestoreStatus::Loading { tickets, percent } => RestoreInfo {
            tickets: Some(*tickets),
            percent: Some(*percent),
            ..base(RestoreState::Loading)
        },
        RestoreStatus::Restored {
            tickets,
            is_complete,
        } => RestoreInfo {
            tickets: Some(*tickets),
            ..base(if *is_complete {
                RestoreState::Restored
            } else {
                RestoreState::PartlyRestored
            })
        },
        RestoreStatus::Skipped(SkipReason::PeerIsServing) => base(RestoreState::NotNeeded),
        RestoreStatus::Skipped(SkipReason::MissingJournals(nodes)) => RestoreInfo {
            missing: to_strings(nodes),
            ..base(RestoreState::Skipped)
        },
        RestoreStatus::Skipped(_) => base(RestoreState::Skipped),
    }
}

fn to_strings(nodes: &[NodeName]) -> Vec<String> {
    nodes.iter().map(ToString::to_string).collect()
}
