//! Tests that `email_verified` and `preferred_username` come from the account source and never from
//! the login hook.

use serde_json::{Value, json};

use super::fixture::{CASUSER, NOTES, OidcFixture, client_definitions, expect_success, json_str};
use crate::util::hook::MockHook;
use crate::util::{Browser, ClusterOptions};

/// Has neither `mail` nor `uid`.
const PROFESSOR: (&str, &str) = ("professor", "Chair");
const ADDRESS: &str = "rector@example.edu";

#[tokio::test]
async fn email_from_hook_is_never_verified() {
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
async fn hook_cannot_override_email_verified() {
    let added = json!({ "mail": [ADDRESS], "email_verified": ["false"] });
    for claims in fetch_claims(CASUSER, &added).await {
        assert_eq!(claims["email"], "casuser@example.edu");
        assert_eq!(claims["email_verified"], true);
    }
}

#[tokio::test]
async fn hook_cannot_choose_preferred_username() {
    for added in [
        json!({ "uid": ["casuser"] }),
        json!({ "preferred_username": ["casuser"] }),
    ] {
        for claims in fetch_claims(PROFESSOR, &added).await {
            assert_eq!(claims["preferred_username"], "professor", "{added}");
        }
    }
}

/// Logs in while the hook adds the attributes in `added`. Returns the ID token and userinfo claims,
/// before and after a refresh.
async fn fetch_claims(user: (&str, &str), added: &Value) -> Vec<Value> {
    let hook = MockHook::start().await;
    hook.set_response(json!({ "result": "allow", "attributes": added }));
    let mut settings = hook.settings();
    settings.push((
        "hook.attributes",
        "mail,email,email_verified,uid,preferred_username",
    ));
    let fixture = OidcFixture::start_with(
        1,
        ClusterOptions {
            settings,
            services: client_definitions(),
            ..ClusterOptions::default()
        },
    )
    .await;
    hook.install_ca(&fixture.cluster);
    let scope = [("scope", "openid profile email")];
    let mut tokens = fixture
        .obtain_tokens_as((&mut Browser::new(), user), NOTES, &scope)
        .await;
    let mut claims = Vec::new();
    for _ in 0..2 {
        claims.push(Value::from(fixture.verify_id_token(0, &tokens).await));
        claims.push(expect_success(
            &fixture.userinfo(0, json_str(&tokens, "access_token")).await,
        ));
        let refreshed = fixture
            .refresh(0, NOTES, json_str(&tokens, "refresh_token"), &[])
            .await;
        tokens = expect_success(&refreshed);
    }
    claims
}
