//! Prints the result for each property, for people and for scripts.
//!
//! Decisions for the operator come first; properties that need the same decision are listed
//! together.

use serde_json::{Value, json};

use super::super::table::{harmless, table};
use super::judge::{Import, Outcome, Verdict};
use super::rules;
use castor_util::words::count_of;

/// Longest name and note shown in the table, in characters.
const NAME_SHOWN: usize = 120;
const NOTE_SHOWN: usize = 900;

/// Properties that need the same decision.
struct Decision<'a> {
    note: &'a str,
    outcomes: Vec<&'a Outcome>,
}

fn decisions(import: &Import) -> Vec<Decision<'_>> {
    let mut decisions: Vec<Decision<'_>> = Vec::new();
    for outcome in import.open() {
        // Among unknown properties, each kind is a decision of its own.
        let same = |decision: &&mut Decision<'_>| {
            decision.note == outcome.note
                && (outcome.is_known()
                    || decision
                        .outcomes
                        .iter()
                        .all(|o| rules::kind(&o.name) == rules::kind(&outcome.name)))
        };
        match decisions.iter_mut().find(same) {
            Some(decision) => decision.outcomes.push(outcome),
            None => decisions.push(Decision {
                note: &outcome.note,
                outcomes: vec![outcome],
            }),
        }
    }
    decisions
}

impl Decision<'_> {
    /// `12-24, 31`.
    fn lines(&self) -> String {
        let mut ranges: Vec<(usize, usize)> = Vec::new();
        for line in self.outcomes.iter().map(|outcome| outcome.line) {
            match ranges.last_mut() {
                Some((_, last)) if line == *last + 1 => *last = line,
                _ => ranges.push((line, line)),
            }
        }
        let shown = ranges.iter().map(|(first, last)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        });
        shown.collect::<Vec<_>>().join(", ")
    }

    /// Their names; the properties of one kind share one name.
    fn names(&self) -> String {
        let mut kinds: Vec<(String, Vec<&str>)> = Vec::new();
        for outcome in &self.outcomes {
            let kind = rules::kind(&outcome.name);
            match kinds.iter_mut().find(|(other, _)| *other == kind) {
                Some((_, names)) => names.push(&outcome.name),
                None => kinds.push((kind, vec![&outcome.name])),
            }
        }
        let shown = kinds.iter().map(|(kind, names)| match names.as_slice() {
            [name] => (*name).to_owned(),
            names => format!("{kind} ({})", names.len()),
        });
        shown.collect::<Vec<_>>().join(", ")
    }
}

pub(super) fn verdict(outcome: &Outcome) -> &'static str {
    match outcome.verdict {
        Verdict::Mapped(_) => "mapped",
        Verdict::ToCheck(_) => "to check",
        Verdict::Anyway => "default anyway",
        Verdict::Overridden => "overridden",
        Verdict::NotSupported { .. } => "not supported",
    }
}

fn shown(text: &str, chars: usize) -> String {
    let text: String = text.chars().take(chars).collect();
    harmless(&text)
}

fn counted(decisions: usize) -> String {
    let count = count_of(decisions, "item needs", "items need");
    format!("{count} your attention")
}

/// How many decisions there are, in the words of the table; `None` if there is none.
pub(super) fn open_decisions(import: &Import) -> Option<String> {
    let count = decisions(import).len();
    (count > 0).then(|| counted(count))
}

pub(super) fn as_text(import: &Import) -> String {
    let (decisions, mut text) = (decisions(import), String::new());
    if !decisions.is_empty() {
        let mut rows = vec![
            ["LINES", "PROPERTY", "WHAT TO DO OR TO CHECK"]
                .map(str::to_owned)
                .to_vec(),
        ];
        rows.extend(decisions.iter().map(|decision| {
            vec![
                shown(&decision.lines(), NAME_SHOWN),
                shown(&decision.names(), NAME_SHOWN),
                shown(decision.note, NOTE_SHOWN),
            ]
        }));
        text = format!("{}:\n\n{}", counted(decisions.len()), table(&rows));
        for commands in &import.commands {
            text.push_str(&format!(
                "\nRun in bash, on the server with Apereo CAS:\n\n{commands}"
            ));
        }
        if import.outcomes.iter().all(Outcome::matters) {
            return text;
        }
        text.push_str("\nEverything else:\n\n");
    }
    let mut rows = vec![
        ["LINE", "PROPERTY", "VERDICT", "NOTE"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for outcome in import.outcomes.iter().filter(|outcome| !outcome.matters()) {
        rows.push(vec![
            outcome.line.to_string(),
            shown(&outcome.name, NAME_SHOWN),
            verdict(outcome).to_owned(),
            shown(&outcome.note, NOTE_SHOWN),
        ]);
    }
    text.push_str(&table(&rows));
    text
}

pub(super) fn as_json(import: &Import, toml: &str) -> Value {
    let outcomes = import.outcomes.iter().map(|outcome| {
        let keys = match &outcome.verdict {
            Verdict::Mapped(keys) | Verdict::ToCheck(keys) => {
                keys.iter().map(|(key, _)| *key).collect()
            }
            Verdict::Anyway | Verdict::Overridden | Verdict::NotSupported { .. } => Vec::new(),
        };
        json!({
            "line": outcome.line,
            "property": outcome.name,
            "verdict": verdict(outcome),
            "security": outcome.matters(),
            "keys": keys,
            "note": outcome.note,
        })
    });
    let decisions = decisions(import).into_iter().map(|decision| {
        let lines: Vec<usize> = decision
            .outcomes
            .iter()
            .map(|outcome| outcome.line)
            .collect();
        json!({"lines": lines, "note": decision.note})
    });
    json!({
        "toml": toml,
        "properties": outcomes.collect::<Vec<_>>(),
        "decisions": decisions.collect::<Vec<_>>(),
        "commands": import.commands,
        "not_supported_security": import.security_relevant(),
    })
}
