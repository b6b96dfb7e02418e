//! What operators see of the session journal, and the commands that end or prevent a restore.

use serde_json::{Value, json};

use crate::support::{ClusterDir, CommandOutput, NodeBuilder, NodeProcess, castor, get, log_in};

const SAFE: &str = "\nsessions would survive a crash of all nodes\n";

#[test]
fn status_and_doctor_name_nodes_without_journal() {
    let dir = ClusterDir::new();
    let first = dir.node("cas1").start();
    first.wait_ready();
    wait_for_status(&first, "the journal is off. Set tickets.snapshot");
    assert!(
        run(&first, &["doctor", "--verbose"])
            .stdout
            .contains("tickets.snapshot")
    );
    assert_eq!(journal_findings(&first), [""; 0]);
    for command in ["restore", "discard"] {
        let output = run(&first, &["journal", command, "--yes"]);
        assert_failure(&output, "keeps no journal");
    }

    let second = join(&dir, &first);

    wait_for_status(&second, "the journal is off on cas1.");
    for node in [&first, &second] {
        node.wait_until("a finding", || {
            journal_findings(node) == ["journal-partial"]
        });
    }
}

#[test]
fn restore_names_missing_journal_and_then_its_result() {
    let dir = shut_down_with_session();
    let first = start_waiting(&dir);
    assert_eq!(restore(&first)["missing"], json!(["cas2"]));
    let report = run(&first, &["doctor", "--verbose"]).stdout;
    assert!(
        report.contains("waiting for the journal of cas2"),
        "{report}"
    );
    assert_failure(
        &run(&first, &["sessions", "end", "--user", "casuser"]),
        "when it is ready",
    );

    let _second = join(&dir, &first);

    wait_for_status(&first, "\nstartup: restored 1 ");
    assert_eq!(restore(&first)["state"], "restored");
    assert_eq!(count_sessions(&first), 1);
}

#[test]
fn start_alone_ends_wait_and_keeps_the_sessions_pending() {
    let dir = shut_down_with_session();
    let node = start_waiting(&dir);

    let output = run(&node, &["start-alone"]);

    assert_eq!((output.code, &*output.stdout), (0, "ready\n"));
    assert!(output.stderr.contains("stay in the journals"), "{output:?}");
    wait_for_status(
        &node,
        "\nsessions pending: 1 session or grant is set aside on cas1",
    );
    assert_eq!(journal_findings(&node), ["sessions-pending"]);
    assert_eq!(count_sessions(&node), 0);

    let _second = join(&dir, &node);
    node.wait_until("the session is back", || count_sessions(&node) == 1);
}

#[test]
fn restore_command_states_the_risk_and_ends_the_wait() {
    let dir = shut_down_with_session();
    let node = start_waiting(&dir);
    let preview = run(&node, &["journal", "restore", "--dry-run"]);
    assert!(preview.stdout.contains("only cas2 recorded"), "{preview:?}");
    assert_failure(&run(&node, &["journal", "restore"]), "pass --yes");
    assert_eq!(restore(&node)["state"], "waiting_for_journals");

    let output = run(&node, &["journal", "restore", "--yes"]);

    assert_eq!(output.code, 0, "{output:?}");
    assert!(output.stderr.contains("would be undone"), "{output:?}");
    assert_eq!(count_sessions(&node), 1);
    let repeated = run(&node, &["journal", "restore"]);
    assert_eq!(
        (repeated.code, &*repeated.stdout),
        (0, "no sessions are pending\n")
    );
}

#[test]
fn unreadable_journal_is_reported_until_it_is_restored() {
    let dir = shut_down_single_node();
    set_format_version(&dir, 2);

    let node = configure(&dir, "cas1").start();
    node.wait_ready();

    wait_for_status(
        &node,
        "cas1 cannot open its journal: another program or a later release",
    );
    assert_eq!(run(&node, &["status"]).code, 3);
    assert_eq!(run(&node, &["journal", "restore", "--yes"]).code, 3);
    assert_eq!(journal_findings(&node), ["journal-unreadable"]);

    set_format_version(&dir, 1);
    node.wait_until("a good status", || run(&node, &["status"]).code == 0);
    node.wait_until("the session is back", || count_sessions(&node) == 1);
}

