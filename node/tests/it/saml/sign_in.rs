//! Tests SP-initiated SSO.

use axum::http::StatusCode;
use castor_saml::binding::{SamlMessageKind, post};
use castor_saml::keys::SamlCredential;
use castor_saml::namespace::{ASSERTION, PROTOCOL};

use super::fields::{self, exchange_xml};
use super::fixture::{
    ACS_URL, EncodedMessage, POST_SSO, REDIRECT_SSO, SIMPLE_SIGN_SSO, SamlFixture, encode_post,
    encode_redirect, extract_response, in_seconds, request, request_with, sign_xml, sp_key,
    untrusted_key, url,
};
use crate::util::Browser;

#[tokio::test]
async fn response_matches_request_and_escapes_relay_state() {
    let fixture = SamlFixture::start("").await;
    let state = "\"><script>alert(1)</script>\r\nSet-Cookie: a=b";
    let path = encode_redirect(
        REDIRECT_SSO,
        request(REDIRECT_SSO).text(),
        Some(state),
        &sp_key(),
    );
    let mut browser = Browser::new();
    let to_login = fixture.get(&mut browser, &path).await;
    assert_eq!(to_login.status, StatusCode::FOUND);
    let login = to_login.header("location").to_owned();
    let router = &fixture.cluster.nodes[0].router;
    let page = browser.log_in(router, &login).await;
    let response = extract_response(&page);
    assert_eq!(response.attribute("InResponseTo"), Some("_r1"));
    assert_eq!(response.attribute("Destination"), Some(ACS_URL));
    assert!(response.required_child(ASSERTION, "Assertion").is_ok());
    assert!(!page.body.contains("<script>alert"), "{}", page.body);
    assert!(page.body.contains("&lt;script&gt;alert"), "{}", page.body);
    assert!(!page.headers.values().any(|value| value == "a=b"));

    // With a session, the next request needs no login.
    let sso = fixture.get(&mut browser, &path).await;
    assert!(
        extract_response(&sso)
            .required_child(ASSERTION, "Assertion")
            .is_ok()
    );
}

#[tokio::test]
async fn unambiguous_deviations_are_tolerated() {
    let fixture = SamlFixture::start("").await;
    let now = in_seconds(0);
    let destination = url(REDIRECT_SSO);
    let uppercase_host = destination.replace("https://sso.", "https://SSO.");
    let with_port = destination.replace(".edu/", ".edu:443/");
    let acs_url = ACS_URL.replace("https://wiki.example.edu/", "https://WIKI.example.edu:443/");
    for change in [
        ("IssueInstant", now.trim_end_matches('Z')),
        ("ForceAuthn", "False"),
        ("IsPassive", "FALSE"),
        ("Destination", &uppercase_host),
        ("Destination", &with_port),
        ("AssertionConsumerServiceURL", &acs_url),
        ("ID", "4f3a"),
    ] {
        let changes = [("Destination", destination.as_str()), change];
        let changes = if change.0 == "Destination" {
            &changes[1..]
        } else {
            &changes[..]
        };
        let response =
            exchange_xml(&fixture, &mut Browser::new(), request_with(changes).text()).await;
        assert!(
            response.required_child(ASSERTION, "Assertion").is_ok(),
            "{change:?}"
        );
        assert_eq!(
            response.attribute("Destination"),
            Some(ACS_URL),
            "{change:?}"
        );
    }
}

#[tokio::test]
async fn both_email_format_versions_are_equivalent() {
    let fixture = SamlFixture::start("").await;
    for version in ["1.1", "2.0"] {
        let mut request = fields::request();
        let format =
            |version| format!("urn:oasis:names:tc:SAML:{version}:nameid-format:emailAddress");
        request.name_id_format = Some(format(version));
        let response = exchange_xml(&fixture, &mut Browser::new(), request.write().text()).await;
        let assertion = response.required_child(ASSERTION, "Assertion").unwrap();
        let subject = assertion.required_child(ASSERTION, "Subject").unwrap();
        let name = subject.required_child(ASSERTION, "NameID").unwrap();
        assert_eq!(name.attribute("Format"), Some(&*format("1.1")));
    }
}

#[tokio::test]
async fn cross_site_post_without_cookie_uses_session() {
    let fixture = SamlFixture::start("").await;
    let mut browser = Browser::new();
    let router = &fixture.cluster.nodes[0].router;
    browser.log_in(router, "/cas/login").await;
    let EncodedMessage::Post(path, fields) =
        encode_post(POST_SSO, &sign_xml(request(POST_SSO), &sp_key()))
    else {
        panic!("expected a form")
    };
    let fields: Vec<_> = fields
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let page = fixture.post(&mut Browser::new(), path, &fields).await;
    let page = fixture.get(&mut browser, page.header("location")).await;
    assert!(
        extract_response(&page)
            .required_child(ASSERTION, "Assertion")
            .is_ok()
    );
}

