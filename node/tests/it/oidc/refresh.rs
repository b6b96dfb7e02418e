//! Refresh tokens: they bring new tokens until the session ends, and a copied one ends them all.

use castor_replication::engine::Config;
use serde_json::Value;

use super::application::{NOTES, PHONE, PKCE, Stage, VERIFIER, WIKI, granted, refused, text};
use crate::util::Browser;

/// How long an answer is repeated here, in milliseconds.
const REPEATED_MS: u64 = 1_500;

fn quick(config: &mut Config) {
    config.repeated_ms = REPEATED_MS;
    config.tolerance_ms = 0;
}

impl Stage {
    /// The tokens of somebody who signs in on the phone.
    async fn on_the_phone(&self) -> Value {
        let code = self.code(PHONE, &PKCE).await;
        let shown = [("code_verifier", VERIFIER)];
        granted(&self.redeem(0, PHONE, &code, &shown).await)
    }

    /// Waits until no answer from before is repeated any more.
    async fn nothing_is_repeated(&self) {
        let tickets = &self.cluster.nodes[0].tickets;
        let end = tickets.now() + REPEATED_MS + 50;
        let is_over = || tickets.now() > end;
        self.cluster.until("the end of the pause", is_over).await;
    }
}

#[tokio::test]
async fn a_refresh_token_brings_new_tokens_for_the_same_sign_in() {
    let stage = Stage::start(2).await;
    let code = stage.code(NOTES, &[]).await;
    let first = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    let before = stage.verified(0, &first).await;
    stage.next_second().await;
    let token = text(&first, "refresh_token");
    let second = granted(&stage.renew(1, NOTES, token, &[]).await);
    let after = stage.verified(1, &second).await;
    for same in ["iss", "sub", "aud", "auth_time", "sid", "email"] {
        assert_eq!(before[same], after[same], "{same}");
    }
    assert!(after["iat"].as_u64() > before["iat"].as_u64());
    assert!(!after.contains_key("nonce"));
    let answer = stage.userinfo(0, text(&second, "access_token")).await;
    assert_eq!(granted(&answer)["sub"], "casuser");
}

#[tokio::test]
async fn a_public_client_gets_another_refresh_token_and_may_repeat_the_last_one() {
    let stage = Stage::tuned(2, quick).await;
    let first = stage.on_the_phone().await;
    let first = text(&first, "refresh_token");
    stage.nothing_is_repeated().await;
    let second = granted(&stage.renew(0, PHONE, first, &[]).await);
    let second = text(&second, "refresh_token");
    assert_ne!(first, second);
    // The answer was lost.
    let again = granted(&stage.renew(0, PHONE, first, &[]).await);
    assert_eq!(text(&again, "refresh_token"), second);
    stage.nothing_is_repeated().await;
    // Now somebody has a copy.
    let copied = stage.renew(0, PHONE, first, &[]).await;
    refused(&copied, 400, "invalid_grant");
    for node in 0..2 {
        let answer = stage.renew(node, PHONE, second, &[]).await;
        refused(&answer, 400, "invalid_grant");
        let answer = stage.userinfo(node, text(&again, "access_token")).await;
        refused(&answer, 401, "invalid_token");
    }
}

#[tokio::test]
async fn another_client_cannot_use_a_refresh_token() {
    let stage = Stage::start(1).await;
    let tokens = stage.on_the_phone().await;
    let token = text(&tokens, "refresh_token");
    for app in [NOTES, WIKI] {
        let answer = stage.renew(0, app, token, &[]).await;
        refused(&answer, 400, "invalid_grant");
    }
    granted(&stage.renew(0, PHONE, token, &[]).await);
}

#[tokio::test]
async fn scopes_may_shrink_but_not_grow() {
    let stage = Stage::start(1).await;
    let code = stage.code(NOTES, &[]).await;
    let first = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    let token = text(&first, "refresh_token");
    let more = [("scope", "openid email profile")];
    let answer = stage.renew(0, NOTES, token, &more).await;
    refused(&answer, 400, "invalid_scope");
    let less = granted(&stage.renew(0, NOTES, token, &[("scope", "openid")]).await);
    assert_eq!(less["scope"], "openid");
    let answer = stage.userinfo(0, text(&less, "access_token")).await;
    assert_eq!(granted(&answer)["email"], Value::Null);
    // Only the access token has shrunk (RFC 6749, 6).
    let token = text(&less, "refresh_token");
    let all = granted(&stage.renew(0, NOTES, token, &[]).await);
    assert_eq!(all["scope"], "openid email");
}

#[tokio::test]
async fn a_logout_ends_all_tokens_at_all_nodes() {
    let stage = Stage::start(3).await;
    let mut browser = Browser::new();
    let back = stage.sign_in(&mut browser, NOTES, &[]).await;
    let tokens = granted(&stage.redeem(1, NOTES, &back["code"], &[]).await);
    let answer = stage.userinfo(2, text(&tokens, "access_token")).await;
    assert_eq!(granted(&answer)["sub"], "casuser");
    let page = browser.get(stage.router(0), "/cas/logout").await;
    assert!(page.status.is_success(), "{page:?}");
    stage.are_dead(&tokens).await;
}
