//! Tests what users, clients and operators do while a restore is pending, and that the restore
//! undoes none of it.

use std::fs;

use super::fixture::{APP, JournalCluster, PASSWORD, wait_for_logout_request};
use super::late_restores::wait_until_restored;
use super::oauth::{MOBILE, Tokens, WEB, is_temporary_error};
use super::restarts::SHORT_WAITS;
use super::revocations::set_user_field;
use crate::support::client::{UserAgent, login_url};
use crate::support::demo::{READY_TIMEOUT, signal};
use crate::support::listener::LogoutListener;
use crate::support::wait;

#[test]
fn late_restore_keeps_tokens_and_undoes_no_revocation() {
    let limit = [
        "tickets.max_sessions_per_user=1",
        "tickets.at_user_limit=refuse",
    ];
    let mut cluster = JournalCluster::start(3, &[SHORT_WAITS, limit].concat());
    let [
        mut active,
        mut logged_out,
        left_client,
        replaced,
        ended,
        surplus,
        disabled,
    ] = ["ann", "bob", "cat", "dan", "eve", "fay", "gus"].map(|user| cluster.log_in(0, user));
    let service = LogoutListener::start();
    let ticket = logged_out.next_ticket(cluster.url(0), &service.url("/app"));
    let [kept, revoked, of_ended] =
        [&active, &active, &ended].map(|browser| MOBILE.obtain_tokens(&cluster, browser));
    let [kept_access, hint] =
        [&active, &left_client].map(|browser| WEB.obtain_tokens(&cluster, browser));
    let code = MOBILE.authorize(&cluster, &active);
    let of_replayed_code = MOBILE.redeem(&cluster, &code).expect("tokens");

    // A second login replaces the session in which the access token was issued.
    log_in_again(&cluster, &mut active, "ann");
    cluster.crash_when_written();
    set_user_field(&cluster, "gus", "disabled", true.into());
    start_without_second_node(&mut cluster);

    check_tokens_are_kept(&cluster, &kept, &kept_access);
    MOBILE.revoke(&cluster, &revoked.refresh_token);
    assert!(MOBILE.refresh(&cluster, &revoked).is_none());
    assert!(MOBILE.redeem(&cluster, &code).is_none());

    cluster.log_out(0, &logged_out);
    let end_session = format!("/oidc/logout?id_token_hint={}", hint.id_token);
    cluster.open(&mut left_client.clone(), &end_session);
    let mut successor = replaced.clone();
    successor
        .log_in_as(cluster.url(0), APP, "dan", PASSWORD)
        .ticket();
    cluster.log_out(0, &successor);
    let current = cluster.log_in(0, "fay");

    let output = cluster
        .demo
        .admin(0, &["sessions", "end", "--service", "nowhere"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains("cannot be searched"),
        "{output:?}"
    );
    wait::until("the revocation is on disk", READY_TIMEOUT, || {
        let output = cluster.demo.admin(0, &["sessions", "end", "--user", "eve"]);
        output.status.success().then_some(())
    });

    cluster.start_nodes(1..2);
    wait_until_restored(&cluster, 0..3, &active);

    assert!(WEB.is_active(&cluster, &kept_access));
    let is_valid = |tokens| MOBILE.refresh(&cluster, &tokens).is_some();
    assert_eq!(
        [kept, revoked, of_ended, of_replayed_code].map(is_valid),
        [true, false, false, false]
    );
    let is_logged_in = |browser| cluster.is_logged_in(&browser);
    assert_eq!(
        [logged_out, left_client, replaced, ended, disabled].map(is_logged_in),
        [false; 5]
    );
    wait_for_logout_request(&service, &ticket);

    // The limit spares a session in its first seconds.
    wait::until("the older session is evicted", READY_TIMEOUT, || {
        assert!(cluster.is_logged_in_at(0, &current));
        (!cluster.is_logged_in_at(0, &surplus)).then_some(())
    });
    let sessions = cluster.run(0, &["sessions", "list", "--user", "ann"]);
    let count = sessions["sessions"].as_array().expect("a list").len();
    assert_eq!(count, 2, "the browser's session, and one offline session");
}

#[test]
fn revocation_fails_while_the_only_journal_cannot_be_opened() {
    let mut cluster = JournalCluster::start(1, &[]);
    cluster.crash(0..1);
    set_user_field(&cluster, "cat", "id", "first".into());
    cluster.start_nodes(0..1);
    let [active, ended, of_old_owner] = ["ann", "bob", "cat"].map(|user| cluster.log_in(0, user));
    let [kept, revoked] = [(); 2].map(|()| MOBILE.obtain_tokens(&cluster, &active));
    cluster.crash_when_written();

    block_journal(&cluster);
    set_user_field(&cluster, "cat", "id", "second".into());
    cluster.start_nodes(0..1);

    assert!(MOBILE.must_retry(&cluster, &kept));
    let response = MOBILE.post(&cluster, "revoke", &[("token", &revoked.refresh_token)]);
    assert!(is_temporary_error(&response), "{response:?}");
    let output = cluster.demo.admin(0, &["sessions", "end", "--user", "bob"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && message.contains("journal is waiting"),
        "{output:?}"
    );

    unblock_journal(&cluster);
    wait_until_restored(&cluster, 0..1, &active);

    assert!(MOBILE.refresh(&cluster, &kept).is_some());
    assert!(MOBILE.refresh(&cluster, &revoked).is_none());
    assert!(!cluster.is_logged_in(&ended));
    wait::until("the previous owner is logged out", READY_TIMEOUT, || {
        (!cluster.is_logged_in(&of_old_owner)).then_some(())
    });
}

/// Puts a folder in the place of the first node's journal, because root ignores permissions.
pub(super) fn block_journal(cluster: &JournalCluster) {
    let journal = cluster.state_folder(0).join("journal");
    fs::rename(&journal, journal.with_file_name("moved")).expect("move the journal");
    fs::create_dir(&journal).expect("create a folder");
}

/// Suspends the node meanwhile, so that it does not find the journal absent.
pub(super) fn unblock_journal(cluster: &JournalCluster) {
    let journal = cluster.state_folder(0).join("journal");
    let pid = cluster.demo.cluster.nodes[0].pid;

    signal("STOP", pid);
    fs::remove_dir(&journal).expect("remove the folder");
    fs::rename(journal.with_file_name("moved"), &journal).expect("put the journal back");
    signal("CONT", pid);
}

/// Browsers use the first node, and clients the last.
fn start_without_second_node(cluster: &mut JournalCluster) {
    for node in [0, 2] {
        cluster.configure(node, "tickets.snapshot_wait", "2s");
        cluster.demo.restart(node);
    }
    for node in [0, 2] {
        cluster.demo.wait_ready(node);
        cluster.wait_for_metric(node, "castor_journal_restore_pending", 1.0);
    }
}

fn log_in_again(cluster: &JournalCluster, browser: &mut UserAgent, user: &str) {
    let url = format!("{}&renew=true", login_url(cluster.url(0), APP));
    let mut fields = browser.get(&url).hidden_fields();
    fields.push(("username".to_owned(), user.to_owned()));
    fields.push(("password".to_owned(), PASSWORD.to_owned()));
    browser.post(&url, &fields).ticket();
}

fn check_tokens_are_kept(cluster: &JournalCluster, offline: &Tokens, online: &Tokens) {
    assert!(MOBILE.must_retry(cluster, offline));

    let introspection = WEB.post(cluster, "introspect", &[("token", &online.access_token)]);
    assert!(is_temporary_error(&introspection), "{introspection:?}");

    // The proxy tries each node, and must pass on the last response.
    let url = format!("{}/oidc/profile", cluster.demo.cluster.front);
    let fields = [("access_token".to_owned(), online.access_token.clone())];
    let userinfo = cluster.demo.client().post(&url, &fields);
    assert!(is_temporary_error(&userinfo), "{userinfo:?}");

    let mut forged = offline.clone();
    forged.refresh_token.insert_str(20, "AAAA");
    assert!(MOBILE.refresh(cluster, &forged).is_none());
}
