//! Tests the client credentials grant.

use axum::http::StatusCode;
use castor_proto::time::WallMs;
use castor_services::RegisteredService;
use serde_json::{Value, json};

use super::fixture::{
    NOTES, OidcFixture, PHONE, ROBOT, TOKEN_ENDPOINT, TestClient, assert_oauth_error,
    expect_success, json_str,
};
use crate::util::{Browser, TestResponse};

impl OidcFixture {
    async fn request_client_token(&self, client: TestClient, scope: &str) -> TestResponse {
        let mut fields = vec![
            ("grant_type", "client_credentials"),
            ("client_id", client.client_id),
            ("client_secret", client.secret),
            ("scope", scope),
        ];
        fields.retain(|(_, value)| !value.is_empty());
        self.post(0, &mut Browser::new(), TOKEN_ENDPOINT, &fields)
            .await
    }

    /// Introspects `token` at the last node, as a different client.
    async fn introspect(&self, token: &str) -> Value {
        let fields = [
            ("client_id", NOTES.client_id),
            ("client_secret", NOTES.secret),
            ("token", token),
        ];
        let last = self.cluster.nodes.len() - 1;
        let path = "/cas/oidc/introspect";
        expect_success(&self.post(last, &mut Browser::new(), path, &fields).await)
    }
}

fn inactive() -> Value {
    json!({ "active": false })
}

#[tokio::test]
async fn client_obtains_and_revokes_its_token() {
    let fixture = OidcFixture::start(2).await;
    let tokens = expect_success(
        &fixture
            .request_client_token(ROBOT, "read openid payroll")
            .await,
    );
    assert_eq!(tokens["scope"], "read");
    assert!(tokens.get("refresh_token").is_none() && tokens.get("id_token").is_none());
    let token = json_str(&tokens, "access_token");
    let introspection = fixture.introspect(token).await;
    for (name, value) in [
        ("active", json!(true)),
        ("sub", json!("robot")),
        ("client_id", json!("robot")),
        ("scope", json!("read")),
        ("token_type", json!("Bearer")),
    ] {
        assert_eq!(introspection[name], value, "{name}");
    }
    let time = |name: &str| introspection[name].as_u64().unwrap();
    let lifetime = tokens["expires_in"].as_u64().unwrap();
    assert!(
        time("exp").abs_diff(time("iat") + lifetime) <= 1,
        "{introspection}"
    );

    let response = fixture.userinfo(1, token).await;
    assert_eq!(response.status, StatusCode::FORBIDDEN, "{response:?}");
    let challenge = response.header("www-authenticate");
    assert!(challenge.contains("insufficient_scope"), "{response:?}");

    let fields = [
        ("client_id", ROBOT.client_id),
        ("client_secret", ROBOT.secret),
        ("token", token),
    ];
    let revoke = "/cas/oidc/revoke";
    let mut user_agent = Browser::new();
    let response = fixture.post(0, &mut user_agent, revoke, &fields).await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    assert_eq!(fixture.introspect(token).await, inactive());
    assert_oauth_error(&fixture.userinfo(1, token).await, 401, "invalid_token");

    let all = expect_success(&fixture.request_client_token(ROBOT, "").await);
    assert_eq!(all["scope"], "read write");
}

#[tokio::test]
async fn grant_type_must_be_enabled_in_definition() {
    let fixture = OidcFixture::start(1).await;
    let response = fixture.request_client_token(NOTES, "").await;
    assert_oauth_error(&response, 400, "unauthorized_client");
    let response = fixture.request_client_token(PHONE, "").await;
    assert_oauth_error(&response, 400, "unauthorized_client");
    let wrong = TestClient {
        secret: "wrong",
        ..ROBOT
    };
    assert_oauth_error(
        &fixture.request_client_token(wrong, "").await,
        401,
        "invalid_client",
    );
}

#[tokio::test]
async fn token_of_expired_or_deleted_client_is_inactive() {
    let fixture = OidcFixture::start(1).await;
    let tokens = expect_success(&fixture.request_client_token(ROBOT, "").await);
    let token = json_str(&tokens, "access_token");
    assert_eq!(fixture.introspect(token).await["active"], true);
    let services = &fixture.cluster.nodes[0].sso.services;
    let before = services.snapshot();
    let mut expired = RegisteredService::clone(&services.client(ROBOT.client_id).unwrap());
    expired.expires = Some(WallMs::from_millis(1));
    services.replace(before.with_definition(expired.into()));
    assert_eq!(fixture.introspect(token).await, inactive());
    let response = fixture.request_client_token(ROBOT, "").await;
    assert_oauth_error(&response, 400, "unauthorized_client");
    services.replace(before.without_definition(96));
    assert_eq!(fixture.introspect(token).await, inactive());
}
