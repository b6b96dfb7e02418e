//! Tests how service definitions and metadata affect the messages to an SP.

use axum::http::StatusCode;
use castor_saml::binding::REDIRECT;
use castor_saml::message::{AuthnRequest, ContextComparison, MessageHeader, RequestedAuthnContext};
use castor_saml::namespace::{ASSERTION, PROTOCOL, SIGNATURE};
use castor_saml::signature::{Sha1Policy, verify};
use castor_saml::xml::Element;
use jiff::{SignedDuration, Timestamp};

use super::fixture::{
    ACS_URL, EncodedMessage, REDIRECT_SSO, SamlFixture, WIKI, encode_redirect, extract_response,
    now, sp_key, sp_metadata, stored_ec_key, stored_idp_key, untrusted_key, url,
};
use crate::util::Browser;

const STATUS: &str = "urn:oasis:names:tc:SAML:2.0:status:";
pub(super) const PERSISTENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent";
pub(super) const TRANSIENT: &str = "urn:oasis:names:tc:SAML:2.0:nameid-format:transient";

pub(super) fn request() -> AuthnRequest {
    AuthnRequest {
        header: MessageHeader {
            id: "_r1".to_owned(),
            issue_instant: now(),
            destination: Some(url(REDIRECT_SSO)),
            issuer: WIKI.to_owned(),
        },
        acs_url: Some(ACS_URL.to_owned()),
        acs_index: None,
        protocol_binding: None,
        force_authn: false,
        is_passive: false,
        name_id_format: None,
        allow_create: true,
        context: None,
        signed: false,
    }
}

/// Sends a request, logs in if necessary, and returns the SAML response.
pub(super) async fn exchange_xml(
    fixture: &SamlFixture,
    browser: &mut Browser,
    text: &str,
) -> Element {
    let path = encode_redirect(REDIRECT_SSO, text, None, &sp_key());
    let mut page = fixture.get(browser, &path).await;
    if page.status == StatusCode::FOUND {
        let login = page.header("location").to_owned();
        page = browser
            .log_in(&fixture.cluster.nodes[0].router, &login)
            .await;
    }
    extract_response(&page)
}

pub(super) async fn exchange(fixture: &SamlFixture, request: &AuthnRequest) -> Element {
    exchange_xml(fixture, &mut Browser::new(), request.write().text()).await
}

/// Returns the first- and second-level status codes without their URN prefix.
pub(super) fn status_codes(response: &Element) -> [String; 2] {
    let status = response.required_child(PROTOCOL, "Status").unwrap();
    let code = status.required_child(PROTOCOL, "StatusCode").unwrap();
    let detail = code.required_child(PROTOCOL, "StatusCode").unwrap();
    [code, detail].map(|code| code.attribute("Value").unwrap().replace(STATUS, ""))
}

pub(super) fn name_id(response: &Element) -> &Element {
    let assertion = response.required_child(ASSERTION, "Assertion").unwrap();
    let subject = assertion.required_child(ASSERTION, "Subject").unwrap();
    subject.required_child(ASSERTION, "NameID").unwrap()
}

fn time(element: &Element, name: &str) -> Timestamp {
    element.attribute(name).unwrap().parse().unwrap()
}

#[tokio::test]
async fn refused_request_returns_specific_status() {
    let format = format!("<NameIDFormat>{TRANSIENT}</NameIDFormat>");
    let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, &format), "", vec![]).await;
    let with_format = |format: &str| AuthnRequest {
        name_id_format: Some(format.to_owned()),
        ..request()
    };
    let stronger = AuthnRequest {
        context: Some(RequestedAuthnContext {
            comparison: ContextComparison::Exact,
            classes: vec!["urn:oasis:names:tc:SAML:2.0:ac:classes:X509".to_owned()],
        }),
        ..request()
    };
    let wrong_binding = AuthnRequest {
        protocol_binding: Some(REDIRECT.to_owned()),
        ..request()
    };
    for (request, code, detail) in [
        // This format would reveal the user name to an SP whose metadata lists only the transient
        // format.
        (with_format(PERSISTENT), "Requester", "InvalidNameIDPolicy"),
        (with_format("urn:x:y"), "Requester", "InvalidNameIDPolicy"),
        (
            with_format("https://x.edu/y"),
            "Requester",
            "InvalidNameIDPolicy",
        ),
        (stronger, "Responder", "NoAuthnContext"),
        (wrong_binding, "Requester", "UnsupportedBinding"),
    ] {
        let response = exchange(&fixture, &request).await;
        assert_eq!(status_codes(&response), [code, detail], "{request:?}");
    }
    let response = exchange(&fixture, &with_format(TRANSIENT)).await;
    assert_eq!(name_id(&response).attribute("Format"), Some(TRANSIENT));
}

