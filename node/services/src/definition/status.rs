//! Builds placeholders for definitions that cannot be used.
//!
//! A definition may be stricter than a broader one that follows it. If it is rejected or skipped,
//! its URLs must not fall through to the broader one, so a placeholder takes its position and
//! denies all access. A placeholder needs only the `serviceId`, which is recovered even from
//! malformed text. If the URLs cannot be determined, there is no placeholder. The caller must then
//! use the last valid version, or assume that any URL could be affected.

use super::fields::{KnownField, to_plain_letters};
use super::reader::{DefinitionReport, ReadLog, keys_match_loosely};
use super::{RegisteredService, ServiceProtocol, document};
use crate::json::{JsonMember, JsonNode, JsonValue, MAX_DEFINITION_BYTES};
use crate::pattern::{MatchMode, Pattern};

/// Whether a definition is usable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefinitionStatus {
    /// The definition is in use.
    Valid,
    /// The definition has errors. Its URLs are refused, as if it were disabled.
    Rejected,
    /// The protocol is not supported, or the evaluation order is unknown. Its URLs are refused if
    /// only a broader definition would serve them.
    Skipped,
}

impl RegisteredService {
    /// Returns the status for a CAS or SAML 2 lookup, or `None` if the lookup ignores this
    /// definition.
    ///
    /// A CAS lookup treats definitions of other protocols as skipped. A SAML lookup ignores them,
    /// because entity ids are names rather than locations. A definition with an unknown protocol
    /// applies to both.
    pub(crate) fn status_for(&self, requested: ServiceProtocol) -> Option<DefinitionStatus> {
        match (requested, self.protocol) {
            (_, ServiceProtocol::Unknown) => Some(self.status),
            (requested, own) if requested == own => Some(self.status),
            (ServiceProtocol::Saml, _) => None,
            _ => Some(DefinitionStatus::Skipped),
        }
    }
}

/// The keys that identify a definition, and determine its URLs, its order and its logout requests.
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

/// Builds the placeholder for a definition that is well-formed JSON.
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
        let member = exact.or_else(misspelled);
        let stray = || (key == "serviceId").then(|| find_stray(node, key))?;
        if let Some(member) = member.or_else(stray) {
            let key = key.to_owned();
            kept.push(JsonMember {
                key,
                ..member.clone()
            });
        }
    }

    let mut service = match build_for_all_readings(node, &kept, status) {
        None if protocol.has_clients() => build_placeholder(matching_nothing(kept), status)?,
        placeholder => placeholder?,
    };
    let has_order = members
        .iter()
        .any(|member| keys_match_loosely(&member.key, "evaluationOrder"));
    if !has_order && find_stray(node, "evaluationOrder").is_some() {
        service = with_unknown_order(service);
    }

    service.protocol = protocol;
    service.document = document::to_masked_json(node);
    Some(service)
}

/// Builds a placeholder from the `kept` members of `definition`. A stray `matchingStrategy` may or may
/// not have been meant to apply, so the placeholder blocks the URLs of both readings.
fn build_for_all_readings(
    definition: &JsonNode,
    kept: &[JsonMember],
    status: DefinitionStatus,
) -> Option<RegisteredService> {
    const KEY: &str = "matchingStrategy";

    let as_written = build_placeholder(kept.to_vec(), status);
    let is_in_place = kept.iter().any(|member| member.key == KEY);
    let Some(stray) = find_stray(definition, KEY).filter(|_| !is_in_place) else {
        return as_written;
    };

    let mut members = kept.to_vec();
    members.push(JsonMember {
        key: KEY.to_owned(),
        ..stray.clone()
    });

    match (as_written, build_placeholder(members, status)) {
        (Some(mut service), Some(other)) => {
            service.matcher = other
                .matcher
                .or_full_match(&other.service_id, &service.service_id)?;
            Some(service)
        }
        (service, other) => service.or(other),
    }
}

/// Finds the field `name` at any depth and in any spelling.
fn find_stray<'n>(node: &'n JsonNode, name: &str) -> Option<&'n JsonMember> {
    match &node.value {
        JsonValue::Object(members) => members.iter().find_map(|member| {
            let is_match = to_plain_letters(&member.key).eq_ignore_ascii_case(name)
                || KnownField::guess(None, &member.key).is_some_and(|field| field.name == name);
            is_match
                .then_some(member)
                .or_else(|| find_stray(&member.node, name))
        }),
        JsonValue::Array(items) => items.iter().find_map(|item| find_stray(item, name)),
        JsonValue::Null | JsonValue::Bool(_) | JsonValue::Number(_) | JsonValue::String(_) => None,
    }
}

/// Replaces the pattern with one that matches no URL. An OIDC client never receives other services'
/// logins, so its unreadable redirect URIs need not block them.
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
        is_blank: false,
        has_joined_items: false,
    });
    members
}

/// Builds the placeholder for a definition that is not well-formed JSON.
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

/// Marks a placeholder whose evaluation order is unknown. It is evaluated first, but does not block
/// narrower ones.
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
    // An error in a pattern is usually after the host, so retry with the host alone.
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
    let mut log = ReadLog::default();
    let mut fields = super::FieldReader::from_document(node, &mut report, &mut log)?;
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

/// Returns a pattern for all URLs on the literal host that `source` starts with.
fn host_pattern(source: &str) -> Option<String> {
    let source = source.replace("\\/", "/");
    let start = source.find("://")? + 3;
    let end = start + source.get(start..)?.find('/')?;
    let host = format!("{}/.*", source.get(..end)?);
    let pattern = Pattern::compile(&host, MatchMode::Full, true).ok()?;
    pattern.is_single_host().then_some(host)
}

/// Searches malformed text for the definition's class. Policy classes map to no protocol, and are
/// ignored.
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

/// Searches malformed text for a key. Returns `None` if its value is truncated or ambiguous.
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
            is_blank: false,
            has_joined_items: false,
        });
    }
    found
}

/// Reads the value at the start of `rest`. A backslash in an invalid escape is kept, because it is
/// usually part of a pattern.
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
