//! Apps and security keys that people have used with another server.

use serde_json::{Value, json};

use super::{CASUSER, PUBLIC_URL, Phone, cluster, give_app, record, signed_in};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use castor_user::UserName;

const SECRET: &str = "JBSWY3DPEHPK3PXPJBSWY3DP";

async fn import(node: &Node, who: Who, trial: bool, people: &[&str]) -> (u16, Value) {
    let app = json!({ "name": "Old phone", "since": 1_000, "secret": SECRET });
    let people = people
        .iter()
        .map(|user| json!({ "user": user, "apps": [app] }));
    let body = json!({ "people": people.collect::<Vec<_>>(), "trial": trial });
    let path = "/admin/v1/factors/import";
    let operators = &node.operators;
    let (code, text) = operators.ask_at(who, "POST", path, &body.to_string()).await;
    (code, serde_json::from_str(&text).unwrap_or_default())
}

#[tokio::test]
async fn an_app_of_the_old_server_works_here() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    give_app(node, "professor", "Mine").await;
    let people = ["casuser", "professor"];
    let expected = json!({ "taken": 1, "known": ["professor"], "refused": [] });
    let tried = import(node, Who::Socket, true, &people).await;
    assert_eq!(tried, (200, expected.clone()));
    assert!(
        record(node, "casuser").apps.is_empty(),
        "a trial changes nothing"
    );
    assert_eq!(
        import(node, Who::Socket, false, &people).await,
        (200, expected)
    );
    assert_eq!(record(node, "professor").apps[0].name, "Mine");
    signed_in(node, CASUSER, Some(&mut Phone::new(SECRET))).await;
}

#[tokio::test]
async fn what_was_removed_does_not_come_back() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    import(node, Who::Socket, false, &["jane"]).await;
    let factors = node.sso.factors.as_ref().unwrap();
    factors
        .reset(&UserName::from_stored("jane"), "ada", (false, None))
        .await
        .unwrap();
    let (_, answer) = import(node, Who::Socket, false, &["jane"]).await;
    assert_eq!(answer["known"][0], "jane");
    assert!(record(node, "jane").apps.is_empty());
}

#[tokio::test]
async fn secrets_come_over_the_socket_only() {
    let cluster = cluster(&[]).await;
    assert_eq!(
        import(&cluster.nodes[0], Who::Token, false, &["jane"])
            .await
            .0,
        403
    );
}

#[tokio::test]
async fn people_whose_factors_cannot_be_taken_are_named_and_the_others_get_theirs() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let app = |secret: &str| json!({ "name": "Phone", "since": null, "secret": secret });
    let many = ('A'..='K').map(|last| app(&format!("JBSWY3DPEHPK3PXPJBSWY3D{last}")));
    let people = json!([
        { "user": "ann", "apps": many.collect::<Vec<_>>() },
        { "user": "bob", "apps": [app("A")] },
        { "user": "jane", "apps": [app(SECRET)] },
    ]);
    let body = json!({ "people": people, "trial": false }).to_string();
    let operators = &node.operators;
    let path = "/admin/v1/factors/import";
    let (code, text) = operators.ask_at(Who::Socket, "POST", path, &body).await;
    let answer: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((code, &answer["taken"]), (200, &json!(1)), "{text}");
    let refused = answer["refused"].as_array().unwrap();
    let says = |index: usize| refused[index].as_str().unwrap();
    assert!(
        refused.len() == 2 && says(0).starts_with("an app of ann: "),
        "{text}"
    );
    assert!(
        says(1).contains("bob") && says(1).contains("80 bits"),
        "{text}"
    );
    assert_eq!(record(node, "jane").apps.len(), 1);
    assert!(record(node, "ann").apps.is_empty());
}

#[tokio::test]
async fn security_keys_are_taken_only_for_their_own_host() {
    let cluster = cluster(&[PUBLIC_URL]).await;
    let node = &cluster.nodes[0];
    let exported = include_str!("../../../factors/testdata/apereo.json");
    let exported: Value = serde_json::from_str(exported).unwrap();
    let credential = &exported["credential"];
    let credential =
        json!({ "id": credential["credentialId"], "public_key": credential["publicKeyCose"] });
    let key = |handle: &str| json!({ "name": "Blue", "since": null, "handle": handle, "credential": credential });
    let import = async |host: &str| {
        let jane = json!({ "user": "jane", "apps": [], "keys": [key("0a")] });
        let body = json!({ "people": [jane], "trial": false, "key_host": host });
        let operators = &node.operators;
        let path = "/admin/v1/factors/import";
        operators
            .ask_at(Who::Socket, "POST", path, &body.to_string())
            .await
    };
    let (code, told) = import("cas.example.org").await;
    assert!(code == 400 && told.contains("factors.key_host"), "{told}");
    assert!(record(node, "jane").keys.is_empty());
    assert_eq!(import("sso.example.edu").await.0, 200);
    let jane = record(node, "jane");
    assert_eq!((&*jane.keys[0].name, &*jane.handle), ("Blue", "0a"));
}
