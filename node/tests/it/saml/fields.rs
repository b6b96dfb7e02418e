//! What definitions and metadata change in the messages to an application.

use axum::http::StatusCode;
use castor_saml::binding::REDIRECT;
use castor_saml::message::{AuthnRequest, Comparison, Header, RequestedContext};
use castor_saml::namespace::{ASSERTION, PROTOCOL, SIGNATURE};
use castor_saml::signature::{Sha1, verify};
use castor_saml::xml::Element;
use jiff::{SignedDuration, Timestamp};

use super::application::{
    CONSUMER, REDIRECT_SSO, SentBy, Stage, WIKI, curve_key, foreign_key, metadata, now, own_key,
    redirected, sent, stored_key, url,
};
use crate::util::Browser;

const STATUS: &str = "urn:oasis:names:tc:SAML:2.0:status:";
pub(super) const PERSISTENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
pub(super) const TRANSIENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";

pub(super) fn request() -> AuthnRequest {
    AuthnRequest {
        header: Header {
            id: "_r1".to_owned(),
            issue_instant: now(),
            destination: Some(url(REDIRECT_SSO)),
            issuer: WIKI.to_owned(),
        },
        consumer_url: Some(CONSUMER.to_owned()),
        consumer_index: None,
        protocol_binding: None,
        force_authn: false,
        is_passive: false,
        name_id_format: None,
        allow_create: true,
        context: None,
        signed: false,
    }
}

/// The response to a request, after a sign-in if one is necessary.
pub(super) async fn answered(stage: &Stage, browser: &mut Browser, text: &str) -> Element {
    let path = redirected(REDIRECT_SSO, text, None, &own_key());
    let mut answer = stage.get(browser, &path).await;
    if answer.status == StatusCode::FOUND {
        let login = answer.header("location").to_owned();
        answer = browser
            .sign_in(&stage.cluster.nodes[0].router, &login)
            .await;
    }
    sent(&answer)
}

pub(super) async fn answer_to(stage: &Stage, request: &AuthnRequest) -> Element {
    answered(stage, &mut Browser::new(), request.write().text()).await
}

/// The codes of a refusal, without what all begin with.
pub(super) fn refusal(response: &Element) -> [String; 2] {
    let status = response.required(PROTOCOL, "Status").unwrap();
    let code = status.required(PROTOCOL, "StatusCode").unwrap();
    let detail = code.required(PROTOCOL, "StatusCode").unwrap();
    [code, detail].map(|code| code.attribute("Value").unwrap().replace(STATUS, ""))
}

pub(super) fn name_id(response: &Element) -> &Element {
    let assertion = response.required(ASSERTION, "Assertion").unwrap();
    let subject = assertion.required(ASSERTION, "Subject").unwrap();
    subject.required(ASSERTION, "NameID").unwrap()
}

fn time(element: &Element, name: &str) -> Timestamp {
    element.attribute(name).unwrap().parse().unwrap()
}

#[tokio::test]
async fn an_application_learns_why_its_request_is_refused() {
    let format = format!("<NameIDFormat>{TRANSIENT}</NameIDFormat>");
    let stage = Stage::of(&metadata(WIKI, &format), "", vec![]).await;
    let with_format = |format: &str| AuthnRequest {
        name_id_format: Some(format.to_owned()),
        ..request()
    };
    let stronger = AuthnRequest {
        context: Some(RequestedContext {
            comparison: Comparison::Exact,
            classes: vec!["urn:oasis:names:tc:SAML:2.0:ac:classes:X509".to_owned()],
        }),
        ..request()
    };
    let elsewhere = AuthnRequest {
        protocol_binding: Some(REDIRECT.to_owned()),
        ..request()
    };
    for (request, code, detail) in [
        // It would learn the user name, and says that it needs none.
        (with_format(PERSISTENT), "Requester", "InvalidNameIDPolicy"),
        (with_format("urn:x:y"), "Requester", "InvalidNameIDPolicy"),
        (
            with_format("https://x.edu/y"),
            "Requester",
            "InvalidNameIDPolicy",
        ),
        (stronger, "Responder", "NoAuthnContext"),
        (elsewhere, "Requester", "UnsupportedBinding"),
    ] {
        let response = answer_to(&stage, &request).await;
        assert_eq!(refusal(&response), [code, detail], "{request:?}");
    }
    let response = answer_to(&stage, &with_format(TRANSIENT)).await;
    assert_eq!(name_id(&response).attribute("Format"), Some(TRANSIENT));
}

