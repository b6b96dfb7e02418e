//! What people see, and what applications learn.

use aws_lc_rs::digest::{SHA256, digest};
use axum::body::Body;
use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::application::{
    AUTHORIZE, ISSUER, NOTES, PHONE, PKCE, Stage, TOKEN, USERINFO, VERIFIER, carried, granted,
    refused, request, text,
};
use crate::util::Browser;
use crate::util::sites::hidden;

#[tokio::test]
async fn an_application_learns_who_signed_in() {
    let stage = Stage::start(1).await;
    let back = stage.sign_in(&mut Browser::new(), NOTES, &[]).await;
    assert_eq!((&*back["state"], &*back["iss"]), ("a b&c", ISSUER));
    let answer = stage.redeem(0, NOTES, &back["code"], &[]).await;
    assert_eq!(answer.header("cache-control"), "no-store");
    let tokens = granted(&answer);
    assert_eq!(tokens["token_type"], "Bearer");
    assert!(tokens["expires_in"].as_u64().unwrap() > 0);
    let claims = stage.verified(0, &tokens).await;
    for (name, value) in [
        ("iss", json!(ISSUER)),
        ("sub", json!("casuser")),
        ("aud", json!("notes")),
        ("nonce", json!("n-0S6")),
        ("email", json!("casuser@example.edu")),
        ("amr", json!(["pwd"])),
    ] {
        assert_eq!(claims[name], value, "{name}");
    }
    let hash = digest(&SHA256, text(&tokens, "access_token").as_bytes());
    let half = URL_SAFE_NO_PAD.encode(&hash.as_ref()[..16]);
    assert_eq!(claims["at_hash"], json!(half));
    assert!(
        claims["acr"]
            .as_str()
            .unwrap()
            .ends_with("PasswordProtectedTransport")
    );
    assert_eq!(claims["sid"].as_str().unwrap().len(), 32);
    let seconds = |name: &str| claims[name].as_u64().unwrap();
    assert!(seconds("auth_time") <= seconds("iat") && seconds("iat") < seconds("exp"));
    assert!(!claims.contains_key("ssn"));
}

#[tokio::test]
async fn userinfo_has_the_shape_that_the_definition_says() {
    let stage = Stage::start(1).await;
    for (app, more, shown) in [
        (NOTES, &[][..], &[][..]),
        (PHONE, &PKCE[..], &[("code_verifier", VERIFIER)][..]),
    ] {
        let code = stage.code(app, more).await;
        let tokens = granted(&stage.redeem(0, app, &code, shown).await);
        let token = text(&tokens, "access_token");
        let bearer = format!("Bearer {token}");
        let mut program = Browser::new().with("authorization", &bearer);
        let by_get = program.get(stage.router(0), USERINFO).await;
        let by_post = program.post(stage.router(0), USERINFO, &[]).await;
        let fields = [("access_token", token)];
        let by_form = stage.post(0, &mut Browser::new(), USERINFO, &fields).await;
        let told = granted(&by_get);
        assert_eq!(told, granted(&by_post));
        assert_eq!(told, granted(&by_form));
        assert_eq!(told["sub"], "casuser");
        assert_eq!(told["email"], "casuser@example.edu");
        let nested = match app.client_id {
            "notes" => json!({ "email": "casuser@example.edu", "email_verified": true }),
            _ => Value::Null,
        };
        assert_eq!(told["attributes"], nested);
        // The query of an address ends up in logs.
        let path = format!("{USERINFO}?access_token={token}");
        let by_query = Browser::new().get(stage.router(0), &path).await;
        refused(&by_query, 401, "invalid_token");
    }
}

#[tokio::test]
async fn discovery_names_the_issuer_of_the_tokens() {
    let stage = Stage::start(2).await;
    let mut documents = Vec::new();
    for node in 0..2 {
        let path = "/cas/oidc/.well-known/openid-configuration";
        // Whatever the request calls this server.
        let mut program = Browser::new().with("x-forwarded-host", "evil.example");
        let answer = program.get(stage.router(node), path).await;
        documents.push(granted(&answer));
    }
    assert_eq!(documents[0], documents[1]);
    let document = &documents[0];
    assert_eq!(document["issuer"], ISSUER);
    let endpoint = |path: &str| json!(format!("https://sso.example.edu{path}"));
    assert_eq!(document["authorization_endpoint"], endpoint(AUTHORIZE));
    assert_eq!(document["token_endpoint"], endpoint(TOKEN));
    assert_eq!(document["userinfo_endpoint"], endpoint(USERINFO));
    assert_eq!(document["jwks_uri"], endpoint("/cas/oidc/jwks"));
    assert_eq!(
        document["id_token_signing_alg_values_supported"],
        json!(["RS256"])
    );
    for (name, value) in document.as_object().unwrap() {
        let is_address = name.ends_with("_endpoint") || name.ends_with("_uri");
        let is_secure = value.as_str().is_some_and(|url| url.starts_with(ISSUER));
        assert!(!is_address || is_secure, "{name}: {value}");
    }
    for (name, value) in [
        ("response_types_supported", "code"),
        ("subject_types_supported", "public"),
        ("scopes_supported", "openid"),
        ("claims_supported", "sub"),
    ] {
        let all = document[name].as_array().unwrap();
        assert!(all.contains(&json!(value)), "{name}");
    }
    let logout = endpoint("/cas/oidc/oidcLogout");
    assert_eq!(document["end_session_endpoint"], logout);
    for way in ["back", "front"] {
        for what in ["supported", "session_supported"] {
            assert_eq!(document[format!("{way}channel_logout_{what}")], true);
        }
    }
    let keys = Browser::new().get(stage.router(0), "/cas/oidc/jwks").await;
    let key = granted(&keys)["keys"][0].take();
    let mut members: Vec<_> = key.as_object().unwrap().keys().collect();
    members.sort();
    assert_eq!(members, ["alg", "e", "kid", "kty", "n", "use"]);
}

