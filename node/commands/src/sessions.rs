//! `castor sessions list|show|end`.

use std::error::Error;
use std::path::Path;
use std::str::FromStr;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use serde_json::Value;

use super::client::{AdminClient, NodeArgs, encode_form, parse_response};
use super::table::{self, Column, cell, sanitize};
use super::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::selector::Selector;
use castor_api::sessions::{SessionInfo, SessionList, SessionsEnded, VisitedServiceInfo};
use castor_api::status::NodeStatus;
use castor_config::ConfigDuration;
use castor_config::value::SettingValue as _;
use castor_util::formatting::pluralize;

const KEPT_JOURNAL_WARNING: &str = "the sessions that expired in the last outage were not searched, and return if the clocks turn \
    out to be ahead. Run this again if you set the clocks back";

/// Lists, shows and ends SSO sessions.
#[derive(Debug, Args)]
#[command(after_help = "Sessions are identified by a handle. Ticket ids are never shown.")]
pub(super) struct SessionsArgs {
    #[command(subcommand)]
    command: SessionsCommand,
}

#[derive(Debug, Subcommand)]
enum SessionsCommand {
    /// Lists the SSO sessions of the whole cluster, most recently used first.
    #[command(after_help = "Examples:\n  castor sessions list --user jane\n  \
        castor sessions list --older-than 2h --json\n  \
        castor sessions list --service https://reports.example.org/ --address 192.0.2.7")]
    List {
        #[command(flatten)]
        filter: SessionFilterArgs<String>,
        /// Maximum number of results, up to 10000.
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Shows one session and its visited services.
    #[command(
        after_help = "Examples:\n  castor sessions show 6f2d0c9a41b7e85d3c10\n  \
        castor sessions show 6f2d0c9a41b7e85d3c10 --json"
    )]
    Show {
        /// Session handle, as shown by `castor sessions list`.
        handle: String,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Ends sessions and revokes all their tickets, on every node.
    #[command(
        after_help = "Examples:\n  castor sessions end 6f2d0c9a41b7e85d3c10\n  \
        castor sessions end --user jane\n  \
        castor sessions end --older-than 7d --json"
    )]
    End {
        /// Handle of one session, as shown by `castor sessions list`.
        #[arg(conflicts_with_all = ["user", "service", "address", "older_than"])]
        handle: Option<Selector>,
        #[command(flatten)]
        filter: SessionFilterArgs<Selector>,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

/// The type of a filter's value: [`String`] in a search, and [`Selector`] in a command that changes
/// what it selects.
pub(super) trait FilterText:
    FromStr<Err: Error + Send + Sync + 'static> + Into<String> + Clone + Send + Sync + 'static
{
}

impl FilterText for String {}

impl FilterText for Selector {}

/// Session filters. A session must match all of them.
#[derive(Clone, Debug, Args)]
struct SessionFilterArgs<T: FilterText> {
    /// User name.
    #[arg(long)]
    user: Option<T>,
    /// Part of the URL of a visited service.
    #[arg(long)]
    service: Option<T>,
    /// IP address of the browser at login.
    #[arg(long)]
    address: Option<T>,
    /// Minimum time since login: seconds, or a duration such as 90m, 2h or 7d.
    #[arg(long, value_name = "AGE", value_parser = parse_age_secs)]
    older_than: Option<u64>,
}

/// Parses a number of seconds, or a duration in configuration syntax.
pub(super) fn parse_age_secs(text: &str) -> anyhow::Result<u64> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }
    let value = toml::Value::String(text.to_owned());
    let age = ConfigDuration::from_toml(&value, Path::new(""));
    age.map(|age| age.as_secs())
        .map_err(|_| anyhow!("expected seconds, or a duration such as 90m, 2h or 7d"))
}

impl<T: FilterText> SessionFilterArgs<T> {
    fn query_pairs(&self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("user", self.user.clone().map(Into::into)),
            ("service", self.service.clone().map(Into::into)),
            ("address", self.address.clone().map(Into::into)),
            ("older_than", self.older_than.map(|age| age.to_string())),
        ]
    }
}