#[tokio::test]
async fn a_request_of_another_version_is_answered_with_ours() {
    let stage = Stage::start("").await;
    let text = request().write().into_text();
    for (version, detail) in [
        ("1.1", "RequestVersionTooLow"),
        ("2.1", "RequestVersionTooHigh"),
        ("3.0", "RequestVersionTooHigh"),
    ] {
        let text = text.replace("Version=\"2.0\"", &format!("Version=\"{version}\""));
        let response = answered(&stage, &mut Browser::new(), &text).await;
        assert_eq!(refusal(&response), ["VersionMismatch", detail], "{version}");
    }
}

#[tokio::test]
async fn a_response_has_what_its_definition_says() {
    let fields = r#", "issuerEntityId": "https://old.example.edu/idp", "assertionAudiences": "urn:x:other",
        "skewAllowance": "PT3M", "requiredNameIdFormat": "persistent", "isSkipGeneratingResponseInResponseTo": true,
        "requiredAuthenticationContextClass": "urn:oasis:names:tc:SAML:2.0:ac:classes:Password",
        "skipGeneratingSessionNotOnOrAfter": true, "attributeReleasePolicy": {
          "@class": "org.apereo.cas.services.ReturnMappedAttributeReleasePolicy",
          "allowedAttributes": {"mail": "urn:oid:1.3.6.1.4.1.5923.1.1.1.10", "memberOf": "groups"}},
        "attributeNameFormats": {"groups": "basic"}, "attributeFriendlyNames": {"groups": "Groups"},
        "attributeValueTypes": {"groups": "NameIDType"}"#;
    let stage = Stage::of(&metadata(WIKI, ""), fields, vec![]).await;
    // The clock of the application is two minutes ahead.
    let mut request = request();
    request.header.issue_instant = now() + SignedDuration::from_mins(2);
    let response = answer_to(&stage, &request).await;
    let old = Some("https://old.example.edu/idp");
    let issuer = response.required(ASSERTION, "Issuer").unwrap();
    assert_eq!(issuer.text().ok(), old);
    let name = name_id(&response);
    assert_eq!(name.attribute("Format"), Some(PERSISTENT));
    assert_eq!(name.attribute("NameQualifier"), old);
    assert_eq!(name.text(), Ok("casuser"));

    let assertion = response.required(ASSERTION, "Assertion").unwrap();
    let conditions = assertion.required(ASSERTION, "Conditions").unwrap();
    let from = time(conditions, "NotBefore");
    let life = time(conditions, "NotOnOrAfter").duration_since(from);
    // Three minutes on each side of the usual five.
    assert_eq!(life, SignedDuration::from_mins(11));
    let restriction = conditions
        .required(ASSERTION, "AudienceRestriction")
        .unwrap();
    let audiences = restriction.children(ASSERTION, "Audience");
    let audiences: Vec<_> = audiences.map(|one| one.text().unwrap()).collect();
    assert_eq!(audiences, [WIKI, "urn:x:other"]);
    let statement = assertion.required(ASSERTION, "AuthnStatement").unwrap();
    assert_eq!(statement.attribute("SessionNotOnOrAfter"), None);

    let statement = assertion.required(ASSERTION, "AttributeStatement").unwrap();
    let attributes: Vec<_> = statement.children(ASSERTION, "Attribute").collect();
    for attribute in &attributes {
        let value = attribute.children(ASSERTION, "AttributeValue").next();
        let inner = value.unwrap().required(ASSERTION, "NameID").unwrap();
        assert_eq!(inner.attribute("NameQualifier"), old);
    }
    let named = |name: &str| {
        let mut all = attributes.iter();
        all.find(|one| one.attribute("Name") == Some(name)).unwrap()
    };
    let groups = named("groups");
    assert_eq!(groups.attribute("FriendlyName"), Some("Groups"));
    let format = groups.attribute("NameFormat").unwrap();
    assert!(format.ends_with(":basic"), "{format}");
    let values = groups.children(ASSERTION, "AttributeValue");
    let names = values.map(|value| value.required(ASSERTION, "NameID").unwrap().text().unwrap());
    assert_eq!(names.collect::<Vec<_>>(), ["casuser"]);
}

