//! Tests which journals are restored, after each way in which nodes can stop and start.

use std::fs;

use super::fixture::JournalCluster;
use super::late_restores::wait_until_restored;
use crate::support::client::UserAgent;
use crate::support::demo::READY_TIMEOUT;
use crate::support::wait;

/// A stopping node waits for its service tickets, and a starting one for its seeds.
pub(super) const SHORT_WAITS: [&str; 2] = ["tickets.st.life=1s", "cluster.bootstrap_wait=1s"];

#[test]
fn single_node_restores_its_journal_unless_outdated_or_damaged() {
    let mut cluster = JournalCluster::start(1, &SHORT_WAITS);
    let before_stop = cluster.log_in(0, "ann");
    cluster.demo.stop(0);
    cluster.start_nodes(0..1);
    assert!(cluster.is_logged_in(&before_stop));
    let outdated = check_new_session_survives(&mut cluster);
    assert!(cluster.is_logged_in(&before_stop));

    for mode in ["off", "journal"] {
        cluster.crash(0..1);
        cluster.configure(0, "tickets.snapshot", mode);
        cluster.start_nodes(0..1);
        assert!(!cluster.is_logged_in(&outdated), "with {mode}");
    }

    // SQLite takes a truncated log for an unwritten one, and would return the session.
    let logged_out = check_new_session_survives(&mut cluster);
    let log = fs::File::options()
        .write(true)
        .open(cluster.state_folder(0).join("journal-wal"));
    let log = log.expect("open the log");
    let length = log.metadata().expect("the length of the log").len();
    cluster.log_out(0, &logged_out);
    cluster.crash(0..1);
    log.set_len(length).expect("truncate the log");
    cluster.start_nodes(0..1);
    assert!(!cluster.is_logged_in(&logged_out));
    cluster.wait_for_status(0, "\nsessions pending: ");
    cluster.run(0, &["journal", "discard", "--yes"]);
    assert!(!cluster.is_logged_in(&logged_out));
    check_new_session_survives(&mut cluster);
}

#[test]
fn sessions_survive_shutdown_and_key_changes() {
    let mut cluster = JournalCluster::start(3, &SHORT_WAITS);
    let [with_old_key, logged_out] = ["ann", "bob"].map(|user| cluster.log_in(0, user));
    cluster.log_out(2, &logged_out);
    cluster.run(1, &["shutdown"]);
    wait::until("all nodes have exited", READY_TIMEOUT, || {
        cluster
            .nodes()
            .all(|node| cluster.demo.has_exited(node))
            .then_some(())
    });
    cluster.start_nodes(0..3);
    assert!(cluster.is_logged_in(&with_old_key));

    cluster.wait_until_written(0..3);
    let old_key = cluster.run(0, &["keys", "list"])["keys"][0]["id"].take();
    cluster.run(0, &["keys", "rotate"]);
    cluster.crash(0..3);
    cluster.start_nodes(0..3);
    assert!(cluster.is_logged_in(&with_old_key));
    assert!(!cluster.is_logged_in(&logged_out));

    let with_new_key = cluster.log_in(1, "cat");
    cluster.wait_until_written(0..3);
    cluster.run(
        0,
        &[
            "keys",
            "remove",
            old_key.as_str().expect("an id"),
            "--force",
        ],
    );
    cluster.crash(0..3);
    cluster.start_nodes(0..3);
    assert!(cluster.is_logged_in(&with_new_key));
    assert!(!cluster.is_logged_in(&with_old_key));
}

#[test]
fn restore_needs_journal_of_last_survivor() {
    let mut cluster = JournalCluster::start(3, &SHORT_WAITS);
    let [active, first, second] = ["ann", "bob", "cat"].map(|user| cluster.log_in(0, user));

    log_out_at_last_survivor(&mut cluster, &first);
    (0..2).for_each(|node| cluster.demo.restart(node));
    for node in 0..2 {
        cluster.wait_for_status(node, "waiting for the journal of node3");
        assert!(!cluster.demo.is_ready(node));
    }
    let premature = cluster.demo.admin(0, &["sessions", "end", "--user", "ann"]);
    assert!(
        !premature.status.success(),
        "a waiting node cannot end sessions: {premature:?}"
    );
    cluster.start_nodes(2..3);
    (0..2).for_each(|node| cluster.demo.wait_ready(node));
    assert!(cluster.is_logged_in(&active));
    assert!(!cluster.is_logged_in(&first));

    log_out_at_last_survivor(&mut cluster, &second);
    (0..2).for_each(|node| cluster.configure(node, "tickets.snapshot_wait", "2s"));
    cluster.start_nodes(0..2);
    cluster.wait_for_status(0, "the journal of node3 is missing");
    assert!(!cluster.is_logged_in_at(0, &second));
    let newcomer = cluster.log_in(0, "dan");
    cluster.start_nodes(2..3);
    wait_until_restored(&cluster, 0..3, &active);
    assert!(!cluster.is_logged_in(&second));
    assert!(cluster.is_logged_in(&newcomer));
}

#[test]
fn disabled_or_discarded_journal_prevents_restore() {
    let mut cluster = JournalCluster::start(3, &[]);
    let browser = cluster.log_in(0, "bob");
    cluster.crash(2..3);
    cluster.configure(2, "tickets.snapshot", "off");
    cluster.start_nodes(2..3);
    assert!(cluster.is_logged_in(&browser));
    assert_eq!(cluster.demo.metric(0, "castor_journal_survives_crash"), 0.0);
    cluster.wait_for_metric(0, "castor_journal_lag_seconds", 0.0);
    cluster.crash(0..3);
    cluster.configure(2, "tickets.snapshot", "journal");
    cluster.start_nodes(0..3);
    cluster.wait_for_status(2, "\nsessions pending: ");
    assert!(!cluster.is_logged_in(&browser));

    // This node holds none of the pending sessions, so the order must reach its peers.
    let current = cluster.log_in(0, "cat");
    cluster.run(2, &["journal", "discard", "--yes"]);
    (0..3).for_each(|node| cluster.wait_for_metric(node, "castor_journal_restore_pending", 0.0));
    assert!(!cluster.is_logged_in(&browser));
    assert!(cluster.is_logged_in(&current));

    // The others outlive the first node, so they could restore without its journal.
    cluster.crash(0..1);
    cluster.wait_until_outlived(1..3, "node1");
    cluster.crash(1..3);
    cluster.run(0, &["journal", "discard", "--yes"]);
    cluster.start_nodes(0..3);
    assert!(!cluster.is_logged_in(&current));
    check_new_session_survives(&mut cluster);
    assert!(!cluster.is_logged_in(&current));
    assert!(!cluster.is_logged_in(&browser));
}

#[track_caller]
fn check_new_session_survives(cluster: &mut JournalCluster) -> UserAgent {
    let browser = cluster.log_in(0, "hal");
    cluster.crash_when_written();
    cluster.start_nodes(cluster.nodes());
    assert!(cluster.is_logged_in(&browser));
    browser
}

/// Leaves all nodes dead, and the logout only in the journal of the third.
fn log_out_at_last_survivor(cluster: &mut JournalCluster, browser: &UserAgent) {
    cluster.wait_until_written(0..3);
    cluster.crash(0..2);
    cluster.log_out(2, browser);
    cluster.wait_for_metric(2, "castor_journal_lag_seconds", 0.0);
    cluster.crash(2..3);
}
