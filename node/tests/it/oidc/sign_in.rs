//! Tests the authorization code flow, userinfo, discovery and CORS.

use aws_lc_rs::digest::{SHA256, digest};
use axum::body::Body;
use axum::http::Method;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use super::fixture::{
    AUTHORIZE, ISSUER, NOTES, OidcFixture, PHONE, PKCE, TOKEN_ENDPOINT, USERINFO, VERIFIER,
    assert_oauth_error, authorize_url, expect_success, json_str, redirect_params,
};
use crate::util::Browser;
use crate::util::sites::hidden_field;

#[tokio::test]
async fn code_flow_returns_id_token() {
    let fixture = OidcFixture::start(1).await;
    let params = fixture.log_in(&mut Browser::new(), NOTES, &[]).await;
    assert_eq!((&*params["state"], &*params["iss"]), ("a b&c", ISSUER));
    let response = fixture.redeem(0, NOTES, &params["code"], &[]).await;
    assert_eq!(response.header("cache-control"), "no-store");
    let tokens = expect_success(&response);
    assert_eq!(tokens["token_type"], "Bearer");
    assert!(tokens["expires_in"].as_u64().unwrap() > 0);
    let claims = fixture.verify_id_token(0, &tokens).await;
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
    let hash = digest(&SHA256, json_str(&tokens, "access_token").as_bytes());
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
async fn userinfo_format_follows_definition() {
    let fixture = OidcFixture::start(1).await;
    for (client, extra, token_params) in [
        (NOTES, &[][..], &[][..]),
        (PHONE, &PKCE[..], &[("code_verifier", VERIFIER)][..]),
    ] {
        let code = fixture.obtain_code(client, extra).await;
        let tokens = expect_success(&fixture.redeem(0, client, &code, token_params).await);
        let token = json_str(&tokens, "access_token");
        let bearer = format!("Bearer {token}");
        let mut user_agent = Browser::new().with_header("authorization", &bearer);
        let by_get = user_agent.get(fixture.router(0), USERINFO).await;
        let by_post = user_agent.post(fixture.router(0), USERINFO, &[]).await;
        let fields = [("access_token", token)];
        let by_form = fixture
            .post(0, &mut Browser::new(), USERINFO, &fields)
            .await;
        let claims = expect_success(&by_get);
        assert_eq!(claims, expect_success(&by_post));
        assert_eq!(claims, expect_success(&by_form));
        assert_eq!(claims["sub"], "casuser");
        assert_eq!(claims["email"], "casuser@example.edu");
        let nested = match client.client_id {
            "notes" => json!({ "email": "casuser@example.edu", "email_verified": true }),
            _ => Value::Null,
        };
        assert_eq!(claims["attributes"], nested);
        // A token in the query is rejected, because URLs end up in logs.
        let path = format!("{USERINFO}?access_token={token}");
        let by_query = Browser::new().get(fixture.router(0), &path).await;
        assert_oauth_error(&by_query, 401, "invalid_token");
    }
}

#[tokio::test]
async fn discovery_document_uses_configured_issuer() {
    let fixture = OidcFixture::start(2).await;
    let mut documents = Vec::new();
    for node in 0..2 {
        let path = "/cas/oidc/.well-known/openid-configuration";
        // The host of the request must not affect the document.
        let mut user_agent = Browser::new().with_header("x-forwarded-host", "evil.example");
        let response = user_agent.get(fixture.router(node), path).await;
        documents.push(expect_success(&response));
    }
    assert_eq!(documents[0], documents[1]);
    let document = &documents[0];
    assert_eq!(document["issuer"], ISSUER);
    let endpoint = |path: &str| json!(format!("https://sso.example.edu{path}"));
    assert_eq!(document["authorization_endpoint"], endpoint(AUTHORIZE));
    assert_eq!(document["token_endpoint"], endpoint(TOKEN_ENDPOINT));
    assert_eq!(document["userinfo_endpoint"], endpoint(USERINFO));
    assert_eq!(document["jwks_uri"], endpoint("/cas/oidc/jwks"));
    assert_eq!(
        document["id_token_signing_alg_values_supported"],
        json!(["RS256"])
    );
    for (name, value) in document.as_object().unwrap() {
        let is_url = name.ends_with("_endpoint") || name.ends_with("_uri");
        let is_under_issuer = value.as_str().is_some_and(|url| url.starts_with(ISSUER));
        assert!(!is_url || is_under_issuer, "{name}: {value}");
    }
    for (name, value) in [
        ("response_types_supported", "code"),
        ("subject_types_supported", "public"),
        ("scopes_supported", "openid"),
        ("claims_supported", "sub"),
        ("ui_locales_supported", "en"),
        ("ui_locales_supported", "fr"),
    ] {
        let all = document[name].as_array().unwrap();
        assert!(all.contains(&json!(value)), "{name}");
    }
    let logout = endpoint("/cas/oidc/oidcLogout");
    assert_eq!(document["end_session_endpoint"], logout);
    for channel in ["back", "front"] {
        for suffix in ["supported", "session_supported"] {
            assert_eq!(document[format!("{channel}channel_logout_{suffix}")], true);
        }
    }
    let keys = Browser::new()
        .get(fixture.router(0), "/cas/oidc/jwks")
        .await;
    let key = expect_success(&keys)["keys"][0].take();
    let mut members: Vec<_> = key.as_object().unwrap().keys().collect();
    members.sort();
    assert_eq!(members, ["alg", "e", "kid", "kty", "n", "use"]);
}

#[tokio::test]
async fn existing_session_needs_no_prompt() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    // The session starts at a CAS service.
    let login = "/cas/login?service=https://portal.example.edu/";
    assert!(
        browser
            .log_in(fixture.router(0), login)
            .await
            .ticket()
            .is_some()
    );
    for extra in [&[][..], &[("prompt", "none")], &[("max_age", "10000")]] {
        let response = browser
            .get(fixture.router(0), &authorize_url(NOTES, extra))
            .await;
        let params = redirect_params(&response, NOTES);
        let tokens = expect_success(&fixture.redeem(0, NOTES, &params["code"], &[]).await);
        assert_eq!(fixture.verify_id_token(0, &tokens).await["sub"], "casuser");
    }
}

