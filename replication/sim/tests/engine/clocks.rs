//! Tests host clocks that are skewed or stepped while sessions are active (rule 10).

use castor_engine::{Code, MS, TicketLiveness};
use castor_proto::ticket::TicketKey;
use castor_sim::world::{World, is_valid};

const SECOND: u64 = 1_000 * MS;
const HOUR: u64 = 3_600 * SECOND;
const HOUR_MS: i64 = 3_600_000;

/// Returns the difference between the node's date and the true time.
fn date_error_ms(world: &World, i: usize) -> i64 {
    let node = world.node(i);
    let reported = node
        .store
        .to_wall_time(node.store.ticket_time(world.mono(i)));
    reported.signed_millis_since(world.true_time())
}

fn all_dates_correct(world: &World) -> bool {
    world
        .running()
        .all(|(i, _)| date_error_ms(world, i).unsigned_abs() <= 2_000)
}

fn all_ready(world: &World) -> bool {
    (0..world.size()).all(|i| world.is_ready(i))
}

/// Asserts that each node accepts the TOTP code for the true time.
fn assert_codes_work_everywhere(world: &mut World, label: &str) {
    for i in 0..world.size() {
        let step = world.true_time().as_millis() / world.step_ms;
        let of = u128::from(world.now);
        assert_eq!(world.code_step(i), step, "{label}: the date of node {i}");
        let outcome = world.use_code(i, Code { of, step }, 1);
        assert!(is_valid(&outcome), "{label}: at node {i}: {outcome:?}");
    }
}

/// Longer than a new voter waits before it votes on the current code.
const VOTING_DELAY: u64 = 70 * SECOND;

/// Advances to the middle of a TOTP step, so that all nodes are in the same step.
fn advance_to_mid_step(world: &mut World) {
    world.run_until("the middle of a step", |w| {
        (10_000..20_000).contains(&(w.true_time().as_millis() % w.step_ms))
    });
}

#[test]
fn codes_work_when_one_host_starts_with_a_skewed_clock() {
    for skew_ms in [
        -300 * 24 * HOUR_MS,
        -24 * HOUR_MS,
        -HOUR_MS,
        HOUR_MS,
        24 * HOUR_MS,
        300 * 24 * HOUR_MS,
    ] {
        // The skewed node starts with, before or after the others.
        for (size, skewed, pause) in [(3, 0, 0), (3, 2, 0), (3, 0, 20), (3, 2, 20), (5, 1, 0)] {
            let label = format!("{size} nodes, {skewed} off by {skew_ms} ms, {pause} s");
            let mut world = World::empty(size, 3, |_| {});
            world.skew_ms[skewed] = skew_ms;
            for i in 0..size {
                world.start(i);
                world.run_for(pause * SECOND);
            }
            world.run_until("all are ready", all_ready);
            world.run_until_within(2 * SECOND, &label, all_dates_correct);
            world.run_for(VOTING_DELAY);
            advance_to_mid_step(&mut world);
            assert_codes_work_everywhere(&mut world, &label);
            assert!(!world.node(skewed).engine.status().clock_ok, "{label}");
            // Correct its clock and restart another node.
            world.skew_ms[skewed] = 0;
            let other = (skewed + 1) % size;
            world.crash(other);
            world.run_for(3 * SECOND);
            world.start(other);
            world.run_until("all are ready", all_ready);
            advance_to_mid_step(&mut world);
            assert_codes_work_everywhere(&mut world, &label);
            assert!(
                world
                    .running()
                    .all(|(_, node)| node.engine.status().clock_ok)
            );
        }
    }
}

/// With two nodes there is no majority, so the one that is already serving takes precedence.
#[test]
fn second_node_adopts_the_date_of_the_first() {
    for skew_ms in [-HOUR_MS, HOUR_MS] {
        let mut world = World::empty(2, 3, |_| {});
        world.voters = vec![vec![World::name(0)]; 2];
        world.skew_ms[1] = skew_ms;
        for i in 0..2 {
            world.start(i);
            world.run_for(20 * SECOND);
        }
        world.run_until("all are ready", all_ready);
        world.run_for(VOTING_DELAY);
        advance_to_mid_step(&mut world);
        assert_codes_work_everywhere(&mut world, &format!("off by {skew_ms} ms"));
        let warns = |i| !world.node(i).engine.status().clock_ok;
        assert!(
            warns(0) && warns(1),
            "both nodes must report the clock skew"
        );
        // Restart the voter with a skewed clock.
        world.crash(0);
        world.skew_ms = vec![skew_ms, 0];
        world.run_for(3 * SECOND);
        world.start(0);
        world.run_for(VOTING_DELAY);
        advance_to_mid_step(&mut world);
        assert_codes_work_everywhere(&mut world, "the voter's clock is skewed");
    }
}

