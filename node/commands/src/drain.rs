//! `castor drain`, `castor resume` and `castor shutdown`: take a node out of service, put it back,
//! or stop the whole cluster.

use clap::Args;

use super::client::{AdminClient, NodeArgs, parse_response};
use super::{CommandResult, print, print_json, print_stderr};
use castor_api::lifecycle::{NodeStateResponse, ShutdownResponse};

/// Takes a node out of service: it finishes open requests and accepts no new logins.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor drain\n  castor drain && castor status\n\nThe process keeps running. `castor \
    resume` puts the node back into service, SIGTERM stops it."
)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    node: NodeArgs,
}

/// Puts a drained node back into service.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  castor resume")]
pub(super) struct ResumeArgs {
    #[command(flatten)]
    node: NodeArgs,
}

/// Stops all nodes of the cluster together. With `tickets.snapshot`, sessions are restored at the
/// next start.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  castor shutdown\n\n\
    Each node finishes its open requests and exits. To start the cluster again, run \
    `systemctl start castor` on all hosts within `tickets.snapshot_wait`. Exit codes: 0 all \
    nodes are stopping, 1 a node is unreachable and no node stops, 2 usage error.")]
pub(super) struct ShutdownArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn shutdown(args: &ShutdownArgs) -> CommandResult {
    let response = AdminClient::new(&args.node)?.post("/admin/v1/shutdown", String::new())?;
    if args.json {
        return print_json(&response);
    }
    let ShutdownResponse { stopping } = parse_response(&response)?;
    print_stderr(&format!("stopping {}", stopping.join(", ")));
    Ok(())
}

pub(super) fn drain(args: &DrainArgs) -> CommandResult {
    change_state(&args.node, "/admin/v1/drain")
}

pub(super) fn resume(args: &ResumeArgs) -> CommandResult {
    change_state(&args.node, "/admin/v1/resume")
}

fn change_state(node: &NodeArgs, path: &str) -> CommandResult {
    let response = AdminClient::new(node)?.post(path, String::new())?;
    let NodeStateResponse { state } = parse_response(&response)?;
    print(&format!("{state}\n"))
}
