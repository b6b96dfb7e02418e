//! Tests processes that die, stop, and come back.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use castor_proto::ids::Member;
use castor_proto::seal::KeyRing;
use castor_replication::driver::{NetEvent, NetworkConfig, Transport, fresh_incarnation};
use castor_replication::engine::Seeds;

use crate::world::{PATIENCE, POLL_INTERVAL, Process, World, key, name, stream};

/// A silent link times out after 5 s. Whatever happens within this time has not waited for that.
const BEFORE_IDLE_TIMEOUT: Duration = Duration::from_millis(3_500);

#[test]
fn a_killed_node_is_back_before_its_old_links_time_out() {
    let world = World::new("blue");
    let mut nodes = world.cluster(3);
    for _round in 0..3 {
        let killed = nodes.remove(1);
        let old = killed.me.clone();
        let address = killed.kill();
        let seed = nodes[0].address();
        let began = Instant::now();
        let mut back = world.start_at(old.node.as_str(), address, &[seed]);
        let new = back.me.clone();
        for node in &mut nodes {
            node.until_linked_within(&new, BEFORE_IDLE_TIMEOUT);
            back.until_linked_within(&node.me, BEFORE_IDLE_TIMEOUT);
        }
        let took = began.elapsed();
        assert!(took < BEFORE_IDLE_TIMEOUT, "{took:?}");
        for node in &nodes {
            node.network.post(&new, &stream(7)).unwrap();
            assert!(
                node.network.post(&old, &stream(7)).is_err(),
                "the old process is gone"
            );
        }
        nodes.insert(1, back);
    }
}

#[test]
fn a_dead_node_is_found_by_gossip_before_its_links_time_out() {
    let world = World::new("blue");
    let mut nodes = world.cluster(3);
    let dead = nodes[2].me.clone();
    for node in &mut nodes[..2] {
        node.until_alive(&dead, true, PATIENCE);
    }
    let began = Instant::now();
    nodes.remove(2).kill();
    for node in &mut nodes {
        node.until_alive(&dead, false, PATIENCE);
    }
    let took = began.elapsed();
    eprintln!("found dead after {took:?}");
    assert!(took < BEFORE_IDLE_TIMEOUT, "{took:?}");
}

#[test]
fn a_panic_of_the_gossip_library_costs_neither_the_links_nor_the_membership() {
    let world = World::new("blue");
    let me = Member {
        node: name("n1"),
        incarnation: fresh_incarnation().unwrap(),
    };
    let here = ([127, 0, 0, 1], 0).into();
    let mut config = NetworkConfig::new(me.clone(), here, here, Vec::new());
    // The library adds this to the time at which a key was withdrawn, which panics.
    config.gossip.forget_after = Duration::MAX;
    let mut frail = world.start_with(config);
    let mut other = world.start("n2", &[frail.address()]);
    frail.until_alive(&other.me, true, PATIENCE);
    other.until_alive(&me, true, PATIENCE);
    let generation = |seen_by: &Process| {
        let members = seen_by.network.members();
        members
            .iter()
            .find(|seen| seen.member == me)
            .map(|seen| seen.generation)
    };
    let before = generation(&other);
    // A living node is not removed: the removal is withdrawn at once.
    frail.network.clone().removed(&other.me);
    let end = Instant::now() + PATIENCE;
    while frail.metrics.restarts("gossip") == 0 || generation(&other) <= before {
        assert!(Instant::now() < end, "gossip did not start again");
        std::thread::sleep(POLL_INTERVAL);
    }
    frail.expect_none(Duration::from_secs(3), |event| match event {
        NetEvent::Fatal(_) | NetEvent::LinkDown(_) => true,
        NetEvent::Gossip(members) => members.iter().any(|seen| !seen.alive),
        _ => false,
    });
    frail.network.post(&other.me, &stream(1)).unwrap();
    assert_eq!(other.messages(&me, 1), [stream(1)]);
    // The node still notices which peers die.
    let dead = other.me.clone();
    other.kill();
    frail.until_alive(&dead, false, PATIENCE);
}

