//! Stops the whole cluster together and starts it again.

use std::fs;
use std::path::PathBuf;

use crate::support::client::{login_url, validate_url};
use crate::support::demo::{DemoCluster, READY_TIMEOUT};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/shutdown";
fn shut_down(demo: &DemoCluster) {
    let output = demo.admin(1, &["shutdown"]);
    assert!(output.status.success(), "{output:?}");
    wait::until("all nodes have exited", READY_TIMEOUT, || {
        (0..3).all(|node| demo.has_exited(node)).then_some(())
    });
}

fn start(demo: &mut DemoCluster, nodes: &[usize]) {
    nodes.iter().for_each(|node| demo.restart(*node));
    nodes.iter().for_each(|node| demo.wait_ready(*node));
}

fn state_file(demo: &DemoCluster, node: usize, suffix: &str) -> PathBuf {
    let config = &demo.cluster.nodes[node].config;
    config
        .with_file_name("state")
        .join(format!("sessions{suffix}"))
}

#[test]
fn snapshot_restores_active_sessions_once() {
    // Nodes wait until the tickets that they have issued have been used, or have expired.
    let lifetime = "tickets.st.life=2s";
    let wait = "tickets.snapshot_wait=1m";
    let snapshot = "tickets.snapshot=on-stop";
    let mut demo = DemoCluster::start_with(&["--set", snapshot, "--set", wait, "--set", lifetime]);
    let front = demo.cluster.front.clone();
    let (mut active, mut logged_out) = (demo.client(), demo.client());
    let unused = active.log_in(&demo.cluster, &front, APP);
    logged_out.log_in(&demo.cluster, &front, APP);
    // Keep a copy of the cookie from before the logout.
    let mut attacker = logged_out.clone();
    logged_out.get(&format!("{front}/logout"));
    shut_down(&demo);
    for node in 0..3 {
        assert!(state_file(&demo, node, "").exists(), "{}", demo.log());
    }

    start(&mut demo, &[0, 1, 2]);
    for node in 0..3 {
        let url = demo.cluster.nodes[node].url.clone();
        active.next_ticket(&url, APP);
        assert!(
            attacker.get(&login_url(&url, APP)).is_login_form(),
            "a logout must survive the restart"
        );
        wait::until("the restored snapshot is deleted", READY_TIMEOUT, || {
            let exists = ["", ".taken"].map(|suffix| state_file(&demo, node, suffix).exists());
            (exists == [false, false]).then_some(())
        });
    }
    let refused = active.get(&validate_url(&front, APP, &unused));
    assert!(
        refused.validation_result().is_err(),
        "service tickets are not kept"
    );

    // A node that starts alone cannot know whether its peers have changed the sessions since the
    // snapshot.
    shut_down(&demo);
    let config = &demo.cluster.nodes[0].config;
    let text = fs::read_to_string(config).expect("the configuration");
    let short_wait = text.replace("snapshot_wait = \"1m\"", "snapshot_wait = \"2s\"");
    assert_ne!(short_wait, text);
    fs::write(config, short_wait).expect("write the configuration");
    start(&mut demo, &[0]);
    let url = demo.cluster.nodes[0].url.clone();
    assert!(active.get(&login_url(&url, APP)).is_login_form());
    assert!(state_file(&demo, 0, ".unused").exists());
    active.log_in(&demo.cluster, &url, APP);
    start(&mut demo, &[1, 2]);
    for node in [1, 2] {
        wait::until("the snapshot is renamed to .unused", READY_TIMEOUT, || {
            state_file(&demo, node, ".unused").exists().then_some(())
        });
        active.next_ticket(&demo.cluster.nodes[node].url, APP);
    }
}
