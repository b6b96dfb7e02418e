//! Tests how a node bootstraps from its peers (rule 20).

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::Input;
use castor_sim::world::{MS, NetworkProfile, RELIABLE_NETWORK, World, is_valid};

#[test]
fn restarted_node_has_all_sessions_when_ready() {
    for seed in 0..20 {
        let mut world = World::with_config(3, seed, |config| config.batch_bytes = 2_000);
        let mut sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 3)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        // Writes continue during the bootstrap.
        while !world.is_ready(1) {
            sessions.push(world.log_in(0));
            sessions.push(world.log_in(2));
        }
        for session in &sessions {
            assert!(
                world.node(1).store.find(session).is_some(),
                "seed {seed}: a session is missing"
            );
        }
    }
}

#[test]
fn crashed_donor_is_replaced() {
    for seed in 0..20 {
        let mut world = World::with_config(3, seed, |config| config.batch_bytes = 500);
        let sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 3)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        let has_progress = |w: &World| w.node(1).engine.status().bootstrap.shards > 20;
        world.run_until("the bootstrap is in progress", has_progress);
        let progress = world.node(1).engine.status().bootstrap;
        assert!(progress.remaining.is_some_and(|left| left > 0) && !progress.done);
        world.crash(0);
        world.run_until("the node is ready", |w| w.is_ready(1));
        for session in &sessions {
            assert!(world.node(1).store.find(session).is_some(), "seed {seed}");
        }
    }
}

/// The link to a killed process stays up for seconds. A frozen node simulates this.
#[test]
fn final_comparison_does_not_wait_for_a_frozen_donor() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 3)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        world.run_until("all shards are fetched", |w| {
            w.node(1).engine.status().bootstrap.shards == 256
        });
        assert!(!world.is_ready(1), "seed {seed}");
        world.freeze(0, 20_000 * MS);
        world.run_until_within(2_500 * MS, "the node is ready", |w| w.is_ready(1));
        for session in &sessions {
            assert!(world.node(1).store.find(session).is_some(), "seed {seed}");
        }
    }
}

#[test]
fn last_survivor_bootstraps_all_others() {
    let mut world = World::new(3, 3);
    let sessions: Vec<_> = (0..50).map(|i| world.log_in(i % 3)).collect();
    world.crash(0);
    world.crash(1);
    world.run_for(3_000 * MS);
    let ticket = world.issue(2, sessions[0]);
    assert!(is_valid(&world.claim(2, &ticket.id, 1)));
    world.start(0);
    world.start(1);
    world.run_until("all are ready", |w| (0..3).all(|i| w.is_ready(i)));
    assert!(world.converged());
    assert_eq!(world.node(0).store.len(), 50);
    world.run_for(1_000 * MS);
    assert_eq!(
        world.issue(0, sessions[1]).view.len(),
        3,
        "views have three members again"
    );
}

/// The donor is briefly silent, or its link is reestablished.
#[test]
fn bootstrap_resumes_when_the_only_donor_returns() {
    for (seed, link_breaks) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = World::with_config(2, seed, |config| config.batch_bytes = 500);
        let sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 2)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        let shards = |w: &World| w.node(1).engine.status().bootstrap.shards;
        world.run_until("the bootstrap is in progress", |w| shards(w) > 20);
        let before = shards(&world);
        let late = world.log_in(0);
        if link_breaks {
            let donor = world.node(0).member.clone();
            world.input(1, Input::LinkDown(donor.clone()));
            world.run_for(300 * MS);
            world.input(1, Input::LinkUp(donor));
        } else {
            world.cut(0, 1);
            world.run_for(1_200 * MS);
            world.heal();
        }
        while !world.is_ready(1) {
            assert!(
                shards(&world) >= before,
                "seed {seed}: the bootstrap restarted"
            );
            world.run_for(MS);
        }
        for session in sessions.iter().chain([&late]) {
            let found = world.node(1).store.find(session);
            assert!(found.is_some(), "seed {seed}: a session is missing");
        }
    }
}

/// A node that is partitioned during bootstrap eventually serves alone with partial data. It must
/// not have a live session whose logout all nodes had acknowledged.
#[test]
fn partial_bootstrap_does_not_revive_ended_sessions() {
    for seed in 0..40 {
        let mut world = World::with_config(3, seed, |config| config.batch_bytes = 500);
        let sessions: Vec<_> = (0..60).map(|i| world.log_in(i % 2)).collect();
        for session in &sessions {
            assert_eq!(world.log_out(2, *session).missing, 0);
        }
        world.crash(1);
        world.run_for(2_500 * MS);
        // Node 1 reaches only node 0, which created sessions but did not handle their logouts, and
        // then loses it too.
        world.cut(1, 2);
        world.start(1);
        let live_count = |w: &World| {
            let find = |session| w.node(1).store.find(session);
            let live_count =
                |session| find(session).is_some_and(|ticket| ticket.destroyed.is_none());
            sessions
                .iter()
                .filter(|session| live_count(session))
                .count()
        };
        // Cut the link as soon as a session looks live, or else at a time that varies with the
        // seed.
        let cut_at = world.now + 100 * MS + seed * 50 * MS;
        while live_count(&world) == 0 && world.now < cut_at {
            assert!(world.step());
        }
        world.cut(0, 1);
        world.run_until("it is ready without peers", |w| w.is_ready(1));
        assert_eq!(
            live_count(&world),
            0,
            "seed {seed}: ended sessions were revived"
        );
        world.log_in(1);
    }
}

