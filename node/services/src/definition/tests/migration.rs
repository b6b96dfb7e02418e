//! Tests with definitions migrated from Apereo CAS.

use super::*;
use crate::testing::{request_at, test_user};

fn warning_keys(report: &DefinitionReport) -> Vec<&str> {
    let warnings = report.warnings.iter();
    warnings.map(|warning| warning.key.as_str()).collect()
}

#[test]
fn apereo_quirks_load_with_warnings() {
    for (extra, key) in [
        (
            r#""attributeReleasePolicy": {"@class": "PReturnAllAttributeReleasePolicy",
            "principalAttributesRepository": {
                "@class": "org.apereo.cas.authentication.principal.DefaultPrincipalAttributesRepository",
                "attributeRepositoryIds": ["java.util.HashSet", ["Staff"]]}}"#,
            "attributeReleasePolicy.principalAttributesRepository.attributeRepositoryIds",
        ),
        (
            r#""usernameAttributeProvider": {"usernameAttribute": "eppn,uid",
            "@class": "PPrincipalAttributeRegisteredServiceUsernameProvider"}"#,
            "usernameAttributeProvider.usernameAttribute",
        ),
        (
            r#""evaluationOrder": 7, "evaluationOrder": 9"#,
            "evaluationOrder",
        ),
        (
            r#""proxyPolicy": {"@class": "PRefuseRegisteredServiceProxyPolicy", "pattern": "x"}"#,
            "proxyPolicy.pattern",
        ),
        (
            r#""attributeReleasePolicy": {"@class": "PDenyAllAttributeReleasePolicy",
            "allowedAttributes": ["mail"]}"#,
            "attributeReleasePolicy.allowedAttributes",
        ),
        (
            r#""accessStrategy": {"@class": "PDefaultRegisteredServiceAccessStrategy",
            "enabled": false, "newRule": "x"}"#,
            "accessStrategy.newRule",
        ),
    ] {
        let (service, report) = parse_with(extra);
        let service = service.unwrap_or_else(|| panic!("{extra}: {report:?}"));
        assert_eq!(warning_keys(&report), [key], "{extra}");
        assert!(service.evaluation_order == 0 || service.evaluation_order == 9);
    }
}

#[test]
fn empty_name_falls_back_to_description_or_pattern() {
    for (name, extra, expected) in [
        ("", r#""description": "Exams""#, "Exams"),
        (" ", "", r"^https://app\.edu/.*"),
        ("2024", "", "2024"),
    ] {
        let source = definition_text(extra).replace("\"App\"", &format!("\"{name}\""));
        let (service, report) = parse_text(&source.replace("\"2024\"", "2024"));
        let service = service.unwrap_or_else(|| panic!("{report:?}"));
        assert_eq!(service.name, expected);
        assert_eq!(
            warning_keys(&report).contains(&"name"),
            name.trim().is_empty()
        );
    }
}

#[test]
fn zones_may_be_offsets() {
    for (zone, start_hour) in [("UTC+2", 10), ("+02:00", 10), ("Z", 12), ("GMT-01:00", 13)] {
        let service = valid_service(&format!(
            r#""accessStrategy": {{"@class": "PTimeBasedRegisteredServiceAccessStrategy",
            "startingDateTime": "1970-01-01T12:00:00", "zoneId": "{zone}"}}"#
        ));
        let headers = http::HeaderMap::new();
        let hour = 3_600_000;
        assert!(
            service.allows_request(&request_at(start_hour * hour, &headers)),
            "{zone}"
        );
        assert!(
            !service.allows_request(&request_at(start_hour * hour - 1, &headers)),
            "{zone}"
        );
    }
}

#[test]
fn access_is_limited_to_listed_handlers() {
    let headers = http::HeaderMap::new();
    let criteria = r#""criteria": {"@class": "PAllowedAuthenticationHandlersRegisteredServiceAuthenticationPolicyCriteria"}"#;
    for (extra, allows_staff, allows_file) in [
        (
            r#""requiredHandlers": ["java.util.HashSet", ["Staff"]]"#.to_owned(),
            true,
            false,
        ),
        (
            format!(
                r#""authenticationPolicy": {{"requiredAuthenticationHandlers": ["java.util.TreeSet", ["staff"]], {criteria}}}"#
            ),
            true,
            false,
        ),
        (
            r#""authenticationPolicy": {"excludedAuthenticationHandlers": ["staff"]}"#.to_owned(),
            false,
            true,
        ),
        (r#""requiredHandlers": []"#.to_owned(), true, true),
    ] {
        let service = valid_service(&extra);
        for (handler, is_granted) in [("staff", allows_staff), ("file", allows_file)] {
            let access = service.check_access(&test_user(), handler, &request_at(0, &headers));
            assert_eq!(
                access == AccessDecision::Granted,
                is_granted,
                "{handler}: {extra}"
            );
        }
    }
}

/// Apereo CAS 6.6 exposes the credential type to access rules.
#[test]
fn rules_can_test_credential_type() {
    let headers = http::HeaderMap::new();
    for (list, pattern, expected) in [
        ("rejected", "UsernamePassword", AccessDecision::Denied),
        ("rejected", "X509", AccessDecision::Granted),
        (
            "required",
            "^UsernamePasswordCredential$",
            AccessDecision::Granted,
        ),
        ("required", "Token", AccessDecision::Denied),
    ] {
        let service = valid_service(&format!(
            r#""accessStrategy": {{"@class": "PDefaultRegisteredServiceAccessStrategy",
            "{list}Attributes": {{"credentialType": ["{pattern}"]}}}}"#
        ));
        assert_eq!(
            service.check_access(&test_user(), "file", &request_at(0, &headers)),
            expected,
            "{list} {pattern}"
        );
    }
}

#[test]
fn templates_and_authentication_attributes_are_rejected() {
    for (extra, key) in [
        (r#""templateName": "Staff""#, "templateName"),
        (
            r#""accessStrategy": {"@class": "PDefaultRegisteredServiceAccessStrategy",
            "rejectedAttributes": {"authenticationMethod": ["LDAP"]}}"#,
            "accessStrategy.rejectedAttributes",
        ),
    ] {
        let (service, report) = parse_with(extra);
        assert!(service.is_none(), "{extra}");
        let errors: Vec<&str> = report
            .errors
            .iter()
            .map(|error| error.key.as_str())
            .collect();
        assert_eq!(errors, [key], "{extra}");
    }
}

#[test]
fn unsupported_protocol_is_skipped() {
    let text = definition_text("").replace("services.Cas", "ws.idp.services.WSFederation");
    let mut report = DefinitionReport::default();
    let service = RegisteredService::parse_lenient(&text, &mut report).unwrap();
    assert_eq!(service.status, DefinitionStatus::Skipped);
    let message = "is a WS-Federation relying party";
    assert!(
        report.errors.is_empty() && report.warnings[0].message.starts_with(message),
        "{report:?}"
    );
    assert!(RegisteredService::parse(&text, &mut report).is_none());
}
