//! Tests the ECP profile, in which a client without a browser sends the password along with the
//! SP's request.

use axum::body::Body;
use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_saml::binding::soap;
use castor_saml::keys::SamlCredential;
use castor_saml::message::AuthnRequest;
use castor_saml::signature::sign;
use castor_saml::xml::{Element, XmlLimits, parse};
use jiff::SignedDuration;

use super::contexts::{MULTI_FACTOR, class_or_status, request_with_context};
use super::fixture::{
    ACS_URL, ECP, ECP_ACS_URL, SamlFixture, WIKI, now, sp_key, sp_metadata, untrusted_key,
};
use crate::util::{Browser, TestResponse};

const PASSWORD_CLASS: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport";
const CREDENTIALS: &str = "casuser:Mellon";

/// Builds the SP's request. It has no destination, because the SP does not know the IdP.
fn ecp_request(classes: &[&str]) -> AuthnRequest {
    let mut request = request_with_context(classes);
    request.header.destination = None;
    request.acs_url = Some(ECP_ACS_URL.to_owned());
    request.protocol_binding = Some("urn:oasis:names:tc:SAML:2.0:bindings:PAOS".to_owned());
    request
}

fn signed_envelope(request: &AuthnRequest, key: &SamlCredential) -> String {
    soap::envelope(&sign(request.write(), key).unwrap())
}

impl SamlFixture {
    /// Posts an envelope, with Basic authentication if `credentials` (`name:password`) is given.
    async fn post_ecp(&self, envelope: &str, credentials: Option<&str>) -> TestResponse {
        let mut client = Browser::new();
        if let Some(credentials) = credentials {
            let value = format!("Basic {}", STANDARD.encode(credentials));
            client = client.with_header("authorization", &value);
        }
        let router = &self.cluster.nodes[0].router;
        let body = Body::from(envelope.to_owned());
        let reply = client.send(router, Method::POST, ECP, body).await;
        assert!(client.cookies.is_empty(), "{reply:?}");
        assert_eq!(reply.header("content-type"), soap::MEDIA_TYPE);
        reply
    }
}

fn parse_envelope(reply: &TestResponse) -> Element {
    parse(reply.body.as_bytes(), &XmlLimits::MESSAGE).unwrap()
}

#[tokio::test]
async fn client_authenticates_with_basic_auth() {
    let fixture = SamlFixture::start("").await;
    let valid = signed_envelope(&ecp_request(&[]), &sp_key());
    let reply = fixture.post_ecp(&valid, Some(CREDENTIALS)).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    let acs_attribute = format!("AssertionConsumerServiceURL=\"{ECP_ACS_URL}\"");
    assert!(reply.body.contains(&acs_attribute), "{reply:?}");
    let envelope = parse_envelope(&reply);
    let response = soap::extract_message(&envelope).unwrap();
    assert_eq!(response.attribute("Destination"), Some(ECP_ACS_URL));
    assert_eq!(class_or_status(response), PASSWORD_CLASS);

    for credentials in [None, Some("casuser:Morgoth"), Some("casuser"), Some(":")] {
        let reply = fixture.post_ecp(&valid, credentials).await;
        assert_eq!(reply.status, 401, "{credentials:?}");
        let challenge = reply.header("www-authenticate");
        assert!(challenge.starts_with("Basic "), "{challenge}");
    }
    let failed = "AUTHENTICATION_FAILED".to_owned();
    assert!(fixture.cluster.audit_actions(0).contains(&failed));
    // The throttle of the login page counts these failures, too.
    let mut last = fixture.post_ecp(&valid, Some("casuser:Morgoth")).await;
    for _ in 0..30 {
        if last.status == 423 {
            break;
        }
        last = fixture.post_ecp(&valid, Some("casuser:Morgoth")).await;
    }
    assert_eq!(last.status, 423, "{last:?}");
    assert_ne!(last.header("retry-after"), "");
}

