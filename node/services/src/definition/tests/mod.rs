//! Tests of the definition parser.

mod migration;
mod mutations;
mod oidc;
mod placement;
mod rejected;
mod saml;

use super::*;
use crate::testing::{definition_text, parse_with, valid_service};

fn parse_text(text: &str) -> (Option<RegisteredService>, DefinitionReport) {
    let mut report = DefinitionReport::default();
    let service = RegisteredService::parse(text, &mut report);
    (service, report)
}

macro_rules! testdata {
    ($name:literal) => {
        include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/testdata/definitions/",
            $name
        ))
    };
}
use testdata;

#[test]
fn loads_definition_with_proxy_policy() {
    let (service, report) = parse_text(testdata!("Portal-100.json"));
    let service = service.unwrap();
    assert_eq!((service.id, service.evaluation_order), (100, 10));
    assert_eq!(
        service.logout_urls,
        ["https://portal.example.edu/cas-logout"]
    );
    assert_eq!(service.matches("https://PORTAL.example.edu/a"), Ok(true));
    assert!(service.proxy.allows("https://portal.example.edu/pgt"));
    assert!(!service.proxy.allows("https://portal.example.edu/pgt/x"));
    assert!(report.warnings.is_empty(), "{report:?}");
}

#[test]
fn loads_definition_with_sso_disabled() {
    let (service, report) = parse_text(testdata!("Payroll-300.json"));
    let service = service.unwrap_or_else(|| panic!("{report:?}"));
    assert!(!service.access.sso_enabled());
    assert_eq!(service.lifetimes.service_ticket, Some(5));
    assert_eq!(service.logout_type, LogoutType::FrontChannel);
    assert!(!service.release.authentication);
    assert_eq!(report, DefinitionReport::default());
}

#[test]
fn loads_hjson() {
    let (service, report) = parse_text(testdata!("Library-1010.json"));
    let service = service.unwrap_or_else(|| panic!("{report:?}"));
    assert_eq!(service.name, "Library discovery");
    let description = "Search for books and papers.\nNobody learns who is searching.";
    assert_eq!(service.description.as_deref(), Some(description));
    assert_eq!(report, DefinitionReport::default());
}

#[test]
fn reads_expiration_policies() {
    let lifetimes = |policy: &str, body: &str| {
        valid_service(&format!("\"{policy}ExpirationPolicy\": {{{body}}}")).lifetimes
    };
    let defaults = ServiceLifetimes::default();
    for (policy, body, expected) in [
        (
            "serviceTicket",
            "\"numberOfUses\": 1, \"timeToLive\": \"PT5S\"",
            ServiceLifetimes {
                service_ticket: Some(5),
                ..defaults
            },
        ),
        (
            "proxyTicket",
            "\"numberOfUses\": \"1\", \"timeToLive\": 300",
            ServiceLifetimes {
                proxy_ticket: Some(300),
                ..defaults
            },
        ),
        (
            "proxyGrantingTicket",
            "\"maxTimeToLiveInSeconds\": \"3600\"",
            ServiceLifetimes {
                proxy_granting_ticket: Some(3600),
                ..defaults
            },
        ),
        (
            "ticketGrantingTicket",
            "\"maxTimeToLiveInSeconds\": \"PT8H\"",
            ServiceLifetimes {
                session: Some(28_800),
                ..defaults
            },
        ),
        (
            "ticketGrantingTicket",
            "\"maxTimeToLiveInSeconds\": 7200, \"timeToKillInSeconds\": \"PT10M\"",
            ServiceLifetimes {
                session: Some(7_200),
                session_idle: Some(600),
                ..defaults
            },
        ),
        (
            "ticketGrantingTicket",
            "\"maxTimeToLiveInSeconds\": 0, \"timeToKillInSeconds\": 0, \"userAgents\": {}",
            defaults,
        ),
    ] {
        assert_eq!(lifetimes(policy, body), expected, "{policy} {body}");
    }
}

#[test]
fn empty_exported_policies_are_ignored() {
    let (service, report) = parse_with(
        r#""multifactorPolicy": {"@class": "PDefaultRegisteredServiceMultifactorPolicy",
            "failureMode": "UNDEFINED",
            "multifactorAuthenticationProviders": ["java.util.HashSet", []]},
        "authenticationPolicy": {"@class": "PX"}, "expirationPolicy": {"deleteWhenExpired": false},
        "environments": ["java.util.HashSet", []], "accessStrategy": null,
        "acceptableUsagePolicy": {"@class": "PX", "enabled": true},
        "webflowInterruptPolicy": {"@class": "PX", "enabled": true, "forceExecution": "UNDEFINED"},
        "surrogatePolicy": {"@class": "PX", "enabled": false, "attributeName": "x"},
        "singleSignOnParticipationPolicy":
            {"@class": "PDefaultRegisteredServiceSingleSignOnParticipationPolicy"},
        "contacts": ["java.util.ArrayList", [{"name": "x"}]]"#,
    );
    assert!(service.is_some(), "{report:?}");
    assert!(report.warnings.is_empty(), "{report:?}");
}

