//! `castor throttle list|clear`.

use std::collections::BTreeSet;

use clap::{Args, Subcommand};

use super::client::{AdminClient, NodeArgs, encode_form, parse_response};
use super::sessions::FilterText;
use super::table::{self, Column, cell, sanitize};
use super::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::selector::Selector;
use castor_api::throttles::{ThrottleInfo, ThrottleList, ThrottlesCleared};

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
        filter: ThrottleFilterArgs<String>,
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
        handle: Option<Selector>,
        #[command(flatten)]
        filter: ThrottleFilterArgs<Selector>,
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
struct ThrottleFilterArgs<T: FilterText> {
    /// User name or client id.
    #[arg(long)]
    user: Option<T>,
    /// IP address that the failed logins came from. IPv6 addresses in the same /64 are treated as
    /// one address.
    #[arg(long)]
    address: Option<T>,
}

impl<T: FilterText> ThrottleFilterArgs<T> {
    fn query_pairs(&self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("user", self.user.clone().map(Into::into)),
            ("address", self.address.clone().map(Into::into)),
        ]
    }
}

fn flag_value(set: bool) -> Option<String> {
    set.then(|| "true".to_owned())
}

pub(super) fn run(args: &ThrottleArgs) -> CommandResult {
    match &args.command {
        ThrottleCommand::List {
            filter,
            all,
            limit,
            node,
            json,
        } => {
            let mut pairs = filter.query_pairs();
            pairs.push(("all", flag_value(*all)));
            pairs.push(("limit", Some(limit.to_string())));
            let path = format!("/admin/v1/throttles?{}", encode_form(&pairs));
            let response = AdminClient::new(node)?.get(&path)?;
            if *json {
                print_json(&response)
            } else {
                print_list(&parse_response(&response)?)
            }
        }
        ThrottleCommand::Clear {
            handle,
            filter,
            all,
            node,
            json,
        } => {
            let mut pairs = filter.query_pairs();
            pairs.push(("handle", handle.clone().map(Into::into)));
            pairs.push(("all", flag_value(*all)));
            clear(&pairs, node, *json)
        }
    }
}

const COLUMNS: [Column<ThrottleInfo>; 7] = [
    ("HANDLE", |entry| cell(&entry.handle)),
    ("BY", |entry| cell(&entry.by)),
    ("USER", |entry| cell(&entry.user)),
    ("ADDRESS", |entry| cell(&entry.address)),
    ("FAILURES", |entry| cell(entry.failures)),
    ("LAST", |entry| cell(&entry.last)),
    ("REFUSED UNTIL", |entry| cell(&entry.until)),
];

fn print_list(listing: &ThrottleList) -> CommandResult {
    print(&table::render(&COLUMNS, &listing.throttles))?;
    let clients = listing
        .throttles
        .iter()
        .filter(|entry| entry.by == "client");
    let clients: BTreeSet<_> = clients.filter_map(|entry| entry.user.as_deref()).collect();
    for client in clients.into_iter().map(sanitize) {
        print_stderr(&format!(
            "{client} is an OIDC client that sent a wrong secret: compare it with castor oidc \
             show {client}"
        ));
    }
    if listing.more {
        print_stderr("there are more; narrow the search or raise --limit");
    }
    if listing.enabled == Some(false) {
        print_stderr("only MFA codes are throttled: authn.throttle.enabled is false");
    }
    Ok(())
}

fn clear(pairs: &[(&'static str, Option<String>)], node: &NodeArgs, json: bool) -> CommandResult {
    if pairs.iter().all(|(_, value)| value.is_none()) {
        return Err(CommandError::Usage(
            "nothing selected; pass a handle, --user, --address or --all".to_owned(),
        ));
    }
    let response = AdminClient::new(node)?.post("/admin/v1/throttles/clear", encode_form(pairs))?;
    let ThrottlesCleared { cleared } = parse_response(&response)?;
    if json {
        print_json(&response)?;
    } else {
        print(&format!("{cleared} cleared\n"))?;
    }
    let by_handle = pairs
        .iter()
        .any(|(name, value)| *name == "handle" && value.is_some());
    if !by_handle && cleared == 0 {
        print_stderr("no failed attempts match; castor throttle list --all shows all entries");
    }
    if by_handle && cleared == 0 {
        return Err(anyhow::anyhow!(
            "no entry has this handle; castor throttle list shows the handles"
        )
        .into());
    }
    Ok(())
}
