//! Sign-ins at an application that speaks SAML.

use axum::http::StatusCode;
use castor_saml::binding::{Kind, post};
use castor_saml::keys::Credential;
use castor_saml::namespace::{ASSERTION, PROTOCOL};

use super::application::{
    CONSUMER, POST_SSO, REDIRECT_SSO, SIMPLE_SIGN_SSO, SentBy, Stage, foreign_key, in_seconds,
    own_key, posted, redirected, request, request_with, sent, signed, url,
};
use super::fields::{self, answered};
use crate::util::Browser;

#[tokio::test]
async fn a_response_answers_the_request_and_returns_what_came_with_it() {
    let stage = Stage::start("").await;
    let state = "\"><script>alert(1)</script>\r\nSet-Cookie: a=b";
    let path = redirected(
        REDIRECT_SSO,
        request(REDIRECT_SSO).text(),
        Some(state),
        &own_key(),
    );
    let mut browser = Browser::new();
    let to_login = stage.get(&mut browser, &path).await;
    assert_eq!(to_login.status, StatusCode::FOUND);
    let login = to_login.header("location").to_owned();
    let router = &stage.cluster.nodes[0].router;
    let answer = browser.sign_in(router, &login).await;
    let response = sent(&answer);
    assert_eq!(response.attribute("InResponseTo"), Some("_r1"));
    assert_eq!(response.attribute("Destination"), Some(CONSUMER));
    assert!(response.required(ASSERTION, "Assertion").is_ok());
    assert!(!answer.body.contains("<script>alert"), "{}", answer.body);
    assert!(
        answer.body.contains("&lt;script&gt;alert"),
        "{}",
        answer.body
    );
    assert!(!answer.headers.values().any(|value| value == "a=b"));

    // With the session, the next application needs no page.
    let again = stage.get(&mut browser, &path).await;
    assert!(sent(&again).required(ASSERTION, "Assertion").is_ok());
}

#[tokio::test]
async fn requests_with_one_clear_meaning_are_taken() {
    let stage = Stage::start("").await;
    let now = in_seconds(0);
    let at = url(REDIRECT_SSO);
    let respelt = at.replace("https://sso.", "https://SSO.");
    let with_port = at.replace(".edu/", ".edu:443/");
    let consumer = CONSUMER.replace("https://wiki.example.edu/", "https://WIKI.example.edu:443/");
    for change in [
        ("IssueInstant", now.trim_end_matches('Z')),
        ("ForceAuthn", "False"),
        ("IsPassive", "FALSE"),
        ("Destination", &respelt),
        ("Destination", &with_port),
        ("AssertionConsumerServiceURL", &consumer),
        ("ID", "4f3a"),
    ] {
        let changes = [("Destination", at.as_str()), change];
        let changes = if change.0 == "Destination" {
            &changes[1..]
        } else {
            &changes[..]
        };
        let response = answered(&stage, &mut Browser::new(), request_with(changes).text()).await;
        assert!(
            response.required(ASSERTION, "Assertion").is_ok(),
            "{change:?}"
        );
        assert_eq!(
            response.attribute("Destination"),
            Some(CONSUMER),
            "{change:?}"
        );
    }
}

#[tokio::test]
async fn both_spellings_of_the_mail_format_are_the_same() {
    let stage = Stage::start("").await;
    for version in ["1.1", "2.0"] {
        let mut request = fields::request();
        let format =
            |version| format!("urn:oasis:names:tc:SAML:{version}:nameid-format:emailAddress");
        request.name_id_format = Some(format(version));
        let response = answered(&stage, &mut Browser::new(), request.write().text()).await;
        let assertion = response.required(ASSERTION, "Assertion").unwrap();
        let subject = assertion.required(ASSERTION, "Subject").unwrap();
        let name = subject.required(ASSERTION, "NameID").unwrap();
        assert_eq!(name.attribute("Format"), Some(&*format("1.1")));
    }
}

#[tokio::test]
async fn a_posted_request_works_without_the_cookie_that_a_browser_keeps_back() {
    let stage = Stage::start("").await;
    let mut browser = Browser::new();
    let router = &stage.cluster.nodes[0].router;
    browser.sign_in(router, "/cas/login").await;
    let SentBy::Form(path, fields) = posted(POST_SSO, &signed(request(POST_SSO), &own_key()))
    else {
        panic!("a form")
    };
    let fields: Vec<_> = fields
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let answer = stage.post(&mut Browser::new(), path, &fields).await;
    let answer = stage.get(&mut browser, answer.header("location")).await;
    assert!(sent(&answer).required(ASSERTION, "Assertion").is_ok());
}

