//! Tests brute-force protection for one-time codes. Failures are counted per user, across logins
//! and nodes.

use castor_authn::throttle::ThrottleFilter;
use castor_factors::recovery::RecoveryCode;
use castor_factors::totp::STEP_SECONDS;
use castor_factors::totp::TotpSecret;
use castor_proto::time::WallMs;
use castor_sso::factors::{CodePurpose, CodeVerification, MfaRecord};
use castor_user::UserName;
use serde_json::Value;

use super::{CASUSER, enroll_totp, mfa_record, start_cluster, submit_code, submit_password};
use crate::util::THREE_VOTERS;
use crate::util::cluster::TestNode;
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, hidden_field};

/// Too short to be a valid TOTP code.
pub(super) const WRONG_CODE: &str = "12345";

/// Verifies a code of `casuser` as part of a new login attempt.
pub(super) async fn verify_code(node: &TestNode, code: &str) -> CodeVerification {
    let factors = &node.sso.factors;
    let attempt = node.sso.rng.bytes::<16>().map(char::from);
    let attempt = String::from_iter(attempt);
    factors
        .verify_code(
            &mfa_record(node, "casuser"),
            code,
            &attempt,
            CodePurpose::Login,
        )
        .await
        .verification
}

pub(super) async fn clear_throttle(node: &TestNode) {
    let throttle = &node.sso.throttle;
    let counters = throttle.list_counters(&ThrottleFilter::default());
    throttle.clear(&counters).await.unwrap();
}

#[tokio::test]
async fn totp_is_disabled_after_100_consecutive_failures() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    let recovery = RecoveryCode::new(&[7; 10]);
    let factors = &node.sso.factors;
    let hash = recovery.hash(&factors.recovery_key(&UserName::from_stored("casuser")));
    let add = |record: &mut MfaRecord| {
        record.recovery = vec![hash.clone()];
        true
    };
    factors
        .update(&UserName::from_stored("casuser"), "casuser", add)
        .await
        .unwrap();
    for (failures, expected) in [
        (99, CodeVerification::Valid),
        (100, CodeVerification::LockedOut),
    ] {
        for number in 0..failures {
            assert_eq!(
                verify_code(node, WRONG_CODE).await,
                CodeVerification::Invalid,
                "{number}"
            );
            clear_throttle(node).await;
        }
        assert_eq!(
            verify_code(node, &phone.next_code()).await,
            expected,
            "{failures}"
        );
    }
    assert_eq!(
        verify_code(node, &recovery.text()).await,
        CodeVerification::Valid
    );
    assert!(!mfa_record(node, "casuser").is_locked_out());
    assert_eq!(
        verify_code(node, WRONG_CODE).await,
        CodeVerification::Invalid
    );
    // The stored failure counter is listed neither as a user nor as an unreadable record.
    let (listed, unreadable) = factors.list_records().unwrap();
    assert_eq!((listed.len(), unreadable), (1, 0));
}

#[tokio::test]
async fn login_is_aborted_after_five_wrong_codes() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let phone = enroll_totp(node, "casuser", "Phone").await;
    let current_step = node.tickets.wall_now().as_secs() / STEP_SECONDS;
    let stale_code = phone.secret.code(current_step - 7).to_string();
    let mut jane = browser();
    let (mut page, login) = submit_password(&mut jane, node, "/cas/account", CASUSER).await;
    for (code, message) in [
        (&*stale_code, "off by 4 minutes"),
        (WRONG_CODE, "This code is incorrect"),
        (WRONG_CODE, "This code is incorrect"),
        (WRONG_CODE, "This code is incorrect"),
        (WRONG_CODE, "id=\"password\""),
    ] {
        page = submit_code(&mut jane, node, (&page, &login), code).await;
        assert!(page.body.contains(message), "{}", page.body);
        // Wrong codes can be counted only if the attempt is stored as a ticket.
        let is_aborted = page.body.contains("id=\"password\"");
        assert!(is_aborted || hidden_field(&page, "<form", "attempt").starts_with("TST-"));
    }
}

#[tokio::test]
async fn codes_are_always_throttled_and_operator_can_clear() {
    let cluster = start_cluster(&[
        ("authn.throttle.enabled", "false"),
        ("authn.throttle.first_delay", "1m"),
    ])
    .await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    for _ in 0..5 {
        assert_eq!(
            verify_code(node, WRONG_CODE).await,
            CodeVerification::Invalid
        );
    }
    let code = phone.next_code();
    assert!(matches!(
        verify_code(node, &code).await,
        CodeVerification::Throttled(1..)
    ));
    // Throttled attempts do not abort the login.
    let mut jane = browser();
    let (mut page, login) = submit_password(&mut jane, node, "/cas/account", CASUSER).await;
    for _ in 0..6 {
        page = submit_code(&mut jane, node, (&page, &login), &code).await;
        assert!(page.status == 429 && page.body.contains("name=\"code\""));
    }
    let operators = &node.operators;
    let path = "/admin/v1/throttles?user=CasUser";
    let (_, text) = operators
        .request(AdminCaller::Socket, "GET", path, "")
        .await;
    let listed: Value = serde_json::from_str(&text).unwrap();
    let counter = &listed["throttles"][0];
    assert!(
        counter["by"] == "code" && counter["failures"] == 5 && counter["until"].is_string(),
        "{text}"
    );
    let path = "/admin/v1/throttles/clear";
    operators
        .request(AdminCaller::Socket, "POST", path, "user=casuser")
        .await;
    assert_eq!(verify_code(node, &code).await, CodeVerification::Valid);
}

#[tokio::test]
async fn without_quorum_records_are_read_only_and_codes_unverified() {
    let cluster = start_cluster(&[THREE_VOTERS]).await;
    cluster.lose_quorum().await;
    let node = &cluster.nodes[0];
    let factors = &node.sso.factors;
    assert!(
        factors
            .reset(&UserName::from_stored("casuser"), "professor", false, None)
            .await
            .is_err()
    );
    assert!(mfa_record(node, "casuser").enrollment_code.is_none());
    let mut record = mfa_record(node, "casuser");
    let secret = TotpSecret::new(&node.sso.rng.bytes());
    record
        .totp
        .push(factors.new_totp("Phone", WallMs::ZERO, &secret));
    assert_eq!(
        factors
            .verify_code(&record, WRONG_CODE, "1", CodePurpose::Login)
            .await
            .verification,
        CodeVerification::Unavailable
    );
}

#[tokio::test]
async fn lockout_in_password_reset_blocks_no_login() {
    let cluster = start_cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    let factors = &node.sso.factors;
    let verify_for_reset = async |code: &str| {
        node.sso.throttle.reset_code_failures("casuser").await;
        factors
            .verify_code(
                &mfa_record(node, "casuser"),
                code,
                "reset",
                CodePurpose::PasswordReset,
            )
            .await
            .verification
    };
    for _ in 0..100 {
        assert_eq!(
            verify_for_reset(WRONG_CODE).await,
            CodeVerification::Invalid
        );
    }
    let code = phone.next_code();
    assert_eq!(verify_for_reset(&code).await, CodeVerification::LockedOut);
    assert_eq!(verify_code(node, &code).await, CodeVerification::Valid);
    assert_eq!(
        verify_for_reset(&phone.next_code()).await,
        CodeVerification::Valid
    );
}
