//! `castor config confirm`: what is missing from users files and folders of definitions was removed on purpose.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;

use anyhow::anyhow;
use clap::Args;
use serde_json::json;

use super::client::{Client, NodeArgs, read_answer};
use super::replacing;
use super::table::harmless;
use super::{Done, Failure, print, print_json, say};
use castor_api::missing::{DEFINITIONS, Everywhere, Missing, OfNode, PEOPLE};

/// Confirms that users or service definitions missing from their files were removed on purpose.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor config confirm\n  castor config confirm --people\n  castor config confirm --yes --json\n\n\
    If many users disappear from the users file at once, or many service definitions from \
    services.folder, the nodes assume that the file or directory is damaged. Sessions continue, \
    the last good definitions stay in effect, and castor status reports the problem. This \
    command shows what is missing and asks for confirmation, separately for users and for \
    definitions. It then ends the sessions of those users, or drops those definitions, on all \
    nodes where the same entries are missing."
)]
pub(super) struct ConfirmArgs {
    /// Confirms only the users missing from the users file.
    #[arg(long, conflicts_with = "definitions")]
    people: bool,
    /// Confirms only the service definitions missing from services.folder.
    #[arg(long)]
    definitions: bool,
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

fn line(missing: &Missing) -> String {
    let Missing {
        what,
        place,
        missing,
        of,
        names,
        ..
    } = missing;
    let more = missing.saturating_sub(names.len());
    let more = if more > 0 {
        format!(" and {more} more")
    } else {
        String::new()
    };
    let names = names.join(", ");
    harmless(&format!(
        "{missing} of {of} {what} are missing from {place}: {names}{more}"
    ))
}

fn tell_silent(found: &Everywhere) {
    for node in &found.silent_nodes {
        say(&format!(
            "{node} does not answer: run the command again when it does"
        ));
    }
}

impl ConfirmArgs {
    /// Whether the command is about `people` or `definitions`.
    fn is_about(&self, what: &str) -> bool {
        match (self.people, self.definitions) {
            (true, _) => what == PEOPLE,
            (_, true) => what == DEFINITIONS,
            _ => true,
        }
    }
}

/// What is missing, a line for each list of entries, by `people` and `definitions`.
fn lines_of(nodes: &[OfNode], args: &ConfirmArgs) -> BTreeMap<String, Vec<String>> {
    // Most nodes have the same files.
    let mut lines: BTreeMap<(&str, String), Vec<&str>> = BTreeMap::new();
    for told in nodes {
        for one in told.missing.iter().filter(|one| args.is_about(&one.what)) {
            let found = lines.entry((&one.what, line(one))).or_default();
            found.push(&told.node);
        }
    }
    let mut by_what: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for ((what, line), nodes) in lines {
        let line = format!("{}: {line}", nodes.join(", "));
        by_what.entry(what.to_owned()).or_default().push(line);
    }
    by_what
}

/// Asks for one kind after the other, and returns those that were confirmed.
fn confirmed(
    lines: &BTreeMap<String, Vec<String>>,
    args: &ConfirmArgs,
) -> Result<Vec<String>, Failure> {
    if !std::io::stdin().is_terminal() {
        // All of it belongs into the one answer.
        replacing::confirm(
            &lines.values().flatten().cloned().collect::<Vec<_>>(),
            args.yes,
        )?;
        return Ok(lines.keys().cloned().collect());
    }
    let mut confirmed = Vec::new();
    for (what, lines) in lines {
        if replacing::ask(lines, args.yes)? {
            confirmed.push(what.clone());
        }
    }
    match confirmed.is_empty() {
        true => Err(anyhow!("nothing was changed").into()),
        false => Ok(confirmed),
    }
}

pub(super) fn run(args: &ConfirmArgs) -> Done {
    let client = Client::new(&args.node)?;
    let answer = client.get("/admin/v1/missing")?;
    let found: Everywhere = read_answer(&answer)?;
    let lines = lines_of(&found.nodes, args);
    if lines.is_empty() {
        tell_silent(&found);
        return match (args.json, args.people, args.definitions) {
            (true, ..) => print_json(&answer),
            (_, true, _) => print("no users are missing\n"),
            (_, _, true) => print("no definitions are missing\n"),
            _ => print("nothing is missing\n"),
        };
    }
    let confirmed = confirmed(&lines, args)?;
    let all = found.nodes.iter().flat_map(|told| &told.missing);
    let marks: BTreeMap<&str, String> = all
        .filter(|one| confirmed.contains(&one.what))
        .map(|one| (one.mark.as_str(), format!("{} {}", one.missing, one.what)))
        .collect();
    let says: Vec<&str> = marks.values().map(String::as_str).collect();
    let seen = json!({ "marks": marks.keys().collect::<Vec<_>>(), "says": says.join(", ") });
    let answer = client.send_json("/admin/v1/missing/confirm", &seen)?;
    if args.json {
        print_json(&answer)?;
    }
    let told: Everywhere = read_answer(&answer)?;
    tell_silent(&told);
    let done = told.nodes.iter().filter(|told| told.confirmed);
    let done: Vec<&str> = done.map(|told| told.node.as_str()).collect();
    if done.is_empty() {
        return Err(anyhow!(
            "the missing entries have changed in the meantime: run the command again"
        )
        .into());
    }
    if args.json {
        return Ok(());
    }
    print(&format!("confirmed on {}\n", done.join(", ")))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Command {
        #[command(flatten)]
        args: ConfirmArgs,
    }

    #[test]
    fn people_and_definitions_are_confirmed_by_themselves() {
        let missing = |what: &str| Missing {
            what: what.to_owned(),
            missing: 7,
            of: 9,
            names: vec!["a".to_owned()],
            ..Missing::default()
        };
        let nodes = ["cas1", "cas2"].map(|node| OfNode {
            node: node.to_owned(),
            confirmed: false,
            missing: vec![missing(PEOPLE), missing(DEFINITIONS)],
        });
        for (options, about) in [
            (vec![], vec![DEFINITIONS, PEOPLE]),
            (vec!["--people"], vec![PEOPLE]),
            (vec!["--definitions"], vec![DEFINITIONS]),
        ] {
            let options = ["confirm", "--yes"].into_iter().chain(options);
            let args = Command::try_parse_from(options).unwrap().args;
            let lines = lines_of(&nodes, &args);
            assert_eq!(lines.keys().collect::<Vec<_>>(), about);
            assert!(lines.values().all(|lines| lines.len() == 1), "{lines:?}");
            assert!(lines[about[0]][0].starts_with("cas1, cas2: 7 of 9"));
            assert_eq!(confirmed(&lines, &args).unwrap(), about);
        }
    }
}
