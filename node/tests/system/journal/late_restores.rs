//! Tests hosts that return late, in a bad order or not at all, and what operators are told meanwhile.

use std::fs;
use std::ops::Range;
use std::path::Path;

use serde_json::json;

use super::fixture::{JournalCluster, Logout};
use super::restarts::SHORT_WAITS;
use crate::support::client::UserAgent;
use crate::support::demo::{READY_TIMEOUT, signal};
use crate::support::wait;

const PENDING: &str = "castor_journal_restore_pending";

#[test]
fn sessions_return_with_a_late_host_or_a_late_volume() {
    let mut cluster = JournalCluster::start(3, &SHORT_WAITS);
    let [active, leaving] = ["ann", "bob"].map(|user| cluster.log_in(0, user));
    cluster.crash_when_written();

    cluster.start_nodes(0..2);
    check_pending(&cluster, 0, "absent_journals", "node3");
    assert!(!cluster.is_logged_in_at(0, &active));
    cluster.log_out(0, &leaving);
    let newcomer = cluster.log_in(1, "cat");

    // Pending sessions neither delay a rolling restart nor get lost in it.
    cluster.demo.stop(1);
    cluster.start_nodes(1..2);
    check_pending(&cluster, 1, "absent_journals", "node3");
    assert_eq!(count_events(&cluster, 0..1, "SESSIONS_PENDING"), 1.0);

    cluster.start_nodes(2..3);
    wait_until_restored(&cluster, 0..3, &active);
    assert!(!cluster.is_logged_in(&leaving));
    assert!(cluster.is_logged_in(&newcomer));
    wait::until(
        "the status is good and the restore is audited",
        READY_TIMEOUT,
        || {
            let is_good = cluster.demo.admin(0, &["status"]).status.success();
            (is_good && count_events(&cluster, 0..3, "SESSIONS_RESTORED") > 0.0).then_some(())
        },
    );

    cluster.crash_when_written();
    let folder = cluster.state_folder(2);
    let volume = folder.with_file_name("volume");
    replace_with_empty_folder(&folder, &volume);
    cluster.start_nodes(0..3);
    check_pending(&cluster, 0, "lost_journals", "node3");

    // A mount is atomic, so the node must not see the folder absent.
    let pid = cluster.demo.cluster.nodes[2].pid;
    signal("STOP", pid);
    fs::rename(&folder, folder.with_file_name("hidden")).expect("hide the mount point");
    fs::rename(&volume, &folder).expect("mount the volume");
    signal("CONT", pid);
    cluster.wait_for_status(2, "Restart Castor on node3");

    cluster.demo.stop(2);
    cluster.start_nodes(2..3);
    wait_until_restored(&cluster, 0..3, &active);
    assert!(!cluster.is_logged_in(&leaving));
}

#[test]
fn removed_host_or_new_disk_may_start_first() {
    let mut cluster = JournalCluster::start(3, &SHORT_WAITS);
    let leaving = cluster.log_in(0, "ann");
    isolate_and_crash_third_node(&mut cluster);
    wait::until("the node is removed", READY_TIMEOUT, || {
        let output = cluster.demo.admin(0, &["members", "remove", "node3"]);
        output.status.success().then_some(())
    });
    let newer = cluster.log_in(0, "bob");
    wait::until("the logout is complete", READY_TIMEOUT, || {
        (cluster.log_out(0, &leaving) == Logout::Complete).then_some(())
    });
    cluster.wait_until_written(0..2);
    cluster.crash(0..2);

    cluster.configure(2, "tickets.snapshot_wait", "1s");
    cluster.start_nodes(2..3);
    cluster.start_nodes(0..2);
    assert!(!cluster.is_logged_in_at(0, &leaving));
    assert!(!cluster.is_logged_in_at(1, &leaving));
    wait_until_restored(&cluster, 0..3, &newer);
    assert!(!cluster.is_logged_in(&leaving));

    cluster.crash(2..3);
    cluster.wait_until_outlived(0..2, "node3");
    cluster.crash(0..2);
    let folder = cluster.state_folder(2);
    replace_with_empty_folder(&folder, &folder.with_file_name("old-disk"));

    cluster.demo.restart(2);
    cluster.wait_for_status(2, "\nwaiting: ");
    wait::until(
        "the new node has given up on its peers",
        READY_TIMEOUT,
        || (cluster.demo.status(2)["bootstrap"]["done"] == true).then_some(()),
    );
    cluster.start_nodes(0..2);
    cluster.demo.wait_ready(2);
    wait_until_restored(&cluster, 0..3, &newer);
    assert!(!cluster.is_logged_in(&leaving));
}

