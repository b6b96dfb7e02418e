//! Tests that a service or proxy ticket is accepted at most once (rules 4 to 9).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{ClaimOutcome, Input};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{TicketBody, TicketKey};

use castor_sim::world::{LOSSY_NETWORK, MS, World, is_valid};

#[test]
fn every_node_accepts_a_ticket_once() {
    for validator in 0..3 {
        let mut world = World::new(3, validator as u64);
        let session = world.log_in(0);
        let ticket = world.issue(0, session);
        assert_eq!(ticket.view.len(), 3);
        let outcome = world.claim(validator, &ticket.id, 1);
        assert!(matches!(outcome, ClaimOutcome::Won(_)), "{outcome:?}");
        for node in 0..3 {
            let outcome = world.claim(node, &ticket.id, 2);
            assert!(matches!(outcome, ClaimOutcome::Lost), "{outcome:?}");
        }
    }
}

#[test]
fn uncontended_claim_takes_one_round_trip() {
    for validator in 0..3 {
        let mut world = World::new(3, 7);
        world.network.delay = (1_000, 1_000);
        let session = world.log_in(0);
        let ticket = world.issue(0, session);
        let started = world.now;
        assert!(is_valid(&world.claim(validator, &ticket.id, 1)));
        assert_eq!(
            world.now - started,
            2_000,
            "microseconds at node {validator}"
        );
    }
}

#[test]
fn concurrent_claims_have_one_winner() {
    for seed in 0..300 {
        let mut world = World::new(3, seed);
        let session = world.log_in(0);
        let ticket = world.issue(seed as usize % 3, session);
        let claims: Vec<u64> = (0..3)
            .map(|i| world.start_claim(i, &ticket.id, i as u8))
            .collect();
        let valid = claims
            .into_iter()
            .filter(|command_id| is_valid(&world.wait_for_claim(*command_id)))
            .count();
        assert_eq!(valid, 1, "seed {seed}");
    }
}

#[test]
fn concurrent_claims_on_a_lossy_network_have_at_most_one_winner() {
    let mut winners = 0;
    for seed in 0..200 {
        let mut world = World::new(3, seed);
        let session = world.log_in(0);
        let ticket = world.issue(0, session);
        world.network = LOSSY_NETWORK;
        let claims: Vec<u64> = (0..6)
            .map(|i| world.start_claim(i % 3, &ticket.id, i as u8))
            .collect();
        let valid = claims
            .into_iter()
            .filter(|command_id| is_valid(&world.wait_for_claim(*command_id)))
            .count();
        assert!(valid <= 1, "seed {seed}: {valid} claims succeeded");
        winners += valid;
    }
    assert!(winners > 150, "only {winners} of 200 tickets had a winner");
}

#[test]
fn retried_claim_gets_the_same_outcome_at_another_node() {
    for seed in 0..100 {
        let mut world = World::new(3, seed);
        let session = world.log_in(0);
        let ticket = world.issue(0, session);
        let first = world.start_claim(1, &ticket.id, 9);
        world.run_for(seed * 10);
        let second = world.start_claim(2, &ticket.id, 9);
        assert!(is_valid(&world.wait_for_claim(first)), "seed {seed}");
        assert!(is_valid(&world.wait_for_claim(second)), "seed {seed}");
        world.run_for(6_000 * MS);
        let late = world.claim(0, &ticket.id, 9);
        assert!(
            matches!(late, ClaimOutcome::Lost),
            "a retry after five seconds must fail: {late:?}"
        );
    }
}

#[test]
fn ticket_is_usable_after_its_issuer_crashes() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    world.crash(0);
    assert!(is_valid(&world.claim(1, &ticket.id, 1)));
    assert!(matches!(world.claim(2, &ticket.id, 2), ClaimOutcome::Lost));
    assert!(world.node(1).stats.claim_fallback.load(Relaxed) > 0);
}