#[tokio::test]
async fn unsupported_version_returns_version_mismatch() {
    let fixture = SamlFixture::start("").await;
    let text = request().write().into_text();
    for (version, detail) in [
        ("1.1", "RequestVersionTooLow"),
        ("2.1", "RequestVersionTooHigh"),
        ("3.0", "RequestVersionTooHigh"),
    ] {
        let text = text.replace("Version=\"2.0\"", &format!("Version=\"{version}\""));
        let response = exchange_xml(&fixture, &mut Browser::new(), &text).await;
        assert_eq!(
            status_codes(&response),
            ["VersionMismatch", detail],
            "{version}"
        );
    }
}

#[tokio::test]
async fn response_follows_definition() {
    let fields = r#", "issuerEntityId": "https://old.example.edu/idp", "assertionAudiences": "urn:x:other",
        "skewAllowance": "PT3M", "requiredNameIdFormat": "persistent", "isSkipGeneratingResponseInResponseTo": true,
        "requiredAuthenticationContextClass": "urn:oasis:names:tc:SAML:2.0:ac:classes:Password",
        "skipGeneratingSessionNotOnOrAfter": true, "attributeReleasePolicy": {
          "@class": "org.apereo.cas.services.ReturnMappedAttributeReleasePolicy",
          "allowedAttributes": {"mail": "urn:oid:1.3.6.1.4.1.5923.1.1.1.10", "memberOf": "groups"}},
        "attributeNameFormats": {"groups": "basic"}, "attributeFriendlyNames": {"groups": "Groups"},
        "attributeValueTypes": {"groups": "NameIDType"}"#;
    let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, ""), fields, vec![]).await;
    // The SP's clock is two minutes ahead.
    let mut request = request();
    request.header.issue_instant = now() + SignedDuration::from_mins(2);
    let response = exchange(&fixture, &request).await;
    let expected_issuer = Some("https://old.example.edu/idp");
    let issuer = response.required_child(ASSERTION, "Issuer").unwrap();
    assert_eq!(issuer.text().ok(), expected_issuer);
    let name = name_id(&response);
    assert_eq!(name.attribute("Format"), Some(PERSISTENT));
    assert_eq!(name.attribute("NameQualifier"), expected_issuer);
    assert_eq!(name.text(), Ok("casuser"));

    let assertion = response.required_child(ASSERTION, "Assertion").unwrap();
    let conditions = assertion.required_child(ASSERTION, "Conditions").unwrap();
    let not_before = time(conditions, "NotBefore");
    let lifetime = time(conditions, "NotOnOrAfter").duration_since(not_before);
    // The default five minutes, plus three minutes of skew on each side.
    assert_eq!(lifetime, SignedDuration::from_mins(11));
    let restriction = conditions
        .required_child(ASSERTION, "AudienceRestriction")
        .unwrap();
    let audiences = restriction.children(ASSERTION, "Audience");
    let audiences: Vec<_> = audiences.map(|element| element.text().unwrap()).collect();
    assert_eq!(audiences, [WIKI, "urn:x:other"]);
    let statement = assertion
        .required_child(ASSERTION, "AuthnStatement")
        .unwrap();
    assert_eq!(statement.attribute("SessionNotOnOrAfter"), None);

    let statement = assertion
        .required_child(ASSERTION, "AttributeStatement")
        .unwrap();
    let attributes: Vec<_> = statement.children(ASSERTION, "Attribute").collect();
    for attribute in &attributes {
        let value = attribute.children(ASSERTION, "AttributeValue").next();
        let inner = value.unwrap().required_child(ASSERTION, "NameID").unwrap();
        assert_eq!(inner.attribute("NameQualifier"), expected_issuer);
    }
    let find_attribute = |name: &str| {
        let mut all = attributes.iter();
        all.find(|element| element.attribute("Name") == Some(name))
            .unwrap()
    };
    let groups = find_attribute("groups");
    assert_eq!(groups.attribute("FriendlyName"), Some("Groups"));
    let format = groups.attribute("NameFormat").unwrap();
    assert!(format.ends_with(":basic"), "{format}");
    let values = groups.children(ASSERTION, "AttributeValue");
    let names = values.map(|value| {
        value
            .required_child(ASSERTION, "NameID")
            .unwrap()
            .text()
            .unwrap()
    });
    assert_eq!(names.collect::<Vec<_>>(), ["casuser"]);
}

