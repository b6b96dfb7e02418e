//! Renders the import report as text or JSON.
//!
//! Decisions for the operator come first. Properties that need the same decision are listed
//! together.

use serde_json::{Value, json};

use super::super::table::{format_table, sanitize};
use super::convert::{ConfigImport, ImportStatus, PropertyOutcome, format_settings};
use super::rules;
use castor_util::formatting::pluralize;

const MAX_NAME_CHARS: usize = 120;
const MAX_NOTE_CHARS: usize = 900;

/// Properties that need the same decision.
struct PendingDecision<'a> {
    note: &'a str,
    outcomes: Vec<&'a PropertyOutcome>,
}

fn group_decisions(import: &ConfigImport) -> Vec<PendingDecision<'_>> {
    let mut decisions: Vec<PendingDecision<'_>> = Vec::new();
    for outcome in import.attention_items() {
        // Unknown properties are grouped only within one category.
        let is_same = |decision: &&mut PendingDecision<'_>| {
            decision.note == outcome.note
                && (outcome.is_known()
                    || decision
                        .outcomes
                        .iter()
                        .all(|o| rules::category(&o.name) == rules::category(&outcome.name)))
        };
        match decisions.iter_mut().find(is_same) {
            Some(decision) => decision.outcomes.push(outcome),
            None => decisions.push(PendingDecision {
                note: &outcome.note,
                outcomes: vec![outcome],
            }),
        }
    }
    decisions
}

impl PendingDecision<'_> {
    /// Formats the line numbers as ranges, such as `12-24, 31`.
    fn format_lines(&self) -> String {
        let mut ranges: Vec<(usize, usize)> = Vec::new();
        for line in self.outcomes.iter().map(|outcome| outcome.line) {
            match ranges.last_mut() {
                Some((_, last)) if line == *last + 1 => *last = line,
                _ => ranges.push((line, line)),
            }
        }
        let labels = ranges.iter().map(|(first, last)| {
            if first == last {
                first.to_string()
            } else {
                format!("{first}-{last}")
            }
        });
        labels.collect::<Vec<_>>().join(", ")
    }

    /// Lists the property names. Several in the same category are shown as the category and a
    /// count.
    fn format_names(&self) -> String {
        let mut categories: Vec<(String, Vec<&str>)> = Vec::new();
        for outcome in &self.outcomes {
            let category = rules::category(&outcome.name);
            match categories.iter_mut().find(|(other, _)| *other == category) {
                Some((_, names)) => names.push(&outcome.name),
                None => categories.push((category, vec![&outcome.name])),
            }
        }
        let labels = categories
            .iter()
            .map(|(category, names)| match names.as_slice() {
                [name] => (*name).to_owned(),
                names => format!("{category} ({})", names.len()),
            });
        labels.collect::<Vec<_>>().join(", ")
    }
}

pub(super) fn status_label(outcome: &PropertyOutcome) -> &'static str {
    match outcome.status {
        ImportStatus::Mapped(_) => "mapped",
        ImportStatus::NeedsReview(_) => "to check",
        ImportStatus::Default => "default anyway",
        ImportStatus::NotNeeded => "not needed",
        ImportStatus::Overridden => "overridden",
        ImportStatus::NotSupported { .. } => "not supported",
    }
}

fn format_cell(text: &str, max_chars: usize) -> String {
    let text: String = text.chars().take(max_chars).collect();
    sanitize(&text)
}

fn format_attention_count(decisions: usize) -> String {
    let count = pluralize(decisions, "item needs", "items need");
    format!("{count} your attention")
}

/// Returns a sentence with the number of pending decisions, or `None` if there are none.
pub(super) fn attention_summary(import: &ConfigImport) -> Option<String> {
    let count = group_decisions(import).len();
    (count > 0).then(|| format_attention_count(count))
}

pub(super) fn render_text(import: &ConfigImport) -> String {
    render_properties(import) + &render_defaults(import)
}

