//! What ends tokens, and who may ask about them.

use serde_json::json;

use super::application::{
    NOTES, PHONE, Stage, TOKEN, WIKI, carried, granted, redemption, refused, request, text,
};
use crate::util::{Answer, Browser};

const REVOKE: &str = "/cas/oidc/revoke";
const INTROSPECT: &str = "/cas/oidc/introspect";

impl Stage {
    /// Shows a token at one of the two endpoints.
    pub(super) async fn show(&self, path: &str, client: (&str, &str), token: &str) -> Answer {
        let fields = [
            ("client_id", client.0),
            ("client_secret", client.1),
            ("token", token),
        ];
        self.post(0, &mut Browser::new(), path, &fields).await
    }
}

#[tokio::test]
async fn an_application_can_end_its_own_tokens_only() {
    let stage = Stage::start(2).await;
    let (notes, wiki) = (
        (NOTES.client_id, NOTES.secret),
        (WIKI.client_id, WIKI.secret),
    );
    for name in ["access_token", "refresh_token"] {
        let code = stage.code(NOTES, &[]).await;
        let tokens = granted(&stage.redeem(0, NOTES, &code, &[]).await);
        for (client, token) in [(wiki, text(&tokens, name)), (notes, "AT-unknown")] {
            let answer = stage.show(REVOKE, client, token).await;
            assert_eq!(answer.status, 200, "{answer:?}");
        }
        let answer = stage.userinfo(1, text(&tokens, "access_token")).await;
        assert_eq!(granted(&answer)["sub"], "casuser");
        let answer = stage.show(REVOKE, notes, text(&tokens, name)).await;
        assert_eq!(answer.status, 200, "{answer:?}");
        stage.are_dead(&tokens).await;
    }
}

#[tokio::test]
async fn only_applications_with_a_secret_can_ask_about_tokens() {
    let stage = Stage::start(1).await;
    let code = stage.code(NOTES, &[]).await;
    let tokens = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    let token = text(&tokens, "access_token");
    let wiki = (WIKI.client_id, WIKI.secret);
    let told = granted(&stage.show(INTROSPECT, wiki, token).await);
    for (name, value) in [
        ("active", json!(true)),
        ("sub", json!("casuser")),
        ("client_id", json!("notes")),
        ("scope", json!("openid email")),
    ] {
        assert_eq!(told[name], value, "{name}");
    }
    for unknown in [text(&tokens, "id_token"), "AT-unknown"] {
        let told = granted(&stage.show(INTROSPECT, wiki, unknown).await);
        assert_eq!(told, json!({ "active": false }));
    }
    for client in [(WIKI.client_id, "wrong"), (PHONE.client_id, "")] {
        let answer = stage.show(INTROSPECT, client, token).await;
        refused(&answer, 401, "invalid_client");
    }
}

#[tokio::test]
async fn a_code_that_two_show_at_once_is_good_for_one_at_most() {
    race_for_codes(20).await;
}

#[tokio::test]
#[ignore = "takes long; make clients runs it"]
async fn a_thousand_races_for_a_code_have_one_winner_at_most() {
    race_for_codes(1_000).await;
}

/// Shows each code at three nodes at once.
async fn race_for_codes(rounds: u32) {
    let stage = Stage::start(3).await;
    let mut browser = Browser::new();
    for round in 0..rounds {
        if round % 20 == 0 {
            browser = Browser::new();
            browser.sign_in(stage.router(0), "/cas/login").await;
        }
        let answer = stage.ask(&mut browser, &request(NOTES, &[])).await;
        let code = carried(&answer, NOTES).remove("code").unwrap();
        let fields = redemption(NOTES, &code, &[]);
        let mut programs = [Browser::new(), Browser::new(), Browser::new()];
        let [first, second, third] = &mut programs;
        let answers = tokio::join!(
            stage.post(0, first, TOKEN, &fields),
            stage.post(1, second, TOKEN, &fields),
            stage.post(2, third, TOKEN, &fields),
        );
        let answers: [Answer; 3] = answers.into();
        let (good, bad): (Vec<_>, Vec<_>) = answers.iter().partition(|one| one.status == 200);
        assert!(good.len() <= 1, "round {round}: {good:?}");
        for answer in bad {
            refused(answer, 400, "invalid_grant");
        }
        for answer in good {
            stage.are_dead(&granted(answer)).await;
        }
    }
}
