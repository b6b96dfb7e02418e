//! Signing out, in both directions.

use castor_oidc::jws::Kind;
use serde_json::{Value, json};

use super::stage::*;
use crate::util::{Browser, Options};

const A: (&str, &str) = ("a", LOGIN);
const ENDPOINT: &str = "/cas/login/a?logoutendpoint=true";

#[tokio::test]
async fn the_last_page_offers_the_provider_and_signs_nobody_in_again() {
    let stage = Stage::with(&[oidc("a", &format!("{STRANGERS}, automatic = true"))]).await;
    let mut browser = Browser::new();
    let away = browser.get(stage.node(0), LOGIN).await;
    browser
        .get(stage.node(0), &stage.confirm("a", &away, &json!({})))
        .await;
    let page = browser.get(stage.node(0), "/cas/logout").await;
    assert!(page.body.contains("still signed in at a"), "{page:?}");
    let choice = browser.get(stage.node(0), LOGIN).await;
    assert!(choice.body.contains("Continue with a"), "{choice:?}");

    let there = browser
        .get(stage.node(0), &link(&page, "Sign out at a"))
        .await;
    assert!(
        there.header("location").contains("/a/logout?")
            && parameter(&there, "id_token_hint").is_some()
    );
    let back = parameter(&there, "post_logout_redirect_uri").unwrap();
    assert_eq!(back, format!("https://sso.example.edu{ENDPOINT}"));
    let last = browser.get(stage.node(0), ENDPOINT).await.body;
    assert!(
        last.contains("also signed out at a") && !last.contains("still signed in"),
        "{last}"
    );

    stage.sign_in(&mut browser, A, json!({})).await;
    browser.cookies.remove("TGC");
    assert!(
        browser
            .get(stage.node(0), LOGIN)
            .await
            .status
            .is_redirection(),
        "at once again"
    );
}

#[tokio::test]
async fn one_sign_out_ends_both_sessions_and_returns_to_the_application() {
    let options = Options {
        set: vec![("logout.follow_service_redirects", "true")],
        ..Options::default()
    };
    let stage = Stage::start(
        3,
        &[oidc("a", &format!(r#"{STRANGERS}, sign_out = "always""#))],
        options,
    )
    .await;
    let mut browser = Browser::new();
    stage.sign_in(&mut browser, A, json!({})).await;
    let there = browser
        .get(stage.node(2), &LOGIN.replace("login", "logout"))
        .await;
    assert!(there.header("location").contains("/a/logout?"), "{there:?}");
    assert!(!stage.is_signed_in(&mut browser, 1).await);
    assert_eq!(
        browser
            .get(stage.node(0), ENDPOINT)
            .await
            .header("location"),
        APP
    );
}

#[tokio::test]
async fn a_provider_ends_the_sessions_that_it_means_on_all_nodes() {
    let stage = Stage::start(
        3,
        &[oidc("a", STRANGERS), oidc("b", STRANGERS)],
        Options::default(),
    )
    .await;
    let mut browsers = Vec::new();
    for (name, sid) in [("a", "1"), ("a", "2"), ("a", "3"), ("b", "1")] {
        let mut browser = Browser::new();
        stage
            .sign_in(&mut browser, (name, LOGIN), json!({ "sid": sid }))
            .await;
        browsers.push(browser);
    }
    let mut left = async || {
        let mut left = Vec::new();
        for (node, browser) in browsers.iter_mut().enumerate() {
            left.push(stage.is_signed_in(browser, node).await);
        }
        left
    };
    let post = async |name: &str, mut claims: Value| {
        claims["events"] = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
        let token = stage.token(name, Kind::LogoutToken, &claims);
        Browser::new()
            .post(stage.node(2), ENDPOINT, &[("logout_token", &token)])
            .await
            .status
    };
    assert_eq!(post("b", json!({ "sid": "1" })).await, 400);
    assert_eq!(
        post("a", json!({ "sid": "1", "nonce": "of an id token" })).await,
        400
    );
    assert_eq!(left().await, [true; 4]);
    assert_eq!(post("a", json!({ "sid": "1" })).await, 200);
    assert_eq!(left().await, [false, true, true, true]);
    let framed = Browser::new()
        .get(stage.node(0), &format!("{ENDPOINT}&sid=2"))
        .await;
    assert!(framed.status.is_success() && !framed.refuses_frames());
    assert_eq!(left().await, [false, false, true, true]);
    assert_eq!(post("a", json!({})).await, 200);
    assert_eq!(left().await, [false, false, false, true]);
}
