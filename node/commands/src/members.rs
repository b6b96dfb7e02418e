//! `castor members list|remove|ban|unban`.

use clap::{Args, Subcommand};

use super::client::{Client, NodeArgs, encode, read_answer};
use super::table::{self, Column, cell};
use super::{Done, Failure, print, print_json, say};
use castor_api::members::{Judged, Members};
use castor_api::status::{Member, order};
use castor_proto::ids::NodeName;

/// Lists cluster members, removes decommissioned nodes, and bans nodes that must not rejoin.
#[derive(Debug, Args)]
pub(super) struct MembersArgs {
    #[command(subcommand)]
    command: MembersCommand,
}

#[derive(Debug, Subcommand)]
enum MembersCommand {
    /// Lists all members known to this node.
    #[command(after_help = "Example:\n  castor members list --json")]
    List {
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Removes a decommissioned node from the cluster. Fails if the node is still running.
    #[command(
        after_help = "Examples:\n  castor members remove cas3\n  castor members remove cas3 --json && castor \
        status\n\n\
        A node is still considered running for a few seconds after it stops. A removed node is \
        not banned: it rejoins the cluster if you start it again. Exit codes: 0 removed, 1 the \
        node is unknown or still running, 2 usage error."
    )]
    Remove {
        /// Node name, as shown by `castor members list`.
        #[arg(value_name = "NODE")]
        name: String,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Bans a node, whether or not it is running, and rotates to a key that it does not have.
    #[command(
        after_help = "Examples:\n  castor members ban cas3\n  castor members unban cas3\n\n\
        All nodes reject the banned node within a second, and the ban survives restarts. Also \
        remove the node from the load balancer. A compromised node had access to all sessions: \
        use `castor keys list` and `castor keys remove KEY --force` to end those that began \
        before the ban. Exit codes: 0 banned, 1 not all nodes have the new key yet, 2 usage \
        error."
    )]
    Ban {
        /// Node name.
        #[arg(value_name = "NODE")]
        name: String,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Lifts the ban on a node.
    #[command(after_help = "Example:\n  castor members unban cas3")]
    Unban {
        /// Node name.
        #[arg(value_name = "NODE")]
        name: String,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn run(args: &MembersArgs) -> Done {
    match &args.command {
        MembersCommand::List { node, json } => list(node, *json),
        MembersCommand::Remove { name, node, json } => {
            let says = "is removed; the other nodes will follow within seconds";
            change("remove", name, node, *json, says).map(drop)
        }
        MembersCommand::Ban { name, node, json } => {
            let answer = change("ban", name, node, *json, "is banned")?;
            let done: Judged = read_answer(&answer)?;
            if !done.was_member {
                say(&format!(
                    "no member is called {name}: castor members list shows all names"
                ));
            }
            if done.key.is_none() {
                say(
                    "nodes of the older release still accept it, and it has the cluster's key: \
                     run castor upgrade finish, and then castor keys rotate",
                );
            }
            Ok(())
        }
        MembersCommand::Unban { name, node, json } => {
            let says = "may join again; it needs the current keys: castor keys export";
            change("unban", name, node, *json, says).map(drop)
        }
    }
}

fn change(
    what: &str,
    name: &str,
    node: &NodeArgs,
    json: bool,
    says: &str,
) -> Result<serde_json::Value, Failure> {
    NodeName::parse(name).map_err(|error| Failure::Usage(format!("{name}: {error}")))?;
    let form = encode(&[("node", Some(name.to_owned()))]);
    let answer = Client::new(node)?.post(&format!("/admin/v1/members/{what}"), form)?;
    if json {
        print_json(&answer)?;
    } else {
        say(&format!("{name} {says}"));
    }
    Ok(answer)
}

fn list(node: &NodeArgs, json: bool) -> Done {
    let answer = Client::new(node)?.get("/admin/v1/members")?;
    if json {
        return print_json(&answer);
    }
    let columns: [Column<Member>; 3] = [
        ("NODE", |one| cell(&one.node)),
        ("STATE", |one| cell(&one.state)),
        ("INCARNATION", |one| cell(&one.incarnation)),
    ];
    let mut members = read_answer::<Members>(&answer)?.members;
    members.sort_by(|one, other| order(&one.node).cmp(&order(&other.node)));
    print(&table::of(&columns, &members))
}
