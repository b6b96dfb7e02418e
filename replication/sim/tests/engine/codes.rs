//! A one-time code is used once in the whole cluster (rule 23).

use castor_engine::{ClaimOutcome, Code, Command, Event};
use castor_sim::world::{MS, World, is_valid};

/// Longer than a node that has started takes to vote on the code before the present one.
const SILENCE: u64 = 100_000 * MS;

/// A cluster whose nodes vote on the present codes.
fn voting(size: usize, seed: u64) -> World {
    let mut world = World::new(size, seed);
    world.run_for(SILENCE);
    world
}

/// The present code of a credential, as this node sees it.
fn present(world: &World, node: usize, of: u128) -> Code {
    let step = world.code_step(node);
    Code { of, step }
}

fn later(code: Code) -> Code {
    Code {
        step: code.step + 1,
        ..code
    }
}

#[test]
fn one_attempt_uses_a_code_and_may_soon_be_sent_again() {
    for first in 0..4 {
        let mut world = voting(4, first as u64);
        let code = present(&world, 0, 1);
        let outcome = world.use_code(first, code, 1);
        assert!(matches!(outcome, ClaimOutcome::Won(_)), "{outcome:?}");
        for node in 0..4 {
            assert!(is_valid(&world.use_code(node, code, 1)), "node {node}");
            let rival = world.use_code(node, code, 2);
            assert!(matches!(rival, ClaimOutcome::Lost), "{rival:?}");
        }
        world.run_for(20_000 * MS);
        let late = world.use_code(2, code, 1);
        assert!(
            matches!(late, ClaimOutcome::Lost),
            "as with tickets: {late:?}"
        );
        let other = present(&world, 0, 2);
        assert!(is_valid(&world.use_code(2, other, 2)), "of somebody else");
    }
}

#[test]
fn rivals_for_a_code_have_one_winner() {
    let mut world = voting(3, 1);
    for of in 0..1_000 {
        let code = present(&world, 0, of);
        let rivals: Vec<u64> = (0..3).map(|i| world.start_code(i, code, i as u8)).collect();
        let outcomes: Vec<ClaimOutcome> = rivals.into_iter().map(|n| world.claimed(n)).collect();
        let winners = outcomes.iter().filter(|outcome| is_valid(outcome)).count();
        assert_eq!(winners, 1, "{outcomes:?}");
    }
}

#[test]
fn an_older_code_is_refused_after_a_later_one() {
    let mut world = voting(3, 1);
    let old = present(&world, 0, 1);
    assert!(is_valid(&world.use_code(0, later(old), 1)));
    let outcome = world.use_code(1, old, 2);
    assert!(matches!(outcome, ClaimOutcome::Expired), "{outcome:?}");
}

/// One of three voters has voted for a later code, which nobody could decide.
#[test]
fn what_one_voter_calls_ended_the_others_decide() {
    let mut world = voting(3, 1);
    let code = present(&world, 0, 1);
    world.cut(0, 1);
    world.cut(0, 2);
    let outcome = world.use_code(0, later(code), 1);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    world.heal();
    world.run_for(3_000 * MS);
    for node in 0..3 {
        let outcome = world.use_code(node, code, 2);
        assert!(is_valid(&outcome), "node {node}: {outcome:?}");
    }
}

#[test]
fn only_the_present_codes_and_their_neighbours_can_be_used() {
    let mut world = voting(3, 1);
    let now = world.code_step(0);
    let mut used = |step: u64| {
        let of = step.into();
        world.use_code(1, Code { of, step }, 1)
    };
    assert!(matches!(used(now - 2), ClaimOutcome::Expired));
    assert!((now - 1..=now + 1).all(|step| is_valid(&used(step))));
    assert!(matches!(used(now + 2), ClaimOutcome::NoQuorum));
    assert!(matches!(used(u64::MAX), ClaimOutcome::NoQuorum));
}

#[test]
fn a_voter_that_started_a_moment_ago_does_not_vote_on_the_present_code() {
    let mut world = voting(3, 1);
    let code = present(&world, 0, 1);
    // Nodes 0 and 1 decide, and nobody else hears of it.
    world.cut(0, 2);
    world.cut(1, 2);
    assert!(is_valid(&world.use_code(0, code, 1)));
    for i in [0, 1] {
        world.crash(i);
    }
    world.heal();
    world.start(1);
    world.until("node 1 is ready", |w| w.is_ready(1));
    let outcome = world.use_code(1, code, 2);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    world.run_for(SILENCE);
    let code = present(&world, 1, 1);
    assert!(is_valid(&world.use_code(1, code, 2)));
}

#[test]
fn a_used_code_stays_used_when_all_clocks_go_back() {
    let mut world = voting(3, 1);
    let code = present(&world, 0, 1);
    assert!(is_valid(&world.use_code(0, code, 1)));
    world.run_for(90_000 * MS);
    world.skew_ms.fill(-120_000);
    let shows_it = |w: &World| (0..3).all(|i| w.code_step(i) == code.step);
    world.until("the code is shown again", shows_it);
    let outcome = world.use_code(1, code, 2);
    assert!(!is_valid(&outcome), "{outcome:?}");
    world.run_for(30_000 * MS);
    let next = present(&world, 0, 1);
    assert!(is_valid(&world.use_code(1, next, 2)));
}

#[test]
fn a_node_does_not_wait_for_codes_before_it_leaves() {
    let mut world = voting(3, 1);
    let code = present(&world, 0, 1);
    world.cut(0, 2);
    world.cut(1, 2);
    assert!(!is_valid(&world.use_code(2, code, 1)));
    world.heal();
    world.run_for(3_000 * MS);
    world.command(2, Command::Drain);
    let drained = |w: &World| {
        let mut events = w.node(2).events.iter();
        events.any(|event| matches!(event, Event::Drained))
    };
    world.until_within(10_000 * MS, "node 2 has drained", drained);
}

#[test]
fn most_voters_decide_and_the_others_do_not() {
    let mut world = voting(3, 1);
    let code = present(&world, 0, 1);
    world.cut(0, 2);
    world.cut(1, 2);
    world.run_for(3_000 * MS);
    let outcome = world.use_code(2, code, 1);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    assert!(is_valid(&world.use_code(1, code, 2)));
}

#[test]
fn nodes_with_different_lists_do_not_vote_together() {
    let mut world = voting(3, 1);
    let two = vec![World::name(0), World::name(1)];
    world.voters[0] = two;
    world.crash(0);
    world.start(0);
    world.run_for(SILENCE);
    let code = present(&world, 0, 1);
    let outcome = world.use_code(0, code, 1);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    assert!(is_valid(&world.use_code(1, code, 2)), "nodes 1 and 2 agree");
}
