//! Tests the replicated counters of failed logins: convergence, size limit and expiry (rule 25).

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{Command, Config, FAILURE_SYNC_INTERVAL, FailureTally};
use castor_proto::failures::{FailureCounter, FailureKey};

use castor_sim::world::{LOSSY_NETWORK, MS, RELIABLE_NETWORK, World};

const SECOND: u64 = 1_000 * MS;

fn key(number: u16) -> FailureKey {
    let mut address = [0; 16];
    address[..2].copy_from_slice(&number.to_be_bytes());
    FailureKey {
        address,
        user: None,
    }
}

fn fail_login(world: &mut World, node: usize, number: u16) {
    world.command(node, Command::RecordFailure(vec![key(number)]));
}

fn tally(world: &World, node: usize, number: u16) -> FailureTally {
    let now = world.node(node).store.ticket_time(world.mono(node));
    let since = now.saturating_sub(900_000);
    world
        .node(node)
        .store
        .failures()
        .tally(&key(number), since, now)
}

fn counters(world: &World, node: usize) -> Vec<FailureCounter> {
    world.node(node).store.failures().counters()
}

fn counters_agree(world: &World) -> bool {
    let mut per_node = world.running().map(|(i, _)| counters(world, i));
    let first = per_node.next();
    per_node.all(|next| Some(next) == first)
}

#[test]
fn failures_at_different_nodes_add_up_at_every_node() {
    let mut world = World::new(3, 1);
    for round in 0..6 {
        fail_login(&mut world, round % 3, 7);
    }
    fail_login(&mut world, 0, 8);
    // Messages take at most a few milliseconds here and are sent without delay.
    world.run_for(50 * MS);
    for node in 0..3 {
        assert_eq!(tally(&world, node, 7).failures, 6, "node {node}");
        assert_eq!(tally(&world, node, 8).failures, 1, "node {node}");
    }
    world.command(2, Command::ClearFailures(vec![key(7)]));
    world.run_for(50 * MS);
    for node in 0..3 {
        assert_eq!(
            tally(&world, node, 7),
            FailureTally::default(),
            "node {node}"
        );
        assert_eq!(tally(&world, node, 8).failures, 1, "node {node}");
    }
    fail_login(&mut world, 1, 7);
    world.run_for(50 * MS);
    assert!((0..3).all(|node| tally(&world, node, 7).failures == 1));
}

#[test]
fn counters_converge_despite_message_loss() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        world.network = LOSSY_NETWORK;
        world.cut(0, 1);
        for round in 0..60u16 {
            let node = world.random_below(3) as usize;
            fail_login(&mut world, node, round % 5);
            if round % 17 == 0 {
                let number = world.random_below(5) as u16;
                world.command(node, Command::ClearFailures(vec![key(number)]));
            }
            world.run_for(SECOND / 2);
        }
        // Nodes 0 and 1 are partitioned, so node 2 relays their counters.
        world.network = RELIABLE_NETWORK;
        world.run_for(2 * FAILURE_SYNC_INTERVAL + SECOND);
        assert!(
            counters_agree(&world),
            "seed {seed}: counters differ during the partition"
        );
        assert!(!counters(&world, 0).is_empty());
        world.heal();
        world.run_for(2 * FAILURE_SYNC_INTERVAL + SECOND);
        assert!(
            counters_agree(&world),
            "seed {seed}: counters differ after the partition"
        );
        let total: u32 = counters(&world, 0)
            .iter()
            .map(|(_, failed)| failed.count)
            .sum();
        assert_eq!(total, 60, "seed {seed}: every failure is counted once");
    }
}

#[test]
fn restarted_node_recovers_its_own_counts() {
    let mut world = World::new(3, 3);
    for _ in 0..4 {
        fail_login(&mut world, 1, 7);
    }
    world.run_for(50 * MS);
    world.crash(1);
    world.start(1);
    world.run_until("the restarted node is ready", |w| w.is_ready(1));
    world.run_until_within(2 * SECOND, "the counts are recovered", |w| {
        tally(w, 1, 7).failures == 4
    });
    fail_login(&mut world, 1, 7);
    world.run_for(50 * MS);
    assert!((0..3).all(|node| tally(&world, node, 7).failures == 5));
}

