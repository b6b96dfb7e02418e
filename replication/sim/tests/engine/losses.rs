//! Tests repair after a node failure (rule 27). A survivor queries its peers, and compares only
//! with one that applied more of the dead node's stream.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use castor_engine::{Input, Stats};
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{DigestResponse, ReplicationPosition};
use castor_proto::ticket::TicketKey;

use castor_sim::world::{MS, World};

const SECOND: u64 = 1_000 * MS;

fn read_counter(world: &World, node: usize, counter: fn(&Stats) -> &AtomicU64) -> u64 {
    counter(&world.node(node).stats).load(Relaxed)
}

fn comparisons(world: &World, nodes: usize) -> Vec<u64> {
    let count_at = |node| read_counter(world, node, |stats| &stats.comparisons);
    (0..nodes).map(count_at).collect()
}

fn has_session(world: &World, node: usize, session: &TicketKey) -> bool {
    world.node(node).store.has_body(session)
}

/// Crashes the last node after its latest session has reached only the first `recipients` nodes.
fn crash_after_partial_replication(
    size: usize,
    recipients: usize,
    seed: u64,
) -> (World, TicketKey, Member) {
    let mut world = World::with_config(size, seed, |config| config.ack_timeout = 50 * MS);
    let last = size - 1;
    world.log_in(last);
    world.run_for(2 * SECOND);
    (recipients..last).for_each(|other| world.cut(last, other));
    let session = world.log_in(last);
    let dead = world.node(last).member.clone();
    world.crash(last);
    assert!((0..last).all(|node| has_session(&world, node, &session) == (node < recipients)));
    (world, session, dead)
}

/// Reports the crash by link and gossip together. With only one of them, nodes would also compare
/// with neighbors or with the dead node.
fn report_crash_to_all(world: &mut World, dead: Member) {
    for node in 0..world.size() - 1 {
        world.input(node, Input::LinkDown(dead.clone()));
        world.gossip_now(node);
    }
}

#[test]
fn no_comparison_when_all_applied_the_same() {
    let (mut world, _, dead) = crash_after_partial_replication(9, 8, 1);
    let before = comparisons(&world, 8);
    report_crash_to_all(&mut world, dead);
    world.run_for(10 * SECOND);
    assert_eq!(comparisons(&world, 8), before);
}

#[test]
fn each_lagging_node_of_thirty_compares_once() {
    let (mut world, session, dead) = crash_after_partial_replication(30, 3, 1);
    let before = comparisons(&world, 29);
    report_crash_to_all(&mut world, dead);
    let everywhere = |w: &World| (0..29).all(|node| has_session(w, node, &session));
    world.run_until_within(SECOND, "all have the session", everywhere);
    world.run_for(4 * SECOND);
    for (node, after) in comparisons(&world, 29).into_iter().enumerate() {
        assert_eq!(after - before[node], u64::from(node >= 3), "node {node}");
    }
}

#[test]
fn interrupted_comparison_moves_to_the_next_peer() {
    for seed in 0..10 {
        let (mut world, session, _) = crash_after_partial_replication(4, 2, seed);
        world.gossip_now(2);
        let partner = |w: &World| {
            (0..2).find(|recipient| w.node(2).engine.is_comparing(&w.node(*recipient).member))
        };
        world.run_until("node 2 compares", |w| partner(w).is_some());
        let partner = partner(&world).unwrap();
        world.crash(partner);
        world.run_until_within(2 * SECOND, "node 2 has the session", |w| {
            has_session(w, 2, &session)
        });
        let round_repairs = |node| read_counter(&world, node, |stats| &stats.round_repairs);
        assert_eq!(
            round_repairs(2) + round_repairs(1 - partner),
            0,
            "seed {seed}"
        );
    }
}

#[test]
fn session_spreads_after_its_only_recipient_also_crashes() {
    for seed in 0..10 {
        let (mut world, session, _) = crash_after_partial_replication(4, 1, seed);
        world.cut(0, 2);
        (0..3).for_each(|node| world.gossip_now(node));
        world.run_until("node 1 has the session", |w| has_session(w, 1, &session));
        world.crash(0);
        (1..3).for_each(|node| world.gossip_now(node));
        world.run_until_within(5 * SECOND / 2, "node 2 has the session", |w| {
            has_session(w, 2, &session)
        });
        let round_repairs = |node| read_counter(&world, node, |stats| &stats.round_repairs);
        assert_eq!(round_repairs(1) + round_repairs(2), 0, "seed {seed}");
    }
}

#[test]
fn peer_that_reports_no_lost_members_is_compared() {
    let (mut world, ..) = crash_after_partial_replication(3, 2, 1);
    let older_peer = world.node(1).member.clone();
    // Freeze node 1, so that the test can reply in its place.
    world.freeze(1, 500 * MS);
    world.gossip_now(0);
    world.run_for(30 * MS);
    assert!(!world.node(0).engine.is_comparing(&older_peer));
    let response = PeerMessage::RoundReply {
        rpc: world.node(0).last_digest_rpc[&older_peer],
        position: ReplicationPosition {
            vector: vec![(older_peer.clone(), 0)],
            quiet_ms: 0,
        },
        digests: DigestResponse::States(Vec::new()),
    };
    world.input(0, Input::Message(older_peer.clone(), response));
    assert!(world.node(0).engine.is_comparing(&older_peer));
}

#[test]
fn visit_known_only_to_the_view_spreads_without_divergence() {
    for seed in 0..3 {
        let mut world = World::with_config(9, seed, |config| config.quiet_period = 0);
        let session = world.log_in(8);
        world.run_for(2 * SECOND);
        world.issue(8, session);
        world.crash(8);
        assert!(!world.converged(), "seed {seed}");
        world.start(8);
        world.run_until_within(30 * SECOND, "all nodes converge", World::converged);
        assert!((0..9).all(|node| read_counter(&world, node, |stats| &stats.diverged) == 0));
    }
}

#[test]
fn logout_missed_by_a_dead_node_causes_no_comparison_with_live_ones() {
    let mut world = World::with_config(9, 1, |config| config.ack_timeout = 50 * MS);
    let session = world.log_in(0);
    world.run_for(2 * SECOND);
    let mut expected = comparisons(&world, 8);
    expected[0] += 1;
    let dead = world.node(8).member.clone();
    world.crash(8);
    assert_eq!(world.log_out(0, session).missing, 1);
    assert_eq!(comparisons(&world, 8), expected);
    assert!(world.node(0).engine.is_comparing(&dead));
}
