//! Tests that timeouts adapt to the latency between nodes.

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::ClaimOutcome;

use castor_sim::world::{MS, World, is_valid};

/// The one-way delay of a slow link with a retransmission. A round trip takes 0.7 s.
const SLOW_DELAY: (u64, u64) = (350 * MS, 350 * MS);

/// Returns a cluster whose nodes have already measured their round-trip times.
fn high_latency_cluster(seed: u64) -> World {
    let mut world = World::new(3, seed);
    world.network.delay = SLOW_DELAY;
    world.run_for(5_000 * MS);
    world
}

#[test]
fn claim_on_slow_links_takes_one_round_trip_without_fallback() {
    for validator in 0..3 {
        let mut world = high_latency_cluster(validator as u64);
        let session = world.log_in(0);
        let ticket = world.issue(0, session);
        assert_eq!(ticket.view.len(), 3);
        let started = world.now;
        let outcome = world.claim(validator, &ticket.id, 1);
        assert!(is_valid(&outcome), "at node {validator}: {outcome:?}");
        assert!(world.now - started <= 800 * MS, "{}", world.now - started);
        let stats = &world.node(validator).stats;
        assert_eq!(stats.claim_fallback.load(Relaxed), 0);
        let replay = world.claim(0, &ticket.id, 2);
        assert!(matches!(replay, ClaimOutcome::Lost), "{replay:?}");
    }
}

/// Latency rises between the last ping and the claim. The nodes expect a reply within milliseconds,
/// but the claim must still succeed within its two seconds.
#[test]
fn claim_survives_a_sudden_latency_increase() {
    for seed in 0..60 {
        let mut world = World::with_config(3, seed, |config| {
            config.ping_interval = 20_000 * MS;
            config.tick_interval = 20_000 * MS;
        });
        let session = world.log_in(0);
        let ticket = world.issue(0, session);
        world.network.delay = (100 * MS, 120 * MS);
        let outcome = world.claim(1 + seed as usize % 2, &ticket.id, 1);
        assert!(is_valid(&outcome), "seed {seed}: {outcome:?}");
    }
}

#[test]
fn ticket_is_fetched_over_slow_links() {
    let mut world = high_latency_cluster(3);
    let session = world.log_in(0);
    // The issuer cannot reach node 2 while the ticket is stored, so node 2 has to ask for it.
    world.cut_one_way(0, 2);
    let ticket = world.issue(0, session);
    world.reconnect(0, 2);
    let outcome = world.claim(2, &ticket.id, 1);
    assert!(is_valid(&outcome), "{outcome:?}");
}

/// On a fast network the waits stay short: a member that has just died costs tens of milliseconds, not a
/// second.
#[test]
fn crashed_issuer_costs_little_on_fast_links() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    world.run_for(3_000 * MS);
    let ticket = world.issue(0, session);
    world.crash(0);
    let started = world.now;
    assert!(is_valid(&world.claim(1, &ticket.id, 1)));
    assert!(world.now - started < 150 * MS, "{}", world.now - started);
}
