//! Service definitions: the tolerant JSON parser, the YAML parser, the definition, and its decisions.

use castor_proto::ticket::Principal;
use castor_services::access::Asking;
use castor_services::definition::{RegisteredService, Report, Standing};
use castor_services::json::{self, Value};
use castor_services::participation::SessionFacts;
use castor_services::registry::Snapshot;
use castor_services::release::RESERVED_NAMES;
use castor_services::yaml;
use castor_user::User;

/// A compiled pattern may take 2 MiB, twice that while it is compiled, and a definition has several.
const PATTERNS: usize = 64 << 20;

/// The text of a definition.
pub fn service_json(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let most = 512 * bytes.len() + 16_384;
    let lines = text.matches('\n').count() + 1;
    match super::within(most, || json::parse(text)) {
        Ok(node) => walk(&node.value, node.line, lines, 0),
        Err(error) => assert!((1..=lines).contains(&(error.line as usize)), "{error}"),
    }
    if let Err(error) = super::within(most, || yaml::parse(text)) {
        assert!((1..=lines).contains(&(error.line as usize)), "{error}");
    }
    let mut report = Report::default();
    let service = super::within(most + PATTERNS, || {
        RegisteredService::read(text, &mut report)
    });
    assert!(service.is_none() || report.errors.is_empty(), "{report:?}");
    let examined = super::within(most + 2 * PATTERNS, || {
        RegisteredService::examine(text, &mut Report::default())
    });
    let counts = |s: &RegisteredService| s.standing == Standing::Good;
    assert_eq!(service.is_some(), examined.is_some_and(|s| counts(&s)));
    if let Some(service) = service {
        decide(&service, text);
        let snapshot = super::within(PATTERNS, || Snapshot::new(vec![service]));
        for url in ["https://app.example.edu/x", text] {
            let covered = snapshot.iter().any(|s| s.covers(url) == Ok(true));
            assert_eq!(snapshot.search(url).found.is_some(), covered);
        }
    }
}

/// Checks that no definition causes a panic, and that no attribute gets the name of a protocol element.
fn decide(service: &RegisteredService, text: &str) {
    let headers = http::HeaderMap::new();
    let asking = Asking {
        now: 1_800_000_000_000,
        address: Some([10, 0, 0, 1].into()),
        headers: &headers,
    };
    let values = vec!["jane@example.edu".to_owned(), text.to_owned()];
    let principal = User::decode(Principal {
        id: "jane".to_owned(),
        attributes: vec![("mail".to_owned(), values)],
    });
    let _ = service.access(&principal, "file", &asking);
    let _ = service.proxy.allows("https://app.example.edu/pgt");
    let _ = service.participation.accepts(&SessionFacts {
        principal: &principal,
        authenticated_at: 0,
        last_used: 0,
        now: asking.now,
    });
    let released = service.release(&principal, "https://app.example.edu/x");
    for (name, values) in released.into_iter().flat_map(|r| r.attributes) {
        assert!(!RESERVED_NAMES.contains(&name.as_str()) && !values.is_empty());
    }
}

/// Checks that line numbers increase, and that nesting stays within the limit of the parser.
fn walk(value: &Value, line: u32, lines: usize, depth: usize) {
    assert!(
        depth <= 33 && line as usize <= lines,
        "line {line}, depth {depth}"
    );
    match value {
        Value::Array(items) => {
            for item in items {
                assert!(item.line >= line);
                walk(&item.value, item.line, lines, depth + 1);
            }
        }
        Value::Object(members) => {
            for member in members {
                assert!(member.line >= line && member.node.line >= member.line);
                walk(&member.node.value, member.node.line, lines, depth + 1);
            }
        }
        Value::Number(number) => assert!(number.parse::<f64>().is_ok_and(f64::is_finite)),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}
