//! TOTP codes and passkeys on the last node of three.

use castor_sso::factors::Shown;

use super::guessing::{WRONG, end_pause, type_in};
use super::{CASUSER, cluster, give_app, passkeys, with_code, with_password};
use crate::util::sites::browser;

const LOGIN: &str = "/cas/login";

#[tokio::test]
async fn a_code_needs_the_setting_and_then_works_once_with_an_audit_event() {
    let cluster = cluster(&[("factors.demanded_of", "*")]).await;
    let node = &cluster.nodes[0];
    let code = give_app(node, "casuser", "Phone").await.code();
    node.lose_quorum().await;
    assert_eq!(type_in(node, &code).await, Shown::NotNow);

    node.reconfigure(|config| config.factors.accept_without_quorum = true);
    let mut user = browser();
    let (page, login) = with_password(&mut user, node, LOGIN, CASUSER).await;
    let answer = with_code(&mut user, node, (&page, &login), &code).await;
    assert!(answer.tgc().is_some(), "{answer:?}");
    assert_ne!(type_in(node, &code).await, Shown::Right);
    let is_audited = || cluster.actions(0).contains(&"MFA_WITHOUT_QUORUM".into());
    cluster.until("the audit event", is_audited).await;
}

#[tokio::test]
async fn a_node_allows_ten_guesses_for_each_user() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let code = give_app(node, "casuser", "Phone").await.code();
    node.reconfigure(|config| config.factors.accept_without_quorum = true);
    node.lose_quorum().await;
    for _ in 0..10 {
        assert_eq!(type_in(node, WRONG).await, Shown::Wrong);
        end_pause(node).await;
    }
    assert_eq!(type_in(node, &code).await, Shown::NotNow);
}

#[tokio::test]
async fn a_passkey_needs_the_setting() {
    let (cluster, _) = passkeys::cluster().await;
    let node = &cluster.nodes[0];
    let key = passkeys::make(node, CASUSER, 1).await;
    node.lose_quorum().await;
    let refused = passkeys::sign_in(&mut browser(), node, LOGIN, &key).await;
    assert!(refused.tgc().is_none(), "{refused:?}");

    node.reconfigure(|config| config.factors.accept_without_quorum = true);
    let accepted = passkeys::sign_in(&mut browser(), node, LOGIN, &key).await;
    assert!(accepted.tgc().is_some(), "{accepted:?}");
    let is_audited = || cluster.actions(0).contains(&"MFA_WITHOUT_QUORUM".into());
    cluster.until("the audit event", is_audited).await;
}
