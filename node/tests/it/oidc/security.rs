//! Tests the defenses against open redirects, token confusion and secrets in logs.

use axum::http::StatusCode;
use tracing_subscriber::filter::LevelFilter;

use super::fixture::{
    AUTHORIZE, NOTES, OidcFixture, PHONE, PKCE, TOKEN_ENDPOINT, USERINFO, VERIFIER, WIKI,
    assert_oauth_error, authorize_url, client_definitions, expect_success, json_str,
};
use crate::util::log::CapturedLog;
use crate::util::{Browser, ClusterOptions, PgtCallback, TestResponse};

/// A CAS service that may obtain proxy-granting tickets.
const PROXY: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 920,
    "name": "Proxy", "serviceId": "^https://proxy\\.example\\.edu/.*", "evaluationOrder": -1,
    "proxyPolicy": {
      "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
      "pattern": "^https://localhost(:\\d+)?/pgt.*$"}}"#;

/// Asserts that `response` is an error page without a redirect, form or script.
#[track_caller]
fn assert_error_page(response: &TestResponse, label: &str) {
    assert!(response.status.is_client_error(), "{label}: {response:?}");
    assert_eq!(response.header("location"), "", "{label}");
    assert!(response.denies_framing(), "{label}");
    assert!(response.header("content-type").starts_with("text/html"));
    for forbidden in ["<form", "<script", "http-equiv", "evil"] {
        assert!(!response.body.contains(forbidden), "{label}: {response:?}");
    }
}

#[tokio::test]
async fn unregistered_redirect_uri_is_never_used() {
    let fixture = OidcFixture::start(1).await;
    let mut browser = Browser::new();
    browser.log_in(fixture.router(0), "/cas/login").await;
    for client in [NOTES, WIKI] {
        let host = format!("{}.example.edu", client.client_id);
        let path = client.redirect_uri.split_once(&host).unwrap().1;
        for uri in [
            "https://evil.example/cb".to_owned(),
            format!("https://{host}.evil.example{path}"),
            format!("https://{host}@evil.example{path}"),
            format!("https://evil.example\\@{host}{path}"),
            format!("https://{host}/cb/../x"),
            format!("https://{host}/cb/%2e%2e/x"),
            format!("https://{host}:8443{path}"),
            format!("https://{host}{path}#x"),
            format!("https://{host}\\{path}"),
            format!("http://{host}{path}"),
            format!("//{host}{path}"),
            "javascript:alert(1)".to_owned(),
        ] {
            // Error responses must not be redirected either.
            for extra in [
                ("prompt", ""),
                ("prompt", "none"),
                ("response_type", "token"),
            ] {
                let path = authorize_url(client, &[("redirect_uri", &uri), extra]);
                assert_error_page(&browser.get(fixture.router(0), &path).await, &uri);
            }
        }
    }
    let longer = format!("{}?x=1", NOTES.redirect_uri);
    let other_case = "https://notes.example.edu/CB";
    for (label, path) in [
        (
            "case",
            authorize_url(NOTES, &[("redirect_uri", other_case)]),
        ),
        ("query", authorize_url(NOTES, &[("redirect_uri", &longer)])),
        (
            "no redirect URI",
            authorize_url(NOTES, &[("redirect_uri", "")]),
        ),
        (
            "unknown client",
            authorize_url(NOTES, &[("client_id", "nobody")]),
        ),
        (
            "another client",
            authorize_url(NOTES, &[("client_id", "wiki")]),
        ),
        (
            "two redirect URIs",
            format!(
                "{}&redirect_uri=https://evil.example/",
                authorize_url(NOTES, &[])
            ),
        ),
    ] {
        assert_error_page(&browser.get(fixture.router(0), &path).await, label);
    }
    let fields = [
        ("client_id", NOTES.client_id),
        ("redirect_uri", "https://evil.example/cb"),
        ("response_type", "code"),
    ];
    let response = fixture.post(0, &mut browser, AUTHORIZE, &fields).await;
    assert_error_page(&response, "form");
}

