//! `castor journal restore`: restores pending sessions from the journals that are left.

use std::time::Duration;

use anyhow::{anyhow, bail};
use castor_api::journal::{
    JournalInfo, JournalProblemKind, JournalState, PendingReason, PendingRestoreInfo, RestoreInfo,
    RestoreResponse,
};
use castor_api::status::NodeStatus;
use castor_util::clock;
use clap::Args;

use crate::client::{AdminClient, NodeArgs};
use crate::{CommandError, CommandResult, preview, print, print_json, print_stderr};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// How long the nodes may take to act on an order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the command waits for nodes that are reading their journals.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Restores pending sessions from the journals that are left.
///
/// After an outage, sessions return by themselves when all journals are back. Use this command if
/// `castor status` reports pending sessions and a journal will not come back. It first states which
/// logouts could be undone, and asks for confirmation. It then waits until the sessions are back.
/// Run it once, on any node, after you have started all nodes that still have their disks.
///
/// If the nodes are still waiting for a journal or for the correct time, it ends that wait first.
/// Unlike `castor start-alone`, it never starts a node that lacks its documents.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor journal restore --dry-run\n  castor journal restore\n  \
    castor journal restore --yes --json\n\n\
    Exit codes: 0 done, or no sessions are pending, 1 failed or not confirmed, 2 usage error, \
    3 sessions are lost, or remain pending for a reason that this command cannot remove."
)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// States which logouts could be undone, and changes nothing.
    #[arg(long)]
    dry_run: bool,
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &RestoreArgs) -> CommandResult {
    let client = AdminClient::new(&args.node)?;
    let mut status = wait_until_settled(&client, |_| false)?;

    if let Some(restore) = status.waiting_restore() {
        let statement = describe_wait(restore);
        if args.dry_run {
            return report_dry_run(&statement, &status, args);
        }
        confirm(&statement, args)?;
        client.post("/admin/v1/journal/end-wait", String::new())?;
        status = wait_until_settled(&client, |status| status.waiting_restore().is_some())?;
    }
    if let Some((reason, remedy)) = status.explain_block() {
        return Err(anyhow!("this node is not ready: {reason}. {remedy}").into());
    }

    let Some(risk) = find_risk(&status) else {
        return report(&status, None, args);
    };
    let problems = status.journal_problems().iter();
    let mut statement: Vec<String> = problems.map(|problem| problem.detail.clone()).collect();
    statement.push(risk.to_owned());
    if args.dry_run {
        return report_dry_run(&statement, &status, args);
    }
    confirm(&statement, args)?;

    // The question may have been open for a long time.
    if find_risk(&client.status()?) != Some(risk) {
        return Err(anyhow!("the state of the restore has changed; run this command again").into());
    }
    client.post("/admin/v1/journal/restore", String::new())?;

    let outcome = wait_until_settled(&client, |status| find_risk(status).is_some())?;
    report(&outcome, find_pending(&status), args)
}

fn describe_wait(restore: &RestoreInfo) -> Vec<String> {
    let mut lines = vec![format!(
        "The restore is {}. This ends the wait, so that the nodes serve new logins.",
        restore.detail
    )];
    if !restore.missing.is_empty() {
        lines.push(format!(
            "If sessions are then pending, restoring them could undo the logouts and revocations \
             that only {} recorded.",
            restore.missing.join(", ")
        ));
    }
    lines
}

/// Shows the statement even if there is no question, so that the log of a script has it.
fn confirm(statement: &[String], args: &RestoreArgs) -> CommandResult {
    if args.yes {
        print_stderr(&statement.join("\n"));
    }
    preview::confirm(statement, args.yes)
}

/// Shows progress until the node is neither starting nor restoring, and returns its status.
/// `predates_order` recognizes a status that does not reflect the last order yet.
fn wait_until_settled(
    client: &AdminClient,
    predates_order: impl Fn(&NodeStatus) -> bool,
) -> anyhow::Result<NodeStatus> {
    let started = clock::monotonic();
    let mut next_progress = Duration::from_secs(1);

    loop {
        let status = client.status()?;
        let is_off = |journal: &JournalInfo| journal.state == JournalState::Off;
        if status.problem.is_none() && status.journal.as_ref().is_none_or(is_off) {
            bail!("this node keeps no journal, because tickets.snapshot is not `journal`");
        }

        let elapsed = started.elapsed();
        let activity = match describe_activity(&status) {
            Some(activity) if elapsed < RESTORE_TIMEOUT => activity,
            Some(activity) => bail!("the node is still {activity}; see castor status"),
            None if predates_order(&status) && elapsed < ORDER_TIMEOUT => {
                "waiting for the other nodes".to_owned()
            }
            None => return Ok(status),
        };

        if elapsed >= next_progress {
            print_stderr(&format!("{activity} ({} s)", elapsed.as_secs()));
            next_progress = elapsed + PROGRESS_INTERVAL;
        }
        client
            .runtime()
            .block_on(async { tokio::time::sleep(POLL_INTERVAL).await });
    }
}

/// Returns what the node is busy with, if that ends without an operator.
fn describe_activity(status: &NodeStatus) -> Option<String> {
    if status.problem.is_some() {
        return Some("overloaded".to_owned());
    }
    if status.state == "bootstrapping" {
        return status
            .explain_block()
            .is_none()
            .then(|| "starting".to_owned());
    }

    let pending = find_pending(status)?;
    (pending.reason == PendingReason::InProgress).then(|| "reading the journals".to_owned())
}

fn find_pending(status: &NodeStatus) -> Option<&PendingRestoreInfo> {
    status.journal.as_ref()?.pending.as_ref()
}

fn find_risk(status: &NodeStatus) -> Option<&str> {
    find_pending(status)?.risk.as_deref()
}

fn report_dry_run(statement: &[String], status: &NodeStatus, args: &RestoreArgs) -> CommandResult {
    let text = statement.join("\n");
    if args.json {
        print_stderr(&text);
        print_json(&build_response(status, None))
    } else {
        print(&format!("{text}\ndry run: nothing was changed\n"))
    }
}

/// Prints the outcome. `approved` has the sessions whose restore this command has approved.
fn report(
    status: &NodeStatus,
    approved: Option<&PendingRestoreInfo>,
    args: &RestoreArgs,
) -> CommandResult {
    // The repair of an unreadable journal does not matter to the sessions that are back.
    let problems = status.journal_problems();
    let is_complete = problems.iter().all(|problem| {
        problem.kind == JournalProblemKind::Unreadable && find_pending(status).is_none()
    });

    if args.json {
        print_json(&build_response(status, approved))?;
    } else {
        if is_complete && approved.is_some() {
            print("the pending sessions are restored\n")?;
        } else if is_complete {
            print("no sessions are pending\n")?;
        }
        for problem in problems {
            print(&format!("{problem}\n"))?;
        }
    }

    if is_complete {
        Ok(())
    } else {
        Err(CommandError::Unhealthy)
    }
}

fn build_response(status: &NodeStatus, approved: Option<&PendingRestoreInfo>) -> RestoreResponse {
    RestoreResponse {
        approved: approved.is_some(),
        pending: approved.or(find_pending(status)).cloned(),
        problems: status.journal_problems().to_vec(),
    }
}