#[test]
fn claim_without_a_quorum_reports_no_quorum() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    world.crash(0);
    world.crash(1);
    let outcome = world.claim(2, &ticket.id, 1);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    world.run_for(3_000 * MS);
    let next = world.issue(2, session);
    assert_eq!(next.view.len(), 1, "the survivor decides alone");
    assert!(is_valid(&world.claim(2, &next.id, 1)));
}

#[test]
fn restarted_members_do_not_vote_again() {
    for seed in 0..50 {
        let mut world = World::new(3, seed);
        let session = world.log_in(0);
        let ticket = world.issue(0, session);
        assert!(is_valid(&world.claim(1, &ticket.id, 1)));
        // All nodes that know the decision forget it, except node 2.
        world.cut(0, 2);
        world.cut(1, 2);
        world.crash(0);
        world.crash(1);
        world.start(0);
        world.start(1);
        world.heal();
        for (claim, node) in [(2, 0), (3, 1), (4, 2)] {
            let outcome = world.claim(node, &ticket.id, claim);
            assert!(!is_valid(&outcome), "seed {seed}: {outcome:?}");
        }
    }
}

#[test]
fn two_node_cluster_uses_a_view_of_one() {
    let mut world = World::new(2, 1);
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    assert_eq!(ticket.view.len(), 1);
    assert!(is_valid(&world.claim(1, &ticket.id, 1)));
    assert!(matches!(world.claim(0, &ticket.id, 2), ClaimOutcome::Lost));
}

#[test]
fn nodes_outside_the_view_can_validate() {
    let mut world = World::new(5, 3);
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    assert_eq!(ticket.view.len(), 3);
    let outside = (0..5)
        .find(|i| !ticket.view.iter().any(|m| m.node == World::name(*i)))
        .unwrap();
    assert!(is_valid(&world.claim(outside, &ticket.id, 1)));
    assert!(matches!(world.claim(0, &ticket.id, 2), ClaimOutcome::Lost));
}

/// Returns a ticket and a node outside its view.
fn issue_with_outsider(world: &mut World, session: TicketKey) -> (Arc<TicketBody>, usize) {
    let ticket = world.issue(0, session);
    let is_outside = |i: &usize| !ticket.view.iter().any(|m| m.node == World::name(*i));
    let outsider = (0..world.size()).find(is_outside).unwrap();
    (ticket, outsider)
}

/// For the cluster to scale, a claim must not involve every node.
#[test]
fn claim_outside_the_view_contacts_only_the_view() {
    let mut world = World::new(9, 3);
    let session = world.log_in(0);
    world.run_for(1_000 * MS);
    // Take the minimum, because heartbeats are sometimes counted too.
    let messages = (0..10).map(|claim| {
        let (ticket, outsider) = issue_with_outsider(&mut world, session);
        world.run_for(300 * MS);
        let before = world.delivered;
        assert!(is_valid(&world.claim(outsider, &ticket.id, claim)));
        world.run_for(MS);
        world.delivered - before
    });
    // The forwarded claim and one vote request, each with a response. Querying all nodes would add 14.
    assert_eq!(messages.min(), Some(4));
}

#[test]
fn claim_outside_the_view_survives_a_crashed_issuer() {
    let mut world = World::new(5, 3);
    let session = world.log_in(0);
    world.run_for(1_000 * MS);
    let (ticket, outsider) = issue_with_outsider(&mut world, session);
    world.crash(0);
    assert!(is_valid(&world.claim(outsider, &ticket.id, 1)));
}

#[test]
fn ticket_expires_on_all_nodes() {
    let mut world = World::new(3, 3);
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    world.run_for(10_001 * MS);
    for node in 0..3 {
        let outcome = world.claim(node, &ticket.id, 1);
        assert!(matches!(outcome, ClaimOutcome::Expired), "{outcome:?}");
    }
    world.run_for(10_000 * MS);
    let forgotten = world.claim(1, &ticket.id, 1);
    assert!(matches!(forgotten, ClaimOutcome::Unknown), "{forgotten:?}");
    assert_eq!(world.node(0).engine.status().single_use_tickets, 0);
}

