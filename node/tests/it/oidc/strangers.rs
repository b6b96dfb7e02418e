//! What strangers and curious programs do not get.

use axum::http::StatusCode;
use tracing_subscriber::filter::LevelFilter;

use super::application::{
    AUTHORIZE, NOTES, PHONE, PKCE, Stage, TOKEN, USERINFO, VERIFIER, WIKI, definitions, granted,
    refused, request, text,
};
use crate::util::log::Log;
use crate::util::{Answer, Browser, Callback, Options};

/// An application that speaks CAS, and gets proxy-granting tickets.
const PROXY: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 920,
    "name": "Proxy", "serviceId": "^https://proxy\\.example\\.edu/.*", "evaluationOrder": -1,
    "proxyPolicy": {
      "@class": "org.apereo.cas.services.RegexMatchingRegisteredServiceProxyPolicy",
      "pattern": "^https://localhost(:\\d+)?/pgt.*$"}}"#;

/// Asserts that this is a page of Castor which leads nowhere.
#[track_caller]
fn leads_nowhere(answer: &Answer, what: &str) {
    assert!(answer.status.is_client_error(), "{what}: {answer:?}");
    assert_eq!(answer.header("location"), "", "{what}");
    assert!(answer.refuses_frames(), "{what}");
    assert!(answer.header("content-type").starts_with("text/html"));
    for leading in ["<form", "<script", "http-equiv", "evil"] {
        assert!(!answer.body.contains(leading), "{what}: {answer:?}");
    }
}

#[tokio::test]
async fn nothing_goes_to_an_address_that_is_not_registered() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    browser.sign_in(stage.router(0), "/cas/login").await;
    for app in [NOTES, WIKI] {
        let host = format!("{}.example.edu", app.client_id);
        let path = app.redirect_uri.split_once(&host).unwrap().1;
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
            // Errors go nowhere, either.
            for more in [
                ("prompt", ""),
                ("prompt", "none"),
                ("response_type", "token"),
            ] {
                let path = request(app, &[("redirect_uri", &uri), more]);
                leads_nowhere(&browser.get(stage.router(0), &path).await, &uri);
            }
        }
    }
    let longer = format!("{}?x=1", NOTES.redirect_uri);
    let other_case = "https://notes.example.edu/CB";
    for (what, path) in [
        ("case", request(NOTES, &[("redirect_uri", other_case)])),
        ("query", request(NOTES, &[("redirect_uri", &longer)])),
        ("no address", request(NOTES, &[("redirect_uri", "")])),
        ("unknown client", request(NOTES, &[("client_id", "nobody")])),
        ("another client", request(NOTES, &[("client_id", "wiki")])),
        (
            "two addresses",
            format!("{}&redirect_uri=https://evil.example/", request(NOTES, &[])),
        ),
    ] {
        leads_nowhere(&browser.get(stage.router(0), &path).await, what);
    }
    let fields = [
        ("client_id", NOTES.client_id),
        ("redirect_uri", "https://evil.example/cb"),
        ("response_type", "code"),
    ];
    let answer = stage.post(0, &mut browser, AUTHORIZE, &fields).await;
    leads_nowhere(&answer, "form");
}

