//! Tests of the check for misplaced and misspelled restrictions.

use super::*;
use crate::registry::RegistrySnapshot;
use crate::yaml;

const ACCESS: &str = r#""accessStrategy": {"@class": "PDefaultRegisteredServiceAccessStrategy""#;

/// Each case has extra members, the key of the only error, and a part of its message. `ACCESS`
/// stands for the start of an access strategy.
const MISTAKES: &[(&str, &str, &str)] = &[
    (r#""operator": "AND""#, "operator", "has no effect here"),
    (
        r#""description": "Payroll enabled: false\n""#,
        "description",
        "has `enabled:` in its text",
    ),
    (
        r#"ACCESS, "rejectedAttributes": {"a": ["x"], "sso_enabled": false}}"#,
        "accessStrategy.rejectedAttributes.sso_enabled",
        "belongs in `accessStrategy`",
    ),
    (
        r#""enabled": false"#,
        "enabled",
        "belongs in `accessStrategy`",
    ),
    (
        r#""requiredAttributes": {"role": ["staff"]}"#,
        "requiredAttributes",
        "belongs in `accessStrategy`",
    ),
    (
        r#""access_strategy": {"enabled": false}"#,
        "access_strategy",
        "write `accessStrategy`",
    ),
    (
        r#"ACCESS}, "AccessStrategy": {"enabled": false}"#,
        "AccessStrategy",
        "write `accessStrategy`",
    ),
    (
        r#""acessStrategie": {"@class": "PGroovyRegisteredServiceAccessStrategy"}"#,
        "acessStrategie",
        "write `accessStrategy`",
    ),
    (
        r#""accessStrategy.enabled": false"#,
        "accessStrategy.enabled",
        "write `enabled` in `accessStrategy`",
    ),
    (
        r#""multifactor-polcy": {"bypassEnabled": false}"#,
        "multifactor-polcy",
        "write `multifactorPolicy`",
    ),
    (
        r#""mfa": {"multifactorAuthenticationProviders": ["mfa-gauth"]}"#,
        "mfa.multifactorAuthenticationProviders",
        "belongs in `multifactorPolicy`",
    ),
    (
        r#""contacts": [{"name": "Desk", "excludedAttributes": ["salary"]}]"#,
        "contacts.excludedAttributes",
        "ReturnAllAttributeReleasePolicy",
    ),
    (
        r#""properties": {"multifactorPolicy": {"forceExecution": true}}"#,
        "properties.multifactorPolicy",
        "belongs at the top level",
    ),
    (
        r#""scopes": ["openid"]"#,
        "scopes",
        "of an OIDC or OAuth client",
    ),
    (
        r#""description": "Payroll\n  accessStrategy:\n    enabled: false""#,
        "description",
        "has `accessStrategy:` in its text",
    ),
    (
        r#"ACCESS, "ipAddress": "^10"}"#,
        "accessStrategy.ipAddress",
        "HttpRequestRegisteredServiceAccessStrategy",
    ),
    (
        r#"ACCESS, "enabled": false, "enabled": true}"#,
        "accessStrategy.enabled",
        "is given twice",
    ),
    (
        r#"ACCESS, "enabled": false}, ACCESS}"#,
        "accessStrategy",
        "is given twice",
    ),
    (
        r#"ACCESS, "enabled": null}"#,
        "accessStrategy.enabled",
        "true or false",
    ),
    (
        r#"ACCESS, "rejectedAttributes": {"a": ["x"], "a": ["y"]}}"#,
        "accessStrategy.rejectedAttributes.a",
        "is given twice",
    ),
    (
        r#"ACCESS, "rejectedAttributes": {"a": ["x"], "enabled": false}}"#,
        "accessStrategy.rejectedAttributes.enabled",
        "write its value as a list",
    ),
    (
        r#"ACCESS, "requiredAttributes": {"a": ["x"]}}, "role": ["staff"]"#,
        "role",
        "belongs in the preceding `requiredAttributes`",
    ),
    (
        r#"ACCESS, "delegatedAuthenticationPolicy": {"allowedProvider": ["a"]}}"#,
        "accessStrategy.delegatedAuthenticationPolicy.allowedProvider",
        "write `allowedProviders`",
    ),
    (
        r#"ACCESS, "delegatedAuthenticationPolicy": {"ssoEnabled": false}}"#,
        "accessStrategy.delegatedAuthenticationPolicy.ssoEnabled",
        "belongs in `accessStrategy`",
    ),
    (
        r#""attributeReleasePolicy": {"@class": "PDenyAllAttributeReleasePolicy", ACCESS}}"#,
        "attributeReleasePolicy.accessStrategy",
        "belongs at the top level",
    ),
];

#[test]
fn misplaced_restriction_is_an_error_that_names_its_place() {
    for (extra, key, message) in MISTAKES {
        let (service, report) = parse_with(&extra.replace("ACCESS", ACCESS));

        assert!(service.is_none(), "{extra}");
        let [error] = report.errors.as_slice() else {
            panic!("{extra}: {report:?}");
        };
        assert!(
            error.key == *key && error.message.contains(message),
            "{extra}: {error}"
        );
    }
}

#[test]
fn harmless_fields_still_load() {
    for extra in [
        r#""enabled": true, "ssoEnabled": true, "allowedToProxy": false, "usernameAttribute": null"#,
        r#""description": "Wiki\noperator: IT services\nscopes: openid\nenvironments: test""#,
        r#""operator": "IT services", "policies": "https://example.edu/terms""#,
        r#""contacts": [{"name": "Desk", "operator": "Kim"}]"#,
        r#"ACCESS, "requiredAttributes": {"operator": "yes"}}"#,
        r#""owner": {"team": "web", "scope": "campus", "value": 3, "enabled": true}"#,
        r#""properties": {"enabled": {"values": ["false"]}, "ssoEnabled": {"values": ["no"]}}"#,
        r#""description": "Login is enabled: always.\nAsk the desk.", "Theme": "dark""#,
        r#"ACCESS, "rejectedAttributes": {"enabled": ["false"]}}, "tokenType": "JWT""#,
        r#"ACCESS, "requiredAttributes": null, "unauthorizedRedirectUrl": null}"#,
        r#""attributeReleasePolicy": {"@class": "PReturnMappedAttributeReleasePolicy", "allowedAttributes": {"expirationDate": "expires"},
            "consentPolicy": {"enabled": true, "excludedAttributes": null, "order": 0}}"#,
    ] {
        valid_service(&extra.replace("ACCESS", ACCESS));
    }
}