/// A cluster in which the clocks of all hosts are wrong by the same amount.
fn skewed_cluster(size: usize, skew_ms: i64) -> World {
    let mut world = World::empty(size, size as u64, |_| {});
    world.skew_ms = vec![skew_ms; size];
    (0..size).for_each(|i| world.start(i));
    world.run_until("all are ready", all_ready);
    world
}

fn is_live(world: &World, i: usize, session: &TicketKey) -> bool {
    let node = world.node(i);
    let now = node.store.ticket_time(world.mono(i));
    let ticket = node.store.find(session);
    ticket.is_some_and(|ticket| ticket.liveness(now) == TicketLiveness::Live)
}

/// Asserts that each node can issue a ticket that another node accepts.
fn assert_session_works_everywhere(world: &mut World, session: TicketKey) {
    for i in 0..world.size() {
        assert!(is_live(world, i, &session), "on node {i}");
        let ticket = world.issue(i, session);
        let validator = (i + 1) % world.size();
        let outcome = world.claim(validator, &ticket.id, 1);
        assert!(is_valid(&outcome), "{i} {outcome:?}");
    }
}

#[test]
fn clock_step_on_all_hosts_changes_the_date_but_not_lifetimes() {
    for size in [1, 2, 3, 5] {
        for skew_ms in [
            -300_000,
            300_000,
            -HOUR_MS,
            HOUR_MS,
            -72 * HOUR_MS,
            72 * HOUR_MS,
        ] {
            let mut world = skewed_cluster(size, skew_ms);
            let session = world.log_in(0);
            let short = world.command(0, World::new_session("bob", 60_000, 0));
            world.run_for(SECOND);
            let castor_engine::Reply::Created(Ok(short)) = world.wait_for_reply(short) else {
                panic!("not created");
            };
            // Correct the host clocks one at a time.
            for i in 0..size {
                world.skew_ms[i] = 0;
                world.run_for(400 * MS);
            }
            let label = format!("{size} nodes, off by {skew_ms} ms: all dates are correct");
            world.run_until_within(8 * SECOND, &label, all_dates_correct);
            assert!(all_ready(&world), "{size} nodes, {skew_ms} ms");
            assert_session_works_everywhere(&mut world, session);
            assert!(is_live(&world, size - 1, &short.body.key()));
            world.run_for(60 * SECOND);
            assert!(
                !is_live(&world, size - 1, &short.body.key()),
                "the short session must expire on time"
            );
        }
    }
}

#[test]
fn date_is_corrected_once_a_majority_has_correct_clocks() {
    for size in [2, 3, 5] {
        for skew_ms in [-HOUR_MS, HOUR_MS, 72 * HOUR_MS] {
            let mut world = skewed_cluster(size, skew_ms);
            let session = world.log_in(0);
            for i in 0..size {
                world.crash(i);
                world.run_for(3 * SECOND);
                world.skew_ms[i] = 0;
                world.start(i);
                world.run_until_within(10 * SECOND, "the node is ready", |w| w.is_ready(i));
                if 2 * (i + 1) > size {
                    let label =
                        format!("{size} nodes, {skew_ms} ms: the date follows the majority");
                    world.run_until_within(2 * SECOND, &label, all_dates_correct);
                }
                assert_session_works_everywhere(&mut world, session);
            }
        }
    }
}

