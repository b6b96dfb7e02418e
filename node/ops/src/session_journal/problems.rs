//! Explains why sessions are pending or lost, and what to do. The status, the doctor, the console
//! and the audit log all show these sentences.

use castor_api::journal::{JournalProblem, JournalProblemKind, PendingReason, PendingRestoreInfo};
use castor_proto::archive::RestoreObstacle;
use castor_proto::ids::NodeName;
use castor_proto::time::WallMs;
use castor_replication::engine::{JournalOpenError, LateRestoreStatus, SessionLoss};
use castor_util::clock;

use super::to_strings;

const RESTORE_OR_DISCARD: &str = "run `castor journal restore`, which first states the risk, or \
    give the sessions up with `castor journal discard`.";

/// Lists what keeps sessions from being restored, as `node` sees it.
pub(super) fn list_problems(
    node: &NodeName,
    status: &LateRestoreStatus,
    open_error: Option<&JournalOpenError>,
) -> Vec<JournalProblem> {
    let unreadable = open_error.map(|error| explain_unreadable(node, error));

    // If no journal can be read, a second problem would only repeat the first.
    let has_readable_journal = status
        .pending
        .as_ref()
        .is_some_and(|pending| pending.written_wall.is_some());
    let pending = explain_pending(status).filter(|_| unreadable.is_none() || has_readable_journal);

    let can_discard = status.pending.is_none() && unreadable.is_none();
    let loss = status
        .loss
        .as_ref()
        .map(|loss| explain_loss(node, loss, can_discard));

    [unreadable, pending, loss].into_iter().flatten().collect()
}

pub(super) fn describe_pending(status: &LateRestoreStatus) -> Option<PendingRestoreInfo> {
    let pending = status.pending.as_ref()?;
    let (reason, missing) = match &pending.obstacle {
        RestoreObstacle::InProgress => (PendingReason::InProgress, Vec::new()),
        RestoreObstacle::Memory => (PendingReason::Memory, Vec::new()),
        RestoreObstacle::Clock => (PendingReason::Clock, Vec::new()),
        RestoreObstacle::AbsentJournals(nodes) => {
            (PendingReason::AbsentJournals, to_strings(nodes))
        }
        RestoreObstacle::Exposed => (PendingReason::Exposed, Vec::new()),
        RestoreObstacle::LostJournals(nodes) => (PendingReason::LostJournals, to_strings(nodes)),
    };

    Some(PendingRestoreInfo {
        reason,
        missing,
        holders: to_strings(&status.holders),
        tickets: pending.tickets,
        written_at_ms: pending.written_wall.map(WallMs::as_millis),
        risk: pending
            .written_wall
            .and_then(|written| explain_risk(&pending.obstacle, written)),
    })
}

/// Returns `None` unless the restore needs something. Every restart is briefly in progress.
pub(super) fn explain_pending(status: &LateRestoreStatus) -> Option<JournalProblem> {
    let pending = status.pending.as_ref()?;
    let holders = list(&status.holders);

    let (cause, remedy) = match &pending.obstacle {
        RestoreObstacle::InProgress => return None,
        _ if pending.written_wall.is_none() => (
            "their journal cannot be opened".to_owned(),
            format!("Run `castor status` on {holders} for the reason."),
        ),
        RestoreObstacle::Memory => (
            "they would leave too little room for new logins".to_owned(),
            "Raise the limit of memory or sessions (see `castor capacity`), wait until other \
             sessions end, or give these up with `castor journal discard`."
                .to_owned(),
        ),
        RestoreObstacle::Clock => (
            "the clocks do not tell how long the cluster was down".to_owned(),
            format!("Set the clocks (timedatectl). If they are right, {RESTORE_OR_DISCARD}"),
        ),
        RestoreObstacle::AbsentJournals(nodes) => (
            describe_journals(nodes, "missing"),
            format!(
                "Start {}, and the sessions return by themselves. If a node is running, see \
                 `castor status` there. If one is gone for good, {RESTORE_OR_DISCARD}",
                list(nodes)
            ),
        ),
        RestoreObstacle::Exposed => (
            "a node has served since with an older release, without a journal, or with a clock \
             that was behind"
                .to_owned(),
            format!("They do not return by themselves: {RESTORE_OR_DISCARD}"),
        ),
        RestoreObstacle::LostJournals(nodes) => (
            describe_journals(nodes, "missing, outdated or damaged"),
            format!(
                "If {} started without its volume, stop Castor there, mount the volume, and start \
                 it again. Otherwise {RESTORE_OR_DISCARD}",
                list(nodes)
            ),
        ),
    };

    let subject = match pending.tickets {
        0 => "Sessions are".to_owned(),
        1 => "1 session or grant is".to_owned(),
        tickets => format!("{tickets} sessions and grants are"),
    };
    Some(JournalProblem {
        kind: JournalProblemKind::Pending,
        detail: format!("{subject} set aside on {holders}, because {cause}."),
        remedy,
    })
}

