//! Tests the features that native and browser-based apps need.

use axum::http::Method;
use serde_json::json;

use super::fixture::{
    CASUSER, NOTES, OidcFixture, TestClient, assert_oauth_error, authorize_url, expect_success,
    redirect_params,
};
use crate::util::Browser;
use crate::util::cas_fixture::between;

#[tokio::test]
async fn native_app_may_use_custom_scheme_or_any_loopback_port() {
    let fixture = OidcFixture::with_notes(
        json!({ "serviceId": "notes://callback|http://localhost/cb|http://127.0.0.1:80/cb" }),
    )
    .await;
    for redirect_uri in [
        "notes://callback",
        "http://localhost:51004/cb",
        "http://127.0.0.1:51004/cb",
    ] {
        fixture
            .obtain_tokens_as(
                (&mut Browser::new(), CASUSER),
                TestClient {
                    redirect_uri,
                    ..NOTES
                },
                &[],
            )
            .await;
    }
    let lookalike = TestClient {
        redirect_uri: "http://localhost.example.org:51004/cb",
        ..NOTES
    };
    assert!(
        fixture
            .authorize(&mut Browser::new(), &authorize_url(lookalike, &[]))
            .await
            .status
            .is_client_error()
    );
}

#[tokio::test]
async fn fragment_response_mode_is_supported() {
    let fixture = OidcFixture::with_notes(json!({})).await;
    let mut browser = Browser::new();
    fixture.log_in(&mut browser, NOTES, &[]).await;
    let response = fixture
        .authorize(
            &mut browser,
            &authorize_url(NOTES, &[("response_mode", "fragment")]),
        )
        .await;
    let (uri, fragment) = response.header("location").split_once('#').unwrap();
    assert_eq!(uri, NOTES.redirect_uri);
    let code = castor_web::form::find_single(fragment.as_bytes(), "code").unwrap();
    expect_success(&fixture.redeem(0, NOTES, &code, &[]).await);
}

#[tokio::test]
async fn preflight_allows_requested_headers() {
    let fixture = OidcFixture::with_notes(json!({})).await;
    for path in [
        ".well-known/openid-configuration",
        "jwks",
        "token",
        "profile",
        "revoke",
    ] {
        let mut script = Browser::new().with_header(
            "access-control-request-headers",
            "x-client-sku, traceparent",
        );
        let response = script
            .send(
                fixture.router(0),
                Method::OPTIONS,
                &format!("/cas/oidc/{path}"),
                axum::body::Body::empty(),
            )
            .await;
        assert_eq!(
            response.header("access-control-allow-headers"),
            "x-client-sku, traceparent",
            "{path}"
        );
    }
}

#[tokio::test]
async fn select_account_offers_current_and_other_account() {
    let fixture = OidcFixture::with_notes(json!({})).await;
    let (mut browser, select_account) = (Browser::new(), [("prompt", "select_account")]);
    // Without a session, only the login page is shown.
    assert!(
        fixture
            .log_in(&mut browser, NOTES, &select_account)
            .await
            .contains_key("code")
    );
    let page = fixture
        .authorize(&mut browser, &authorize_url(NOTES, &select_account))
        .await;
    assert!(
        page.body.contains("casuser") && !page.body.contains("type=\"password\""),
        "{page:?}"
    );
    let other = crate::upstream::fixture::find_link(&page, "Use another account");
    assert!(
        browser
            .get(fixture.router(0), &other)
            .await
            .body
            .contains("type=\"password\"")
    );

    let page = fixture
        .authorize(&mut browser, &authorize_url(NOTES, &select_account))
        .await;
    let action = between(&page.body, "<form method=\"post\" action=\"", "\"")
        .unwrap()
        .replace("&amp;", "&");
    let fields = [("execution", &*page.execution()), ("_eventId", "proceed")];
    let response = fixture
        .post(
            0,
            &mut browser,
            &format!("/cas/{}", action.trim_start_matches("/cas/")),
            &fields,
        )
        .await;
    assert!(redirect_params(&response, NOTES).contains_key("code"));
}

#[tokio::test]
async fn both_secrets_work_during_rotation() {
    let secrets = ["Old4711Secret", "New4712Secret"];
    let fixture = OidcFixture::with_notes(json!({ "clientSecret": null, "clientSecrets": secrets.map(|value| json!({ "value": value })) })).await;
    for secret in secrets {
        fixture
            .obtain_tokens_as(
                (&mut Browser::new(), CASUSER),
                TestClient { secret, ..NOTES },
                &[],
            )
            .await;
    }
    let code = fixture.obtain_code(NOTES, &[]).await;
    assert_oauth_error(
        &fixture.redeem(0, NOTES, &code, &[]).await,
        401,
        "invalid_client",
    );
}