#[tokio::test]
async fn in_response_to_can_be_omitted_from_response_or_subject() {
    for (field, in_response, in_subject) in [
        ("isSkipGeneratingResponseInResponseTo", None, Some("_r1")),
        (
            "skipGeneratingSubjectConfirmationInResponseTo",
            Some("_r1"),
            None,
        ),
    ] {
        let field = format!(r#", "{field}": true"#);
        let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, ""), &field, vec![]).await;
        let response = exchange(&fixture, &request()).await;
        assert_eq!(response.attribute("InResponseTo"), in_response, "{field}");
        let assertion = response.required_child(ASSERTION, "Assertion").unwrap();
        let subject = assertion.required_child(ASSERTION, "Subject").unwrap();
        let confirmation = subject
            .required_child(ASSERTION, "SubjectConfirmation")
            .unwrap();
        let data = confirmation.required_child(ASSERTION, "SubjectConfirmationData");
        let actual = data.unwrap().attribute("InResponseTo");
        assert_eq!(actual, in_subject, "{field}");
    }
}

/// As in Apereo CAS, metadata can ask for more protection than the definition, and not for less.
#[tokio::test]
async fn metadata_can_require_signing_and_encryption() {
    let metadata_with = |value: &str| {
        let element = |name: &str| {
            format!(
                "<a:Attribute Name=\"http://shibboleth.net/ns/profiles/{name}\">\
                 <a:AttributeValue>{value}</a:AttributeValue></a:Attribute>"
            )
        };
        let both = element("saml2/sso/browser/signResponses") + &element("encryptAssertions");
        let extensions = format!(
            "<Extensions><m:EntityAttributes xmlns:m=\"urn:oasis:names:tc:SAML:metadata:attribute\" \
             xmlns:a=\"urn:oasis:names:tc:SAML:2.0:assertion\">{both}</m:EntityAttributes></Extensions>"
        );
        let role = "<SPSSODescriptor";
        sp_metadata(WIKI, "").replace(role, &format!("{extensions}{role}"))
    };
    for (value, fields, is_encrypted) in [
        ("true", r#", "signResponses": "FALSE""#, true),
        ("false", r#", "signResponses": "TRUE""#, false),
    ] {
        let fixture = SamlFixture::with_definition(&metadata_with(value), fields, vec![]).await;
        let response = exchange(&fixture, &request()).await;
        assert!(
            response.required_child(SIGNATURE, "Signature").is_ok(),
            "{value}"
        );
        let encrypted = response.child(ASSERTION, "EncryptedAssertion").unwrap();
        assert_eq!(encrypted.is_some(), is_encrypted, "{value}");
    }
}

#[tokio::test]
async fn oid_names_setting_renames_attributes() {
    let fields = r#", "attributeReleasePolicy": {
        "@class": "org.apereo.cas.services.ReturnAllowedAttributeReleasePolicy", "allowedAttributes": ["mail"]}"#;
    let settings = vec![("saml.oid_names", "true")];
    let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, ""), fields, settings).await;
    let response = exchange(&fixture, &request()).await;
    let assertion = response.required_child(ASSERTION, "Assertion").unwrap();
    let statement = assertion
        .required_child(ASSERTION, "AttributeStatement")
        .unwrap();
    let mail = statement.required_child(ASSERTION, "Attribute").unwrap();
    let name = "urn:oid:0.9.2342.19200300.100.1.3";
    assert_eq!(mail.attribute("Name"), Some(name));
    assert_eq!(mail.attribute("FriendlyName"), Some("mail"));
}

#[tokio::test]
async fn definition_selects_signing_key() {
    let field = r#", "signingKeyAlgorithm": "EC""#;
    let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, ""), field, vec![]).await;
    fixture.refresh(&[stored_idp_key(), stored_ec_key()]);
    let response = exchange(&fixture, &request()).await;
    let certificates = [untrusted_key().certificate().clone()];
    assert_eq!(verify(&response, &certificates, Sha1Policy::Deny), Ok(()));
}

