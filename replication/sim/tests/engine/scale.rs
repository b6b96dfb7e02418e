//! Tests the rules that keep a ticket cheap in a large cluster (rules 2 and 47 to 49).

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{ClaimOutcome, Command, EngineEvent, Reply};
use castor_proto::ticket::{RoutingHint, TicketBody, TicketKey};
use castor_proto::version::WireVersion;
use castor_sim::world::{MS, NetworkProfile, RELIABLE_NETWORK, World, is_valid};

const SECOND: u64 = 1_000 * MS;

fn start_cluster(size: usize) -> (World, TicketKey) {
    let mut world = World::new(size, 1);
    let session = world.log_in(0);
    world.run_for(2 * SECOND);
    (world, session)
}

fn find_holders(world: &mut World, ticket: &TicketBody) -> Vec<usize> {
    let mut nodes: Vec<usize> = world.running().map(|(node, _)| node).collect();
    nodes.retain(|node| {
        let id = world.command(*node, Command::Peek(ticket.key()));
        matches!(world.wait_for_reply(id), Reply::Peeked(Some(_)))
    });
    nodes
}

#[test]
fn ticket_begins_with_the_hint_of_its_issuer() {
    let (mut world, session) = start_cluster(3);

    for node in 0..3 {
        let hint = RoutingHint::of(World::name(node).as_str());
        let ticket = world.issue(node, session);
        assert!(ticket.id.as_str().starts_with(&format!("ST-{hint}")));
    }
}

#[test]
pub(crate) fn views_are_stable_and_even_also_after_a_death() {
    let (mut world, session) = start_cluster(9);

    for size in [9, 8] {
        let mut places = BTreeSet::new();
        for issuer in 0..size {
            let ticket = world.issue(issuer, session);
            world.run_for(SECOND);
            assert_eq!(world.issue(issuer, session).view, ticket.view);
            places.extend(ticket.view.iter().cloned().enumerate());
        }
        assert_eq!(places.len(), 3 * size);

        world.crash(size - 1);
        world.run_for(2 * SECOND);
    }
}

#[test]
pub(crate) fn third_member_gets_only_tickets_that_stay_unused() {
    let (mut world, session) = start_cluster(9);
    let used = world.issue(0, session);
    let unused = world.issue(0, session);
    assert!(is_valid(&world.claim(0, &used.id, 1)));

    world.run_for(610 * MS);

    assert_eq!(find_holders(&mut world, &used), [0, 1]);
    assert_eq!(find_holders(&mut world, &unused), [0, 1, 2]);
}

#[test]
pub(crate) fn fresh_ticket_survives_the_death_or_restart_of_any_member() {
    for victim in 0..3 {
        for validator in 0..5 {
            for restarts in [true, validator == victim] {
                let (mut world, session) = start_cluster(5);
                let ticket = world.issue(0, session);

                world.crash(victim);
                if restarts {
                    world.start(victim);
                    world.run_until("the node is ready", |w| w.is_ready(victim));
                }

                let outcome = world.claim(validator, &ticket.id, 1);
                assert!(is_valid(&outcome), "{victim} {validator}: {outcome:?}");
                let outcome = world.claim(4, &ticket.id, 2);
                assert!(matches!(outcome, ClaimOutcome::Lost), "{outcome:?}");
            }
        }
    }
}

#[test]
pub(crate) fn crashed_partner_delays_one_request_and_shrinks_no_view() {
    for claims_first in [false, true] {
        let (mut world, session) = start_cluster(9);
        let earlier = world.issue(0, session);
        world.crash(1);
        let started = world.now;

        if claims_first {
            assert!(is_valid(&world.claim(5, &earlier.id, 1)));
        }
        for validator in [0, 2, 5] {
            let ticket = world.issue(0, session);
            assert_eq!(ticket.view.len(), 3);
            assert!(is_valid(&world.claim(validator, &ticket.id, 1)));
        }

        assert!(world.now - started < 50 * MS);
        assert_eq!(world.node(0).stats.claim_fallback.load(Relaxed), 0);
    }
}

#[test]
fn third_member_waits_for_a_fresh_ticket_in_a_drain() {
    let (mut world, session) = start_cluster(3);
    world.run_for(5 * SECOND);
    world.issue(0, session);

    world.command(2, Command::Drain);
    world.run_for(2 * SECOND);

    let events = &world.node(2).events;
    assert!(!events.iter().any(|it| matches!(it, EngineEvent::Drained)));
}

#[test]
fn third_member_alone_recognizes_a_used_ticket() {
    let (mut world, session) = start_cluster(4);
    let ticket = world.issue(0, session);
    assert!(is_valid(&world.claim(0, &ticket.id, 1)));
    world.run_for(SECOND);

    world.crash(0);
    world.crash(1);

    for node in [2, 3] {
        let outcome = world.claim(node, &ticket.id, 2);
        assert!(matches!(outcome, ClaimOutcome::Lost), "{outcome:?}");
    }
}

#[test]
fn distant_partner_is_not_asked_first() {
    let (mut world, session) = start_cluster(3);
    let distant = NetworkProfile {
        delay: (10 * MS, 10 * MS),
        ..RELIABLE_NETWORK
    };
    world.degraded_paths.insert((0, 1), distant);
    world.run_for(10 * SECOND);

    let started = world.now;
    let ticket = world.issue(0, session);
    assert!(is_valid(&world.claim(0, &ticket.id, 1)));

    assert!(world.now - started < 2 * MS);
}

#[test]
pub(crate) fn older_node_gets_every_ticket_and_no_forwarded_claim() {
    let (mut world, session) = start_cluster(5);
    world.crash(2);
    world.wire[2] = WireVersion::V3;
    world.start(2);
    world.run_for(5 * SECOND);

    for issuer in 0..5 {
        for validator in 0..5 {
            let ticket = world.issue(issuer, session);
            world.run_for(MS);

            assert_eq!(find_holders(&mut world, &ticket).len(), 3);
            assert!(is_valid(&world.claim(validator, &ticket.id, 1)));
        }
    }
}

#[test]
pub(crate) fn session_uses_leave_for_all_peers_at_one_tick() {
    let (mut world, session) = start_cluster(9);

    let mut sent_counts = BTreeSet::new();
    for _ in 0..200 {
        world.issue(0, session);
        world.run_for(10 * MS);
        sent_counts.insert(world.node(0).stats.deltas_sent.load(Relaxed));
    }

    assert!((6..=7).contains(&sent_counts.len()), "{sent_counts:?}");
}

#[test]
pub(crate) fn idle_pair_exchanges_one_heartbeat_at_each_tick() {
    let (mut world, _) = start_cluster(9);
    let before = world.delivered;

    world.run_for(20 * SECOND);

    // 36 pairs at 50 ticks, and 9 digest rounds a second, each with a response.
    let expected = 2 * (36 * 50 + 9 * 20);
    let delivered = world.delivered - before;
    assert!(delivered.abs_diff(expected) < 100, "{delivered}");
}
