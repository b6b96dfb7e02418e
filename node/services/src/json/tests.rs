//! Tests of the Hjson parser.

use super::*;
use proptest::prelude::*;

fn keys(text: &str) -> Vec<(String, u32)> {
    match parse(text).unwrap().value {
        JsonValue::Object(members) => members.into_iter().map(|m| (m.key, m.line)).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn tracks_lines_across_comments() {
    let text = "// note\n{\n  # hash\n  \"a\": 1, /* two\nlines */ b: 'it''s'\n}";
    assert!(parse(text).is_err(), "adjacent strings are a syntax error");
    let text = "// note\n{\n  # hash\n  \"a\": 1, /* two\nlines */ b: 'x',\n}\n";
    assert_eq!(keys(text), [("a".to_owned(), 4), ("b".to_owned(), 5)]);
}

#[test]
fn errors_name_the_line() {
    for (text, line, expected) in [
        ("{\n \"a\": 1 \"b\": 2 }", 2, "double quotes"),
        ("{\n \"a\": [] \"b\": 2 }", 2, "`,` or `}`"),
        ("{\na: some text,\n}", 2, "ends in a comma"),
        ("{a: 'x'\nb: '''y\n}", 2, "never closed"),
        ("{a: :}", 1, "value is expected"),
        ("{\n\n \"a\" 1}", 3, "`:` is missing"),
        ("{\"a\": \"^https:\\/\\/a\\.b\"}", 1, "write `\\\\.`"),
        ("{\n\"a\": [1,\n2", 3, "`[` of line 2"),
        ("{\"a\": yes}", 1, "double quotes"),
        ("{\"a\": \"x\n\"}", 1, "not closed"),
        ("{} x", 1, "after the end"),
        ("{\"a\": \"\\ud800\"}", 1, "surrogate"),
    ] {
        let error = parse(text).unwrap_err();
        assert_eq!(error.line, line, "{text}: {error}");
        assert!(error.message.contains(expected), "{text}: {error}");
    }
}

#[test]
fn last_duplicate_key_wins() {
    let JsonValue::Object(members) = parse("{\"a\": 1, \"b\": 2,\n\"a\": 3}").unwrap().value else {
        panic!("expected an object");
    };
    let actual: Vec<_> = members
        .iter()
        .map(|m| (&*m.key, m.line, m.is_duplicate))
        .collect();
    assert_eq!(actual, [("b", 1, false), ("a", 2, true)]);
    assert_eq!(members[1].node.value, JsonValue::Number("3".into()));
}

fn first_value(text: &str) -> JsonValue {
    match parse(text).unwrap_or_else(|e| panic!("{text}: {e}")).value {
        JsonValue::Object(mut members) => members.remove(0).node.value,
        other => panic!("{other:?}"),
    }
}

#[test]
fn parses_unquoted_hjson_values() {
    let text = |text: &str| JsonValue::String(text.to_owned());
    for (json, expected) in [
        ("{a: ^https://a\\.edu/.*\n}", text("^https://a\\.edu/.*")),
        (
            "{a: two words # no comment\n}",
            text("two words # no comment"),
        ),
        ("{a: 5 times\n}", text("5 times")),
        ("{a: 5 # times\n}", JsonValue::Number("5".into())),
        ("{a: 5, b: 6}", JsonValue::Number("5".into())),
        ("{a: true // yes\n}", JsonValue::Bool(true)),
        ("{a: trueish\n}", text("trueish")),
        ("{a: null}", JsonValue::Null),
        ("{a: inf\n}", text("inf")),
        ("{a: '''x'''}", text("x")),
        ("{\n  a:\n  '''\n  x\n    y\n  '''\n}", text("x\n  y")),
        ("a: 1\nb: 2", JsonValue::Number("1".into())),
        ("\"a\": \"x\"", text("x")),
        ("java.util.x: 1", JsonValue::Number("1".into())),
    ] {
        assert_eq!(first_value(json), expected, "{json}");
    }
    // A bracket at the end of an unquoted string is ambiguous.
    assert!(parse("{a: [x\n y]\n]}").is_err());
    assert_eq!(
        keys("a: '''\nx\n'''\nb: 1"),
        [("a".to_owned(), 1), ("b".to_owned(), 4)]
    );
}

#[test]
fn long_line_is_not_rescanned() {
    let numbers = vec!["1"; MAX_VALUES - 2].join(",");
    let padding = " ".repeat(MAX_DEFINITION_BYTES - numbers.len() - 10);
    assert!(parse(&format!("[{numbers}{padding}]")).is_ok());
}

#[test]
fn enforces_limits() {
    assert!(parse(&"[".repeat(100_000)).is_err());
    assert!(parse(&" ".repeat(MAX_DEFINITION_BYTES + 1)).is_err());
    let many = format!("[{}]", "1,".repeat(MAX_VALUES + 1));
    assert!(parse(&many).is_err());
}

#[test]
fn parses_json_escapes() {
    let node = parse(r#""a\u00e9\ud83d\ude00\n\/""#).unwrap();
    assert_eq!(node.value, JsonValue::String("a\u{e9}\u{1f600}\n/".into()));
}

fn to_serde(node: &JsonNode) -> serde_json::Value {
    match &node.value {
        JsonValue::Null => serde_json::Value::Null,
        JsonValue::Bool(b) => (*b).into(),
        JsonValue::Number(n) => serde_json::from_str(n).unwrap(),
        JsonValue::String(s) => s.clone().into(),
        JsonValue::Array(items) => items.iter().map(to_serde).collect(),
        JsonValue::Object(members) => members
            .iter()
            .map(|m| (m.key.clone(), to_serde(&m.node)))
            .collect::<serde_json::Map<_, _>>()
            .into(),
    }
}

fn any_json() -> impl Strategy<Value = serde_json::Value> {
    let leaf = prop_oneof![
        Just(serde_json::Value::Null),
        any::<bool>().prop_map(Into::into),
        any::<i64>().prop_map(Into::into),
        ".*".prop_map(serde_json::Value::from),
    ];
    leaf.prop_recursive(4, 64, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Into::into),
            prop::collection::btree_map(".*", inner, 0..6)
                .prop_map(|m| { serde_json::Value::Object(m.into_iter().collect()) }),
        ]
    })
}

proptest! {
    #[test]
    fn accepts_all_strict_json(value in any_json()) {
        let text = serde_json::to_string_pretty(&value).unwrap();
        prop_assert_eq!(to_serde(&parse(&text).unwrap()), value);
    }

    #[test]
    fn never_panics(text in ".{0,200}", noise in "[\\[\\]{}\",:'/*#\\\\u0-9a\n]{0,200}") {
        let _ = parse(&text);
        let _ = parse(&noise);
    }
}
