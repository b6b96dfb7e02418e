//! `castor factors list|show|reset|pass|tokens|import`.

mod exported;
mod import;
mod people;
mod tokens;

use clap::{Args, Subcommand};
use serde_json::Value;

use super::client::{Client, NodeArgs, encode, read_answer};
use super::table::{self, Column, cell, harmless, moment};
use super::{Done, Failure, print, print_json, say};
use castor_api::factors::{DayPass, Doubt, Lent, Pass, People, Person, Reset, Thing, Waits};
use castor_util::words::count_of;

/// Manages MFA: shows users' second factors, and helps users who have lost theirs.
#[derive(Debug, Args)]
#[command(
    after_help = "You can run these commands on any node; they apply to the whole cluster. \
    They never show a secret."
)]
pub(super) struct FactorsArgs {
    #[command(subcommand)]
    command: FactorsCommand,
}

#[derive(Debug, Subcommand)]
enum FactorsCommand {
    /// Lists users and their second factors, sorted by name.
    #[command(
        after_help = "Examples:\n  castor factors list\n  castor factors list --limit 100000 --json"
    )]
    List {
        /// Maximum number of users.
        #[arg(long, default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Shows the second factors of one user.
    #[command(
        after_help = "Examples:\n  castor factors show jane\n  castor factors show jane --json"
    )]
    Show {
        /// User name.
        name: String,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Resets a user's MFA: removes all second factors and trusted browsers, ends the user's
    /// sessions, and prints a bypass code for enrolling a new factor.
    ///
    /// The user must log in within 15 minutes, enter the bypass code instead of a one-time code,
    /// and enroll a new factor. A reset does not exempt the user from MFA. Verify the caller's
    /// identity first.
    ///
    /// With factors.reset_needs_two, nothing happens until a second operator, with a different
    /// account on the host or in the console, requests the same reset within a day.
    #[command(after_help = "Examples:\n  castor factors reset jane")]
    Reset {
        /// User name.
        name: String,
        /// Issues a bypass code even if the user has no second factor or is unknown to Castor.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Issues a bypass code that replaces a user's second factor for 12 hours, for example when the
    /// phone was left at home.
    ///
    /// No factor is removed. The user enters the password, and then the bypass code instead of a
    /// one-time code. It can be reused until it expires, but it does not allow changes to second
    /// factors. Verify the caller's identity first.
    ///
    /// With factors.reset_needs_two, a second operator must make the same request within a day.
    #[command(
        after_help = "Examples:\n  castor factors pass jane\n  castor factors pass jane --end"
    )]
    Pass {
        /// User name.
        name: String,
        /// Revokes the user's bypass code and ends the sessions that were started with it.
        #[arg(long)]
        end: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    Tokens(tokens::TokensArgs),
    Import(import::ImportArgs),
    Move(people::MoveArgs),
    Clean(people::CleanArgs),
    Rebind(people::RebindArgs),
    WithoutQuorum(crate::outage::WithoutQuorumArgs),
}

pub(super) fn run(args: &FactorsArgs) -> Done {
    match &args.command {
        FactorsCommand::List { limit, node, json } => {
            let answer = ask(node, &[("limit", Some(limit.to_string()))])?;
            match json {
                true => print_json(&answer),
                false => list(&read_answer(&answer)?),
            }
        }
        FactorsCommand::Show { name, node, json } => {
            let answer = ask(node, &[("user", Some(name.clone()))])?;
            let found: People<Value> = read_answer(&answer)?;
            let person = found.people.first().unwrap_or(&Value::Null);
            match json {
                true => print_json(person),
                false => print(&as_text(&read_answer(person)?)),
            }
        }
        FactorsCommand::WithoutQuorum(args) => crate::outage::without_quorum(args),
        FactorsCommand::Reset {
            name,
            force,
            node,
            json,
        } => reset((name, *force), node, *json),
        FactorsCommand::Pass {
            name,
            end,
            node,
            json,
        } => pass((name, *end), node, *json),
        FactorsCommand::Tokens(args) => tokens::run(args),
        FactorsCommand::Import(args) => import::run(args),
        FactorsCommand::Move(args) => people::relocate(args),
        FactorsCommand::Clean(args) => people::clean(args),
        FactorsCommand::Rebind(args) => people::rebind(args),
    }
}

