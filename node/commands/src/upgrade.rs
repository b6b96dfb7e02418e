//! `castor upgrade finish`.

use clap::{Args, Subcommand};

use super::client::{AdminClient, NodeArgs};
use super::{CommandResult, print, print_json};

/// Finishes a rolling upgrade of the cluster.
#[derive(Debug, Args)]
pub(super) struct UpgradeArgs {
    #[command(subcommand)]
    command: UpgradeCommand,
}

#[derive(Debug, Subcommand)]
enum UpgradeCommand {
    /// Finishes a rolling upgrade and rules out a rollback. Nodes may then write data that the
    /// previous release cannot read, and reject that release if its wire version is 2.
    #[command(after_help = "Example:\n  castor status && castor upgrade finish\n\n\
        Run it once for the whole cluster, when all nodes run the new release. Until then, any \
        node can be rolled back. A new cluster does not need this command. Exit codes: 0 \
        finished or no upgrade in progress, 1 a node is not ready for it yet, 2 usage error.")]
    Finish {
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn run(args: &UpgradeArgs) -> CommandResult {
    let UpgradeCommand::Finish { node, json } = &args.command;
    let client = AdminClient::new(node)?;
    let previous_state = client.status()?.upgrade;
    let response = client.post("/admin/v1/upgrade/finish", String::new())?;
    if *json {
        return print_json(&response);
    }
    print(match previous_state.as_deref() {
        Some("none") => {
            "no upgrade is in progress; nodes with wire version 2 are refused from now on\n"
        }
        Some("finished") => "no upgrade is in progress\n",
        _ => "the upgrade is finished; the other nodes will follow within seconds\n",
    })
}
