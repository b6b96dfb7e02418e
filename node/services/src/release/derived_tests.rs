//! Tests of access rules on the attributes that a release policy makes.

use castor_user::{UnknownAttribute, UnknownCause, User};
use http::HeaderMap;

use crate::RegisteredService;
use crate::access::AccessDecision::{self, Denied, Granted, Unknown};
use crate::definition::DefinitionReport;
use crate::rules::fit_into_session;
use crate::testing::{definition_text, request_at, stored_user};

const CAS: (&str, &str) = ("CasRegisteredService", "");
const SAML: (&str, &str) = (
    "SamlRegisteredService",
    r#", "metadataLocation": "/sp.xml""#,
);
const OIDC: (&str, &str) = (
    "OidcRegisteredService",
    r#", "clientId": "app", "clientSecret": "a-long-random-secret""#,
);

const RENAMED: &str = r#"{"@class": "PReturnMappedAttributeReleasePolicy", "allowedAttributes": {"status": "standing"}}"#;
const CHAINED: &str = r#"{"@class": "PChainingAttributeReleasePolicy", "policies": [
    {"@class": "PReturnMappedAttributeReleasePolicy", "allowedAttributes": {"status": "state"}},
    {"@class": "PReturnLinkedAttributeReleasePolicy", "allowedAttributes": {"standing": ["rank", "state"]}}]}"#;

/// Parses a definition with a release policy, and one rule that `attribute` matches `pattern`.
fn parse(
    protocol: (&str, &str),
    policy: &str,
    list: &str,
    rule: (&str, &str),
) -> (RegisteredService, DefinitionReport) {
    let (class, fields) = protocol;
    let (attribute, pattern) = rule;
    let text = definition_text(&format!(
        r#""attributeReleasePolicy": {policy}, "accessStrategy": {{"@class": "PDefaultRegisteredServiceAccessStrategy",
        "{list}Attributes": {{"{attribute}": ["{pattern}"]}}}}{fields}"#
    ));

    let mut report = DefinitionReport::default();
    let service =
        RegisteredService::parse(&text.replace("CasRegisteredService", class), &mut report);
    (
        service.unwrap_or_else(|| panic!("{text}: {report:?}")),
        report,
    )
}

fn user_with(name: &str, values: &[&str]) -> User {
    let values = values.iter().map(|value| (*value).to_owned()).collect();
    stored_user("casuser", vec![(name.to_owned(), values)])
}

fn decide(service: &RegisteredService, user: &User) -> AccessDecision {
    service.check_access(user, "file", &request_at(0, &HeaderMap::new()))
}

#[test]
fn rules_see_the_attributes_that_the_policy_makes() {
    let suspended = user_with("status", &["suspended"]);

    for (policy, attribute, pattern) in [
        (RENAMED, "standing", "^suspended$"),
        (RENAMED, "status", "^suspended$"),
        (CHAINED, "Standing", "^suspended$"),
        (
            r#"{"@class": "PReturnAllowedAttributeReleasePolicy", "principalIdAttribute": "login"}"#,
            "login",
            "^casuser$",
        ),
        (
            r#"{"@class": "PReturnStaticAttributeReleasePolicy", "allowedAttributes": {"site": ["north"]}}"#,
            "site",
            "^north$",
        ),
        (
            r#"{"@class": "PPatternMatchingAttributeReleasePolicy", "allowedAttributes": {"status": {"pattern": "^(sus)", "transform": "${1}"}}}"#,
            "status",
            "^sus$",
        ),
        (
            r#"{"@class": "PReturnAllAttributeReleasePolicy", "attributeFilter": {"@class": "PRegisteredServiceMutantRegexAttributeFilter",
            "patterns": {"status": "suspended -> out"}}}"#,
            "status",
            "^out$",
        ),
    ] {
        for protocol in [CAS, SAML, OIDC] {
            for (list, pattern, expected) in [
                ("rejected", pattern, Denied),
                ("required", pattern, Granted),
                ("rejected", "^other$", Granted),
            ] {
                let (service, _) = parse(protocol, policy, list, (attribute, pattern));
                assert_eq!(
                    decide(&service, &suspended),
                    expected,
                    "{protocol:?} {list} {pattern} {policy}"
                );
            }
        }
    }
}

