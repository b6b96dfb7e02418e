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
use castor_replication::driver::surroundings::{
    AsyncUdpSocket, RecvMeta, Surroundings, Transmit, UdpPoller,
};
use castor_replication::driver::{
    LinkMetrics, NetEvent, Network, NetworkConfig, Transport, fresh_incarnation,
};
use castor_replication::engine::Upgrade;
use prometheus::Registry;

use crate::world::{PATIENCE, POLL_INTERVAL, Process, World, bulk, fast, name, stream};

/// A node that speaks wire versions up to this one.
fn start(
    world: &World,
    node: &str,
    at: SocketAddr,
    seeds: &[SocketAddr],
    newest: WireVersion,
) -> Process {
    world.start_with(config(node, at, seeds, newest))
}

fn config(node: &str, at: SocketAddr, seeds: &[SocketAddr], newest: WireVersion) -> NetworkConfig {
    let me = Member {
        node: name(node),
        incarnation: fresh_incarnation().unwrap(),
    };
    let seeds = seeds.iter().map(SocketAddr::to_string).collect();
    let mut config = NetworkConfig::new(me, at, at, seeds);
    config.wire = VersionRange::capped(Some(newest.number()));
    config
}

/// An address on which no process listens.
fn free() -> SocketAddr {
    UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
}

/// Returns when both nodes are linked, keep this many connections, and receive each other's
/// messages on every lane.
fn sound(nodes: &mut [Process; 2], connections: usize) {
    let members = nodes.each_ref().map(|node| node.me.clone());
    let [first, second] = nodes;
    first.until_linked(&members[1]);
    second.until_linked(&members[0]);
    // A call to a node that is linked already makes another connection for a moment.
    let (end, mut since) = (Instant::now() + PATIENCE, Instant::now());
    while since.elapsed() < Duration::from_millis(300) {
        let counts = [&*first, &*second].map(|node| node.network.connections());
        if counts != [connections; 2] {
            since = Instant::now();
        }
        assert!(since < end, "{counts:?} connections, not {connections}");
        std::thread::sleep(POLL_INTERVAL);
    }
    for node in [first, second] {
        node.expect_none(Duration::from_millis(1), |event| {
            matches!(event, NetEvent::LinkDown(_) | NetEvent::LinkUp(_))
        });
    }
    for (from, to) in [(0, 1), (1, 0)] {
        let all = [fast(1), stream(2), bulk(3)];
        for message in &all {
            nodes[from].network.post(&members[to], message).unwrap();
        }
        let heard = nodes[to].messages(&members[from], all.len());
        assert!(all.iter().all(|said| heard.contains(said)), "{heard:?}");
    }
}

#[test]
fn two_nodes_have_one_connection_whoever_knows_the_other() {
    let world = World::new("blue");
    for (known, caller) in [("n1", "n2"), ("n2", "n1")] {
        let first = world.start(known, &[]);
        let second = world.start(caller, &[first.address()]);
        sound(&mut [first, second], 1);
    }
}

#[test]
fn two_nodes_that_call_each_other_at_the_same_moment_have_one_connection() {
    let world = World::new("blue");
    for _ in 0..5 {
        let (one, other) = (free(), free());
        let first = world.start_at("n1", one, &[other]);
        let second = world.start_at("n2", other, &[one]);
        sound(&mut [first, second], 1);
    }
}

#[test]
fn a_node_of_an_older_version_has_a_connection_each_way() {
    let world = World::new("blue");
    let here = ([127, 0, 0, 1], 0).into();
    for (known, caller) in [("n1", "n2"), ("n2", "n1")] {
        for (one, other) in [(WireVersion::V2, CURRENT), (CURRENT, WireVersion::V2)] {
            let first = start(&world, known, here, &[], one);
            let second = start(&world, caller, here, &[first.address()], other);
            sound(&mut [first, second], 2);
        }
    }
}

#[test]
fn a_node_that_starts_again_with_a_newer_version_needs_one_connection_less() {
    let world = World::new("blue");
    for (stays, restarts) in [("n1", "n2"), ("n2", "n1")] {
        let here = ([127, 0, 0, 1], 0).into();
        let first = start(&world, stays, here, &[], CURRENT);
        let seeds = [first.address()];
        let second = start(&world, restarts, here, &seeds, WireVersion::V2);
        let mut nodes = [first, second];
        sound(&mut nodes, 2);
        let [first, second] = nodes;
        let at = second.kill();
        let second = start(&world, restarts, at, &seeds, CURRENT);
        sound(&mut [first, second], 1);
    }
}

