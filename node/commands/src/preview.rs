//! Previews changes to cluster documents, and asks for confirmation before one service definition
//! replaces a different one.

use std::io::{BufRead as _, IsTerminal as _, Read as _, Write as _};

use anyhow::anyhow;
use serde_json::{Value, json};

use super::table::{format_table, sanitize};
use super::{CommandError, print_stderr};
use castor_api::backup::PlannedChange;
use castor_cluster::documents::SERVICE;
use castor_services::definition::{DefinitionOutline, to_json_with_secrets};
use castor_services::json as source;

/// The status of a document that is skipped because it does not apply to this cluster.
pub(super) const SKIPPED: &str = "left out";
/// The status of a document that is skipped because this cluster has a newer one.
pub(super) const KEPT: &str = "kept";

const MAX_SUMMARY_CHARS: usize = 200;

/// A document that a command would change.
#[derive(Clone, Debug)]
pub(super) struct DocumentDiff {
    pub(super) kind: String,
    pub(super) key: String,
    /// The current content, or `None` for a new document.
    pub(super) before: Option<String>,
    /// The new content, or `None` for a deletion.
    pub(super) after: Option<String>,
    /// Set if the change will not be applied: [`SKIPPED`] or [`KEPT`].
    pub(super) skip_reason: Option<&'static str>,
}

/// The reasons for which an import needs confirmation.
#[derive(Debug, Default)]
pub(super) struct ImportWarnings {
    /// A line for each definition that a different one would replace.
    pub(super) replacements: Vec<String>,
    /// A line for each earlier change that would be undone.
    pub(super) reversals: Vec<String>,
}

impl ImportWarnings {
    pub(super) fn to_lines(&self) -> Vec<String> {
        let mut lines = [self.replacements.as_slice(), &self.reversals].concat();
        if !self.reversals.is_empty() {
            lines.push("to keep these changes, make them in your files too".to_owned());
        }
        lines
    }
}

impl DocumentDiff {
    pub(super) fn from_previews(
        previews: Vec<PlannedChange>,
        skip_reason: Option<&'static str>,
    ) -> Vec<Self> {
        let planned = previews.into_iter().map(|change| Self {
            kind: change.kind,
            key: change.key,
            before: change.before,
            after: change.after,
            skip_reason,
        });
        planned.collect()
    }

    pub(super) fn status_label(&self) -> &'static str {
        match (self.skip_reason, &self.before, &self.after) {
            (Some(reason), ..) => reason,
            (_, None, _) => "new",
            (_, _, None) => "deleted",
            _ if self.is_unchanged() => "same",
            _ => "changed",
        }
    }

    /// Service definitions are compared as parsed JSON, ignoring formatting.
    pub(super) fn is_unchanged(&self) -> bool {
        let normalize = |text: &Option<String>| {
            let parsed = source::parse(text.as_deref()?).ok();
            parsed
                .filter(|_| self.kind == SERVICE)
                .map(|node| to_json_with_secrets(&node))
        };
        let (before, after) = (normalize(&self.before), normalize(&self.after));
        self.before == self.after || before.is_some() && before == after
    }

    /// Returns the name and URL pattern of a service definition, or the content of any other
    /// document.
    fn summarize(&self, text: Option<&String>) -> Option<String> {
        let text = text?;
        let summary = match self.outline(text) {
            Some(DefinitionOutline { name, pattern, .. }) => {
                [name, pattern].map(Option::unwrap_or_default).join(", ")
            }
            None => text.clone(),
        };
        Some(sanitize(&summary).chars().take(MAX_SUMMARY_CHARS).collect())
    }

    /// Returns the name of a service, after the change unless that deletes it.
    pub(super) fn service_name(&self) -> Option<String> {
        self.outline(self.after.as_ref().or(self.before.as_ref())?)?
            .name
    }

    /// Returns whether an existing OIDC client gets other secrets.
    pub(super) fn changes_client_secret(&self) -> bool {
        let secrets = |text: &Option<String>| {
            let json = to_json_with_secrets(&source::parse(text.as_deref()?).ok()?);
            Some(["clientSecret", "clientSecrets"].map(|field| json.get(field).cloned()))
        };
        self.kind == SERVICE
            && secrets(&self.before)
                .zip(secrets(&self.after))
                .is_some_and(|(before, after)| before != after)
    }

    fn outline(&self, text: &str) -> Option<DefinitionOutline> {
        let parsed = source::parse(text).ok().filter(|_| self.kind == SERVICE);
        parsed.as_ref().map(DefinitionOutline::from_node)
    }

    /// Counts how many of a definition's name and URL pattern would change.
    fn identity_differences(&self) -> usize {
        let outline = |text: &Option<String>| self.outline(text.as_deref()?);
        let (Some(before), Some(after)) = (outline(&self.before), outline(&self.after)) else {
            return 0;
        };
        usize::from(before.name != after.name) + usize::from(before.pattern != after.pattern)
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "kind": self.kind,
            "key": self.key,
            "verdict": self.status_label(),
            "before": self.summarize(self.before.as_ref()),
            "after": self.summarize(self.after.as_ref()),
        })
    }
}

