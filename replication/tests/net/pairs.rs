//! Tests that two nodes share one connection for both directions, and that a node with an older wire
//! version has one for each.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use castor_proto::ids::Member;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::version::{CURRENT, VersionRange, WireVersion};
use castor_replication::driver::environment::{
    AsyncUdpSocket, NetworkEnvironment, RecvMeta, Transmit, UdpPoller,
};
use castor_replication::driver::{
    LinkMetrics, NetEvent, Network, NetworkConfig, Transport, fresh_incarnation,
};
use castor_replication::engine::UpgradeState;
use prometheus::Registry;

use crate::fixture::{
    NetFixture, POLL_INTERVAL, TIMEOUT, TestProcess, bulk_message, fast_message, name,
    stream_message,
};

/// Starts a node that supports wire versions up to `max_wire`.
fn start(
    fixture: &NetFixture,
    node: &str,
    address: SocketAddr,
    seeds: &[SocketAddr],
    max_wire: WireVersion,
) -> TestProcess {
    fixture.start_with(config(node, address, seeds, max_wire))
}

fn config(
    node: &str,
    address: SocketAddr,
    seeds: &[SocketAddr],
    max_wire: WireVersion,
) -> NetworkConfig {
    let me = Member {
        node: name(node),
        incarnation: fresh_incarnation().unwrap(),
    };
    let seeds = seeds.iter().map(SocketAddr::to_string).collect();
    let mut config = NetworkConfig::new(me, address, address, seeds);
    config.wire = VersionRange::capped(Some(max_wire.number()));
    config
}

fn unused_address() -> SocketAddr {
    UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
}

