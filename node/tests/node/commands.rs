//! Tests how commands find their node, accept former names, and refuse before they change anything.

use std::process::Command;

use crate::support::{ClusterDir, CommandOutput, NodeProcess, castor};

fn run(node: &NodeProcess, command: &str) -> CommandOutput {
    castor(
        &command
            .split(' ')
            .chain(["--socket", node.socket()])
            .collect::<Vec<_>>(),
    )
}

#[test]
fn rotation_changes_no_key_while_a_node_is_down() {
    let dir = ClusterDir::new();
    let first = dir.node("cas1").start();
    first.wait_ready();
    let second = dir
        .node("cas2")
        .set(&format!("cluster.seeds={}", first.cluster))
        .start();
    second.wait_ready();
    first.wait_until("cas2 is a member", || {
        run(&first, "members list").stdout.contains("cas2")
    });
    let before = run(&first, "keys list").stdout;
    second.signal("KILL");

    let refused = run(&first, "keys rotate");

    assert_eq!(run(&first, "keys list").stdout, before);
    assert!(
        refused.code == 1 && refused.stderr.contains("cas2 cannot be reached"),
        "{refused:?}"
    );
}

#[test]
fn rotation_changes_no_key_on_a_node_that_has_restarted_alone() {
    let dir = ClusterDir::new();
    let first = dir.node("cas1").start();
    first.wait_ready();
    let seeds = format!("cluster.seeds={}", first.cluster);
    let second = dir.node("cas2").set(&seeds).start();
    second.wait_ready();
    second.wait_until("cas2 has stored its peers", || {
        dir.path("cas2/state/peers").exists()
    });
    drop([first, second]);

    let alone = dir.existing_node("cas2").set(&seeds).start();
    alone.wait_ready();
    let before = run(&alone, "keys list").stdout;
    let refused = run(&alone, "keys rotate");

    assert_eq!(run(&alone, "keys list").stdout, before);
    assert!(
        refused.code == 1 && refused.stderr.contains("no majority of its seeds"),
        "{refused:?}"
    );
}

#[test]
fn renamed_setting_is_stored_under_the_key_that_older_nodes_read() {
    let dir = ClusterDir::new();
    let node = dir.node("cas1").start();
    node.wait_ready();

    assert_eq!(run(&node, "settings set factors.valid_for 2h").code, 0);

    for (command, expected) in [
        ("settings get factors.counts_for", "2h"),
        ("settings export", "factors.counts_for"),
        ("settings list", "factors.valid_for"),
        ("config show --running", "factors.valid_for = \"2h\""),
        ("config show --running --json", "factors.counts_for"),
    ] {
        let output = run(&node, command);
        assert!(output.stdout.contains(expected), "{command}: {output:?}");
    }
}

#[test]
fn former_command_names_are_aliases() {
    for (former, current) in [
        ("mfa pass", "factors bypass-code"),
        ("factors tokens give", "factors tokens assign"),
        ("factors tokens take", "factors tokens unassign"),
        ("pki renew --authority", "--ca"),
    ] {
        let output = castor(&former.split(' ').chain(["--help"]).collect::<Vec<_>>());
        assert!(output.stdout.contains(current), "{output:?}");
    }
}

#[test]
fn castor_config_selects_the_node_despite_unreadable_secrets() {
    let dir = ClusterDir::new();
    let node = dir.node("cas1").start();
    node.wait_ready();
    dir.write(
        "other.toml",
        &format!(
            "[ops]\nadmin_socket = {:?}\ntoken_file = \"missing\"\n",
            node.socket()
        ),
    );

    let output = Command::new(env!("CARGO_BIN_EXE_castor"))
        .args(["upgrade", "finish"])
        .env_clear()
        .env("CASTOR_CONFIG", dir.path("other.toml"))
        .output()
        .unwrap();

    assert!(
        output.stdout.starts_with(b"no upgrade is in progress") && output.stderr.is_empty(),
        "{output:?}"
    );
}

#[test]
fn config_check_reports_shared_port_and_duplicate_voter() {
    let dir = ClusterDir::new();
    let node = dir.node("cas1");
    let check = |setting| {
        castor(&[
            "config",
            "check",
            "--config",
            node.config(),
            "--set",
            "http.listen=127.0.0.1:8443",
            "--set",
            setting,
        ])
    };

    let shared = check("ops.listen=127.0.0.1:8443");
    let duplicate = check("factors.voters=cas1,cas2,cas2");

    assert!(
        shared.code == 2 && shared.stderr.contains("also used by http.listen"),
        "{shared:?}"
    );
    assert!(
        duplicate.code == 0 && duplicate.stderr.contains("cas2 is listed twice"),
        "{duplicate:?}"
    );
}
