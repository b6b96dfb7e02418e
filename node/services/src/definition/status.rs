//! Decides what happens to the URLs of a definition that cannot be used.
//!
//! A definition may be stricter than a wider one behind it. When it is refused or skipped, the wider one
//! must not get its URLs, so it stays in its place and admits nobody. Its `serviceId` is enough for
//! that, which is also looked for in a broken text. When the covered URLs are not certain, the result is
//! `None`: the caller then has to use the last good version, or to consider what else could be covered.

use super::reader::{DefinitionReport, keys_match_loosely};
use super::{RegisteredService, ServiceProtocol, document};
use crate::json::{JsonMember, JsonNode, JsonValue, MAX_DEFINITION_BYTES};
use crate::pattern::{MatchMode, Pattern};

/// Whether a definition is in force.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefinitionStatus {
    /// It is in force.
    Valid,
    /// It is wrong. The URLs that it covers are refused, as if it were disabled.
    Rejected,
    /// It is for a protocol that Castor does not serve, or its place in the order is unknown. The URLs
    /// that it covers are refused where a wider definition would admit them.
    Skipped,
}

impl RegisteredService {
    /// Its standing for requests of a protocol, CAS or SAML 2; `None` when it has no say there. A definition for
    /// service providers stands aside for CAS applications, as all definitions of other protocols do. For service
    /// providers only definitions of SAML 2 count, because entity ids are names and not addresses. A definition
    /// whose protocol is unknown counts for both.
    pub(crate) fn status_for(&self, requested: ServiceProtocol) -> Option<DefinitionStatus> {
        match (requested, self.protocol) {
            (_, ServiceProtocol::Unknown) => Some(self.status),
            (requested, own) if requested == own => Some(self.status),
            (ServiceProtocol::Saml, _) => None,
            _ => Some(DefinitionStatus::Skipped),
        }
    }
}

/// The keys that decide which URLs are covered, in which order, and which applications are told of
/// a logout.
const PLACEHOLDER_KEYS: [&str; 8] = [
    "id",
    "clientId",
    "name",
    "evaluationOrder",
    "serviceId",
    "matchingStrategy",
    "logoutType",
    "logoutUrl",
];

/// The replacement for a definition whose text is valid JSON.
pub(super) fn placeholder_from_json(
    node: &JsonNode,
    status: DefinitionStatus,
    protocol: ServiceProtocol,
) -> Option<RegisteredService> {
    let JsonValue::Object(members) = &node.value else {
        return None;
    };
    let mut kept = Vec::new();
    for key in PLACEHOLDER_KEYS {
        let exact = members.iter().find(|member| member.key == key);
        let misspelled = || {
            members
                .iter()
                .find(|member| keys_match_loosely(&member.key, key))
        };
        if let Some(member) = exact.or_else(misspelled) {
            let key = key.to_owned();
            kept.push(JsonMember {
                key,
                ..member.clone()
            });
        }
    }
    let mut service = match build_placeholder(kept.clone(), status) {
        None if protocol.has_clients() => build_placeholder(matching_nothing(kept), status)?,
        found => found?,
    };
    service.protocol = protocol;
    service.document = document::to_masked_json(node);
    Some(service)
}

/// The same keys for a definition that covers nothing. Other applications need not suffer from a client whose addresses
/// cannot be read, because a client never gets their sign-ins.
fn matching_nothing(mut members: Vec<JsonMember>) -> Vec<JsonMember> {
    members.retain(|member| !["serviceId", "matchingStrategy"].contains(&member.key.as_str()));
    members.push(JsonMember {
        key: "serviceId".to_owned(),
        line: 1,
        node: JsonNode {
            line: 1,
            value: JsonValue::String("^$".to_owned()),
        },
        is_duplicate: false,
    });
    members
}

/// The replacement for a definition whose text is not valid JSON.
pub(super) fn placeholder_from_text(text: &str) -> Option<RegisteredService> {
    // With another matching strategy the pattern could have another meaning.
    if text.len() > MAX_DEFINITION_BYTES || text.contains("matchingStrategy") {
        return None;
    }
    let members = PLACEHOLDER_KEYS
        .iter()
        .filter_map(|key| scan_member(text, key));
    let members: Vec<JsonMember> = members.collect();
    let has_order = members.iter().any(|member| member.key == "evaluationOrder");
    let mut service = build_placeholder(members, DefinitionStatus::Rejected)?;
    service.protocol = scan_protocol(text);
    Some(if has_order {
        service
    } else {
        with_unknown_order(service)
    })
}

