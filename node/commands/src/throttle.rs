//! `castor throttle list|clear`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};

use super::client::{Client, NodeArgs, encode, read_answer};
use super::table::{self, Column, cell, harmless};
use super::{Done, Failure, print, print_json, say};
use castor_api::throttles::{Cleared, Throttle, Throttles};

/// Shows and clears lockouts after failed logins (rate limits).
#[derive(Debug, Args)]
#[command(after_help = "You can run these commands on any node; they apply to the whole cluster.")]
pub(super) struct ThrottleArgs {
    #[command(subcommand)]
    command: ThrottleCommand,
}

#[derive(Debug, Subcommand)]
enum ThrottleCommand {
    /// Lists throttled users and IP addresses, most recent failure first.
    ///
    /// Names that are not in any users file or directory are shown as `-` and are not stored,
    /// because users sometimes type their password into the user name field. `--user` still finds
    /// them. If BY is `client`, USER is the id of a client that sent a wrong secret. `device` means
    /// wrong codes in the device grant.
    #[command(
        after_help = "Examples:\n  castor throttle list\n  castor throttle list --all --user jane\n  \
        castor throttle list --address 192.0.2.7 --json"
    )]
    List {
        #[command(flatten)]
        who: WhoArgs,
        /// Also lists those with failures who are not locked out.
        #[arg(long)]
        all: bool,
        /// Maximum number of results, up to 10000.
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Clears the lockout of users or IP addresses immediately, on every node.
    #[command(after_help = "Examples:\n  castor throttle clear --user jane\n  \
        castor throttle clear --address 192.0.2.7\n  castor throttle clear --all")]
    Clear {
        /// Handle of one entry, as shown by `castor throttle list`.
        #[arg(conflicts_with_all = ["user", "address", "all"])]
        handle: Option<String>,
        #[command(flatten)]
        who: WhoArgs,
        /// Clears all entries.
        #[arg(long, conflicts_with_all = ["user", "address"])]
        all: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

/// Filters. An entry must match all of them.
#[derive(Clone, Debug, Args)]
struct WhoArgs {
    /// User name or client id.
    #[arg(long)]
    user: Option<String>,
    /// IP address that the failed logins came from. IPv6 addresses in the same /64 are treated as
    /// one address.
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
            "{client} is an OIDC client that sent a wrong secret: compare it with castor oidc \
             show {client}"
        ));
    }
    if found.more {
        say("there are more; narrow the search or raise --limit");
    }
    if found.enabled == Some(false) {
        say("only MFA codes are throttled: authn.throttle.enabled is false");
    }
    Ok(())
}

fn clear(pairs: &[(&'static str, Option<String>)], node: &NodeArgs, json: bool) -> Done {
    if pairs.iter().all(|(_, value)| value.is_none()) {
        return Err(Failure::Usage(
            "say what to clear: a handle, --user, --address or --all".to_owned(),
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
        say("no failed attempts match; castor throttle list --all shows all entries");
    }
    if by_handle && cleared == 0 {
        return Err(anyhow::anyhow!(
            "no entry has this handle; castor throttle list shows the handles"
        )
        .into());
    }
    Ok(())
}
