//! `castor throttle list|clear`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};

use super::client::{Client, NodeArgs, encode, read_answer};
use super::table::{self, Column, cell, harmless};
use super::{Done, Failure, print, print_json, say};
use castor_api::throttles::{Cleared, Throttle, Throttles};

/// Shows who is throttled after failed sign-ins, and lets them sign in again.
#[derive(Debug, Args)]
#[command(after_help = "Any node shows and clears for the whole cluster.")]
pub(super) struct ThrottleArgs {
    #[command(subcommand)]
    command: ThrottleCommand,
}

#[derive(Debug, Subcommand)]
enum ThrottleCommand {
    /// Lists the users and addresses that are throttled, the latest failure first.
    ///
    /// Names that no users file or directory has are shown as `-` and not stored, because people
    /// sometimes type their password into that field. `--user` finds them all the same. With `client` under BY,
    /// USER is the client id of an application with a wrong secret. `device` stands for wrong codes of devices.
    #[command(
        after_help = "Examples:\n  castor throttle list\n  castor throttle list --all --user jane\n  \
        castor throttle list --address 192.0.2.7 --json"
    )]
    List {
        #[command(flatten)]
        who: WhoArgs,
        /// Lists also those who have failed but may still try.
        #[arg(long)]
        all: bool,
        /// Largest number of results, up to 10000.
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Lets throttled users or addresses sign in again at once, on every node.
    #[command(after_help = "Examples:\n  castor throttle clear --user jane\n  \
        castor throttle clear --address 192.0.2.7\n  castor throttle clear --all")]
    Clear {
        /// Handle of one line of `castor throttle list`.
        #[arg(conflicts_with_all = ["user", "address", "all"])]
        handle: Option<String>,
        #[command(flatten)]
        who: WhoArgs,
        /// Everybody.
        #[arg(long, conflicts_with_all = ["user", "address"])]
        all: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

/// Who; all that is given must hold.
#[derive(Clone, Debug, Args)]
struct WhoArgs {
    /// Name of the user, or client id of the application.
    #[arg(long)]
    user: Option<String>,
    /// Address that the failed sign-ins came from. All IPv6 addresses of one /64 count as the same.
    #[arg(long)]
    address: Option<String>,
}

impl WhoArgs {
    fn pairs(&self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("user", self.user.clone()),
            ("address", self.address.clone()),
        ]
    }
}

fn flag(set: bool) -> Option<String> {
    set.then(|| "true".to_owned())
}

pub(super) fn run(args: &ThrottleArgs) -> Done {
    match &args.command {
        ThrottleCommand::List {
            who,
            all,
            limit,
            node,
            json,
        } => {
            let mut pairs = who.pairs();
            pairs.push(("all", flag(*all)));
            pairs.push(("limit", Some(limit.to_string())));
            let path = format!("/admin/v1/throttles?{}", encode(&pairs));
            let answer = Client::new(node)?.get(&path)?;
            match json {
                true => print_json(&answer),
                false => list(&read_answer(&answer)?),
            }
        }
        ThrottleCommand::Clear {
            handle,
            who,
            all,
            node,
            json,
        } => {
            let mut pairs = who.pairs();
            pairs.push(("handle", handle.clone()));
            pairs.push(("all", flag(*all)));
            clear(&pairs, node, *json)
        }
    }
}

const COLUMNS: [Column<Throttle>; 7] = [
    ("HANDLE", |one| cell(&one.handle)),
    ("BY", |one| cell(&one.by)),
    ("USER", |one| cell(&one.user)),
    ("ADDRESS", |one| cell(&one.address)),
    ("FAILURES", |one| cell(one.failures)),
    ("LAST", |one| cell(&one.last)),
    ("REFUSED UNTIL", |one| cell(&one.until)),
];

fn list(found: &Throttles) -> Done {
    print(&table::of(&COLUMNS, &found.throttles))?;
    let clients = found.throttles.iter().filter(|one| one.by == "client");
    let clients: BTreeSet<_> = clients.filter_map(|one| one.user.as_deref()).collect();
    for client in clients.into_iter().map(harmless) {
        say(&format!(
            "{client} is an application, and its secret was wrong: compare it with castor oidc show {client}"
        ));
    }
    if found.more {
        say("there are more; narrow the search or raise --limit");
    }
    if found.enabled == Some(false) {
        say("only codes of second factors are counted: authn.throttle.enabled is false");
    }
    Ok(())
}

fn clear(pairs: &[(&'static str, Option<String>)], node: &NodeArgs, json: bool) -> Done {
    if pairs.iter().all(|(_, value)| value.is_none()) {
        return Err(Failure::Usage(
            "say who: a handle, --user, --address or --all".to_owned(),
        ));
    }
    let answer = Client::new(node)?.post("/admin/v1/throttles/clear", encode(pairs))?;
    let Cleared { cleared } = read_answer(&answer)?;
    if json {
        print_json(&answer)?;
    } else {
        print(&format!("{cleared} cleared\n"))?;
    }
    let by_handle = pairs
        .iter()
        .any(|(name, value)| *name == "handle" && value.is_some());
    if !by_handle && cleared == 0 {
        say("nothing was counted for them; castor throttle list --all shows everything that is");
    }
    if by_handle && cleared == 0 {
        return Err(anyhow::anyhow!(
            "there is nothing with this handle; castor throttle list shows the handles"
        )
        .into());
    }
    Ok(())
}
