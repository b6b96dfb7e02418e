//! Tests that a revocation ends what its node does not know, and nothing that comes after it.

use castor_cluster::tickets::{CredentialKind, Revocation, RevocationSubject, SessionLookup};

use super::fixture::{GateFixture, TestService};
use super::logins::{DirectoryEntry, TestUser};
use super::outputs::PreparedOutput;
use super::password_faults::{count_sessions, is_logged_in, log_in};
use super::reset_fixture::{NEW_PASSWORD, ResetClient, assert_done};
use super::table::{Login, Output};
use crate::factors::enroll_totp;
use crate::util::cluster::wait_until;
use crate::util::operators::AdminCaller;
use crate::util::sites::{browser, hidden_field};
use crate::util::slapd::PASSWORD;
use crate::util::{ClusterOptions, THREE_VOTERS, TestCluster, TestNode, TestResponse};

const JOURNAL: (&str, &str) = ("tickets.snapshot", "journal");

async fn log_in_user(fixture: &GateFixture, prefix: &str) -> TestUser {
    let entry = DirectoryEntry::in_groups(&["staff"]);
    fixture.log_in(prefix, Login::Password, &entry).await
}

/// Logs in to the same account in a new browser.
async fn log_in_again(fixture: &GateFixture, user: &TestUser) -> TestUser {
    let mut again = TestUser {
        name: user.name.clone(),
        login: Login::Password,
        browser: browser(),
        rest_session: String::new(),
        claims: user.claims.clone(),
        phone: None,
        key: None,
        bypass_code: String::new(),
        page: None,
    };
    fixture.finish_login(&mut again).await;
    again
}

async fn obtain(fixture: &GateFixture, user: &mut TestUser, output: Output) -> PreparedOutput {
    let prepared = fixture
        .prepare_output(user, output, TestService::Open)
        .await;
    assert!(prepared.credential.is_some(), "{}: {output:?}", user.name);
    prepared
}

async fn has_session(fixture: &GateFixture, user: &mut TestUser) -> bool {
    let outcome = fixture.try_output(user, Output::Cas, TestService::Open);
    outcome.await.is_granted()
}

async fn sign_out_elsewhere(fixture: &GateFixture, user: &mut TestUser) -> TestResponse {
    let (_, page) = fixture.browse(user, "/cas/account").await;
    let fields = [("token", hidden_field(&page, "account/end\"", "token"))];
    let router = &fixture.node().router;
    user.browser.post(router, "/cas/account/end", &fields).await;

    fixture.browse(user, "/cas/account").await.1
}

async fn end_user_sessions(node: &TestNode, user: &str) -> serde_json::Value {
    let form = format!("user={user}");
    let (status, text) = node
        .operators
        .request(AdminCaller::Socket, "POST", "/admin/v1/sessions/end", &form)
        .await;

    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).unwrap()
}

/// Waits until the nodes have the same number of entries, and each has heard of all revocations.
async fn reconnect(cluster: &TestCluster, isolated: usize, revoked: &[&str]) {
    let member = &cluster.nodes[isolated].member;
    for other in cluster.nodes.iter().filter(|other| other.member != *member) {
        cluster.net.heal(member, &other.member);
    }

    let has_met = |name: &&str| {
        let times = cluster.nodes.iter().map(|node| {
            node.tickets
                .find_revocation(name, CredentialKind::PENDING_LOGINS)
        });
        times.clone().min() == times.max()
    };
    wait_until("all nodes have the records", || revoked.iter().all(has_met)).await;
}