#[test]
fn loss_of_the_only_journal_is_reported_until_discarded() {
    let dir = shut_down_single_node();
    for name in ["journal", "journal-wal"] {
        dir.write(&format!("cas1/state/{name}"), &"damaged ".repeat(1024));
    }

    let node = configure(&dir, "cas1").start();
    node.wait_ready();

    wait_for_status(&node, "\nsessions lost: ");
    assert_eq!(run(&node, &["status"]).code, 3);
    assert_eq!(run(&node, &["journal", "restore"]).code, 3);
    assert_eq!(journal_findings(&node), ["sessions-lost"]);
    node.wait_until("the audit event", || {
        dir.read("cas1/audit.log").contains("SESSIONS_LOST")
    });

    assert_eq!(discard(&dir, &["--yes"]).code, 0);
    node.wait_until("a good status", || run(&node, &["status"]).code == 0);
}

#[test]
fn waiting_node_discards_after_confirmation() {
    let dir = shut_down_with_session();
    let first = start_waiting(&dir);
    assert_failure(&discard(&dir, &[]), "pass --yes");
    assert_eq!(restore(&first)["state"], "waiting_for_journals");

    let output = discard(&dir, &["--yes", "--json"]);

    assert_eq!(parse(&output), json!({"deferred": false}));
    wait_for_status(&first, "an operator has discarded it");
    assert_eq!(count_sessions(&join(&dir, &first)), 0);
    first.wait_until("the audit event", || {
        dir.read("cas1/audit.log").contains("JOURNALS_DISCARDED")
    });
}

#[test]
fn cluster_starts_empty_after_discard_on_stopped_node() {
    let dir = shut_down_with_session();
    assert_failure(&discard(&dir, &[]), "pass --yes");
    assert!(dir.path("cas1/state/journal").exists());

    let output = discard(&dir, &["--yes", "--json"]);

    assert_eq!(parse(&output), json!({"deferred": true}));
    assert!(dir.path("cas1/state/journal.discard").exists());
    let second = configure(&dir, "cas2").start();
    let seeds = format!("cluster.seeds={}", second.cluster);
    let _first = configure(&dir, "cas1").set(&seeds).start();
    assert_eq!(count_sessions(&second), 0);
}

#[test]
fn serving_node_refuses_discard_and_names_alternative() {
    let dir = ClusterDir::new();
    let node = configure(&dir, "cas1").start();
    node.wait_ready();
    log_in(&node);

    assert_failure(&discard(&dir, &["--yes"]), "sessions end --older-than 0");
    let wrong_socket = format!("ops.admin_socket={}", dir.path_string("other.sock"));
    assert_failure(
        &discard(&dir, &["--yes", "--set", &wrong_socket]),
        "a node is using it",
    );

    assert_eq!(count_sessions(&node), 1);
    run(&node, &["sessions", "end", "--older-than", "0"]);
    assert_eq!(count_sessions(&node), 0);
}

#[test]
fn discard_fails_until_the_journal_can_be_deleted() {
    let dir = shut_down_single_node();
    // Unlike a file mode, this also stops root from deleting.
    let stamp = dir.path("cas1/state/sessions.taken");
    std::fs::rename(&stamp, dir.path("stamp")).unwrap();
    std::fs::create_dir(&stamp).unwrap();
    set_format_version(&dir, 2);
    let node = configure(&dir, "cas1").start();
    node.wait_ready();

    assert_failure(&discard(&dir, &["--yes"]), "a restart may still restore");

    std::fs::remove_dir(&stamp).unwrap();
    std::fs::rename(dir.path("stamp"), &stamp).unwrap();
    let output = discard(&dir, &["--yes"]);
    assert_eq!(output.code, 0, "{output:?}");
}

#[test]
fn discard_refuses_a_journal_that_appeared_after_the_start() {
    let dir = ClusterDir::new();
    let node = configure(&dir, "cas1").start();
    node.wait_ready();

    let stamp = dir.path("cas1/state/sessions.taken");
    std::fs::copy(&stamp, dir.path("stamp")).unwrap();
    std::fs::rename(dir.path("stamp"), &stamp).unwrap();
    log_in(&node);
    wait_for_status(&node, "mounted or replaced");

    assert_failure(&discard(&dir, &["--yes"]), "Stop the node");
}

