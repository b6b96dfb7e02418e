//! Tests RP-initiated, back-channel and front-channel logout.

use castor_oidc::jws::{JwtKind, verify};
use castor_web::form::encode;
use serde_json::json;

use super::fixture::{
    CASUSER, FRAMED, FRAMED_LOGOUT, ISSUER, JANE, NOTES, OidcFixture, WIKI, authorize_url,
    expect_success, forge_tokens, json_str, redirect_params,
};
use crate::util::logout_receiver::LogoutReceiver;
use crate::util::sites::browser;
use crate::util::{Browser, ClusterOptions, TestResponse};

const LOGOUT: &str = "/cas/oidc/oidcLogout";
const HINT: &str = "id_token_hint";
const REDIRECT_PARAM: &str = "post_logout_redirect_uri";
const REGISTERED_REDIRECT: (&str, &str) = (REDIRECT_PARAM, NOTES.redirect_uri);
const STATE: (&str, &str) = ("state", "x");

impl OidcFixture {
    /// Returns a browser with a session, and the ID token that [`NOTES`] received in it.
    async fn log_in_to_notes(&self) -> (Browser, String) {
        let mut browser = browser();
        let tokens = self
            .obtain_tokens_as((&mut browser, CASUSER), NOTES, &[])
            .await;
        (browser, json_str(&tokens, "id_token").to_owned())
    }

    async fn log_out(&self, browser: &mut Browser, params: &[(&str, &str)]) -> TestResponse {
        let pairs = params
            .iter()
            .map(|(name, value)| format!("{name}={}", encode(value)));
        let path = format!("{LOGOUT}?{}", pairs.collect::<Vec<_>>().join("&"));
        browser.get(self.router(0), &path).await
    }

    /// Asserts that `page` asks for confirmation while the session is still active, and confirms.
    async fn confirm_logout(&self, browser: &mut Browser, page: &TestResponse) -> TestResponse {
        assert!(page.body.contains("<h1>Sign out?</h1>"), "{page:?}");
        assert!(page.denies_framing());
        assert!(self.has_session(browser).await);
        let (_, action) = page.body.split_once("method=\"post\" action=\"").unwrap();
        let action = action.split('"').next().unwrap();
        let action = action.replace("&amp;", "&").replace("&#x2f;", "/");
        let response = self.post(0, browser, &action, &[]).await;
        assert!(!self.has_session(browser).await);
        response
    }

    async fn has_session(&self, browser: &mut Browser) -> bool {
        let passive = authorize_url(NOTES, &[("prompt", "none")]);
        redirect_params(&self.authorize(browser, &passive).await, NOTES).contains_key("code")
    }
}

#[track_caller]
fn assert_no_redirect(response: &TestResponse) {
    assert!(response.body.contains("You are signed out"), "{response:?}");
    assert!(!response.body.contains("id=\"continue\""), "{response:?}");
}

#[tokio::test]
async fn rp_initiated_logout_redirects_to_client() {
    let fixture = OidcFixture::start(1).await;
    for (extra, query) in [(STATE, "?state=x"), (("client_id", "notes"), "")] {
        let mut browser = Browser::new();
        let tokens = fixture
            .obtain_tokens_as((&mut browser, CASUSER), NOTES, &[])
            .await;
        let params = [
            (HINT, json_str(&tokens, "id_token")),
            REGISTERED_REDIRECT,
            extra,
        ];
        // The second time there is no session.
        for _ in 0..2 {
            let response = fixture.log_out(&mut browser, &params).await;
            assert_eq!(
                response.header("location"),
                format!("{}{query}", REGISTERED_REDIRECT.1)
            );
            fixture.assert_revoked(&tokens).await;
            assert!(!fixture.has_session(&mut browser).await);
        }
    }
    let (mut browser, hint) = fixture.log_in_to_notes().await;
    assert_no_redirect(&fixture.log_out(&mut browser, &[(HINT, &hint), STATE]).await);
    assert!(!fixture.has_session(&mut browser).await);
}

