//! Tests that a one-time code is accepted at most once in the cluster (rule 23).

use castor_engine::{ClaimOutcome, Code, Command, EngineEvent};
use castor_sim::world::{MS, World, is_valid};

/// Longer than a new voter waits before it votes on the previous code.
const VOTING_DELAY: u64 = 100_000 * MS;

/// Returns a cluster whose voters have passed their startup delay.
fn voting_cluster(size: usize, seed: u64) -> World {
    let mut world = World::new(size, seed);
    world.run_for(VOTING_DELAY);
    world
}

/// Returns a credential's current code, by this node's date.
fn current_code(world: &World, node: usize, of: u128) -> Code {
    let step = world.code_step(node);
    Code { of, step }
}

fn next_code(code: Code) -> Code {
    Code {
        step: code.step + 1,
        ..code
    }
}

#[test]
fn code_is_accepted_once_with_a_short_retry_window() {
    for first in 0..4 {
        let mut world = voting_cluster(4, first as u64);
        let code = current_code(&world, 0, 1);
        let outcome = world.use_code(first, code, 1);
        assert!(matches!(outcome, ClaimOutcome::Won(_)), "{outcome:?}");
        for node in 0..4 {
            assert!(is_valid(&world.use_code(node, code, 1)), "node {node}");
            let competing = world.use_code(node, code, 2);
            assert!(matches!(competing, ClaimOutcome::Lost), "{competing:?}");
        }
        world.run_for(20_000 * MS);
        let late = world.use_code(2, code, 1);
        assert!(
            matches!(late, ClaimOutcome::Lost),
            "a late retry must fail: {late:?}"
        );
        let other = current_code(&world, 0, 2);
        assert!(
            is_valid(&world.use_code(2, other, 2)),
            "another user's code"
        );
    }
}

#[test]
fn concurrent_claims_for_a_code_have_one_winner() {
    let mut world = voting_cluster(3, 1);
    for of in 0..1_000 {
        let code = current_code(&world, 0, of);
        let claims: Vec<u64> = (0..3).map(|i| world.start_code(i, code, i as u8)).collect();
        let outcomes: Vec<ClaimOutcome> = claims
            .into_iter()
            .map(|command_id| world.wait_for_claim(command_id))
            .collect();
        let winners = outcomes.iter().filter(|outcome| is_valid(outcome)).count();
        assert_eq!(winners, 1, "{outcomes:?}");
    }
}

#[test]
fn older_code_is_refused_after_a_newer_one() {
    let mut world = voting_cluster(3, 1);
    let old = current_code(&world, 0, 1);
    assert!(is_valid(&world.use_code(0, next_code(old), 1)));
    let outcome = world.use_code(1, old, 2);
    assert!(matches!(outcome, ClaimOutcome::Expired), "{outcome:?}");
}

/// One of three voters has voted for a later code that was never decided.
#[test]
fn quorum_accepts_a_code_that_one_voter_considers_expired() {
    let mut world = voting_cluster(3, 1);
    let code = current_code(&world, 0, 1);
    world.cut(0, 1);
    world.cut(0, 2);
    let outcome = world.use_code(0, next_code(code), 1);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    world.heal();
    world.run_for(3_000 * MS);
    for node in 0..3 {
        let outcome = world.use_code(node, code, 2);
        assert!(is_valid(&outcome), "node {node}: {outcome:?}");
    }
}

#[test]
fn only_current_and_adjacent_steps_are_accepted() {
    let mut world = voting_cluster(3, 1);
    let now = world.code_step(0);
    let mut use_step = |step: u64| {
        let of = step.into();
        world.use_code(1, Code { of, step }, 1)
    };
    assert!(matches!(use_step(now - 2), ClaimOutcome::Expired));
    assert!((now - 1..=now + 1).all(|step| is_valid(&use_step(step))));
    assert!(matches!(use_step(now + 2), ClaimOutcome::NoQuorum));
    assert!(matches!(use_step(u64::MAX), ClaimOutcome::NoQuorum));
}

#[test]
fn restarted_voter_abstains_on_the_current_code() {
    let mut world = voting_cluster(3, 1);
    let code = current_code(&world, 0, 1);
    // Nodes 0 and 1 decide without node 2 receiving the decision.
    world.cut(0, 2);
    world.cut(1, 2);
    assert!(is_valid(&world.use_code(0, code, 1)));
    for i in [0, 1] {
        world.crash(i);
    }
    world.heal();
    world.start(1);
    world.run_until("node 1 is ready", |w| w.is_ready(1));
    let outcome = world.use_code(1, code, 2);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    world.run_for(VOTING_DELAY);
    let code = current_code(&world, 1, 1);
    assert!(is_valid(&world.use_code(1, code, 2)));
}

#[test]
fn used_code_stays_used_when_all_clocks_go_back() {
    let mut world = voting_cluster(3, 1);
    let code = current_code(&world, 0, 1);
    assert!(is_valid(&world.use_code(0, code, 1)));
    world.run_for(90_000 * MS);
    world.skew_ms.fill(-120_000);
    let is_current = |w: &World| (0..3).all(|i| w.code_step(i) == code.step);
    world.run_until("the code is current again", is_current);
    let outcome = world.use_code(1, code, 2);
    assert!(!is_valid(&outcome), "{outcome:?}");
    world.run_for(30_000 * MS);
    let next = current_code(&world, 0, 1);
    assert!(is_valid(&world.use_code(1, next, 2)));
}

#[test]
fn drain_does_not_wait_for_codes() {
    let mut world = voting_cluster(3, 1);
    let code = current_code(&world, 0, 1);
    world.cut(0, 2);
    world.cut(1, 2);
    assert!(!is_valid(&world.use_code(2, code, 1)));
    world.heal();
    world.run_for(3_000 * MS);
    world.command(2, Command::Drain);
    let drained = |w: &World| {
        let mut events = w.node(2).events.iter();
        events.any(|event| matches!(event, EngineEvent::Drained))
    };
    world.run_until_within(10_000 * MS, "node 2 has drained", drained);
}

#[test]
fn only_the_majority_side_accepts_codes() {
    let mut world = voting_cluster(3, 1);
    let code = current_code(&world, 0, 1);
    world.cut(0, 2);
    world.cut(1, 2);
    world.run_for(3_000 * MS);
    let outcome = world.use_code(2, code, 1);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    assert!(is_valid(&world.use_code(1, code, 2)));
}

#[test]
fn nodes_with_different_voter_lists_do_not_vote_together() {
    let mut world = voting_cluster(3, 1);
    let two_voters = vec![World::name(0), World::name(1)];
    world.voters[0] = two_voters;
    world.crash(0);
    world.start(0);
    world.run_for(VOTING_DELAY);
    let code = current_code(&world, 0, 1);
    let outcome = world.use_code(0, code, 1);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    assert!(
        is_valid(&world.use_code(1, code, 2)),
        "nodes 1 and 2 have the same voter list"
    );
}
