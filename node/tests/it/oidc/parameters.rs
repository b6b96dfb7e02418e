//! What applications may add to a request for a sign-in, and what they may leave out.

use castor_services::contexts::{MULTI_FACTOR, PASSWORD_PROTECTED};
use serde_json::{Map, Value, json};

use super::application::{
    AUTHORIZE, CASUSER, ISSUER, JANE, NOTES, Stage, carried, definitions, granted, request,
};
use crate::factors::{give_app, with_code, with_password};
use crate::util::application::Application;
use crate::util::sites::browser;
use crate::util::{Answer, Browser, Options};

impl Stage {
    /// The `id_token` for the code that the browser brings back.
    async fn told_by(&self, answer: &Answer) -> Map<String, Value> {
        let code = &carried(answer, NOTES)["code"];
        let tokens = granted(&self.redeem(0, NOTES, code, &[]).await);
        self.verified(0, &tokens).await
    }
}

#[tokio::test]
async fn what_is_optional_or_unknown_changes_nothing() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    let first = stage.tokens_of((&mut browser, CASUSER), NOTES, &[]).await;
    let first = stage.verified(0, &first).await;
    stage.next_second().await;
    let usual = request(NOTES, &[]);
    let reversed: Vec<_> = usual.split_once('?').unwrap().1.rsplit('&').collect();
    let reversed = format!("{AUTHORIZE}?{}", reversed.join("&"));
    let others = [
        ("nonce", ""),
        ("state", ""),
        ("scope", "email openid"),
        ("display", "page"),
        ("display", "popup"),
        ("extra", "foobar"),
        ("prompt", "none"),
        ("max_age", "10000"),
        ("login_hint", "casuser"),
        ("ui_locales", "se"),
        ("claims_locales", "se"),
        ("acr_values", "1 2"),
    ];
    let others = others.map(|more| request(NOTES, &[more]));
    for path in others.into_iter().chain([reversed]) {
        let answer = stage.ask(&mut browser, &path).await;
        let has_state = carried(&answer, NOTES).contains_key("state");
        assert_eq!(has_state, path.contains("state="), "{path}");
        let told = stage.told_by(&answer).await;
        for same in ["sub", "auth_time", "sid", "acr", "email"] {
            assert_eq!(told[same], first[same], "{same}: {path}");
        }
        assert_eq!(
            told.contains_key("nonce"),
            path.contains("nonce="),
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_password_that_is_older_than_max_age_is_asked_for_again() {
    let stage = Stage::start(1).await;
    let mut browser = Browser::new();
    let first = stage.tokens_of((&mut browser, CASUSER), NOTES, &[]).await;
    stage.next_second().await;
    stage.next_second().await;
    let more = [("max_age", "1")];
    let second = stage.tokens_of((&mut browser, CASUSER), NOTES, &more).await;
    let first = stage.verified(0, &first).await["auth_time"].as_u64();
    assert!(stage.verified(0, &second).await["auth_time"].as_u64() > first);
}

#[tokio::test]
async fn the_application_hears_what_is_not_supported_and_nothing_is_fetched() {
    let stage = Stage::start(1).await;
    let listener = Application::start().await;
    let mut browser = Browser::new();
    browser.sign_in(stage.router(0), "/cas/login").await;
    let (unsigned, url) = ("eyJhbGciOiJub25lIn0.e30.", listener.url("/request"));
    for (more, error) in [
        (("response_type", ""), "invalid_request"),
        (("response_type", "id_token"), "unsupported_response_type"),
        (("request", unsigned), "request_not_supported"),
        (("request_uri", &url), "request_uri_not_supported"),
    ] {
        let answer = stage.ask(&mut browser, &request(NOTES, &[more])).await;
        let back = carried(&answer, NOTES);
        assert_eq!(back["error"], error);
        assert_eq!((&*back["state"], &*back["iss"]), ("a b&c", ISSUER));
        assert!(!back.contains_key("code"));
    }
    assert_eq!(listener.requests(), [""; 0]);
}

#[tokio::test]
async fn an_application_can_wish_for_a_second_factor_or_demand_it() {
    let options = Options {
        services: definitions(),
        documents: true,
        ..Options::default()
    };
    let stage = Stage::with(1, options).await;
    let node = &stage.cluster.nodes[0];
    let either = format!("{MULTI_FACTOR} {PASSWORD_PROTECTED}");
    let wish = request(NOTES, &[("acr_values", &either)]);
    let demand = |class: &str| {
        let claims = json!({ "id_token": { "acr": { "essential": true, "value": class } } });
        request(NOTES, &[("claims", &claims.to_string())])
    };

    let mut without = browser();
    let (answer, _) = with_password(&mut without, node, &wish, JANE).await;
    assert_eq!(stage.told_by(&answer).await["acr"], PASSWORD_PROTECTED);
    let answer = stage.ask(&mut without, &demand(MULTI_FACTOR)).await;
    assert!(!answer.header("location").contains("code="), "{answer:?}");
    let answer = stage.ask(&mut without, &demand("urn:example:gold")).await;
    let error = &carried(&answer, NOTES)["error"];
    assert_eq!(error, "unmet_authentication_requirements");

    let mut phone = give_app(node, CASUSER.0, "Phone").await;
    let mut with = browser();
    let (page, login) = with_password(&mut with, node, &wish, CASUSER).await;
    let answer = with_code(&mut with, node, (&page, &login), &phone.code()).await;
    let again = stage.ask(&mut with, &demand(MULTI_FACTOR)).await;
    for answer in [answer, again] {
        let told = stage.told_by(&answer).await;
        assert_eq!(told["acr"], MULTI_FACTOR);
        assert_eq!(told["amr"], json!(["pwd", "mfa"]));
    }
}
