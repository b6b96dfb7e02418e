//! Tests zone-aware views (rule 2) when a site is lost or partitioned.

use std::sync::Arc;

use castor_engine::{ClaimOutcome, Command};
use castor_proto::ids::ClaimId;
use castor_proto::ticket::TicketBody;

use castor_sim::world::{MS, NetworkProfile, RELIABLE_NETWORK, World, is_valid};

const SIZE: usize = 5;
const SITE_A: [usize; 2] = [0, 1];
const SITE_B: [usize; 3] = [2, 3, 4];

/// Two nodes at one site and three at the other.
fn two_sites(seed: u64) -> World {
    let mut world = World::empty(SIZE, seed, |_| {});
    world.two_sites(SITE_A.len());
    start_all(world)
}

fn start_all(mut world: World) -> World {
    (0..SIZE).for_each(|i| world.start(i));
    world.run_until("every node is ready", |w| (0..SIZE).all(|i| w.is_ready(i)));
    world.run_for(1_000 * MS);
    world
}

fn partition_sites(world: &mut World) {
    for (a, b) in cross_site_links() {
        world.cut(a, b);
    }
}

fn reconnect_sites(world: &mut World) {
    for (a, b) in cross_site_links() {
        world.reconnect(a, b);
    }
}

fn cross_site_links() -> impl Iterator<Item = (usize, usize)> {
    SITE_A.into_iter().flat_map(|a| SITE_B.map(|b| (a, b)))
}

/// How many members of the ticket's view are at the first site, and how many at the other.
fn view_distribution(ticket: &TicketBody) -> (usize, usize) {
    let in_view = |i: &usize| ticket.view.iter().any(|m| m.node == World::name(*i));
    let at_site_a = SITE_A.iter().filter(|i| in_view(i)).count();
    (at_site_a, ticket.view.len() - at_site_a)
}

fn issue_at_each_node(world: &mut World) -> Vec<Arc<TicketBody>> {
    let session = world.log_in(0);
    (0..SIZE).map(|i| world.issue(i, session)).collect()
}

/// Claims all tickets concurrently at one node, and returns the outcomes with their indices.
fn claim_all(
    world: &mut World,
    node: usize,
    tickets: &[Arc<TicketBody>],
) -> Vec<(usize, ClaimOutcome)> {
    let claims = tickets
        .iter()
        .map(|ticket| world.start_claim(node, &ticket.id, 1));
    let claims: Vec<u64> = claims.collect();
    let outcomes = claims
        .into_iter()
        .map(|command_id| world.wait_for_claim(command_id));
    outcomes.enumerate().collect()
}

#[test]
fn view_has_its_majority_at_the_issuing_site() {
    for seed in 0..20 {
        let mut world = two_sites(seed);
        let distributions: Vec<_> = issue_at_each_node(&mut world)
            .iter()
            .map(|t| view_distribution(t))
            .collect();
        assert_eq!(distributions, [(2, 1), (2, 1), (1, 2), (1, 2), (1, 2)]);
    }
}

#[test]
fn draining_site_is_excluded_from_views() {
    let mut world = two_sites(1);
    for i in SITE_B {
        world.command(i, Command::Drain);
    }
    world.run_for(1_000 * MS);
    let session = world.log_in(0);
    assert_eq!(view_distribution(&world.issue(0, session)), (1, 0));
}

/// Nodes of an older release report no zone and ignore zones when they choose a view.
#[test]
fn nodes_without_a_zone_take_part() {
    let mut world = World::empty(SIZE, 1, |_| {});
    world.two_sites(SITE_A.len());
    world.zones[3] = None;
    world.zones[4] = None;
    let mut world = start_all(world);
    for ticket in issue_at_each_node(&mut world) {
        assert_eq!(ticket.view.len(), 3);
        assert!(is_valid(&world.claim(3, &ticket.id, 1)));
    }
}

#[test]
fn site_loss_keeps_the_tickets_of_the_other_site() {
    for seed in 0..20 {
        for (lost, surviving) in [(&SITE_A[..], &SITE_B[..]), (&SITE_B[..], &SITE_A[..])] {
            let mut world = two_sites(seed);
            let tickets = issue_at_each_node(&mut world);
            lost.iter().for_each(|i| world.crash(*i));
            for (issuer, outcome) in claim_all(&mut world, surviving[0], &tickets) {
                let survives = surviving.contains(&issuer);
                assert_eq!(is_valid(&outcome), survives, "seed {seed}: {outcome:?}");
            }
        }
    }
}

#[test]
fn ticket_is_usable_only_at_its_own_site_during_a_partition() {
    for seed in 0..20 {
        let mut world = two_sites(seed);
        let before = issue_at_each_node(&mut world);
        partition_sites(&mut world);
        for (site, remote) in [(&SITE_A[..], SITE_B[0]), (&SITE_B[..], SITE_A[0])] {
            let tickets: Vec<_> = site.iter().map(|i| before[*i].clone()).collect();
            for (_, outcome) in claim_all(&mut world, remote, &tickets) {
                assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
            }
        }
        reconnect_sites(&mut world);
        world.run_for(3_000 * MS);
        let session = world.log_in(0);
        let after: Vec<_> = (0..SIZE).map(|i| world.issue(i, session)).collect();
        partition_sites(&mut world);
        for (issuer, ticket) in after.iter().enumerate() {
            assert!(is_valid(&world.claim(issuer, &ticket.id, 1)), "seed {seed}");
        }
        // Both sites keep issuing tickets for the same session.
        world.run_for(3_000 * MS);
        for (site, expected) in [(&SITE_A[..], (1, 0)), (&SITE_B[..], (0, 3))] {
            let ticket = world.issue(site[0], session);
            assert_eq!(view_distribution(&ticket), expected);
            assert!(is_valid(&world.claim(site[1], &ticket.id, 1)));
        }
    }
}

#[test]
fn cross_site_latency_delays_only_logins() {
    const LINK_DELAY: u64 = 10 * MS;
    let mut world = two_sites(1);
    let slow = NetworkProfile {
        delay: (LINK_DELAY, LINK_DELAY),
        ..RELIABLE_NETWORK
    };
    for (a, b) in cross_site_links() {
        world
            .degraded_paths
            .extend([((a, b), slow), ((b, a), slow)]);
    }
    for site in [&SITE_A[..], &SITE_B[..]] {
        let started = world.now;
        let session = world.log_in(site[0]);
        let elapsed = world.now - started;
        assert!(
            (2 * LINK_DELAY..3 * LINK_DELAY).contains(&elapsed),
            "{elapsed} microseconds"
        );
        for validator in site {
            let started = world.now;
            let ticket = world.issue(site[0], session);
            // A node without the ticket starts by querying the issuer, which the ticket id lists
            // first.
            let claim = Command::Claim {
                key: ticket.id.key(),
                hints: ticket.view.iter().map(|m| m.node.clone()).collect(),
                unresolved_hint: false,
                claim: ClaimId([1; 16]),
            };
            let command_id = world.command(*validator, claim);
            assert!(is_valid(&world.wait_for_claim(command_id)));
            let elapsed = world.now - started;
            assert!(
                elapsed < LINK_DELAY,
                "{elapsed} microseconds at node {validator}"
            );
        }
    }
}
