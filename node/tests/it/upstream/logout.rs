//! Tests logout with an external OIDC provider, in both directions.

use castor_oidc::jws::JwtKind;
use serde_json::{Value, json};

use super::fixture::*;
use crate::util::{Browser, ClusterOptions};

const VIA_IDP_A: (&str, &str) = ("a", LOGIN);
const LOGOUT_ENDPOINT: &str = "/cas/login/a?logoutendpoint=true";

#[tokio::test]
async fn logout_page_offers_idp_logout_and_suspends_automatic_login() {
    let fixture = UpstreamFixture::with_idps(&[oidc_idp(
        "a",
        &format!("{EXTERNAL_USERS}, automatic = true"),
    )])
    .await;
    let mut browser = Browser::new();
    let redirect = browser.get(fixture.router(0), LOGIN).await;
    browser
        .get(
            fixture.router(0),
            &fixture.approve_login("a", &redirect, &json!({})),
        )
        .await;
    let page = browser.get(fixture.router(0), "/cas/logout").await;
    assert!(page.body.contains("still signed in at a"), "{page:?}");
    let choice = browser.get(fixture.router(0), LOGIN).await;
    assert!(choice.body.contains("Continue with a"), "{choice:?}");

    let idp_logout = browser
        .get(fixture.router(0), &find_link(&page, "Sign out at a"))
        .await;
    assert!(
        idp_logout.header("location").contains("/a/logout?")
            && redirect_param(&idp_logout, "id_token_hint").is_some()
    );
    let return_uri = redirect_param(&idp_logout, "post_logout_redirect_uri").unwrap();
    assert_eq!(
        return_uri,
        format!("https://sso.example.edu{LOGOUT_ENDPOINT}")
    );
    let final_page = browser.get(fixture.router(0), LOGOUT_ENDPOINT).await.body;
    assert!(
        final_page.contains("also signed out at a") && !final_page.contains("still signed in"),
        "{final_page}"
    );

    fixture.log_in(&mut browser, VIA_IDP_A, json!({})).await;
    browser.cookies.remove("TGC");
    assert!(
        browser
            .get(fixture.router(0), LOGIN)
            .await
            .status
            .is_redirection(),
        "automatic login resumes after the next login"
    );
}

#[tokio::test]
async fn logout_ends_both_sessions_and_returns_to_service() {
    let options = ClusterOptions {
        settings: vec![("logout.follow_service_redirects", "true")],
        ..ClusterOptions::default()
    };
    let fixture = UpstreamFixture::start(
        3,
        &[oidc_idp(
            "a",
            &format!(r#"{EXTERNAL_USERS}, sign_out = "always""#),
        )],
        options,
    )
    .await;
    let mut browser = Browser::new();
    fixture.log_in(&mut browser, VIA_IDP_A, json!({})).await;
    let idp_logout = browser
        .get(fixture.router(2), &LOGIN.replace("login", "logout"))
        .await;
    assert!(
        idp_logout.header("location").contains("/a/logout?"),
        "{idp_logout:?}"
    );
    assert!(!fixture.is_logged_in(&mut browser, 1).await);
    assert_eq!(
        browser
            .get(fixture.router(0), LOGOUT_ENDPOINT)
            .await
            .header("location"),
        SERVICE_URL
    );
}

#[tokio::test]
async fn idp_logout_ends_matching_sessions_on_all_nodes() {
    let fixture = UpstreamFixture::start(
        3,
        &[oidc_idp("a", EXTERNAL_USERS), oidc_idp("b", EXTERNAL_USERS)],
        ClusterOptions::default(),
    )
    .await;
    let mut browsers = Vec::new();
    for (name, sid) in [("a", "1"), ("a", "2"), ("a", "3"), ("b", "1")] {
        let mut browser = Browser::new();
        fixture
            .log_in(&mut browser, (name, LOGIN), json!({ "sid": sid }))
            .await;
        browsers.push(browser);
    }
    let mut active = async || {
        let mut active = Vec::new();
        for (node, browser) in browsers.iter_mut().enumerate() {
            active.push(fixture.is_logged_in(browser, node).await);
        }
        active
    };
    let post = async |name: &str, mut claims: Value| {
        claims["events"] = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
        let token = fixture.sign_token(name, JwtKind::LogoutToken, &claims);
        Browser::new()
            .post(
                fixture.router(2),
                LOGOUT_ENDPOINT,
                &[("logout_token", &token)],
            )
            .await
            .status
    };
    assert_eq!(post("b", json!({ "sid": "1" })).await, 400);
    assert_eq!(
        post("a", json!({ "sid": "1", "nonce": "of an id token" })).await,
        400
    );
    assert_eq!(active().await, [true; 4]);
    assert_eq!(post("a", json!({ "sid": "1" })).await, 200);
    assert_eq!(active().await, [false, true, true, true]);
    let framed = Browser::new()
        .get(fixture.router(0), &format!("{LOGOUT_ENDPOINT}&sid=2"))
        .await;
    assert!(framed.status.is_success() && !framed.denies_framing());
    assert_eq!(active().await, [false, false, true, true]);
    assert_eq!(post("a", json!({})).await, 200);
    assert_eq!(active().await, [false, false, false, true]);
}

#[tokio::test]
async fn idp_logout_fails_if_a_restart_could_undo_it() {
    let options = ClusterOptions {
        settings: vec![("tickets.snapshot", "journal")],
        ..ClusterOptions::default()
    };
    let fixture = UpstreamFixture::start(1, &[oidc_idp("a", EXTERNAL_USERS)], options).await;
    let mut browser = Browser::new();
    fixture
        .log_in(&mut browser, VIA_IDP_A, json!({ "sid": "1" }))
        .await;

    // The node can neither write nor invalidate a journal with another stamp.
    let node = &fixture.cluster.nodes[0];
    let folder = node.sso.config.load().node.state_folder.clone();
    std::fs::copy(folder.join("sessions.taken"), folder.join("copy")).unwrap();
    std::fs::rename(folder.join("copy"), folder.join("sessions.taken")).unwrap();
    assert!(!node.handle.sync_journal().await.unwrap());
    let is_outdated = || node.tickets.is_journal_outdated();
    fixture
        .cluster
        .wait_until("the failure is known", is_outdated)
        .await;

    let url = format!("{LOGOUT_ENDPOINT}&sid=1");
    let first = Browser::new().get(fixture.router(0), &url).await;
    assert_eq!(first.status, 503);
    assert!(!fixture.is_logged_in(&mut browser, 0).await);

    let events = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
    let claims = json!({ "sid": "1", "events": events });
    let token = fixture.sign_token("a", JwtKind::LogoutToken, &claims);
    let repeated = Browser::new()
        .post(
            fixture.router(0),
            LOGOUT_ENDPOINT,
            &[("logout_token", &token)],
        )
        .await;
    assert_eq!(repeated.status, 503);
}
