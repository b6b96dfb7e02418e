//! Voters that restart (rule 41), and codes that are decided without the voters (rule 42).

use castor_engine::{ClaimOutcome, Code, Command, Deciders, Event, Once, Quorum, Value};
use castor_sim::world::{MS, World, is_valid};

const NOTICED: u64 = 5_000 * MS;

/// Three voters that vote on the present codes.
fn voting() -> World {
    let mut world = World::empty(3, 1, |_| {});
    world.recovers_votes = true;
    (0..3).for_each(|i| world.start(i));
    world.run_for(100_000 * MS);
    world
}

/// A code that stays valid for at least a minute.
fn code(world: &World, of: u128) -> Code {
    let step = world.true_time() / world.step_ms + 1;
    Code { of, step }
}

fn votes(world: &World, i: usize) -> bool {
    world.node(i).engine.status().votes_in_ms == Some(0)
}

fn use_by(world: &mut World, i: usize, once: Once, deciders: &Deciders, claim: u8) -> ClaimOutcome {
    let number = world.start_once_by(i, once, deciders.clone(), claim);
    world.claimed(number)
}

fn live(world: &World, i: usize) -> Deciders {
    Deciders::Members(world.node(i).engine.status().reachability.live)
}

#[test]
fn a_quick_rolling_restart_refuses_no_new_code_and_accepts_no_used_one() {
    let mut world = voting();
    let used = code(&world, 0);
    assert!(is_valid(&world.use_code(0, used, 1)));
    let mut next = 1;
    let mut log_in = |world: &mut World, at: usize| {
        let new = code(world, next);
        next += 1;
        let outcome = world.use_code(at, new, 1);
        assert!(is_valid(&outcome), "code {next}: {outcome:?}");
        assert!(!is_valid(&world.use_code(at, used, 2)));
        world.run_for(100 * MS);
    };
    for i in 0..3 {
        let other = (i + 1) % 3;
        world.command(i, Command::Drain);
        let is_drained = |event: &Event| matches!(event, Event::Drained);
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
    world.run_for(NOTICED);
    assert!((0..3).all(|i| votes(&world, i)));
    log_in(&mut world, 0);
}

#[test]
fn a_code_that_one_voter_missed_is_not_used_again_with_a_restarted_one() {
    let mut world = voting();
    let used = code(&world, 0);
    world.cut(2, 0);
    world.cut(2, 1);
    assert!(is_valid(&world.use_code(0, used, 1)));
    world.crash(1);
    world.run_for(NOTICED);
    world.heal();
    world.start(1);
    world.run_for(NOTICED);
    assert!(votes(&world, 1));
    world.crash(0);
    assert!(!is_valid(&world.use_code(2, used, 2)));
    assert!(is_valid(&world.use_code(2, code(&world, 1), 2)));
}

#[test]
fn the_report_of_one_voter_is_not_enough() {
    let mut world = voting();
    world.crash(0);
    world.crash(1);
    world.start(1);
    world.run_for(20_000 * MS);
    assert!(world.is_ready(1) && !votes(&world, 1));
    let quorum = world.node(2).engine.status().reachability.quorum;
    assert_eq!(quorum, Quorum::Lost);
}

/// The votes on a TOTP code are deleted after a minute. A passkey challenge lives for an hour.
#[test]
fn an_old_challenge_can_be_used_after_codes_have_expired() {
    let mut world = voting();
    let since = world.true_time();
    assert!(is_valid(&world.use_code(0, code(&world, 0), 1)));
    world.run_for(300_000 * MS);
    let until = since + Value::LIFE_MAX_MS;
    let challenge = Once::Value(Value {
        of: 1,
        since,
        until,
    });
    let outcome = use_by(&mut world, 0, challenge, &Deciders::Voters, 1);
    assert!(is_valid(&outcome), "{outcome:?}");
}

#[test]
fn without_the_voters_a_code_is_used_once_on_each_side() {
    let mut world = voting();
    let [before, during] = [0, 1].map(|of| Once::Code(code(&world, of)));
    assert!(is_valid(&use_by(
        &mut world,
        2,
        before,
        &Deciders::Voters,
        1
    )));
    world.cut(2, 0);
    world.cut(2, 1);
    world.run_for(NOTICED);
    let (alone, others) = (live(&world, 2), live(&world, 0));
    assert_eq!(others, live(&world, 1));
    assert!(!is_valid(&use_by(&mut world, 2, before, &alone, 2)));
    assert!(is_valid(&use_by(&mut world, 2, during, &alone, 2)));
    assert!(!is_valid(&use_by(&mut world, 2, during, &alone, 3)));
    assert!(is_valid(&use_by(&mut world, 1, during, &others, 4)));
    assert!(!is_valid(&use_by(&mut world, 0, during, &others, 5)));
    world.heal();
    world.run_for(NOTICED);
    for deciders in [live(&world, 0), Deciders::Voters] {
        assert!(!is_valid(&use_by(&mut world, 1, during, &deciders, 6)));
    }
}

#[test]
fn members_that_were_chosen_for_a_challenge_do_not_vote_after_a_restart() {
    let mut world = World::new(3, 1);
    let since = world.true_time();
    let until = since + Value::LIFE_MAX_MS;
    let challenge = Once::Value(Value {
        of: 1,
        since,
        until,
    });
    let chosen = live(&world, 0);
    assert!(is_valid(&use_by(&mut world, 0, challenge, &chosen, 1)));
    for i in 0..3 {
        world.crash(i);
        world.start(i);
    }
    world.run_for(2 * NOTICED);
    assert!(!is_valid(&use_by(&mut world, 0, challenge, &chosen, 2)));
}
