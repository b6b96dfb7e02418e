//! Tests processes that crash, freeze and restart.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use castor_proto::ids::Member;
use castor_proto::seal::KeyRing;
use castor_replication::driver::{NetEvent, NetworkConfig, Transport, fresh_incarnation};
use castor_replication::engine::SeedStatus;

use crate::fixture::{NetFixture, POLL_INTERVAL, TIMEOUT, TestProcess, key, name, stream_message};

/// A silent link times out after 5 s, so anything faster than this did not rely on that timeout.
const BEFORE_IDLE_TIMEOUT: Duration = Duration::from_millis(3_500);

#[test]
fn killed_node_relinks_before_idle_timeout() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(3);
    for _round in 0..3 {
        let killed = nodes.remove(1);
        let old = killed.me.clone();
        let address = killed.kill();
        let seed = nodes[0].address();
        let start = Instant::now();
        let mut restarted = fixture.start_at(old.node.as_str(), address, &[seed]);
        let new = restarted.me.clone();
        for node in &mut nodes {
            node.wait_linked_within(&new, BEFORE_IDLE_TIMEOUT);
            restarted.wait_linked_within(&node.me, BEFORE_IDLE_TIMEOUT);
        }
        let elapsed = start.elapsed();
        assert!(elapsed < BEFORE_IDLE_TIMEOUT, "{elapsed:?}");
        for node in &nodes {
            node.network.post(&new, &stream_message(7)).unwrap();
            assert!(
                node.network.post(&old, &stream_message(7)).is_err(),
                "the old process is gone"
            );
        }
        nodes.insert(1, restarted);
    }
}

#[test]
fn gossip_detects_dead_node_before_idle_timeout() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(3);
    let dead = nodes[2].me.clone();
    for node in &mut nodes[..2] {
        node.wait_alive(&dead, true, TIMEOUT);
    }
    let start = Instant::now();
    nodes.remove(2).kill();
    for node in &mut nodes {
        node.wait_alive(&dead, false, TIMEOUT);
    }
    let elapsed = start.elapsed();
    eprintln!("found dead after {elapsed:?}");
    assert!(elapsed < BEFORE_IDLE_TIMEOUT, "{elapsed:?}");
}

#[test]
fn gossip_panic_preserves_links_and_membership() {
    let fixture = NetFixture::new("blue");
    let me = Member {
        node: name("n1"),
        incarnation: fresh_incarnation().unwrap(),
    };
    let loopback = ([127, 0, 0, 1], 0).into();
    let mut config = NetworkConfig::new(me.clone(), loopback, loopback, Vec::new());
    // The library adds this to the time at which a key was withdrawn, which panics.
    config.gossip.forget_after = Duration::MAX;
    let mut faulty = fixture.start_with(config);
    let mut other = fixture.start("n2", &[faulty.address()]);
    faulty.wait_alive(&other.me, true, TIMEOUT);
    other.wait_alive(&me, true, TIMEOUT);
    let generation = |seen_by: &TestProcess| {
        let members = seen_by.network.members();
        members
            .iter()
            .find(|seen| seen.member == me)
            .map(|seen| seen.generation)
    };
    let before = generation(&other);
    // A living node is not removed: the removal is withdrawn at once.
    faulty.network.clone().announce_removal(&other.me);
    let deadline = Instant::now() + TIMEOUT;
    while faulty.metrics.restarts("gossip") == 0 || generation(&other) <= before {
        assert!(Instant::now() < deadline, "gossip did not start again");
        std::thread::sleep(POLL_INTERVAL);
    }
    faulty.expect_none(Duration::from_secs(3), |event| match event {
        NetEvent::Fatal(_) | NetEvent::LinkDown(_) => true,
        NetEvent::Gossip(members) => members.iter().any(|seen| !seen.alive),
        _ => false,
    });
    faulty.network.post(&other.me, &stream_message(1)).unwrap();
    assert_eq!(other.receive(&me, 1), [stream_message(1)]);
    // The node still notices which peers die.
    let dead = other.me.clone();
    other.kill();
    faulty.wait_alive(&dead, false, TIMEOUT);
}