fn render_properties(import: &ConfigImport) -> String {
    let (decisions, mut text) = (group_decisions(import), String::new());
    if !decisions.is_empty() {
        let mut rows = vec![
            ["LINES", "PROPERTY", "WHAT TO DO OR TO CHECK"]
                .map(str::to_owned)
                .to_vec(),
        ];
        rows.extend(decisions.iter().map(|decision| {
            vec![
                format_cell(&decision.format_lines(), MAX_NAME_CHARS),
                format_cell(&decision.format_names(), MAX_NAME_CHARS),
                format_cell(decision.note, MAX_NOTE_CHARS),
            ]
        }));
        text = format!(
            "{}:\n\n{}",
            format_attention_count(decisions.len()),
            format_table(&rows)
        );
        for commands in &import.commands {
            text.push_str(&format!(
                "\nRun in bash, on the server with Apereo CAS:\n\n{commands}"
            ));
        }
        if import.outcomes.iter().all(PropertyOutcome::needs_attention) {
            return text;
        }
        text.push_str("\nEverything else:\n\n");
    }
    let mut rows = vec![
        ["LINE", "PROPERTY", "RESULT", "NOTE"]
            .map(str::to_owned)
            .to_vec(),
    ];
    for outcome in import
        .outcomes
        .iter()
        .filter(|outcome| !outcome.needs_attention())
    {
        rows.push(vec![
            outcome.line.to_string(),
            format_cell(&outcome.name, MAX_NAME_CHARS),
            status_label(outcome).to_owned(),
            format_cell(&outcome.note, MAX_NOTE_CHARS),
        ]);
    }
    text.push_str(&format_table(&rows));
    text
}

fn render_defaults(import: &ConfigImport) -> String {
    if import.defaults.is_empty() {
        return String::new();
    }

    let mut rows = vec![["PROPERTY", "RESULT", "NOTE"].map(str::to_owned).to_vec()];
    rows.extend(import.defaults.iter().map(|default| {
        let settings = default.settings();
        let (result, note) = if settings.is_empty() {
            ("differs", default.note.to_owned())
        } else {
            (
                "mapped",
                format!("{}: {}", format_settings(&settings), default.note),
            )
        };
        vec![default.property.to_owned(), result.to_owned(), note]
    }));
    format!(
        "\nDefaults of Apereo CAS that the file relies on:\n\n{}",
        format_table(&rows)
    )
}

pub(super) fn render_json(import: &ConfigImport, toml: &str) -> Value {
    let outcomes = import.outcomes.iter().map(|outcome| {
        let keys = match &outcome.status {
            ImportStatus::Mapped(keys) | ImportStatus::NeedsReview(keys) => keys
                .iter()
                .map(|(key, _)| castor_config::stored_key(key))
                .collect(),
            ImportStatus::Default
            | ImportStatus::NotNeeded
            | ImportStatus::Overridden
            | ImportStatus::NotSupported { .. } => Vec::new(),
        };
        json!({
            "line": outcome.line,
            "property": outcome.name,
            "verdict": status_label(outcome),
            "security": outcome.needs_attention(),
            "keys": keys,
            "note": outcome.note,
        })
    });
    let decisions = group_decisions(import).into_iter().map(|decision| {
        let lines: Vec<usize> = decision
            .outcomes
            .iter()
            .map(|outcome| outcome.line)
            .collect();
        json!({"lines": lines, "note": decision.note})
    });
    let defaults = import.defaults.iter().map(|default| {
        let settings = default.settings().into_iter();
        let keys: Vec<&str> = settings
            .map(|(key, _)| castor_config::stored_key(key))
            .collect();
        json!({"property": default.property, "keys": keys, "note": default.note})
    });

    json!({
        "toml": toml,
        "properties": outcomes.collect::<Vec<_>>(),
        "decisions": decisions.collect::<Vec<_>>(),
        "defaults": defaults.collect::<Vec<_>>(),
        "commands": import.commands,
        "not_supported_security": import.attention_count(),
    })
}
