//! Extracts the metrics from their declarations in the source, where the help text directly follows
//! the name.
//!
//! A running node would omit the metrics of unused features. `node/tests/node` compares the result
//! with the metrics of a running node.

use std::collections::BTreeMap;

use crate::generated::{GeneratedParts, add_row};
use crate::layers::is_crate;
use crate::source::{BlankMode, Repository, blank, string_literals};

/// Returns the reference table row of each metric, by name.
pub(crate) fn find_declared(repository: &Repository) -> BTreeMap<String, String> {
    let mut rows = BTreeMap::new();
    for file in repository.rust_files() {
        let is_server_code =
            file.path.starts_with("node/") || file.path.starts_with("replication/src");
        if !is_server_code || !file.is_production() {
            continue;
        }
        let code = blank(file.production_text(), BlankMode::Comments);
        let mut strings = string_literals(&code);
        while let Some((position, name)) = strings.next() {
            if !name.starts_with("castor_") || !name.chars().all(is_word) || is_crate(&name) {
                continue;
            }
            let help = strings
                .next()
                .filter(|(help, _)| help.start - position.end < 40);
            let (help_position, help) =
                help.unwrap_or_else(|| panic!("{}: no help text follows {name}", file.path));
            let before = code[..position.start].trim_end().trim_end_matches('(');
            let callee = before.rsplit(|c| !is_word(c) && c != ':').next();
            let callee = callee.unwrap_or_default();
            let kind = if name.ends_with("_total") {
                "counter"
            } else if callee.to_lowercase().contains("histogram") {
                "histogram"
            } else {
                "gauge"
            };
            let labels =
                find_labels(before, callee, &code[help_position.end..]).unwrap_or_default();
            let row = format!("| `{name}{labels}` | {kind} | {help} |");
            rows.insert(name, row);
        }
    }
    rows
}

/// Each part is named by a list of prefixes. A metric goes in the part with the longest matching
/// prefix.
pub(crate) fn render_tables(repository: &Repository, names: &[&str]) -> GeneratedParts {
    let mut parts = GeneratedParts::new();
    for (name, row) in find_declared(repository) {
        let prefixes = names
            .iter()
            .flat_map(|part| part.split_whitespace().map(move |prefix| (prefix, *part)));
        let matching = prefixes.filter(|(prefix, _)| name["castor_".len()..].starts_with(prefix));
        let longest = matching.max_by_key(|(prefix, _)| prefix.len());
        let part = longest.map_or(name.as_str(), |(_, part)| part);
        add_row(&mut parts, part, "| metric | type | meaning |", &row);
    }
    parts
}

/// Returns the label names in braces. They follow the help text or its `Opts`, or are in the local
/// helper function that is called.
fn find_labels(before: &str, callee: &str, after: &str) -> Option<String> {
    fn first_list(code: &str) -> Option<&str> {
        code.split_once("&[")?.1.split(']').next()
    }
    let next = after.trim_start_matches([',', ' ', '\n']);
    let list = if next.starts_with('"') {
        next.split([',', ')']).next()?
    } else if next.starts_with("&[") || callee.ends_with("Opts::new") {
        first_list(next)?
    } else {
        let starts = [format!("fn {callee}("), format!("let {callee} = |")];
        let position = starts.iter().find_map(|start| before.rfind(start))?;
        let indent = before[..position].rsplit('\n').next()?;
        first_list(before[position..].split(&format!("\n{indent}}}")).next()?)?
    };
    let names: Vec<String> = string_literals(list).map(|(_, name)| name).collect();
    (!names.is_empty()).then(|| format!("{{{}}}", names.join(",")))
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}