#[test]
fn counter_limit_is_enforced() {
    const LIMIT: usize = 64;
    let mut world = World::with_config(3, 4, |config: &mut Config| {
        config.max_failure_counters = LIMIT
    });
    for number in 0..600 {
        let node = world.random_below(3) as usize;
        fail_login(&mut world, node, number);
        world.run_for(SECOND / 4);
        assert!((0..3).all(|node| counters(&world, node).len() <= LIMIT));
    }
    world.run_for(2 * FAILURE_SYNC_INTERVAL);
    assert!(
        counters_agree(&world),
        "eviction must not depend on the order of arrival"
    );
    assert_eq!(counters(&world, 0).len(), LIMIT);
    assert_eq!(
        tally(&world, 2, 599).failures,
        1,
        "the newest counter is kept"
    );
    let evicted = |node| world.node(node).stats.failures_evicted.load(Relaxed);
    assert!((0..3).all(|node| evicted(node) >= 600 - LIMIT as u64));
}

#[test]
fn failures_expire() {
    let mut world = World::with_config(3, 5, |config: &mut Config| {
        config.failure_retention_ms = 120_000
    });
    fail_login(&mut world, 0, 7);
    world.run_for(60 * SECOND);
    assert!((0..3).all(|node| counters(&world, node).len() == 1));
    fail_login(&mut world, 1, 7);
    world.run_for(150 * SECOND);
    assert!((0..3).all(|node| counters(&world, node).len() <= 1));
    world.run_for(60 * SECOND);
    assert!((0..3).all(|node| counters(&world, node).is_empty()));
}

/// Applies one random fault or command to a cluster of five.
fn random_event(world: &mut World, reported: &mut u32) {
    let (node, other) = (
        world.random_below(5) as usize,
        world.random_below(5) as usize,
    );
    match world.random_below(40) {
        0 if world.running().count() > 3 => world.crash(node),
        30..38 if world.nodes[node].is_none() => world.start(node),
        2 => world.freeze(node, 3 * SECOND),
        3 if node != other => world.cut(node, other),
        4 => world.heal(),
        5 => {
            let number = world.random_below(6) as u16;
            world.command_if_up(node, Command::ClearFailures(vec![key(number)]));
        }
        6..30 => {
            let number = world.random_below(6) as u16;
            *reported +=
                u32::from(world.command_if_up(node, Command::RecordFailure(vec![key(number)])));
        }
        _ => {}
    }
}

trait CommandIfUp {
    fn command_if_up(&mut self, node: usize, command: Command) -> bool;
}

impl CommandIfUp for World {
    fn command_if_up(&mut self, node: usize, command: Command) -> bool {
        let up = self.nodes[node].is_some();
        if up {
            self.command(node, command);
        }
        up
    }
}

#[test]
fn counters_converge_without_double_counting_after_random_faults() {
    for seed in 0..10 {
        let mut world = World::new(5, seed);
        world.skew_ms = vec![0, 900, -900, 400, -400];
        world.network = LOSSY_NETWORK;
        let mut reported = 0;
        for _ in 0..200 {
            random_event(&mut world, &mut reported);
            world.run_for(SECOND / 4);
        }
        world.network = RELIABLE_NETWORK;
        world.heal();
        (0..5).for_each(|node| {
            if world.nodes[node].is_none() {
                world.start(node);
            }
        });
        world.run_until("all are ready", |w| (0..5).all(|node| w.is_ready(node)));
        world.run_for(2 * FAILURE_SYNC_INTERVAL + SECOND);
        assert!(counters_agree(&world), "seed {seed}");
        let final_counters = counters(&world, 0);
        let total: u32 = final_counters.iter().map(|(_, failed)| failed.count).sum();
        // Only failures known solely to a crashed node may be lost.
        assert!(
            total <= reported && 2 * total > reported,
            "seed {seed}: {total} of {reported}"
        );
        assert!(final_counters.iter().all(|(_, f)| f.forgiven <= f.count));
    }
}