#[tokio::test]
async fn prompt_none_without_session_returns_login_required() {
    let fixture = OidcFixture::start(1).await;
    let path = authorize_url(NOTES, &[("prompt", "none")]);
    let response = fixture.authorize(&mut Browser::new(), &path).await;
    let params = redirect_params(&response, NOTES);
    assert_eq!(params["error"], "login_required");
    assert_eq!((&*params["state"], &*params["iss"]), ("a b&c", ISSUER));
    assert!(!params.contains_key("code"));
}

#[tokio::test]
async fn client_can_force_reauthentication() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    let mut last = 0;
    for extra in [&[][..], &[("prompt", "login")], &[("max_age", "0")]] {
        let params = fixture.log_in(&mut browser, NOTES, extra).await;
        let tokens = expect_success(&fixture.redeem(0, NOTES, &params["code"], &[]).await);
        let auth_time = &fixture.verify_id_token(0, &tokens).await["auth_time"];
        let auth_time = auth_time.as_u64().unwrap();
        assert!(auth_time > last, "{extra:?}");
        last = auth_time;
        fixture.wait_for_next_second().await;
    }
    let too_old = [("prompt", "none"), ("max_age", "0")];
    let response = fixture
        .authorize(&mut browser, &authorize_url(NOTES, &too_old))
        .await;
    assert_eq!(redirect_params(&response, NOTES)["error"], "login_required");
}

#[tokio::test]
async fn removing_renew_from_url_does_not_skip_reauthentication() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    let path = authorize_url(NOTES, &[("prompt", "login")]);
    let response = browser.get(fixture.router(0), &path).await;
    let login = response.header("location").replace("&renew=true", "");
    assert_ne!(login, response.header("location"));
    let page = browser.get(fixture.router(0), &login).await;
    assert!(page.body.contains("name=\"password\""), "{page:?}");
}

#[tokio::test]
async fn post_request_and_form_post_response_are_supported() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    let fields = [
        ("client_id", NOTES.client_id),
        ("redirect_uri", NOTES.redirect_uri),
        ("response_type", "code"),
        ("response_mode", "form_post"),
        ("scope", "openid"),
        ("state", "back"),
    ];
    // The browser omits the cookie from a cross-site POST.
    let response = fixture
        .post(0, &mut Browser::new(), AUTHORIZE, &fields)
        .await;
    let page = browser
        .get(fixture.router(0), response.header("location"))
        .await;
    assert_eq!(page.status, 200, "{page:?}");
    let unescaped = page.body.replace("&#x2f;", "/").replace("&#x3d;", "=");
    assert!(
        unescaped.contains(&format!("action=\"{}\"", NOTES.redirect_uri)),
        "{unescaped}"
    );
    assert_eq!(hidden_field(&page, "<form", "state"), "back");
    let code = hidden_field(&page, "<form", "code");
    expect_success(&fixture.redeem(0, NOTES, code, &[]).await);
}

#[tokio::test]
async fn cors_is_allowed_except_at_authorization_endpoint() {
    let fixture = OidcFixture::start(1).await;
    let mut user_agent = Browser::new()
        .with_header("origin", "https://app.example.org")
        .with_header("access-control-request-method", "POST")
        .with_header("access-control-request-headers", "authorization");
    for path in [TOKEN_ENDPOINT, USERINFO] {
        let response = user_agent.send(fixture.router(0), Method::OPTIONS, path, Body::empty());
        let response = response.await;
        assert!(response.status.is_success(), "{response:?}");
        assert_eq!(response.header("access-control-allow-origin"), "*");
        assert_eq!(response.header("access-control-allow-credentials"), "");
        let allowed = response.header("access-control-allow-headers");
        assert!(allowed.contains("authorization"), "{allowed}");
    }
    // Error responses have CORS headers too.
    let response = user_agent
        .post(fixture.router(0), TOKEN_ENDPOINT, &[])
        .await;
    assert!(response.status.is_client_error());
    assert_eq!(response.header("access-control-allow-origin"), "*");
    let response = user_agent.send(fixture.router(0), Method::OPTIONS, AUTHORIZE, Body::empty());
    let preflight = response.await;
    assert!(!preflight.status.is_success(), "{preflight:?}");
    let response = user_agent
        .get(fixture.router(0), &authorize_url(NOTES, &[]))
        .await;
    for response in [preflight, response] {
        assert_eq!(
            response.header("access-control-allow-origin"),
            "",
            "{response:?}"
        );
    }
}
