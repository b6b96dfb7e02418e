//! Fuzzes service definitions: the lenient JSON parser, the YAML parser, and policy evaluation.

use castor_proto::ticket::Principal;
use castor_proto::time::{TicketTime, WallMs};
use castor_services::access::AccessRequest;
use castor_services::definition::{DefinitionReport, DefinitionStatus, RegisteredService};
use castor_services::json::{self, JsonValue};
use castor_services::participation::SessionFacts;
use castor_services::registry::RegistrySnapshot;
use castor_services::release::RESERVED_NAMES;
use castor_services::yaml;
use castor_user::User;

/// A compiled pattern may take 2 MiB, twice that while it is compiled, and a definition has several.
const MAX_PATTERN_MEMORY_BYTES: usize = 64 << 20;

/// The input is the text of a service definition.
pub fn service_json(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let max_bytes = 512 * bytes.len() + 16_384;
    let lines = text.matches('\n').count() + 1;
    match super::with_memory_limit(max_bytes, || json::parse(text)) {
        Ok(node) => check_tree(&node.value, node.line, lines, 0),
        Err(error) => assert!((1..=lines).contains(&(error.line as usize)), "{error}"),
    }
    if let Err(error) = super::with_memory_limit(max_bytes, || yaml::parse(text)) {
        assert!((1..=lines).contains(&(error.line as usize)), "{error}");
    }
    let mut report = DefinitionReport::default();
    let service = super::with_memory_limit(max_bytes + MAX_PATTERN_MEMORY_BYTES, || {
        RegisteredService::parse(text, &mut report)
    });
    assert!(service.is_none() || report.errors.is_empty(), "{report:?}");
    let lenient = super::with_memory_limit(max_bytes + 2 * MAX_PATTERN_MEMORY_BYTES, || {
        RegisteredService::parse_lenient(text, &mut DefinitionReport::default())
    });
    let is_usable = |s: &RegisteredService| s.status == DefinitionStatus::Valid;
    assert_eq!(service.is_some(), lenient.is_some_and(|s| is_usable(&s)));
    if let Some(service) = service {
        check_policies(&service, text);
        let snapshot = super::with_memory_limit(MAX_PATTERN_MEMORY_BYTES, || {
            RegistrySnapshot::new(vec![service])
        });
        for url in ["https://app.example.edu/x", text] {
            let matches = snapshot.iter().any(|s| s.matches(url) == Ok(true));
            assert_eq!(snapshot.search(url).found.is_some(), matches);
        }
    }
}

/// Checks that no definition causes a panic, and that no attribute gets the name of a protocol element.
fn check_policies(service: &RegisteredService, text: &str) {
    let headers = http::HeaderMap::new();
    let request = AccessRequest {
        now: WallMs::from_millis(1_800_000_000_000),
        address: Some([10, 0, 0, 1].into()),
        headers: &headers,
    };
    let values = vec!["jane@example.edu".to_owned(), text.to_owned()];
    let principal = User::decode(Principal {
        id: "jane".to_owned(),
        attributes: vec![("mail".to_owned(), values)],
    });
    let _ = service.check_access(&principal, "file", &request);
    let _ = service.proxy.allows("https://app.example.edu/pgt");
    let _ = service.participation.accepts(&SessionFacts {
        principal: &principal,
        authenticated_at: TicketTime::ZERO,
        last_used: TicketTime::ZERO,
        now: request.now.to_ticket_time(0),
    });
    let released = service.release(&principal, "https://app.example.edu/x");
    for (name, values) in released.into_iter().flat_map(|r| r.attributes) {
        assert!(!RESERVED_NAMES.contains(&name.as_str()) && !values.is_empty());
    }
}

/// Checks that line numbers increase, and that nesting stays within the limit of the parser.
fn check_tree(value: &JsonValue, line: u32, lines: usize, depth: usize) {
    assert!(
        depth <= 33 && line as usize <= lines,
        "line {line}, depth {depth}"
    );
    match value {
        JsonValue::Array(items) => {
            for item in items {
                assert!(item.line >= line);
                check_tree(&item.value, item.line, lines, depth + 1);
            }
        }
        JsonValue::Object(members) => {
            for member in members {
                assert!(member.line >= line && member.node.line >= member.line);
                check_tree(&member.node.value, member.node.line, lines, depth + 1);
            }
        }
        JsonValue::Number(number) => assert!(number.parse::<f64>().is_ok_and(f64::is_finite)),
        JsonValue::Null | JsonValue::Bool(_) | JsonValue::String(_) => {}
    }
}
