//! Tests the import of TOTP secrets and security keys from another server.

use serde_json::{Value, json};

use super::{
    CASUSER, PUBLIC_URL, TotpDevice, enroll_totp, mfa_record, open_account_page, start_cluster,
};
use crate::util::cluster::TestNode;
use crate::util::operators::AdminCaller;
use castor_user::UserName;

const SECRET: &str = "JBSWY3DPEHPK3PXPJBSWY3DP";

async fn import(
    node: &TestNode,
    caller: AdminCaller,
    dry_run: bool,
    users: &[&str],
) -> (u16, Value) {
    let totp = json!({ "name": "Old phone", "since": 1_000, "secret": SECRET });
    let users = users
        .iter()
        .map(|user| json!({ "user": user, "apps": [totp] }));
    let body = json!({ "people": users.collect::<Vec<_>>(), "trial": dry_run });
    let path = "/admin/v1/factors/import";
    let operators = &node.operators;
    let (status, text) = operators
        .request(caller, "POST", path, &body.to_string())
        .await;
    (status, serde_json::from_str(&text).unwrap_or_default())
}

#[tokio::test]
async fn imported_totp_secret_works() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    enroll_totp(node, "professor", "Mine").await;
    let users = ["casuser", "professor"];
    let expected = json!({ "taken": 1, "known": ["professor"], "refused": [] });
    let preview = import(node, AdminCaller::Socket, true, &users).await;
    assert_eq!(preview, (200, expected.clone()));
    assert!(
        mfa_record(node, "casuser").totp.is_empty(),
        "a dry run changes nothing"
    );
    assert_eq!(
        import(node, AdminCaller::Socket, false, &users).await,
        (200, expected)
    );
    assert_eq!(mfa_record(node, "professor").totp[0].name, "Mine");
    open_account_page(node, CASUSER, Some(&mut TotpDevice::new(SECRET))).await;
}

#[tokio::test]
async fn import_does_not_restore_reset_factors() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    import(node, AdminCaller::Socket, false, &["jane"]).await;
    let factors = &node.sso.factors;
    factors
        .reset(&UserName::from_stored("jane"), "ada", false, None)
        .await
        .unwrap();
    let (_, response) = import(node, AdminCaller::Socket, false, &["jane"]).await;
    assert_eq!(response["known"][0], "jane");
    assert!(mfa_record(node, "jane").totp.is_empty());
}

#[tokio::test]
async fn import_requires_admin_socket() {
    let cluster = start_cluster(&[]).await;
    assert_eq!(
        import(&cluster.nodes[0], AdminCaller::Token, false, &["jane"])
            .await
            .0,
        403
    );
}

#[tokio::test]
async fn invalid_entries_are_reported_and_others_imported() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let totp = |secret: &str| json!({ "name": "Phone", "since": null, "secret": secret });
    let too_many = ('A'..='K').map(|last| totp(&format!("JBSWY3DPEHPK3PXPJBSWY3D{last}")));
    let users = json!([
        { "user": "ann", "apps": too_many.collect::<Vec<_>>() },
        { "user": "bob", "apps": [totp("A")] },
        { "user": "jane", "apps": [totp(SECRET)] },
    ]);
    let body = json!({ "people": users, "trial": false }).to_string();
    let operators = &node.operators;
    let path = "/admin/v1/factors/import";
    let (status, text) = operators
        .request(AdminCaller::Socket, "POST", path, &body)
        .await;
    let response: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, &response["taken"]), (200, &json!(1)), "{text}");
    let refused = response["refused"].as_array().unwrap();
    let message = |index: usize| refused[index].as_str().unwrap();
    assert!(
        refused.len() == 2 && message(0).starts_with("an app of ann: "),
        "{text}"
    );
    assert!(
        message(1).contains("bob") && message(1).contains("80 bits"),
        "{text}"
    );
    assert_eq!(mfa_record(node, "jane").totp.len(), 1);
    assert!(mfa_record(node, "ann").totp.is_empty());
}

#[tokio::test]
async fn security_key_import_requires_matching_host() {
    let cluster = start_cluster(&[PUBLIC_URL]).await;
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
            .request(AdminCaller::Socket, "POST", path, &body.to_string())
            .await
    };
    let (status, message) = import("cas.example.org").await;
    assert!(
        status == 400 && message.contains("factors.key_host"),
        "{message}"
    );
    assert!(mfa_record(node, "jane").keys.is_empty());
    assert_eq!(import("sso.example.edu").await.0, 200);
    let jane = mfa_record(node, "jane");
    assert_eq!((&*jane.keys[0].name, &*jane.handle), ("Blue", "0a"));
}