#[test]
fn faulty_disk_degrades_node_until_repaired() {
    let dir = ClusterDir::new();
    let builder = configure(&dir, "cas1");
    // Unlike a file mode, this also stops root from writing.
    let obstacle = dir.path("cas1/state/journal");
    std::fs::create_dir_all(&obstacle).unwrap();
    let first = builder.start();
    first.wait_ready();
    let second = join(&dir, &first);
    let is_degraded = || {
        get(&first.ops, "/metrics")
            .1
            .contains("\ncastor_degraded 1")
    };

    first.wait_until("degraded", is_degraded);
    wait_for_status(&first, "cas1 is ready, degraded");
    wait_for_status(&second, "not known to be current on cas1");
    for node in [&first, &second] {
        node.wait_until("a finding", || journal_findings(node) == ["journal-disk"]);
    }
    assert!(!run(&first, &["doctor"]).stdout.contains("file-mistake"));
    log_in(&first);

    std::fs::remove_dir(obstacle).unwrap();
    first.wait_until("no longer degraded", || !is_degraded());
    wait_for_status(&second, SAFE);
}

/// Leaves the journals of `cas1` and `cas2`, with one session.
fn shut_down_with_session() -> ClusterDir {
    let dir = ClusterDir::new();
    let mut first = configure(&dir, "cas1").start();
    first.wait_ready();
    log_in(&first);
    let mut second = join(&dir, &first);
    wait_for_status(&second, SAFE);
    wait_for_status(&first, SAFE);
    let output = run(&first, &["shutdown"]);
    assert!(
        output.stderr.contains("to restore the sessions"),
        "{output:?}"
    );
    assert_eq!([first.exit_code(), second.exit_code()], [0, 0]);
    dir
}

/// Leaves the journal of `cas1`, with one session.
fn shut_down_single_node() -> ClusterDir {
    let dir = ClusterDir::new();
    let mut node = configure(&dir, "cas1").start();
    node.wait_ready();
    log_in(&node);

    run(&node, &["shutdown"]);
    assert_eq!(node.exit_code(), 0);
    dir
}

fn set_format_version(dir: &ClusterDir, version: u32) {
    let journal = rusqlite::Connection::open(dir.path("cas1/state/journal")).unwrap();
    journal
        .pragma_update(None, "user_version", version)
        .unwrap();
}

fn start_waiting(dir: &ClusterDir) -> NodeProcess {
    let node = configure(dir, "cas1").start();
    wait_for_status(&node, "the journal of cas2. Start or reconnect cas2.");
    node
}

fn join(dir: &ClusterDir, seed: &NodeProcess) -> NodeProcess {
    let seeds = format!("cluster.seeds={}", seed.cluster);
    let node = configure(dir, "cas2").set(&seeds).start();
    node.wait_ready();
    node
}

fn configure(dir: &ClusterDir, name: &str) -> NodeBuilder {
    dir.node(name)
        .set("tickets.snapshot=journal")
        .set("tickets.snapshot_wait=1h")
}

fn discard(dir: &ClusterDir, options: &[&str]) -> CommandOutput {
    let config = dir.path_string("cas1/castor.toml");
    castor(&[&["journal", "discard", "--config", &config], options].concat())
}

fn wait_for_status(node: &NodeProcess, text: &str) {
    node.wait_until(text, || run(node, &["status"]).stdout.contains(text));
}

fn restore(node: &NodeProcess) -> Value {
    let status: Value = serde_json::from_str(&get(&node.ops, "/status").1).unwrap();
    status["journal"]["restore"].clone()
}

fn count_sessions(node: &NodeProcess) -> usize {
    node.wait_ready();
    let list = parse(&run(node, &["sessions", "list", "--json"]));
    list["sessions"].as_array().unwrap().len()
}

fn journal_findings(node: &NodeProcess) -> Vec<String> {
    let report = parse(&run(node, &["doctor", "--json"]));
    let findings = report["findings"].as_array().unwrap().iter();
    let codes = findings.map(|finding| finding["code"].as_str().unwrap().to_owned());
    codes
        .filter(|code| code.starts_with("journal") || code.starts_with("sessions"))
        .collect()
}

fn run(node: &NodeProcess, args: &[&str]) -> CommandOutput {
    castor(&[args, &["--socket", node.socket()]].concat())
}

fn parse(output: &CommandOutput) -> Value {
    serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

#[track_caller]
fn assert_failure(output: &CommandOutput, text: &str) {
    assert!(
        output.code == 1 && output.stderr.contains(text),
        "{output:?}"
    );
}
