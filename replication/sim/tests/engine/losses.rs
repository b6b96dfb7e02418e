//! After a death (rule 27): a node asks first, and compares only with a peer that had applied more.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use castor_engine::{Input, Stats};
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{Digested, Position};
use castor_proto::ticket::TicketKey;

use castor_sim::world::{MS, World};

const SECOND: u64 = 1_000 * MS;

fn count(world: &World, node: usize, counter: fn(&Stats) -> &AtomicU64) -> u64 {
    counter(&world.node(node).stats).load(Relaxed)
}

fn comparisons(world: &World, nodes: usize) -> Vec<u64> {
    let of = |node| count(world, node, |stats| &stats.comparisons);
    (0..nodes).map(of).collect()
}

fn has(world: &World, node: usize, session: &TicketKey) -> bool {
    world.node(node).store.has_body(session)
}

/// The last node dies when only the first `heirs` have its last session.
fn dies_halfway(size: usize, heirs: usize, seed: u64) -> (World, TicketKey, Member) {
    let mut world = World::with(size, seed, |config| config.ack_timeout = 50 * MS);
    let last = size - 1;
    world.sign_in(last);
    world.run_for(2 * SECOND);
    (heirs..last).for_each(|other| world.cut(last, other));
    let session = world.sign_in(last);
    let dead = world.node(last).member.clone();
    world.crash(last);
    assert!((0..last).all(|node| has(&world, node, &session) == (node < heirs)));
    (world, session, dead)
}

/// Link and gossip notice the death at once. While only one of them has, nodes also compare with neighbours, or try it with the
/// dead one.
fn all_notice(world: &mut World, dead: Member) {
    for node in 0..world.size() - 1 {
        world.input(node, Input::LinkDown(dead.clone()));
        world.notice(node);
    }
}

#[test]
fn nobody_compares_when_all_have_the_same_of_the_dead() {
    let (mut world, _, dead) = dies_halfway(9, 8, 1);
    let before = comparisons(&world, 8);
    all_notice(&mut world, dead);
    world.run_for(10 * SECOND);
    assert_eq!(comparisons(&world, 8), before);
}

#[test]
fn of_thirty_nodes_each_that_lacks_something_compares_once() {
    let (mut world, session, dead) = dies_halfway(30, 3, 1);
    let before = comparisons(&world, 29);
    all_notice(&mut world, dead);
    let everywhere = |w: &World| (0..29).all(|node| has(w, node, &session));
    world.until_within(SECOND, "all have the session", everywhere);
    world.run_for(4 * SECOND);
    for (node, after) in comparisons(&world, 29).into_iter().enumerate() {
        assert_eq!(after - before[node], u64::from(node >= 3), "node {node}");
    }
}

#[test]
fn a_comparison_that_breaks_off_is_made_with_the_next_peer() {
    for seed in 0..10 {
        let (mut world, session, _) = dies_halfway(4, 2, seed);
        world.notice(2);
        let partner =
            |w: &World| (0..2).find(|heir| w.node(2).engine.is_comparing(&w.node(*heir).member));
        world.until("node 2 compares", |w| partner(w).is_some());
        let partner = partner(&world).unwrap();
        world.crash(partner);
        world.until_within(2 * SECOND, "node 2 has it", |w| has(w, 2, &session));
        let by_rounds = |node| count(&world, node, |stats| &stats.round_repairs);
        assert_eq!(by_rounds(2) + by_rounds(1 - partner), 0, "seed {seed}");
    }
}

#[test]
fn what_the_only_heir_has_passed_on_before_its_own_death_reaches_all() {
    for seed in 0..10 {
        let (mut world, session, _) = dies_halfway(4, 1, seed);
        world.cut(0, 2);
        (0..3).for_each(|node| world.notice(node));
        world.until("node 1 has it", |w| has(w, 1, &session));
        world.crash(0);
        (1..3).for_each(|node| world.notice(node));
        world.until_within(5 * SECOND / 2, "node 2 has it", |w| has(w, 2, &session));
        let by_rounds = |node| count(&world, node, |stats| &stats.round_repairs);
        assert_eq!(by_rounds(1) + by_rounds(2), 0, "seed {seed}");
    }
}

#[test]
fn a_peer_that_names_no_lost_members_is_compared_with() {
    let (mut world, ..) = dies_halfway(3, 2, 1);
    let older = world.node(1).member.clone();
    // The test answers in its place.
    world.freeze(1, 500 * MS);
    world.notice(0);
    world.run_for(30 * MS);
    assert!(!world.node(0).engine.is_comparing(&older));
    let answer = PeerMessage::RoundReply {
        rpc: world.node(0).questions[&older],
        position: Position {
            vector: vec![(older.clone(), 0)],
            quiet_ms: 0,
        },
        digests: Digested::States(Vec::new()),
    };
    world.input(0, Input::Message(older.clone(), answer));
    assert!(world.node(0).engine.is_comparing(&older));
}

#[test]
fn a_use_that_only_the_view_knows_reaches_all_without_an_alarm() {
    for seed in 0..3 {
        let mut world = World::with(9, seed, |config| config.quiet = 0);
        let session = world.sign_in(8);
        world.run_for(2 * SECOND);
        world.issue(8, session);
        world.crash(8);
        assert!(!world.converged(), "seed {seed}");
        world.start(8);
        world.until_within(30 * SECOND, "all agree", World::converged);
        assert!((0..9).all(|node| count(&world, node, |stats| &stats.diverged) == 0));
    }
}

#[test]
fn a_logout_that_only_the_dead_misses_makes_nobody_compare_with_the_living() {
    let mut world = World::with(9, 1, |config| config.ack_timeout = 50 * MS);
    let session = world.sign_in(0);
    world.run_for(2 * SECOND);
    let mut expected = comparisons(&world, 8);
    expected[0] += 1;
    let dead = world.node(8).member.clone();
    world.crash(8);
    assert_eq!(world.sign_out(0, session).missing, 1);
    assert_eq!(comparisons(&world, 8), expected);
    assert!(world.node(0).engine.is_comparing(&dead));
}