#[tokio::test]
async fn partition_hides_no_session_or_token_from_a_revocation() {
    let fixture = GateFixture::start().await;
    let cluster = &fixture.upstream.cluster;
    let ended = log_in_user(&fixture, "ended").await;
    let mut owner = log_in_user(&fixture, "owner").await;
    let old_session = log_in_again(&fixture, &ended).await;
    let names = [ended.name.clone(), owner.name.clone()];

    cluster.isolate(2);
    fixture.use_only_node(Some(2));
    let mut intruders = [old_session, log_in_again(&fixture, &owner).await];

    fixture.use_only_node(Some(0));
    let answer = end_user_sessions(fixture.node(), &ended.name).await;
    assert_eq!(answer["revocation_confirmed"], false, "{answer}");
    let page = sign_out_elsewhere(&fixture, &mut owner).await;
    assert!(page.body.contains("has not confirmed"), "{page:?}");
    let mut returned = log_in_again(&fixture, &ended).await;

    // The new login in the same browser must not save the tokens of the old one.
    fixture.use_only_node(Some(2));
    let mut tokens = Vec::new();
    for intruder in &mut intruders {
        tokens.push(obtain(&fixture, intruder, Output::Offline).await);
    }
    tokens.push(obtain(&fixture, &mut intruders[0], Output::Refresh).await);
    fixture.wait_ms(1_000).await;
    fixture.reauthenticate(&mut intruders[0]).await;

    reconnect(cluster, 2, &[&names[0], &names[1]]).await;

    assert!(!has_session(&fixture, &mut intruders[1]).await);
    for token in &tokens {
        let outcome = fixture.redeem(&mut intruders[1], token).await;
        assert!(!outcome.is_granted(), "{:?}", token.output);
    }
    assert!(has_session(&fixture, &mut intruders[0]).await);

    // Each has a tombstone, which older releases obey.
    let is_reaped =
        |node| count_sessions(node, &names[0]) == 2 && count_sessions(node, &names[1]) == 1;
    wait_until("the sessions are reaped", || {
        cluster.nodes.iter().all(is_reaped)
    })
    .await;
    fixture.use_only_node(None);
    assert!(has_session(&fixture, &mut returned).await);
    assert!(has_session(&fixture, &mut owner).await);
}

#[tokio::test]
async fn browser_is_not_saved_by_its_own_later_revocation() {
    let fixture = GateFixture::start().await;
    let cluster = &fixture.upstream.cluster;
    let mut owner = log_in_user(&fixture, "user").await;
    let mut intruder = log_in_again(&fixture, &owner).await;

    cluster.isolate(2);
    for (node, user) in [(0, &mut owner), (2, &mut intruder)] {
        fixture.use_only_node(Some(node));
        sign_out_elsewhere(&fixture, user).await;
    }
    let token = obtain(&fixture, &mut intruder, Output::Offline).await;
    reconnect(cluster, 2, &[&owner.name]).await;

    let is_reaped = |node| count_sessions(node, &owner.name) == 0;
    wait_until("the sessions are reaped", || {
        cluster.nodes.iter().all(is_reaped)
    })
    .await;
    assert!(!fixture.redeem(&mut intruder, &token).await.is_granted());
}

#[tokio::test]
async fn kept_browser_loses_only_its_earlier_offline_tokens() {
    let fixture = GateFixture::start().await;
    let mut user = log_in_user(&fixture, "user").await;
    let offline = obtain(&fixture, &mut user, Output::Offline).await;
    let refresh = obtain(&fixture, &mut user, Output::Refresh).await;
    fixture.reauthenticate(&mut user).await;

    let page = sign_out_elsewhere(&fixture, &mut user).await;

    assert!(!page.body.contains("has not confirmed"), "{page:?}");
    assert!(!fixture.redeem(&mut user, &offline).await.is_granted());
    assert!(fixture.redeem(&mut user, &refresh).await.is_granted());
    let offline = obtain(&fixture, &mut user, Output::Offline).await;
    assert!(fixture.redeem(&mut user, &offline).await.is_granted());

    // A step-up continues the kept session, and keeps the time of its login.
    let stamp = |user: &TestUser| {
        let mut sessions = fixture.nodes()[0].tickets.sessions_by_name(&user.name);
        let session = sessions.find(|session| session.offline.is_none()).unwrap();
        (session.key(), session.stamp.unwrap())
    };
    let before = stamp(&user);
    user.phone = Some(enroll_totp(fixture.node(), &user.name, "Phone").await);
    user.login = Login::Totp;
    let path = user.login_page();
    user.page = Some(fixture.browse(&mut user, &path).await.1);
    fixture.finish_login(&mut user).await;

    assert!(has_session(&fixture, &mut user).await);
    let after = stamp(&user);
    assert!(after.0 != before.0 && after.1 == before.1);
}

