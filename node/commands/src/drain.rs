//! `castor drain`, `castor resume` and `castor shutdown`: take a node out of service, put it back,
//! or stop the whole cluster.

use clap::Args;

use super::client::{AdminClient, NodeArgs, parse_response};
use super::{CommandResult, print, print_json, print_stderr};
use castor_api::journal::CrashSafety;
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

/// Stops all nodes of the cluster together. If `tickets.snapshot` is `journal` or `on-stop`,
/// sessions are restored at the next start.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  castor shutdown\n\n\
    Each node finishes its open requests and exits. To start the cluster again, run \
    `systemctl start castor` on all hosts. The restore needs a majority of them. With \
    `on-stop`, they must start within `tickets.snapshot_wait`.\n\nExit codes: 0 all \
    nodes are stopping, 1 a node is unreachable and no node stops, 2 usage error.")]
pub(super) struct ShutdownArgs {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn shutdown(args: &ShutdownArgs) -> CommandResult {
    let client = AdminClient::new(&args.node)?;
    let safety = client.status()?.crash_safety();
    let response = client.post("/admin/v1/shutdown", String::new())?;
    if args.json {
        return print_json(&response);
    }
    let ShutdownResponse { stopping } = parse_response(&response)?;
    print(&format!("stopping {}\n", stopping.join(", ")))?;
    match safety {
        None | Some(CrashSafety::Off | CrashSafety::Starting) => {}
        // A stopping node finishes its journal.
        Some(CrashSafety::Safe | CrashSafety::CatchingUp) => print_stderr(
            "to restore the sessions, start at least a majority of these nodes once they have exited",
        ),
        Some(_) => print_stderr(
            "not every node has a current journal: check `castor status` after the next start",
        ),
    }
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
