//! Tests clients that send their parameters in the query, as Apereo CAS allows.

use axum::http::StatusCode;
use castor_web::form::encode;
use serde_json::{Value, json};

use super::fixture::{
    CASUSER, NOTES, OidcFixture, TOKEN_ENDPOINT, code_grant_params, expect_success, json_str,
};
use crate::util::{Browser, TestResponse};

const CREDENTIALS: [(&str, &str); 2] = [
    ("client_id", NOTES.client_id),
    ("client_secret", NOTES.secret),
];

impl OidcFixture {
    async fn get_with_query(&self, path: &str, query: &[(&str, &str)]) -> TestResponse {
        let url = with_query(path, query);
        Browser::new().get(self.router(0), &url).await
    }

    async fn post_with_query(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: &[(&str, &str)],
    ) -> TestResponse {
        let url = with_query(path, query);
        self.post(0, &mut Browser::new(), &url, body).await
    }
}

fn with_query(path: &str, query: &[(&str, &str)]) -> String {
    let encode_pair = |(name, value): &(&str, &str)| format!("{name}={}", encode(value));
    let pairs: Vec<String> = query.iter().map(encode_pair).collect();
    format!("{path}?{}", pairs.join("&"))
}

#[tokio::test]
async fn definition_can_allow_parameters_in_the_query() {
    let fixture = OidcFixture::with_notes(json!({ "allowQueryParameters": true })).await;
    let code = fixture.obtain_code(NOTES, &[]).await;

    let query = code_grant_params(NOTES, &code, &[]);
    let response = fixture.post_with_query("/cas/oauth2.0/accessToken", &query, &[]);
    let tokens = expect_success(&response.await);
    let access_token = json_str(&tokens, "access_token");

    let refresh = [
        ("grant_type", "refresh_token"),
        ("refresh_token", json_str(&tokens, "refresh_token")),
    ];
    let query = [refresh, CREDENTIALS].concat();
    expect_success(&fixture.get_with_query(TOKEN_ENDPOINT, &query).await);

    let query = [("access_token", access_token)];
    let profile = fixture.get_with_query("/cas/oauth2.0/profile", &query);
    assert_eq!(expect_success(&profile.await)["id"], "casuser");

    let token = [("token", access_token)];
    let query = [token.as_slice(), &CREDENTIALS].concat();
    let introspection = fixture.get_with_query("/cas/oauth2.0/introspect", &query);
    assert_eq!(expect_success(&introspection.await)["active"], true);

    let revocation = fixture.post_with_query("/cas/oauth2.0/revoke", &token, &CREDENTIALS);
    assert_eq!(revocation.await.status, StatusCode::OK);
    let response = fixture.userinfo(0, access_token).await;
    assert_eq!(response.status, StatusCode::UNAUTHORIZED);

    let audit = fixture.cluster.audit_text(0);
    for secret in [NOTES.secret, &code, access_token] {
        assert!(!audit.contains(secret), "{audit}");
    }
}

#[tokio::test]
async fn query_must_be_authentic_and_agree_with_the_body() {
    let fixture = OidcFixture::with_notes(json!({ "allowQueryParameters": true })).await;
    let code = fixture.obtain_code(NOTES, &[]).await;
    let params = code_grant_params(NOTES, &code, &[]);

    let wrong = code_grant_params(NOTES, &code, &[("client_secret", "wrong")]);
    let response = fixture.post_with_query(TOKEN_ENDPOINT, &wrong, &[]).await;
    assert_eq!(response.status, StatusCode::UNAUTHORIZED);

    let response = fixture.post_with_query(TOKEN_ENDPOINT, &[("code", "other")], &params);
    assert!(response.await.body.contains("more than once"));

    let repeated = fixture.post_with_query(TOKEN_ENDPOINT, &params, &params);
    expect_success(&repeated.await);
}

#[tokio::test]
async fn refusal_of_a_query_names_its_cause_and_no_secret() {
    let fixture = OidcFixture::with_notes(json!({})).await;
    let user = (&mut Browser::new(), CASUSER);
    let tokens = fixture.obtain_tokens_as(user, NOTES, &[]).await;
    let access_token = json_str(&tokens, "access_token");
    let code = fixture.obtain_code(NOTES, &[]).await;
    let params = code_grant_params(NOTES, &code, &[]);
    let without_secret = code_grant_params(NOTES, &code, &[("client_secret", "")]);
    let token = [("token", access_token)];

    let posts: [(&str, &[_], &[_]); 6] = [
        (TOKEN_ENDPOINT, &params, &[]),
        (TOKEN_ENDPOINT, &CREDENTIALS, &without_secret),
        ("/cas/oidc/introspect", &token, &CREDENTIALS),
        ("/cas/oidc/revoke", &token, &CREDENTIALS),
        ("/cas/oidc/deviceAuthorization", &CREDENTIALS, &[]),
        ("/cas/oidc/profile", &[("access_token", access_token)], &[]),
    ];
    for (path, query, body) in posts {
        let response = fixture.post_with_query(path, query, body).await;
        assert!(response.status.is_client_error(), "{path}: {response:?}");
        assert!(response.body.contains("allowQueryParameters"), "{path}");
    }

    let mut refusals = fixture.cluster.audit_events(0);
    refusals.retain(|event| event["reason"] == "query_not_allowed");
    assert_eq!(refusals.len(), posts.len());
    assert_eq!(refusals.last().unwrap()["who"], "casuser");
    let audit = Value::from(refusals).to_string();
    for secret in [NOTES.secret, &code, access_token] {
        assert!(!audit.contains(secret), "{audit}");
    }

    // The code is still unused, and a query beside a complete body is ignored.
    let response = fixture.post_with_query(TOKEN_ENDPOINT, &[("code", "other")], &params);
    expect_success(&response.await);
}
