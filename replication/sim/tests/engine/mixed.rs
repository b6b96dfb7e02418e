//! Tests a cluster with two wire versions.

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{Command, EngineEvent};
use castor_proto::version::WireVersion::{V2, V3};

use castor_sim::world::{LOSSY_NETWORK, MS, World, is_valid};

const SECOND: u64 = 1_000 * MS;

/// Nodes 0 and 1 speak the newest version, node 2 the one before it.
fn mixed_cluster(seed: u64) -> World {
    let mut world = World::empty(3, seed, |config| config.quiet_period = 0);
    world.wire[2] = V2;
    (0..3).for_each(|i| world.start(i));
    world.run_until("all are ready", |w| (0..3).all(|i| w.is_ready(i)));
    world.run_for(600 * MS);
    world
}

fn rounds(world: &World, node: usize) -> u64 {
    world.node(node).stats.rounds.load(Relaxed)
}

#[test]
fn old_node_works_among_new_ones() {
    for seed in 0..10 {
        let mut world = mixed_cluster(seed);
        let sessions: Vec<_> = (0..30).map(|i| world.log_in(i % 3)).collect();
        for (index, session) in sessions.iter().enumerate() {
            let ticket = world.issue(index % 3, *session);
            assert_eq!(ticket.view.len(), 3);
            assert!(is_valid(&world.claim((index + 1) % 3, &ticket.id, 1)));
            assert!(!is_valid(&world.claim((index + 2) % 3, &ticket.id, 2)));
        }
        assert_eq!(world.log_out(2, sessions[0]).missing, 0);
        assert_eq!(world.log_out(1, sessions[1]).missing, 0);
        world.run_for(20 * SECOND);
        assert!(world.converged(), "seed {seed}");
        assert!((0..3).all(|i| rounds(&world, i) > 15));
    }
}

#[test]
fn both_versions_repair_each_other_after_a_partition() {
    for seed in 0..10 {
        let mut world = mixed_cluster(seed);
        world.cut(0, 2);
        world.cut(1, 2);
        world.run_for(3 * SECOND);
        let on_new: Vec<_> = (0..20).map(|i| world.log_in(i % 2)).collect();
        let on_old: Vec<_> = (0..20).map(|_| world.log_in(2)).collect();
        world.log_out(2, on_old[0]);
        world.network = LOSSY_NETWORK;
        world.heal();
        world.run_until("all nodes converge", World::converged);
        assert!(on_new.iter().all(|s| world.node(2).store.find(s).is_some()));
        assert!(on_old.iter().all(|s| world.node(0).store.has_body(s)));
        assert!((0..3).all(|i| world.node(i).store.is_destroyed(&on_old[0])));
    }
}

#[test]
fn session_held_only_by_the_old_node_reaches_the_new_one() {
    for seed in 0..10 {
        let mut world = mixed_cluster(seed);
        world.cut(0, 1);
        let session = world.log_in(0);
        assert!(world.node(1).store.find(&session).is_none());
        world.crash(0);
        world.run_until("the survivors agree", World::converged);
        assert!(world.node(1).store.find(&session).is_some(), "seed {seed}");
    }
}

#[test]
fn old_node_drains_and_rejoins_upgraded() {
    for seed in 0..10 {
        let mut world = mixed_cluster(seed);
        let sessions: Vec<_> = (0..30).map(|i| world.log_in(i % 3)).collect();
        let ticket = world.issue(2, sessions[0]);
        let command_id = world.command(2, Command::Drain);
        world.wait_for_reply(command_id);
        assert!(is_valid(&world.claim(0, &ticket.id, 1)), "seed {seed}");
        world.run_until("node 2 has drained", |w| {
            w.node(2)
                .events
                .iter()
                .any(|e| matches!(e, EngineEvent::Drained))
        });
        world.crash(2);
        world.run_for(2 * SECOND);
        world.wire[2] = V3;
        world.start(2);
        world.run_until("the restarted node is ready", |w| w.is_ready(2));
        assert!(
            sessions
                .iter()
                .all(|s| world.node(2).store.find(s).is_some())
        );
        world.run_for(10 * SECOND);
        assert!(
            rounds(&world, 2) > 5,
            "it runs digest rounds like the others"
        );
        let before = (rounds(&world, 0), rounds(&world, 1));
        world.run_for(10 * SECOND);
        assert!(rounds(&world, 0) > before.0 && rounds(&world, 1) > before.1);
        assert!(world.converged());
    }
}