fn ask(node: &NodeArgs, which: &[(&str, Option<String>)]) -> Result<Value, Failure> {
    let path = format!("/admin/v1/factors?{}", encode(which));
    Ok(Client::new(node)?.get(&path)?)
}

const COLUMNS: [Column<Person>; 6] = [
    ("USER", |one| harmless(&one.user)),
    ("APPS", |one| factors(&one.apps, "-")),
    ("KEYS", |one| factors(&one.keys, "-")),
    ("CODES", |one| cell(one.recovery_codes)),
    ("BROWSERS", |one| cell(one.remembered_browsers)),
    ("NOTE", |one| notes(one).join("; ")),
];

fn list(found: &People) -> Done {
    print(&table::of(&COLUMNS, &found.people))?;
    if found.total > found.people.len() {
        say(&format!("{} users in total; raise --limit", found.total));
    }
    if found.unreadable > 0 {
        say(&format!(
            "{} records cannot be decrypted: castor status shows which keys this node lacks",
            found.unreadable
        ));
    }
    Ok(())
}

/// The apps or keys of a person. `none` stands for a person without.
fn factors(all: &[Thing], none: &str) -> String {
    let since = |one: &Thing| one.since.chars().take(10).collect::<String>();
    let kind = |one: &Thing| if one.passkey { "passkey, " } else { "" };
    let all: Vec<String> = all
        .iter()
        .map(|one| format!("{} ({}{})", harmless(&one.name), kind(one), since(one)))
        .collect();
    match all.as_slice() {
        [] => none.to_owned(),
        all => all.join(", "),
    }
}

/// What an operator should know about a person.
fn notes(person: &Person) -> Vec<String> {
    let mut notes = Vec::new();
    match person.known {
        Some(Some(false)) => notes.push(Doubt::Nobody.to_string()),
        Some(None) => notes.push(Doubt::Unknown.to_string()),
        Some(Some(true)) if person.apps.is_empty() && person.keys.is_empty() => {
            notes.push("known, without a second factor".to_owned());
        }
        _ => {}
    }
    if person.codes_off {
        notes.push("one-time codes are locked after too many failed attempts".to_owned());
    }
    if person.needs_pass {
        let name = harmless(&person.user);
        notes.push(format!(
            "needs a bypass code to enroll a new factor: castor factors reset {name}"
        ));
    } else if let Some(until) = &person.pass_until {
        let until = moment(until);
        notes.push(format!(
            "removed; the bypass code to enroll a new factor is valid until {until}"
        ));
    }
    if let Some(DayPass { until, uses, .. }) = &person.day_pass {
        let until = moment(until);
        notes.push(format!(
            "a one-day bypass code is valid until {until}, used {uses} times"
        ));
    }
    if let Some(by) = &person.reset_wanted_by {
        let by = harmless(by);
        notes.push(format!(
            "{by} has requested a reset, which a second operator must confirm"
        ));
    }
    notes
}

fn as_text(person: &Person) -> String {
    let mut out = format!("{}\n", harmless(&person.user));
    out.push_str(&format!("apps: {}\n", factors(&person.apps, "none")));
    out.push_str(&format!("keys: {}\n", factors(&person.keys, "none")));
    out.push_str(&format!("recovery codes: {}\n", person.recovery_codes));
    let browsers = person.remembered_browsers;
    out.push_str(&format!("remembered browsers: {browsers}\n"));
    for note in notes(person) {
        out.push_str(&format!("{note}\n"));
    }
    out
}

fn reset((name, force): (&str, bool), node: &NodeArgs, json: bool) -> Done {
    let force = force.then(|| "true".to_owned());
    let form = encode(&[("user", Some(name.to_owned())), ("force", force)]);
    let answer = Client::new(node)?.post("/admin/v1/factors/reset", form)?;
    if json {
        return print_json(&answer);
    }
    let Reset { waits, done, .. } = read_answer(&answer)?;
    let Some(done) = done else {
        return print(&waiting(waits));
    };
    let account = done.account.as_deref().map(harmless);
    let account = account.unwrap_or_else(|| "the page /account of Castor".to_owned());
    print(&given(
        &done.pass,
        &format!("opens {account}, and enters this bypass code after the password"),
    ))?;
    tell_of_left(done.sessions_left, name);
    Ok(())
}

