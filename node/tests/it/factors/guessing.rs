//! Wrong codes: each counts for the person, at whichever sign-in and node it was typed.

use castor_authn::throttle::Which;
use castor_factors::recovery::Code;
use castor_factors::totp::STEP_SECONDS;
use castor_factors::totp::Secret;
use castor_sso::factors::{Record, Shown};
use castor_user::UserName;
use serde_json::Value;

use super::{CASUSER, cluster, give_app, record, with_code, with_password};
use crate::util::cluster::Node;
use crate::util::operators::Who;
use crate::util::sites::{browser, hidden};

/// No app shows it.
pub(super) const WRONG: &str = "12345";

/// Types a code at a sign-in of its own.
pub(super) async fn type_in(node: &Node, code: &str) -> Shown {
    let factors = node.sso.factors.as_ref().unwrap();
    let attempt = node.sso.rng.bytes::<16>().map(char::from);
    let attempt = String::from_iter(attempt);
    factors
        .check(&record(node, "casuser"), code, &attempt)
        .await
        .shown
}

/// Ends the pause after wrong codes.
pub(super) async fn end_pause(node: &Node) {
    let throttle = &node.sso.throttle;
    let counted = throttle.counted(&Which::default());
    throttle.clear(&counted).await.unwrap();
}

#[tokio::test]
async fn after_100_wrong_codes_in_a_row_only_another_factor_helps() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Phone").await;
    let recovery = Code::new(&[7; 10]);
    let factors = node.sso.factors.as_ref().unwrap();
    let hash = recovery.hash(&factors.recovery_key(&UserName::from_stored("casuser")));
    let add = |record: &mut Record| {
        record.recovery = vec![hash.clone()];
        true
    };
    factors
        .change(&UserName::from_stored("casuser"), "casuser", add)
        .await
        .unwrap();
    for (wrong, then) in [(99, Shown::Right), (100, Shown::Off)] {
        for number in 0..wrong {
            assert_eq!(type_in(node, WRONG).await, Shown::Wrong, "{number}");
            end_pause(node).await;
        }
        assert_eq!(type_in(node, &phone.code()).await, then, "{wrong}");
    }
    assert_eq!(type_in(node, &recovery.text()).await, Shown::Right);
    assert!(!record(node, "casuser").is_off());
    assert_eq!(type_in(node, WRONG).await, Shown::Wrong);
    // Whoever does not know the count reads it as a record of nobody.
    let (listed, closed) = factors.all().unwrap();
    assert_eq!((listed.len(), closed), (1, 0));
}

#[tokio::test]
async fn a_sign_in_ends_after_five_wrong_codes() {
    let cluster = cluster(&[]).await;
    let node = &cluster.nodes[0];
    let phone = give_app(node, "casuser", "Phone").await;
    let steps = node.tickets.date_now() / 1000 / STEP_SECONDS;
    let late = phone.secret.code(steps - 7).to_string();
    let mut jane = browser();
    let (mut page, login) = with_password(&mut jane, node, "/cas/account", CASUSER).await;
    for (code, says) in [
        (&*late, "wrong by 4 minutes"),
        (WRONG, "This code is not right"),
        (WRONG, "This code is not right"),
        (WRONG, "This code is not right"),
        (WRONG, "id=\"password\""),
    ] {
        page = with_code(&mut jane, node, (&page, &login), code).await;
        assert!(page.body.contains(says), "{}", page.body);
        // Otherwise nobody would count the wrong codes.
        let is_over = page.body.contains("id=\"password\"");
        assert!(is_over || hidden(&page, "<form", "attempt").starts_with("TST-"));
    }
}

#[tokio::test]
async fn codes_have_pauses_even_if_passwords_have_none_and_the_help_desk_ends_them() {
    let cluster = cluster(&[
        ("authn.throttle.enabled", "false"),
        ("authn.throttle.first_delay", "1m"),
    ])
    .await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Phone").await;
    for _ in 0..5 {
        assert_eq!(type_in(node, WRONG).await, Shown::Wrong);
    }
    let code = phone.code();
    assert!(matches!(type_in(node, &code).await, Shown::Throttled(1..)));
    // A pause ends no sign-in.
    let mut jane = browser();
    let (mut page, login) = with_password(&mut jane, node, "/cas/account", CASUSER).await;
    for _ in 0..6 {
        page = with_code(&mut jane, node, (&page, &login), &code).await;
        assert!(page.status == 429 && page.body.contains("name=\"code\""));
    }
    let operators = &node.operators;
    let path = "/admin/v1/throttles?user=CasUser";
    let (_, text) = operators.ask_at(Who::Socket, "GET", path, "").await;
    let listed: Value = serde_json::from_str(&text).unwrap();
    let counted = &listed["throttles"][0];
    assert!(
        counted["by"] == "code" && counted["failures"] == 5 && counted["until"].is_string(),
        "{text}"
    );
    let path = "/admin/v1/throttles/clear";
    operators
        .ask_at(Who::Socket, "POST", path, "user=casuser")
        .await;
    assert_eq!(type_in(node, &code).await, Shown::Right);
}

#[tokio::test]
async fn without_most_voters_no_record_changes_and_no_guess_has_an_answer() {
    let cluster = cluster(&[("factors.voters", "n1,n2,n3")]).await;
    let node = &cluster.nodes[0];
    let factors = node.sso.factors.as_ref().unwrap();
    assert!(
        factors
            .reset(
                &UserName::from_stored("casuser"),
                "professor",
                (false, None)
            )
            .await
            .is_err()
    );
    assert!(record(node, "casuser").pass.is_none());
    let mut jane = record(node, "casuser");
    let secret = Secret::new(&node.sso.rng.bytes());
    jane.apps.push(factors.new_app("Phone", 0, &secret));
    assert_eq!(factors.check(&jane, WRONG, "1").await.shown, Shown::NotNow);
}