pub(super) fn run(args: &SessionsArgs) -> CommandResult {
    match &args.command {
        SessionsCommand::List {
            filter,
            limit,
            node,
            json,
        } => {
            let mut pairs = filter.query_pairs();
            pairs.push(("limit", Some(limit.to_string())));
            let path = format!("/admin/v1/sessions?{}", encode_form(&pairs));
            let response = AdminClient::new(node)?.get(&path)?;
            if *json {
                print_json(&response)
            } else {
                print_list(&parse_response(&response)?)
            }
        }
        SessionsCommand::Show { handle, node, json } => {
            let handle = encode_form(&[("", Some(handle.clone()))]);
            let path = format!("/admin/v1/sessions/{}", handle.trim_start_matches('='));
            let response = AdminClient::new(node)?.get(&path)?;
            if *json {
                print_json(&response)
            } else {
                print(&render_session(&response))
            }
        }
        SessionsCommand::End {
            handle,
            filter,
            node,
            json,
        } => end_sessions(handle.as_ref(), filter, node, *json),
    }
}

const COLUMNS: [Column<SessionInfo>; 6] = [
    ("HANDLE", |session| cell(&session.handle)),
    ("USER", |session| cell(&session.user)),
    ("ADDRESS", |session| match &session.offline {
        // An offline session belongs to a service, and has no browser address.
        Some(client) => cell(format!("service {client}")),
        None => cell(&session.address),
    }),
    ("LOGGED IN", |session| cell(&session.authenticated)),
    ("LAST USED", |session| cell(&session.last_used)),
    ("SERVICES", |session| cell(session.services)),
];

fn print_list(listing: &SessionList) -> CommandResult {
    let mut columns = COLUMNS.to_vec();
    if listing
        .sessions
        .iter()
        .any(|session| session.provider.is_some())
    {
        columns.push(("PROVIDER", |session| cell(&session.provider)));
    }
    print(&table::render(&columns, &listing.sessions))?;
    if listing.sessions.is_empty() {
        print_stderr("no session matches");
    }
    if listing.more {
        print_stderr("there are more; narrow the search or raise --limit");
    }
    Ok(())
}

/// Renders all fields generically, so that it works with any release of the node.
fn render_session(session: &Value) -> String {
    let mut out = String::new();
    for (name, value) in session.as_object().into_iter().flatten() {
        let text = match value.as_array() {
            Some(items) => items.iter().map(format_item).collect(),
            None => format!(" {}", sanitize(&cell(value))),
        };
        out.push_str(&format!("{name}:{text}\n"));
    }
    out
}

fn format_item(value: &Value) -> String {
    match parse_response(value) {
        Ok(VisitedServiceInfo { url, last_ticket }) => {
            format!("\n  {} ({last_ticket})", sanitize(&url))
        }
        Err(_) => format!(" {}", sanitize(&cell(value))),
    }
}

/// Says what becomes of the sessions that the node does not have.
fn describe_unreached(nodes: &str, revocation_confirmed: Option<bool>) -> Option<String> {
    match revocation_confirmed {
        Some(true) => None,
        Some(false) if nodes.is_empty() => Some(
            "not every node has confirmed the revocation; see castor status, and run this again"
                .to_owned(),
        ),
        Some(false) => Some(format!(
            "not reached: {nodes}. The sessions there end as soon as the nodes reconnect; to end \
             them now, run this there too"
        )),
        None if nodes.is_empty() => None,
        None => Some(format!(
            "not reached: {nodes}. Sessions that began there meanwhile have not ended: run this \
             there, or again later"
        )),
    }
}

