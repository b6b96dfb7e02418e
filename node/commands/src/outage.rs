//! `castor start-alone` and `castor factors without-quorum`: what an operator decides on one node during an outage.

use std::path::Path;
use std::time::Duration;

use clap::Args;

use super::client::{Client, NodeArgs, read_answer};
use super::{Done, Failure, print, print_json};
use castor_api::lifecycle::{State, WITHOUT_QUORUM_MAX, WithoutQuorum};
use castor_config::types::Period;
use castor_config::value::Value as _;

/// Lets a waiting node become ready without its peers, for disaster recovery.
///
/// A node waits if a peer has rejected it, or if it has not reached the nodes of cluster.expect.
/// Run this on one node only, and only if the others are lost: it starts a new cluster without
/// their sessions. Other nodes then sync from this one.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  castor status\n  castor start-alone\n\n\
    Exit codes: 0 the node has started, 1 it could not be queried, 2 usage error, 3 it is still \
    not ready.")]
pub(super) struct StartAloneArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn start_alone(args: &StartAloneArgs) -> Done {
    let answer = Client::new(&args.node)?.post("/admin/v1/start-alone", String::new())?;
    let State { state } = read_answer(&answer)?;
    match args.json {
        true => print_json(&answer)?,
        false => print(&format!("{state}\n"))?,
    }
    match state.as_str() {
        "ready" | "draining" => Ok(()),
        _ => Err(Failure::NotHealthy),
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
    #[arg(long = "for", value_name = "TIME", value_parser = parse_time)]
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
struct InvalidTime;

fn parse_time(text: &str) -> Result<Duration, InvalidTime> {
    match Period::from_toml(&text.into(), Path::new("")) {
        Ok(Period(time)) if (Duration::from_secs(1)..=WITHOUT_QUORUM_MAX).contains(&time) => {
            Ok(time)
        }
        _ => Err(InvalidTime),
    }
}

pub(super) fn without_quorum(args: &WithoutQuorumArgs) -> Done {
    let (client, path) = (Client::new(&args.node)?, "/admin/v1/factors/without-quorum");
    let answer = match args.time.or(args.off.then_some(Duration::ZERO)) {
        Some(time) => client.post(path, format!("seconds={}", time.as_secs()))?,
        None => client.get(path)?,
    };
    if args.json {
        return print_json(&answer);
    }
    let now: WithoutQuorum = read_answer(&answer)?;
    let accepts = "accepts TOTP codes and passkeys without the MFA quorum";
    let state = match now.seconds_left.div_ceil(60) {
        _ if now.setting => format!("{accepts}, because factors.accept_without_quorum is set"),
        0 => "needs the MFA quorum for TOTP codes and passkeys".to_owned(),
        minutes => format!("{accepts} for {minutes} min"),
    };
    print(&format!("{} {state}\n", now.node))
}
