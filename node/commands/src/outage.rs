//! `castor start-alone` and `castor factors without-quorum`: overrides for a single node during an
//! outage.

use std::path::Path;
use std::time::Duration;

use clap::Args;

use super::client::{AdminClient, NodeArgs, parse_response};
use super::table::sanitize;
use super::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::journal::JournalState;
use castor_api::lifecycle::{MAX_QUORUM_OVERRIDE, NodeStateResponse, QuorumOverrideStatus};
use castor_config::types::ConfigDuration;
use castor_config::value::SettingValue as _;

/// Lets a waiting node become ready without its peers, for disaster recovery.
///
/// A node waits if a peer has rejected it, if it has not reached the nodes of cluster.expect, or if
/// it has an empty disk and has not reached all other nodes. Run this on one node only, and only if
/// the others are lost: it starts a new cluster without their sessions. Other nodes then sync from
/// this one.
///
/// A node with an empty disk then also lacks the stored settings, services, signing keys and second
/// factors, so a password alone may pass where MFA was required. If you have a backup, run castor
/// backup restore instead.
///
/// It also ends the wait of a restore for a journal or for the correct time, on all starting nodes.
/// They keep their journals, and restore the sessions later; see castor journal restore.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor status\n  castor start-alone\n  castor start-alone --accept-data-loss\n\n\
    Exit codes: 0 the node has started, 1 it could not be queried, 2 usage error, 3 it is still \
    not ready."
)]
pub(super) struct StartAloneArgs {
    /// Also starts if the store of this node or of a linked peer is missing, damaged, outdated or
    /// unreadable. The nodes serve with the documents that they can still read.
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn start_alone(args: &StartAloneArgs) -> CommandResult {
    let client = AdminClient::new(&args.node)?;
    let before = client.status()?;
    let path = format!(
        "/admin/v1/start-alone?accept_data_loss={}",
        args.accept_data_loss
    );
    let response = client.post(&path, String::new())?;

    let lacked_documents = before.missing_documents.is_some();
    let has_journal = before
        .journal
        .is_some_and(|journal| journal.state != JournalState::Off);
    let starting = before
        .bootstrap
        .filter(|bootstrap| has_journal && !bootstrap.done);
    if starting
        .as_ref()
        .is_some_and(|bootstrap| bootstrap.blocked.as_deref() == Some("memory"))
    {
        print_stderr(
            "the sessions do not fit into this node's memory limit. Raise it, or stop all nodes and \
             run `castor journal discard`",
        );
    } else if starting.is_some() {
        print_stderr(
            "the restore no longer waits. Sessions that are not restored now stay in the journals, \
             and `castor status` says what they need",
        );
        if let Some(restore) = client.status()?.restore() {
            print_stderr(&restore.detail);
        }
    }

    if let Some(missing) = client.status()?.missing_documents {
        print_stderr(&sanitize(&format!(
            "still waiting: {}. {}",
            missing.detail, missing.remedy
        )));
    } else if lacked_documents {
        print_stderr(
            "unless a peer has just supplied them, stored settings, services, signing keys and second factors are missing: check the MFA \
             rules before users log in",
        );
    }

    let NodeStateResponse { state } = parse_response(&response)?;
    if args.json {
        print_json(&response)?
    } else {
        print(&format!("{state}\n"))?
    }
    match state.as_str() {
        "ready" | "draining" => Ok(()),
        _ => Err(CommandError::Unhealthy),
    }
}

/// Temporarily lets this node accept TOTP codes and passkeys without the MFA quorum.
///
/// Use it when a majority of factors.voters is down. If they are only cut off by a partition, a
/// code may be accepted once on each side, and a factor that was just removed may still work. It
/// applies to this node only, and ends when the node restarts. Without an option, the command shows
/// the current state.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor factors without-quorum --for 4h\n  castor factors without-quorum --off"
)]
pub(super) struct WithoutQuorumArgs {
    /// Duration, at most 24h.
    #[arg(long = "for", value_name = "TIME", value_parser = parse_duration)]
    time: Option<Duration>,
    /// Requires the quorum again, immediately.
    #[arg(long, conflicts_with = "time")]
    off: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("expected a time from 1s to 24h, such as 4h")]
struct InvalidDurationError;

fn parse_duration(text: &str) -> Result<Duration, InvalidDurationError> {
    match ConfigDuration::from_toml(&text.into(), Path::new("")) {
        Ok(ConfigDuration(time))
            if (Duration::from_secs(1)..=MAX_QUORUM_OVERRIDE).contains(&time) =>
        {
            Ok(time)
        }
        _ => Err(InvalidDurationError),
    }
}

pub(super) fn without_quorum(args: &WithoutQuorumArgs) -> CommandResult {
    let (client, path) = (
        AdminClient::new(&args.node)?,
        "/admin/v1/factors/without-quorum",
    );
    let response = match args.time.or(args.off.then_some(Duration::ZERO)) {
        Some(time) => client.post(path, format!("seconds={}", time.as_secs()))?,
        None => client.get(path)?,
    };
    if args.json {
        return print_json(&response);
    }
    let status: QuorumOverrideStatus = parse_response(&response)?;
    let accepts = "accepts TOTP codes and passkeys without the MFA quorum";
    let state = match status.seconds_left.div_ceil(60) {
        _ if status.setting => format!("{accepts}, because factors.accept_without_quorum is set"),
        0 => "needs the MFA quorum for TOTP codes and passkeys".to_owned(),
        minutes => format!("{accepts} for {minutes} min"),
    };
    print(&format!("{} {state}\n", status.node))
}
