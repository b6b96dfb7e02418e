//! Codes: each is good once, at every node, and for the program that asked for it.

use serde_json::Value;

use super::application::{
    NOTES, PHONE, PKCE, Stage, TOKEN, VERIFIER, WIKI, carried, granted, redemption, refused,
    request, text,
};
use crate::util::Browser;

impl Stage {
    /// Asserts that no node accepts the tokens of this answer.
    pub(super) async fn are_dead(&self, tokens: &Value) {
        for node in 0..self.cluster.nodes.len() {
            let answer = self.userinfo(node, text(tokens, "access_token")).await;
            refused(&answer, 401, "invalid_token");
            let token = text(tokens, "refresh_token");
            let answer = self.renew(node, NOTES, token, &[]).await;
            refused(&answer, 400, "invalid_grant");
        }
    }
}

#[tokio::test]
async fn a_code_is_good_at_another_node() {
    let stage = Stage::start(3).await;
    let code = stage.code(NOTES, &[]).await;
    let tokens = granted(&stage.redeem(2, NOTES, &code, &[]).await);
    for node in 0..3 {
        assert_eq!(stage.verified(node, &tokens).await["sub"], "casuser");
        let answer = stage.userinfo(node, text(&tokens, "access_token")).await;
        assert_eq!(granted(&answer)["sub"], "casuser");
    }
}

#[tokio::test]
async fn a_code_that_is_used_twice_ends_its_tokens() {
    let stage = Stage::start(3).await;
    let code = stage.code(NOTES, &[]).await;
    let tokens = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    let answer = stage.userinfo(2, text(&tokens, "access_token")).await;
    assert_eq!(granted(&answer)["sub"], "casuser");
    let again = stage.redeem(1, NOTES, &code, &[]).await;
    refused(&again, 400, "invalid_grant");
    stage.are_dead(&tokens).await;
}

#[tokio::test]
async fn a_request_that_the_proxy_sends_again_gets_tokens_again() {
    let stage = Stage::start(3).await;
    let code = stage.code(NOTES, &[]).await;
    let fields = redemption(NOTES, &code, &[]);
    let mut all = Vec::new();
    for node in 0..3 {
        let mut proxy = Browser::new().with("castor-request-id", "0123456789abcdef");
        all.push(granted(&stage.post(node, &mut proxy, TOKEN, &fields).await));
    }
    for tokens in &all {
        let answer = stage.userinfo(0, text(tokens, "access_token")).await;
        assert_eq!(granted(&answer)["sub"], "casuser");
        assert_eq!(tokens["refresh_token"], all[0]["refresh_token"]);
    }
}

#[tokio::test]
async fn only_the_program_that_began_can_use_a_code() {
    let stage = Stage::start(1).await;
    let other = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXx";
    for (app, asked, shown) in [
        (NOTES, &PKCE[..], &[("code_verifier", other)][..]),
        (NOTES, &PKCE, &[]),
        (NOTES, &[], &[("code_verifier", VERIFIER)]),
        (PHONE, &PKCE, &[("code_verifier", other)]),
        (PHONE, &PKCE, &[]),
    ] {
        let code = stage.code(app, asked).await;
        let answer = stage.redeem(0, app, &code, shown).await;
        refused(&answer, 400, "invalid_grant");
    }
    let code = stage.code(NOTES, &PKCE).await;
    let shown = [("code_verifier", VERIFIER)];
    granted(&stage.redeem(0, NOTES, &code, &shown).await);

    let answer = stage.ask(&mut Browser::new(), &request(PHONE, &[])).await;
    assert_eq!(carried(&answer, PHONE)["error"], "invalid_request");
    let plain = [PKCE[0], ("code_challenge_method", "plain")];
    let answer = stage
        .ask(&mut Browser::new(), &request(PHONE, &plain))
        .await;
    assert_eq!(carried(&answer, PHONE)["error"], "invalid_request");
}

#[tokio::test]
async fn a_code_belongs_to_its_client_and_its_address() {
    let stage = Stage::start(1).await;
    let code = stage.code(NOTES, &[]).await;
    let shown = [("redirect_uri", NOTES.redirect_uri)];
    let answer = stage.redeem(0, WIKI, &code, &shown).await;
    refused(&answer, 400, "invalid_grant");
    // The other client has used nothing up.
    granted(&stage.redeem(0, NOTES, &code, &[]).await);
    for address in ["https://notes.example.edu/other", ""] {
        let code = stage.code(NOTES, &[]).await;
        let shown = [("redirect_uri", address)];
        let answer = stage.redeem(0, NOTES, &code, &shown).await;
        refused(&answer, 400, "invalid_grant");
    }
}

#[tokio::test]
async fn an_application_gets_only_the_scopes_of_its_definition() {
    let stage = Stage::start(1).await;
    let code = stage.code(NOTES, &[("scope", "openid phone email")]).await;
    let tokens = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    assert_eq!(tokens["scope"], "openid email");
}

#[tokio::test]
async fn a_code_that_is_used_again_later_also_ends_the_tokens_that_followed() {
    let stage = Stage::start(1).await;
    let code = stage.code(NOTES, &[]).await;
    let first = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    stage.next_second().await;
    let token = text(&first, "refresh_token");
    let second = granted(&stage.renew(0, NOTES, token, &[]).await);
    let again = stage.redeem(0, NOTES, &code, &[]).await;
    refused(&again, 400, "invalid_grant");
    stage.are_dead(&first).await;
    stage.are_dead(&second).await;
}
