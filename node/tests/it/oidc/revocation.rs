//! Tests token revocation and introspection.

use serde_json::json;

use super::fixture::{
    NOTES, OidcFixture, PHONE, TOKEN_ENDPOINT, WIKI, assert_oauth_error, authorize_url,
    code_grant_params, expect_success, json_str, redirect_params,
};
use crate::util::{Browser, TestResponse};

const REVOKE: &str = "/cas/oidc/revoke";
const INTROSPECT: &str = "/cas/oidc/introspect";

impl OidcFixture {
    /// Posts `token` to the revocation or introspection endpoint.
    pub(super) async fn post_token(
        &self,
        path: &str,
        client: (&str, &str),
        token: &str,
    ) -> TestResponse {
        let fields = [
            ("client_id", client.0),
            ("client_secret", client.1),
            ("token", token),
        ];
        self.post(0, &mut Browser::new(), path, &fields).await
    }
}

#[tokio::test]
async fn client_can_revoke_only_its_own_tokens() {
    let fixture = OidcFixture::start(2).await;
    let (notes, wiki) = (
        (NOTES.client_id, NOTES.secret),
        (WIKI.client_id, WIKI.secret),
    );
    for name in ["access_token", "refresh_token"] {
        let code = fixture.obtain_code(NOTES, &[]).await;
        let tokens = expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
        for (client, token) in [(wiki, json_str(&tokens, name)), (notes, "AT-unknown")] {
            let response = fixture.post_token(REVOKE, client, token).await;
            assert_eq!(response.status, 200, "{response:?}");
        }
        let response = fixture.userinfo(1, json_str(&tokens, "access_token")).await;
        assert_eq!(expect_success(&response)["sub"], "casuser");
        let response = fixture
            .post_token(REVOKE, notes, json_str(&tokens, name))
            .await;
        assert_eq!(response.status, 200, "{response:?}");
        fixture.assert_revoked(&tokens).await;
    }
}

#[tokio::test]
async fn introspection_requires_confidential_client() {
    let fixture = OidcFixture::start(1).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let tokens = expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
    let token = json_str(&tokens, "access_token");
    let wiki = (WIKI.client_id, WIKI.secret);
    let introspection = expect_success(&fixture.post_token(INTROSPECT, wiki, token).await);
    for (name, value) in [
        ("active", json!(true)),
        ("sub", json!("casuser")),
        ("client_id", json!("notes")),
        ("scope", json!("openid email")),
    ] {
        assert_eq!(introspection[name], value, "{name}");
    }
    for unknown in [json_str(&tokens, "id_token"), "AT-unknown"] {
        let introspection = expect_success(&fixture.post_token(INTROSPECT, wiki, unknown).await);
        assert_eq!(introspection, json!({ "active": false }));
    }
    for client in [(WIKI.client_id, "wrong"), (PHONE.client_id, "")] {
        let response = fixture.post_token(INTROSPECT, client, token).await;
        assert_oauth_error(&response, 401, "invalid_client");
    }
}

#[tokio::test]
async fn concurrent_redemptions_have_at_most_one_winner() {
    race_for_codes(20).await;
}

#[tokio::test]
#[ignore = "slow; run by `make clients`"]
async fn thousand_code_races_have_at_most_one_winner() {
    race_for_codes(1_000).await;
}

/// Redeems each code at three nodes concurrently.
async fn race_for_codes(rounds: u32) {
    let fixture = OidcFixture::start(3).await;
    let mut browser = Browser::new();
    for round in 0..rounds {
        if round % 20 == 0 {
            browser = Browser::new();
            browser.log_in(fixture.router(0), "/cas/login").await;
        }
        let response = fixture
            .authorize(&mut browser, &authorize_url(NOTES, &[]))
            .await;
        let code = redirect_params(&response, NOTES).remove("code").unwrap();
        let fields = code_grant_params(NOTES, &code, &[]);
        let mut clients = [Browser::new(), Browser::new(), Browser::new()];
        let [first, second, third] = &mut clients;
        let responses = tokio::join!(
            fixture.post(0, first, TOKEN_ENDPOINT, &fields),
            fixture.post(1, second, TOKEN_ENDPOINT, &fields),
            fixture.post(2, third, TOKEN_ENDPOINT, &fields),
        );
        let responses: [TestResponse; 3] = responses.into();
        let (accepted, rejected): (Vec<_>, Vec<_>) =
            responses.iter().partition(|result| result.status == 200);
        assert!(accepted.len() <= 1, "round {round}: {accepted:?}");
        for response in rejected {
            assert_oauth_error(response, 400, "invalid_grant");
        }
        for response in accepted {
            fixture.assert_revoked(&expect_success(response)).await;
        }
    }
}
