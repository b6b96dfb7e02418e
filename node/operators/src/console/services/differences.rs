//! Compares two service definitions field by field.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value as Json;

use super::fields::json_list;

const MAX_DIFFERENCES: usize = 100;
const MAX_VALUE_CHARS: usize = 300;
/// Characters of a long value that are shown before the first difference.
const CONTEXT_CHARS: usize = 60;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct FieldDifference {
    /// The path of the field, such as `accessStrategy.enabled`.
    key: String,
    /// Empty if the field was added.
    before: String,
    /// Empty if the field was removed.
    after: String,
}

/// Returns the differing fields, sorted by name. The caller must mask secrets first.
pub(super) fn diff_definitions(before: &Json, after: &Json) -> Vec<FieldDifference> {
    let mut differences = Vec::new();
    compare("", before, after, &mut differences);
    differences.truncate(MAX_DIFFERENCES);
    differences
}

fn compare(key: &str, before: &Json, after: &Json, differences: &mut Vec<FieldDifference>) {
    if before == after {
        return;
    }
    let members = |value: &Json| value.as_object().cloned();
    if before.is_object() || after.is_object() {
        let (old, new) = (
            members(before).unwrap_or_default(),
            members(after).unwrap_or_default(),
        );
        let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
        for name in names {
            let path = match key {
                "" => name.clone(),
                key => format!("{key}.{name}"),
            };
            let member = |members: &serde_json::Map<String, Json>| {
                members.get(name).cloned().unwrap_or_default()
            };
            compare(&path, &member(&old), &member(&new), differences);
        }
        return;
    }
    let (before, after) = (format_value(before), format_value(after));
    let common_prefix = before.chars().zip(after.chars());
    let common_prefix = common_prefix
        .take_while(|(before, after)| before == after)
        .count();
    differences.push(FieldDifference {
        key: key.to_owned(),
        before: excerpt(&before, common_prefix),
        after: excerpt(&after, common_prefix),
    });
}

fn format_value(value: &Json) -> String {
    match value {
        Json::Array(_) => json_list(value).join(", "),
        // The Java package is of no interest to operators.
        Json::String(text) => match text.strip_prefix("org.apereo.cas.services.") {
            Some(class) => class.to_owned(),
            None => text.clone(),
        },
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

/// Shortens a long value to the part around the first difference, which follows `common_prefix`
/// characters.
fn excerpt(text: &str, common_prefix: usize) -> String {
    if text.chars().nth(MAX_VALUE_CHARS).is_none() {
        return text.to_owned();
    }
    let start = common_prefix.saturating_sub(CONTEXT_CHARS);
    let part: String = text.chars().skip(start).take(MAX_VALUE_CHARS).collect();
    let is_truncated = text.chars().nth(start + MAX_VALUE_CHARS).is_some();
    let ellipsis = |is_needed: bool| if is_needed { "…" } else { "" };
    format!("{}{part}{}", ellipsis(start > 0), ellipsis(is_truncated))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reports_only_differing_fields() {
        let before = json!({ "name": "a", "id": 1, "logo": "x", "s": { "on": true, "same": 1 } });
        let after = json!({ "id": 1, "name": "b", "s": { "same": 1, "on": false, "l": ["java.util.ArrayList", ["p", "q"]] } });
        let differences = diff_definitions(&before, &after);
        let actual: Vec<_> = differences
            .iter()
            .map(|difference| {
                (
                    difference.key.as_str(),
                    difference.before.as_str(),
                    difference.after.as_str(),
                )
            })
            .collect();
        assert_eq!(
            actual,
            [
                ("logo", "x", ""),
                ("name", "a", "b"),
                ("s.l", "", "p, q"),
                ("s.on", "true", "false")
            ]
        );
    }

    #[test]
    fn long_values_show_differing_part() {
        let text = |middle: &str| json!({ "a": format!("{}{middle}{}", "é".repeat(400), "x".repeat(400)) });
        let differences = diff_definitions(&text("1"), &text("2"));
        for (value, middle) in [(&differences[0].before, '1'), (&differences[0].after, '2')] {
            assert!(value.contains(middle) && value.starts_with('…') && value.ends_with('…'));
            assert_eq!(value.chars().count(), MAX_VALUE_CHARS + 2);
        }
    }
}