#[tokio::test]
async fn a_signature_may_stand_beside_the_message() {
    let stage = Stage::start("").await;
    let text = request(SIMPLE_SIGN_SSO).into_text();
    let form = |text: &str, state: &str, key: &Credential| {
        let fields = post::signed_fields(Kind::Request, text, Some(state), key).unwrap();
        SentBy::Form(SIMPLE_SIGN_SSO, fields)
    };
    let SentBy::Form(path, fields) = form(&text, "a+b &c", &own_key()) else {
        panic!("a form")
    };
    let mut pairs: Vec<_> = fields
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let mut browser = Browser::new();
    let answer = stage.post(&mut browser, path, &pairs).await;
    let router = &stage.cluster.nodes[0].router;
    let answer = browser.sign_in(router, answer.header("location")).await;
    assert!(sent(&answer).required(ASSERTION, "Assertion").is_ok());
    // As in Apereo CAS, the address also takes what a redirect brings.
    let redirect = redirected(path, &text, None, &own_key());
    let answer = stage.get(&mut browser, &redirect).await;
    assert!(sent(&answer).required(ASSERTION, "Assertion").is_ok());

    stage
        .refuses("foreign key", form(&text, "", &foreign_key()))
        .await;
    pairs[1].1 = "a+b &d";
    let changed = pairs
        .iter()
        .map(|(a, b)| ((*a).to_owned(), (*b).to_owned()));
    let changed: Vec<_> = changed.collect();
    for (name, fields) in [
        ("another relay state", changed.clone()),
        ("half a signature", changed[..3].to_vec()),
        ("unsigned", changed[..2].to_vec()),
    ] {
        stage.refuses(name, SentBy::Form(path, fields)).await;
    }
}

#[tokio::test]
async fn a_passive_request_shows_no_page() {
    let stage = Stage::start("").await;
    let at = url(REDIRECT_SSO);
    for force in ["false", "true"] {
        let passive = [
            ("Destination", at.as_str()),
            ("IsPassive", "true"),
            ("ForceAuthn", force),
        ];
        let path = redirected(
            REDIRECT_SSO,
            request_with(&passive).text(),
            None,
            &own_key(),
        );
        let mut browser = Browser::new();
        let mut answer = stage.get(&mut browser, &path).await;
        if answer.status == StatusCode::FOUND {
            let login = answer.header("location").to_owned();
            answer = stage.get(&mut browser, &login).await;
        }
        let response = sent(&answer);
        let status = response.required(PROTOCOL, "Status").unwrap();
        let code = status.required(PROTOCOL, "StatusCode").unwrap();
        let detail = code.required(PROTOCOL, "StatusCode").unwrap();
        assert_eq!(
            detail.attribute("Value"),
            Some("urn:oasis:names:tc:SAML:2.0:status:NoPassive")
        );
        assert!(response.required(ASSERTION, "Assertion").is_err());
    }
}

/// Microsoft 365 signs with SHA-1 and does not say for whom the request is.
#[tokio::test]
async fn a_signature_that_nobody_asks_for_may_be_too_weak_but_not_wrong() {
    let stage = Stage::start_without_signatures().await;
    let good = signed(request_with(&[]), &own_key());
    let weak = good.replace(
        "2001/04/xmldsig-more#rsa-sha256",
        "2000/09/xmldsig#rsa-sha1",
    );
    assert_ne!(weak, good);
    for text in [&weak, &good] {
        let SentBy::Form(path, fields) = posted(POST_SSO, text) else {
            panic!("a form")
        };
        let fields: Vec<_> = fields
            .iter()
            .map(|(a, b)| (a.as_str(), b.as_str()))
            .collect();
        let answer = stage.post(&mut Browser::new(), path, &fields).await;
        assert_eq!(answer.status, StatusCode::FOUND, "{answer:?}");
    }
    let changed = good.replace(" ID=", " IsPassive=\"true\" ID=");
    stage.refuses("changed", posted(POST_SSO, &changed)).await;
    let elsewhere = request_with(&[("Destination", "https://sso.example.org/cas")]);
    stage
        .refuses("for others", posted(POST_SSO, elsewhere.text()))
        .await;
}

#[tokio::test]
async fn a_session_without_a_second_factor_is_not_enough_where_one_is_demanded() {
    let stage = Stage::start("").await;
    let mut browser = Browser::new();
    let node = &stage.cluster.nodes[0];
    browser.sign_in(&node.router, "/cas/login").await;
    node.share(&[("factors.demanded_of", "[\"*\"]")]).await;
    let at = url(REDIRECT_SSO);
    for passive in ["true", "false"] {
        let asks = [("Destination", at.as_str()), ("IsPassive", passive)];
        let asks = request_with(&asks);
        let path = redirected(REDIRECT_SSO, asks.text(), None, &own_key());
        let mut answer = stage.get(&mut browser, &path).await;
        if answer.status == StatusCode::FOUND {
            let login = answer.header("location").to_owned();
            answer = stage.get(&mut browser, &login).await;
        }
        match passive {
            "true" => assert!(sent(&answer).required(ASSERTION, "Assertion").is_err()),
            _ => assert!(!answer.body.contains("SAMLResponse"), "{answer:?}"),
        }
    }
    let rules = [
        ("factors.demanded_of", "[\"*\"]"),
        ("factors.exempt_protocols", "[\"saml\"]"),
    ];
    node.share(&rules).await;
    let asks = request_with(&[("Destination", at.as_str()), ("IsPassive", "true")]);
    let path = redirected(REDIRECT_SSO, asks.text(), None, &own_key());
    let mut answer = stage.get(&mut browser, &path).await;
    if answer.status == StatusCode::FOUND {
        let login = answer.header("location").to_owned();
        answer = stage.get(&mut browser, &login).await;
    }
    assert!(sent(&answer).required(ASSERTION, "Assertion").is_ok());
}