/// A definition whose place in the order is unknown is tried first, and does not block narrower
/// ones.
fn with_unknown_order(service: RegisteredService) -> RegisteredService {
    RegisteredService {
        status: DefinitionStatus::Skipped,
        evaluation_order: i32::MIN,
        ..service
    }
}

fn build_placeholder(
    members: Vec<JsonMember>,
    status: DefinitionStatus,
) -> Option<RegisteredService> {
    let mut node = JsonNode {
        line: 1,
        value: JsonValue::Object(members),
    };
    if let Some(service) = parse_placeholder(&node, status) {
        return Some(service);
    }
    // The mistake in a pattern is usually after the host.
    let JsonValue::Object(members) = &mut node.value else {
        return None;
    };
    let pattern = members
        .iter_mut()
        .find(|member| member.key == "serviceId")?;
    let JsonValue::String(source) = &pattern.node.value else {
        return None;
    };
    pattern.node.value = JsonValue::String(host_pattern(source)?);
    parse_placeholder(&node, DefinitionStatus::Skipped)
}

fn parse_placeholder(node: &JsonNode, status: DefinitionStatus) -> Option<RegisteredService> {
    let mut report = DefinitionReport::default();
    let mut fields = super::FieldReader::from_document(node, &mut report)?;
    let service = RegisteredService::from_fields(
        &mut fields,
        document::to_masked_json(node),
        ServiceProtocol::Unknown,
    );
    fields.ignore_rest();
    let has_error = |key: &str| report.errors.iter().any(|error| error.key.starts_with(key));
    if has_error("serviceId") || has_error("matchingStrategy") {
        return None;
    }
    let service = RegisteredService { status, ..service? };
    let has_order = !has_error("evaluationOrder");
    Some(if has_order {
        service
    } else {
        with_unknown_order(service)
    })
}

/// A pattern for everything on the host with which this one begins, when it names one.
fn host_pattern(source: &str) -> Option<String> {
    let source = source.replace("\\/", "/");
    let start = source.find("://")? + 3;
    let end = start + source.get(start..)?.find('/')?;
    let host = format!("{}/.*", source.get(..end)?);
    let pattern = Pattern::compile(&host, MatchMode::Full, true).ok()?;
    pattern.is_single_host().then_some(host)
}

/// The protocol of a definition whose text is broken. The classes of its policies name none.
fn scan_protocol(text: &str) -> ServiceProtocol {
    let protocol_at = |(index, key): (usize, &str)| {
        let after = text
            .get(index + key.len()..)?
            .trim_start_matches(['"', '\'']);
        let value = after.trim_start().strip_prefix(':')?;
        Some(ServiceProtocol::from_class(&scan_value(
            value.trim_start(),
        )?))
        .filter(|p| *p != ServiceProtocol::Unknown)
    };
    let mut protocols = text.match_indices("@class").filter_map(protocol_at);
    let first = protocols.next().unwrap_or(ServiceProtocol::Unknown);
    if protocols.all(|other| other == first) {
        first
    } else {
        ServiceProtocol::Unknown
    }
}

/// A key anywhere in a text; `None` when it appears twice with different values, or is cut off.
fn scan_member(text: &str, key: &str) -> Option<JsonMember> {
    let mut found: Option<JsonMember> = None;
    for (index, _) in text.match_indices(key) {
        let before = text
            .get(..index)?
            .trim_end_matches(['"', '\''])
            .chars()
            .next_back();
        let after = text
            .get(index + key.len()..)?
            .trim_start_matches(['"', '\'']);
        let is_key = before.is_none_or(|c| c.is_whitespace() || matches!(c, ',' | '{'));
        let Some(value) = after.trim_start().strip_prefix(':').filter(|_| is_key) else {
            continue;
        };
        let value = scan_value(value.trim_start())?;
        if value.contains(char::REPLACEMENT_CHARACTER) {
            return None;
        }
        let value = JsonValue::String(value);
        if found
            .as_ref()
            .is_some_and(|other| other.node.value != value)
        {
            return None;
        }
        found = Some(JsonMember {
            key: key.to_owned(),
            line: 1,
            node: JsonNode { line: 1, value },
            is_duplicate: false,
        });
    }
    found
}

