//! `castor members list|remove|ban|unban`.

use clap::{Args, Subcommand};

use super::client::{AdminClient, NodeArgs, encode_form, parse_response};
use super::table::{self, Column, cell};
use super::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::members::{BanResponse, MemberList};
use castor_api::selector::Selector;
use castor_api::status::{MemberStatus, node_sort_key};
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
        name: Selector,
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
        name: Selector,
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
        name: Selector,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn run(args: &MembersArgs) -> CommandResult {
    match &args.command {
        MembersCommand::List { node, json } => list(node, *json),
        MembersCommand::Remove { name, node, json } => {
            let message = "is removed; the other nodes will follow within seconds";
            change_member("remove", name, node, *json, message).map(drop)
        }
        MembersCommand::Ban { name, node, json } => {
            let response = change_member("ban", name, node, *json, "is banned")?;
            let result: BanResponse = parse_response(&response)?;
            if !result.was_member {
                print_stderr(&format!(
                    "no member is called {name}: castor members list shows all names"
                ));
            }
            if result.key.is_none() {
                print_stderr(
                    "nodes of the older release still accept it, and it has the cluster's key: \
                     run castor upgrade finish, and then castor keys rotate",
                );
            }
            Ok(())
        }
        MembersCommand::Unban { name, node, json } => {
            let message = "may join again; it needs the current keys: castor keys export";
            change_member("unban", name, node, *json, message).map(drop)
        }
    }
}

fn change_member(
    action: &str,
    name: &str,
    node: &NodeArgs,
    json: bool,
    message: &str,
) -> Result<serde_json::Value, CommandError> {
    NodeName::parse(name).map_err(|error| CommandError::Usage(format!("{name}: {error}")))?;
    let form = encode_form(&[("node", Some(name.to_owned()))]);
    let response = AdminClient::new(node)?.post(&format!("/admin/v1/members/{action}"), form)?;
    if json {
        print_json(&response)?;
    } else {
        print(&format!("{name} {message}\n"))?;
    }
    Ok(response)
}

fn list(node: &NodeArgs, json: bool) -> CommandResult {
    let response = AdminClient::new(node)?.get("/admin/v1/members")?;
    if json {
        return print_json(&response);
    }
    let columns: [Column<MemberStatus>; 4] = [
        ("NODE", |member| cell(&member.node)),
        ("STATE", |member| cell(&member.state)),
        ("INCARNATION", |member| cell(&member.incarnation)),
        ("ROUTING HINT", |member| cell(&member.routing_hint)),
    ];
    let mut members = parse_response::<MemberList>(&response)?.members;
    members.sort_by(|member, other| node_sort_key(&member.node).cmp(&node_sort_key(&other.node)));
    print(&table::render(&columns, &members))
}