#[test]
fn failed_store_reissues_with_a_smaller_view() {
    let mut world = World::new(3, 4);
    let session = world.log_in(0);
    world.crash(1);
    world.crash(2);
    let started = world.now;
    let ticket = world.issue(0, session);
    assert_eq!(ticket.view.len(), 1);
    assert!(
        world.now - started <= 2_000 * MS,
        "{} microseconds",
        world.now - started
    );
    assert!(world.node(0).stats.view_degraded.load(Relaxed) > 0);
    assert!(is_valid(&world.claim(0, &ticket.id, 1)));
}

#[test]
fn old_ticket_is_refused_while_a_view_member_is_down() {
    let mut world = World::new(3, 4);
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    world.run_for(30_000 * MS);
    world.crash(0);
    for node in [1, 2] {
        let outcome = world.claim(node, &ticket.id, 1);
        assert!(matches!(outcome, ClaimOutcome::Unknown), "{outcome:?}");
    }
}

/// A node may know the decision without the body, but only the view knows its age. A retry must
/// still succeed.
#[test]
fn retry_succeeds_when_a_member_has_the_decision_but_no_body() {
    use castor_proto::ids::ClaimId;

    let mut covered = 0;
    for seed in 0..40 {
        let mut world = World::new(5, seed);
        let session = world.log_in(0);
        let uninformed = 1 + seed as usize % 4;
        world.cut_one_way(0, uninformed);
        let ticket = world.issue(0, session);
        let in_view = |i: usize| ticket.view.contains(&world.node(i).member);
        let (lacks_body, outside) = (in_view(uninformed), (1..5).find(|i| !in_view(*i)));
        assert!(is_valid(&world.claim(0, &ticket.id, 9)), "seed {seed}");
        world.reconnect(0, uninformed);
        let (true, Some(outside)) = (lacks_body, outside) else {
            continue;
        };
        covered += 1;
        let decision = PeerMessage::Decided {
            key: ticket.key(),
            kind: ticket.kind(),
            hard_expiry: ticket.hard_expiry,
            claim: ClaimId([9; 16]),
        };
        let issuer = world.node(0).member.clone();
        world.input(uninformed, Input::Message(issuer, decision));
        let retry = world.claim(outside, &ticket.id, 9);
        assert!(is_valid(&retry), "seed {seed}: {retry:?}");
    }
    assert!(covered > 5, "{covered}");
}

/// Delivers a ticket without its session to node 2, which can then reach only the nodes in
/// `linked`.
fn ticket_without_session(seed: u64, linked: &[usize]) -> Option<(World, Arc<TicketBody>)> {
    let mut world = World::new(4, seed);
    for uninformed in [2, 3] {
        world.cut_one_way(0, uninformed);
    }
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    let in_view = |i: usize| ticket.view.contains(&world.node(i).member);
    if !in_view(2) || in_view(3) {
        return None;
    }
    for other in (0..4).filter(|i| *i != 2 && !linked.contains(i)) {
        let member = world.node(other).member.clone();
        world.input(2, Input::LinkDown(member));
    }
    let issuer = world.node(0).member.clone();
    let body = ticket.encode().into();
    world.input(
        2,
        Input::Message(issuer, PeerMessage::Store { rpc: 1, body }),
    );
    Some((world, ticket))
}

#[test]
fn unreachable_session_gives_no_quorum_instead_of_a_refusal() {
    for linked in [&[][..], &[3]] {
        let mut covered = 0;
        for seed in 0..60 {
            let Some((mut world, ticket)) = ticket_without_session(seed, linked) else {
                continue;
            };
            covered += 1;
            let outcome = world.claim(2, &ticket.id, 1);
            assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
            world.heal();
            world.run_for(1_000 * MS);
            let outcome = world.claim(2, &ticket.id, 2);
            assert!(is_valid(&outcome), "seed {seed}: {outcome:?}");
        }
        assert!(covered > 3, "{covered} with {linked:?}");
    }
}