#[test]
fn rules_see_the_claims_of_a_scope_policy() {
    let policy = r#"{"@class": "org.apereo.cas.oidc.claims.OidcCustomScopeAttributeReleasePolicy", "scopeName": "campus",
        "allowedAttributes": ["standing"], "claimMappings": {"standing": "status"}}"#;
    let (client, _) = parse(OIDC, policy, "rejected", ("standing", "suspended"));

    assert_eq!(
        decide(&client, &user_with("status", &["suspended"])),
        Denied
    );
}

#[test]
fn filtered_values_are_not_seen_under_the_new_name() {
    let policy = r#"{"@class": "PReturnMappedAttributeReleasePolicy", "allowedAttributes": {"status": "standing"},
        "attributeFilter": {"@class": "PRegisteredServiceRegexAttributeFilter", "pattern": "good"}}"#;
    let (service, _) = parse(CAS, policy, "required", ("standing", "active"));

    assert_eq!(decide(&service, &user_with("status", &["active"])), Denied);
}

#[test]
fn attribute_made_from_an_unknown_one_is_unknown() {
    let mut user = user_with("mail", &["casey@example.edu"]);
    user.attributes
        .add_unknown(UnknownAttribute::new("status", UnknownCause::SourceDown));

    for policy in [RENAMED, CHAINED] {
        for list in ["required", "rejected"] {
            let (service, _) = parse(CAS, policy, list, ("standing", "suspended"));

            assert_eq!(decide(&service, &user), Unknown, "{list} {policy}");
            assert_eq!(
                service.access.find_unknown(&user),
                Some(("status", UnknownCause::SourceDown))
            );
        }
    }
}

#[test]
fn rule_on_a_renamed_attribute_works_if_that_is_too_large_for_a_session() {
    let (service, _) = parse(CAS, RENAMED, "rejected", ("standing", "^suspended$"));
    let filler = "x".repeat(castor_config::MAX_SESSION_ATTRIBUTE_BYTES);

    for (status, expected) in [("suspended", Denied), ("active", Granted)] {
        let mut user = user_with("status", &[&filler, status]);
        fit_into_session(&mut user, service.conditions());

        assert!(user.attributes.find_unknown("status").is_some());
        assert_eq!(decide(&service, &user), expected, "{status}");
    }
}

#[test]
fn values_that_depend_on_the_sp_never_grant_access() {
    let policy = r#"{"@class": "PRefedsRSAttributeReleasePolicy", "useUniformResourceName": true}"#;
    let mail = "urn:oid:0.9.2342.19200300.100.1.3";
    let user = user_with("email", &["casey@guest.edu"]);

    for (list, pattern, expected) in [
        ("rejected", "guest", Denied),
        ("required", "guest", Denied),
        ("rejected", "other", Granted),
    ] {
        let (service, report) = parse(SAML, policy, list, (mail, pattern));

        assert_eq!(decide(&service, &user), expected, "{list} {pattern}");
        assert!(
            report
                .warnings
                .iter()
                .any(|warning| warning.key == "accessStrategy"),
            "{report:?}"
        );
    }
}

#[test]
fn policy_that_only_selects_is_not_evaluated_for_access() {
    let (service, _) = parse(
        CAS,
        r#"{"@class": "PReturnAllAttributeReleasePolicy"}"#,
        "required",
        ("status", "active"),
    );

    assert!(service.access.attribute_rules()[0].derived.is_none());
}

#[test]
fn check_warns_where_derived_values_change_who_is_admitted() {
    let fixed = r#"{"@class": "PReturnStaticAttributeReleasePolicy", "allowedAttributes": {"role": ["staff"]}}"#;
    let extracted = r#"{"@class": "PPatternMatchingAttributeReleasePolicy", "allowedAttributes": {"memberOf": {"pattern": "^cn=(.+),", "transform": "${1}"}}}"#;

    for (policy, list, rule, expected) in [
        (
            fixed,
            "required",
            ("role", "staff"),
            Some("admits everybody"),
        ),
        (fixed, "required", ("role", "admin"), None),
        (
            RENAMED,
            "required",
            ("standing", "good"),
            Some("also satisfy the rule"),
        ),
        (RENAMED, "rejected", ("standing", "suspended"), None),
        (
            extracted,
            "rejected",
            ("memberOf", "^cn=banned,"),
            Some("fit into a session"),
        ),
    ] {
        let (service, _) = parse(CAS, policy, list, rule);

        let warnings = crate::mistakes::find_warnings(&service);
        assert_eq!(
            warnings.len(),
            usize::from(expected.is_some()),
            "{warnings:?}"
        );
        if let Some(text) = expected {
            assert!(warnings[0].message.contains(text), "{warnings:?}");
        }
    }
}