#[tokio::test]
async fn hint_from_before_reauthentication_is_accepted() {
    let fixture = OidcFixture::start(1).await;
    let (mut browser, hint) = fixture.log_in_to_notes().await;
    let force_login = [("prompt", "login")];
    fixture.log_in(&mut browser, NOTES, &force_login).await;
    let response = fixture
        .log_out(&mut browser, &[(HINT, &hint), REGISTERED_REDIRECT])
        .await;
    assert_eq!(response.header("location"), REGISTERED_REDIRECT.1);
}

#[tokio::test]
async fn cross_site_post_without_cookies_logs_out() {
    let fixture = OidcFixture::start(1).await;
    let (mut browser, hint) = fixture.log_in_to_notes().await;
    let params = [(HINT, &*hint), REGISTERED_REDIRECT, STATE];
    let response = fixture.post(0, &mut Browser::new(), LOGOUT, &params).await;
    let location = response.header("location");
    assert!(location.starts_with(LOGOUT), "{response:?}");
    let response = browser.get(fixture.router(0), location).await;
    assert_eq!(
        response.header("location"),
        format!("{}?state=x", REGISTERED_REDIRECT.1)
    );
    assert!(!fixture.has_session(&mut browser).await);
}

#[tokio::test]
async fn logout_without_hint_needs_confirmation() {
    let fixture = OidcFixture::start(1).await;
    for params in [&[][..], &[STATE], &[REGISTERED_REDIRECT, STATE]] {
        let (mut browser, _) = fixture.log_in_to_notes().await;
        let page = fixture.log_out(&mut browser, params).await;
        assert_no_redirect(&fixture.confirm_logout(&mut browser, &page).await);
    }
    let (mut browser, _) = fixture.log_in_to_notes().await;
    let german = fixture.log_out(&mut browser, &[("ui_locales", "de")]).await;
    assert!(german.body.contains("<h1>Abmelden?</h1>"), "{german:?}");
}

#[tokio::test]
async fn confirmed_logout_redirects_to_identified_client() {
    let fixture = OidcFixture::start(1).await;
    let jane_tokens = fixture
        .obtain_tokens_as((&mut browser(), JANE), NOTES, &[])
        .await;
    for client_param in [
        ("client_id", "notes"),
        (HINT, json_str(&jane_tokens, "id_token")),
    ] {
        let (mut browser, _) = fixture.log_in_to_notes().await;
        let page = fixture
            .log_out(&mut browser, &[client_param, REGISTERED_REDIRECT, STATE])
            .await;
        let policy = page.header("content-security-policy");
        assert!(!policy.contains("form-action"), "{page:?}");
        let response = fixture.confirm_logout(&mut browser, &page).await;
        assert_eq!(
            response.header("location"),
            format!("{}?state=x", REGISTERED_REDIRECT.1)
        );
    }
}

#[tokio::test]
async fn invalid_request_needs_confirmation_and_does_not_redirect() {
    let fixture = OidcFixture::start(1).await;
    let (_, hint) = fixture.log_in_to_notes().await;
    let longer = format!("{}?foo=bar", REGISTERED_REDIRECT.1);
    let foreign = [
        "https://evil.example/",
        "https://notes.example.edu.evil.example/cb",
        WIKI.redirect_uri,
        &longer,
    ];
    let forged = forge_tokens(&hint, JwtKind::IdToken, &fixture.jwks(0).await[0]);
    let forged = forged
        .iter()
        .map(|forged| (&**forged, REGISTERED_REDIRECT.1, "notes"));
    let foreign = foreign.into_iter().map(|uri| (&*hint, uri, "notes"));
    for (hint, uri, client) in
        forged
            .chain(foreign)
            .chain([(&*hint, REGISTERED_REDIRECT.1, "wiki")])
    {
        let params = [(HINT, hint), (REDIRECT_PARAM, uri), ("client_id", client)];
        let (mut browser, _) = fixture.log_in_to_notes().await;
        let page = fixture.log_out(&mut browser, &params).await;
        assert!(!page.body.contains("evil"), "{page:?}");
        assert_no_redirect(&fixture.confirm_logout(&mut browser, &page).await);
        let without_session = fixture.log_out(&mut browser, &params).await;
        assert_eq!(without_session.status, 200, "{without_session:?}");
    }
}

