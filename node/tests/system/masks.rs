//! Tests that a password entered as the user name appears in no log, but can still be searched for.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use crate::support::demo::{DemoCluster, signal};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/masks";

fn find_refusals(demo: &DemoCluster, name: &str) -> Vec<Value> {
    let output = demo.admin(0, &["audit", "why", "--user", name, "--json"]);
    assert!(output.status.success(), "{output:?}");
    let mut result: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    serde_json::from_value(result["refusals"].take()).expect("a list")
}

#[test]
fn unknown_name_is_masked_even_during_directory_outage() {
    let demo = DemoCluster::start_with(&["--nodes", "2", "--ldap"]);
    let ldap = demo
        .cluster
        .ldap
        .clone()
        .expect("the demo has an LDAP server");
    let fail_login = |name: &str| {
        let mut user = demo.client();
        user.log_in_as(&demo.cluster.front, APP, name, "wrong")
            .status
    };
    assert_eq!(fail_login("Correct-Horse-1"), 401);
    assert_eq!(fail_login(&ldap.username), 401);
    let pid = fs::read_to_string(demo.folder().join("directory/slapd.pid"));
    signal(
        "KILL",
        pid.expect("slapd runs").trim().parse().expect("a number"),
    );
    wait::until(
        "the directory is unavailable",
        Duration::from_secs(10),
        || (fail_login("Correct-Horse-2") == 503).then_some(()),
    );
    for name in ["correct-horse-1", "CORRECT-HORSE-2"] {
        let result = wait::until("the refusal is found", Duration::from_secs(30), || {
            find_refusals(&demo, name).into_iter().next()
        });
        let mask = result["mask"].as_str().expect("a mask");
        assert!(
            mask.starts_with("masked:") && result["person"] == name,
            "{result}"
        );
    }
    let existing = &find_refusals(&demo, &ldap.username.to_uppercase())[0];
    assert_eq!(existing["person"], ldap.username.as_str());
    assert_eq!(existing["mask"], Value::Null);
    for node in ["node1", "node2"] {
        let folder = demo.folder().join(node);
        for file in ["audit/audit.log", "castor.log"] {
            let text = fs::read_to_string(folder.join(file)).expect("a file");
            assert!(!text.to_lowercase().contains("horse"), "{node}: {file}");
        }
    }
}