/// The text at the beginning of `rest`. A backslash that escapes nothing stands for itself: an author who
/// forgot to double it means a pattern.
fn scan_value(rest: &str) -> Option<String> {
    let line = rest.lines().next()?;
    let mut chars = line.chars().peekable();
    let quote = match line.chars().next()? {
        quote @ ('"' | '\'') => quote,
        first if first.is_ascii_digit() => {
            let end = line.find(|c: char| !c.is_ascii_digit());
            return line.get(..end.unwrap_or(line.len())).map(str::to_owned);
        }
        _ => return Some(line.trim().trim_end_matches([',', '}']).trim().to_owned()),
    };
    chars.next();
    let mut text = String::new();
    loop {
        match chars.next()? {
            c if c == quote => return Some(text),
            '\\' => match chars.peek() {
                Some('\\' | '/' | '"' | '\'') => text.extend(chars.next()),
                _ => text.push('\\'),
            },
            c => text.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_and_pattern(text: &str) -> Option<(DefinitionStatus, String)> {
        let mut report = DefinitionReport::default();
        let service = RegisteredService::parse_lenient(text, &mut report);
        service.map(|service| (service.status, service.service_id))
    }

    fn expect(status: DefinitionStatus, pattern: &str) -> Option<(DefinitionStatus, String)> {
        Some((status, pattern.to_owned()))
    }

    const CLASS: &str =
        r#""@class": "org.apereo.cas.services.CasRegisteredService", "id": 7, "name": "A""#;

    #[test]
    fn invalid_definition_keeps_its_pattern() {
        let pattern = r"^https://a\.edu/x.*";
        let json = r#""serviceId": "^https://a\\.edu/x.*""#;
        for (rest, expected) in [
            (
                format!("{json}, \"logoutType\": \"LOUD\""),
                expect(DefinitionStatus::Rejected, pattern),
            ),
            (
                format!("{json}, \"evaluationOrder\": \"soon\""),
                expect(DefinitionStatus::Skipped, pattern),
            ),
            (
                r#""serviceid": "^https://a\\.edu/x.*", "logoutType": "LOUD""#.to_owned(),
                expect(DefinitionStatus::Rejected, pattern),
            ),
            (
                r#""serviceId": "^https://a\\.edu/x(""#.to_owned(),
                expect(DefinitionStatus::Skipped, r"^https://a\.edu/.*"),
            ),
            (r#""serviceId": "^https://(a|b)\\.edu/x(""#.to_owned(), None),
            (
                r#""serviceID ": 7"#.to_owned(),
                expect(DefinitionStatus::Valid, "7"),
            ),
            (String::new(), None),
        ] {
            assert_eq!(
                status_and_pattern(&format!("{{{CLASS}, {rest}}}")),
                expected,
                "{rest}"
            );
        }
    }

    #[test]
    fn pattern_is_recovered_from_malformed_json() {
        let pattern = r"^https://a\.edu/x.*";
        for (text, expected) in [
            (
                "{\n \"serviceId\" : \"^https://a\\.edu/x.*\",\n \"evaluationOrder\" : 3, \"id\" : 2\n}",
                expect(DefinitionStatus::Rejected, pattern),
            ),
            (
                "{\n \"serviceId\" : \"^https://a\\\\.edu/x.*\",",
                expect(DefinitionStatus::Skipped, pattern),
            ),
            (
                "{\n serviceId: ^https://a\\.edu/x.*\n ]",
                expect(DefinitionStatus::Skipped, pattern),
            ),
            ("{\n \"serviceId\" : \"^https://a\\\\.ed", None),
            ("{ \"serviceId\": \"a\", \"serviceId\": \"b\", ]", None),
            ("{ \"serviceId\": \"a\", \"matchingStrategy\": ]", None),
            ("{ \"x\": ", None),
        ] {
            assert_eq!(status_and_pattern(text), expected, "{text}");
        }
    }
}
