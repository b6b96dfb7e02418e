//! Tests that an attacker on the network between the nodes can neither read their traffic nor
//! affect them with junk packets.

use std::net::UdpSocket;
use std::time::Duration;

use crate::support::capture::{PacketCapture, any_contains};
use crate::support::client::{login_url, validate_url};
use crate::support::demo::DemoCluster;
use crate::support::wait;

const TIMEOUT: Duration = Duration::from_secs(10);
const APP: &str = "http://127.0.0.1:8001/wire-capture";

/// UDP ports of all nodes, from their own configuration.
fn cluster_ports(demo: &DemoCluster) -> Vec<u16> {
    let nodes = 0..demo.cluster.nodes.len();
    nodes.map(|i| demo.cluster_address(i).port()).collect()
}

#[test]
fn cluster_traffic_contains_no_plaintext() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let ports = cluster_ports(&demo);
    let capture = PacketCapture::start(ports.clone());
    let mut user = demo.client();
    let first = user.log_in(cluster, &cluster.nodes[0].url, APP);
    let response = demo
        .client()
        .get(&validate_url(&cluster.nodes[1].url, APP, &first));
    assert_eq!(response.validation_result().as_ref(), Ok(&cluster.username));
    let second = user.next_ticket(&cluster.nodes[2].url, APP);
    let marker = b"a marker that the capture must see";
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket
        .send_to(marker, ("127.0.0.1", ports[0]))
        .expect("send the marker");
    let packets = capture.stop();

    assert!(
        any_contains(&packets, marker),
        "the capture missed the marker packet"
    );
    let bytes: usize = packets.iter().map(Vec::len).sum();
    assert!(
        packets.len() > 20 && bytes > 4_000,
        "{} packets, {bytes} bytes",
        packets.len()
    );
    let mut secrets = vec![
        cluster.username.clone(),
        cluster.password.clone(),
        "wire-capture".to_owned(),
        first,
        second,
    ];
    // Shorter texts could occur in random bytes by accident.
    secrets.push("TGT-".to_owned());
    secrets.extend(
        cluster
            .nodes
            .iter()
            .map(|n| n.name.clone())
            .filter(|n| n.len() > 4),
    );
    // The keys under which gossip carries the state of a node.
    secrets.extend(["heartbeat", "incarnation", "replication", "ready"].map(str::to_owned));
    for secret in secrets {
        assert!(
            !any_contains(&packets, secret.as_bytes()),
            "{secret:?} was sent in plaintext"
        );
    }
}

#[test]
fn junk_packets_are_rejected_without_effect() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let ports = cluster_ports(&demo);
    let mut user = demo.client();
    user.log_in(cluster, &cluster.front, APP);
    let nodes = 0..cluster.nodes.len();
    let rejected = |index| demo.metric(index, "castor_replication_rejected_total");
    let before: Vec<f64> = nodes.clone().map(rejected).collect();
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    // A long header with an unknown version, a short header, and bytes that are neither.
    let mut long_header = vec![0xc3, 0xfa, 0xfa, 0xfa, 0xfa, 8, 1, 2, 3, 4, 5, 6, 7, 8, 0];
    long_header.resize(1_200, 0);
    let short_header = [0x40; 64].to_vec();
    let junk: Vec<u8> = (0..1_400u32).map(|i| (i * 7 % 251) as u8).collect();
    for round in 0..200 {
        for port in &ports {
            let packet = [&long_header, &short_header, &junk][round % 3];
            socket
                .send_to(packet, ("127.0.0.1", *port))
                .expect("send a packet");
        }
    }
    for index in nodes {
        wait::until("the rejected packets are counted", TIMEOUT, || {
            (rejected(index) > before[index]).then_some(())
        });
    }
    for (index, node) in cluster.nodes.iter().enumerate() {
        assert!(
            demo.is_ready(index),
            "{} is not ready after the junk packets",
            node.name
        );
        let ticket = user.next_ticket(&node.url, APP);
        let response = demo
            .client()
            .get(&validate_url(&cluster.front, APP, &ticket));
        assert_eq!(response.validation_result().as_ref(), Ok(&cluster.username));
    }
    let page = demo.client().get(&login_url(&cluster.front, APP));
    assert!(page.is_login_form());
}