#[tokio::test]
async fn tokens_and_tickets_are_not_interchangeable() {
    let mut services = client_definitions();
    services.push(PROXY);
    let options = ClusterOptions {
        services,
        ..ClusterOptions::default()
    };
    let fixture = OidcFixture::start_with(1, options).await;
    let mut browser = Browser::new();
    let params = fixture.log_in(&mut browser, NOTES, &[]).await;
    let (code, router) = (&params["code"], fixture.router(0));
    let validate = async |service: &str, ticket: &str| {
        let path = format!("/cas/serviceValidate?service={service}&ticket={ticket}");
        Browser::new().get(router, &path).await.body
    };
    let body = validate(NOTES.redirect_uri, code).await;
    assert!(body.contains("authenticationFailure"), "{body}");
    let tokens = expect_success(&fixture.redeem(0, NOTES, code, &[]).await);
    let access = json_str(&tokens, "access_token");
    for other in ["id_token", "refresh_token"] {
        let response = fixture.userinfo(0, json_str(&tokens, other)).await;
        assert_oauth_error(&response, 401, "invalid_token");
    }
    assert_oauth_error(&fixture.userinfo(0, code).await, 401, "invalid_token");
    for other in [access, json_str(&tokens, "id_token"), code] {
        let response = fixture.refresh(0, NOTES, other, &[]).await;
        assert_oauth_error(&response, 400, "invalid_grant");
    }

    let proxy_service = "https://proxy.example.edu/";
    let login = format!("/cas/login?service={proxy_service}");
    let ticket = browser.get(router, &login).await.ticket().unwrap();
    for other in [&*ticket, access, json_str(&tokens, "refresh_token")] {
        let response = fixture.redeem(0, NOTES, other, &[]).await;
        assert_oauth_error(&response, 400, "invalid_grant");
    }
    let callback = PgtCallback::start("200 OK").await;
    callback.install_ca(&fixture.cluster);
    let proxying = format!("{ticket}&pgtUrl=https://localhost:{}/pgt", callback.port);
    let body = validate(proxy_service, &proxying).await;
    assert!(body.contains("authenticationSuccess"), "{body}");
    let pgt = callback.parameter("pgtId");
    let response = fixture.refresh(0, NOTES, &pgt, &[]).await;
    assert_oauth_error(&response, 400, "invalid_grant");
    assert_eq!(fixture.userinfo(0, access).await.status, StatusCode::OK);
}

#[tokio::test]
async fn log_and_audit_have_no_secrets() {
    let fixture = OidcFixture::start(1).await;
    let log = CapturedLog::default();
    let _logging = log.capture(LevelFilter::TRACE);
    let code = fixture.obtain_code(PHONE, &PKCE).await;
    let verifier = [("code_verifier", VERIFIER)];
    let phone = expect_success(&fixture.redeem(0, PHONE, &code, &verifier).await);
    let mut secrets = vec![VERIFIER.to_owned(), NOTES.secret.to_owned(), code.clone()];
    assert_oauth_error(
        &fixture.redeem(0, PHONE, &code, &verifier).await,
        400,
        "invalid_grant",
    );
    let code = fixture.obtain_code(NOTES, &[]).await;
    let wrong = [("client_secret", "AlmostRight4711")];
    assert_oauth_error(
        &fixture.redeem(0, NOTES, &code, &wrong).await,
        401,
        "invalid_client",
    );
    let first = expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
    let token = json_str(&first, "refresh_token");
    assert_oauth_error(
        &fixture.refresh(0, WIKI, token, &[]).await,
        400,
        "invalid_grant",
    );
    let second = expect_success(&fixture.refresh(0, NOTES, token, &[]).await);
    secrets.extend(["AlmostRight4711".to_owned(), code]);
    for tokens in [&phone, &first, &second] {
        let names = ["access_token", "refresh_token", "id_token"];
        secrets.extend(names.map(|name| json_str(tokens, name).to_owned()));
    }
    // Some clients put secrets in the URL.
    let [access, hint] = ["access_token", "id_token"].map(|name| json_str(&second, name));
    expect_success(&fixture.userinfo(0, access).await);
    for path in [
        format!("{USERINFO}?access_token={access}"),
        format!(
            "{TOKEN_ENDPOINT}?client_id=notes&client_secret={}",
            NOTES.secret
        ),
        authorize_url(NOTES, &[("id_token_hint", hint)]),
        format!("/cas/oidc/oidcLogout?id_token_hint={hint}"),
    ] {
        Browser::new().get(fixture.router(0), &path).await;
    }
    assert!(!log.request_lines().is_empty());
    let events = fixture.cluster.audit_events(0);
    let all: Vec<String> = events.iter().map(ToString::to_string).collect();
    let all = all.join("\n") + &log.text();
    for expected in [
        "tokens for phone",
        "tokens for notes",
        "the secret is wrong",
    ] {
        assert!(all.contains(expected), "{expected}: {all}");
    }
    for secret in secrets {
        // Even a part of a secret must not appear.
        let middle = secret.get(20..60).unwrap_or(&secret);
        assert!(!all.contains(middle), "{middle}: {all}");
    }
}
