//! Tests of configuration in YAML.

use super::super::yaml::parse;
use super::{convert, load_config};

fn parse_pairs(text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let properties = parse(text)?;
    Ok(properties.into_iter().map(|p| (p.name, p.value)).collect())
}

#[test]
fn yaml_is_flattened_to_property_names() {
    for (text, expected) in [
        (
            "a:\n  b: 1\n  c:\n    d: x y # z\ne: 2",
            "a.b=1 a.c.d=x_y e=2",
        ),
        ("---\na.b.c: https://h:1/x#y\n", "a.b.c=https://h:1/x#y"),
        (
            "a: \"x # \\u00fc\\\"\" # z\n'b': 'it''s'\n",
            "a=x_#_\u{fc}\" b=it's",
        ),
        ("a:\nb: ~\nc: null\nd: {}\ne: []\n", "a= b= c= d= e="),
        ("a:\n  - x\n  - 'y'\nb: [x, \"y\"] # z\n", "a=x,y b=x,y"),
        ("a:\n- x\n- y\nb: 1\n", "a=x,y b=1"),
        (
            "a:\n  - u: 1\n    v: 2\n\n  - u: 3\n  -\n    u: 4\n",
            "a[0].u=1 a[0].v=2 a[1].u=3 a[2].u=4",
        ),
        ("a:\n  '[/x]': 1\n", "a[/x]=1"),
        (
            "a: |\n  x\n   # y\n\n  z\nb: >-\n  x\n  z\nc: 1\n",
            "a=x|_#_y||z b=x_z c=1",
        ),
        ("a: 1\n---\na: 2\n", "a=1 a=2"),
        ("a: 1\r\nb:\r\n  c: 2\r\n", "a=1 b.c=2"),
        (
            "a: one\n  two\nb: {c: 1, d: [x,\n  y]}",
            "a=one_two b.c=1 b.d=x,y",
        ),
        ("{\"a\": 1}\n", "a=1"),
        ("", ""),
    ] {
        let pairs = parse_pairs(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        let actual: Vec<String> = pairs
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let actual = actual
            .join("\u{1}")
            .replace(' ', "_")
            .replace('\n', "|")
            .replace('\u{1}', " ");
        assert_eq!(actual, expected, "{text}");
    }
}

#[test]
fn unsupported_syntax_is_rejected_with_line_number() {
    for (text, line) in [
        ("a: *x\n", 1),
        ("a: !!int 1\n", 1),
        ("a: 1\n<<: x\n", 2),
        ("a:\n\tb: 1\n", 2),
        ("a: 1\n  b: 2\n", 2),
        ("a: b: c\n", 1),
        ("a: \"x\n", 1),
        ("a: \"x\" y\n", 1),
        ("a: 0777\n", 1),
        ("a: 1\n- b\n", 2),
        ("- a\n", 1),
        ("a\n", 1),
    ] {
        let error = parse_pairs(text).expect_err(text).to_string();
        assert!(
            error.starts_with(&format!("line {line}: ")),
            "{text}: {error}"
        );
    }
    let deep: String = (0..100_000)
        .map(|depth| format!("{}a:\n", " ".repeat(depth % 200)))
        .collect();
    assert!(parse_pairs(&deep).is_err());
    assert!(parse_pairs(&"- ".repeat(100_000)).is_err());
}

#[test]
fn yaml_file_is_converted() {
    let text = "cas:\n  server:\n    name: https://sso.example.edu\n    prefix: ${cas.server.name}/cas\n  \
                ticket:\n    tgt:\n      primary:\n        max-time-to-live-in-seconds: 3600\n";
    let config = load_config(
        &convert::import(parse(text).unwrap())
            .unwrap()
            .to_toml("application.yml"),
    );
    assert_eq!(
        config.http.public_url.unwrap().0,
        "https://sso.example.edu/cas"
    );
    assert_eq!(config.tickets.tgt.max_life.as_secs(), 3600);
}