#[test]
fn cpu_load_causes_no_false_suspicion() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(3);
    let members: Vec<_> = nodes.iter().map(|node| node.me.clone()).collect();
    for node in &mut nodes {
        let me = node.me.clone();
        for member in members.iter().filter(|member| **member != me) {
            node.wait_alive(member, true, TIMEOUT);
        }
    }
    let busy = AtomicBool::new(true);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let mut sum = 0u64;
                while busy.load(Ordering::Relaxed) {
                    sum = std::hint::black_box(sum.wrapping_mul(31).wrapping_add(1));
                }
            });
        }
        let deadline = Instant::now() + Duration::from_secs(8);
        let is_suspicion = |event: &NetEvent| match event {
            NetEvent::Gossip(members) => members.iter().any(|member| !member.alive),
            NetEvent::LinkDown(_) => true,
            _ => false,
        };
        let mut suspected = Vec::new();
        while Instant::now() < deadline {
            for node in &mut nodes {
                while let Ok(event) = node.events.try_recv() {
                    if is_suspicion(&event) {
                        suspected.push(format!("{}: {event:?}", node.me.node));
                    }
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        busy.store(false, Ordering::Relaxed);
        assert!(suspected.is_empty(), "{suspected:?}");
    });
}

#[test]
fn duplicate_name_is_refused_with_holder_address() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let (first, peer) = (nodes[0].me.clone(), nodes[1].me.clone());
    let address = nodes[0].address();
    let mut duplicate = fixture.start("n1", &[nodes[1].address()]);
    let start = Instant::now();
    let reason = duplicate.expect("fatal error", TIMEOUT, |event| match event {
        NetEvent::Fatal(reason) => Some(reason),
        NetEvent::LinkUp(member) => panic!("linked to {member:?}"),
        _ => None,
    });
    assert!(reason.contains(&address.to_string()), "{reason}");
    assert!(
        start.elapsed() >= Duration::from_secs(2),
        "the duplicate retries before it gives up"
    );
    assert!(nodes[1].metrics.rejected_count("name_in_use") > 1);
    nodes[0].network.post(&peer, &stream_message(1)).unwrap();
    assert_eq!(nodes[1].receive(&first, 1), [stream_message(1)]);
    nodes[0].expect_none(Duration::from_millis(1), |event| {
        matches!(event, NetEvent::LinkDown(_) | NetEvent::Fatal(_))
    });
}

#[test]
fn frozen_process_loses_its_name_and_exits_on_waking() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let frozen = nodes.remove(0);
    let thaw = frozen.freeze();
    let mut successor = fixture.start("n1", &[nodes[0].address()]);
    let (successor_id, peer) = (successor.me.clone(), nodes[0].me.clone());
    nodes[0].wait_linked_within(&successor_id, Duration::from_secs(5));
    successor.wait_linked(&peer);
    drop(thaw);
    let mut woken = frozen;
    let reason = woken.expect("fatal error", TIMEOUT, |event| match event {
        NetEvent::Fatal(reason) => Some(reason),
        _ => None,
    });
    assert!(
        reason.contains(&successor.address().to_string()),
        "{reason}"
    );
    successor.network.post(&peer, &stream_message(1)).unwrap();
    assert_eq!(nodes[0].receive(&successor_id, 1), [stream_message(1)]);
}

#[test]
fn replaced_process_is_reported_down() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let frozen = nodes.remove(0);
    let thaw = frozen.freeze();
    let mut successor = fixture.start("n1", &[nodes[0].address()]);
    let (old, new) = (frozen.me.clone(), successor.me.clone());
    let (mut down, mut up) = (false, false);
    nodes[0].expect("link handover to the new process", TIMEOUT, |event| {
        match event {
            NetEvent::LinkDown(member) if member == old => down = true,
            NetEvent::LinkUp(member) if member == new => up = true,
            NetEvent::LinkDown(member) => panic!("the link to {member:?} went down"),
            _ => {}
        }
        (down && up).then_some(())
    });
    successor.wait_linked(&nodes[0].me);
    let links = nodes[0].network.links();
    assert_eq!(links.len(), 1, "{links:?}");
    assert_eq!(links[0].member, new);
    drop(thaw);
}

