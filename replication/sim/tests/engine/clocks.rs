//! The clocks of hosts are wrong, and are set while people are signed in (rule 10).

use castor_engine::{Code, Liveness, MS};
use castor_proto::ticket::TicketKey;
use castor_sim::world::{World, is_valid};

const SECOND: u64 = 1_000 * MS;
const HOUR: u64 = 3_600 * SECOND;
const HOUR_MS: i64 = 3_600_000;

/// How much the time that a node tells differs from the true one, milliseconds.
fn off(world: &World, i: usize) -> i64 {
    let node = world.node(i);
    let told = node.store.date(node.store.ticket_time(world.mono(i)));
    told as i64 - world.true_time() as i64
}

fn all_tell_the_right_time(world: &World) -> bool {
    world
        .running()
        .all(|(i, _)| off(world, i).unsigned_abs() <= 2_000)
}

fn all_ready(world: &World) -> bool {
    (0..world.size()).all(|i| world.is_ready(i))
}

/// The present code of a credential, which everybody's phone shows, can be used at each node.
fn codes_work_everywhere(world: &mut World, what: &str) {
    for i in 0..world.size() {
        let step = world.true_time() / world.step_ms;
        let of = u128::from(world.now);
        assert_eq!(world.code_step(i), step, "{what}: the date of node {i}");
        let outcome = world.use_code(i, Code { of, step }, 1);
        assert!(is_valid(&outcome), "{what}: at node {i}: {outcome:?}");
    }
}

/// Longer than a voter that has started takes to vote on the present code.
const SILENCE: u64 = 70 * SECOND;

/// Lets time pass until the middle of a step, so that all nodes are in the same one.
fn into_the_step(world: &mut World) {
    world.until("the middle of a step", |w| {
        (10_000..20_000).contains(&(w.true_time() % w.step_ms))
    });
}

#[test]
fn codes_work_at_every_node_when_one_host_is_wrong_from_the_start() {
    for skew_ms in [
        -300 * 24 * HOUR_MS,
        -24 * HOUR_MS,
        -HOUR_MS,
        HOUR_MS,
        24 * HOUR_MS,
        300 * 24 * HOUR_MS,
    ] {
        // The wrong one starts with the others, before them, or after them.
        for (size, wrong, pause) in [(3, 0, 0), (3, 2, 0), (3, 0, 20), (3, 2, 20), (5, 1, 0)] {
            let what = format!("{size} nodes, {wrong} off by {skew_ms} ms, {pause} s");
            let mut world = World::empty(size, 3, |_| {});
            world.skew_ms[wrong] = skew_ms;
            for i in 0..size {
                world.start(i);
                world.run_for(pause * SECOND);
            }
            world.until("all are ready", all_ready);
            world.until_within(2 * SECOND, &what, all_tell_the_right_time);
            world.run_for(SILENCE);
            into_the_step(&mut world);
            codes_work_everywhere(&mut world, &what);
            assert!(!world.node(wrong).engine.status().clock_ok, "{what}");
            // Its clock is set, and another node starts again.
            world.skew_ms[wrong] = 0;
            let other = (wrong + 1) % size;
            world.crash(other);
            world.run_for(3 * SECOND);
            world.start(other);
            world.until("all are ready", all_ready);
            into_the_step(&mut world);
            codes_work_everywhere(&mut world, &what);
            assert!(
                world
                    .running()
                    .all(|(_, node)| node.engine.status().clock_ok)
            );
        }
    }
}

/// Nobody can say which of two is right. The one that serves already counts.
#[test]
fn of_two_nodes_the_one_that_joins_takes_the_date_of_the_other() {
    for skew_ms in [-HOUR_MS, HOUR_MS] {
        let mut world = World::empty(2, 3, |_| {});
        world.voters = vec![vec![World::name(0)]; 2];
        world.skew_ms[1] = skew_ms;
        for i in 0..2 {
            world.start(i);
            world.run_for(20 * SECOND);
        }
        world.until("all are ready", all_ready);
        world.run_for(SILENCE);
        into_the_step(&mut world);
        codes_work_everywhere(&mut world, &format!("off by {skew_ms} ms"));
        let said = |i| !world.node(i).engine.status().clock_ok;
        assert!(said(0) && said(1), "neither knows which one is right");
        // The voter starts again, with a wrong clock.
        world.crash(0);
        world.skew_ms = vec![skew_ms, 0];
        world.run_for(3 * SECOND);
        world.start(0);
        world.run_for(SILENCE);
        into_the_step(&mut world);
        codes_work_everywhere(&mut world, "the voter is wrong");
    }
}

