//! The `storedVersion` field that `castor services get` adds to a definition. It records the
//! version being edited, so that `put` can warn about concurrent changes.

use castor_services::definition::to_json_with_secrets;
use castor_services::json as source;

/// Nodes ignore this field.
const MARKER_FIELD: &str = "storedVersion";

fn marker_line(version: &str) -> String {
    format!("\n  \"{MARKER_FIELD}\": \"{version}\",")
}

/// A definition that starts with a comment gets no marker.
pub(super) fn add_marker(text: &str, version: &str) -> String {
    let (text, _) = strip_marker(text);
    match text.trim_start().strip_prefix('{') {
        Some(rest) => format!("{{{}{rest}", marker_line(version)),
        None => text,
    }
}

/// Returns the definition without its marker, and the version in the marker.
pub(super) fn strip_marker(text: &str) -> (String, Option<String>) {
    let document = source::parse(text).map(|node| to_json_with_secrets(&node));
    let mut document = document.unwrap_or_default();
    let marker = document
        .as_object_mut()
        .and_then(|fields| fields.shift_remove(MARKER_FIELD));
    let Some(marker) = marker else {
        return (text.to_owned(), None);
    };
    let version = marker.as_str().unwrap_or_default();
    let stripped = text.replacen(&marker_line(version), "", 1);
    // An editor may have reformatted the marker.
    let stripped = if stripped.contains(MARKER_FIELD) {
        format!("{document:#}")
    } else {
        stripped
    };
    (stripped, Some(version.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marker_round_trips() {
        for text in [
            "{\n  \"id\": 7,\n  \"name\": \"a\"\n}",
            "{\"id\": 7}",
            "{ # Why\n\"id\": 7 }",
        ] {
            let printed = add_marker(text, "0.1.0.cas1");
            let reprinted = add_marker(&printed, "0.2.0.cas1");
            for (printed, version) in [(printed, "0.1.0.cas1"), (reprinted, "0.2.0.cas1")] {
                assert_eq!(
                    strip_marker(&printed),
                    (text.to_owned(), Some(version.to_owned()))
                );
            }
            assert_eq!(strip_marker(text), (text.to_owned(), None));
        }
        let compact = r#"{"storedVersion":"0.1.0.cas1","id":7}"#;
        let (stripped, version) = strip_marker(compact);
        assert_eq!(
            (stripped.as_str(), version.as_deref()),
            ("{\n  \"id\": 7\n}", Some("0.1.0.cas1"))
        );
        assert_eq!(add_marker("# Why\n{}", "x"), "# Why\n{}");
        assert_eq!(strip_marker("{"), ("{".to_owned(), None));
    }
}