#[tokio::test]
async fn missing_encryption_key_fails_unless_encryption_is_optional() {
    let metadata =
        sp_metadata(WIKI, "").replace("<KeyDescriptor>", "<KeyDescriptor use=\"signing\">");
    for is_optional in [true, false] {
        let fields = format!(r#", "encryptAssertions": true, "encryptionOptional": {is_optional}"#);
        let fixture = SamlFixture::with_definition(&metadata, &fields, vec![]).await;
        let path = encode_redirect(REDIRECT_SSO, request().write().text(), None, &sp_key());
        let mut browser = Browser::new();
        let login = fixture.get(&mut browser, &path).await;
        let login = login.header("location").to_owned();
        let router = &fixture.cluster.nodes[0].router;
        let page = browser.log_in(router, &login).await;
        if is_optional {
            assert!(
                extract_response(&page)
                    .required_child(ASSERTION, "Assertion")
                    .is_ok()
            );
        } else {
            assert_eq!(page.status, StatusCode::INTERNAL_SERVER_ERROR);
        }
    }
}

#[tokio::test]
async fn idp_initiated_sso_works() {
    let fixture = SamlFixture::start("").await;
    let unsolicited = "/cas/idp/profile/SAML2/Unsolicited/SSO?providerId=";
    let provider = crate::util::cas_fixture::encode(WIKI);
    let path = format!("{unsolicited}{provider}&target=here");
    let mut browser = Browser::new();
    let login = fixture.get(&mut browser, &path).await;
    let login = login.header("location").to_owned();
    let router = &fixture.cluster.nodes[0].router;
    let page = browser.log_in(router, &login).await;
    assert!(page.body.contains("value=\"here\""), "{page:?}");
    let response = extract_response(&page);
    assert_eq!(response.attribute("InResponseTo"), None);
    assert_eq!(response.attribute("Destination"), Some(ACS_URL));
    assert!(response.required_child(ASSERTION, "Assertion").is_ok());
}

#[tokio::test]
async fn force_authn_prompts_every_time() {
    let fixture = SamlFixture::start("").await;
    let fresh = AuthnRequest {
        force_authn: true,
        ..request()
    };
    let path = encode_redirect(REDIRECT_SSO, fresh.write().text(), None, &sp_key());
    let mut browser = Browser::new();
    let login = fixture.get(&mut browser, &path).await;
    let login = login.header("location").to_owned();
    let router = &fixture.cluster.nodes[0].router;
    let page = browser.log_in(router, &login).await;
    assert!(
        extract_response(&page)
            .required_child(ASSERTION, "Assertion")
            .is_ok()
    );
    let repeated = fixture.get(&mut browser, &login).await;
    assert!(repeated.body.contains("name=\"password\""), "{repeated:?}");
}

#[tokio::test]
async fn login_form_is_not_shown_without_signing_key() {
    let fixture = SamlFixture::start("").await;
    let path = encode_redirect(REDIRECT_SSO, request().write().text(), None, &sp_key());
    let mut browser = Browser::new();
    let login = fixture.get(&mut browser, &path).await;
    let login = login.header("location").to_owned();
    fixture.refresh(&[]);
    let page = fixture.get(&mut browser, &login).await;
    assert_eq!(page.status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(!page.body.contains("name=\"password\""), "{page:?}");
}

#[tokio::test]
async fn definition_can_allow_sha1_signatures() {
    let sha1 = "http://www.w3.org/2000/09/xmldsig#rsa-sha1";
    let field = format!(r#", "signingSignatureWhiteListedAlgorithms": ["{sha1}"]"#);
    for (field, message) in [("", "uses SHA-1"), (field.as_str(), "not made with a key")] {
        let fixture = SamlFixture::with_definition(&sp_metadata(WIKI, ""), field, vec![]).await;
        // The signature was made with SHA-256, so it is invalid in both cases.
        let path = encode_redirect(REDIRECT_SSO, request().write().text(), None, &sp_key());
        let weak = path.replace("rsa-sha256", "rsa-sha1");
        let weak = weak.replace("2001%2F04%2Fxmldsig-more", "2000%2F09%2Fxmldsig");
        assert_ne!(weak, path);
        fixture
            .assert_rejected(message, EncodedMessage::Redirect(weak))
            .await;
        let events = fixture.cluster.audit_events(0);
        assert!(
            events.last().unwrap().to_string().contains(message),
            "{events:?}"
        );
    }
}

#[tokio::test]
async fn idp_metadata_has_error_url_and_etag() {
    let fixture = SamlFixture::start("").await;
    let mut browser = Browser::new();
    let first = fixture.get(&mut browser, "/cas/idp/metadata").await;
    let error_url = "https://sso.example.edu/cas/idp/error";
    assert!(
        first
            .body
            .contains(&format!("errorURL=\"{error_url}?code=ERRORURL_CODE&amp;"))
    );
    let page = fixture.get(&mut browser, "/cas/idp/error?x=y").await;
    assert_eq!(page.status, StatusCode::OK);
    let tag = first.header("etag");
    assert!(!tag.is_empty());
    let mut browser = Browser::new().with_header("if-none-match", tag);
    let repeated = fixture.get(&mut browser, "/cas/idp/metadata").await;
    assert_eq!(repeated.status, StatusCode::NOT_MODIFIED);
    assert_eq!(repeated.body, "");
}
