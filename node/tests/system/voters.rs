//! Tests TOTP codes while the voters change or restart, or while two of three are down.

use std::fs;
use std::time::Duration;

use crate::support::codes;
use crate::support::demo::{DemoCluster, signal};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/voters";

fn doctor(demo: &DemoCluster) -> String {
    let output = demo.admin(0, &["doctor"]);
    String::from_utf8(output.stdout).expect("valid UTF-8")
}

fn set_target(demo: &DemoCluster, node: usize, voters: &[&str]) {
    let (mut table, node) = (demo.config(node), &demo.cluster.nodes[node]);
    table["factors"]
        .as_table_mut()
        .expect("a section")
        .insert("voters".to_owned(), voters.to_vec().into());
    fs::write(&node.config, table.to_string()).expect("the configuration can be written");
    signal("HUP", node.pid);
}

#[test]
fn voter_change_follows_configuration_and_keeps_used_codes() {
    let demo = DemoCluster::start_with(&["--set", "http.rest=true"]);
    let step = codes::current_step();
    // Consume the current code, unless the demo already has.
    codes::log_in(&demo, 0, step);
    for target in [&["node1"][..], &["node2", "node3"]] {
        set_target(&demo, 0, target);
        wait::until("the targets differ", Duration::from_secs(30), || {
            (demo.status(2)["voters"]["blocked"]["reason"] == "targets_differ").then_some(())
        });
        (1..3).for_each(|node| set_target(&demo, node, target));
        for node in 0..3 {
            wait::until(
                "the new voter list is in effect",
                Duration::from_secs(30),
                || {
                    (demo.status(node)["voters"]["names"] == serde_json::json!(target))
                        .then_some(())
                },
            );
        }
        assert_eq!(codes::log_in(&demo, 1, step).status, 401);
    }
    assert_eq!(
        codes::log_in(&demo, 0, codes::current_step().max(step + 1)).status,
        201
    );
}

#[test]
fn last_voter_recovers_as_doctor_advises_and_keeps_sessions() {
    let mut demo = DemoCluster::start_with(&["--set", "http.rest=true"]);
    let survivor = demo.cluster.nodes[0].clone();
    let mut user = demo.client();
    user.log_in(&demo.cluster, &survivor.url, APP);
    demo.kill(1);
    demo.kill(2);

    wait::until(
        "doctor recommends a recovery",
        Duration::from_secs(30),
        || {
            doctor(&demo)
                .contains("castor voters recover")
                .then_some(())
        },
    );
    let refused = codes::log_in(&demo, 0, codes::current_step());
    assert_eq!(refused.status, 503, "{}", refused.body);

    let allowed = demo.admin(0, &["factors", "without-quorum", "--for", "1h"]);
    assert!(allowed.status.success(), "{allowed:?}");
    // The demo has already used the current code.
    let next_step = codes::current_step() + 1;
    assert_eq!(codes::log_in(&demo, 0, next_step).status, 201);
    assert_eq!(codes::log_in(&demo, 0, next_step).status, 401);
    assert_eq!(demo.metric(0, "castor_factor_without_quorum_total"), 1.0);
    demo.admin(0, &["factors", "without-quorum", "--off"]);
    assert_eq!(demo.metric(0, "castor_factor_without_quorum_allowed"), 0.0);

    set_target(&demo, 0, &["node1"]);
    wait::until(
        "doctor warns of a rollback",
        Duration::from_secs(30),
        || doctor(&demo).contains("voters-differ").then_some(()),
    );
    assert_eq!(
        demo.status(0)["voters"]["epoch"],
        0,
        "without a quorum, the configuration cannot change the voters"
    );
    assert!(demo.admin(0, &["voters", "recover"]).status.success());
    assert!(!demo.admin(0, &["voters", "recover"]).status.success());
    wait::until("codes are accepted", Duration::from_secs(90), || {
        let report = doctor(&demo);
        let is_found = report.contains("too-few-voters") || report.contains("silent-voters");
        (!is_found).then_some(())
    });
    codes::wait_for_step_after(next_step);
    let step = codes::current_step();
    let accepted = codes::log_in(&demo, 0, step);
    assert_eq!(accepted.status, 201, "{}", accepted.body);
    let replay = codes::log_in(&demo, 0, step);
    assert_eq!(replay.status, 401, "a code works once: {}", replay.body);
    user.next_ticket(&survivor.url, APP);
}

#[test]
fn rolling_restart_accepts_each_valid_code_exactly_once() {
    let mut demo =
        DemoCluster::start_with(&["--set", "http.rest=true", "--set", "http.drain_delay=0s"]);
    let step = codes::current_step();
    // Consume the current code, unless the demo already has.
    codes::log_in(&demo, 0, step);
    for node in 0..3 {
        demo.stop(node);
        demo.restart(node);
        demo.wait_ready(node);
    }
    // Now only two voters are left, and both have just restarted.
    demo.stop(0);
    let used = codes::log_in(&demo, 1, step);
    assert_eq!(used.status, 401, "{}", used.body);
    let fresh = codes::log_in(&demo, 2, codes::current_step().max(step + 1));
    assert_eq!(fresh.status, 201, "{}", fresh.body);
}
