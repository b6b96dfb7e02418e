//! Tests TOTP codes and passkeys when only one of three voters is reachable.

use castor_sso::factors::CodeVerification;

use super::brute_force::{WRONG_CODE, clear_throttle, verify_code};
use super::{CASUSER, enroll_totp, passkeys, start_cluster, submit_code, submit_password};
use crate::util::THREE_VOTERS;
use crate::util::sites::browser;

const LOGIN: &str = "/cas/login";

#[tokio::test]
async fn code_needs_opt_in_works_once_and_is_audited() {
    let cluster = start_cluster(&[THREE_VOTERS, ("factors.demanded_of", "*")]).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    cluster.lose_quorum().await;
    assert_eq!(
        verify_code(node, &phone.next_code()).await,
        CodeVerification::Unavailable
    );

    // This node has voted on the undecided code, so the user needs the next one.
    let code = phone.next_code();
    node.reconfigure(|config| config.factors.accept_without_quorum = true);
    let mut user = browser();
    let (page, login) = submit_password(&mut user, node, LOGIN, CASUSER).await;
    let response = submit_code(&mut user, node, (&page, &login), &code).await;
    assert!(response.tgc().is_some(), "{response:?}");
    assert_ne!(verify_code(node, &code).await, CodeVerification::Valid);
    let is_audited = || {
        cluster
            .audit_actions(0)
            .contains(&"MFA_WITHOUT_QUORUM".into())
    };
    cluster.wait_until("the audit event", is_audited).await;
}

#[tokio::test]
async fn node_allows_ten_guesses_per_user() {
    let cluster = start_cluster(&[THREE_VOTERS]).await;
    let node = &cluster.nodes[0];
    let code = enroll_totp(node, "casuser", "Phone").await.next_code();
    node.reconfigure(|config| config.factors.accept_without_quorum = true);
    cluster.lose_quorum().await;
    for _ in 0..10 {
        assert_eq!(
            verify_code(node, WRONG_CODE).await,
            CodeVerification::Invalid
        );
        clear_throttle(node).await;
    }
    assert_eq!(
        verify_code(node, &code).await,
        CodeVerification::Unavailable
    );
}

#[tokio::test]
async fn passkey_needs_opt_in() {
    let (cluster, _) = passkeys::start_cluster_allowing(r#"["*"]"#, &[THREE_VOTERS]).await;
    let node = &cluster.nodes[0];
    let key = passkeys::register_passkey(node, CASUSER, 1).await;
    cluster.lose_quorum().await;
    let refused = passkeys::log_in_with_passkey(&mut browser(), node, LOGIN, &key).await;
    assert!(refused.tgc().is_none(), "{refused:?}");

    node.reconfigure(|config| config.factors.accept_without_quorum = true);
    let accepted = passkeys::log_in_with_passkey(&mut browser(), node, LOGIN, &key).await;
    assert!(accepted.tgc().is_some(), "{accepted:?}");
    let is_audited = || {
        cluster
            .audit_actions(0)
            .contains(&"MFA_WITHOUT_QUORUM".into())
    };
    cluster.wait_until("the audit event", is_audited).await;
}