#[tokio::test]
async fn record_is_enforced_before_the_session_is_reaped() {
    let (cluster, _slapd, _client) = ResetClient::start(1, &[]).await;
    let node = &cluster.nodes[0];
    let mut old = log_in(node, "ada", PASSWORD).await;
    let session = node.tickets.sessions_by_name("ada").next().unwrap();
    let mut revocation = Revocation::default();
    revocation.add(RevocationSubject::Everybody, vec![CredentialKind::SESSIONS]);

    node.sso.revocations.revoke(&revocation).await.unwrap();

    let lookup = node.tickets.find_session(&session.id).await;
    assert_eq!(lookup, SessionLookup::Ended);
    assert!(!is_logged_in(node, &mut old).await);
    let mut new = log_in(node, "ada", PASSWORD).await;
    wait_until("the session is reaped", || count_sessions(node, "ada") == 1).await;
    assert!(is_logged_in(node, &mut new).await);
    assert!(
        cluster
            .audit_text(0)
            .contains("TICKET_GRANTING_TICKET_DESTROYED")
    );
}

#[tokio::test]
async fn sessions_under_an_earlier_name_end() {
    let (cluster, slapd, client) = ResetClient::start(1, &[]).await;
    let node = &cluster.nodes[0];
    slapd.add("bob");
    let mut ada = log_in(node, "ada", PASSWORD).await;
    let mut bob = log_in(node, "bob", PASSWORD).await;
    slapd.rename("ada", "lovelace");
    slapd.rename("bob", "robert");

    let (mut browser, form) = client.begin("lovelace").await;
    assert_done(&client.set_password(&mut browser, &form).await);
    assert!(!is_logged_in(node, &mut ada).await);
    assert!(is_logged_in(node, &mut bob).await);

    end_user_sessions(node, "robert").await;
    assert!(!is_logged_in(node, &mut bob).await);
}

#[tokio::test]
async fn write_that_a_crash_of_all_nodes_interrupts_is_revoked_before_they_serve() {
    let (mut cluster, _slapd, client) = ResetClient::start(1, &[JOURNAL]).await;
    let mut intruder = log_in(&cluster.nodes[0], "ada", PASSWORD).await;
    let (mut ada, form) = client.begin("ada").await;
    let _paused = client.relay.write_responses.lock().await;
    tokio::select! {
        page = client.set_password(&mut ada, &form) => panic!("{page:?}"),
        () = wait_until("the write is sent", || client.count_writes() == 1) => {}
    }

    cluster.crash_last_node();
    cluster.add_node(&[]).await;
    cluster.wait_until_formed().await;

    let node = &cluster.nodes[0];
    assert!(!is_logged_in(node, &mut intruder).await);
    let mails = client.smtp.wait_for_mails(2).await;
    assert!(mails[1].contains("may have been changed"), "{mails:?}");
    assert!(
        cluster
            .audit_text(0)
            .contains("CHANGE_PASSWORD_UNCONFIRMED")
    );
    log_in(node, "ada", NEW_PASSWORD).await;
}

#[tokio::test(start_paused = true)]
async fn revocation_on_a_cut_off_node_outlasts_its_restart() {
    let options = ClusterOptions {
        settings: vec![JOURNAL, THREE_VOTERS],
        ..ClusterOptions::default()
    };
    let mut cluster = TestCluster::start(3, options).await;
    cluster.isolate(2);
    let mut intruder = log_in(&cluster.nodes[0], "casuser", "Mellon").await;
    let answer = end_user_sessions(&cluster.nodes[2], "casuser").await;
    assert_eq!(answer["ended"], 0, "{answer}");

    cluster.crash_last_node();
    cluster.add_node(&[]).await;
    cluster.wait_until_formed().await;

    let node = &cluster.nodes[0];
    wait_until("the session is reaped", || {
        count_sessions(node, "casuser") == 0
    })
    .await;
    assert!(!is_logged_in(node, &mut intruder).await);
}