#[test]
fn ignored_keys_cause_warnings() {
    for (extra, key) in [
        ("\"favouriteColour\": \"green\"", "favouriteColour"),
        ("\"locale\": \"de\"", "locale"),
        (
            "\"multifactorPolicy\": {\"failureMode\": \"PHANTOM\"}",
            "multifactorPolicy.failureMode",
        ),
        (
            "\"multifactorPolicy\": {\"bypassForRequestIpAddress\": \"^10\\\\.\"}",
            "multifactorPolicy.bypassForRequestIpAddress",
        ),
        ("\"supportedProtocols\": [\"CAS20\"]", "supportedProtocols"),
        (
            "\"acceptableUsagePolicy\": {\"text\": \"x\"}",
            "acceptableUsagePolicy",
        ),
        (
            "\"webflowInterruptPolicy\": {\"forceExecution\": \"TRUE\"}",
            "webflowInterruptPolicy",
        ),
        (
            "\"logoutType\": \"NONE\", \"logoutUrl\": \"https://a/\"",
            "logoutUrl",
        ),
        (
            "\"properties\": {\"corsAllowedOrigins\": {\"values\": [\"x\"]}}",
            "properties.corsAllowedOrigins",
        ),
        (
            "\"matchingStrategy\": {\"@class\": \"PLiteralRegisteredServiceMatchingStrategy\"}",
            "serviceId",
        ),
        (
            "\"expirationPolicy\": {\"expirationDate\": \"2030-01-01\", \"deleteWhenExpired\": true}",
            "expirationPolicy.deleteWhenExpired",
        ),
    ] {
        let (service, report) = parse_with(extra);
        assert!(service.is_some(), "{extra}: {report:?}");
        let keys: Vec<&str> = report.warnings.iter().map(|w| w.key.as_str()).collect();
        assert_eq!(keys, [key], "{extra}");
    }
}

#[test]
fn missing_required_keys_are_errors() {
    let (service, report) =
        parse_text("{\"@class\": \"org.apereo.cas.services.CasRegisteredService\"}");
    assert!(service.is_none());
    let keys: Vec<&str> = report.errors.iter().map(|e| e.key.as_str()).collect();
    assert_eq!(keys, ["id", "name", "serviceId"]);
    for (text, message) in [
        ("[]", "a definition is an object"),
        (
            "{}",
            "is missing; write org.apereo.cas.services.CasRegisteredService",
        ),
    ] {
        let (service, report) = parse_text(text);
        assert!(service.is_none(), "{text}");
        assert!(report.errors[0].message.starts_with(message), "{report:?}");
    }
}

#[test]
fn supports_all_matching_strategies() {
    let matches_with = |body: &str, url: &str| {
        let text = definition_text(&format!("\"matchingStrategy\": {{\"@class\": \"P{body}}}"));
        let text = text.replace("^https://app\\\\.edu/.*", "https://a.edu/x");
        parse_text(&text).0.unwrap().matches(url).unwrap()
    };
    let full = "FullRegexRegisteredServiceMatchingStrategy\"";
    let partial = "PartialRegexRegisteredServiceMatchingStrategy\"";
    let literal = "LiteralRegisteredServiceMatchingStrategy\"";
    let ignore_case = "LiteralRegisteredServiceMatchingStrategy\", \"caseInsensitive\": true";
    let prefix = "StartsWithRegisteredServiceMatchingStrategy\", \"expectedUrl\": \"https://B/\"";
    for (body, url, expected) in [
        (full, "https://a.edu/x", true),
        (full, "https://A.EDU/x", true),
        (full, "https://a.edu/xyz", false),
        (full, "https://aXedu/x", true),
        (partial, "https://a.edu/xyz", true),
        (partial, "see https://a.edu/x", true),
        (partial, "https://b.edu/x", false),
        (literal, "https://a.edu/x", true),
        (literal, "https://A.edu/x", false),
        (literal, "https://aXedu/x", false),
        (ignore_case, "https://A.edu/X", true),
        (prefix, "https://b/anything", true),
        (prefix, "https://bb/", false),
        (prefix, "https", false),
    ] {
        assert_eq!(matches_with(body, url), expected, "{body} {url}");
    }
}

#[test]
fn document_keeps_ignored_keys() {
    let service = valid_service(
        r#""contacts": ["java.util.ArrayList", [{"name": "Desk", "email": "d@x.edu"}]],
        "properties": {"@class": "java.util.HashMap", "room": {"values": [7]}}, "tags": ["a"]"#,
    );
    let document = &service.document;
    assert_eq!(document["contacts"][1][0]["email"], "d@x.edu");
    assert_eq!(document["properties"]["room"]["values"][0], 7);
    assert_eq!(document["tags"][0], "a");
    assert_eq!(document["id"], 7);
}
