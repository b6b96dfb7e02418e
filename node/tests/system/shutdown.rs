//! Stops the whole cluster together and starts it again.

use std::fs;
use std::path::PathBuf;

use crate::support::demo::{Demo, READY_LIMIT};
use crate::support::person::{login_url, validate_url};
use crate::support::wait;

const APP: &str = "http://127.0.0.1:8001/shutdown";
fn shut_down(demo: &Demo) {
    let output = demo.admin(1, &["shutdown"]);
    assert!(output.status.success(), "{output:?}");
    wait::until("all nodes end", READY_LIMIT, || {
        (0..3).all(|node| demo.has_ended(node)).then_some(())
    });
}

fn start(demo: &mut Demo, nodes: &[usize]) {
    nodes.iter().for_each(|node| demo.restart(*node));
    nodes.iter().for_each(|node| demo.wait_ready(*node));
}

fn state_file(demo: &Demo, node: usize, end: &str) -> PathBuf {
    let config = &demo.cluster.nodes[node].config;
    config
        .with_file_name("state")
        .join(format!("sessions{end}"))
}

#[test]
fn sessions_outlive_a_stop_of_all_nodes_once_and_ended_ones_do_not() {
    // Nodes wait until the tickets that they have issued have been used, or have expired.
    let life = "tickets.st.life=2s";
    let wait = "tickets.snapshot_wait=1m";
    let kept_on_stop = "tickets.snapshot=on-stop";
    let mut demo = Demo::start_with(&["--set", kept_on_stop, "--set", wait, "--set", life]);
    let front = demo.cluster.front.clone();
    let (mut stays, mut leaves) = (demo.person(), demo.person());
    let unused = stays.sign_in(&demo.cluster, &front, APP);
    leaves.sign_in(&demo.cluster, &front, APP);
    // What the browser of a person who signs out may still have.
    let mut thief = leaves.clone();
    leaves.get(&format!("{front}/logout"));
    shut_down(&demo);
    for node in 0..3 {
        assert!(state_file(&demo, node, "").exists(), "{}", demo.log());
    }

    start(&mut demo, &[0, 1, 2]);
    for node in 0..3 {
        let url = demo.cluster.nodes[node].url.clone();
        stays.next_ticket(&url, APP);
        assert!(
            thief.get(&login_url(&url, APP)).asks_for_password(),
            "signed out is signed out"
        );
        wait::until("the file is used up", READY_LIMIT, || {
            let left = ["", ".taken"].map(|end| state_file(&demo, node, end).exists());
            (left == [false, false]).then_some(())
        });
    }
    let refused = stays.get(&validate_url(&front, APP, &unused));
    assert!(refused.verdict().is_err(), "service tickets are not kept");

    // Alone, a node cannot know whether the others have gone on with the sessions since.
    shut_down(&demo);
    let config = &demo.cluster.nodes[0].config;
    let text = fs::read_to_string(config).expect("the configuration");
    let hasty = text.replace("snapshot_wait = \"1m\"", "snapshot_wait = \"2s\"");
    assert_ne!(hasty, text);
    fs::write(config, hasty).expect("another configuration");
    start(&mut demo, &[0]);
    let url = demo.cluster.nodes[0].url.clone();
    assert!(stays.get(&login_url(&url, APP)).asks_for_password());
    assert!(state_file(&demo, 0, ".unused").exists());
    stays.sign_in(&demo.cluster, &url, APP);
    start(&mut demo, &[1, 2]);
    for node in [1, 2] {
        wait::until("the file is set aside", READY_LIMIT, || {
            state_file(&demo, node, ".unused").exists().then_some(())
        });
        stays.next_ticket(&demo.cluster.nodes[node].url, APP);
    }
}