#[tokio::test]
async fn simple_sign_binding_is_supported() {
    let fixture = SamlFixture::start("").await;
    let text = request(SIMPLE_SIGN_SSO).into_text();
    let form = |text: &str, state: &str, key: &SamlCredential| {
        let fields =
            post::signed_form_fields(SamlMessageKind::Request, text, Some(state), key).unwrap();
        EncodedMessage::Post(SIMPLE_SIGN_SSO, fields)
    };
    let EncodedMessage::Post(path, fields) = form(&text, "a+b &c", &sp_key()) else {
        panic!("expected a form")
    };
    let mut pairs: Vec<_> = fields
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let mut browser = Browser::new();
    let page = fixture.post(&mut browser, path, &pairs).await;
    let router = &fixture.cluster.nodes[0].router;
    let page = browser.log_in(router, page.header("location")).await;
    assert!(
        extract_response(&page)
            .required_child(ASSERTION, "Assertion")
            .is_ok()
    );
    // As in Apereo CAS, this endpoint also accepts the HTTP-Redirect binding.
    let redirect = encode_redirect(path, &text, None, &sp_key());
    let page = fixture.get(&mut browser, &redirect).await;
    assert!(
        extract_response(&page)
            .required_child(ASSERTION, "Assertion")
            .is_ok()
    );

    fixture
        .assert_rejected("foreign key", form(&text, "", &untrusted_key()))
        .await;
    pairs[1].1 = "a+b &d";
    let tampered = pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let tampered: Vec<_> = tampered.collect();
    for (name, fields) in [
        ("another relay state", tampered.clone()),
        ("incomplete signature", tampered[..3].to_vec()),
        ("unsigned", tampered[..2].to_vec()),
    ] {
        fixture
            .assert_rejected(name, EncodedMessage::Post(path, fields))
            .await;
    }
}

#[tokio::test]
async fn passive_request_returns_no_passive() {
    let fixture = SamlFixture::start("").await;
    let destination = url(REDIRECT_SSO);
    for force in ["false", "true"] {
        let passive = [
            ("Destination", destination.as_str()),
            ("IsPassive", "true"),
            ("ForceAuthn", force),
        ];
        let path = encode_redirect(REDIRECT_SSO, request_with(&passive).text(), None, &sp_key());
        let mut browser = Browser::new();
        let mut page = fixture.get(&mut browser, &path).await;
        if page.status == StatusCode::FOUND {
            let login = page.header("location").to_owned();
            page = fixture.get(&mut browser, &login).await;
        }
        let response = extract_response(&page);
        let status = response.required_child(PROTOCOL, "Status").unwrap();
        let code = status.required_child(PROTOCOL, "StatusCode").unwrap();
        let detail = code.required_child(PROTOCOL, "StatusCode").unwrap();
        assert_eq!(
            detail.attribute("Value"),
            Some("urn:oasis:names:tc:SAML:2.0:status:NoPassive")
        );
        assert!(response.required_child(ASSERTION, "Assertion").is_err());
    }
}

/// Microsoft 365 signs with SHA-1 and omits `Destination`.
#[tokio::test]
async fn optional_signature_may_be_weak_but_not_invalid() {
    let fixture = SamlFixture::start_without_signatures().await;
    let valid = sign_xml(request_with(&[]), &sp_key());
    let weak = valid.replace(
        "2001/04/xmldsig-more#rsa-sha256",
        "2000/09/xmldsig#rsa-sha1",
    );
    assert_ne!(weak, valid);
    for text in [&weak, &valid] {
        let EncodedMessage::Post(path, fields) = encode_post(POST_SSO, text) else {
            panic!("expected a form")
        };
        let fields: Vec<_> = fields
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        let page = fixture.post(&mut Browser::new(), path, &fields).await;
        assert_eq!(page.status, StatusCode::FOUND, "{page:?}");
    }
    let tampered = valid.replace(" ID=", " IsPassive=\"true\" ID=");
    fixture
        .assert_rejected("tampered", encode_post(POST_SSO, &tampered))
        .await;
    let misdirected = request_with(&[("Destination", "https://sso.example.org/cas")]);
    fixture
        .assert_rejected(
            "wrong destination",
            encode_post(POST_SSO, misdirected.text()),
        )
        .await;
}

#[tokio::test]
async fn password_session_does_not_satisfy_mfa_requirement() {
    let fixture = SamlFixture::start("").await;
    let mut browser = Browser::new();
    let node = &fixture.cluster.nodes[0];
    browser.log_in(&node.router, "/cas/login").await;
    node.apply_settings(&[("factors.demanded_of", "[\"*\"]")])
        .await;
    let destination = url(REDIRECT_SSO);
    for passive in ["true", "false"] {
        let authn_request = [
            ("Destination", destination.as_str()),
            ("IsPassive", passive),
        ];
        let authn_request = request_with(&authn_request);
        let path = encode_redirect(REDIRECT_SSO, authn_request.text(), None, &sp_key());
        let mut page = fixture.get(&mut browser, &path).await;
        if page.status == StatusCode::FOUND {
            let login = page.header("location").to_owned();
            page = fixture.get(&mut browser, &login).await;
        }
        match passive {
            "true" => assert!(
                extract_response(&page)
                    .required_child(ASSERTION, "Assertion")
                    .is_err()
            ),
            _ => assert!(!page.body.contains("SAMLResponse"), "{page:?}"),
        }
    }
    let rules = [
        ("factors.demanded_of", "[\"*\"]"),
        ("factors.exempt_protocols", "[\"saml\"]"),
    ];
    node.apply_settings(&rules).await;
    let authn_request =
        request_with(&[("Destination", destination.as_str()), ("IsPassive", "true")]);
    let path = encode_redirect(REDIRECT_SSO, authn_request.text(), None, &sp_key());
    let mut page = fixture.get(&mut browser, &path).await;
    if page.status == StatusCode::FOUND {
        let login = page.header("location").to_owned();
        page = fixture.get(&mut browser, &login).await;
    }
    assert!(
        extract_response(&page)
            .required_child(ASSERTION, "Assertion")
            .is_ok()
    );
}