fn pass((name, end): (&str, bool), node: &NodeArgs, json: bool) -> Done {
    let end = end.then(|| "true".to_owned());
    let form = encode(&[("user", Some(name.to_owned())), ("end", end)]);
    let answer = Client::new(node)?.post("/admin/v1/factors/pass", form)?;
    if json {
        return print_json(&answer);
    }
    let Lent {
        waits, pass, ended, ..
    } = read_answer(&answer)?;
    if let Some(done) = ended {
        print(&told_end(done.ended, done.sessions_ended))?;
        tell_of_left(done.sessions_left, name);
        return Ok(());
    }
    let Some(pass) = pass else {
        return print(&waiting(waits));
    };
    print(&given(
        &pass,
        "enters this bypass code after the password, as often as needed",
    ))
}

/// What became of a pass for a day. A node of the previous release says nothing about `sessions`.
fn told_end(was_there: bool, sessions: Option<usize>) -> String {
    let sessions = sessions.map(|count| count_of(count, "session", "sessions"));
    match (was_there, sessions) {
        (true, Some(sessions)) => format!("revoked; ended {sessions} that began with it\n"),
        (true, None) => "revoked\n".to_owned(),
        (false, Some(sessions)) => {
            format!("no bypass code to revoke; ended {sessions} that began with an earlier one\n")
        }
        (false, None) => "no bypass code to revoke\n".to_owned(),
    }
}

/// A pass in the first line, and what the person does with it.
fn given(given: &Pass, does: &str) -> String {
    let user = harmless(&given.user);
    format!(
        "{}\nvalid until {}, for {user}\n{user} {does}\n",
        given.pass,
        moment(&given.until),
    )
}

fn tell_of_left(sessions_left: bool, name: &str) {
    if sessions_left {
        say(&format!(
            "not all sessions have ended: run castor sessions end --user {}",
            harmless(name)
        ));
    }
}

fn waiting(waits: Option<Waits>) -> String {
    let by = waits.map_or_else(|| "-".to_owned(), |waits| harmless(&waits.wanted_by));
    format!(
        "nothing has changed yet: {by} has requested it, and a second operator must do the same \
         within a day, here or in the console\n"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_repeated_end_tells_of_the_sessions_that_it_has_ended() {
        for (was_there, sessions, says) in [
            (true, Some(1), "revoked; ended 1 session that"),
            (
                false,
                Some(2),
                "no bypass code to revoke; ended 2 sessions that",
            ),
            (true, None, "revoked\n"),
            (false, None, "no bypass code to revoke\n"),
        ] {
            let text = told_end(was_there, sessions);
            assert!(text.starts_with(says), "{text}");
        }
    }

    #[test]
    fn a_name_without_factors_may_be_nobodys() {
        let nobody = json!({ "user": "jnae", "apps": [], "keys": [] });
        let text = |person: &Value| as_text(&read_answer(person).unwrap());
        let with = |member: &str, value: Value| {
            let mut person = nobody.clone();
            person[member] = value;
            text(&person)
        };
        for (known, says) in [
            (json!(true), "known, without a second factor"),
            (json!(false), "no such user"),
            (Value::Null, "not every directory"),
        ] {
            let text = with("known", known);
            assert!(text.contains(says), "{text}");
        }
        // An older node does not say it.
        assert_eq!(text(&nobody).lines().count(), 5);
        let pass = with("needs_pass", json!(true));
        assert!(pass.contains("castor factors reset jnae"), "{pass}");
        let mut jane = json!({ "user": "jane", "known": true, "keys": [] });
        jane["apps"] = json!([{ "name": "Phone", "since": "2026-12-21T10:00:00Z" }]);
        assert_eq!(text(&jane).lines().count(), 5);
    }
}