#[tokio::test]
async fn the_response_and_its_subject_can_each_be_without_the_id_of_the_request() {
    for (field, of_response, of_subject) in [
        ("isSkipGeneratingResponseInResponseTo", None, Some("_r1")),
        (
            "skipGeneratingSubjectConfirmationInResponseTo",
            Some("_r1"),
            None,
        ),
    ] {
        let field = format!(r#", "{field}": true"#);
        let stage = Stage::of(&metadata(WIKI, ""), &field, vec![]).await;
        let response = answer_to(&stage, &request()).await;
        assert_eq!(response.attribute("InResponseTo"), of_response, "{field}");
        let assertion = response.required(ASSERTION, "Assertion").unwrap();
        let subject = assertion.required(ASSERTION, "Subject").unwrap();
        let confirmation = subject.required(ASSERTION, "SubjectConfirmation").unwrap();
        let data = confirmation.required(ASSERTION, "SubjectConfirmationData");
        let found = data.unwrap().attribute("InResponseTo");
        assert_eq!(found, of_subject, "{field}");
    }
}

/// As in Apereo CAS, metadata can ask for more protection than the definition, and not for less.
#[tokio::test]
async fn metadata_can_ask_for_signatures_and_encryption() {
    let attributes = |value: &str| {
        let one = |name: &str| {
            format!(
                "<a:Attribute Name=\"http://shibboleth.net/ns/profiles/{name}\">\
                 <a:AttributeValue>{value}</a:AttributeValue></a:Attribute>"
            )
        };
        let both = one("saml2/sso/browser/signResponses") + &one("encryptAssertions");
        let extensions = format!(
            "<Extensions><m:EntityAttributes xmlns:m=\"urn:oasis:names:tc:SAML:metadata:attribute\" \
             xmlns:a=\"urn:oasis:names:tc:SAML:2.0:assertion\">{both}</m:EntityAttributes></Extensions>"
        );
        let role = "<SPSSODescriptor";
        metadata(WIKI, "").replace(role, &format!("{extensions}{role}"))
    };
    for (value, fields, is_asked) in [
        ("true", r#", "signResponses": "FALSE""#, true),
        ("false", r#", "signResponses": "TRUE""#, false),
    ] {
        let stage = Stage::of(&attributes(value), fields, vec![]).await;
        let response = answer_to(&stage, &request()).await;
        assert!(response.required(SIGNATURE, "Signature").is_ok(), "{value}");
        let encrypted = response.child(ASSERTION, "EncryptedAssertion").unwrap();
        assert_eq!(encrypted.is_some(), is_asked, "{value}");
    }
}

#[tokio::test]
async fn attributes_have_their_official_names_if_the_cluster_wants_it() {
    let fields = r#", "attributeReleasePolicy": {
        "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy", "allowedAttributes": ["mail"]}"#;
    let settings = vec![("saml.oid_names", "true")];
    let stage = Stage::of(&metadata(WIKI, ""), fields, settings).await;
    let response = answer_to(&stage, &request()).await;
    let assertion = response.required(ASSERTION, "Assertion").unwrap();
    let statement = assertion.required(ASSERTION, "AttributeStatement").unwrap();
    let mail = statement.required(ASSERTION, "Attribute").unwrap();
    let name = "urn:oid:0.9.2342.19200300.100.1.3";
    assert_eq!(mail.attribute("Name"), Some(name));
    assert_eq!(mail.attribute("FriendlyName"), Some("mail"));
}

#[tokio::test]
async fn a_definition_chooses_among_the_keys() {
    let field = r#", "signingKeyAlgorithm": "EC""#;
    let stage = Stage::of(&metadata(WIKI, ""), field, vec![]).await;
    stage.refresh(&[stored_key(), curve_key()]);
    let response = answer_to(&stage, &request()).await;
    let certificates = [foreign_key().certificate().clone()];
    assert_eq!(verify(&response, &certificates, Sha1::Refused), Ok(()));
}

#[tokio::test]
async fn an_application_without_a_key_gets_a_clear_assertion_only_if_its_definition_allows_it() {
    let metadata = metadata(WIKI, "").replace("<KeyDescriptor>", "<KeyDescriptor use=\"signing\">");
    for is_optional in [true, false] {
        let fields = format!(r#", "encryptAssertions": true, "encryptionOptional": {is_optional}"#);
        let stage = Stage::of(&metadata, &fields, vec![]).await;
        let path = redirected(REDIRECT_SSO, request().write().text(), None, &own_key());
        let mut browser = Browser::new();
        let login = stage.get(&mut browser, &path).await;
        let login = login.header("location").to_owned();
        let router = &stage.cluster.nodes[0].router;
        let answer = browser.sign_in(router, &login).await;
        if is_optional {
            assert!(sent(&answer).required(ASSERTION, "Assertion").is_ok());
        } else {
            assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
        }
    }
}

#[tokio::test]
async fn a_page_of_castor_can_begin_the_sign_in() {
    let stage = Stage::start("").await;
    let unsolicited = "/cas/idp/profile/SAML2/Unsolicited/SSO?providerId=";
    let provider = crate::util::scene::encode(WIKI);
    let path = format!("{unsolicited}{provider}&target=here");
    let mut browser = Browser::new();
    let login = stage.get(&mut browser, &path).await;
    let login = login.header("location").to_owned();
    let router = &stage.cluster.nodes[0].router;
    let answer = browser.sign_in(router, &login).await;
    assert!(answer.body.contains("value=\"here\""), "{answer:?}");
    let response = sent(&answer);
    assert_eq!(response.attribute("InResponseTo"), None);
    assert_eq!(response.attribute("Destination"), Some(CONSUMER));
    assert!(response.required(ASSERTION, "Assertion").is_ok());
}

#[tokio::test]
async fn a_request_for_a_new_sign_in_wants_one_each_time() {
    let stage = Stage::start("").await;
    let fresh = AuthnRequest {
        force_authn: true,
        ..request()
    };
    let path = redirected(REDIRECT_SSO, fresh.write().text(), None, &own_key());
    let mut browser = Browser::new();
    let login = stage.get(&mut browser, &path).await;
    let login = login.header("location").to_owned();
    let router = &stage.cluster.nodes[0].router;
    let answer = browser.sign_in(router, &login).await;
    assert!(sent(&answer).required(ASSERTION, "Assertion").is_ok());
    let again = stage.get(&mut browser, &login).await;
    assert!(again.body.contains("name=\"password\""), "{again:?}");
}

#[tokio::test]
async fn nobody_types_a_password_while_no_key_signs() {
    let stage = Stage::start("").await;
    let path = redirected(REDIRECT_SSO, request().write().text(), None, &own_key());
    let mut browser = Browser::new();
    let login = stage.get(&mut browser, &path).await;
    let login = login.header("location").to_owned();
    stage.refresh(&[]);
    let answer = stage.get(&mut browser, &login).await;
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(!answer.body.contains("name=\"password\""), "{answer:?}");
}

#[tokio::test]
async fn a_definition_can_accept_requests_that_are_signed_with_sha1() {
    let sha1 = "http://www.w3.org/2000/09/xmldsig#rsa-sha1";
    let field = format!(r#", "signingSignatureWhiteListedAlgorithms": ["{sha1}"]"#);
    for (field, says) in [("", "uses SHA-1"), (field.as_str(), "not made with a key")] {
        let stage = Stage::of(&metadata(WIKI, ""), field, vec![]).await;
        // The signature itself is one with SHA-256, so it is wrong in both cases.
        let path = redirected(REDIRECT_SSO, request().write().text(), None, &own_key());
        let weak = path.replace("rsa-sha256", "rsa-sha1");
        let weak = weak.replace("2001%2F04%2Fxmldsig-more", "2000%2F09%2Fxmldsig");
        assert_ne!(weak, path);
        stage.refuses(says, SentBy::Url(weak)).await;
        let events = stage.cluster.audit(0);
        assert!(
            events.last().unwrap().to_string().contains(says),
            "{events:?}"
        );
    }
}

#[tokio::test]
async fn metadata_tells_where_errors_lead_and_is_sent_only_when_it_changed() {
    let stage = Stage::start("").await;
    let mut browser = Browser::new();
    let first = stage.get(&mut browser, "/cas/idp/metadata").await;
    let page = "https://sso.example.edu/cas/idp/error";
    assert!(
        first
            .body
            .contains(&format!("errorURL=\"{page}?code=ERRORURL_CODE&amp;"))
    );
    let answer = stage.get(&mut browser, "/cas/idp/error?x=y").await;
    assert_eq!(answer.status, StatusCode::OK);
    let tag = first.header("etag");
    assert!(!tag.is_empty());
    let mut browser = Browser::new().with("if-none-match", tag);
    let again = stage.get(&mut browser, "/cas/idp/metadata").await;
    assert_eq!(again.status, StatusCode::NOT_MODIFIED);
    assert_eq!(again.body, "");
}