#[tokio::test]
async fn one_kind_of_ticket_does_not_pass_for_another() {
    let mut services = definitions();
    services.push(PROXY);
    let options = Options {
        services,
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;
    let mut browser = Browser::new();
    let back = stage.sign_in(&mut browser, NOTES, &[]).await;
    let (code, router) = (&back["code"], stage.router(0));
    let validate = async |service: &str, ticket: &str| {
        let path = format!("/cas/serviceValidate?service={service}&ticket={ticket}");
        Browser::new().get(router, &path).await.body
    };
    let says = validate(NOTES.redirect_uri, code).await;
    assert!(says.contains("authenticationFailure"), "{says}");
    let tokens = granted(&stage.redeem(0, NOTES, code, &[]).await);
    let access = text(&tokens, "access_token");
    for other in ["id_token", "refresh_token"] {
        let answer = stage.userinfo(0, text(&tokens, other)).await;
        refused(&answer, 401, "invalid_token");
    }
    refused(&stage.userinfo(0, code).await, 401, "invalid_token");
    for other in [access, text(&tokens, "id_token"), code] {
        let answer = stage.renew(0, NOTES, other, &[]).await;
        refused(&answer, 400, "invalid_grant");
    }

    let portal = "https://proxy.example.edu/";
    let login = format!("/cas/login?service={portal}");
    let ticket = browser.get(router, &login).await.ticket().unwrap();
    for other in [&*ticket, access, text(&tokens, "refresh_token")] {
        let answer = stage.redeem(0, NOTES, other, &[]).await;
        refused(&answer, 400, "invalid_grant");
    }
    let callback = Callback::start("200 OK").await;
    callback.is_trusted_by(&stage.cluster);
    let proxying = format!("{ticket}&pgtUrl=https://localhost:{}/pgt", callback.port);
    let says = validate(portal, &proxying).await;
    assert!(says.contains("authenticationSuccess"), "{says}");
    let pgt = callback.parameter("pgtId");
    let answer = stage.renew(0, NOTES, &pgt, &[]).await;
    refused(&answer, 400, "invalid_grant");
    assert_eq!(stage.userinfo(0, access).await.status, StatusCode::OK);
}

#[tokio::test]
async fn log_and_audit_have_no_secrets() {
    let stage = Stage::start(1).await;
    let log = Log::default();
    let _logging = log.begin(LevelFilter::TRACE);
    let code = stage.code(PHONE, &PKCE).await;
    let shown = [("code_verifier", VERIFIER)];
    let phone = granted(&stage.redeem(0, PHONE, &code, &shown).await);
    let mut secrets = vec![VERIFIER.to_owned(), NOTES.secret.to_owned(), code.clone()];
    refused(
        &stage.redeem(0, PHONE, &code, &shown).await,
        400,
        "invalid_grant",
    );
    let code = stage.code(NOTES, &[]).await;
    let wrong = [("client_secret", "AlmostRight4711")];
    refused(
        &stage.redeem(0, NOTES, &code, &wrong).await,
        401,
        "invalid_client",
    );
    let first = granted(&stage.redeem(0, NOTES, &code, &[]).await);
    let token = text(&first, "refresh_token");
    refused(
        &stage.renew(0, WIKI, token, &[]).await,
        400,
        "invalid_grant",
    );
    let second = granted(&stage.renew(0, NOTES, token, &[]).await);
    secrets.extend(["AlmostRight4711".to_owned(), code]);
    for tokens in [&phone, &first, &second] {
        let names = ["access_token", "refresh_token", "id_token"];
        secrets.extend(names.map(|name| text(tokens, name).to_owned()));
    }
    // Some have them in the address.
    let [access, hint] = ["access_token", "id_token"].map(|name| text(&second, name));
    granted(&stage.userinfo(0, access).await);
    for path in [
        format!("{USERINFO}?access_token={access}"),
        format!("{TOKEN}?client_id=notes&client_secret={}", NOTES.secret),
        request(NOTES, &[("id_token_hint", hint)]),
        format!("/cas/oidc/oidcLogout?id_token_hint={hint}"),
    ] {
        Browser::new().get(stage.router(0), &path).await;
    }
    assert!(!log.answered().is_empty());
    let events = stage.cluster.audit(0);
    let all: Vec<String> = events.iter().map(ToString::to_string).collect();
    let all = all.join("\n") + &log.text();
    for told in [
        "tokens for phone",
        "tokens for notes",
        "the secret is wrong",
    ] {
        assert!(all.contains(told), "{told}: {all}");
    }
    for secret in secrets {
        // A part of it would be too much, too.
        let middle = secret.get(20..60).unwrap_or(&secret);
        assert!(!all.contains(middle), "{middle}: {all}");
    }
}
