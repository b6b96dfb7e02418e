//! Checks the MFA voters.

use super::nodes::running_nodes;
use super::{CheckOutcome, ClusterDiagnostics};

/// A longer voting delay cannot be explained by a recent start.
const MAX_STARTUP_DELAY_SECS: u64 = 70;

/// Checks that the current voter list matches `factors.voters` on all nodes.
pub(super) fn check_target(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let Some(voters) = &diagnostics.status.voters else {
        return CheckOutcome::Untested("the node does not report it".to_owned());
    };
    let blocked = voters
        .blocked
        .as_ref()
        .filter(|blocked| blocked.reason != "no_quorum");
    if voters.epoch.is_none() || (blocked.is_none() && !voters.differs_from_target()) {
        return CheckOutcome::Passed;
    }
    let message = format!(
        "The voters in force are {}, which is not `factors.voters` on every node. After a rollback to a release before 0.3, \
         each node would vote by its own file, and could accept a code twice. {}",
        voters.names.join(", "),
        blocked.map_or("A change is pending.", |blocked| &blocked.detail),
    );
    CheckOutcome::failure(
        "voters-differ",
        message,
        blocked.map_or("See `castor voters list`.", |blocked| &blocked.remedy),
    )
}

/// Checks that a quorum of voters can decide on one-time codes.
pub(super) fn check_quorum(diagnostics: &ClusterDiagnostics) -> CheckOutcome {
    let Some(voters) = &diagnostics.voters else {
        return CheckOutcome::Untested("no user needs them".to_owned());
    };
    if voters.is_empty() {
        return CheckOutcome::failure(
            "no-voters",
            "Every one-time code is refused, because `factors.voters` is empty.".to_owned(),
            "List the same three nodes there on every node.",
        );
    }
    let running = running_nodes(diagnostics);
    let (present, missing): (Vec<_>, Vec<_>) = voters
        .iter()
        .map(String::as_str)
        .partition(|node| running.contains(node));
    let status = diagnostics.status.voters.as_ref();
    let blocked = status.and_then(|status| {
        status
            .blocked
            .as_ref()
            .filter(|blocked| status.epoch.is_none() || blocked.reason == "no_quorum")
    });
    let (cause, remedy) = match blocked {
        Some(blocked) => (blocked.detail.clone(), blocked.remedy.as_str()),
        None if present.len() > missing.len() => {
            return check_voting_delay(diagnostics, voters.len(), &present);
        }
        None => (
            format!("Unreachable voters: {}.", missing.join(", ")),
            "Start or reconnect them. If they are permanently off, run `castor voters recover`.",
        ),
    };
    CheckOutcome::failure(
        "too-few-voters",
        format!(
            "There is no MFA quorum, so TOTP codes and passkeys are refused, unless an operator has allowed them. {cause}"
        ),
        format!(
            "{remedy} Meanwhile, `castor factors without-quorum --for 4h` lets this node accept codes."
        ),
    )
}

/// Checks that enough of the running voters have started to vote.
fn check_voting_delay(
    diagnostics: &ClusterDiagnostics,
    voter_count: usize,
    present: &[&str],
) -> CheckOutcome {
    let delays = present
        .iter()
        .map(|node| diagnostics.voting_delays.get(*node));
    let mut waits: Vec<u64> = delays.map(|wait| wait.copied().unwrap_or(0)).collect();
    waits.sort_unstable();
    match waits.get(voter_count / 2) {
        None | Some(0) => CheckOutcome::Passed,
        Some(seconds) if *seconds > MAX_STARTUP_DELAY_SECS => CheckOutcome::failure(
            "silent-voters",
            format!(
                "One-time codes cannot be checked for another {seconds} s, because the clocks of most hosts were ahead and have been set back."
            ),
            "Restart the nodes in `factors.voters`, one after the other, with a minute between.",
        ),
        Some(seconds) => CheckOutcome::failure(
            "silent-voters",
            format!(
                "One-time codes cannot be checked for another {seconds} s, because most of \
                 `factors.voters` have just started or loaded a new list of voters, or their \
                 clocks differ."
            ),
            "Wait. A voter recovers faster if all other voters are running.",
        ),
    }
}
