//! Tests the optional and unsupported parameters of an authorization request.

use castor_services::authn_context::{MULTI_FACTOR, PASSWORD_PROTECTED};
use serde_json::{Map, Value, json};

use super::fixture::{
    AUTHORIZE, CASUSER, ISSUER, JANE, NOTES, OidcFixture, authorize_url, client_definitions,
    expect_success, redirect_params,
};
use crate::factors::{enroll_totp, submit_code, submit_password};
use crate::util::logout_receiver::LogoutReceiver;
use crate::util::sites::browser;
use crate::util::{Browser, ClusterOptions, TestResponse};

impl OidcFixture {
    /// Redeems the code in `response` and returns the claims of the ID token.
    async fn redeem_for_claims(&self, response: &TestResponse) -> Map<String, Value> {
        let code = &redirect_params(response, NOTES)["code"];
        let tokens = expect_success(&self.redeem(0, NOTES, code, &[]).await);
        self.verify_id_token(0, &tokens).await
    }
}

#[tokio::test]
async fn optional_and_unknown_parameters_have_no_effect() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    let first = fixture
        .obtain_tokens_as((&mut browser, CASUSER), NOTES, &[])
        .await;
    let first = fixture.verify_id_token(0, &first).await;
    fixture.wait_for_next_second().await;
    let default_url = authorize_url(NOTES, &[]);
    let reversed: Vec<_> = default_url.split_once('?').unwrap().1.rsplit('&').collect();
    let reversed = format!("{AUTHORIZE}?{}", reversed.join("&"));
    let variants = [
        ("nonce", ""),
        ("state", ""),
        ("scope", "email openid"),
        ("display", "page"),
        ("display", "popup"),
        ("extra", "foobar"),
        ("prompt", "none"),
        ("max_age", "10000"),
        ("login_hint", "casuser"),
        ("ui_locales", "se"),
        ("claims_locales", "se"),
        ("acr_values", "1 2"),
    ];
    let variants = variants.map(|extra| authorize_url(NOTES, &[extra]));
    for path in variants.into_iter().chain([reversed]) {
        let response = fixture.authorize(&mut browser, &path).await;
        let has_state = redirect_params(&response, NOTES).contains_key("state");
        assert_eq!(has_state, path.contains("state="), "{path}");
        let claims = fixture.redeem_for_claims(&response).await;
        for claim in ["sub", "auth_time", "sid", "acr", "email"] {
            assert_eq!(claims[claim], first[claim], "{claim}: {path}");
        }
        assert_eq!(
            claims.contains_key("nonce"),
            path.contains("nonce="),
            "{path}"
        );
    }
}

#[tokio::test]
async fn max_age_forces_reauthentication() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    let first = fixture
        .obtain_tokens_as((&mut browser, CASUSER), NOTES, &[])
        .await;
    fixture.wait_for_next_second().await;
    fixture.wait_for_next_second().await;
    let extra = [("max_age", "1")];
    let second = fixture
        .obtain_tokens_as((&mut browser, CASUSER), NOTES, &extra)
        .await;
    let first = fixture.verify_id_token(0, &first).await["auth_time"].as_u64();
    assert!(fixture.verify_id_token(0, &second).await["auth_time"].as_u64() > first);
}

#[tokio::test]
async fn unsupported_parameters_return_errors_without_fetching() {
    let fixture = OidcFixture::start(1).await;
    let listener = LogoutReceiver::start().await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    let (unsigned, url) = ("eyJhbGciOiJub25lIn0.e30.", listener.url("/request"));
    for (extra, error) in [
        (("response_type", ""), "invalid_request"),
        (("response_type", "id_token"), "unsupported_response_type"),
        (("request", unsigned), "request_not_supported"),
        (("request_uri", &url), "request_uri_not_supported"),
    ] {
        let response = fixture
            .authorize(&mut browser, &authorize_url(NOTES, &[extra]))
            .await;
        let params = redirect_params(&response, NOTES);
        assert_eq!(params["error"], error);
        assert_eq!((&*params["state"], &*params["iss"]), ("a b&c", ISSUER));
        assert!(!params.contains_key("code"));
    }
    assert_eq!(listener.requests(), [""; 0]);
}

#[tokio::test]
async fn acr_requests_mfa_as_voluntary_or_essential() {
    let options = ClusterOptions {
        services: client_definitions(),
        ..ClusterOptions::default()
    };
    let fixture = OidcFixture::start_with(1, options).await;
    let node = &fixture.cluster.nodes[0];
    let either = format!("{MULTI_FACTOR} {PASSWORD_PROTECTED}");
    let voluntary = authorize_url(NOTES, &[("acr_values", &either)]);
    let essential = |class: &str| {
        let claims = json!({ "id_token": { "acr": { "essential": true, "value": class } } });
        authorize_url(NOTES, &[("claims", &claims.to_string())])
    };

    let mut unenrolled = browser();
    let (response, _) = submit_password(&mut unenrolled, node, &voluntary, JANE).await;
    assert_eq!(
        fixture.redeem_for_claims(&response).await["acr"],
        PASSWORD_PROTECTED
    );
    let response = fixture
        .authorize(&mut unenrolled, &essential(MULTI_FACTOR))
        .await;
    assert!(
        !response.header("location").contains("code="),
        "{response:?}"
    );
    let response = fixture
        .authorize(&mut unenrolled, &essential("urn:example:gold"))
        .await;
    let error = &redirect_params(&response, NOTES)["error"];
    assert_eq!(error, "unmet_authentication_requirements");

    let mut phone = enroll_totp(node, CASUSER.0, "Phone").await;
    let mut enrolled = browser();
    let (page, login) = submit_password(&mut enrolled, node, &voluntary, CASUSER).await;
    let response = submit_code(&mut enrolled, node, (&page, &login), &phone.next_code()).await;
    let second = fixture
        .authorize(&mut enrolled, &essential(MULTI_FACTOR))
        .await;
    for response in [response, second] {
        let claims = fixture.redeem_for_claims(&response).await;
        assert_eq!(claims["acr"], MULTI_FACTOR);
        assert_eq!(claims["amr"], json!(["pwd", "mfa"]));
    }
}