/// A cluster in which the clocks of all hosts are wrong by the same amount.
fn wrong_by(size: usize, skew_ms: i64) -> World {
    let mut world = World::empty(size, size as u64, |_| {});
    world.skew_ms = vec![skew_ms; size];
    (0..size).for_each(|i| world.start(i));
    world.until("all are ready", all_ready);
    world
}

fn is_live(world: &World, i: usize, session: &TicketKey) -> bool {
    let node = world.node(i);
    let now = node.store.ticket_time(world.mono(i));
    let ticket = node.store.find(session);
    ticket.is_some_and(|ticket| ticket.liveness(now) == Liveness::Live)
}

/// A ticket of this session, issued by one node, can be used on another.
fn works_everywhere(world: &mut World, session: TicketKey) {
    for i in 0..world.size() {
        assert!(is_live(world, i, &session), "on node {i}");
        let ticket = world.issue(i, session);
        let elsewhere = (i + 1) % world.size();
        let outcome = world.claim(elsewhere, &ticket.id, 1);
        assert!(is_valid(&outcome), "{i} {outcome:?}");
    }
}

#[test]
fn a_step_that_all_hosts_make_is_told_and_ends_and_revives_nothing() {
    for size in [1, 2, 3, 5] {
        for skew_ms in [
            -300_000,
            300_000,
            -HOUR_MS,
            HOUR_MS,
            -72 * HOUR_MS,
            72 * HOUR_MS,
        ] {
            let mut world = wrong_by(size, skew_ms);
            let session = world.sign_in(0);
            let short = world.command(0, World::new_session("bob", 60_000, 0));
            world.run_for(SECOND);
            let castor_engine::Reply::Created(Ok(short)) = world.answer(short) else {
                panic!("not created");
            };
            // One host after the other is set to the right time.
            for i in 0..size {
                world.skew_ms[i] = 0;
                world.run_for(400 * MS);
            }
            let what = format!("{size} nodes, off by {skew_ms} ms, tell the right time");
            world.until_within(8 * SECOND, &what, all_tell_the_right_time);
            assert!(all_ready(&world), "{size} nodes, {skew_ms} ms");
            works_everywhere(&mut world, session);
            assert!(is_live(&world, size - 1, &short.body.key()));
            world.run_for(60 * SECOND);
            assert!(
                !is_live(&world, size - 1, &short.body.key()),
                "it ends in time"
            );
        }
    }
}

#[test]
fn nodes_that_start_with_the_right_clock_join_those_that_are_wrong_until_most_are_right() {
    for size in [2, 3, 5] {
        for skew_ms in [-HOUR_MS, HOUR_MS, 72 * HOUR_MS] {
            let mut world = wrong_by(size, skew_ms);
            let session = world.sign_in(0);
            for i in 0..size {
                world.crash(i);
                world.run_for(3 * SECOND);
                world.skew_ms[i] = 0;
                world.start(i);
                world.until_within(10 * SECOND, "it is ready", |w| w.is_ready(i));
                if 2 * (i + 1) > size {
                    let what = format!("{size} nodes, {skew_ms} ms: most are right");
                    world.until_within(2 * SECOND, &what, all_tell_the_right_time);
                }
                works_everywhere(&mut world, session);
            }
        }
    }
}

