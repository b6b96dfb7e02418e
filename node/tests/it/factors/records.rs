//! People with a security key: who sees it, and what its count tells.

use castor_factors::webauthn::Credential;
use castor_sso::factors::kinds::key::SecurityKey;
use castor_sso::factors::{Browser, Record};
use castor_user::UserName;
use serde_json::Value;

use super::{PROFESSOR, cluster, give_app, record};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use crate::util::sites::{browser, open_as};

/// Registers a key that has signed four times.
async fn give_key(node: &Node) -> Credential {
    let credential = Credential {
        id: "AAAA".to_owned(),
        public_key: Vec::new(),
        sign_count: 4,
        transports: Vec::new(),
        uv_initialized: false,
        backup_eligible: false,
        backup_state: false,
        aaguid: String::new(),
    };
    let key = SecurityKey {
        alone: false,
        used: None,
        name: "Blue key".to_owned(),
        since: 0,
        credential: credential.clone(),
    };
    let add = |record: &mut Record| {
        record.keys.push(key.clone());
        true
    };
    let factors = node.sso.factors.as_ref().unwrap();
    factors
        .change(&UserName::from_stored("casuser"), "casuser", add)
        .await
        .unwrap();
    credential
}

#[tokio::test]
async fn two_apps_never_have_the_same_name() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    for name in ["", "My phone", "", " ", "My phone"] {
        give_app(node, "casuser", name).await;
    }
    let apps = record(node, "casuser").apps.clone();
    let names: Vec<_> = apps.iter().map(|app| app.name.as_str()).collect();
    assert_eq!(names, ["App", "My phone", "App 2", "App 3", "My phone 2"]);
}

#[tokio::test]
async fn the_help_desk_sees_a_key() {
    let cluster = cluster(&[("console.admins", "professor")]).await;
    let node = &cluster.nodes[0];
    give_key(node).await;
    let operators = &node.operators;
    let path = "/admin/v1/factors";
    let (_, text) = operators.ask_at(Who::Socket, "GET", path, "").await;
    let listed: Value = serde_json::from_str(&text).unwrap();
    assert_eq!(listed["people"][0]["keys"][0]["name"], "Blue key", "{text}");
    let (mut admin, routers) = (browser(), [&node.router]);
    let page = open_as(&mut admin, &routers, "/cas/console/factors", PROFESSOR).await;
    assert!(page.body.contains("Blue key"), "{}", page.body);
}

#[tokio::test]
async fn the_count_of_a_key_is_stored_from_time_to_time_and_never_goes_back() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut shown = give_key(node).await;
    let factors = node.sso.factors.as_ref().unwrap();
    for (count, stored) in [(5, 4), (14, 14), (3, 14), (23, 14), (24, 24)] {
        shown.sign_count = count;
        factors.note_key(&record(node, "casuser"), &shown).await;
        let kept = &record(node, "casuser").keys[0].credential;
        assert_eq!(kept.sign_count, stored, "after {count}");
    }
}

#[tokio::test]
async fn a_new_password_ends_remembered_browsers() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    give_key(node).await;
    let known = Browser {
        digest: String::new(),
        name: String::new(),
        since: 0,
        until: u64::MAX,
        factor: "mfa-webauthn".to_owned(),
    };
    let remember = |record: &mut Record| {
        record.remember(known.clone(), 1);
        true
    };
    let factors = node.sso.factors.as_ref().unwrap();
    factors
        .change(&UserName::from_stored("casuser"), "casuser", remember)
        .await
        .unwrap();
    factors
        .forget_browsers(&UserName::from_stored("CASUSER"))
        .await;
    let after = record(node, "casuser");
    assert!(after.browsers.is_empty() && after.keys.len() == 1);
    assert_eq!(after.person.as_str(), "casuser");
}
