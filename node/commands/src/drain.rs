//! `castor drain`, `castor resume` and `castor shutdown`: takes a node out of service and into it again, or stops all.

use clap::Args;

use super::client::{Client, NodeArgs, read_answer};
use super::{Done, print, print_json, say};
use castor_api::lifecycle::{State, Stopping};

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

pub(super) fn shutdown(args: &ShutdownArgs) -> Done {
    let answer = Client::new(&args.node)?.post("/admin/v1/shutdown", String::new())?;
    if args.json {
        return print_json(&answer);
    }
    let Stopping { stopping } = read_answer(&answer)?;
    say(&format!("stopping {}", stopping.join(", ")));
    Ok(())
}

pub(super) fn drain(args: &DrainArgs) -> Done {
    change(&args.node, "/admin/v1/drain")
}

pub(super) fn resume(args: &ResumeArgs) -> Done {
    change(&args.node, "/admin/v1/resume")
}

fn change(node: &NodeArgs, path: &str) -> Done {
    let answer = Client::new(node)?.post(path, String::new())?;
    let State { state } = read_answer(&answer)?;
    print(&format!("{state}\n"))
}
