//! Tests that a definition is rejected if ignoring a key would silently change its effect.

use crate::testing::parse_with;

const ACCESS: &str = "\"accessStrategy\": {\"@class\": \"P";
const RELEASE: &str = "\"attributeReleasePolicy\": {\"@class\": \"P";
const USERNAME: &str = "\"usernameAttributeProvider\": {\"@class\": \"P";

/// Each case has an extra JSON member, split into a prefix and the rest, and the key that the error
/// must name.
const CASES: &[(&str, &str, &str)] = &[
    (
        "",
        r#""singleSignOnParticipationPolicy": {"@class": "PX", "a": 1}"#,
        "singleSign",
    ),
    (
        "",
        r#""singleSignOnParticipationPolicy": {"@class": "PDefaultRegisteredServiceSingleSignOnParticipationPolicy",
            "createCookieOnRenewedAuthentication": "FALSE"}"#,
        "singleSignOnParticipationPolicy.createCookie",
    ),
    ("", r#""environments": ["prod"]"#, "environments"),
    ("", r#""redirectUrl": "javascript:alert(1)""#, "redirectUrl"),
    (
        "",
        r#""redirectUrl": "https://a.edu\\@evil.example/""#,
        "redirectUrl",
    ),
    (
        ACCESS,
        r#"DefaultRegisteredServiceAccessStrategy", "unauthorizedRedirectUrl": "https://a@b/"}"#,
        "accessStrategy.unauthorizedRedirectUrl",
    ),
    ("", r#""someNewPolicy": {"a": 1}"#, "someNewPolicy"),
    ("", r#""requiredHandlers": {"a": 1}"#, "requiredHandlers"),
    (
        ACCESS,
        r#"DefaultRegisteredServiceAccessStrategy", "newKey": 1}"#,
        "accessStrategy.newKey",
    ),
    (
        ACCESS,
        r#"DefaultRegisteredServiceAccessStrategy", "activationCriteria": {"a": 1}}"#,
        "accessStrategy.activationCriteria",
    ),
    (
        ACCESS,
        r#"RemoteEndpointServiceAccessStrategy"}"#,
        "accessStrategy.@class",
    ),
    (
        "",
        r#""accessStrategy": {"@class": "edu.my.DefaultRegisteredServiceAccessStrategy"}"#,
        "accessStrategy.@class",
    ),
    (
        ACCESS,
        r#"ChainingRegisteredServiceAccessStrategy"}"#,
        "accessStrategy.strategies",
    ),
    (
        ACCESS,
        r#"DefaultRegisteredServiceAccessStrategy", "requiredAttributes": {"a": ["("]}}"#,
        "accessStrategy.requiredAttributes",
    ),
    (
        ACCESS,
        r#"DefaultRegisteredServiceAccessStrategy", "rejectedAttributes": {"a": []}}"#,
        "accessStrategy.rejectedAttributes",
    ),
    (
        ACCESS,
        r#"DefaultRegisteredServiceAccessStrategy", "requiredAttributes": {"a": ["groovy {x}"]}}"#,
        "accessStrategy.requiredAttributes",
    ),
    (
        ACCESS,
        r#"DefaultRegisteredServiceAccessStrategy", "enabled": "perhaps"}"#,
        "accessStrategy.enabled",
    ),
    (
        ACCESS,
        r#"TimeBasedRegisteredServiceAccessStrategy", "startingDateTime": "soon"}"#,
        "accessStrategy.starting",
    ),
    (
        ACCESS,
        r#"TimeBasedRegisteredServiceAccessStrategy", "zoneId": "Nowhere"}"#,
        "accessStrategy.zoneId",
    ),
    (
        ACCESS,
        r#"HttpRequestRegisteredServiceAccessStrategy", "headers": {"a b": "x"}}"#,
        "accessStrategy.headers",
    ),
    (
        "",
        r#""multifactorPolicy": {"multifactorAuthenticationProviders": ["mfa-yubikey"]}"#,
        "multifactorPolicy.multifactor",
    ),
    (
        "",
        r#""multifactorPolicy": {"@class": "PGroovyRegisteredServiceMultifactorPolicy"}"#,
        "multifactorPolicy.@class",
    ),
    (
        "",
        r#""authenticationPolicy": {"criteria": {"@class": "PGroovyRegisteredServiceAuthenticationPolicyCriteria"}}"#,
        "authenticationPolicy.criteria",
    ),
    (
        "",
        r#""expirationPolicy": {"expirationDate": "the day after"}"#,
        "expirationPolicy.expirationDate",
    ),
    (
        RELEASE,
        r#"ReturnAllAttributeReleasePolicy", "attributeFilter": {"pattern": "x"}}"#,
        "attributeReleasePolicy.attributeFilter",
    ),
    (
        RELEASE,
        r#"ReturnAllAttributeReleasePolicy", "authorizedToReleaseCredentialPassword": true}"#,
        "attributeReleasePolicy.authorized",
    ),
    (
        RELEASE,
        r#"ReturnAllAttributeReleasePolicy", "consentPolicy": {"status": "TRUE"}}"#,
        "attributeReleasePolicy.consentPolicy.status",
    ),
    (
        RELEASE,
        r#"ReturnAllAttributeReleasePolicy", "principalAttributesRepository": {"@class": "PCaching"}}"#,
        "attributeReleasePolicy.principalAttributesRepository",
    ),
    (
        RELEASE,
        r#"ReturnAllAttributeReleasePolicy", "principalIdAttribute": "user"}"#,
        "attributeReleasePolicy.principalId",
    ),
    (
        RELEASE,
        r#"GroovyScriptAttributeReleasePolicy"}"#,
        "attributeReleasePolicy.@class",
    ),
    (
        RELEASE,
        r#"ReturnEnvironmentAttributeReleasePolicy"}"#,
        "attributeReleasePolicy.@class",
    ),
    (
        RELEASE,
        r#"ReturnRestfulAttributeReleasePolicy"}"#,
        "attributeReleasePolicy.@class",
    ),
    (
        RELEASE,
        r#"ReturnMappedAttributeReleasePolicy", "allowedAttributes": {"a": "file:/x.groovy"}}"#,
        "attributeReleasePolicy.allowedAttributes",
    ),
    (
        RELEASE,
        r##"ReturnStaticAttributeReleasePolicy", "allowedAttributes": {"a": ["#{x}"]}}"##,
        "attributeReleasePolicy.allowedAttributes",
    ),
    (
        RELEASE,
        r#"PatternMatchingAttributeReleasePolicy", "allowedAttributes": {"a": {"pattern": "(x)", "transform": "${2}"}}}"#,
        "attributeReleasePolicy.allowedAttributes.a.transform",
    ),
    (
        "",
        r#""serviceTicketExpirationPolicy": {"numberOfUses": 5}"#,
        "serviceTicketExpirationPolicy.numberOfUses",
    ),
    (
        "",
        r#""proxyTicketExpirationPolicy": {"timeToLive": 4000}"#,
        "proxyTicketExpirationPolicy.timeToLive",
    ),
    (
        "",
        r#""proxyGrantingTicketExpirationPolicy": {"timeToKillInSeconds": 60}"#,
        "proxyGrantingTicketExpirationPolicy.timeToKill",
    ),
    (
        "",
        r#""ticketGrantingTicketExpirationPolicy": {"timeToKillInSeconds": "soon"}"#,
        "ticketGrantingTicketExpirationPolicy.timeToKill",
    ),
    (
        "",
        r#""ticketGrantingTicketExpirationPolicy": {"userAgents": {"Firefox": 60}}"#,
        "ticketGrantingTicketExpirationPolicy.userAgents",
    ),
    (
        "",
        r#""ticketGrantingTicketExpirationPolicy": {"ipAddresses": {"^10\\.": 60}}"#,
        "ticketGrantingTicketExpirationPolicy.ipAddresses",
    ),
    (
        USERNAME,
        r#"DefaultRegisteredServiceUsernameProvider", "encryptUsername": true}"#,
        "usernameAttributeProvider",
    ),
    (
        USERNAME,
        r#"PairwiseOidcRegisteredServiceUsernameAttributeProvider"}"#,
        "usernameAttributeProvider.@class",
    ),
    (
        USERNAME,
        r#"GroovyRegisteredServiceUsernameProvider"}"#,
        "usernameAttributeProvider.@class",
    ),
    (
        USERNAME,
        r#"AnonymousRegisteredServiceUsernameAttributeProvider"}"#,
        "usernameAttributeProvider.persistentIdGenerator",
    ),
    (
        "",
        r#""matchingStrategy": {"@class": "POtherStrategy"}"#,
        "matchingStrategy.@class",
    ),
    (
        "",
        r#""proxyPolicy": {"@class": "PRegexMatchingRegisteredServiceProxyPolicy"}"#,
        "proxyPolicy.pattern",
    ),
    ("", r#""logoutUrl": "javascript:alert(1)""#, "logoutUrl"),
    ("", r#""responseType": "FAX""#, "responseType"),
    (
        "",
        r#""publicKey": {"location": "classpath:key.pem"}"#,
        "publicKey",
    ),
    (
        "",
        r#""properties": {"jwtAsServiceTicket": {"values": ["true"]}}"#,
        "properties.jwtAsServiceTicket",
    ),
];

#[test]
fn unsupported_and_invalid_settings_are_rejected() {
    for (prefix, rest, key) in CASES {
        let extra = format!("{prefix}{rest}");
        let (service, report) = parse_with(&extra);
        assert!(service.is_none(), "{extra}");
        let has_expected_error = report
            .errors
            .iter()
            .any(|e| e.key.starts_with(key) && (6..=8).contains(&e.line));
        assert!(has_expected_error, "{extra}: {report:?}");
    }
}
