//! Tests the rotation of SAML signing keys.

use serde_json::{Value, json};

use super::fixture::{sp_key, stored_idp_key, stored_sp_key};
use crate::util::operators::{AdminCaller, AdminRouters};
use crate::util::{ClusterOptions, TestCluster};

const KEYS: &str = "/admin/v1/saml/keys";

async fn post_keys(operators: &AdminRouters, path: &str, body: Value) -> (u16, Value) {
    let path = format!("{KEYS}{path}");
    let (status, text) = operators
        .request(AdminCaller::Socket, "POST", &path, &body.to_string())
        .await;
    (status, serde_json::from_str(&text).unwrap_or_default())
}

/// Returns the id and state of each key.
async fn list_keys(operators: &AdminRouters) -> Vec<(String, String)> {
    let path = "/admin/v1/saml";
    let (_, text) = operators
        .request(AdminCaller::Socket, "GET", path, "")
        .await;
    let report: Value = serde_json::from_str(&text).unwrap();
    let text = |key: &Value, name: &str| key[name].as_str().unwrap().to_owned();
    let keys = report["keys"].as_array().unwrap().iter();
    keys.map(|key| (text(key, "id"), text(key, "state")))
        .collect()
}

#[tokio::test]
async fn key_cannot_be_retired_while_active_or_referenced() {
    let pinned = sp_key().certificate().key_sha1();
    let definition = format!(
        r#"{{"@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 90, "name": "Wiki",
        "serviceId": "https://wiki.example.edu/saml", "metadataLocation": "/nowhere.xml",
        "signingCredentialFingerprint": "{pinned}"}}"#
    );
    let options = ClusterOptions {
        services: vec![definition.leak()],
        ..ClusterOptions::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let operators = &cluster.nodes[0].operators;
    let add = async |key: castor_cluster::documents::saml_key::StoredSamlKey| {
        let new = json!({"certificate": key.certificate, "private_key": key.private_key});
        let (status, response) = post_keys(operators, "", new).await;
        assert_eq!(status, 200, "{response}");
        response["keys"][0].as_str().unwrap().to_owned()
    };
    let (first, second) = (add(stored_sp_key()).await, add(stored_idp_key()).await);
    let states = async || {
        let keys = list_keys(operators).await;
        let state_of = |id: &str| {
            let found = keys.iter().find(|(other, _)| other == id);
            found.map(|(_, state)| state.clone()).unwrap_or_default()
        };
        [state_of(&first), state_of(&second)]
    };
    assert_eq!(states().await, ["active", "published"]);
    let id = |id: &str| json!({ "id": id });
    let (status, _) = post_keys(operators, "/retire", id(&first)).await;
    assert_eq!(status, 409, "the active key cannot be retired");
    assert_eq!(post_keys(operators, "/activate", id("x")).await.0, 404);
    assert_eq!(post_keys(operators, "/activate", id(&second)).await.0, 200);
    assert_eq!(states().await, ["published", "active"]);
    let (status, response) = post_keys(operators, "/retire", id(&first)).await;
    assert_eq!(
        status, 409,
        "a key that a definition refers to cannot be retired"
    );
    assert!(response.to_string().contains("Wiki"), "{response}");
    assert_eq!(post_keys(operators, "/activate", id(&first)).await.0, 200);
    assert_eq!(post_keys(operators, "/retire", id(&second)).await.0, 200);
    assert_eq!(states().await, ["active", ""]);
}
