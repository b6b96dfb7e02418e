//! Tests files with errors. Only the invalid entries are ignored, and disabled users still lose
//! access.

use crate::support::{ClusterDir, NodeProcess, castor, get, log_in, try_login};

const INVALID_ENTRY: &str = "[[user]]\nname = \"x\npassword = 7\n";

fn session_count(node: &NodeProcess) -> usize {
    let output = castor(&["sessions", "list", "--json", "--socket", node.socket()]);
    let list: serde_json::Value = serde_json::from_str(&output.stdout).unwrap_or_default();
    list["sessions"].as_array().map_or(usize::MAX, Vec::len)
}

#[test]
fn disabling_user_takes_effect_despite_invalid_entry() {
    let dir = ClusterDir::new();
    let first = dir.node("cas1").start();
    first.wait_ready();
    // The users file of the second node does not change, so only the other node can end its sessions.
    let original = dir.read("users.toml");
    dir.write("others.toml", &original);
    let seed = format!("cluster.seeds={}", first.cluster);
    let users = format!("authn.file.path={}", dir.path_string("others.toml"));
    let second = dir.node("cas2").set(&seed).set(&users).start();
    second.wait_ready();
    log_in(&second);
    first.wait_until("the session is replicated", || session_count(&first) == 1);

    dir.write(
        "users.toml",
        &format!("{INVALID_ENTRY}{original}disabled = true\n"),
    );
    for node in [&first, &second] {
        node.wait_until("the session has ended", || session_count(node) == 0);
    }
    assert_eq!(try_login(&first).0, 401);
    assert!(
        first.log().contains("users.toml: line 2: "),
        "{}",
        first.log()
    );

    dir.write("users.toml", &original);
    first.wait_until("the user can log in again", || try_login(&first).0 == 200);
}

#[test]
fn node_starts_degraded_with_valid_entries() {
    let dir = ClusterDir::new();
    let original = dir.read("users.toml");
    dir.write("users.toml", &format!("{original}{INVALID_ENTRY}"));
    dir.write("services/app-1.json", "{ \"id\": 1, ]");
    let builder = dir.node("cas1");
    let check = castor(&["config", "check", "--config", builder.config()]);
    assert_eq!(check.code, 2, "{}", check.stdout);
    let errors = check.errors().join("\n");
    for part in ["users.toml: line 5: ", "app-1.json: line 1: ", "degraded"] {
        assert!(check.stderr.contains(part), "{part}: {errors}");
    }
    let node = builder.start();
    node.wait_ready();
    log_in(&node);
    let status = castor(&["status", "--socket", node.socket()]);
    assert_eq!(status.code, 0, "{}", status.stderr);
    for part in [
        "cas1 is ready, degraded",
        "degraded: users: ",
        "degraded: services: ",
    ] {
        assert!(status.stdout.contains(part), "{part}: {}", status.stdout);
    }
    let metric = |value: u8| {
        let (_, text) = get(&node.ops, "/metrics");
        text.contains(&format!("\ncastor_degraded {value}\n"))
    };
    assert!(metric(1));
    dir.write("users.toml", &original);
    std::fs::remove_file(dir.path("services/app-1.json")).unwrap();
    node.wait_until("no longer degraded", || metric(0));
}

#[test]
fn missing_sp_metadata_is_reported_but_not_fatal() {
    let dir = ClusterDir::new();
    let definition = format!(
        r#"{{"@class": "org.apereo.cas.support.saml.services.SamlRegisteredService", "id": 2, "name": "Library",
        "serviceId": "https://library.example.edu/saml", "metadataLocation": "{}"}}"#,
        dir.path_string("library.xml")
    );
    dir.write("services/library-2.json", &definition);
    let builder = dir.node("cas1");
    let check = castor(&["config", "check", "--config", builder.config()]);
    assert_eq!(check.code, 0, "{}", check.stderr);
    assert!(
        check.stdout.contains("logins to 1 service are refused"),
        "{}",
        check.stdout
    );
    for part in ["library-2.json: ", "library.xml: No such file"] {
        assert!(check.stderr.contains(part), "{part}: {}", check.stderr);
    }
}