#[test]
fn single_skewed_clock_affects_neither_tickets_nor_dates() {
    for skew_ms in [-72 * HOUR_MS, -HOUR_MS, HOUR_MS, 72 * HOUR_MS] {
        let mut world = World::new(3, 7);
        let session = world.log_in(0);
        world.skew_ms[1] = skew_ms;
        world.run_for(30 * SECOND);
        assert!(all_ready(&world) && all_dates_correct(&world));
        assert_session_works_everywhere(&mut world, session);
        // Restart the node with the skewed clock.
        world.crash(1);
        world.run_for(3 * SECOND);
        world.start(1);
        world.run_until_within(10 * SECOND, "the node is ready", |w| w.is_ready(1));
        world.run_until_within(SECOND, "the skewed clock is ignored", all_dates_correct);
        assert_session_works_everywhere(&mut world, session);
        let warns = |w: &World| !w.node(1).engine.status().clock_ok;
        world.run_until_within(8 * SECOND, "the skew is reported", warns);
        world.skew_ms[1] = 0;
        world.run_until_within(8 * SECOND, "all dates are correct", all_dates_correct);
    }
}

#[test]
fn isolated_node_adopts_the_cluster_time_on_rejoining() {
    for (size, skew_ms) in [
        (2, HOUR_MS),
        (2, -HOUR_MS),
        (2, 72 * HOUR_MS),
        (3, HOUR_MS),
        (3, -HOUR_MS),
    ] {
        let mut world = World::new(size, 11);
        let old = world.log_in(0);
        let last = size - 1;
        world.crash(last);
        world.run_for(20 * SECOND);
        (0..last).for_each(|i| world.cut(i, last));
        world.skew_ms[last] = skew_ms;
        world.start(last);
        world.run_until_within(30 * SECOND, "the isolated node is ready", |w| {
            w.is_ready(last)
        });
        let new = world.log_in(last);
        world.run_for(SECOND);
        world.heal();
        let in_sync = |w: &World| {
            let times = w
                .running()
                .map(|(i, node)| node.store.ticket_time(w.mono(i)));
            let (low, high) = times.fold((u64::MAX, 0), |(l, h), t| {
                (l.min(t.as_millis()), h.max(t.as_millis()))
            });
            all_ready(w) && high - low < 2_000
        };
        world.run_until_within(30 * SECOND, "all nodes agree on the ticket time", in_sync);
        assert_eq!(world.node(0).process, 1, "node 0 must not restart");
        world.run_for(5 * SECOND);
        assert_session_works_everywhere(&mut world, old);
        assert_session_works_everywhere(&mut world, new);
    }
}

/// The hypervisor suspends two of three nodes. Tickets that expire meanwhile must be expired on
/// those nodes too.
#[test]
fn suspending_a_majority_does_not_extend_lifetimes() {
    let mut world = World::new(3, 9);
    let long = world.log_in(2);
    let command_id = world.command(2, World::new_session("bob", 600_000, 0));
    let castor_engine::Reply::Created(Ok(short)) = world.wait_for_reply(command_id) else {
        panic!("not created");
    };
    world.run_for(SECOND);
    (0..2).for_each(|i| world.freeze_machine(i, 1_800 * SECOND));
    world.run_for(1_801 * SECOND);
    world.run_until_within(30 * SECOND, "all are ready", all_ready);
    assert_eq!(world.node(2).process, 3, "node 2 must not restart");
    for i in 0..3 {
        assert!(!is_live(&world, i, &short.body.key()), "on node {i}");
    }
    assert_session_works_everywhere(&mut world, long);
}

/// One member has voted and deleted the expired ticket. For the suspended members no time has
/// passed, and they claim it again.
#[test]
fn used_ticket_stays_used_after_other_nodes_are_suspended() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.log_in(2);
        let ticket = world.issue(2, session);
        world.freeze_machine(1, 20 * SECOND);
        assert!(is_valid(&world.claim(0, &ticket.id, 1)), "seed {seed}");
        world.freeze_machine(0, 19 * SECOND);
        world.run_for(19 * SECOND);
        for _ in 0..40 {
            world.run_for(100 * MS);
            for i in [1, 0] {
                let replay = world.claim(i, &ticket.id, 2);
                assert!(!is_valid(&replay), "seed {seed}: {replay:?}");
            }
        }
    }
}

#[test]
fn sessions_expire_while_all_nodes_are_frozen() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    (0..3).for_each(|i| world.freeze(i, 60 * HOUR));
    world.run_for(60 * HOUR + 10 * SECOND);
    world.run_until_within(30 * SECOND, "all are ready", all_ready);
    (0..3).for_each(|i| assert!(!is_live(&world, i, &session), "on node {i}"));
}