/// Returns when both nodes are linked, keep this many connections, and receive each other's
/// messages on every lane.
fn assert_linked(nodes: &mut [TestProcess; 2], connections: usize) {
    let members = nodes.each_ref().map(|node| node.me.clone());
    let [first, second] = nodes;
    first.wait_linked(&members[1]);
    second.wait_linked(&members[0]);
    // Dialing an already linked node briefly opens an extra connection.
    let (deadline, mut since) = (Instant::now() + TIMEOUT, Instant::now());
    while since.elapsed() < Duration::from_millis(300) {
        let counts = [&*first, &*second].map(|node| node.network.connections());
        if counts != [connections; 2] {
            since = Instant::now();
        }
        assert!(
            since < deadline,
            "{counts:?} connections, not {connections}"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    for node in [first, second] {
        node.expect_none(Duration::from_millis(1), |event| {
            matches!(event, NetEvent::LinkDown(_) | NetEvent::LinkUp(_))
        });
    }
    for (from, to) in [(0, 1), (1, 0)] {
        let all = [fast_message(1), stream_message(2), bulk_message(3)];
        for message in &all {
            nodes[from].network.post(&members[to], message).unwrap();
        }
        let received = nodes[to].receive(&members[from], all.len());
        assert!(
            all.iter().all(|sent| received.contains(sent)),
            "{received:?}"
        );
    }
}

#[test]
fn pair_shares_one_connection_whichever_node_dials() {
    let fixture = NetFixture::new("blue");
    for (seed, dialer) in [("n1", "n2"), ("n2", "n1")] {
        let first = fixture.start(seed, &[]);
        let second = fixture.start(dialer, &[first.address()]);
        assert_linked(&mut [first, second], 1);
    }
}

#[test]
fn simultaneous_dials_yield_one_connection() {
    let fixture = NetFixture::new("blue");
    for _ in 0..5 {
        let (addr_a, addr_b) = (unused_address(), unused_address());
        let first = fixture.start_at("n1", addr_a, &[addr_b]);
        let second = fixture.start_at("n2", addr_b, &[addr_a]);
        assert_linked(&mut [first, second], 1);
    }
}

#[test]
fn version_3_links_although_an_upgrade_is_finished() {
    let fixture = NetFixture::new("blue");
    let loopback = ([127, 0, 0, 1], 0).into();

    for (wire_a, wire_b) in [(WireVersion::V3, CURRENT), (CURRENT, WireVersion::V3)] {
        let mut first = start(&fixture, "n1", loopback, &[], wire_a);
        first.network.set_upgrade(UpgradeState::Finished);
        let second = start(&fixture, "n2", loopback, &[first.address()], wire_b);

        assert_linked(&mut [first, second], 1);
    }
}

#[test]
fn older_version_uses_one_connection_per_direction() {
    let fixture = NetFixture::new("blue");
    let loopback = ([127, 0, 0, 1], 0).into();
    for (seed, dialer) in [("n1", "n2"), ("n2", "n1")] {
        for (wire_a, wire_b) in [(WireVersion::V2, CURRENT), (CURRENT, WireVersion::V2)] {
            let first = start(&fixture, seed, loopback, &[], wire_a);
            let second = start(&fixture, dialer, loopback, &[first.address()], wire_b);
            assert_linked(&mut [first, second], 2);
        }
    }
}

#[test]
fn upgraded_node_switches_to_shared_connection() {
    let fixture = NetFixture::new("blue");
    for (survivor, restarted) in [("n1", "n2"), ("n2", "n1")] {
        let loopback = ([127, 0, 0, 1], 0).into();
        let first = start(&fixture, survivor, loopback, &[], CURRENT);
        let seeds = [first.address()];
        let second = start(&fixture, restarted, loopback, &seeds, WireVersion::V2);
        let mut nodes = [first, second];
        assert_linked(&mut nodes, 2);
        let [first, second] = nodes;
        let address = second.kill();
        let second = start(&fixture, restarted, address, &seeds, CURRENT);
        assert_linked(&mut [first, second], 1);
    }
}

/// A node that joins while the upgrade is being finished must neither stay half linked nor continue
/// alone.
#[test]
fn finishing_upgrade_disconnects_and_stops_older_node() {
    let fixture = NetFixture::new("blue");
    let loopback = ([127, 0, 0, 1], 0).into();
    for (newer, older) in [("n1", "n2"), ("n2", "n1")] {
        let first = start(&fixture, newer, loopback, &[], CURRENT);
        let second = start(
            &fixture,
            older,
            loopback,
            &[first.address()],
            WireVersion::V2,
        );
        let mut nodes = [first, second];
        assert_linked(&mut nodes, 2);
        let [first, second] = &mut nodes;
        first.network.set_upgrade(UpgradeState::Finished);
        first.expect("LinkDown event", TIMEOUT, |event| {
            matches!(event, NetEvent::LinkDown(_)).then_some(())
        });
        let reason = second.expect("fatal error", TIMEOUT, |event| match event {
            NetEvent::Fatal(reason) => Some(reason),
            _ => None,
        });
        assert!(reason.contains("finished an upgrade"), "{reason}");
        assert!(first.metrics.rejected_count("version") > 0);
    }
}

/// One host runs a release that is too new. Its refusal must not stop a node that is serving, or
/// that another peer accepts.
#[test]
fn too_new_peer_stops_only_nodes_that_would_start_alone() {
    let fixture = NetFixture::new("blue");
    let loopback = ([127, 0, 0, 1], 0).into();
    let mut too_new = config("n1", loopback, &[], CURRENT);
    let (min, max) = (CURRENT.number() + 1, CURRENT.number() + 2);
    too_new.wire = VersionRange { min, max };
    let too_new = fixture.start_with(too_new);
    let peer = fixture.start("n3", &[]);
    // This many refusals take longer than the grace period before a node stops.
    for (phase, has_peer, refusals) in [
        (Phase::Ready, false, Some(2)),
        (Phase::Empty, true, Some(4)),
        (Phase::Empty, false, None),
    ] {
        let mut seeds = vec![too_new.address()];
        seeds.extend(has_peer.then(|| peer.address()));
        let mut dialer = config("n2", loopback, &seeds, CURRENT);
        dialer.phase = phase;
        let refused = too_new.metrics.rejected_count("version");
        let mut dialer = fixture.start_with(dialer);
        let is_fatal = |event: &NetEvent| matches!(event, NetEvent::Fatal(_));
        let Some(refusals) = refusals else {
            dialer.expect("fatal error", TIMEOUT, |event| {
                is_fatal(&event).then_some(())
            });
            continue;
        };
        let deadline = Instant::now() + TIMEOUT;
        while too_new.metrics.rejected_count("version") < refused + refusals {
            assert!(Instant::now() < deadline, "the node stopped redialing");
            std::thread::sleep(POLL_INTERVAL);
        }
        dialer.expect_none(Duration::from_millis(1), is_fatal);
    }
}

/// Otherwise it would serve without any sessions, and log out every user routed to it.
#[test]
fn node_that_skips_release_stops_and_reports_versions() {
    let fixture = NetFixture::new("blue");
    let loopback = ([127, 0, 0, 1], 0).into();
    let mut cluster = config("n1", loopback, &[], CURRENT);
    cluster.phase = Phase::Ready;
    let mut cluster = fixture.start_with(cluster);
    let mut newcomer = config("n2", loopback, &[cluster.address()], CURRENT);
    let (min, max) = (CURRENT.number() + 2, CURRENT.number() + 3);
    newcomer.wire = VersionRange { min, max };
    let mut newcomer = fixture.start_with(newcomer);
    let reason = newcomer.expect("fatal error", TIMEOUT, |event| match event {
        NetEvent::Fatal(reason) => Some(reason),
        _ => None,
    });
    for part in [
        &format!("this node speaks {min}-{max}"),
        &format!("the other one {}", VersionRange::SUPPORTED),
        "one release at a time",
    ] {
        assert!(reason.contains(part), "{reason}");
    }
    cluster.expect_none(Duration::from_millis(1), |event| {
        matches!(event, NetEvent::Fatal(_))
    });
}

#[test]
fn node_without_seeds_is_found_after_restart() {
    let fixture = NetFixture::new("blue");
    for (restarted, survivor) in [("n1", "n2"), ("n2", "n1")] {
        let first = fixture.start(restarted, &[]);
        let seeds = [first.address()];
        let second = fixture.start(survivor, &seeds);
        let mut nodes = [first, second];
        assert_linked(&mut nodes, 1);
        let [first, second] = nodes;
        let address = first.kill();
        let first = fixture.start_at(restarted, address, &[]);
        assert_linked(&mut [first, second], 1);
    }
}

/// Renews certificates while both nodes send; no message may be lost, duplicated or reordered.
fn check_renewal(max_wire: WireVersion, connections: usize, renewed: &[usize]) {
    let fixture = NetFixture::new("blue");
    let loopback = ([127, 0, 0, 1], 0).into();
    let first = start(&fixture, "n1", loopback, &[], max_wire);
    let second = start(&fixture, "n2", loopback, &[first.address()], max_wire);
    let mut nodes = [first, second];
    assert_linked(&mut nodes, connections);
    let members = nodes.each_ref().map(|node| node.me.clone());
    let mut sent = 0;
    let mut received = [Vec::new(), Vec::new()];
    for round in 1..=3 {
        for node in renewed {
            let identity = fixture.identity(members[*node].node.as_str());
            nodes[*node].network.set_identity(&identity).unwrap();
        }
        let deadline = Instant::now() + Duration::from_millis(500);
        while sent < round * 20 || Instant::now() < deadline {
            for (from, to) in [(0, 1), (1, 0)] {
                nodes[from]
                    .network
                    .post(&members[to], &stream_message(sent))
                    .unwrap();
            }
            sent += 1;
            for (from, to) in [(0, 1), (1, 0)] {
                receive(&mut nodes[to], &members[from], &mut received[to]);
            }
        }
    }
    let expected: Vec<PeerMessage> = (0..sent).map(stream_message).collect();
    for (from, to) in [(0, 1), (1, 0)] {
        while received[to].len() < expected.len() {
            receive(&mut nodes[to], &members[from], &mut received[to]);
        }
        assert!(
            received[to] == expected,
            "messages were lost, duplicated or reordered"
        );
        assert_eq!(nodes[to].metrics.rejected_count("replay"), 0);
    }
    assert_linked(&mut nodes, connections);
}

fn receive(node: &mut TestProcess, from: &Member, all: &mut Vec<PeerMessage>) {
    all.extend(node.expect("messages", TIMEOUT, |event| match event {
        NetEvent::Messages(member, messages) if member == *from => Some(messages),
        NetEvent::LinkDown(member) => panic!("link to {member:?} went down"),
        _ => None,
    }));
}

#[test]
fn dialer_certificate_is_renewed_under_load() {
    check_renewal(CURRENT, 1, &[0]);
}

#[test]
fn listener_certificate_is_renewed_under_load() {
    check_renewal(CURRENT, 1, &[1]);
}

#[test]
fn both_certificates_are_renewed_at_once_under_load() {
    check_renewal(CURRENT, 1, &[1, 0]);
    check_renewal(WireVersion::V2, 2, &[0, 1]);
}

/// Counts, and optionally drops, the datagrams that a node sends.
#[derive(Debug, Default)]
struct SocketTap {
    sent: AtomicUsize,
    drop_all: AtomicBool,
}

#[derive(Debug)]
struct TappedSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    tap: Arc<SocketTap>,
}

impl AsyncUdpSocket for TappedSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.tap.drop_all.load(Relaxed) {
            return Ok(());
        }
        let bytes = transmit.contents.len();
        let count = bytes.div_ceil(transmit.segment_size.unwrap_or(bytes));
        self.tap.sent.fetch_add(count, Relaxed);
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(cx, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

fn tapped_config(node: &str, seeds: &[SocketAddr]) -> (NetworkConfig, Arc<SocketTap>) {
    let mut config = config(node, ([127, 0, 0, 1], 0).into(), seeds, CURRENT);
    let tap = Arc::new(SocketTap::default());
    let (shared_tap, bind) = (Arc::clone(&tap), NetworkEnvironment::default().bind);
    config.environment.bind = Arc::new(move |listen| {
        let (socket, tap) = (bind(listen)?, Arc::clone(&shared_tap));
        Ok(Arc::new(TappedSocket { socket, tap }))
    });
    (config, tap)
}

/// As in the server, the network has one thread, which it shares with the code that posts messages.
#[tokio::test]
async fn messages_on_several_lanes_share_one_datagram() {
    let fixture = NetFixture::new("blue");
    let (config, tap) = tapped_config("n1", &[]);
    let (me, identity) = (config.me.clone(), fixture.identity("n1"));
    let metrics = LinkMetrics::register(&Registry::new()).unwrap();
    let network = Network::start(config, &identity, Arc::clone(&fixture.ring), metrics);
    let (network, mut events) = network.await.unwrap();
    let seeds = [network.advertise()];
    let mut other = tokio::task::spawn_blocking(move || fixture.start("n2", &seeds))
        .await
        .unwrap();
    while !matches!(events.recv().await, Some(NetEvent::LinkUp(_))) {}
    let mut fewest = usize::MAX;
    // Gossip and keep-alives send datagrams of their own now and then.
    for _ in 0..20 {
        let before = tap.sent.load(Relaxed);
        for message in [fast_message(1), stream_message(2), bulk_message(3)] {
            network.post(&other.me, &message).unwrap();
        }
        let mut received = 0;
        while received < 3 {
            if let Some(NetEvent::Messages(from, messages)) = other.events.recv().await {
                assert_eq!(from, me);
                received += messages.len();
            }
        }
        fewest = fewest.min(tap.sent.load(Relaxed) - before);
    }
    assert_eq!(fewest, 1);
    tokio::task::spawn_blocking(move || drop(other))
        .await
        .unwrap();
}

#[test]
fn one_way_and_two_way_partitions_are_detected_and_heal() {
    let fixture = NetFixture::new("blue");
    for cut in [[true, true], [true, false], [false, true]] {
        let (config, tap_a) = tapped_config("n1", &[]);
        let first = fixture.start_with(config);
        let (config, tap_b) = tapped_config("n2", &[first.address()]);
        let second = fixture.start_with(config);
        let mut nodes = [first, second];
        assert_linked(&mut nodes, 1);
        let set = |cut: [bool; 2]| {
            tap_a.drop_all.store(cut[0], Relaxed);
            tap_b.drop_all.store(cut[1], Relaxed);
        };
        set(cut);
        for node in &mut nodes {
            node.expect("LinkDown event", TIMEOUT, |event| match event {
                NetEvent::LinkDown(_) => Some(()),
                _ => None,
            });
        }
        set([false, false]);
        assert_linked(&mut nodes, 1);
    }
}