fn end_sessions(
    handle: Option<&Selector>,
    filter: &SessionFilterArgs<Selector>,
    node: &NodeArgs,
    json: bool,
) -> CommandResult {
    let mut pairs = filter.query_pairs();
    pairs.push(("handle", handle.map(Selector::to_string)));
    if pairs.iter().all(|(_, value)| value.is_none()) {
        return Err(CommandError::Usage(
            "no sessions selected; pass a handle, --user, --service, --address or --older-than"
                .to_owned(),
        ));
    }
    let client = AdminClient::new(node)?;
    // Each request ends at most one page of sessions, so repeat until none are left.
    pairs.push(("limit", Some("1000".to_owned())));
    let (mut ended, mut unconfirmed) = (0, 0);
    let last = loop {
        let response = client.post("/admin/v1/sessions/end", encode_form(&pairs))?;
        let batch: SessionsEnded = parse_response(&response)?;
        ended += batch.ended;
        unconfirmed += batch.unconfirmed;
        if !batch.more || batch.ended == 0 {
            break batch;
        }
    };
    let status: NodeStatus = parse_response(&client.get("/admin/v1/status")?)?;
    let unreachable = status.unreachable_peers();
    if json {
        print_json(&serde_json::json!({
            "ended": ended,
            "unconfirmed": unconfirmed,
            "revocation_confirmed": last.revocation_confirmed,
            "missing": unreachable,
        }))?;
    } else {
        print(&format!(
            "{} ended\n",
            pluralize(ended, "session", "sessions")
        ))?;
    }
    if unconfirmed > 0 {
        print_stderr(&format!(
            "not every node has confirmed {unconfirmed} of them; they end on the other nodes as \
             soon as those can be reached"
        ));
    }
    if let Some(warning) = describe_unreached(&unreachable.join(", "), last.revocation_confirmed) {
        print_stderr(&sanitize(&warning));
    }
    if last.may_be_in_journal {
        print_stderr(KEPT_JOURNAL_WARNING);
    }

    let pending = status.journal.and_then(|journal| journal.pending);
    let covers_pending =
        last.revocation_confirmed.is_some() && pending.is_some_and(|pending| pending.tickets > 0);
    if covers_pending {
        print_stderr("this also applies to the sessions that are set aside, which are not counted");
    }

    if ended > 0 || covers_pending {
        return Ok(());
    }
    report_no_match(handle, filter, &last, json)
}

fn report_no_match(
    handle: Option<&Selector>,
    filter: &SessionFilterArgs<Selector>,
    last: &SessionsEnded,
    json: bool,
) -> CommandResult {
    match (handle, &filter.user) {
        (Some(_), _) => Err(anyhow!("no session has this handle").into()),
        // Scripts can read the count from the JSON.
        (None, Some(_)) if json => Ok(()),
        (None, Some(user)) => {
            let user = sanitize(user);
            // Not an error, because scripts end the sessions of deprovisioned users.
            print_stderr(&match last.user_exists {
                Some(false) => format!(
                    "{user} is not logged in, and was not found in any account source; check the \
                     spelling"
                ),
                _ => format!("{user} has no such session"),
            });
            Ok(())
        }
        (None, None) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_accepts_seconds_or_duration() {
        for (text, seconds) in [("0", 0), ("7200", 7_200), ("90m", 5_400), ("7d", 604_800)] {
            assert_eq!(parse_age_secs(text).unwrap(), seconds, "{text}");
        }
        for text in ["", "-1", "2 weeks", "1.5h"] {
            assert!(
                parse_age_secs(text)
                    .unwrap_err()
                    .to_string()
                    .contains("90m"),
                "{text}"
            );
        }
    }

    #[test]
    fn session_details_escape_control_characters() {
        let session = serde_json::json!({
            "user": "a\nb",
            "services": [{ "url": "c\u{1b}", "last_ticket": "now" }],
            "attributes": ["d\r"],
        });
        assert_eq!(
            render_session(&session),
            "user: a\\nb\nservices:\n  c\\u{1b} (now)\nattributes: d\\r\n"
        );
    }
}
