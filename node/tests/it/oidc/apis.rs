//! What APIs and gateways need of access tokens, and what applications need of claims.

use castor_oidc::jws::{self, Kind};
use serde_json::{Map, Value, json};

use super::application::{ISSUER, NOTES, Stage, TOKEN, granted, refused, text};
use crate::util::Browser;

const ROOMS: &str = "https://rooms.example.edu/api";
const COURSES: &str = "https://courses.example.edu/api";
const PAY: &str = "https://pay.example.edu/";
const CLIENT: [(&str, &str); 2] = [
    ("client_id", NOTES.client_id),
    ("client_secret", NOTES.secret),
];

async fn with_jwts() -> Stage {
    Stage::with_notes(json!({
     "jwtAccessToken": true, "audience": [ROOMS, COURSES],
     "supportedGrantTypes": ["authorization_code", "refresh_token", "client_credentials"],
    }))
    .await
}

async fn tokens(stage: &Stage, more: &[(&str, &str)]) -> Value {
    let code = stage.code(NOTES, more).await;
    granted(&stage.redeem(0, NOTES, &code, &[]).await)
}

async fn access_claims(stage: &Stage, tokens: &Value) -> Map<String, Value> {
    let claims = jws::verify(
        text(tokens, "access_token"),
        Kind::AccessToken,
        &stage.keys(0).await,
    );
    claims.unwrap().all().clone()
}

async fn ask(stage: &Stage, path: &str, field: (&str, &str)) -> Value {
    granted(
        &stage
            .post(0, &mut Browser::new(), path, &[CLIENT[0], CLIENT[1], field])
            .await,
    )
}

#[tokio::test]
async fn an_access_token_is_a_jwt_that_castor_also_accepts_and_revokes() {
    let stage = with_jwts().await;
    let tokens = tokens(&stage, &[]).await;
    let claims = access_claims(&stage, &tokens).await;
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
    let token = text(&tokens, "access_token");
    assert_eq!(granted(&stage.userinfo(0, token).await)["sub"], "casuser");
    assert_eq!(
        ask(&stage, "/cas/oidc/introspect", ("token", token)).await["jti"],
        claims["jti"]
    );
    // Neither kind of token passes for the other.
    assert!(jws::verify(token, Kind::IdToken, &stage.keys(0).await).is_err());
    assert_eq!(
        stage.userinfo(0, text(&tokens, "id_token")).await.status,
        401
    );
    stage
        .post(
            0,
            &mut Browser::new(),
            "/cas/oidc/revoke",
            &[CLIENT[0], CLIENT[1], ("token", token)],
        )
        .await;
    assert_eq!(stage.userinfo(0, token).await.status, 401);

    let own = ask(&stage, TOKEN, ("grant_type", "client_credentials")).await;
    assert_eq!(access_claims(&stage, &own).await["sub"], "notes");
}

#[tokio::test]
async fn an_id_token_names_no_api_that_verifies_jwts() {
    for (has_jwts, expected) in [(true, json!("notes")), (false, json!(["notes", ROOMS]))] {
        let stage =
            Stage::with_notes(json!({ "jwtAccessToken": has_jwts, "audience": [ROOMS] })).await;
        let tokens = tokens(&stage, &[("resource", ROOMS)]).await;
        let claims = jws::verify(
            text(&tokens, "id_token"),
            Kind::IdToken,
            &stage.keys(0).await,
        );
        assert_eq!(claims.unwrap().all()["aud"], expected);
    }
}

#[tokio::test]
async fn a_resource_narrows_the_audience_and_never_widens_it() {
    let stage = with_jwts().await;
    let narrow = tokens(&stage, &[("resource", ROOMS)]).await;
    assert_eq!(access_claims(&stage, &narrow).await["aud"], ROOMS);
    let token = text(&narrow, "refresh_token");
    refused(
        &stage.renew(0, NOTES, token, &[("resource", COURSES)]).await,
        400,
        "invalid_target",
    );
    let again = granted(&stage.renew(0, NOTES, token, &[]).await);
    assert_eq!(access_claims(&stage, &again).await["aud"], ROOMS);

    let wide = tokens(&stage, &[]).await;
    let one = granted(
        &stage
            .renew(
                0,
                NOTES,
                text(&wide, "refresh_token"),
                &[("resource", COURSES)],
            )
            .await,
    );
    assert_eq!(access_claims(&stage, &one).await["aud"], COURSES);
    let path = super::application::request(NOTES, &[("resource", PAY)]);
    let answer = stage.ask(&mut Browser::new(), &path).await;
    assert_eq!(
        super::application::carried(&answer, NOTES)["error"],
        "invalid_target"
    );
}

#[tokio::test]
async fn introspection_has_the_usual_members() {
    let stage = Stage::with_notes(json!({})).await;
    let tokens = tokens(&stage, &[]).await;
    let found = ask(
        &stage,
        "/cas/oidc/introspect",
        ("token", text(&tokens, "access_token")),
    )
    .await;
    for (name, value) in [
        ("username", "casuser"),
        ("iss", ISSUER),
        ("aud", "notes"),
        ("token_type", "Bearer"),
    ] {
        assert_eq!(found[name], value, "{name}");
    }
    assert!(found["iat"].is_u64(), "{found}");
}

#[tokio::test]
async fn an_id_token_has_groups_and_a_verified_address_and_ends_with_the_access_token() {
    let stage = Stage::with_notes(json!({})).await;
    let asked = [("scope", "openid email groups")];
    let first = tokens(&stage, &asked).await;
    let claims = stage.verified(0, &first).await;
    assert_eq!(
        (&claims["groups"], &claims["email_verified"]),
        (&json!(["staff", "R&D"]), &json!(true))
    );
    let life = claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap();
    assert!(
        life.abs_diff(first["expires_in"].as_u64().unwrap()) <= 1,
        "{life}: {first}"
    );
    let second = granted(
        &stage
            .renew(0, NOTES, text(&first, "refresh_token"), &[])
            .await,
    );
    assert_ne!(first["access_token"], second["access_token"]);

    stage.cluster.nodes[0].reconfigure(|config| config.oidc.email_verified = false);
    assert_eq!(
        stage.verified(0, &tokens(&stage, &asked).await).await["email_verified"],
        false
    );
}
