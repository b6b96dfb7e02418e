//! Tests `prompt=none`, which must return an error to the client instead of showing a page.

use super::fixture::{
    CLUB, ISSUER, NOTES, OidcFixture, SAFE, authorize_url, expect_success, json_str,
    redirect_params,
};
use crate::util::Browser;

const PASSIVE: [(&str, &str); 1] = [("prompt", "none")];

#[tokio::test]
async fn unauthorized_user_gets_access_denied() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    let response = fixture
        .authorize(&mut browser, &authorize_url(CLUB, &PASSIVE))
        .await;
    let params = redirect_params(&response, CLUB);
    assert_eq!(params["error"], "access_denied");
    assert_eq!((&*params["state"], &*params["iss"]), ("a b&c", ISSUER));
}

#[tokio::test]
async fn client_without_sso_gets_login_required() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    let response = fixture
        .authorize(&mut browser, &authorize_url(SAFE, &PASSIVE))
        .await;
    assert_eq!(redirect_params(&response, SAFE)["error"], "login_required");
}

#[tokio::test]
async fn missing_mfa_returns_error() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    let node = &fixture.cluster.nodes[0];
    node.apply_settings(&[("factors.demanded_of", "[\"*\"]")])
        .await;
    let response = fixture
        .authorize(&mut browser, &authorize_url(NOTES, &PASSIVE))
        .await;
    let params = redirect_params(&response, NOTES);
    assert!(params.contains_key("error"), "{params:?}");
    assert!(!params.contains_key("code"));
}

#[tokio::test]
async fn warn_cookie_returns_error() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    let warn_cookie = ("CASPRIVACY".to_owned(), "true".to_owned());
    browser.cookies.extend([warn_cookie]);
    let page = fixture
        .authorize(&mut browser, &authorize_url(NOTES, &[]))
        .await;
    assert_eq!(page.status, 200, "{page:?}");
    let response = fixture
        .authorize(&mut browser, &authorize_url(NOTES, &PASSIVE))
        .await;
    assert!(redirect_params(&response, NOTES).contains_key("error"));
}

#[tokio::test]
async fn hint_for_another_user_gets_login_required() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    let params = fixture.log_in(&mut browser, NOTES, &[]).await;
    let tokens = expect_success(&fixture.redeem(0, NOTES, &params["code"], &[]).await);
    let hint = [PASSIVE[0], ("id_token_hint", json_str(&tokens, "id_token"))];
    let path = authorize_url(NOTES, &hint);
    let response = fixture.authorize(&mut browser, &path).await;
    assert!(redirect_params(&response, NOTES).contains_key("code"));

    let mut other = Browser::new();
    let login = "/cas/login";
    let execution = other.get(fixture.router(0), login).await.execution();
    let fields = [
        ("username", "professor"),
        ("password", "Chair"),
        ("execution", &execution),
        ("_eventId", "submit"),
    ];
    fixture.post(0, &mut other, login, &fields).await;
    let response = fixture
        .authorize(&mut other, &authorize_url(NOTES, &PASSIVE))
        .await;
    assert!(redirect_params(&response, NOTES).contains_key("code"));
    let response = fixture.authorize(&mut other, &path).await;
    assert_eq!(redirect_params(&response, NOTES)["error"], "login_required");
}