#[tokio::test]
async fn a_session_answers_at_once() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    // It began at an application that speaks CAS.
    let login = "/cas/login?service=https://portal.example.edu/";
    assert!(
        browser
            .sign_in(stage.router(0), login)
            .await
            .ticket()
            .is_some()
    );
    for more in [&[][..], &[("prompt", "none")], &[("max_age", "10000")]] {
        let answer = browser.get(stage.router(0), &request(NOTES, more)).await;
        let back = carried(&answer, NOTES);
        let tokens = granted(&stage.redeem(0, NOTES, &back["code"], &[]).await);
        assert_eq!(stage.verified(0, &tokens).await["sub"], "casuser");
    }
}

#[tokio::test]
async fn without_a_session_a_passive_request_brings_an_error() {
    let stage = Stage::start(1).await;
    let path = request(NOTES, &[("prompt", "none")]);
    let answer = stage.ask(&mut Browser::new(), &path).await;
    let back = carried(&answer, NOTES);
    assert_eq!(back["error"], "login_required");
    assert_eq!((&*back["state"], &*back["iss"]), ("a b&c", ISSUER));
    assert!(!back.contains_key("code"));
}

#[tokio::test]
async fn an_application_can_ask_for_the_password_again() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    let mut last = 0;
    for more in [&[][..], &[("prompt", "login")], &[("max_age", "0")]] {
        let back = stage.sign_in(&mut browser, NOTES, more).await;
        let tokens = granted(&stage.redeem(0, NOTES, &back["code"], &[]).await);
        let auth_time = &stage.verified(0, &tokens).await["auth_time"];
        let auth_time = auth_time.as_u64().unwrap();
        assert!(auth_time > last, "{more:?}");
        last = auth_time;
        stage.next_second().await;
    }
    let too_old = [("prompt", "none"), ("max_age", "0")];
    let answer = stage.ask(&mut browser, &request(NOTES, &too_old)).await;
    assert_eq!(carried(&answer, NOTES)["error"], "login_required");
}

#[tokio::test]
async fn nobody_can_take_the_question_for_the_password_out_of_the_address() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    browser.sign_in(stage.router(0), "/cas/login").await;
    let path = request(NOTES, &[("prompt", "login")]);
    let answer = browser.get(stage.router(0), &path).await;
    let login = answer.header("location").replace("&renew=true", "");
    assert_ne!(login, answer.header("location"));
    let page = browser.get(stage.router(0), &login).await;
    assert!(page.body.contains("name=\"password\""), "{page:?}");
}

#[tokio::test]
async fn a_request_and_its_answer_may_be_forms() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    browser.sign_in(stage.router(0), "/cas/login").await;
    let fields = [
        ("client_id", NOTES.client_id),
        ("redirect_uri", NOTES.redirect_uri),
        ("response_type", "code"),
        ("response_mode", "form_post"),
        ("scope", "openid"),
        ("state", "back"),
    ];
    // The form comes from another site, so the browser keeps the cookie back.
    let answer = stage.post(0, &mut Browser::new(), AUTHORIZE, &fields).await;
    let page = browser
        .get(stage.router(0), answer.header("location"))
        .await;
    assert_eq!(page.status, 200, "{page:?}");
    let plain = page.body.replace("&#x2f;", "/").replace("&#x3d;", "=");
    assert!(
        plain.contains(&format!("action=\"{}\"", NOTES.redirect_uri)),
        "{plain}"
    );
    assert_eq!(hidden(&page, "<form", "state"), "back");
    let code = hidden(&page, "<form", "code");
    granted(&stage.redeem(0, NOTES, code, &[]).await);
}

#[tokio::test]
async fn programs_in_a_browser_may_ask_for_tokens_but_not_for_codes() {
    let stage = Stage::start(1).await;
    let mut program = Browser::new()
        .with("origin", "https://app.example.org")
        .with("access-control-request-method", "POST")
        .with("access-control-request-headers", "authorization");
    for path in [TOKEN, USERINFO] {
        let answer = program.send(stage.router(0), Method::OPTIONS, path, Body::empty());
        let answer = answer.await;
        assert!(answer.status.is_success(), "{answer:?}");
        assert_eq!(answer.header("access-control-allow-origin"), "*");
        assert_eq!(answer.header("access-control-allow-credentials"), "");
        let allowed = answer.header("access-control-allow-headers");
        assert!(allowed.contains("authorization"), "{allowed}");
    }
    // Errors can be read, too.
    let answer = program.post(stage.router(0), TOKEN, &[]).await;
    assert!(answer.status.is_client_error());
    assert_eq!(answer.header("access-control-allow-origin"), "*");
    let answer = program.send(stage.router(0), Method::OPTIONS, AUTHORIZE, Body::empty());
    let preflight = answer.await;
    assert!(!preflight.status.is_success(), "{preflight:?}");
    let answer = program.get(stage.router(0), &request(NOTES, &[])).await;
    for answer in [preflight, answer] {
        assert_eq!(
            answer.header("access-control-allow-origin"),
            "",
            "{answer:?}"
        );
    }
}
