//! What operators learn about the provider and its applications.

use serde_json::{Value, json};

use super::application::{NOTES, Stage, WIKI, request};
use crate::util::Browser;
use crate::util::operators::Who;

async fn ask(stage: &Stage, path: &str) -> (u16, Value) {
    let operators = &stage.cluster.nodes[0].operators;
    let path = format!("/admin/v1/{path}");
    let (code, text) = operators.ask_at(Who::Socket, "GET", &path, "").await;
    (code, serde_json::from_str(&text).unwrap())
}

#[tokio::test]
async fn operators_and_applications_read_the_same_addresses() {
    let stage = Stage::start(1).await;
    let path = "/cas/oidc/.well-known/openid-configuration";
    let discovery = Browser::new().get(stage.router(0), path).await.body;
    let discovery: Value = serde_json::from_str(&discovery).unwrap();
    let (_, provider) = ask(&stage, "oidc/provider").await;
    let addresses = provider["addresses"].as_object().unwrap();
    assert_eq!(addresses.len(), 6);
    for (name, address) in addresses {
        assert_eq!(discovery[name], *address, "{name}");
    }

    let (_, notes) = ask(&stage, "oidc/client?id=notes").await;
    assert_eq!(notes["redirect_uris"], json!([NOTES.redirect_uri]));
    assert_eq!(notes["client_secret"], Value::Null, "only the file has it");
    let (code, answer) = ask(&stage, "oidc/client?id=note").await;
    assert_eq!(code, 404);
    let says = answer["error"].as_str().unwrap();
    assert!(says.contains("notes") && says.contains("wiki"), "{says}");
}

#[tokio::test]
async fn a_refusal_says_what_the_application_should_have_sent() {
    let stage = Stage::start(1).await;
    let other = [("redirect_uri", "https://notes.example.edu/other")];
    let pattern = [("redirect_uri", "https://wiki.example.edu/other")];
    for path in [
        request(NOTES, &other),
        request(WIKI, &pattern),
        request(NOTES, &[("client_id", "nobody")]),
    ] {
        Browser::new().get(stage.router(0), &path).await;
    }
    let wrong = [("client_secret", "x")];
    stage.redeem(0, NOTES, "any", &wrong).await;
    stage.cluster.audit(0);
    for (asked, says, registered) in [
        (
            other[0].1,
            "sends a redirect URI",
            json!([NOTES.redirect_uri]),
        ),
        (
            pattern[0].1,
            "sends a redirect URI",
            json!(["^https://wiki\\.example\\.edu/cb/.*"]),
        ),
        ("nobody", "castor oidc add", Value::Null),
        ("notes&limit=1", "castor oidc show notes", Value::Null),
    ] {
        let (_, found) = ask(&stage, &format!("refusals?application={asked}")).await;
        let refusal = &found["refusals"][0];
        assert!(refusal["says"].as_str().unwrap().contains(says), "{found}");
        assert_eq!(refusal["registered"], registered, "{found}");
    }
}

#[tokio::test]
async fn claims_that_nobody_has_are_found() {
    let stage = Stage::start(1).await;
    let (_, found) = ask(
        &stage,
        "oidc/claims?names=groups,gruops,MAIL,email,address,picture",
    )
    .await;
    assert_eq!(found["missing"], json!(["gruops", "picture"]), "{found}");
    assert!(
        found["attributes"]
            .as_array()
            .unwrap()
            .contains(&json!("mail"))
    );
}