#[test]
fn a_lonely_wrong_clock_judges_no_ticket_and_dates_nothing() {
    for skew_ms in [-72 * HOUR_MS, -HOUR_MS, HOUR_MS, 72 * HOUR_MS] {
        let mut world = World::new(3, 7);
        let session = world.sign_in(0);
        world.skew_ms[1] = skew_ms;
        world.run_for(30 * SECOND);
        assert!(all_ready(&world) && all_tell_the_right_time(&world));
        works_everywhere(&mut world, session);
        // The node starts again with that clock.
        world.crash(1);
        world.run_for(3 * SECOND);
        world.start(1);
        world.until_within(10 * SECOND, "it is ready", |w| w.is_ready(1));
        world.until_within(SECOND, "it is not believed", all_tell_the_right_time);
        works_everywhere(&mut world, session);
        let is_said = |w: &World| !w.node(1).engine.status().clock_ok;
        world.until_within(8 * SECOND, "it is said", is_said);
        world.skew_ms[1] = 0;
        world.until_within(8 * SECOND, "all are right", all_tell_the_right_time);
    }
}

#[test]
fn who_served_alone_with_another_time_goes_on_with_that_of_the_others() {
    for (size, skew_ms) in [
        (2, HOUR_MS),
        (2, -HOUR_MS),
        (2, 72 * HOUR_MS),
        (3, HOUR_MS),
        (3, -HOUR_MS),
    ] {
        let mut world = World::new(size, 11);
        let old = world.sign_in(0);
        let last = size - 1;
        world.crash(last);
        world.run_for(20 * SECOND);
        (0..last).for_each(|i| world.cut(i, last));
        world.skew_ms[last] = skew_ms;
        world.start(last);
        world.until_within(30 * SECOND, "it serves alone", |w| w.is_ready(last));
        let new = world.sign_in(last);
        world.run_for(SECOND);
        world.heal();
        let is_one = |w: &World| {
            let times = w
                .running()
                .map(|(i, node)| node.store.ticket_time(w.mono(i)));
            let (low, high) = times.fold((u64::MAX, 0), |(l, h), t| (l.min(t), h.max(t)));
            all_ready(w) && high - low < 2_000
        };
        world.until_within(30 * SECOND, "all have one time", is_one);
        assert_eq!(world.node(0).life, 1, "the first goes on");
        world.run_for(5 * SECOND);
        works_everywhere(&mut world, old);
        works_everywhere(&mut world, new);
    }
}

/// The host of two of three nodes stops them. Tickets that ended meanwhile must stay ended, also on the nodes
/// that were stopped.
#[test]
fn most_machines_stand_still_and_nothing_lives_longer() {
    let mut world = World::new(3, 9);
    let long = world.sign_in(2);
    let number = world.command(2, World::new_session("bob", 600_000, 0));
    let castor_engine::Reply::Created(Ok(short)) = world.answer(number) else {
        panic!("not created");
    };
    world.run_for(SECOND);
    (0..2).for_each(|i| world.stand_still(i, 1_800 * SECOND));
    world.run_for(1_801 * SECOND);
    world.until_within(30 * SECOND, "all are ready", all_ready);
    assert_eq!(world.node(2).life, 3, "who went on goes on");
    for i in 0..3 {
        assert!(!is_live(&world, i, &short.body.key()), "on node {i}");
    }
    works_everywhere(&mut world, long);
}

/// A member has voted and has deleted the ticket after its end. For the others no time has passed, and they
/// ask again.
#[test]
fn a_used_ticket_stays_used_when_others_stood_still() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.sign_in(2);
        let ticket = world.issue(2, session);
        world.stand_still(1, 20 * SECOND);
        assert!(is_valid(&world.claim(0, &ticket.id, 1)), "seed {seed}");
        world.stand_still(0, 19 * SECOND);
        world.run_for(19 * SECOND);
        for _ in 0..40 {
            world.run_for(100 * MS);
            for i in [1, 0] {
                let again = world.claim(i, &ticket.id, 2);
                assert!(!is_valid(&again), "seed {seed}: {again:?}");
            }
        }
    }
}

#[test]
fn time_that_all_machines_slept_has_passed() {
    let mut world = World::new(3, 5);
    let session = world.sign_in(0);
    (0..3).for_each(|i| world.freeze(i, 60 * HOUR));
    world.run_for(60 * HOUR + 10 * SECOND);
    world.until_within(30 * SECOND, "all are ready", all_ready);
    (0..3).for_each(|i| assert!(!is_live(&world, i, &session), "on node {i}"));
}
