//! Tests that a single-use value without an issuing node is accepted at most once in the cluster
//! (rule 23).

use castor_engine::{ClaimOutcome, OneTimeToken, OneTimeValue};
use castor_proto::time::WallMs;
use castor_sim::world::{MS, World, is_valid};

/// Longer than a new voter waits before it votes on a value created at its start.
const VOTING_DELAY: u64 = 100_000 * MS;

fn new_value(world: &World, digest: u128, lifetime_ms: u64) -> OneTimeValue {
    let since = world.code_step(1) * world.step_ms;
    let until = since + lifetime_ms;
    OneTimeValue {
        digest,
        since: WallMs::from_millis(since),
        until: WallMs::from_millis(until),
    }
}

fn use_value(world: &mut World, node: usize, value: OneTimeValue, claim: u8) -> ClaimOutcome {
    let command_id = world.start_token(node, OneTimeToken::Value(value), claim);
    world.wait_for_claim(command_id)
}

#[test]
fn value_has_one_winner_throughout_its_lifetime() {
    let mut world = World::new(3, 1);
    world.run_for(VOTING_DELAY);
    for digest in 0..300 {
        let value = new_value(&world, digest, 3_600_000);
        let start_claim =
            |world: &mut World, i| world.start_token(i, OneTimeToken::Value(value), i as u8);
        let claims: Vec<u64> = (0..3).map(|i| start_claim(&mut world, i)).collect();
        let outcomes: Vec<ClaimOutcome> = claims
            .into_iter()
            .map(|n| world.wait_for_claim(n))
            .collect();
        let winners = outcomes.iter().filter(|outcome| is_valid(outcome)).count();
        assert_eq!(winners, 1, "{outcomes:?}");
    }
    let value = new_value(&world, 1_000, 3_600_000);
    assert!(is_valid(&use_value(&mut world, 0, value, 1)));
    for pause in [4_000, 2_000, 60_000, 3_500_000] {
        world.run_for(pause * MS);
        for node in 0..3 {
            let outcome = use_value(&mut world, node, value, 2);
            assert!(matches!(outcome, ClaimOutcome::Lost), "{outcome:?}");
        }
    }
    world.run_for(60_000 * MS);
    let outcome = use_value(&mut world, 1, value, 3);
    assert!(!is_valid(&outcome), "{outcome:?}");
}

#[test]
fn restarted_voter_abstains_on_an_older_value() {
    let mut world = World::new(3, 1);
    world.run_for(VOTING_DELAY);
    let old = new_value(&world, 1, 3_600_000);
    // Nodes 0 and 1 decide without node 2 receiving the decision.
    world.cut(0, 2);
    world.cut(1, 2);
    assert!(is_valid(&use_value(&mut world, 0, old, 1)));
    world.crash(0);
    world.crash(1);
    world.heal();
    world.start(1);
    world.run_for(VOTING_DELAY);
    let outcome = use_value(&mut world, 1, old, 2);
    assert!(matches!(outcome, ClaimOutcome::NoQuorum), "{outcome:?}");
    let fresh = new_value(&world, 2, 60_000);
    assert!(is_valid(&use_value(&mut world, 1, fresh, 2)));
}

#[test]
fn value_stays_used_when_all_clocks_go_back() {
    let mut world = World::new(3, 1);
    world.run_for(VOTING_DELAY);
    let value = new_value(&world, 1, 120_000);
    assert!(is_valid(&use_value(&mut world, 0, value, 1)));
    world.run_for(180_000 * MS);
    world.skew_ms.fill(-150_000);
    let is_unexpired =
        |w: &World| (0..3).all(|i| w.code_step(i) * w.step_ms < value.until.as_millis());
    world.run_until("the value is unexpired again", is_unexpired);
    world.run_for(10_000 * MS);
    let outcome = use_value(&mut world, 1, value, 2);
    assert!(!is_valid(&outcome), "{outcome:?}");
}

#[test]
fn lifetime_over_an_hour_is_refused() {
    let mut world = World::new(3, 1);
    world.run_for(VOTING_DELAY);
    let value = new_value(&world, 1, OneTimeValue::MAX_LIFETIME_MS + 1);
    let outcome = use_value(&mut world, 0, value, 1);
    assert!(!is_valid(&outcome), "{outcome:?}");
}