/// `can_discard` says whether `castor journal discard` would give up nothing else.
pub(super) fn explain_loss(
    node: &NodeName,
    loss: &SessionLoss,
    can_discard: bool,
) -> JournalProblem {
    let mut remedy =
        "Their users must log in again. This report ends after a day or a restart".to_owned();
    if can_discard {
        remedy += &format!(", or when you run `castor journal discard` on {node}");
    }

    JournalProblem {
        kind: JournalProblemKind::Lost,
        detail: format!("Sessions in the journal of {node} cannot be restored: {loss}."),
        remedy: remedy + ".",
    }
}

fn explain_unreadable(node: &NodeName, error: &JournalOpenError) -> JournalProblem {
    let remedy = match error {
        JournalOpenError::Unreadable(_) => format!(
            "The file is untouched, and the node restores it as soon as it can open it. To delete \
             it instead, run `castor journal discard` on {node}."
        ),
        JournalOpenError::Replaced => {
            format!("The file is untouched. Restart Castor on {node} to use it.")
        }
    };

    JournalProblem {
        kind: JournalProblemKind::Unreadable,
        detail: format!(
            "{node} cannot open its journal: {}.",
            error.to_string().trim_end_matches('.')
        ),
        remedy,
    }
}

/// Says what an approval could undo, or returns `None` if it would restore nothing.
fn explain_risk(obstacle: &RestoreObstacle, written: WallMs) -> Option<String> {
    let written = format!("{:.0}", clock::timestamp(written));
    let explain_missing = |nodes: &[NodeName]| {
        format!(
            "Logouts and revocations that only {} recorded are not known, and would be undone. They \
             would date from around or after {written}, the last write to the remaining journals.",
            list(nodes)
        )
    };

    match obstacle {
        RestoreObstacle::InProgress | RestoreObstacle::Memory => None,
        RestoreObstacle::Clock => Some(format!(
            "No logout would be undone. But the time since the last write, at {written}, is \
             unknown, so sessions that have expired since could be valid again."
        )),
        RestoreObstacle::AbsentJournals(nodes) => Some(explain_missing(nodes)),
        // This obstacle hides the milder one of absent nodes.
        RestoreObstacle::LostJournals(nodes) => {
            Some(explain_missing(nodes) + " The same applies to any node that is down.")
        }
        RestoreObstacle::Exposed => Some(format!(
            "Logouts and revocations after {written} could be undone: those that a node took with \
             an older release, without a journal or with a clock that was behind, and those that \
             only a node that is down has recorded."
        )),
    }
}

fn describe_journals(nodes: &[NodeName], state: &str) -> String {
    match nodes {
        [node] => format!("the journal of {node} is {state}"),
        _ => format!("the journals of {} are {state}", list(nodes)),
    }
}

fn list(nodes: &[NodeName]) -> String {
    to_strings(nodes).join(", ")
}

#[cfg(test)]
mod tests {
    use castor_proto::archive::PendingRestore;
    use castor_proto::time::TicketTime;

    use super::*;

    fn node(name: &str) -> NodeName {
        NodeName::parse(name).unwrap()
    }

    fn pending_status(obstacle: RestoreObstacle) -> LateRestoreStatus {
        LateRestoreStatus {
            pending: Some(PendingRestore {
                tickets: 2,
                written_wall: Some(WallMs::from_millis(86_400_500)),
                since: TicketTime::ZERO,
                obstacle,
            }),
            holders: vec![node("cas1")],
            ..LateRestoreStatus::default()
        }
    }

    #[test]
    fn restore_is_advised_exactly_where_it_has_a_stated_risk() {
        for (obstacle, can_approve) in [
            (RestoreObstacle::Memory, false),
            (RestoreObstacle::Clock, true),
            (RestoreObstacle::AbsentJournals(vec![node("cas3")]), true),
            (RestoreObstacle::Exposed, true),
            (RestoreObstacle::LostJournals(vec![node("cas3")]), true),
        ] {
            let status = pending_status(obstacle);

            let remedy = explain_pending(&status).unwrap().remedy;
            let risk = describe_pending(&status).unwrap().risk.unwrap_or_default();

            assert_eq!(remedy.contains("journal restore"), can_approve, "{remedy}");
            assert_eq!(risk.contains("1970-01-02T00:00:00Z"), can_approve, "{risk}");
        }
    }

    #[test]
    fn restore_in_progress_is_no_problem() {
        let status = pending_status(RestoreObstacle::InProgress);

        assert_eq!(list_problems(&node("cas1"), &status, None), []);
    }

    #[test]
    fn loss_does_not_advise_discard_while_sessions_are_pending() {
        let mut status = pending_status(RestoreObstacle::InProgress);
        status.loss = Some(SessionLoss::Expired);
        let advises_discard = |status: &LateRestoreStatus| {
            list_problems(&node("cas1"), status, None)[0]
                .remedy
                .contains("discard")
        };

        assert!(!advises_discard(&status));
        status.pending = None;
        assert!(advises_discard(&status));
    }
}
