//! Tests the access tokens that APIs and gateways consume, and commonly required claims.

use castor_oidc::jws::{self, JwtKind};
use serde_json::{Map, Value, json};

use super::fixture::{
    ISSUER, NOTES, OidcFixture, TOKEN_ENDPOINT, assert_oauth_error, expect_success, json_str,
};
use crate::util::Browser;

const ROOMS: &str = "https://rooms.example.edu/api";
const COURSES: &str = "https://courses.example.edu/api";
const PAY: &str = "https://pay.example.edu/";
const CLIENT: [(&str, &str); 2] = [
    ("client_id", NOTES.client_id),
    ("client_secret", NOTES.secret),
];

async fn start_with_jwt_access_tokens() -> OidcFixture {
    OidcFixture::with_notes(json!({
     "jwtAccessToken": true, "audience": [ROOMS, COURSES],
     "supportedGrantTypes": ["authorization_code", "refresh_token", "client_credentials"],
    }))
    .await
}

async fn obtain_tokens(fixture: &OidcFixture, extra: &[(&str, &str)]) -> Value {
    let code = fixture.obtain_code(NOTES, extra).await;
    expect_success(&fixture.redeem(0, NOTES, &code, &[]).await)
}

async fn access_claims(fixture: &OidcFixture, tokens: &Value) -> Map<String, Value> {
    let claims = jws::verify(
        json_str(tokens, "access_token"),
        JwtKind::AccessToken,
        &fixture.jwks(0).await,
    );
    claims.unwrap().as_map().clone()
}

async fn post_as_client(fixture: &OidcFixture, path: &str, field: (&str, &str)) -> Value {
    expect_success(
        &fixture
            .post(0, &mut Browser::new(), path, &[CLIENT[0], CLIENT[1], field])
            .await,
    )
}

#[tokio::test]
async fn jwt_access_token_is_accepted_and_revocable() {
    let fixture = start_with_jwt_access_tokens().await;
    let tokens = obtain_tokens(&fixture, &[]).await;
    let claims = access_claims(&fixture, &tokens).await;
    for (name, value) in [
        ("iss", ISSUER),
        ("sub", "casuser"),
        ("client_id", "notes"),
        ("scope", "openid email"),
    ] {
        assert_eq!(claims[name], value, "{name}");
    }
    assert_eq!(claims["aud"].as_array().unwrap().len(), 2);
    assert!(claims["iat"].as_u64() < claims["exp"].as_u64() && claims["jti"].is_string());
    let token = json_str(&tokens, "access_token");
    assert_eq!(
        expect_success(&fixture.userinfo(0, token).await)["sub"],
        "casuser"
    );
    assert_eq!(
        post_as_client(&fixture, "/cas/oidc/introspect", ("token", token)).await["jti"],
        claims["jti"]
    );
    // Access tokens and ID tokens are not interchangeable.
    assert!(jws::verify(token, JwtKind::IdToken, &fixture.jwks(0).await).is_err());
    assert_eq!(
        fixture
            .userinfo(0, json_str(&tokens, "id_token"))
            .await
            .status,
        401
    );
    fixture
        .post(
            0,
            &mut Browser::new(),
            "/cas/oidc/revoke",
            &[CLIENT[0], CLIENT[1], ("token", token)],
        )
        .await;
    assert_eq!(fixture.userinfo(0, token).await.status, 401);

    let client_tokens = post_as_client(
        &fixture,
        TOKEN_ENDPOINT,
        ("grant_type", "client_credentials"),
    )
    .await;
    assert_eq!(
        access_claims(&fixture, &client_tokens).await["sub"],
        "notes"
    );
}

#[tokio::test]
async fn id_token_audience_omits_apis_that_accept_jwts() {
    for (has_jwts, expected) in [(true, json!("notes")), (false, json!(["notes", ROOMS]))] {
        let fixture =
            OidcFixture::with_notes(json!({ "jwtAccessToken": has_jwts, "audience": [ROOMS] }))
                .await;
        let tokens = obtain_tokens(&fixture, &[("resource", ROOMS)]).await;
        let claims = jws::verify(
            json_str(&tokens, "id_token"),
            JwtKind::IdToken,
            &fixture.jwks(0).await,
        );
        assert_eq!(claims.unwrap().as_map()["aud"], expected);
    }
}

#[tokio::test]
async fn resource_parameter_only_narrows_audience() {
    let fixture = start_with_jwt_access_tokens().await;
    let narrow = obtain_tokens(&fixture, &[("resource", ROOMS)]).await;
    assert_eq!(access_claims(&fixture, &narrow).await["aud"], ROOMS);
    let token = json_str(&narrow, "refresh_token");
    assert_oauth_error(
        &fixture
            .refresh(0, NOTES, token, &[("resource", COURSES)])
            .await,
        400,
        "invalid_target",
    );
    let refreshed = expect_success(&fixture.refresh(0, NOTES, token, &[]).await);
    assert_eq!(access_claims(&fixture, &refreshed).await["aud"], ROOMS);

    let wide = obtain_tokens(&fixture, &[]).await;
    let narrowed = expect_success(
        &fixture
            .refresh(
                0,
                NOTES,
                json_str(&wide, "refresh_token"),
                &[("resource", COURSES)],
            )
            .await,
    );
    assert_eq!(access_claims(&fixture, &narrowed).await["aud"], COURSES);
    let path = super::fixture::authorize_url(NOTES, &[("resource", PAY)]);
    let response = fixture.authorize(&mut Browser::new(), &path).await;
    assert_eq!(
        super::fixture::redirect_params(&response, NOTES)["error"],
        "invalid_target"
    );
}

#[tokio::test]
async fn introspection_has_standard_members() {
    let fixture = OidcFixture::with_notes(json!({})).await;
    let tokens = obtain_tokens(&fixture, &[]).await;
    let introspection = post_as_client(
        &fixture,
        "/cas/oidc/introspect",
        ("token", json_str(&tokens, "access_token")),
    )
    .await;
    for (name, value) in [
        ("username", "casuser"),
        ("iss", ISSUER),
        ("aud", "notes"),
        ("token_type", "Bearer"),
    ] {
        assert_eq!(introspection[name], value, "{name}");
    }
    assert!(introspection["iat"].is_u64(), "{introspection}");
}

#[tokio::test]
async fn id_token_has_groups_verified_email_and_access_token_lifetime() {
    let fixture = OidcFixture::with_notes(json!({})).await;
    let scope = [("scope", "openid email groups")];
    let first = obtain_tokens(&fixture, &scope).await;
    let claims = fixture.verify_id_token(0, &first).await;
    assert_eq!(
        (&claims["groups"], &claims["email_verified"]),
        (&json!(["staff", "R&D"]), &json!(true))
    );
    let lifetime = claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap();
    assert!(
        lifetime.abs_diff(first["expires_in"].as_u64().unwrap()) <= 1,
        "{lifetime}: {first}"
    );
    let second = expect_success(
        &fixture
            .refresh(0, NOTES, json_str(&first, "refresh_token"), &[])
            .await,
    );
    assert_ne!(first["access_token"], second["access_token"]);

    fixture.cluster.nodes[0].reconfigure(|config| config.oidc.email_verified = false);
    assert_eq!(
        fixture
            .verify_id_token(0, &obtain_tokens(&fixture, &scope).await)
            .await["email_verified"],
        false
    );
}