#[test]
fn login_does_not_stall_on_a_subscribing_node() {
    for seed in 0..40 {
        let mut world = World::with_config(3, seed, |config| config.max_log_deltas = 16);
        (0..100).for_each(|_| {
            world.log_in(0);
        });
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        while !world.is_ready(1) {
            let started = world.now;
            world.log_in(0);
            let elapsed = world.now - started;
            assert!(elapsed < 900 * MS, "seed {seed}: {elapsed}");
        }
        assert_eq!(world.node(0).stats.create_partial.load(Relaxed), 0);
    }
}

/// Only one of two partitioned nodes has a logout. A node that bootstraps from both must have it
/// when ready, even if that peer connects second and its heartbeats are slow.
#[test]
fn bootstrap_merges_both_sides_of_a_cut_link() {
    for seed in 0..60 {
        let mut world = World::new(3, seed);
        let session = world.log_in(0);
        world.crash(0);
        world.cut(1, 2);
        world.run_for(2_500 * MS);
        world.log_out(1, session);
        assert!(!world.node(2).store.is_destroyed(&session));
        // For odd seeds, heartbeats are slow but the bootstrap transfer is not.
        if seed % 2 == 1 {
            (world.stream_network, world.bulk_network) =
                (Some(RELIABLE_NETWORK), Some(RELIABLE_NETWORK));
            world.network.delay = (100, 100 * MS);
        }
        world.start(0);
        world.run_until("the node is ready", |w| w.is_ready(0));
        assert!(world.node(0).store.is_destroyed(&session), "seed {seed}");
    }
}

/// A lost vote makes a peer look unresponsive, but it may hold the only copy of a session.
#[test]
fn bootstrap_compares_with_a_peer_whose_vote_was_lost() {
    for seed in 0..60 {
        let mut world = World::new(3, seed);
        world.crash(0);
        world.cut(1, 2);
        world.run_for(2_500 * MS);
        let session = world.log_in(2);
        let ticket = world.issue(2, session);
        world.vote_network = Some(NetworkProfile {
            loss: 1_000,
            ..RELIABLE_NETWORK
        });
        (world.stream_network, world.bulk_network) =
            (Some(RELIABLE_NETWORK), Some(RELIABLE_NETWORK));
        world.network.delay = (100, 100 * MS);
        world.start(0);
        world.run_until("node 0 is linked to node 2", |w| w.linked(0, 2));
        for claim in 0..100 {
            if !world.is_ready(0) {
                world.start_claim(0, &ticket.id, claim);
                world.run_for(5 * MS);
            }
        }
        world.run_until("the node is ready", |w| w.is_ready(0));
        assert!(world.node(0).store.has_body(&session), "seed {seed}");
    }
}

#[test]
fn silent_peer_delays_bootstrap_only_briefly() {
    let mut world = World::new(3, 1);
    let session = world.log_in(0);
    world.crash(1);
    world.run_for(2_500 * MS);
    let silent = world.node(0).member.clone();
    world.freeze(0, 60_000 * MS);
    world.start(1);
    world.run_until("node 1 is linked to node 2", |w| {
        w.node(1).engine.status().peers.iter().any(|p| p.link)
    });
    let linked_at = world.now;
    world.input(1, Input::LinkUp(silent));
    world.input(1, Input::Seeds(castor_engine::SeedStatus::default()));
    world.run_until("the node is ready", |w| w.is_ready(1));
    assert!(world.node(1).store.find(&session).is_some());
    let waited = world.now - linked_at;
    assert!((700 * MS..2_100 * MS).contains(&waited), "{waited}");
}

/// A node is ready only once its peers can reach it, because they must query it for the tickets
/// that it issues.
#[test]
fn ticket_from_a_newly_ready_node_is_valid_everywhere() {
    for seed in 0..20 {
        for size in [2, 3, 5] {
            let mut world = World::new(size, seed);
            let session = world.log_in(0);
            for i in 0..size {
                world.crash(i);
                world.run_for(3_000 * MS);
                world.start(i);
                world.run_until_within(10_000 * MS, "the node is ready", |w| w.is_ready(i));
                let ticket = world.issue(i, session);
                let outcome = world.claim((i + 1) % size, &ticket.id, 1);
                assert!(
                    is_valid(&outcome),
                    "seed {seed}, {i} of {size}: {outcome:?}"
                );
            }
        }
    }
}