#[tokio::test]
async fn invalid_request_is_rejected_before_password_check() {
    let fixture = SamlFixture::start("").await;
    let modify = |change: fn(&mut AuthnRequest)| {
        let mut request = ecp_request(&[]);
        change(&mut request);
        signed_envelope(&request, &sp_key())
    };
    let valid = modify(|_| {});
    let (head, tail) = valid.split_once("<soap:Body>").unwrap();
    for (name, text) in [
        (
            "another key",
            signed_envelope(&ecp_request(&[]), &untrusted_key()),
        ),
        ("unsigned", soap::envelope(&ecp_request(&[]).write())),
        (
            "browser ACS",
            modify(|request| {
                request.acs_url = Some(ACS_URL.to_owned());
                request.protocol_binding = None;
            }),
        ),
        (
            "unregistered ACS",
            modify(|request| request.acs_url = Some("https://evil.example/".to_owned())),
        ),
        (
            "wrong destination",
            modify(|request| {
                request.header.destination = Some("https://evil.example/".to_owned());
            }),
        ),
        (
            "old",
            modify(|request| {
                request.header.issue_instant = now() - SignedDuration::from_mins(7);
            }),
        ),
        ("tampered", valid.replace("_r1", "_r2")),
        ("no envelope", "<a/>".to_owned()),
        ("no XML", "a".to_owned()),
        ("a doctype", format!("<!DOCTYPE a>{valid}")),
        ("two messages", format!("{head}<soap:Body><a/>{tail}")),
        ("oversized", "<a>".repeat(100_000)),
    ] {
        let reply = fixture.post_ecp(&text, Some(CREDENTIALS)).await;
        assert!(reply.status.is_client_error(), "{name}: {reply:?}");
        assert!(reply.body.contains("<faultstring>"), "{name}: {reply:?}");
    }
    let actions = fixture.cluster.audit_actions(0);
    let is_authentication = |action: &String| action.starts_with("AUTHENTICATION_");
    assert!(!actions.iter().any(is_authentication), "{actions:?}");
}

#[tokio::test]
async fn mfa_and_access_policies_apply() {
    let mfa_policy = r#""multifactorPolicy": {"multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]]}"#;
    let restricted = r#""accessStrategy": {"@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
        "requiredAttributes": {"@class": "java.util.HashMap", "role": ["java.util.HashSet", ["nobody"]]}}"#;
    for (members, classes, expected) in [
        (
            "\"description\": \"Pages\"",
            &[MULTI_FACTOR][..],
            "NoAuthnContext",
        ),
        (mfa_policy, &[], "NoAuthnContext"),
        (restricted, &[], "RequestDenied"),
    ] {
        let fixture = SamlFixture::with_members(members).await;
        let request = signed_envelope(&ecp_request(classes), &sp_key());
        let reply = fixture.post_ecp(&request, Some(CREDENTIALS)).await;
        assert_eq!(reply.status, 200, "{members}: {reply:?}");
        let envelope = parse_envelope(&reply);
        let response = soap::extract_message(&envelope).unwrap();
        assert_eq!(class_or_status(response), expected, "{members}");
        let session_created = "TICKET_GRANTING_TICKET_CREATED".to_owned();
        assert!(
            !fixture.cluster.audit_actions(0).contains(&session_created),
            "{members}"
        );
    }
}

#[tokio::test]
async fn attribute_notice_is_skipped() {
    let settings = vec![("saml.attribute_notice", "true")];
    let fixture = SamlFixture::with_definition(
        &sp_metadata(WIKI, ""),
        &super::notice::release_policy(""),
        settings,
    )
    .await;
    let reply = fixture
        .post_ecp(
            &signed_envelope(&ecp_request(&[]), &sp_key()),
            Some(CREDENTIALS),
        )
        .await;
    assert!(reply.body.contains("casuser@example.edu"), "{reply:?}");
}
