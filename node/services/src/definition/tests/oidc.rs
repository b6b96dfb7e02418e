//! Definitions of clients of OpenID Connect and OAuth 2, as Apereo CAS's users have them.

use castor_oidc::claims::{Names, Shape};
use castor_signing::KeyKind;
use castor_user::UserName;
use serde_json::{Value as Json, json as value};

use super::*;
use crate::oidc::{ClientProof, Grant, RedirectUris, TokenLives};
use crate::registry::Snapshot;
use crate::testing::person;

const OIDC: &str = "org.apereo.cas.services.OidcRegisteredService";
const OAUTH: &str = "org.apereo.cas.support.oauth.services.OAuthRegisteredService";
const URI: &str = "https://app.edu/cb";

/// A definition for these addresses, with more fields.
fn read_client(class: &str, uris: &str, extra: &str) -> (Option<RegisteredService>, Report) {
    let mut members = vec!["\"clientId\": \"app\""];
    if !extra.contains("\"clientSecret\"") && !extra.contains("AuthenticationMethod") {
        members.push("\"clientSecret\": \"s3cret\"");
    }
    members.extend(Some(extra).filter(|extra| !extra.is_empty()));
    let text = text(&members.join(", "));
    let text = text.replace("org.apereo.cas.services.CasRegisteredService", class);
    let pattern = value!(uris).to_string();
    of_file(&text.replace(r#""^https://app\\.edu/.*""#, &pattern))
}

fn client(uris: &str, extra: &str) -> RegisteredService {
    let (service, report) = read_client(OIDC, uris, extra);
    service.unwrap_or_else(|| panic!("{uris} {extra}: {report:?}"))
}

fn terms(extra: &str) -> OidcTerms {
    client(URI, extra).oidc.unwrap().as_ref().clone()
}

fn subject_and_claims(service: &RegisteredService, scopes: &[&str]) -> (String, Json) {
    let scopes: Vec<String> = scopes.iter().map(|&scope| scope.to_owned()).collect();
    let told = service.tell(&person(), &scopes, &Names::default()).unwrap();
    (told.subject, told.claims.into())
}

#[test]
fn a_client_is_found_by_its_id_and_judged_by_its_address() {
    let (service, report) = read_client(OIDC, URI, "");
    assert_eq!(report, Report::default());
    let snapshot = Snapshot::new(vec![service.unwrap()]);
    let service = snapshot.client("app").unwrap();
    assert!(service.takes_redirect_uri(URI));
    assert!(!service.takes_redirect_uri("https://app.edu/cb/"));
    assert!(snapshot.client("App").is_none());
    assert!(snapshot.definition_for(URI, None).is_err(), "no CAS");
    assert!(snapshot.service_provider(URI, &[]).is_err(), "no SAML");
    let shown = format!("{:?} {}", service.oidc, service.document);
    assert!(!shown.contains("s3cret"), "{shown}");
}

#[test]
fn an_export_with_every_field_has_nothing_to_tell() {
    let (service, report) = of_file(testdata!("EveryField-1127.json"));
    assert_eq!(report, Report::default());
    let service = service.unwrap();
    let terms = service.oidc.as_ref().unwrap();
    assert_eq!(terms.lives, TokenLives::default());
    assert_eq!((terms.userinfo, terms.signing), (Shape::Both, KeyKind::Rsa));
    assert!(!terms.asks_consent && !terms.grants.contains(&Grant::RefreshToken));
    // Scopes bring their claims, whatever the release policy says.
    let claims = value!({ "email": "M.Lee@example.edu", "email_verified": false });
    assert_eq!(
        subject_and_claims(&service, &["openid", "email", "phone"]),
        ("mLee7".to_owned(), claims)
    );
    assert_eq!(
        subject_and_claims(&service, &["email"]).1,
        value!({}),
        "no OpenID Connect"
    );
}

#[test]
fn an_oauth_client_of_an_older_server_loads() {
    let (service, report) = of_file(testdata!("Erp-1128.json"));
    let service = service.unwrap_or_else(|| panic!("{report:?}"));
    let warned: Vec<&str> = report.warnings.iter().map(|w| w.key.as_str()).collect();
    assert_eq!(warned, ["serviceId", "supportedGrantTypes"], "{report:?}");
    let terms = service.oidc.as_ref().unwrap();
    assert_eq!(terms.client_id, "erp");
    assert!(!terms.has_openid);
    let grants = [
        Grant::AuthorizationCode,
        Grant::ClientCredentials,
        Grant::RefreshToken,
    ];
    assert_eq!(terms.grants, grants);
    assert!(service.takes_redirect_uri("https://erp.example.edu:8443/control/main"));
    assert!(!service.takes_redirect_uri("https://erp.example.edu/control/main"));
    assert!(!service.takes_redirect_uri("https://erpxexample.edu:8443/control/main"));
    let claims = value!({ "mail": "M.Lee@example.edu", "role": ["staff", "R&D"] });
    assert_eq!(subject_and_claims(&service, &[]).1, claims);
}

#[test]
fn an_application_gets_tokens_without_a_sign_in_only_if_it_names_that() {
    let grants = |extra: &str| terms(extra).grants;
    assert_eq!(grants(""), [Grant::AuthorizationCode]);
    let device = [Grant::AuthorizationCode, Grant::DeviceCode];
    let answers = r#""supportedResponseTypes": ["code", "device_code"]"#;
    assert_eq!(grants(answers), device);
    let named = r#""supportedGrantTypes": ["authorization_code", "device_code"]"#;
    assert_eq!(grants(named), device);
}

#[test]
fn scopes_and_other_policies_can_be_mixed() {
    let text = testdata!("Hub-1129.yml");
    let mut report = Report::default();
    let parsed = crate::yaml::parse(text);
    let service = RegisteredService::of_parsed(text, &parsed, &mut report).unwrap();
    assert_eq!(report, Report::default());
    let groups = value!(["cn=lab,ou=physics,o=x", "plain"]);
    let all = value!({ "preferred_username": "M.Lee@example.edu", "memberOf": groups });
    assert_eq!(subject_and_claims(&service, &["openid", "profile"]).1, all);
    assert_eq!(
        subject_and_claims(&service, &["openid"]).1,
        value!({ "memberOf": groups })
    );
    assert!(service.takes_redirect_uri("https://hub-test.example.edu/hub/oauth_callback"));
}

#[test]
fn own_scopes_have_their_claims() {
    let policy = |class: &str, more: &str| {
        let class = format!("org.apereo.cas.oidc.claims.Oidc{class}AttributeReleasePolicy");
        format!(r#""attributeReleasePolicy": {{"@class": "{class}", {more}}}"#)
    };
    let scopes = r#""scopes": ["openid", "email", "lab"], "#;
    let own =
        r#""scopeName": "lab", "allowedAttributes": ["job"], "claimMappings": {"job": "role"}"#;
    let service = client(URI, &format!("{scopes}{}", policy("CustomScope", own)));
    let roles = value!(["staff", "R&D"]);
    let claims = value!({ "job": roles, "email": "M.Lee@example.edu", "email_verified": false });
    assert_eq!(
        subject_and_claims(&service, &["openid", "lab", "email"]).1,
        claims
    );
    assert_eq!(subject_and_claims(&service, &["openid"]).1, value!({}));
    let free = policy("ScopeFree", r#""allowedAttributes": ["role"]"#);
    let service = client(URI, &format!("{scopes}{free}"));
    assert_eq!(
        subject_and_claims(&service, &["openid", "other"]).1,
        value!({ "role": roles })
    );
    let (service, _) = read_client(OAUTH, URI, &free);
    assert!(service.is_none(), "OAuth has no such policies");
}

#[test]
fn a_host_must_stand_in_the_pattern() {
    let page = |host: &str| format!("https://{host}/x/cb");
    for (pattern, good, bad) in [
        (r"^https://app\.edu/.*", "app.edu", "appxedu"),
        // Such patterns cover hosts that anybody can register.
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
        assert!(service.takes_redirect_uri(&page(good)), "{pattern} {good}");
        assert!(!service.takes_redirect_uri(&page(bad)), "{pattern} {bad}");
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
        assert!(service.takes_redirect_uri(uri), "{uri}");
    }
    assert!(!service.takes_redirect_uri("org.evil:/cb"));
}

#[test]
fn a_pattern_that_lists_addresses_is_a_list() {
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
    assert!(with_query.takes_redirect_uri("https://a.edu/cb?client_name=X"));
    assert!(!with_query.takes_redirect_uri("https://a.edu/cclient_name=X"));
    // Here it is no pattern for the whole address.
    let part =
        r#""matchingStrategy": {"@class": "PPartialRegexRegisteredServiceMatchingStrategy"}"#;
    assert!(client("https://a.edu/", part).takes_redirect_uri(a));
}

#[test]
fn clients_prove_who_they_are() {
    let is_public = |extra: &str| {
        let terms = terms(extra);
        assert_eq!(
            terms.renews_refresh_tokens,
            matches!(terms.proof, ClientProof::Public)
        );
        matches!(terms.proof, ClientProof::Public)
    };
    assert!(!is_public(""));
    assert!(is_public(r#""tokenEndpointAuthenticationMethod": "none""#));
    assert!(is_public(r#""clientSecret": """#));
    let listed = r#""clientSecrets": ["java.util.ArrayList", [{"@class": "x", "value": "s"}]]"#;
    let (service, report) = read_client(OIDC, URI, &format!(r#""clientSecret": null, {listed}"#));
    assert!(
        service.is_some() && report == Report::default(),
        "{report:?}"
    );

    let set = r#"{"keys": [{"kty": "EC", "crv": "P-256", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}]}"#;
    let method = r#""tokenEndpointAuthenticationMethod": "private_key_jwt""#;
    let inline = terms(&format!("{method}, \"jwks\": {}", value!(set)));
    assert!(matches!(&inline.proof, ClientProof::Keys(keys) if keys.len() == 1));

    let folder = tempfile::tempdir().unwrap();
    let keys = folder.path().join("app.jwks");
    let text = format!(
        r#"{{"@class": "{OIDC}", "id": 7, "name": "App", "serviceId": "{URI}", "clientId": "app", {method}, "jwks": "file:{}"}}"#,
        keys.display()
    );
    let judged = || {
        let mut report = Report::default();
        let service = crate::file::judged(&text, &json::parse(&text), &mut report);
        (service.unwrap(), report)
    };
    let (service, report) = judged();
    assert_eq!(service.standing, Standing::Refused);
    assert!(
        report.errors[0].says.contains("cannot read the file"),
        "{report:?}"
    );
    std::fs::write(&keys, set).unwrap();
    let (service, report) = judged();
    assert_eq!(report, Report::default());
    let proof = &service.oidc.as_ref().unwrap().proof;
    assert!(matches!(proof, ClientProof::Keys(keys) if keys.len() == 1));
}

#[test]
fn terms_are_those_of_apereo() {
    let lives = terms(
        r#""codeExpirationPolicy": {"numberOfUses": 1, "timeToLive": "PT10S"},
        "accessTokenExpirationPolicy": {"maxTimeToLive": "PT8H", "timeToKill": "PT2H"},
        "refreshTokenExpirationPolicy": {"timeToKill": "P14D"}, "deviceTokenExpirationPolicy": {"timeToKill": 300},
        "idTokenExpirationPolicy": {"timeToKill": "PT60S"}"#,
    )
    .lives;
    let expected = TokenLives {
        code: Some(10),
        access: Some(7200),
        refresh: Some(1_209_600),
        device: Some(300),
        id: Some(60),
    };
    assert_eq!(lives, expected);
    let terms = terms(
        r#""userProfileViewType": "FLAT", "idTokenSigningAlg": "ES256", "generateRefreshToken": true,
        "renewRefreshToken": true, "idTokenIssuer": "https://sso.edu/oidc", "audience": ["api"],
        "supportedResponseTypes": ["code"]"#,
    );
    assert_eq!(
        (terms.userinfo, terms.signing),
        (Shape::Flat, KeyKind::P256)
    );
    assert!(terms.asks_consent && terms.renews_refresh_tokens);
    assert!(terms.grants.contains(&Grant::RefreshToken));
    assert_eq!(terms.issuer.as_deref(), Some("https://sso.edu/oidc"));
    assert_eq!(terms.audiences, ["api"]);
}

/// The pseudonym comes from the tests of Apereo CAS.
#[test]
fn pairwise_names_are_those_of_apereo() {
    let provider = r#""usernameAttributeProvider": {"@class": "PPairwiseOidcRegisteredServiceUsernameAttributeProvider",
        "persistentIdGenerator": {"@class": "org.apereo.cas.authentication.principal.OidcPairwisePersistentIdGenerator",
        "salt": "cpaOl1pwGZ439!!"}}"#;
    let mut casuser = person();
    casuser.name = UserName::from_stored("casuser");
    let subject = |uri: &str, extra: &str| {
        let service = client(uri, &format!("{provider}{extra}"));
        assert!(!service.document.to_string().contains("cpaOl1pwGZ439"));
        service
            .tell(&casuser, &[], &Names::default())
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

#[test]
fn what_would_trust_or_release_more_is_refused() {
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
        let machine = r#""supportedGrantTypes": ["client_credentials"]"#;
        let (service, report) = read_client(OIDC, pattern, machine);
        assert!(
            service.is_some() && report == Report::default(),
            "{report:?}"
        );
    }
}

#[test]
fn what_an_application_could_notice_is_told() {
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
fn a_detour_of_apereo_is_skipped() {
    let text = text("").replace(r"/.*", "/cas/oauth2.0/callbackAuthorize.*");
    let mut report = Report::default();
    let service = RegisteredService::examine(&text, &mut report).unwrap();
    assert!(service.is_skipped());
    assert_eq!(report.warnings[0].key, "serviceId");
}
