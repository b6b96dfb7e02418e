//! `email_verified` and `preferred_username` say only what the account's source said, whatever the hook adds.

use serde_json::{Value, json};

use super::application::{CASUSER, NOTES, Stage, definitions, granted, text};
use crate::util::hook::Hook;
use crate::util::{Browser, Options};

/// Has neither `mail` nor `uid`.
const PROFESSOR: (&str, &str) = ("professor", "Chair");
const ADDRESS: &str = "rector@example.edu";

#[tokio::test]
async fn an_address_from_the_hook_is_never_verified() {
    for added in [
        json!({ "mail": [ADDRESS] }),
        json!({ "email": [ADDRESS] }),
        json!({ "mail": [ADDRESS], "email_verified": ["true"] }),
    ] {
        for claims in fetch_claims(PROFESSOR, &added).await {
            assert_eq!(claims["email"], ADDRESS, "{added}");
            assert_eq!(claims.get("email_verified"), None, "{added}");
        }
    }
}

#[tokio::test]
async fn the_hook_does_not_decide_whether_the_own_address_is_verified() {
    let added = json!({ "mail": [ADDRESS], "email_verified": ["false"] });
    for claims in fetch_claims(CASUSER, &added).await {
        assert_eq!(claims["email"], "casuser@example.edu");
        assert_eq!(claims["email_verified"], true);
    }
}

#[tokio::test]
async fn the_hook_cannot_choose_the_preferred_username() {
    for added in [
        json!({ "uid": ["casuser"] }),
        json!({ "preferred_username": ["casuser"] }),
    ] {
        for claims in fetch_claims(PROFESSOR, &added).await {
            assert_eq!(claims["preferred_username"], "professor", "{added}");
        }
    }
}

/// The ID token and userinfo of a login at which the hook adds these attributes, and both again after a refresh.
async fn fetch_claims(user: (&str, &str), added: &Value) -> Vec<Value> {
    let hook = Hook::start().await;
    hook.answers(json!({ "result": "allow", "attributes": added }));
    let mut set = hook.settings();
    set.push((
        "hook.attributes",
        "mail,email,email_verified,uid,preferred_username",
    ));
    let stage = Stage::with(
        1,
        Options {
            set,
            services: definitions(),
            ..Options::default()
        },
    )
    .await;
    hook.is_trusted_by(&stage.cluster);
    let scope = [("scope", "openid profile email")];
    let mut tokens = stage
        .tokens_of((&mut Browser::new(), user), NOTES, &scope)
        .await;
    let mut claims = Vec::new();
    for _ in 0..2 {
        claims.push(Value::from(stage.verified(0, &tokens).await));
        claims.push(granted(
            &stage.userinfo(0, text(&tokens, "access_token")).await,
        ));
        let refreshed = stage
            .renew(0, NOTES, text(&tokens, "refresh_token"), &[])
            .await;
        tokens = granted(&refreshed);
    }
    claims
}
