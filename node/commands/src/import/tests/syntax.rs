//! Tests how a properties file is read: lines, placeholders, durations.

use super::super::properties::{self, DetectedFormat, Placeholders, deduplicate, parse};
use super::super::values;

fn parse_pairs(text: &str) -> Vec<(String, String)> {
    deduplicate(parse(text))
        .0
        .into_iter()
        .map(|p| (p.name, p.value))
        .collect()
}

#[test]
fn properties_follow_java_syntax() {
    for (text, name, value) in [
        ("a=b", "a", "b"),
        ("a = b c ", "a", "b c "),
        ("a:b", "a", "b"),
        ("a b", "a", "b"),
        ("  a\t=\tb", "a", "b"),
        ("a==b", "a", "=b"),
        ("a", "a", ""),
        ("a=", "a", ""),
        ("# c=d\n! e=f\n\na=b", "a", "b"),
        ("a=b#c", "a", "b#c"),
        ("a=b\\\n   c", "a", "bc"),
        ("a=b\\\r\n   c", "a", "bc"),
        ("a=b\\\\\n", "a", "b\\"),
        ("a=b\\", "a", "b"),
        ("a=b\\\n# no comment", "a", "b# no comment"),
        ("a\\ b\\:c\\=d=e", "a b:c=d", "e"),
        ("a=\\t\\n\\r\\f\\q\\u00fc", "a", "\t\n\r\u{c}q\u{fc}"),
        ("a=\\ud83d\\ude00\\ud83d", "a", "\u{1f600}\u{fffd}"),
        ("a=\\u12", "a", "u12"),
        ("a=b\ra=c", "a", "c"),
        ("fooBar=1\nfoo-bar=2", "foo-bar", "2"),
    ] {
        let expected = vec![(name.to_owned(), value.to_owned())];
        assert_eq!(parse_pairs(text), expected, "{text:?}");
    }
    assert_eq!(parse_pairs("=x\n\\\n:"), vec![]);
    for bytes in [b"a=\xfc".to_vec(), "a=\u{fc}".into()] {
        assert_eq!(properties::decode_text(&bytes).as_deref(), Ok("a=\u{fc}"));
    }
    // The first is Windows-1252 or Macintosh, which cannot be distinguished. The second has two
    // encodings in one file.
    for bytes in [&b"a=\x80"[..], b"a=\xfc\nb=\xc3\xbc"] {
        assert!(properties::decode_text(bytes).is_err());
    }
}

#[test]
fn file_format_is_detected() {
    for (text, expected) in [
        ("a=b", DetectedFormat::Properties),
        ("a = b\nc:\n", DetectedFormat::Properties),
        ("a: b", DetectedFormat::Properties),
        ("a b", DetectedFormat::Properties),
        ("a=", DetectedFormat::Properties),
        (
            "cas:\n  server:\n    name: https://a?b=c\n",
            DetectedFormat::Yaml,
        ),
        ("---\n# x\ncas: \n  - a=b\n", DetectedFormat::Yaml),
        ("", DetectedFormat::Unrecognized),
        ("# a=b\n", DetectedFormat::Unrecognized),
        ("@@", DetectedFormat::Unrecognized),
        ("=x\n", DetectedFormat::Unrecognized),
    ] {
        assert_eq!(properties::detect_format(text), expected, "{text:?}");
    }
}

#[test]
fn placeholders_are_resolved_within_the_file() {
    let properties = parse(
        "cas.server.name=https://${host}\nhost=sso.example.org\nloop=${loop}\n\
         wide=${empty}${empty}\nempty=\nkebab-name=k\n",
    );
    let placeholders = Placeholders::new(&properties);
    let resolve = |value: &str| placeholders.resolve(value);
    for (value, expected) in [
        ("${cas.server.name}/cas", "https://sso.example.org/cas"),
        ("${no.such:fall ${kebabName} back}!", "fall k back!"),
        ("$5 {x} ${wide}", "$5 {x}"),
    ] {
        assert_eq!(resolve(value).as_deref(), Ok(expected), "{value}");
    }
    for value in ["${no.such}", "${loop}", "${open", &"${empty}".repeat(1001)] {
        assert!(resolve(value).is_err(), "{value}");
    }
    let huge = "${wide}".repeat(400);
    assert!(resolve(&huge).is_err());
}

#[test]
fn all_duration_formats_are_parsed() {
    for (value, expected) in [
        ("28800", Some("8h")),
        ("PT8H", Some("8h")),
        ("P14D", Some("14d")),
        ("P1DT12H", Some("36h")),
        ("P1W", Some("7d")),
        ("pt1m30s", Some("90s")),
        ("PT0.5S", Some("500ms")),
        ("90s", Some("90s")),
        ("5m", Some("5m")),
        ("0", Some("0ms")),
        ("-1", None),
        ("INFINITE", None),
        ("P", None),
        ("PT", None),
        ("PT5", None),
        ("PT5S3M", None),
        ("P1Y", None),
        ("PT99999999999999999999H", None),
        ("9223372036854775807", None),
        ("soon", None),
        ("", None),
    ] {
        let parsed = values::parse_duration_ms(value, 1000)
            .ok()
            .map(values::format_duration);
        assert_eq!(parsed.as_deref(), expected, "{value}");
    }
}
