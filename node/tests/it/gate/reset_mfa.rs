//! Tests the second factor in a password reset.

use castor_authn::throttle::ThrottleFilter;
use castor_factors::recovery::RecoveryCode;
use castor_sso::factors::MfaRecord;

use super::logins::DirectoryEntry;
use super::pending::assert_login_form;
use super::reset_fixture::{ResetClient, assert_done};
use super::table::Login;
use crate::factors::{enroll_totp, submit_code, submit_password, wait_until_bound};
use crate::util::THREE_VOTERS;
use crate::util::duo::DuoHealth;
use crate::util::sites::browser;
use crate::util::slapd::PASSWORD;

/// In Keycloak, a reset could replace the second factor, or log in without it.
#[tokio::test]
async fn no_exemption_rename_or_lost_quorum_waives_the_factor() {
    let settings = [
        THREE_VOTERS,
        ("factors.exempt_networks", "127.0.0.0/8"),
        ("factors.accept_without_quorum", "true"),
    ];
    let (cluster, slapd, mut client) = ResetClient::start(1, &settings).await;
    let node = &cluster.nodes[0];
    client.routers = vec![node.router.clone()];
    let mut phone = enroll_totp(node, "ada", "Phone").await;
    // A login with the factor binds it to the account.
    let mut first = browser();
    let (page, login) = submit_password(&mut first, node, "/cas/account", ("ada", PASSWORD)).await;
    submit_code(&mut first, node, (&page, &login), &phone.next_code()).await;
    wait_until_bound(node, "ada").await;
    slapd.rename("ada", "lovelace");
    let (mut ada, prompt) = client.begin("lovelace").await;
    for fields in [[("code", "wrong")], [("answer", "{}")], [("duo", "true")]] {
        let page = client.submit(&mut ada, &prompt, &fields).await;
        assert!(
            client
                .set_password(&mut ada, &page)
                .await
                .body
                .contains("name=\"code\"")
        );
    }
    let form = client
        .submit(&mut ada, &prompt, &[("code", &phone.next_code())])
        .await;
    assert!(form.body.contains("newPassword"), "{form:?}");

    cluster.lose_quorum().await;

    assert_eq!(
        client
            .submit(&mut ada, &prompt, &[("code", &phone.next_code())])
            .await
            .status,
        503
    );
    assert!(
        client
            .set_password(&mut ada, &form)
            .await
            .body
            .contains("try again")
    );
    assert_eq!(client.count_writes(), 0);
}

#[tokio::test]
async fn duo_must_verify_a_factor_and_pending_login_ends() {
    let (fixture, client) = ResetClient::start_with_gate().await;
    let mut user = fixture
        .enroll("user", Login::Duo, &DirectoryEntry::operator())
        .await;
    fixture.begin_login(&mut user).await;
    let (mut browser, prompt) = client.begin(&user.name).await;
    fixture.duo.state().health = DuoHealth::Down;
    let mut page = client
        .submit(&mut browser, &prompt, &[("duo", "true")])
        .await;
    fixture.duo.state().health = DuoHealth::Up;
    for reason in [
        "remembered_device",
        "trusted_network",
        "bypass_user",
        "user_approved",
    ] {
        assert!(
            client
                .set_password(&mut browser, &page)
                .await
                .body
                .contains("name=\"duo\""),
            "before {reason}"
        );
        let mut request = fixture
            .duo
            .expect_request(&client.submit(&mut browser, &page, &[("duo", "true")]).await);
        request["reason"] = reason.into();
        page = browser
            .get(client.router(), &fixture.duo.allow_request(&request))
            .await;
    }
    assert_done(&client.set_password(&mut browser, &page).await);
    fixture.finish_login(&mut user).await;
    assert_login_form(&user);
}

#[tokio::test]
async fn wrong_codes_end_the_link_and_warn_but_block_no_login() {
    let (cluster, _slapd, client) = ResetClient::start(1, &[]).await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "ada", "Phone").await;
    let (mut ada, prompt) = client.begin("ada").await;
    for status in [401, 401, 401, 401, 410, 410] {
        assert_eq!(
            client
                .submit(&mut ada, &prompt, &[("code", "wrong")])
                .await
                .status,
            status
        );
    }
    assert!(client.smtp.wait_for_mails(2).await[1].contains("Someone tried to reset"));
    let filter = ThrottleFilter {
        user: Some("ada".to_owned()),
        ..ThrottleFilter::default()
    };
    assert_eq!(node.sso.throttle.list_counters(&filter)[0].failures, 5);
    let (page, login) = submit_password(&mut ada, node, "/cas/account", ("ada", PASSWORD)).await;
    let response = submit_code(&mut ada, node, (&page, &login), &phone.next_code()).await;
    assert!(response.ticket().is_some(), "{response:?}");
}

#[tokio::test]
async fn recovery_code_works_once() {
    let (cluster, _slapd, client) = ResetClient::start(1, &[]).await;
    enroll_totp(&cluster.nodes[0], "ada", "Phone").await;
    let (factors, name) = (
        &cluster.nodes[0].sso.factors,
        castor_user::UserName::from_stored("ada"),
    );
    let code = RecoveryCode::new(&[7; 10]);
    let add = |record: &mut MfaRecord| {
        record.recovery = vec![code.hash(&factors.recovery_key(&name))];
        true
    };
    factors.update(&name, "ada", add).await.unwrap();

    let (mut ada, prompt) = client.begin("ada").await;
    let form = client
        .submit(&mut ada, &prompt, &[("code", &code.text())])
        .await;
    assert_done(&client.set_password(&mut ada, &form).await);

    let (mut ada, prompt) = client.begin("ada").await;
    assert_eq!(
        client
            .submit(&mut ada, &prompt, &[("code", &code.text())])
            .await
            .status,
        401
    );
}
