//! Tests the results for single properties.

use super::super::convert::{ConfigImport, PropertyOutcome};
use super::super::report::status_label;
use super::super::*;
use super::authn_cases::AUTHN_CASES;
use super::cases::CASES;
use super::{import, load_config};

fn import_line(line: &str) -> (ConfigImport, PropertyOutcome) {
    let import = import(line).unwrap_or_else(|error| panic!("{line}: {error:?}"));
    let outcome = import.outcomes[0].clone();
    (import, outcome)
}

#[test]
fn each_property_has_expected_status() {
    for (line, expected, security, note) in CASES.iter().chain(AUTHN_CASES) {
        let (import, outcome) = import_line(line);
        assert_eq!(
            status_label(&outcome),
            *expected,
            "{line}: {}",
            outcome.note
        );
        assert_eq!(outcome.needs_attention(), *security, "{line}");
        assert!(outcome.note.contains(note), "{line}: {}", outcome.note);
        load_config(&import.to_toml("cas.properties"));
        let output = format!("{}{}", render_text(&import), render_json(&import, ""));
        assert!(
            !output.contains("s3cret") && !output.contains("changeit"),
            "{output}"
        );
    }
}

#[test]
fn no_rule_is_shadowed() {
    for rule in rules::ALL_RULES.iter() {
        let name = properties::canonical(rule.pattern).replace(".*", ".some[0].thing");
        let matched = rules::find_rule(&name).map(|found| found.rank);
        assert_eq!(matched, Some(rule.rank), "{name}");
    }
}
