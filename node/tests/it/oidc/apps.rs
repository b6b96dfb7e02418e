//! What apps on phones and in browsers need.

use axum::http::Method;
use serde_json::json;

use super::application::{App, CASUSER, NOTES, Stage, carried, granted, refused, request};
use crate::util::Browser;
use crate::util::scene::between;

#[tokio::test]
async fn an_app_has_a_scheme_without_a_dot_or_any_port_on_loopback() {
    let stage = Stage::with_notes(
        json!({ "serviceId": "notes://callback|http://localhost/cb|http://127.0.0.1:80/cb" }),
    )
    .await;
    for redirect_uri in [
        "notes://callback",
        "http://localhost:51004/cb",
        "http://127.0.0.1:51004/cb",
    ] {
        stage
            .tokens_of(
                (&mut Browser::new(), CASUSER),
                App {
                    redirect_uri,
                    ..NOTES
                },
                &[],
            )
            .await;
    }
    let elsewhere = App {
        redirect_uri: "http://localhost.example.org:51004/cb",
        ..NOTES
    };
    assert!(
        stage
            .ask(&mut Browser::new(), &request(elsewhere, &[]))
            .await
            .status
            .is_client_error()
    );
}

#[tokio::test]
async fn the_code_comes_in_the_fragment() {
    let stage = Stage::with_notes(json!({})).await;
    let mut browser = Browser::new();
    stage.sign_in(&mut browser, NOTES, &[]).await;
    let answer = stage
        .ask(
            &mut browser,
            &request(NOTES, &[("response_mode", "fragment")]),
        )
        .await;
    let (address, fragment) = answer.header("location").split_once('#').unwrap();
    assert_eq!(address, NOTES.redirect_uri);
    let code = castor_web::form::only(fragment.as_bytes(), "code").unwrap();
    granted(&stage.redeem(0, NOTES, &code, &[]).await);
}

#[tokio::test]
async fn a_preflight_gets_the_headers_that_it_asks_for() {
    let stage = Stage::with_notes(json!({})).await;
    for path in [
        ".well-known/openid-configuration",
        "jwks",
        "token",
        "profile",
        "revoke",
    ] {
        let mut script = Browser::new().with(
            "access-control-request-headers",
            "x-client-sku, traceparent",
        );
        let answer = script
            .send(
                stage.router(0),
                Method::OPTIONS,
                &format!("/cas/oidc/{path}"),
                axum::body::Body::empty(),
            )
            .await;
        assert_eq!(
            answer.header("access-control-allow-headers"),
            "x-client-sku, traceparent",
            "{path}"
        );
    }
}

#[tokio::test]
async fn select_account_offers_the_session_and_another_account() {
    let stage = Stage::with_notes(json!({})).await;
    let (mut browser, choose) = (Browser::new(), [("prompt", "select_account")]);
    // Without a session, the login page is the choice.
    assert!(
        stage
            .sign_in(&mut browser, NOTES, &choose)
            .await
            .contains_key("code")
    );
    let page = stage.ask(&mut browser, &request(NOTES, &choose)).await;
    assert!(
        page.body.contains("casuser") && !page.body.contains("type=\"password\""),
        "{page:?}"
    );
    let other = crate::upstream::stage::link(&page, "Use another account");
    assert!(
        browser
            .get(stage.router(0), &other)
            .await
            .body
            .contains("type=\"password\"")
    );

    let page = stage.ask(&mut browser, &request(NOTES, &choose)).await;
    let action = between(&page.body, "<form method=\"post\" action=\"", "\"")
        .unwrap()
        .replace("&amp;", "&");
    let fields = [("execution", &*page.execution()), ("_eventId", "proceed")];
    let answer = stage
        .post(
            0,
            &mut browser,
            &format!("/cas/{}", action.trim_start_matches("/cas/")),
            &fields,
        )
        .await;
    assert!(carried(&answer, NOTES).contains_key("code"));
}

#[tokio::test]
async fn both_secrets_work_during_a_rotation() {
    let secrets = ["Old4711Secret", "New4712Secret"];
    let stage = Stage::with_notes(json!({ "clientSecret": null, "clientSecrets": secrets.map(|value| json!({ "value": value })) })).await;
    for secret in secrets {
        stage
            .tokens_of((&mut Browser::new(), CASUSER), App { secret, ..NOTES }, &[])
            .await;
    }
    let code = stage.code(NOTES, &[]).await;
    refused(
        &stage.redeem(0, NOTES, &code, &[]).await,
        401,
        "invalid_client",
    );
}