/// A node that came while the upgrade was being finished is not half linked, and does not continue
/// alone.
#[test]
fn once_the_upgrade_is_finished_a_node_of_an_older_version_loses_its_link_and_stops() {
    let world = World::new("blue");
    let here = ([127, 0, 0, 1], 0).into();
    for (newer, older) in [("n1", "n2"), ("n2", "n1")] {
        let first = start(&world, newer, here, &[], CURRENT);
        let second = start(&world, older, here, &[first.address()], WireVersion::V2);
        let mut nodes = [first, second];
        sound(&mut nodes, 2);
        let [first, second] = &mut nodes;
        first.network.set_upgrade(Upgrade::Finished);
        first.expect("end of the link", PATIENCE, |event| {
            matches!(event, NetEvent::LinkDown(_)).then_some(())
        });
        let why = second.expect("end", PATIENCE, |event| match event {
            NetEvent::Fatal(why) => Some(why),
            _ => None,
        });
        assert!(why.contains("finished an upgrade"), "{why}");
        assert!(first.metrics.rejected_count("version") > 0);
    }
}

/// Somebody has installed a release that is too new on one host. That is a reason to stop only for a node that would start
/// alone: not for one that serves, and not for one that another peer takes.
#[test]
fn a_node_of_too_new_a_release_stops_only_who_would_start_alone() {
    let world = World::new("blue");
    let here = ([127, 0, 0, 1], 0).into();
    let mut stranger = config("n1", here, &[], CURRENT);
    let (min, max) = (CURRENT.number() + 1, CURRENT.number() + 2);
    stranger.wire = VersionRange { min, max };
    let stranger = world.start_with(stranger);
    let peer = world.start("n3", &[]);
    // After so many refusals it has been refused for longer than it takes to stop.
    for (phase, has_peer, enough) in [
        (Phase::Ready, false, Some(2)),
        (Phase::Empty, true, Some(4)),
        (Phase::Empty, false, None),
    ] {
        let mut seeds = vec![stranger.address()];
        seeds.extend(has_peer.then(|| peer.address()));
        let mut caller = config("n2", here, &seeds, CURRENT);
        caller.phase = phase;
        let refused = stranger.metrics.rejected_count("version");
        let mut caller = world.start_with(caller);
        let is_fatal = |event: &NetEvent| matches!(event, NetEvent::Fatal(_));
        let Some(enough) = enough else {
            caller.expect("end", PATIENCE, |event| is_fatal(&event).then_some(()));
            continue;
        };
        let end = Instant::now() + PATIENCE;
        while stranger.metrics.rejected_count("version") < refused + enough {
            assert!(Instant::now() < end, "it is called again");
            std::thread::sleep(POLL_INTERVAL);
        }
        caller.expect_none(Duration::from_millis(1), is_fatal);
    }
}

/// Alone it would serve without any session, and sign out everybody whom the proxy sends to it.
#[test]
fn a_node_that_skips_a_release_stops_and_says_which_versions_do_not_meet() {
    let world = World::new("blue");
    let here = ([127, 0, 0, 1], 0).into();
    let mut cluster = config("n1", here, &[], CURRENT);
    cluster.phase = Phase::Ready;
    let mut cluster = world.start_with(cluster);
    let mut newcomer = config("n2", here, &[cluster.address()], CURRENT);
    let (min, max) = (CURRENT.number() + 2, CURRENT.number() + 3);
    newcomer.wire = VersionRange { min, max };
    let mut newcomer = world.start_with(newcomer);
    let why = newcomer.expect("end", PATIENCE, |event| match event {
        NetEvent::Fatal(why) => Some(why),
        _ => None,
    });
    for part in [
        &format!("this node speaks {min}-{max}"),
        &format!("the other one {}", VersionRange::SUPPORTED),
        "one release at a time",
    ] {
        assert!(why.contains(part), "{why}");
    }
    cluster.expect_none(Duration::from_millis(1), |event| {
        matches!(event, NetEvent::Fatal(_))
    });
}

#[test]
fn a_node_that_knows_nobody_is_found_again_after_its_restart() {
    let world = World::new("blue");
    for (restarts, stays) in [("n1", "n2"), ("n2", "n1")] {
        let first = world.start(restarts, &[]);
        let seeds = [first.address()];
        let second = world.start(stays, &seeds);
        let mut nodes = [first, second];
        sound(&mut nodes, 1);
        let [first, second] = nodes;
        let at = first.kill();
        let first = world.start_at(restarts, at, &[]);
        sound(&mut [first, second], 1);
    }
}

/// Renews certificates while both nodes send; no message may be lost, doubled or reordered.
fn renew(newest: WireVersion, connections: usize, renewed: &[usize]) {
    let world = World::new("blue");
    let here = ([127, 0, 0, 1], 0).into();
    let first = start(&world, "n1", here, &[], newest);
    let second = start(&world, "n2", here, &[first.address()], newest);
    let mut nodes = [first, second];
    sound(&mut nodes, connections);
    let members = nodes.each_ref().map(|node| node.me.clone());
    let mut sent = 0;
    let mut received = [Vec::new(), Vec::new()];
    for round in 1..=3 {
        for node in renewed {
            let identity = world.identity(members[*node].node.as_str());
            nodes[*node].network.set_identity(&identity).unwrap();
        }
        let end = Instant::now() + Duration::from_millis(500);
        while sent < round * 20 || Instant::now() < end {
            for (from, to) in [(0, 1), (1, 0)] {
                nodes[from]
                    .network
                    .post(&members[to], &stream(sent))
                    .unwrap();
            }
            sent += 1;
            for (from, to) in [(0, 1), (1, 0)] {
                receive(&mut nodes[to], &members[from], &mut received[to]);
            }
        }
    }
    let expected: Vec<PeerMessage> = (0..sent).map(stream).collect();
    for (from, to) in [(0, 1), (1, 0)] {
        while received[to].len() < expected.len() {
            receive(&mut nodes[to], &members[from], &mut received[to]);
        }
        assert!(received[to] == expected, "lost, doubled or out of order");
        assert_eq!(nodes[to].metrics.rejected_count("replay"), 0);
    }
    sound(&mut nodes, connections);
}