#[test]
fn lost_journal_needs_the_command_unless_the_cluster_was_shut_down() {
    let mut cluster = JournalCluster::start(3, &SHORT_WAITS);
    let [active, logged_out] = ["ann", "bob"].map(|user| cluster.log_in(0, user));
    cluster.log_out(1, &logged_out);
    cluster.crash_when_written();
    for name in ["journal", "journal-wal"] {
        fs::write(cluster.state_folder(1).join(name), [0x55; 8192]).expect("overwrite a file");
    }

    cluster.start_nodes(0..3);
    check_pending(&cluster, 1, "lost_journals", "node2");
    let preview = cluster.run(1, &["journal", "restore", "--dry-run"]);
    let risk = preview["pending"]["risk"].as_str().expect("a risk");
    assert!(risk.contains("only node2 recorded"), "{risk}");
    let unconfirmed = cluster.demo.admin(1, &["journal", "restore"]);
    assert_eq!(unconfirmed.status.code(), Some(1), "{unconfirmed:?}");
    assert!(!cluster.is_logged_in(&active));

    let outcome = cluster.run(1, &["journal", "restore", "--yes"]);
    assert_eq!(outcome["approved"], true, "{outcome}");
    wait_until_restored(&cluster, 0..3, &active);
    assert!(!cluster.is_logged_in(&logged_out));
    assert_eq!(
        count_events(&cluster, 0..3, "JOURNAL_RESTORE_APPROVED"),
        1.0
    );

    cluster.wait_until_written(0..3);
    cluster.run(1, &["shutdown"]);
    wait::until("all nodes have exited", READY_TIMEOUT, || {
        let mut nodes = cluster.nodes();
        nodes
            .all(|node| cluster.demo.has_exited(node))
            .then_some(())
    });
    cluster.start_nodes(1..3);
    wait_until_restored(&cluster, 1..3, &active);
    assert!(!cluster.is_logged_in_at(1, &logged_out));
}

#[test]
fn sessions_return_when_a_clock_that_was_ahead_is_set() {
    let mut cluster = JournalCluster::start(1, &SHORT_WAITS);
    let clock = cluster.demo.folder().join("clock");
    let [active, logged_out] = ["ann", "bob"].map(|user| cluster.log_in(0, user));
    cluster.log_out(0, &logged_out);

    for needs_restart in [false, true] {
        cluster.crash_when_written();
        set_clock_offset(&clock, "+30d");
        cluster.configure(0, "tickets.snapshot_wait", "1s");
        cluster.demo.restart_with_clock_offset(0, &clock);
        cluster.demo.wait_ready(0);
        assert!(!cluster.is_logged_in(&active));

        if needs_restart {
            cluster.crash_when_written();
            cluster.start_nodes(0..1);
        } else {
            set_clock_offset(&clock, "+0");
        }

        wait_until_restored(&cluster, 0..1, &active);
        assert!(!cluster.is_logged_in(&logged_out));
    }
}

/// Waits until these nodes have the browser's session, and report no pending sessions.
pub(super) fn wait_until_restored(
    cluster: &JournalCluster,
    nodes: Range<usize>,
    browser: &UserAgent,
) {
    for node in nodes {
        wait::until("the session is restored", READY_TIMEOUT, || {
            cluster.is_logged_in_at(node, browser).then_some(())
        });
        wait::until("no sessions are pending", READY_TIMEOUT, || {
            cluster.demo.status(node)["journal"]["pending"]
                .is_null()
                .then_some(())
        });
    }
}

/// Checks that the status, the doctor, the metrics and the audit log report the missing journal.
fn check_pending(cluster: &JournalCluster, node: usize, reason: &str, missing: &str) {
    wait::until(
        &format!("the restore reports {reason}"),
        READY_TIMEOUT,
        || {
            let pending = cluster.demo.status(node)["journal"]["pending"].take();
            (pending["reason"] == reason && pending["missing"] == json!([missing])).then_some(())
        },
    );

    let cause = format!("the journal of {missing} is missing");
    for command in ["status", "doctor"] {
        let output = cluster.demo.admin(node, &[command]);
        let text = String::from_utf8_lossy(&output.stdout);
        let words: Vec<&str> = text.split_whitespace().collect();
        assert!(words.join(" ").contains(&cause), "{text}");
        assert_eq!(output.status.code(), Some(3), "{text}");
    }

    cluster.wait_for_metric(node, PENDING, 1.0);
    wait::until("the audit event", READY_TIMEOUT, || {
        (count_events(cluster, node..node + 1, "SESSIONS_PENDING") > 0.0).then_some(())
    });
}

fn count_events(cluster: &JournalCluster, nodes: Range<usize>, action: &str) -> f64 {
    let count = |node| {
        cluster
            .demo
            .metric_with_label(node, "castor_audit_events_total", action)
    };
    nodes.map(count).sum()
}

/// Leaves a journal whose writer believes that it was the last survivor.
fn isolate_and_crash_third_node(cluster: &mut JournalCluster) {
    cluster.wait_until_written(0..3);
    (0..2).for_each(|node| signal("STOP", cluster.demo.cluster.nodes[node].pid));
    cluster.wait_for_status(2, "connectivity: isolated");
    cluster.wait_until_written(2..3);
    cluster.crash(2..3);

    (0..2).for_each(|node| signal("CONT", cluster.demo.cluster.nodes[node].pid));
    (0..2).for_each(|node| cluster.demo.wait_ready(node));
}

fn replace_with_empty_folder(folder: &Path, new_name: &Path) {
    fs::rename(folder, new_name).expect("move the folder");
    fs::create_dir(folder).expect("create a folder");
}

/// The node reads the file all the time, so it must never be empty.
fn set_clock_offset(file: &Path, offset: &str) {
    let next = file.with_extension("next");
    fs::write(&next, offset).expect("write the offset");
    fs::rename(&next, file).expect("set the clock");
}
