//! `castor sessions list|show|end`.

use std::path::Path;

use clap::{Args, Subcommand};
use serde_json::Value;

use super::client::{Client, NodeArgs, encode, read_answer};
use super::table::{self, Column, cell, harmless};
use super::{Done, Failure, print, print_json, say};
use castor_api::sessions::{Ended, Session, Sessions, Visited};
use castor_api::status::Status;
use castor_config::Period;
use castor_config::value::Value as _;
use castor_util::words::count_of;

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
        which: FilterArgs,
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
        handle: Option<String>,
        #[command(flatten)]
        which: FilterArgs,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
}

/// Session filters. A session must match all of them.
#[derive(Clone, Debug, Args)]
struct FilterArgs {
    /// User name.
    #[arg(long)]
    user: Option<String>,
    /// Part of the URL of a visited service.
    #[arg(long)]
    service: Option<String>,
    /// IP address of the browser at login.
    #[arg(long)]
    address: Option<String>,
    /// Minimum time since login: seconds, or a duration such as 90m, 2h or 7d.
    #[arg(long, value_name = "AGE", value_parser = age)]
    older_than: Option<u64>,
}

/// Seconds, or a duration as in the configuration.
pub(super) fn age(text: &str) -> Result<u64, String> {
    if let Ok(seconds) = text.parse() {
        return Ok(seconds);
    }
    let value = toml::Value::String(text.to_owned());
    let age = Period::from_toml(&value, Path::new(""));
    age.map(|age| age.as_secs())
        .map_err(|_| "expected seconds, or a duration such as 90m, 2h or 7d".to_owned())
}

impl FilterArgs {
    fn pairs(&self) -> Vec<(&'static str, Option<String>)> {
        vec![
            ("user", self.user.clone()),
            ("service", self.service.clone()),
            ("address", self.address.clone()),
            ("older_than", self.older_than.map(|age| age.to_string())),
        ]
    }
}

pub(super) fn run(args: &SessionsArgs) -> Done {
    match &args.command {
        SessionsCommand::List {
            which,
            limit,
            node,
            json,
        } => {
            let mut pairs = which.pairs();
            pairs.push(("limit", Some(limit.to_string())));
            let path = format!("/admin/v1/sessions?{}", encode(&pairs));
            let answer = Client::new(node)?.get(&path)?;
            match json {
                true => print_json(&answer),
                false => list(&read_answer(&answer)?),
            }
        }
        SessionsCommand::Show { handle, node, json } => {
            let handle = encode(&[("", Some(handle.clone()))]);
            let path = format!("/admin/v1/sessions/{}", handle.trim_start_matches('='));
            let answer = Client::new(node)?.get(&path)?;
            if *json {
                print_json(&answer)
            } else {
                show(&answer)
            }
        }
        SessionsCommand::End {
            handle,
            which,
            node,
            json,
        } => end(handle.as_ref(), which, node, *json),
    }
}

const COLUMNS: [Column<Session>; 6] = [
    ("HANDLE", |one| cell(&one.handle)),
    ("USER", |one| cell(&one.user)),
    ("ADDRESS", |one| match &one.offline {
        // No browser has it.
        Some(application) => cell(format!("service {application}")),
        None => cell(&one.address),
    }),
    ("LOGGED IN", |one| cell(&one.authenticated)),
    ("LAST USED", |one| cell(&one.last_used)),
    ("SERVICES", |one| cell(one.services)),
];

fn list(found: &Sessions) -> Done {
    let mut columns = COLUMNS.to_vec();
    if found.sessions.iter().any(|one| one.provider.is_some()) {
        columns.push(("PROVIDER", |one| cell(&one.provider)));
    }
    print(&table::of(&columns, &found.sessions))?;
    if found.sessions.is_empty() {
        say("no session matches");
    }
    if found.more {
        say("there are more; narrow the search or raise --limit");
    }
    Ok(())
}

/// Everything that the node says, whatever its release.
fn show(session: &Value) -> Done {
    let mut out = String::new();
    for (name, value) in session.as_object().into_iter().flatten() {
        let shown = match value.as_array() {
            Some(items) => items.iter().map(item).collect(),
            None => format!(" {}", cell(value)),
        };
        out.push_str(&format!("{name}:{shown}\n"));
    }
    print(&out)
}

fn item(value: &Value) -> String {
    match read_answer(value) {
        Ok(Visited { url, last_ticket }) => format!("\n  {url} ({last_ticket})"),
        Err(_) => format!(" {}", cell(value)),
    }
}

fn end(handle: Option<&String>, which: &FilterArgs, node: &NodeArgs, json: bool) -> Done {
    let mut pairs = which.pairs();
    pairs.push(("handle", handle.cloned()));
    if pairs.iter().all(|(_, value)| value.is_none()) {
        return Err(Failure::Usage(
            "say which sessions to end: a handle, --user, --service, --address or --older-than"
                .to_owned(),
        ));
    }
    let client = Client::new(node)?;
    // One request ends as many sessions as one list shows; further requests end the rest.
    pairs.push(("limit", Some("1000".to_owned())));
    let (mut ended, mut unconfirmed) = (0, 0);
    let known = loop {
        let answer = client.post("/admin/v1/sessions/end", encode(&pairs))?;
        let some: Ended = read_answer(&answer)?;
        ended += some.ended;
        unconfirmed += some.unconfirmed;
        if !some.more || some.ended == 0 {
            break some.known;
        }
    };
    let status: Status = read_answer(&client.get("/admin/v1/status")?)?;
    let missing = status.missing();
    if json {
        print_json(
            &serde_json::json!({ "ended": ended, "unconfirmed": unconfirmed, "missing": missing }),
        )?;
    } else {
        print(&format!(
            "{} ended\n",
            count_of(ended, "session", "sessions")
        ))?;
    }
    if unconfirmed > 0 {
        say(&format!(
            "not every node has confirmed {unconfirmed} of them; they end on the other nodes as \
             soon as those can be reached"
        ));
    }
    if !missing.is_empty() {
        say(&harmless(&format!(
            "not reached: {}. Sessions that began there meanwhile have not ended: run this there, or again later",
            missing.join(", ")
        )));
    }
    match (handle, &which.user) {
        _ if ended > 0 => Ok(()),
        (Some(_), _) => Err(anyhow::anyhow!("no session has this handle").into()),
        // Scripts read the number.
        (None, Some(_)) if json => Ok(()),
        (None, Some(user)) => {
            let user = harmless(user);
            // No mistake: scripts end the sessions of people who have left.
            say(&match known {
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
    use super::age;

    #[test]
    fn an_age_is_seconds_or_a_duration() {
        for (text, seconds) in [("0", 0), ("7200", 7_200), ("90m", 5_400), ("7d", 604_800)] {
            assert_eq!(age(text), Ok(seconds), "{text}");
        }
        for text in ["", "-1", "2 weeks", "1.5h"] {
            assert!(age(text).unwrap_err().contains("90m"), "{text}");
        }
    }
}
