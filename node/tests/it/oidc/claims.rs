//! Tests which claims a client receives in the ID token and from userinfo.

use serde_json::{Value, json};

use super::fixture::{JANE, NOTES, OidcFixture, TestClient, WIKI, expect_success, json_str};
use crate::util::{Browser, ClusterOptions};

const JANE_CLAIMS: [&str; 6] = [
    "address",
    "email",
    "family_name",
    "name",
    "phone_number",
    "preferred_username",
];

/// Starts a node that permits all standard scopes for [`NOTES`], and `email` for [`WIKI`].
async fn start_fixture() -> OidcFixture {
    let define = |id: u32, client: TestClient, scopes: &[&str]| {
        let definition = json!({
            "@class": "org.apereo.cas.services.OidcRegisteredService",
            "id": id, "name": client.client_id, "clientId": client.client_id, "clientSecret": client.secret,
            "serviceId": client.redirect_uri, "scopes": scopes,
            "generateRefreshToken": true, "bypassApprovalPrompt": true,
        });
        &*definition.to_string().leak()
    };
    let all = ["openid", "profile", "email", "address", "phone"];
    let options = ClusterOptions {
        services: vec![
            define(90, NOTES, &all),
            define(91, WIKI, &["openid", "email"]),
        ],
        ..ClusterOptions::default()
    };
    OidcFixture::start_with(1, options).await
}

impl OidcFixture {
    async fn jane_tokens(&self, client: TestClient, extra: &[(&str, &str)]) -> Value {
        self.obtain_tokens_as((&mut Browser::new(), JANE), client, extra)
            .await
    }

    /// Returns the names of Jane's claims in the ID token and in userinfo.
    async fn released_claims(&self, tokens: &Value) -> [String; 2] {
        let id_token = Value::from(self.verify_id_token(0, tokens).await);
        let userinfo = expect_success(&self.userinfo(0, json_str(tokens, "access_token")).await);
        assert_eq!(id_token["sub"], userinfo["sub"]);
        [id_token, userinfo].map(|claims| {
            let names = JANE_CLAIMS.into_iter();
            let names: Vec<_> = names.filter(|name| claims.get(name).is_some()).collect();
            names.join(" ")
        })
    }
}

#[tokio::test]
async fn each_scope_releases_its_claims() {
    let fixture = start_fixture().await;
    let all = "openid phone address email profile";
    for (scope, names) in [
        ("openid", ""),
        ("openid profile", "family_name name preferred_username"),
        ("openid email", "email"),
        ("openid address", "address"),
        ("openid phone", "phone_number"),
        (all, &JANE_CLAIMS.join(" ")),
    ] {
        let tokens = fixture.jane_tokens(NOTES, &[("scope", scope)]).await;
        assert_eq!(
            fixture.released_claims(&tokens).await,
            [names; 2],
            "{scope}"
        );
    }
    let tokens = fixture.jane_tokens(NOTES, &[("scope", all)]).await;
    let claims = fixture.verify_id_token(0, &tokens).await;
    assert_eq!(claims["name"], "Jane Doe");
    assert_eq!(claims["address"], json!({ "locality": "Bonn" }));
}

#[tokio::test]
async fn setting_sends_the_user_name_as_apereo_does() {
    let fixture = start_fixture().await;
    let setting = [("oidc.preferred_username", "\"user_name\"")];
    fixture.cluster.nodes[0].apply_settings(&setting).await;

    let tokens = fixture.jane_tokens(WIKI, &[("scope", "openid")]).await;
    let claims = fixture.verify_id_token(0, &tokens).await;
    assert_eq!(claims["preferred_username"], JANE.0);
}

#[tokio::test]
async fn claims_parameter_is_limited_to_permitted_scopes() {
    let fixture = start_fixture().await;
    let requested = json!({
        "id_token": { "phone_number": null, "unknown": null },
        "userinfo": { "name": { "essential": true }, "email": null },
    });
    let extra = [("scope", "openid"), ("claims", &requested.to_string())];
    for (client, names) in [
        (NOTES, ["phone_number", "email name"]),
        (WIKI, ["", "email"]),
    ] {
        let first = fixture.jane_tokens(client, &extra).await;
        assert_eq!(fixture.released_claims(&first).await, names);
        let token = json_str(&first, "refresh_token");
        let second = expect_success(&fixture.refresh(0, client, token, &[]).await);
        assert_eq!(fixture.released_claims(&second).await, names);
    }
}