#[test]
fn busy_processors_make_nobody_look_dead() {
    let world = World::new("blue");
    let mut nodes = world.cluster(3);
    let members: Vec<_> = nodes.iter().map(|node| node.me.clone()).collect();
    for node in &mut nodes {
        let me = node.me.clone();
        for member in members.iter().filter(|member| **member != me) {
            node.until_alive(member, true, PATIENCE);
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
        let end = Instant::now() + Duration::from_secs(8);
        let bad = |event: &NetEvent| match event {
            NetEvent::Gossip(members) => members.iter().any(|member| !member.alive),
            NetEvent::LinkDown(_) => true,
            _ => false,
        };
        let mut suspected = Vec::new();
        while Instant::now() < end {
            for node in &mut nodes {
                while let Ok(event) = node.events.try_recv() {
                    if bad(&event) {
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
fn a_second_process_of_a_name_is_told_where_the_first_is_and_changes_nothing() {
    let world = World::new("blue");
    let mut nodes = world.cluster(2);
    let (first, peer) = (nodes[0].me.clone(), nodes[1].me.clone());
    let address = nodes[0].address();
    let mut double = world.start("n1", &[nodes[1].address()]);
    let began = Instant::now();
    let why = double.expect("fatal", PATIENCE, |event| match event {
        NetEvent::Fatal(why) => Some(why),
        NetEvent::LinkUp(member) => panic!("linked to {member:?}"),
        _ => None,
    });
    assert!(why.contains(&address.to_string()), "{why}");
    assert!(
        began.elapsed() >= Duration::from_secs(2),
        "retried for the detection time"
    );
    assert!(nodes[1].metrics.rejected_count("name_in_use") > 1);
    nodes[0].network.post(&peer, &stream(1)).unwrap();
    assert_eq!(nodes[1].messages(&first, 1), [stream(1)]);
    nodes[0].expect_none(Duration::from_millis(1), |event| {
        matches!(event, NetEvent::LinkDown(_) | NetEvent::Fatal(_))
    });
}

#[test]
fn a_frozen_process_gives_its_name_away_and_learns_of_it_when_it_wakes() {
    let world = World::new("blue");
    let mut nodes = world.cluster(2);
    let frozen = nodes.remove(0);
    let thaw = frozen.freeze();
    let mut heir = world.start("n1", &[nodes[0].address()]);
    let (heir_member, peer) = (heir.me.clone(), nodes[0].me.clone());
    nodes[0].until_linked_within(&heir_member, Duration::from_secs(5));
    heir.until_linked(&peer);
    drop(thaw);
    let mut woken = frozen;
    let why = woken.expect("fatal", PATIENCE, |event| match event {
        NetEvent::Fatal(why) => Some(why),
        _ => None,
    });
    assert!(why.contains(&heir.address().to_string()), "{why}");
    heir.network.post(&peer, &stream(1)).unwrap();
    assert_eq!(nodes[0].messages(&heir_member, 1), [stream(1)]);
}

#[test]
fn a_process_that_lost_its_name_to_a_newer_one_is_reported_down() {
    let world = World::new("blue");
    let mut nodes = world.cluster(2);
    let frozen = nodes.remove(0);
    let thaw = frozen.freeze();
    let mut heir = world.start("n1", &[nodes[0].address()]);
    let (old, new) = (frozen.me.clone(), heir.me.clone());
    let (mut down, mut up) = (false, false);
    nodes[0].expect("change of processes", PATIENCE, |event| {
        match event {
            NetEvent::LinkDown(member) if member == old => down = true,
            NetEvent::LinkUp(member) if member == new => up = true,
            NetEvent::LinkDown(member) => panic!("{member:?} is up"),
            _ => {}
        }
        (down && up).then_some(())
    });
    heir.until_linked(&nodes[0].me);
    let links = nodes[0].network.links();
    assert_eq!(links.len(), 1, "{links:?}");
    assert_eq!(links[0].member, new);
    drop(thaw);
}

#[test]
fn a_stopped_peer_does_not_disturb_the_others() {
    let world = World::new("blue");
    let mut nodes = world.cluster(3);
    let thaw = nodes[2].freeze();
    let (first, second) = (nodes[0].me.clone(), nodes[1].me.clone());
    let end = Instant::now() + Duration::from_secs(3);
    let mut number = 0;
    while number < 50 || Instant::now() < end {
        nodes[0].network.post(&second, &stream(number)).unwrap();
        let sent = Instant::now();
        assert_eq!(nodes[1].messages(&first, 1), [stream(number)]);
        assert!(sent.elapsed() < BEFORE_IDLE_TIMEOUT, "{:?}", sent.elapsed());
        number += 1;
    }
    drop(thaw);
    let third = nodes[2].me.clone();
    nodes[0].until_linked(&third);
}

#[test]
fn seeds_that_never_answered_are_counted() {
    let world = World::new("blue");
    let free = std::net::UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let seed = world.start("n1", &[]);
    let mut node = world.start("n2", &[seed.address(), free]);
    let silent = |event: NetEvent, wanted: usize| match event {
        NetEvent::Seeds(seeds) => (seeds.silent == wanted).then_some(()),
        _ => None,
    };
    node.expect("two silent seeds", PATIENCE, |event| silent(event, 2));
    node.expect("one silent seed", PATIENCE, |event| silent(event, 1));
    let _late = world.start_at("n3", free, &[]);
    node.expect("no silent seed", PATIENCE, |event| silent(event, 0));
}

#[test]
fn a_seed_that_refuses_has_not_answered() {
    let world = World::new("blue");
    let seed = world.start("n1", &[]);
    // The same authority and the same name: only the keys differ.
    let other = World {
        ring: std::sync::Arc::new(KeyRing::new(None, key(7), None).unwrap()),
        ..world
    };
    let mut node = other.start("n2", &[seed.address()]);
    node.expect("a refusal", PATIENCE, |event| {
        matches!(event, NetEvent::Seeds(Seeds { refused: 1, .. })).then_some(())
    });
    seed.until_refused_at_least("unknown_key", 2);
    node.expect_none(Duration::from_millis(1), |event| {
        matches!(
            event,
            NetEvent::Seeds(Seeds { silent: 0, .. }) | NetEvent::LinkUp(_)
        )
    });
    // A refusal because another process has the name is no answer either.
    let mut double = other.start("n2", &[node.address()]);
    double.expect("fatal", PATIENCE, |event| match event {
        NetEvent::Fatal(why) => Some(why),
        NetEvent::Seeds(Seeds { silent: 0, .. }) => panic!("a refusal counted as an answer"),
        _ => None,
    });
    // Here its own address does count.
    let mut alone = world_of_its_own();
    alone.expect("no silent seed", PATIENCE, |event| match event {
        NetEvent::Seeds(Seeds { silent: 0, .. }) => Some(()),
        _ => None,
    });
}

/// A node whose only seed is itself, by an address that it does not advertise.
fn world_of_its_own() -> Process {
    let free = std::net::UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let advertised = ([127, 0, 0, 2], free.port()).into();
    let me = Member {
        node: name("n1"),
        incarnation: fresh_incarnation().unwrap(),
    };
    let listen = ([0, 0, 0, 0], free.port()).into();
    let config = NetworkConfig::new(me, listen, advertised, vec![free.to_string()]);
    World::new("blue").start_with(config)
}
