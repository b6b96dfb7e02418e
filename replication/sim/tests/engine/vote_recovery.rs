//! Tests voters that restart (rule 41) and codes that are decided without the voters (rule 42).

use castor_engine::{
    AcceptorSet, ClaimOutcome, Code, Command, EngineEvent, MfaQuorum, OneTimeToken, OneTimeValue,
};
use castor_sim::world::{MS, World, is_valid};

const DETECTION_TIME: u64 = 5_000 * MS;

/// Returns three voters that have passed their startup delay.
fn voting_cluster() -> World {
    let mut world = World::empty(3, 1, |_| {});
    world.recovers_votes = true;
    (0..3).for_each(|i| world.start(i));
    world.run_for(100_000 * MS);
    world
}

/// A code that stays valid for at least a minute.
fn code(world: &World, of: u128) -> Code {
    let step = world.true_time().as_millis() / world.step_ms + 1;
    Code { of, step }
}

fn can_vote(world: &World, i: usize) -> bool {
    world.node(i).engine.status().voting_delay_ms == Some(0)
}

fn use_with_acceptors(
    world: &mut World,
    i: usize,
    token: OneTimeToken,
    acceptors: &AcceptorSet,
    claim: u8,
) -> ClaimOutcome {
    let command_id = world.start_token_with(i, token, acceptors.clone(), claim);
    world.wait_for_claim(command_id)
}

fn live_members(world: &World, i: usize) -> AcceptorSet {
    AcceptorSet::Members(world.node(i).engine.status().reachability.live)
}

#[test]
fn quick_rolling_restart_accepts_new_codes_and_refuses_used_ones() {
    let mut world = voting_cluster();
    let used = code(&world, 0);
    assert!(is_valid(&world.use_code(0, used, 1)));
    let mut next = 1;
    let mut log_in = |world: &mut World, node: usize| {
        let new = code(world, next);
        next += 1;
        let outcome = world.use_code(node, new, 1);
        assert!(is_valid(&outcome), "code {next}: {outcome:?}");
        assert!(!is_valid(&world.use_code(node, used, 2)));
        world.run_for(100 * MS);
    };
    for i in 0..3 {
        let other = (i + 1) % 3;
        world.command(i, Command::Drain);
        let is_drained = |event: &EngineEvent| matches!(event, EngineEvent::Drained);
        while !world.node(i).events.iter().any(is_drained) {
            log_in(&mut world, other);
        }
        world.crash(i);
        log_in(&mut world, other);
        world.start(i);
        while !world.is_ready(i) {
            log_in(&mut world, other);
        }
    }
    world.run_for(DETECTION_TIME);
    assert!((0..3).all(|i| can_vote(&world, i)));
    log_in(&mut world, 0);
}

#[test]
fn restarted_voter_recovers_a_code_that_another_voter_missed() {
    let mut world = voting_cluster();
    let used = code(&world, 0);
    world.cut(2, 0);
    world.cut(2, 1);
    assert!(is_valid(&world.use_code(0, used, 1)));
    world.crash(1);
    world.run_for(DETECTION_TIME);
    world.heal();
    world.start(1);
    world.run_for(DETECTION_TIME);
    assert!(can_vote(&world, 1));
    world.crash(0);
    assert!(!is_valid(&world.use_code(2, used, 2)));
    assert!(is_valid(&world.use_code(2, code(&world, 1), 2)));
}

#[test]
fn vote_recovery_needs_more_than_one_report() {
    let mut world = voting_cluster();
    world.crash(0);
    world.crash(1);
    world.start(1);
    world.run_for(20_000 * MS);
    assert!(world.is_ready(1) && !can_vote(&world, 1));
    let quorum = world.node(2).engine.status().reachability.quorum;
    assert_eq!(quorum, MfaQuorum::Lost);
}

/// The votes on a TOTP code are deleted after a minute. A passkey challenge lives for an hour.
#[test]
fn challenge_outlives_expired_codes() {
    let mut world = voting_cluster();
    let since = world.true_time();
    assert!(is_valid(&world.use_code(0, code(&world, 0), 1)));
    world.run_for(300_000 * MS);
    let until = since + OneTimeValue::MAX_LIFETIME_MS;
    let challenge = OneTimeToken::Value(OneTimeValue {
        digest: 1,
        since,
        until,
    });
    let outcome = use_with_acceptors(&mut world, 0, challenge, &AcceptorSet::Voters, 1);
    assert!(is_valid(&outcome), "{outcome:?}");
}

#[test]
fn without_the_voters_a_code_is_used_once_on_each_side() {
    let mut world = voting_cluster();
    let [before, during] = [0, 1].map(|of| OneTimeToken::Code(code(&world, of)));
    assert!(is_valid(&use_with_acceptors(
        &mut world,
        2,
        before,
        &AcceptorSet::Voters,
        1
    )));
    world.cut(2, 0);
    world.cut(2, 1);
    world.run_for(DETECTION_TIME);
    let (alone, others) = (live_members(&world, 2), live_members(&world, 0));
    assert_eq!(others, live_members(&world, 1));
    assert!(!is_valid(&use_with_acceptors(
        &mut world, 2, before, &alone, 2
    )));
    assert!(is_valid(&use_with_acceptors(
        &mut world, 2, during, &alone, 2
    )));
    assert!(!is_valid(&use_with_acceptors(
        &mut world, 2, during, &alone, 3
    )));
    assert!(is_valid(&use_with_acceptors(
        &mut world, 1, during, &others, 4
    )));
    assert!(!is_valid(&use_with_acceptors(
        &mut world, 0, during, &others, 5
    )));
    world.heal();
    world.run_for(DETECTION_TIME);
    for acceptors in [live_members(&world, 0), AcceptorSet::Voters] {
        assert!(!is_valid(&use_with_acceptors(
            &mut world, 1, during, &acceptors, 6
        )));
    }
}

#[test]
fn members_chosen_for_a_challenge_abstain_after_a_restart() {
    let mut world = World::new(3, 1);
    let since = world.true_time();
    let until = since + OneTimeValue::MAX_LIFETIME_MS;
    let challenge = OneTimeToken::Value(OneTimeValue {
        digest: 1,
        since,
        until,
    });
    let chosen = live_members(&world, 0);
    assert!(is_valid(&use_with_acceptors(
        &mut world, 0, challenge, &chosen, 1
    )));
    for i in 0..3 {
        world.crash(i);
        world.start(i);
    }
    world.run_for(2 * DETECTION_TIME);
    assert!(!is_valid(&use_with_acceptors(
        &mut world, 0, challenge, &chosen, 2
    )));
}
