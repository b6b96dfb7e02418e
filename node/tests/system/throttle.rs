//! Tests that failed logins on three nodes add up, and that an operator can clear them on any node.

use std::time::Duration;

use crate::support::demo::DemoCluster;
use crate::support::response::BufferedResponse;
use crate::support::wait;

const SERVICE: &str = "http://127.0.0.1:8000/throttle";
/// Long enough for a failure to reach all nodes, even on a busy machine.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);
const CLIENT_ADDRESS: &str = "192.0.2.7";
const OTHER_ADDRESS: &str = "198.51.100.7";

fn attempt(demo: &DemoCluster, node: usize, address: &str, is_correct: bool) -> BufferedResponse {
    let cluster = &demo.cluster;
    let password = if is_correct {
        &cluster.password
    } else {
        &cluster.wrong_password
    };
    let url = &cluster.nodes[node].url;
    let mut user = demo.client().with_address(address);
    user.log_in_as(url, SERVICE, &cluster.username, password)
}

/// Returns the demo user's failure count in `throttle list`, and whether logins are refused.
fn throttle_state(demo: &DemoCluster, node: usize) -> (u64, bool) {
    let user = demo.cluster.username.as_str();
    let command = ["throttle", "list", "--all", "--user", user, "--json"];
    let output = demo.admin(node, &command);
    assert!(output.status.success(), "{output:?}");
    let list: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let rows = list["throttles"].as_array().expect("a list");
    let row = rows.iter().find(|row| row["by"] == "user");
    row.map_or((0, false), |row| {
        assert_eq!(row["address"], CLIENT_ADDRESS);
        let failures = row["failures"].as_u64().expect("a number");
        (failures, row["until"].is_string())
    })
}

fn wait_for(demo: &DemoCluster, node: usize, expected: (u64, bool)) {
    let description = format!("node {node} counts {expected:?}");
    wait::until(&description, REPLICATION_TIMEOUT, || {
        (throttle_state(demo, node) == expected).then_some(())
    });
}

#[test]
fn failures_add_up_across_nodes_and_operator_clears_them() {
    let limits = ["user_failures=3", "first_delay=5m"];
    let limits = limits.map(|limit| format!("authn.throttle.{limit}"));
    let demo = DemoCluster::start_with(&["--set", &limits[0], "--set", &limits[1]]);
    for node in 0..3 {
        assert_eq!(attempt(&demo, node, CLIENT_ADDRESS, false).status, 401);
    }
    for node in 0..3 {
        wait_for(&demo, node, (3, true));
        let refused = attempt(&demo, node, CLIENT_ADDRESS, true);
        assert_eq!(
            refused.status, 423,
            "even the correct password is throttled"
        );
        assert!(!refused.header("retry-after").is_empty());
        assert!(
            refused.body.contains("type=\"password\""),
            "the form is shown again"
        );
        let metric = "castor_authn_throttled_total";
        assert!(demo.metric_with_label(node, metric, "by=\"user\"") >= 1.0);
        let from_other_address = attempt(&demo, node, OTHER_ADDRESS, true);
        assert_eq!(
            from_other_address.status, 302,
            "the user can log in from another address"
        );
    }
    let listing = demo.admin(0, &["throttle", "list"]);
    let listing = String::from_utf8_lossy(&listing.stdout).into_owned();
    assert!(
        listing.contains(&demo.cluster.username) && listing.contains(CLIENT_ADDRESS),
        "{listing}"
    );

    let user = demo.cluster.username.as_str();
    let cleared = demo.admin(1, &["throttle", "clear", "--user", user]);
    assert!(cleared.status.success(), "{cleared:?}");
    for node in 0..3 {
        wait_for(&demo, node, (0, false));
    }
    assert_eq!(attempt(&demo, 2, CLIENT_ADDRESS, true).status, 302);
}
