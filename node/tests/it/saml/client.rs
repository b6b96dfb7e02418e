//! Programs without a browser, which send the password together with the request of the application.

use axum::body::Body;
use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_saml::binding::soap;
use castor_saml::keys::Credential;
use castor_saml::message::AuthnRequest;
use castor_saml::signature::sign;
use castor_saml::xml::{Element, Limits, read};
use jiff::SignedDuration;

use super::application::{
    CLIENT_CONSUMER, CONSUMER, ECP, Stage, WIKI, foreign_key, metadata, now, own_key,
};
use super::contexts::{MULTI_FACTOR, request, told_by};
use crate::util::{Answer, Browser};

const PASSWORD: &str = "urn:oasis:names:tc:SAML:2.0:ac:classes:PasswordProtectedTransport";
const RIGHT: &str = "casuser:Mellon";

/// What the application gives to a program: it does not know the identity provider.
fn wanted(classes: &[&str]) -> AuthnRequest {
    let mut request = request(classes);
    request.header.destination = None;
    request.consumer_url = Some(CLIENT_CONSUMER.to_owned());
    request.protocol_binding = Some("urn:oasis:names:tc:SAML:2.0:bindings:PAOS".to_owned());
    request
}

fn enveloped(request: &AuthnRequest, key: &Credential) -> String {
    soap::envelope(&sign(request.write(), key).unwrap())
}

impl Stage {
    /// Sends an envelope with `name:password`, or without any.
    async fn bring(&self, envelope: &str, credentials: Option<&str>) -> Answer {
        let mut program = Browser::new();
        if let Some(credentials) = credentials {
            let value = format!("Basic {}", STANDARD.encode(credentials));
            program = program.with("authorization", &value);
        }
        let router = &self.cluster.nodes[0].router;
        let body = Body::from(envelope.to_owned());
        let answer = program.send(router, Method::POST, ECP, body).await;
        assert!(program.cookies.is_empty(), "{answer:?}");
        assert_eq!(answer.header("content-type"), soap::MEDIA_TYPE);
        answer
    }
}

fn envelope(answer: &Answer) -> Element {
    read(answer.body.as_bytes(), &Limits::MESSAGE).unwrap()
}

#[tokio::test]
async fn a_program_signs_in_with_the_password() {
    let stage = Stage::start("").await;
    let good = enveloped(&wanted(&[]), &own_key());
    let answer = stage.bring(&good, Some(RIGHT)).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let named = format!("AssertionConsumerServiceURL=\"{CLIENT_CONSUMER}\"");
    assert!(answer.body.contains(&named), "{answer:?}");
    let envelope = envelope(&answer);
    let response = soap::message(&envelope).unwrap();
    assert_eq!(response.attribute("Destination"), Some(CLIENT_CONSUMER));
    assert_eq!(told_by(response), PASSWORD);

    for credentials in [None, Some("casuser:Morgoth"), Some("casuser"), Some(":")] {
        let answer = stage.bring(&good, credentials).await;
        assert_eq!(answer.status, 401, "{credentials:?}");
        let challenge = answer.header("www-authenticate");
        assert!(challenge.starts_with("Basic "), "{challenge}");
    }
    let failed = "AUTHENTICATION_FAILED".to_owned();
    assert!(stage.cluster.actions(0).contains(&failed));
    // The throttle of the login page counts these failures, too.
    let mut last = stage.bring(&good, Some("casuser:Morgoth")).await;
    for _ in 0..30 {
        if last.status == 423 {
            break;
        }
        last = stage.bring(&good, Some("casuser:Morgoth")).await;
    }
    assert_eq!(last.status, 423, "{last:?}");
    assert_ne!(last.header("retry-after"), "");
}

#[tokio::test]
async fn a_request_that_is_not_for_programs_reaches_no_password() {
    let stage = Stage::start("").await;
    let changed = |change: fn(&mut AuthnRequest)| {
        let mut request = wanted(&[]);
        change(&mut request);
        enveloped(&request, &own_key())
    };
    let good = changed(|_| {});
    let (head, tail) = good.split_once("<soap:Body>").unwrap();
    for (name, text) in [
        ("another key", enveloped(&wanted(&[]), &foreign_key())),
        ("unsigned", soap::envelope(&wanted(&[]).write())),
        (
            "for browsers",
            changed(|request| {
                request.consumer_url = Some(CONSUMER.to_owned());
                request.protocol_binding = None;
            }),
        ),
        (
            "another address",
            changed(|request| request.consumer_url = Some("https://evil.example/".to_owned())),
        ),
        (
            "another server",
            changed(|request| {
                request.header.destination = Some("https://evil.example/".to_owned());
            }),
        ),
        (
            "old",
            changed(|request| {
                request.header.issue_instant = now() - SignedDuration::from_mins(7);
            }),
        ),
        ("changed", good.replace("_r1", "_r2")),
        ("no envelope", "<a/>".to_owned()),
        ("no XML", "a".to_owned()),
        ("a doctype", format!("<!DOCTYPE a>{good}")),
        ("two messages", format!("{head}<soap:Body><a/>{tail}")),
        ("too much", "<a>".repeat(100_000)),
    ] {
        let answer = stage.bring(&text, Some(RIGHT)).await;
        assert!(answer.status.is_client_error(), "{name}: {answer:?}");
        assert!(answer.body.contains("<faultstring>"), "{name}: {answer:?}");
    }
    let actions = stage.cluster.actions(0);
    let is_tried = |action: &String| action.starts_with("AUTHENTICATION_");
    assert!(!actions.iter().any(is_tried), "{actions:?}");
}

#[tokio::test]
async fn a_program_gets_no_further_than_the_person_may() {
    let factor = r#""multifactorPolicy": {"multifactorAuthenticationProviders": ["java.util.HashSet", ["mfa-gauth"]]}"#;
    let others = r#""accessStrategy": {"@class": "org.apereo.cas.services.DefaultRegisteredServiceAccessStrategy",
        "requiredAttributes": {"@class": "java.util.HashMap", "role": ["java.util.HashSet", ["nobody"]]}}"#;
    for (members, classes, expected) in [
        (
            "\"description\": \"Pages\"",
            &[MULTI_FACTOR][..],
            "NoAuthnContext",
        ),
        (factor, &[], "NoAuthnContext"),
        (others, &[], "RequestDenied"),
    ] {
        let stage = Stage::start_with_documents(members).await;
        let request = enveloped(&wanted(classes), &own_key());
        let answer = stage.bring(&request, Some(RIGHT)).await;
        assert_eq!(answer.status, 200, "{members}: {answer:?}");
        let envelope = envelope(&answer);
        let response = soap::message(&envelope).unwrap();
        assert_eq!(told_by(response), expected, "{members}");
        let session = "TICKET_GRANTING_TICKET_CREATED".to_owned();
        assert!(!stage.cluster.actions(0).contains(&session), "{members}");
    }
}

#[tokio::test]
async fn a_program_gets_no_notice() {
    let set = vec![("saml.attribute_notice", "true")];
    let stage = Stage::of(&metadata(WIKI, ""), &super::notice::releases(""), set).await;
    let answer = stage
        .bring(&enveloped(&wanted(&[]), &own_key()), Some(RIGHT))
        .await;
    assert!(answer.body.contains("casuser@example.edu"), "{answer:?}");
}