#[tokio::test]
async fn initiating_client_receives_logout_token() {
    let listener = LogoutReceiver::start().await;
    let definition = json!({
        "@class": "org.apereo.cas.services.OidcRegisteredService",
        "id": 90, "name": "Notes", "clientId": NOTES.client_id, "clientSecret": NOTES.secret,
        "serviceId": NOTES.redirect_uri, "logoutUrl": listener.url("/out"), "bypassApprovalPrompt": true,
    });
    let options = ClusterOptions {
        services: vec![definition.to_string().leak()],
        ..ClusterOptions::default()
    };
    let fixture = OidcFixture::start_with(1, options).await;
    let keys = fixture.jwks(0).await;
    let (mut browser, hint) = fixture.log_in_to_notes().await;
    fixture
        .log_out(&mut browser, &[(HINT, &hint), REGISTERED_REDIRECT])
        .await;
    let tokens = || listener.posted_values("logout_token");
    fixture
        .cluster
        .wait_until("the logout token has arrived", || tokens().len() == 1)
        .await;
    let token = &tokens()[0];
    let claims = verify(token, JwtKind::LogoutToken, &keys).unwrap();
    let (claims, id_token) = (
        claims.as_map(),
        verify(&hint, JwtKind::IdToken, &keys).unwrap(),
    );
    for claim in ["iss", "aud", "sid", "sub"] {
        assert_eq!(
            claims.get(claim),
            Some(&id_token.as_map()[claim]),
            "{claim}"
        );
    }
    let event = "http://schemas.openid.net/event/backchannel-logout";
    assert_eq!(claims["events"], json!({ event: {} }));
    assert!(claims["iat"].as_u64().unwrap() < claims["exp"].as_u64().unwrap());
    assert!(claims["jti"].is_string() && !claims.contains_key("nonce"));

    // A logout token is not valid as a hint. A confirmed logout also notifies the client.
    let (mut browser, _) = fixture.log_in_to_notes().await;
    let page = fixture
        .log_out(&mut browser, &[(HINT, token), REGISTERED_REDIRECT])
        .await;
    assert_no_redirect(&fixture.confirm_logout(&mut browser, &page).await);
    let (mut browser, _) = fixture.log_in_to_notes().await;
    let params = [("client_id", "notes"), REGISTERED_REDIRECT];
    let page = fixture.log_out(&mut browser, &params).await;
    fixture.confirm_logout(&mut browser, &page).await;
    fixture
        .cluster
        .wait_until("all logout tokens have arrived", || tokens().len() >= 3)
        .await;
}

#[tokio::test]
async fn front_channel_logout_uses_iframe() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    let callback = fixture.log_in(&mut browser, FRAMED, &[]).await;
    let tokens = expect_success(&fixture.redeem(0, FRAMED, &callback["code"], &[]).await);
    let session = fixture.verify_id_token(0, &tokens).await["sid"].clone();
    let params = [
        (HINT, json_str(&tokens, "id_token")),
        (REDIRECT_PARAM, FRAMED.redirect_uri),
    ];
    let page = fixture.log_out(&mut browser, &params).await;
    let link = format!("id=\"continue\" href=\"{}\"", FRAMED.redirect_uri);
    let unescaped = page.body.replace("&#x2f;", "/");
    assert!(unescaped.contains(&link), "{unescaped}");
    assert!(!fixture.has_session(&mut browser).await);
    let policy = page.header("content-security-policy");
    assert!(
        policy.contains("; frame-src https://framed.example.edu;"),
        "{policy}"
    );
    let (_, frame) = page
        .body
        .split_once("<iframe class=\"tell\" src=\"")
        .unwrap();
    let (url, _) = frame.split_once('"').unwrap();
    let url = url.replace("&amp;", "&").replace("&#x2f;", "/");
    let session = session.as_str().unwrap();
    assert_eq!(
        url,
        format!("{FRAMED_LOGOUT}&iss={}&sid={session}", encode(ISSUER))
    );
}
