//! Tests that an authorization code is redeemable once, at any node, and only by the client that
//! requested it.

use serde_json::Value;

use super::fixture::{
    NOTES, OidcFixture, PHONE, PKCE, TOKEN_ENDPOINT, VERIFIER, WIKI, assert_oauth_error,
    authorize_url, code_grant_params, expect_success, json_str, redirect_params,
};
use crate::util::Browser;

impl OidcFixture {
    /// Asserts that no node accepts the access token or the refresh token in `tokens`.
    pub(super) async fn assert_revoked(&self, tokens: &Value) {
        for node in 0..self.cluster.nodes.len() {
            let response = self.userinfo(node, json_str(tokens, "access_token")).await;
            assert_oauth_error(&response, 401, "invalid_token");
            let token = json_str(tokens, "refresh_token");
            let response = self.refresh(node, NOTES, token, &[]).await;
            assert_oauth_error(&response, 400, "invalid_grant");
        }
    }
}

#[tokio::test]
async fn code_is_redeemable_at_another_node() {
    let fixture = OidcFixture::start(3).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let tokens = expect_success(&fixture.redeem(2, NOTES, &code, &[]).await);
    for node in 0..3 {
        assert_eq!(
            fixture.verify_id_token(node, &tokens).await["sub"],
            "casuser"
        );
        let response = fixture
            .userinfo(node, json_str(&tokens, "access_token"))
            .await;
        assert_eq!(expect_success(&response)["sub"], "casuser");
    }
}

#[tokio::test]
async fn code_replay_revokes_its_tokens() {
    let fixture = OidcFixture::start(3).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let tokens = expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
    let response = fixture.userinfo(2, json_str(&tokens, "access_token")).await;
    assert_eq!(expect_success(&response)["sub"], "casuser");
    let replay = fixture.redeem(1, NOTES, &code, &[]).await;
    assert_oauth_error(&replay, 400, "invalid_grant");
    fixture.assert_revoked(&tokens).await;
}

#[tokio::test]
async fn proxy_retry_is_not_a_replay() {
    let fixture = OidcFixture::start(3).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let fields = code_grant_params(NOTES, &code, &[]);
    let mut responses = Vec::new();
    for node in 0..3 {
        let mut proxy = Browser::new().with_header("castor-request-id", "0123456789abcdef");
        responses.push(expect_success(
            &fixture
                .post(node, &mut proxy, TOKEN_ENDPOINT, &fields)
                .await,
        ));
    }
    for tokens in &responses {
        let response = fixture.userinfo(0, json_str(tokens, "access_token")).await;
        assert_eq!(expect_success(&response)["sub"], "casuser");
        assert_eq!(tokens["refresh_token"], responses[0]["refresh_token"]);
    }
}

#[tokio::test]
async fn pkce_is_enforced() {
    let fixture = OidcFixture::start(1).await;
    let wrong_verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXx";
    for (client, authorize_params, token_params) in [
        (NOTES, &PKCE[..], &[("code_verifier", wrong_verifier)][..]),
        (NOTES, &PKCE, &[]),
        (NOTES, &[], &[("code_verifier", VERIFIER)]),
        (PHONE, &PKCE, &[("code_verifier", wrong_verifier)]),
        (PHONE, &PKCE, &[]),
    ] {
        let code = fixture.obtain_code(client, authorize_params).await;
        let response = fixture.redeem(0, client, &code, token_params).await;
        assert_oauth_error(&response, 400, "invalid_grant");
    }
    let code = fixture.obtain_code(NOTES, &PKCE).await;
    let token_params = [("code_verifier", VERIFIER)];
    expect_success(&fixture.redeem(0, NOTES, &code, &token_params).await);

    let response = fixture
        .authorize(&mut Browser::new(), &authorize_url(PHONE, &[]))
        .await;
    assert_eq!(
        redirect_params(&response, PHONE)["error"],
        "invalid_request"
    );
    let plain = [PKCE[0], ("code_challenge_method", "plain")];
    let response = fixture
        .authorize(&mut Browser::new(), &authorize_url(PHONE, &plain))
        .await;
    assert_eq!(
        redirect_params(&response, PHONE)["error"],
        "invalid_request"
    );
}

#[tokio::test]
async fn code_is_bound_to_client_and_redirect_uri() {
    let fixture = OidcFixture::start(1).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let token_params = [("redirect_uri", NOTES.redirect_uri)];
    let response = fixture.redeem(0, WIKI, &code, &token_params).await;
    assert_oauth_error(&response, 400, "invalid_grant");
    // The other client's attempt has not consumed the code.
    expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
    for uri in ["https://notes.example.edu/other", ""] {
        let code = fixture.obtain_code(NOTES, &[]).await;
        let token_params = [("redirect_uri", uri)];
        let response = fixture.redeem(0, NOTES, &code, &token_params).await;
        assert_oauth_error(&response, 400, "invalid_grant");
    }
}

#[tokio::test]
async fn granted_scopes_are_limited_by_definition() {
    let fixture = OidcFixture::start(1).await;
    let code = fixture
        .obtain_code(NOTES, &[("scope", "openid phone email")])
        .await;
    let tokens = expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
    assert_eq!(tokens["scope"], "openid email");
}

#[tokio::test]
async fn late_code_replay_also_revokes_refreshed_tokens() {
    let fixture = OidcFixture::start(1).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let first = expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
    fixture.wait_for_next_second().await;
    let token = json_str(&first, "refresh_token");
    let second = expect_success(&fixture.refresh(0, NOTES, token, &[]).await);
    let replay = fixture.redeem(0, NOTES, &code, &[]).await;
    assert_oauth_error(&replay, 400, "invalid_grant");
    fixture.assert_revoked(&first).await;
    fixture.assert_revoked(&second).await;
}