pub(super) fn render_table(planned: &[DocumentDiff]) -> String {
    let heading = ["ACTION", "ID", "CURRENT", "NEW"].map(str::to_owned);
    let mut rows = vec![heading.to_vec()];
    rows.extend(planned.iter().map(|change| {
        let summary = |text: &Option<String>| {
            change
                .summarize(text.as_ref())
                .unwrap_or_else(|| "-".to_owned())
        };
        let (before, after) = (summary(&change.before), summary(&change.after));
        vec![
            change.status_label().to_owned(),
            sanitize(castor_config::display_name(&change.key)),
            before,
            after,
        ]
    }));
    format_table(&rows)
}

/// Returns a line for each definition in which at least `min_differences` of name and URL pattern
/// would change.
pub(super) fn replacement_warnings(
    planned: &[DocumentDiff],
    min_differences: usize,
) -> Vec<String> {
    let replaced = planned
        .iter()
        .filter(|change| change.identity_differences() >= min_differences);
    let line = |change: &DocumentDiff| {
        let [before, after] = [&change.before, &change.after]
            .map(|text| change.summarize(text.as_ref()).unwrap_or_default());
        format!(
            "definition {} is {before}, and would become {after}",
            change.key
        )
    };
    replaced.map(line).collect()
}

/// Fails unless the operator confirms. Without a terminal, `--yes` is required.
pub(super) fn confirm(lines: &[String], yes: bool) -> Result<(), CommandError> {
    if prompt_yes_no(lines, yes)? {
        Ok(())
    } else {
        Err(anyhow!("nothing was changed").into())
    }
}

/// Like `confirm`, but with `--yes` it still prints the changes of others that are undone.
pub(super) fn confirm_import(warnings: &ImportWarnings, yes: bool) -> Result<(), CommandError> {
    if yes {
        print_stderr(&warnings.reversals.join("\n"));
    }
    confirm(&warnings.to_lines(), yes)
}

/// Like `confirm`, but returns false if the operator declines.
pub(super) fn prompt_yes_no(lines: &[String], yes: bool) -> Result<bool, CommandError> {
    if yes || lines.is_empty() {
        return Ok(true);
    }
    let lines = lines.join("\n");
    let stdin = std::io::stdin();
    if !stdin.is_terminal() {
        let message = "nothing was changed: confirmation needs a terminal; pass --yes to skip it";
        return Err(anyhow!("{lines}\n{message}").into());
    }
    print_stderr(&lines);
    let mut out = std::io::stderr();
    out.write_all(b"Continue? [y/N] ")
        .and_then(|()| out.flush())?;
    let mut answer = String::new();
    stdin.lock().take(100).read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reformatted_definition_is_unchanged() {
        let change = |kind: &str, after: &str| DocumentDiff {
            kind: kind.to_owned(),
            key: "1".to_owned(),
            before: Some(r#"{"id": 1, "name": "a"}"#.to_owned()),
            after: Some(after.to_owned()),
            skip_reason: None,
        };
        let reformatted = "{ # Why\n\"name\": \"a\",\n\"id\": 1 }\n";
        assert_eq!(change(SERVICE, reformatted).status_label(), "same");
        assert_eq!(change("setting", reformatted).status_label(), "changed");
        assert_eq!(
            change(SERVICE, r#"{"id": 1, "name": "b"}"#).status_label(),
            "changed"
        );
    }

    #[test]
    fn only_name_or_pattern_change_is_a_replacement() {
        let text = |name: &str, pattern: &str, extra: &str| {
            Some(format!(
                r#"{{ "name": "{name}", "serviceId": "{pattern}", "id": 1{extra} }}"#
            ))
        };
        let before = text("Wiki", "^https://a/.*", "");
        for (after, differences) in [
            (text("Wiki", "^https://a/.*", r#", "logo": "/x""#), 0),
            (text("Docs", "^https://a/.*", ""), 1),
            (text("Docs", "^https://b/.*", ""), 2),
            (None, 0),
        ] {
            let change = DocumentDiff {
                kind: SERVICE.to_owned(),
                key: "1".to_owned(),
                before: before.clone(),
                after,
                skip_reason: None,
            };
            assert_eq!(change.identity_differences(), differences, "{change:?}");
            assert_eq!(
                replacement_warnings(std::slice::from_ref(&change), 2).len(),
                differences / 2
            );
            assert!(confirm(&replacement_warnings(&[change], 1), true).is_ok());
        }
    }
}
