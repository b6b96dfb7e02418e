//! Tests with OIDC and OAuth 2 client definitions from Apereo CAS.

use castor_oidc::claims::{ClaimMapping, UserinfoFormat};
use castor_signing::KeyKind;
use castor_user::UserName;
use serde_json::{Value as Json, json as value};

use super::*;
use crate::oidc::{AllowedGrant, ClientAuthMethod, RedirectUris, TokenLifetimes};
use crate::registry::RegistrySnapshot;
use crate::testing::test_user;

const OIDC: &str = "org.apereo.cas.services.OidcRegisteredService";
const OAUTH: &str = "org.apereo.cas.support.oauth.services.OAuthRegisteredService";
const URI: &str = "https://app.edu/cb";

/// Parses a client definition with the given redirect URIs and extra fields.
fn read_client(
    class: &str,
    uris: &str,
    extra: &str,
) -> (Option<RegisteredService>, DefinitionReport) {
    let mut members = vec!["\"clientId\": \"app\""];
    if !extra.contains("\"clientSecret\"") && !extra.contains("AuthenticationMethod") {
        members.push("\"clientSecret\": \"s3cret\"");
    }
    members.extend(Some(extra).filter(|extra| !extra.is_empty()));
    let text = definition_text(&members.join(", "));
    let text = text.replace("org.apereo.cas.services.CasRegisteredService", class);
    let pattern = value!(uris).to_string();
    parse_text(&text.replace(r#""^https://app\\.edu/.*""#, &pattern))
}

fn client(uris: &str, extra: &str) -> RegisteredService {
    let (service, report) = read_client(OIDC, uris, extra);
    service.unwrap_or_else(|| panic!("{uris} {extra}: {report:?}"))
}

fn client_settings(extra: &str) -> OidcClientSettings {
    client(URI, extra).oidc.unwrap().as_ref().clone()
}

fn subject_and_claims(service: &RegisteredService, scopes: &[&str]) -> (String, Json) {
    let scopes: Vec<String> = scopes.iter().map(|&scope| scope.to_owned()).collect();
    let released = service
        .release_claims(&test_user(), &scopes, &ClaimMapping::default())
        .unwrap();
    (released.subject, released.claims.into())
}

#[test]
fn client_is_found_by_id_and_checks_redirect_uri() {
    let (service, report) = read_client(OIDC, URI, "");
    assert_eq!(report, DefinitionReport::default());
    let snapshot = RegistrySnapshot::new(vec![service.unwrap()]);
    let service = snapshot.client("app").unwrap();
    assert!(service.allows_redirect_uri(URI));
    assert!(!service.allows_redirect_uri("https://app.edu/cb/"));
    assert!(snapshot.client("App").is_none());
    assert!(
        snapshot.definition_for(URI, None).is_err(),
        "a client must not match a CAS lookup"
    );
    assert!(
        snapshot.service_provider(URI, &[]).is_err(),
        "a client must not match a SAML lookup"
    );
    let output = format!("{:?} {}", service.oidc, service.document);
    assert!(!output.contains("s3cret"), "{output}");
}

#[test]
fn full_export_loads_without_warnings() {
    let (service, report) = parse_text(testdata!("EveryField-1127.json"));
    assert_eq!(report, DefinitionReport::default());
    let service = service.unwrap();
    let settings = service.oidc.as_ref().unwrap();
    assert_eq!(settings.token_lifetimes, TokenLifetimes::default());
    assert_eq!(
        (settings.userinfo_format, settings.signing_key_kind),
        (UserinfoFormat::Both, KeyKind::Rsa)
    );
    assert!(!settings.requires_consent && !settings.grants.contains(&AllowedGrant::RefreshToken));
    // A scope releases its claims regardless of the release policy.
    let claims = value!({ "email": "M.Lee@example.edu", "email_verified": false });
    assert_eq!(
        subject_and_claims(&service, &["openid", "email", "phone"]),
        ("mLee7".to_owned(), claims)
    );
    assert_eq!(
        subject_and_claims(&service, &["email"]).1,
        value!({}),
        "scope claims require the openid scope"
    );
}

#[test]
fn loads_legacy_oauth_client() {
    let (service, report) = parse_text(testdata!("Erp-1128.json"));
    let service = service.unwrap_or_else(|| panic!("{report:?}"));
    let warnings: Vec<&str> = report.warnings.iter().map(|w| w.key.as_str()).collect();
    assert_eq!(warnings, ["serviceId", "supportedGrantTypes"], "{report:?}");
    let settings = service.oidc.as_ref().unwrap();
    assert_eq!(settings.client_id, "erp");
    assert!(!settings.allows_openid);
    let grants = [
        AllowedGrant::AuthorizationCode,
        AllowedGrant::ClientCredentials,
        AllowedGrant::RefreshToken,
    ];
    assert_eq!(settings.grants, grants);
    assert!(service.allows_redirect_uri("https://erp.example.edu:8443/control/main"));
    assert!(!service.allows_redirect_uri("https://erp.example.edu/control/main"));
    assert!(!service.allows_redirect_uri("https://erpxexample.edu:8443/control/main"));
    let claims = value!({ "mail": "M.Lee@example.edu", "role": ["staff", "R&D"] });
    assert_eq!(subject_and_claims(&service, &[]).1, claims);
}

#[test]
fn non_default_grants_must_be_listed() {
    let grants = |extra: &str| client_settings(extra).grants;
    assert_eq!(grants(""), [AllowedGrant::AuthorizationCode]);
    let device = [AllowedGrant::AuthorizationCode, AllowedGrant::DeviceCode];
    let response_types = r#""supportedResponseTypes": ["code", "device_code"]"#;
    assert_eq!(grants(response_types), device);
    let grant_types = r#""supportedGrantTypes": ["authorization_code", "device_code"]"#;
    assert_eq!(grants(grant_types), device);
}

#[test]
fn scopes_and_other_policies_can_be_mixed() {
    let text = testdata!("Hub-1129.yml");
    let mut report = DefinitionReport::default();
    let parsed = crate::yaml::parse(text);
    let service = RegisteredService::from_parse_result(text, &parsed, &mut report).unwrap();
    assert_eq!(report, DefinitionReport::default());
    let groups = value!(["cn=lab,ou=physics,o=x", "plain"]);
    let all = value!({ "preferred_username": "M.Lee@example.edu", "memberOf": groups });
    assert_eq!(subject_and_claims(&service, &["openid", "profile"]).1, all);
    assert_eq!(
        subject_and_claims(&service, &["openid"]).1,
        value!({ "memberOf": groups })
    );
    assert!(service.allows_redirect_uri("https://hub-test.example.edu/hub/oauth_callback"));
}

#[test]
fn custom_scopes_release_their_claims() {
    let policy = |class: &str, extra: &str| {
        let class = format!("org.apereo.cas.oidc.claims.Oidc{class}AttributeReleasePolicy");
        format!(r#""attributeReleasePolicy": {{"@class": "{class}", {extra}}}"#)
    };
    let scopes = r#""scopes": ["openid", "email", "lab"], "#;
    let custom =
        r#""scopeName": "lab", "allowedAttributes": ["job"], "claimMappings": {"job": "role"}"#;
    let service = client(URI, &format!("{scopes}{}", policy("CustomScope", custom)));
    let roles = value!(["staff", "R&D"]);
    let claims = value!({ "job": roles, "email": "M.Lee@example.edu", "email_verified": false });
    assert_eq!(
        subject_and_claims(&service, &["openid", "lab", "email"]).1,
        claims
    );
    assert_eq!(subject_and_claims(&service, &["openid"]).1, value!({}));
    let scope_free_policy = policy("ScopeFree", r#""allowedAttributes": ["role"]"#);
    let service = client(URI, &format!("{scopes}{scope_free_policy}"));
    assert_eq!(
        subject_and_claims(&service, &["openid", "other"]).1,
        value!({ "role": roles })
    );
    let (service, _) = read_client(OAUTH, URI, &scope_free_policy);
    assert!(
        service.is_none(),
        "scope policies are rejected for plain OAuth clients"
    );
}

#[test]
fn redirect_host_must_be_literal_in_pattern() {
    let uri_for = |host: &str| format!("https://{host}/x/cb");
    for (pattern, accepted, rejected) in [
        (r"^https://app\.edu/.*", "app.edu", "appxedu"),
        // These patterns also match domains that an attacker could register.
        (r"^https://app\.edu.*", "app.edu", "app.edu.evil.org"),
        (
            r"https://.*\.app\.edu/.*",
            "a.b.app.edu",
            "evil.org/.app.edu",
        ),
        (r"https://.*app\.edu/.*", "app.edu", "evilapp.edu"),
        (
            r"^https://(www\.)?app\.edu.*",
            "www.app.edu",
            "app.education",
        ),
        (
            r"^https://app\d+\.lab\.edu(:\d+)?/.*",
            "app12.lab.edu:8443",
            "lab.edu",
        ),
        (r"^https?:\/\/[a-z]+\.lab\.edu\/.*", "a.lab.edu", "alab.edu"),
        (r"^(https://a\.edu/.*|.*)$", "a.edu", "b.edu"),
        (r"^https://(a|b)\.edu/.*", "b.edu", "c.edu"),
    ] {
        let service = client(pattern, "");
        assert!(
            service.allows_redirect_uri(&uri_for(accepted)),
            "{pattern} {accepted}"
        );
        assert!(
            !service.allows_redirect_uri(&uri_for(rejected)),
            "{pattern} {rejected}"
        );
    }
    let service = client(
        r"^(org\.app:/.*|http://127\.0\.0\.1:\d+/cb|http://localhost.*)$",
        "",
    );
    for uri in [
        "org.app:/cb",
        "http://127.0.0.1:4711/cb",
        "http://localhost:3000/",
    ] {
        assert!(service.allows_redirect_uri(uri), "{uri}");
    }
    assert!(!service.allows_redirect_uri("org.evil:/cb"));
}

#[test]
fn literal_alternatives_become_exact_uris() {
    let list = |pattern: &str| client(pattern, "").oidc.unwrap().redirect_uris.clone();
    let (a, b) = ("https://a.edu/cb", "https://b.edu/cb");
    let both = RedirectUris::Exact(vec![a.to_owned(), b.to_owned()]);
    for pattern in [
        r"https://a.edu/cb|https://b.edu/cb",
        r"^https://a\.edu/cb$|^https://b\.edu/cb$",
        r"^(https://a\.edu/cb|https://b\.edu/cb)$",
        r"^(?:(https://a\.edu/cb)|https://b\.edu/cb)",
    ] {
        assert_eq!(list(pattern), both, "{pattern}");
    }
    let with_query = client("https://a.edu/cb?client_name=X", "");
    assert!(with_query.allows_redirect_uri("https://a.edu/cb?client_name=X"));
    assert!(!with_query.allows_redirect_uri("https://a.edu/cclient_name=X"));
    // With partial matching, a literal is not an exact URI.
    let partial =
        r#""matchingStrategy": {"@class": "PPartialRegexRegisteredServiceMatchingStrategy"}"#;
    assert!(client("https://a.edu/", partial).allows_redirect_uri(a));
}

#[test]
fn reads_client_auth_methods() {
    let is_public = |extra: &str| {
        let settings = client_settings(extra);
        assert_eq!(
            settings.rotates_refresh_tokens,
            matches!(settings.auth_method, ClientAuthMethod::Public)
        );
        matches!(settings.auth_method, ClientAuthMethod::Public)
    };
    assert!(!is_public(""));
    assert!(is_public(r#""tokenEndpointAuthenticationMethod": "none""#));
    assert!(is_public(r#""clientSecret": """#));
    let listed = r#""clientSecrets": ["java.util.ArrayList", [{"@class": "x", "value": "s"}]]"#;
    let (service, report) = read_client(OIDC, URI, &format!(r#""clientSecret": null, {listed}"#));
    assert!(
        service.is_some() && report == DefinitionReport::default(),
        "{report:?}"
    );

    let jwks = r#"{"keys": [{"kty": "EC", "crv": "P-256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;
    let method = r#""tokenEndpointAuthenticationMethod": "private_key_jwt""#;
    let inline = client_settings(&format!("{method}, \"jwks\": {}", value!(jwks)));
    assert!(
        matches!(&inline.auth_method, ClientAuthMethod::PrivateKeyJwt(keys) if keys.len() == 1)
    );

    let folder = tempfile::tempdir().unwrap();
    let keys = folder.path().join("app.jwks");
    let text = format!(
        r#"{{"@class": "{OIDC}", "id": 7, "name": "App", "serviceId": "{URI}", "clientId": "app", {method}, "jwks": "file:{}"}}"#,
        keys.display()
    );
    let load = || {
        let mut report = DefinitionReport::default();
        let service = crate::file::parse_and_load_keys(&text, &json::parse(&text), &mut report);
        (service.unwrap(), report)
    };
    let (service, report) = load();
    assert_eq!(service.status, DefinitionStatus::Rejected);
    assert!(
        report.errors[0].message.contains("cannot read the file"),
        "{report:?}"
    );
    std::fs::write(&keys, jwks).unwrap();
    let (service, report) = load();
    assert_eq!(report, DefinitionReport::default());
    let auth_method = &service.oidc.as_ref().unwrap().auth_method;
    assert!(matches!(auth_method, ClientAuthMethod::PrivateKeyJwt(keys) if keys.len() == 1));
}

#[test]
fn reads_token_settings() {
    let lifetimes = client_settings(
        r#""codeExpirationPolicy": {"numberOfUses": 1, "timeToLive": "PT10S"},
        "accessTokenExpirationPolicy": {"maxTimeToLive": "PT8H", "timeToKill": "PT2H"},
        "refreshTokenExpirationPolicy": {"timeToKill": "P14D"}, "deviceTokenExpirationPolicy": {"timeToKill": 300},
        "idTokenExpirationPolicy": {"timeToKill": "PT60S"}"#,
    )
    .token_lifetimes;
    let expected = TokenLifetimes {
        code: Some(10),
        access: Some(7200),
        refresh: Some(1_209_600),
        device: Some(300),
        id: Some(60),
    };
    assert_eq!(lifetimes, expected);
    let settings = client_settings(
        r#""userProfileViewType": "FLAT", "idTokenSigningAlg": "ES256", "generateRefreshToken": true,
        "renewRefreshToken": true, "idTokenIssuer": "https://sso.edu/oidc", "audience": ["api"],
        "supportedResponseTypes": ["code"]"#,
    );
    assert_eq!(
        (settings.userinfo_format, settings.signing_key_kind),
        (UserinfoFormat::Flat, KeyKind::P256)
    );
    assert!(settings.requires_consent && settings.rotates_refresh_tokens);
    assert!(settings.grants.contains(&AllowedGrant::RefreshToken));
    assert_eq!(settings.issuer.as_deref(), Some("https://sso.edu/oidc"));
    assert_eq!(settings.audiences, ["api"]);
}

/// The pseudonym comes from the tests of Apereo CAS.
#[test]
fn pairwise_subjects_match_apereo() {
    let provider = r#""usernameAttributeProvider": {"@class": "PPairwiseOidcRegisteredServiceUsernameAttributeProvider",
        "persistentIdGenerator": {"@class": "org.apereo.cas.authentication.principal.OidcPairwisePersistentIdGenerator",
        "salt": "cpaOl1pwGZ439!!"}}"#;
    let mut casuser = test_user();
    casuser.name = UserName::from_stored("casuser");
    let subject = |uri: &str, extra: &str| {
        let service = client(uri, &format!("{provider}{extra}"));
        assert!(!service.document.to_string().contains("cpaOl1pwGZ439"));
        service
            .release_claims(&casuser, &[], &ClaimMapping::default())
            .unwrap()
            .subject
    };
    let pairwise = ", \"subjectType\": \"pairwise\"";
    let expected = "9IOlxFj2XgfhkNJieynbw+Pm+4E=";
    assert_eq!(subject("https://sso.example.org/oidc", pairwise), expected);
    let sector = format!("{pairwise}, \"sectorIdentifierUri\": \"https://sso.example.org/oidc\"");
    assert_eq!(subject(URI, &sector), expected);
    assert_eq!(subject(URI, ""), "casuser");
}

const PAIRWISE: &str = r#""subjectType": "pairwise", "usernameAttributeProvider": {
    "@class": "PPairwiseOidcRegisteredServiceUsernameAttributeProvider",
    "persistentIdGenerator": {"salt": "cpaOl1pwGZ439"}}"#;
const ANONYMOUS: &str = r#""usernameAttributeProvider": {
    "@class": "PAnonymousRegisteredServiceUsernameAttributeProvider",
    "persistentIdGenerator": {"salt": "cpaOl1pwGZ439",
        "@class": "org.apereo.cas.authentication.principal.ShibbolethCompatiblePersistentIdGenerator"}}"#;
const BY_MAIL: &str = r#""usernameAttributeProvider": {"usernameAttribute": "mail",
    "@class": "PPrincipalAttributeRegisteredServiceUsernameProvider"}"#;
const UID_MAPPING: &str = r#""attributeReleasePolicy": {"claimMappings": {"preferred_username": "uid"},
    "@class": "org.apereo.cas.oidc.claims.OidcProfileScopeAttributeReleasePolicy"}"#;

/// Returns what a client with the scope `profile` receives about a user whose `attribute` is `u4711`.
fn release_profile(
    extra: &str,
    attribute: &str,
    scopes: &str,
    mapping: &ClaimMapping,
) -> crate::oidc::UserClaims {
    let attributes = [(attribute, "u4711"), ("mail", "casey@example.edu")];
    let attributes = attributes.map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
    let user = crate::testing::stored_user("casuser", attributes.to_vec());
    let scopes: Vec<String> = scopes.split(' ').map(str::to_owned).collect();

    let service = client(URI, &format!(r#""scopes": ["openid", "profile"], {extra}"#));
    service.release_claims(&user, &scopes, mapping).unwrap()
}

#[test]
fn preferred_username_is_the_user_name_only_with_the_setting() {
    let mapped = format!("{BY_MAIL}, {UID_MAPPING}");
    let by_name = r#""subjectType": "public""#;
    for (extra, scopes, prefers_user_name, expected) in [
        (BY_MAIL, "openid profile", false, Some("u4711")),
        (BY_MAIL, "openid", false, None),
        (BY_MAIL, "openid profile", true, Some("casey@example.edu")),
        (BY_MAIL, "openid", true, Some("casey@example.edu")),
        (by_name, "openid profile", true, Some("casuser")),
        (&mapped, "openid profile", true, Some("u4711")),
    ] {
        let mapping = ClaimMapping {
            prefers_user_name,
            ..ClaimMapping::default()
        };
        let claims = release_profile(extra, "uid", scopes, &mapping).claims;

        let name = claims.get("preferred_username").and_then(Json::as_str);
        assert_eq!(name, expected, "{extra} {scopes} {prefers_user_name}");
    }
}

#[test]
fn preferred_username_does_not_reveal_the_user_behind_a_pseudonym() {
    let plain = ClaimMapping::default();
    let by_setting = ClaimMapping {
        attributes: [("preferred_username".to_owned(), "login".to_owned())].into(),
        ..ClaimMapping::default()
    };

    for provider in [PAIRWISE, ANONYMOUS] {
        for (attribute, mapping) in [
            ("uid", &plain),
            ("sAMAccountName", &plain),
            ("preferred_username", &plain),
            ("login", &by_setting),
        ] {
            let released = release_profile(provider, attribute, "openid profile", mapping);
            assert_ne!(released.subject, "casuser");
            assert_eq!(released.claims["preferred_username"], released.subject);
        }

        let mapped = format!("{provider}, {UID_MAPPING}");
        let released = release_profile(&mapped, "uid", "openid profile", &plain);
        assert_eq!(released.claims["preferred_username"], "u4711");
    }
}

#[test]
fn principal_id_attribute_is_the_pairwise_subject() {
    let policy = r#""attributeReleasePolicy": {"principalIdAttribute": "login",
        "@class": "PReturnAllowedAttributeReleasePolicy"}"#;
    let service = client(URI, &format!("{PAIRWISE}, {policy}"));

    let (subject, claims) = subject_and_claims(&service, &["openid"]);
    assert_ne!(subject, "mLee7");
    assert_eq!(claims, value!({ "login": subject }));
}

#[test]
fn masks_and_placeholders_are_not_client_secrets() {
    for secret in ["*****", "{{ client_secret }}", "<secret>", "$WIKI_SECRET"] {
        for extra in [
            format!(r#""clientSecret": "{secret}""#),
            format!(r#""clientSecrets": [{{"value": "{secret}"}}]"#),
        ] {
            let (service, report) = read_client(OIDC, URI, &extra);
            assert!(service.is_none(), "{extra}");
            assert_eq!(report.errors[0].key, "clientSecret");
        }
    }

    for provider in [PAIRWISE, ANONYMOUS] {
        let (service, report) = read_client(OIDC, URI, &provider.replace("cpaOl1pwGZ439", "*****"));
        assert!(service.is_none() && report.errors[0].key.ends_with(".salt"));
    }

    let random = client_settings(r#""clientSecret": "r7${Gk2!pQ9z#{w4Tn""#);
    assert_eq!(random.secrets().len(), 1);
}

#[test]
fn unsafe_unsupported_settings_are_rejected() {
    for (extra, key) in [
        (
            r#""clientSecret": "{cas-cipher}eyJhbGciOi""#,
            "clientSecret",
        ),
        (
            r##""clientSecret": "${#systemProperties['x']}""##,
            "clientSecret",
        ),
        (r#""encryptIdToken": true"#, "encryptIdToken"),
        (r#""idTokenSigningAlg": "none""#, "idTokenSigningAlg"),
        (
            r#""userInfoEncryptedResponseAlg": "RSA-OAEP""#,
            "userInfoEncryptedResponseAlg",
        ),
        (
            r#""supportedGrantTypes": ["password"]"#,
            "supportedGrantTypes",
        ),
        (
            r#""supportedResponseTypes": ["token", "id_token token"]"#,
            "supportedResponseTypes",
        ),
        (
            r#""tlsClientAuthSubjectDn": "cn=app""#,
            "tlsClientAuthSubjectDn",
        ),
        (
            r#""tokenEndpointAuthenticationMethod": "tls_client_auth""#,
            "tokenEndpointAuthenticationMethod",
        ),
        (
            r#""tokenEndpointAuthenticationMethod": "none", "clientSecret": "a""#,
            "tokenEndpointAuthenticationMethod",
        ),
        (
            r#""tokenEndpointAuthenticationMethod": "private_key_jwt", "jwks": "https://app.edu/jwks""#,
            "jwks",
        ),
        (
            r#""clientSecretExpiration": 1790000000"#,
            "clientSecretExpiration",
        ),
        (r#""subjectType": "pairwise""#, "subjectType"),
        (
            r#""accessTokenExpirationPolicy": {"maxActiveTokens": 1}"#,
            "accessTokenExpirationPolicy.maxActiveTokens",
        ),
    ] {
        let (service, report) = read_client(OIDC, URI, extra);
        assert!(service.is_none(), "{extra}");
        let errors: Vec<&str> = report.errors.iter().map(|e| e.key.as_str()).collect();
        assert_eq!(errors, [key], "{extra}");
    }
    for pattern in [
        ".*",
        "^https?://.*",
        "^https://.*/callback$",
        r"https://.*\.org/.*",
        r"https://(?!evil\.org).*",
        "app",
    ] {
        let (service, report) = read_client(OIDC, pattern, "");
        assert!(service.is_none(), "{pattern}");
        assert_eq!(report.errors[0].key, "serviceId", "{pattern}");
        let client_credentials_only = r#""supportedGrantTypes": ["client_credentials"]"#;
        let (service, report) = read_client(OIDC, pattern, client_credentials_only);
        assert!(
            service.is_some() && report == DefinitionReport::default(),
            "{report:?}"
        );
    }
}

#[test]
fn harmless_unsupported_settings_cause_warnings() {
    for (extra, key) in [
        (r#""clientSecret": """#, "clientSecret"),
        (r#""signIdToken": false"#, "signIdToken"),
        (r#""idTokenSigningAlg": "PS512""#, "idTokenSigningAlg"),
        (r#""userInfoSigningAlg": "RS256""#, "userInfoSigningAlg"),
        (r#""responseMode": "form_post""#, "responseMode"),
        (
            r#""supportedResponseTypes": ["code", "token"]"#,
            "supportedResponseTypes",
        ),
        (
            r#""generateRefreshToken": true, "supportedGrantTypes": ["authorization_code"]"#,
            "generateRefreshToken",
        ),
        (
            r#""proxyPolicy": {"@class": "PRegexMatchingRegisteredServiceProxyPolicy", "pattern": "^https://a"}"#,
            "proxyPolicy",
        ),
    ] {
        let (service, report) = read_client(OIDC, URI, extra);
        assert!(service.is_some(), "{extra}: {report:?}");
        let warnings: Vec<&str> = report.warnings.iter().map(|w| w.key.as_str()).collect();
        assert_eq!(warnings, [key], "{extra}");
    }
}

#[test]
fn apereo_callback_definition_is_skipped() {
    let text = definition_text("").replace(r"/.*", "/cas/oauth2.0/callbackAuthorize.*");
    let mut report = DefinitionReport::default();
    let service = RegisteredService::parse_lenient(&text, &mut report).unwrap();
    assert!(service.is_skipped());
    assert_eq!(report.warnings[0].key, "serviceId");
}