#[test]
fn yaml_key_without_a_value_is_an_error() {
    let text = "--- !<org.apereo.cas.services.CasRegisteredService>\nid: 7\nname: App\nserviceId: a\nlogo:\n\
                multifactorPolicy:\n  multifactorAuthenticationProviders:\n  failureMode: null\n";
    let mut report = DefinitionReport::default();

    RegisteredService::from_document(&yaml::parse(text).unwrap(), &mut report);

    let errors: Vec<_> = report
        .errors
        .iter()
        .map(|error| (error.line, error.key.as_str()))
        .collect();
    assert_eq!(
        errors,
        [(7, "multifactorPolicy.multifactorAuthenticationProviders")]
    );
}

#[test]
fn definition_that_loses_its_order_does_not_block_narrower_ones() {
    let broad = definition_text(r#""evaluation_order": 1000"#);
    let broad = RegisteredService::parse_lenient(&broad, &mut DefinitionReport::default()).unwrap();
    let narrow = definition_text(r#""evaluationOrder": 5"#)
        .replace("/.*", "/admin/.*")
        .replace("\"id\": 7", "\"id\": 8");
    let snapshot = RegistrySnapshot::new(vec![broad, parse_text(&narrow).0.unwrap()]);

    let find = |url| {
        snapshot
            .definition_for(url, None)
            .ok()
            .map(|service| service.id)
    };
    assert_eq!(find("https://app.edu/admin/users"), Some(8));
    assert_eq!(find("https://app.edu/news"), None);
}

#[test]
fn unsupported_mfa_provider_is_harmless_beside_a_supported_one() {
    let (service, report) = parse_with(
        r#""multifactorPolicy": {"multifactorAuthenticationProviders": ["mfa-yubikey", "mfa-gauth"]}"#,
    );

    assert_eq!(
        service.unwrap().factors.factors,
        [crate::factors::Factor::Totp]
    );
    assert!(
        report.warnings[0].message.starts_with("mfa-yubikey"),
        "{report:?}"
    );
}

#[test]
fn rule_in_another_letter_case_is_applied_with_a_warning() {
    for key in ["accessstrategy", "AccessStrategy", "accessStrategy "] {
        let (service, report) = parse_with(&format!(
            r#""{key}": {{"@class": "PDefaultRegisteredServiceAccessStrategy", "Enabled": false}}"#
        ));

        assert!(!service.unwrap().access.is_enabled(), "{key}");
        assert_eq!(report.errors.len(), 0, "{report:?}");
        assert_eq!(report.warnings.len(), 2, "{report:?}");
    }
}

#[test]
fn stray_matching_strategy_blocks_the_urls_of_both_readings() {
    let starts_with = r#"{"@class": "PStartsWithRegisteredServiceMatchingStrategy", "expectedUrl": "https://old.edu/"}"#;

    for (strategy, other_url) in [
        (
            r#"{"@class": "PLiteralRegisteredServiceMatchingStrategy"}"#,
            Some(r"^https://app\.edu/.*"),
        ),
        (starts_with, Some("https://old.edu/news")),
        (
            r#"{"@class": "PStartsWithRegisteredServiceMatchingStrategy"}"#,
            None,
        ),
        (r#""regex""#, None),
    ] {
        let text = definition_text(&format!(r#""matching_strategy": {strategy}"#));
        let service =
            RegisteredService::parse_lenient(&text, &mut DefinitionReport::default()).unwrap();

        assert_eq!(service.status, DefinitionStatus::Rejected, "{strategy}");
        for url in other_url.into_iter().chain(["https://app.edu/news"]) {
            assert_eq!(service.matches(url), Ok(true), "{strategy} {url}");
        }
        assert_eq!(
            service.matches("https://other.edu/"),
            Ok(false),
            "{strategy}"
        );
    }
}

#[test]
fn overindented_list_item_blocks_only_its_own_definition() {
    let text = "--- !<org.apereo.cas.services.CasRegisteredService>
id: 7
name: App
serviceId: https://app.edu/
matchingStrategy: !<org.apereo.cas.services.LiteralRegisteredServiceMatchingStrategy> {}
accessStrategy: !<org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy>
  rejectedAttributes:
    role:
    - guest
      - former
    unit:
    - Staff - IT
";
    let mut report = DefinitionReport::default();

    let service =
        RegisteredService::from_parse_result(text, &yaml::parse(text), &mut report).unwrap();

    assert_eq!(service.status, DefinitionStatus::Rejected);
    assert_eq!(service.matches("https://app.edu/"), Ok(true));
    let keys: Vec<_> = report
        .errors
        .iter()
        .map(|error| error.key.as_str())
        .collect();
    assert_eq!(keys, ["accessStrategy.rejectedAttributes.role"]);
}
