//! Tests key rotation, CA replacement and bans in a running cluster.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use serde_json::Value;

use crate::support::client::{login_url, validate_url};
use crate::support::demo::{DemoCluster, READY_TIMEOUT, castor};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/keys";

/// Runs a command on a node and returns its JSON.
fn run(demo: &DemoCluster, node: usize, command: &[&str]) -> Value {
    let output = demo.admin(node, &[command, &["--json"]].concat());
    assert!(output.status.success(), "{command:?}: {output:?}");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

/// Returns the id and role of each key of a node, the current one first.
fn list_keys(demo: &DemoCluster, node: usize) -> Vec<(String, String)> {
    let listed = run(demo, node, &["keys", "list"]);
    let text = |key: &Value, name: &str| key[name].as_str().expect("a string").to_owned();
    let listed = listed["keys"].as_array().expect("keys").iter();
    listed
        .map(|key| (text(key, "id"), text(key, "role")))
        .collect()
}

/// Starts users who obtain and validate tickets until `stop` is set. Each thread returns its ticket
/// count.
fn start_load(demo: &DemoCluster, stop: &Arc<AtomicBool>) -> Vec<thread::JoinHandle<usize>> {
    let cluster = &demo.cluster;
    let workers = (0..3).map(|_| {
        let (mut user, stop) = (demo.client(), Arc::clone(stop));
        let (front, username) = (cluster.front.clone(), cluster.username.clone());
        user.log_in(cluster, &front, APP);
        thread::spawn(move || {
            let visits = AtomicUsize::new(0);
            while !stop.load(Ordering::Relaxed) {
                let ticket = user.next_ticket(&front, APP);
                let response = user.get(&validate_url(&front, APP, &ticket));
                assert_eq!(response.validation_result().as_ref(), Ok(&username));
                visits.fetch_add(1, Ordering::Relaxed);
            }
            visits.into_inner()
        })
    });
    workers.collect()
}

#[test]
fn keys_rotate_under_load_and_reach_returning_node() {
    let demo = rotate_and_remove_keys();
    check_node_without_shared_key_exits(demo);
}

fn rotate_and_remove_keys() -> DemoCluster {
    let mut demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let mut early_user = demo.client();
    early_user.log_in(cluster, &cluster.front, APP);
    let stop = Arc::new(AtomicBool::new(false));
    let workers = start_load(&demo, &stop);
    let initial_keys = list_keys(&demo, 0);
    for node in [0, 1, 2] {
        let rotated = run(&demo, node, &["keys", "rotate"]);
        let current_keys = list_keys(&demo, (node + 1) % 3);
        assert_eq!(
            current_keys[0].0, rotated["key"],
            "every node uses the new key"
        );
        assert_eq!(
            current_keys.len(),
            initial_keys.len() + node + 1,
            "old keys are kept for decryption"
        );
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        assert!(worker.join().expect("no request failed under load") > 0);
    }
    early_user.next_ticket(&demo.cluster.nodes[1].url, APP);

    let offline = demo.cluster.nodes[2].name.clone();
    demo.kill(2);
    wait::until("the peers detect the failure", READY_TIMEOUT, || {
        let status = demo.status(0);
        let members = status["members"].as_array()?.clone();
        members
            .iter()
            .any(|member| member["state"] == "dead")
            .then_some(())
    });
    let refused = demo.admin(0, &["keys", "rotate"]);
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(refused.status.code(), Some(1), "{stderr}");
    assert!(stderr.contains(&offline), "{stderr}");
    run(&demo, 0, &["members", "remove", &offline]);
    run(&demo, 0, &["keys", "rotate"]);
    demo.restart(2);
    demo.wait_ready(2);
    wait::until("the restarted node has the new keys", READY_TIMEOUT, || {
        (list_keys(&demo, 2) == list_keys(&demo, 0)).then_some(())
    });
    early_user.next_ticket(&demo.cluster.nodes[2].url, APP);

    let listed = list_keys(&demo, 0);
    let (current, old) = (listed[0].0.clone(), listed[1].0.clone());
    for (key, reason) in [(current, "rotate"), (old.clone(), "--force")] {
        let refused = demo.admin(1, &["keys", "remove", &key]);
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(
            !refused.status.success() && stderr.contains(reason),
            "{stderr}"
        );
    }
    run(&demo, 1, &["keys", "remove", &old, "--force"]);
    for node in 0..3 {
        assert!(
            list_keys(&demo, node).iter().all(|(id, _)| *id != old),
            "every node has removed the key"
        );
    }

    // A session ends when the key that it began under is removed, even if its cookie has been
    // resealed since.
    for (id, _) in list_keys(&demo, 0).into_iter().skip(1) {
        run(&demo, 0, &["keys", "remove", &id, "--force"]);
    }
    let url = demo.cluster.nodes[1].url.clone();
    assert!(early_user.get(&login_url(&url, APP)).is_login_form());
    wait::until("no session is left", READY_TIMEOUT, || {
        let remaining = run(&demo, 2, &["sessions", "list"]);
        remaining["sessions"].as_array()?.is_empty().then_some(())
    });
    demo
}

/// If the node kept running, it would form an empty cluster next to the one that has the sessions.
fn check_node_without_shared_key_exits(mut demo: DemoCluster) {
    let offline = demo.cluster.nodes[2].name.clone();
    demo.kill(2);
    wait::until("the node can be removed", READY_TIMEOUT, || {
        let removed = demo.admin(0, &["members", "remove", &offline]);
        removed.status.success().then_some(())
    });
    let old = list_keys(&demo, 0)[0].0.clone();
    run(&demo, 0, &["keys", "rotate"]);
    run(&demo, 0, &["keys", "remove", &old, "--force"]);
    demo.restart(2);
    wait::until("the node stops", READY_TIMEOUT, || {
        demo.has_exited(2).then_some(())
    });
    assert!(demo.log().contains("castor keys export"));
    let ring = demo.admin(0, &["keys", "export"]);
    fs::write(demo.folder().join("pki/keyring"), ring.stdout).expect("the key ring");
    demo.restart(2);
    demo.wait_ready(2);
    assert_eq!(list_keys(&demo, 2), list_keys(&demo, 0));
}

#[test]
fn banned_node_stays_out_and_sessions_survive() {
    let mut demo = DemoCluster::start();
    let mut user = demo.client();
    user.log_in(&demo.cluster, &demo.cluster.front, APP);
    let before = list_keys(&demo, 0);
    let banned = demo.cluster.nodes[2].name.clone();
    let self_ban = demo.admin(2, &["members", "ban", &banned]);
    assert_eq!(self_ban.status.code(), Some(1), "a node cannot ban itself");
    run(&demo, 0, &["members", "ban", &banned]);
    wait::until("the banned node exits", READY_TIMEOUT, || {
        demo.has_exited(2).then_some(())
    });
    wait::until("the remaining nodes are healthy", READY_TIMEOUT, || {
        let healthy = |node| demo.status(node)["healthy"] == true;
        (healthy(0) && healthy(1)).then_some(())
    });
    let after = list_keys(&demo, 1);
    assert_ne!(
        after[0], before[0],
        "the node does not have the current key"
    );
    // The ban survives a restart of all other nodes.
    for node in [0, 1] {
        demo.kill(node);
        demo.restart(node);
        demo.wait_ready(node);
    }
    demo.restart(2);
    wait::until("the banned node exits again", READY_TIMEOUT, || {
        demo.has_exited(2).then_some(())
    });
    for node in [0, 1] {
        assert_eq!(list_keys(&demo, node)[0], after[0]);
        user.next_ticket(&demo.cluster.nodes[node].url, APP);
    }
}

#[test]
fn ca_is_replaced_under_load() {
    let demo = DemoCluster::start();
    let pki_dir = demo.folder().join("pki");
    let stop = Arc::new(AtomicBool::new(false));
    let workers = start_load(&demo, &stop);
    let folders: Vec<_> = demo
        .cluster
        .nodes
        .iter()
        .map(|node| (pki_dir.join(&node.name), node))
        .collect();
    for (folder, node) in &folders {
        fs::create_dir(folder).expect("a folder for the node");
        for file in ["node.pem", "node.key"] {
            fs::copy(node.config.with_file_name(file), folder.join(file))
                .expect("the node's identity");
        }
    }
    for step in 1..=3 {
        let renewed = castor()
            .args(["pki", "renew", "--authority", "--dir"])
            .arg(&pki_dir)
            .output();
        let renewed = renewed.expect("castor runs");
        assert!(renewed.status.success(), "{renewed:?}");
        for (folder, node) in &folders {
            fs::copy(
                folder.join("node.pem"),
                node.config.with_file_name("node.pem"),
            )
            .expect("install the certificate");
        }
        wait::until(
            "every node has reloaded its certificate",
            READY_TIMEOUT,
            || {
                let reloads = demo.log().matches("with the new certificate").count();
                (reloads >= 3 * step).then_some(())
            },
        );
        wait::until("all nodes are healthy", READY_TIMEOUT, || {
            (0..3)
                .all(|node| demo.status(node)["healthy"] == true)
                .then_some(())
        });
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        assert!(worker.join().expect("no request failed under load") > 0);
    }
}
