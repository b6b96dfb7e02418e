//! Tests that a truncated users file or an empty services folder, as after a failed copy, removes
//! no session or service.

use std::fmt::Write as _;

use serde_json::Value;

use crate::support::{ClusterDir, NodeProcess, castor, get, log_in};

/// Returns entries for `size` more users, with the password hash from `original`.
fn extra_users(original: &str, size: usize) -> String {
    let hash = original.split('"').nth(3).unwrap();
    let mut text = String::new();
    for number in 0..size {
        write!(
            text,
            "[[user]]\nname = \"u{number}\"\npassword = \"{hash}\"\n"
        )
        .unwrap();
    }
    text
}

fn status(node: &NodeProcess) -> String {
    castor(&["status", "--socket", node.socket()]).stdout
}

fn session_count(node: &NodeProcess) -> usize {
    let output = castor(&["sessions", "list", "--json", "--socket", node.socket()]);
    let list: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    list["sessions"].as_array().map_or(usize::MAX, Vec::len)
}

#[test]
fn truncated_users_file_ends_no_session_until_confirmed() {
    let dir = ClusterDir::new();
    let original = dir.read("users.toml");
    dir.write(
        "users.toml",
        &format!("{}{original}", extra_users(&original, 12)),
    );
    let first = dir.node("cas1").start();
    first.wait_ready();
    let seed = format!("cluster.seeds={}", first.cluster);
    let second = dir.node("cas2").set(&seed).start();
    second.wait_ready();
    log_in(&second);

    dir.write("users.toml", &extra_users(&original, 6));
    for node in [&first, &second] {
        let message = "7 of 13 people are missing";
        node.wait_until("degraded", || status(node).contains(message));
    }
    let (_, metrics) = get(&first.ops, "/metrics");
    assert!(metrics.contains("\ncastor_degraded 1\n"));
    let confirm = |extra: &[&str]| {
        let command = ["config", "confirm", "--socket", first.socket()];
        castor(&[&command, extra].concat())
    };
    let unconfirmed = confirm(&[]);
    assert!(
        unconfirmed.code == 1
            && unconfirmed.stderr.contains("casuser")
            && unconfirmed.stderr.contains("--yes"),
        "{unconfirmed:?}"
    );
    assert_eq!(session_count(&first), 1);
    let confirmed = confirm(&["--yes"]);
    assert!(confirmed.stdout.contains("cas1, cas2"), "{confirmed:?}");
    second.wait_until("logged out", || session_count(&second) == 0);
    first.wait_until("no longer degraded", || {
        !status(&first).contains("degraded")
    });
    assert!(confirm(&[]).stdout.contains("nothing is missing"));
    let audit = dir.read("cas1/audit.log");
    assert!(audit.contains("confirmed as removed: 7 people"), "{audit}");
}

#[test]
fn empty_services_folder_removes_no_service() {
    let dir = ClusterDir::new();
    let path = |number: usize| format!("services/app-{number}.json");
    let write_definitions = || {
        for number in 1..=3 {
            let text = format!(
                r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "name": "n{number}", "id": {number},
                "serviceId": "^https://app{number}\\.example\\.org/.*"}}"#
            );
            dir.write(&path(number), &text);
        }
    };
    write_definitions();
    let node = dir.node("cas1").start();
    node.wait_ready();
    let is_registered = |number: usize| {
        let login = format!("/cas/login?service=https://app{number}.example.org/");
        get(&node.http, &login).0 == 200
    };
    assert!((1..=3).all(is_registered));
    std::fs::remove_file(dir.path(&path(1))).unwrap();
    node.wait_until("the service is removed", || !is_registered(1));

    std::fs::rename(dir.path("services"), dir.path("away")).unwrap();
    std::fs::create_dir(dir.path("services")).unwrap();
    node.wait_until("the missing definitions are reported", || {
        status(&node).contains("2 of 2 definitions are missing")
    });
    assert!(is_registered(2) && is_registered(3));
    // The replacement folder is watched too.
    write_definitions();
    node.wait_until("the definitions are restored", || {
        is_registered(1) && !status(&node).contains("degraded")
    });
}

#[test]
fn sessions_end_when_account_id_changes() {
    let dir = ClusterDir::new();
    let original = dir.read("users.toml");
    let with_id =
        |id: &str| original.replacen("[[user]]\n", &format!("[[user]]\nid = \"{id}\"\n"), 1);
    dir.write("users.toml", &with_id("first"));
    let node = dir.node("cas1").start();
    node.wait_ready();
    log_in(&node);
    assert_eq!(session_count(&node), 1);
    dir.write("users.toml", &with_id("second"));
    node.wait_until("logged out", || session_count(&node) == 0);
}
