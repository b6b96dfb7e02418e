//! Tests what the admin API reports about the provider and its clients.

use serde_json::{Value, json};

use super::fixture::{NOTES, OidcFixture, WIKI, authorize_url};
use crate::util::Browser;
use crate::util::operators::AdminCaller;

async fn admin_get(fixture: &OidcFixture, path: &str) -> (u16, Value) {
    let operators = &fixture.cluster.nodes[0].operators;
    let path = format!("/admin/v1/{path}");
    let (code, text) = operators
        .request(AdminCaller::Socket, "GET", &path, "")
        .await;
    (code, serde_json::from_str(&text).unwrap())
}

#[tokio::test]
async fn admin_api_matches_discovery_document() {
    let fixture = OidcFixture::start(1).await;
    let path = "/cas/oidc/.well-known/openid-configuration";
    let discovery = Browser::new().get(fixture.router(0), path).await.body;
    let discovery: Value = serde_json::from_str(&discovery).unwrap();
    let (_, provider) = admin_get(&fixture, "oidc/provider").await;
    let addresses = provider["addresses"].as_object().unwrap();
    assert_eq!(addresses.len(), 6);
    for (name, address) in addresses {
        assert_eq!(discovery[name], *address, "{name}");
    }

    let (_, notes) = admin_get(&fixture, "oidc/client?id=notes").await;
    assert_eq!(notes["redirect_uris"], json!([NOTES.redirect_uri]));
    assert_eq!(
        notes["client_secret"],
        Value::Null,
        "a secret from a definition file is not returned"
    );
    let (code, response) = admin_get(&fixture, "oidc/client?id=note").await;
    assert_eq!(code, 404);
    let message = response["error"].as_str().unwrap();
    assert!(
        message.contains("notes") && message.contains("wiki"),
        "{message}"
    );
}

#[tokio::test]
async fn refusal_shows_registered_values() {
    let fixture = OidcFixture::start(1).await;
    let other = [("redirect_uri", "https://notes.example.edu/other")];
    let pattern = [("redirect_uri", "https://wiki.example.edu/other")];
    for path in [
        authorize_url(NOTES, &other),
        authorize_url(WIKI, &pattern),
        authorize_url(NOTES, &[("client_id", "nobody")]),
    ] {
        Browser::new().get(fixture.router(0), &path).await;
    }
    let wrong = [("client_secret", "x")];
    fixture.redeem(0, NOTES, "any", &wrong).await;
    fixture.cluster.audit_events(0);
    for (query, message, registered) in [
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
        let (_, result) = admin_get(&fixture, &format!("refusals?application={query}")).await;
        let refusal = &result["refusals"][0];
        assert!(
            refusal["says"].as_str().unwrap().contains(message),
            "{result}"
        );
        assert_eq!(refusal["registered"], registered, "{result}");
    }
}

#[tokio::test]
async fn claims_without_source_attribute_are_reported() {
    let fixture = OidcFixture::start(1).await;
    let (_, result) = admin_get(
        &fixture,
        "oidc/claims?names=groups,gruops,MAIL,email,address,picture",
    )
    .await;
    assert_eq!(result["missing"], json!(["gruops", "picture"]), "{result}");
    assert!(
        result["attributes"]
            .as_array()
            .unwrap()
            .contains(&json!("mail"))
    );
}