fn receive(node: &mut Process, from: &Member, all: &mut Vec<PeerMessage>) {
    all.extend(node.expect("messages", PATIENCE, |event| match event {
        NetEvent::Messages(member, messages) if member == *from => Some(messages),
        NetEvent::LinkDown(member) => panic!("link to {member:?} went down"),
        _ => None,
    }));
}

#[test]
fn the_certificate_of_whoever_made_the_connection_is_renewed_under_load() {
    renew(CURRENT, 1, &[0]);
}

#[test]
fn the_certificate_of_whoever_was_called_is_renewed_under_load() {
    renew(CURRENT, 1, &[1]);
}

#[test]
fn both_certificates_are_renewed_at_once_under_load() {
    renew(CURRENT, 1, &[1, 0]);
    renew(WireVersion::V2, 2, &[0, 1]);
}

/// What happens to the datagrams that a node sends.
#[derive(Debug, Default)]
struct Line {
    sent: AtomicUsize,
    /// They are lost.
    cut: AtomicBool,
}

#[derive(Debug)]
struct Watched {
    socket: Arc<dyn AsyncUdpSocket>,
    line: Arc<Line>,
}

impl AsyncUdpSocket for Watched {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        if self.line.cut.load(Relaxed) {
            return Ok(());
        }
        let bytes = transmit.contents.len();
        let count = bytes.div_ceil(transmit.segment_size.unwrap_or(bytes));
        self.line.sent.fetch_add(count, Relaxed);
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

/// The settings of a node whose datagrams are watched.
fn watched(node: &str, seeds: &[SocketAddr]) -> (NetworkConfig, Arc<Line>) {
    let mut config = config(node, ([127, 0, 0, 1], 0).into(), seeds, CURRENT);
    let line = Arc::new(Line::default());
    let (watched, bind) = (Arc::clone(&line), Surroundings::default().bind);
    config.surroundings.bind = Arc::new(move |listen| {
        let (socket, line) = (bind(listen)?, Arc::clone(&watched));
        Ok(Arc::new(Watched { socket, line }))
    });
    (config, line)
}

/// As in the server, the network has one thread, which it shares with the code that posts messages.
#[tokio::test]
async fn what_is_said_at_once_on_several_lanes_leaves_in_one_datagram() {
    let world = World::new("blue");
    let (config, line) = watched("n1", &[]);
    let (me, identity) = (config.me.clone(), world.identity("n1"));
    let metrics = LinkMetrics::register(&Registry::new()).unwrap();
    let network = Network::start(config, &identity, Arc::clone(&world.ring), metrics);
    let (network, mut events) = network.await.unwrap();
    let seeds = [network.advertise()];
    let mut other = tokio::task::spawn_blocking(move || world.start("n2", &seeds))
        .await
        .unwrap();
    while !matches!(events.recv().await, Some(NetEvent::LinkUp(_))) {}
    let mut fewest = usize::MAX;
    // Gossip and keep-alives send datagrams of their own now and then.
    for _ in 0..20 {
        let before = line.sent.load(Relaxed);
        for message in [fast(1), stream(2), bulk(3)] {
            network.post(&other.me, &message).unwrap();
        }
        let mut heard = 0;
        while heard < 3 {
            if let Some(NetEvent::Messages(from, messages)) = other.events.recv().await {
                assert_eq!(from, me);
                heard += messages.len();
            }
        }
        fewest = fewest.min(line.sent.load(Relaxed) - before);
    }
    assert_eq!(fewest, 1);
    tokio::task::spawn_blocking(move || drop(other))
        .await
        .unwrap();
}

#[test]
fn a_cut_one_way_or_both_is_noticed_at_both_ends_and_heals() {
    let world = World::new("blue");
    for cut in [[true, true], [true, false], [false, true]] {
        let (config, one) = watched("n1", &[]);
        let first = world.start_with(config);
        let (config, other) = watched("n2", &[first.address()]);
        let second = world.start_with(config);
        let mut nodes = [first, second];
        sound(&mut nodes, 1);
        let set = |cut: [bool; 2]| {
            one.cut.store(cut[0], Relaxed);
            other.cut.store(cut[1], Relaxed);
        };
        set(cut);
        for node in &mut nodes {
            node.expect("end of the link", PATIENCE, |event| match event {
                NetEvent::LinkDown(_) => Some(()),
                _ => None,
            });
        }
        set([false, false]);
        sound(&mut nodes, 1);
    }
}