#[test]
fn frozen_peer_does_not_affect_other_links() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(3);
    let thaw = nodes[2].freeze();
    let (first, second) = (nodes[0].me.clone(), nodes[1].me.clone());
    let deadline = Instant::now() + Duration::from_secs(3);
    let mut number = 0;
    while number < 50 || Instant::now() < deadline {
        nodes[0]
            .network
            .post(&second, &stream_message(number))
            .unwrap();
        let sent = Instant::now();
        assert_eq!(nodes[1].receive(&first, 1), [stream_message(number)]);
        assert!(sent.elapsed() < BEFORE_IDLE_TIMEOUT, "{:?}", sent.elapsed());
        number += 1;
    }
    drop(thaw);
    let third = nodes[2].me.clone();
    nodes[0].wait_linked(&third);
}

#[test]
fn silent_seeds_are_counted() {
    let fixture = NetFixture::new("blue");
    let unused = std::net::UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let seed = fixture.start("n1", &[]);
    let mut node = fixture.start("n2", &[seed.address(), unused]);
    let silent = |event: NetEvent, expected: usize| match event {
        NetEvent::Seeds(seeds) => (seeds.silent == expected).then_some(()),
        _ => None,
    };
    node.expect("two silent seeds", TIMEOUT, |event| silent(event, 2));
    node.expect("one silent seed", TIMEOUT, |event| silent(event, 1));
    let _late = fixture.start_at("n3", unused, &[]);
    node.expect("no silent seed", TIMEOUT, |event| silent(event, 0));
}

#[test]
fn refusing_seed_still_counts_as_silent() {
    let fixture = NetFixture::new("blue");
    let seed = fixture.start("n1", &[]);
    // The same CA and cluster name, but different keys.
    let other = NetFixture {
        ring: std::sync::Arc::new(KeyRing::new(None, key(7), None).unwrap()),
        ..fixture
    };
    let mut node = other.start("n2", &[seed.address()]);
    node.expect("a refusal", TIMEOUT, |event| {
        matches!(event, NetEvent::Seeds(SeedStatus { refused: 1, .. })).then_some(())
    });
    seed.wait_for_rejections("unknown_key", 2);
    node.expect_none(Duration::from_millis(1), |event| {
        matches!(
            event,
            NetEvent::Seeds(SeedStatus { silent: 0, .. }) | NetEvent::LinkUp(_)
        )
    });
    // A "name in use" refusal is not a response either.
    let mut duplicate = other.start("n2", &[node.address()]);
    duplicate.expect("fatal error", TIMEOUT, |event| match event {
        NetEvent::Fatal(reason) => Some(reason),
        NetEvent::Seeds(SeedStatus { silent: 0, .. }) => panic!("a refusal counted as an answer"),
        _ => None,
    });
    // A seed that is the node's own address is not silent.
    let mut alone = start_self_seeded_node();
    alone.expect("no silent seed", TIMEOUT, |event| match event {
        NetEvent::Seeds(SeedStatus { silent: 0, .. }) => Some(()),
        _ => None,
    });
}

/// A node whose only seed is itself, by an address that it does not advertise.
fn start_self_seeded_node() -> TestProcess {
    let unused = std::net::UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let advertised = ([127, 0, 0, 2], unused.port()).into();
    let me = Member {
        node: name("n1"),
        incarnation: fresh_incarnation().unwrap(),
    };
    let listen = ([0, 0, 0, 0], unused.port()).into();
    let config = NetworkConfig::new(me, listen, advertised, vec![unused.to_string()]);
    NetFixture::new("blue").start_with(config)
}
