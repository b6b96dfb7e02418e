//! `castor upgrade finish`.

use clap::{Args, Subcommand};

use super::client::{Client, NodeArgs};
use super::{Done, print_json, say};

/// Ends the upgrade of a cluster to this release.
#[derive(Debug, Args)]
pub(super) struct UpgradeArgs {
    #[command(subcommand)]
    command: UpgradeCommand,
}

#[derive(Debug, Subcommand)]
enum UpgradeCommand {
    /// Rules out a rollback: from then on nodes may write what the previous release cannot read, and refuse it if its wire
    /// version is older.
    #[command(after_help = "Example:\n  castor status && castor upgrade finish\n\n\
        Once for the whole cluster, when all nodes run the new release. Until then every node can go back. A new cluster needs \
        no such word. Exit codes: 0 it is finished, 1 some node is not there yet, 2 wrong usage.")]
    Finish {
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn run(args: &UpgradeArgs) -> Done {
    let UpgradeCommand::Finish { node, json } = &args.command;
    let answer = Client::new(node)?.post("/admin/v1/upgrade/finish", String::new())?;
    if *json {
        return print_json(&answer);
    }
    say("the upgrade is finished; the other nodes are told by gossip");
    Ok(())
}
