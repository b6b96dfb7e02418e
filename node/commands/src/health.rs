//! `castor health`: the health check of a container.

use std::time::Duration;

use anyhow::anyhow;
use castor_api::status::NodeStatus;
use clap::Args;
use serde_json::json;

use super::client::{AdminClient, NodeArgs, parse_response};
use super::{CommandResult, print, print_json};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Checks whether this node is ready, regardless of its peers. Use it as the health check of a
/// container.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  castor health\n\n\
    Exit codes: 0 the node is ready, 1 it is not ready or does not answer. `castor status` checks \
    the whole cluster.")]
pub(super) struct HealthArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &HealthArgs) -> CommandResult {
    let response = AdminClient::new(&args.node)?.get_with_timeout("/admin/v1/status", TIMEOUT)?;
    let NodeStatus { node, state, .. } = parse_response(&response)?;
    if args.json {
        print_json(&json!({ "node": node, "state": state }))?
    } else {
        print(&format!("{node} is {state}\n"))?
    }
    match state.as_str() {
        "ready" => Ok(()),
        _ => Err(anyhow!("the node is not ready; `castor status` shows why").into()),
    }
}
