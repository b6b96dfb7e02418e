//! Tests processes that must not join: one with a name that is in use, and a node of another
//! cluster.

use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::support::demo::{DemoCluster, castor};
use crate::support::wait;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts another process with the configuration of a node, on its own ports and socket.
fn spawn_extra_node(demo: &DemoCluster, index: usize, changes: &[&str]) -> Child {
    // The ports are released at once, and no other process on this machine asks for a port by number.
    let http = TcpListener::bind("127.0.0.1:0")
        .and_then(|l| l.local_addr())
        .expect("a port");
    let ops = TcpListener::bind("127.0.0.1:0")
        .and_then(|l| l.local_addr())
        .expect("a port");
    let cluster = UdpSocket::bind("127.0.0.1:0")
        .and_then(|s| s.local_addr())
        .expect("a port");
    let log = fs::File::create(demo.folder().join("stranger.txt")).expect("a log");
    let mut command = castor();
    command
        .args(["serve", "--config"])
        .arg(&demo.cluster.nodes[index].config);
    let socket = demo.folder().join("stranger.sock");
    for setting in [
        format!("http.listen={http}"),
        "http.primary_listen=127.0.0.1:0".to_owned(),
        format!("ops.listen={ops}"),
        format!("cluster.listen={cluster}"),
        format!("cluster.advertise={cluster}"),
        format!("ops.admin_socket={}", socket.display()),
    ] {
        command.args(["--set", &setting]);
    }
    for setting in changes {
        command.args(["--set", setting]);
    }
    command
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
        .expect("castor serve starts")
}

/// The address where a node listens for its peers.
fn address(demo: &DemoCluster, index: usize) -> String {
    let config = fs::read_to_string(&demo.cluster.nodes[index].config).expect("a configuration");
    let table: toml::Table = config.parse().expect("the configuration is TOML");
    table["cluster"]["listen"]
        .as_str()
        .expect("cluster.listen")
        .to_owned()
}

fn extra_node_log(demo: &DemoCluster) -> String {
    fs::read_to_string(demo.folder().join("stranger.txt")).unwrap_or_default()
}

#[test]
fn duplicate_node_name_is_refused_with_peer_address() {
    let demo = DemoCluster::start();
    let pids: Vec<u32> = demo.cluster.nodes.iter().map(|n| n.pid).collect();
    let state = demo.folder().join("stranger");
    let state = format!("node.state_folder={}", state.display());
    let mut duplicate = spawn_extra_node(&demo, 0, &[&state]);
    let exit_status = wait::poll(TIMEOUT, || {
        duplicate.try_wait().expect("poll the child process")
    });
    let _ = duplicate.kill();
    let exit_status = exit_status.unwrap_or_else(|| {
        panic!(
            "the duplicate node is still running:\n{}",
            extra_node_log(&demo)
        )
    });
    assert_eq!(exit_status.code(), Some(1), "{}", extra_node_log(&demo));
    let config = fs::read_to_string(&demo.cluster.nodes[0].config).expect("a configuration");
    let table: toml::Table = config.parse().expect("the configuration is TOML");
    let address = table["cluster"]["listen"].as_str().expect("cluster.listen");
    assert!(
        extra_node_log(&demo).contains(address),
        "no {address} in {}",
        extra_node_log(&demo)
    );
    for index in 0..pids.len() {
        assert!(
            demo.is_ready(index),
            "node {index} was disrupted by the duplicate node"
        );
    }
}

#[test]
fn node_of_another_cluster_is_refused_and_counted() {
    let demo = DemoCluster::start();
    // The second cluster has the same node names but a different CA.
    let mut other_cluster = DemoCluster::start_with(&["--nodes", "1"]);
    other_cluster.interrupt();
    let rejected = || {
        let nodes = 0..demo.cluster.nodes.len();
        nodes
            .map(|index| demo.metric(index, "castor_replication_rejected_total"))
            .sum::<f64>()
    };
    let members = |index| demo.metric(index, "castor_cluster_members");
    assert_eq!(rejected(), 0.0);
    let before = members(0);
    let seeds: Vec<String> = (0..3).map(|index| address(&demo, index)).collect();
    let seeds = format!("cluster.seeds={}", seeds.join(","));
    let mut foreign = spawn_extra_node(&other_cluster, 0, &[&seeds]);
    wait::until("the refusal is counted", TIMEOUT, || {
        (rejected() > 0.0).then_some(())
    });
    for index in 0..demo.cluster.nodes.len() {
        assert!(
            demo.is_ready(index),
            "node {index} was disrupted by the foreign node"
        );
        assert_eq!(
            members(index),
            before,
            "node {index} accepted it as a member"
        );
    }
    let run = |command: &str| {
        let socket = other_cluster.folder().join("stranger.sock");
        let output = castor().args([command, "--socket"]).arg(socket).output();
        let output = output.expect("castor runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), text)
    };
    wait::until("the foreign node reports the refusal", TIMEOUT, || {
        run("status").1.contains("has refused it").then_some(())
    });
    assert_eq!(run("start-alone"), (Some(0), "ready\n".to_owned()));
    foreign.kill().expect("kill the foreign node");
    foreign.wait().expect("wait for the foreign node");
}
