//! What a restore keeps, with repeated crashes, bad disks, wrong clocks and operators' commands.

use castor_engine::{ClockProblem, Command, Durability, JournalSection, Reply, SkipReason};
use castor_proto::delta::DestroyReason;
use castor_sim::world::{DiskState, is_valid};

use super::*;

const HOUR_MS: i64 = 3_600_000;

#[test]
fn second_crash_at_any_step_of_a_restore_loses_nothing() {
    let count_steps = |world: &World| world.disks.iter().map(|disk| disk.steps).sum::<u64>();
    for steps in 0.. {
        let (mut world, session) = start_cluster(3);
        let ended = world.log_in(A);
        world.run_for(SECOND);
        lose(&mut world, A);
        world.log_out(B, ended);
        crash_all(&mut world);
        world.disks[C].latency = 300 * MS;
        (0..3).for_each(|node| world.start(node));
        let last = count_steps(&world) + steps;
        world.run_until("the step", |w| count_steps(w) >= last);
        let was_restored = (0..3).all(|node| world.is_ready(node));
        crash_all(&mut world);
        start(&mut world, 0..3);
        for node in 0..3 {
            assert!(
                is_live(&world, node, session) && !is_live(&world, node, ended),
                "step {steps}"
            );
        }
        if was_restored {
            break;
        }
    }
}

#[test]
fn single_node_keeps_visited_services_but_no_service_ticket() {
    let (mut world, session) = start_cluster(1);
    let ticket = world.issue(A, session);
    world.run_for(SECOND);
    assert!(is_valid(&world.claim(A, &ticket.id, 1)));
    crash_all(&mut world);
    start(&mut world, [A]);
    assert_eq!(world.node(A).store.services(&session).len(), 1);
    assert!(!is_valid(&world.claim(A, &ticket.id, 2)));
}

#[test]
fn start_alone_on_one_node_restores_a_minority() {
    let (mut world, session) = start_cluster(4);
    (2..4).for_each(|node| lose(&mut world, node));
    crash_all(&mut world);
    world.expects_all = true;
    (0..2).for_each(|node| world.start(node));
    world.run_for(90 * SECOND);
    assert!(!world.is_ready(A));
    assert_eq!(
        restore_status(&world, A),
        Some(RestoreStatus::WaitingForJournals(vec![
            World::name(2),
            World::name(3)
        ]))
    );
    world.command(A, Command::StartAlone);
    wait_until_ready(&mut world);
    assert!(is_live(&world, A, session) && is_live(&world, B, session));
}

#[test]
fn one_order_discards_all_journals() {
    for is_running in [false, true] {
        let (mut world, session) = start_cluster(2);
        lose(&mut world, A);
        crash_all(&mut world);
        if is_running {
            world.start(A);
            world.run_for(SECOND);
            let id = world.command(A, Command::DiscardJournals);
            assert!(matches!(
                world.wait_for_reply(id),
                Reply::Journal { succeeded: true }
            ));
        } else {
            world.disks[A].order_discard();
            world.start(A);
        }
        start(&mut world, [B]);
        assert!(!is_live(&world, B, session));
        assert_eq!(
            restore_status(&world, A),
            Some(RestoreStatus::Skipped(SkipReason::Discarded))
        );
        assert!(!world.disks[A].has_discard_order);
    }
}

#[test]
fn peer_replaces_damaged_sessions_but_not_damaged_revocations() {
    for section in [JournalSection::Sessions, JournalSection::Revocations] {
        let (mut world, session) = start_cluster(2);
        let ended = world.log_in(A);
        world.run_for(SECOND);
        world.log_out(A, ended);
        crash_all(&mut world);
        world.disks[A].damage(section, 0);
        start(&mut world, [A, B]);
        assert_eq!(
            is_live(&world, A, session),
            section == JournalSection::Sessions
        );
        assert!(!is_live(&world, A, ended) && !is_live(&world, B, ended));
    }
}

#[test]
fn bad_disk_costs_only_persistence_until_it_is_repaired() {
    let survives = |w: &World| w.node(B).engine.journal_status().unwrap().survives_crash();
    for state in [DiskState::Frozen, DiskState::Full, DiskState::ReadOnly] {
        let (mut world, ended) = start_cluster(2);
        world.disks[A].state = state;
        let before = world.now;
        let session = world.log_in(A);
        let ticket = world.issue(A, session);
        assert!(is_valid(&world.claim(B, &ticket.id, 1)));
        assert!(world.now < before + 10 * MS);
        assert!(world.log_out(A, ended).is_volatile);
        world.run_until("the peer knows of the fault", |w| !survives(w));
        world.disks[A].state = DiskState::Healthy;
        world.run_until("the journal is current", survives);
        crash_all(&mut world);
        start(&mut world, [A, B]);
        assert!(is_live(&world, A, session) && !is_live(&world, A, ended));
    }
}

#[test]
fn one_wrong_clock_of_three_does_not_change_the_downtime() {
    for error_ms in [-24 * HOUR_MS, -60_000, 24 * HOUR_MS] {
        let (mut world, _) = start_cluster(3);
        crash_all(&mut world);
        world.run_for(600 * SECOND);
        world.skew_ms[A] = error_ms;
        start(&mut world, 0..3);
        let error = world.true_time().offset_from(world.ticket_time());
        assert!(error.abs() < 100, "{error} ms");
    }
}

#[test]
fn session_from_an_overruled_clock_can_be_ended() {
    let (mut world, _) = start_cluster(3);
    lose(&mut world, C);
    (0..2).for_each(|node| world.cut(node, C));
    world.disks[C].lose_journal();
    world.skew_ms[C] = 20_000 * HOUR_MS;
    start(&mut world, [C]);
    let (key, process) = (world.log_in(C), world.node(C).process);
    world.heal();
    world.run_until("C has yielded", |w| !w.is_running(process) && w.is_ready(C));
    let entry = world.node(C).store.entry(&key).unwrap();
    let id = world.command(
        C,
        Command::Destroy {
            key,
            kind: entry.kind,
            hard_expiry: entry.hard_expiry,
            reason: DestroyReason::Logout,
            durability: Durability::Journaled,
        },
    );
    world.wait_for_reply(id);
    assert!(!is_live(&world, C, key));
}

#[test]
fn restore_waits_until_an_implausible_clock_is_set() {
    for (error_ms, problem, wait) in [
        (-HOUR_MS, ClockProblem::Behind, 5 * SECOND),
        (20_000 * HOUR_MS, ClockProblem::Ahead, 300 * SECOND),
    ] {
        let (mut world, session) = start_cluster(1);
        crash_all(&mut world);
        world.skew_ms[A] = error_ms;
        world.start(A);
        world.run_for(wait);
        assert_eq!(
            restore_status(&world, A),
            Some(RestoreStatus::WaitingForClock(problem))
        );
        world.skew_ms[A] = 0;
        wait_until_ready(&mut world);
        assert!(is_live(&world, A, session));
    }
}

#[test]
fn late_node_does_not_make_slow_clocks_plausible() {
    let (mut world, _) = start_cluster(3);
    crash_all(&mut world);
    world.run_for(600 * SECOND);
    for node in [A, B] {
        world.skew_ms[node] = -606_000;
        world.start(node);
    }
    world.run_for(8 * SECOND);
    start(&mut world, [C]);
    let error = world.true_time().offset_from(world.ticket_time());
    assert!(error.abs() < 100, "{error} ms");
}

#[test]
fn first_header_has_the_wall_time_where_ticket_time_differs() {
    let (mut world, session) = start_cluster(3);
    world.skew_ms.fill(24 * HOUR_MS);
    world.run_for(10 * SECOND);
    for _ in 0..100 {
        crash_all(&mut world);
        start(&mut world, 0..3);
        for disk in &world.disks {
            let written = disk
                .header()
                .unwrap()
                .contents
                .as_ref()
                .unwrap()
                .written_wall;
            assert!(written.signed_millis_since(world.clock(A).wall).abs() < 5_000);
        }
    }
    assert!(is_live(&world, A, session));
}

#[test]
fn draining_node_neither_gives_up_nor_blocks_a_restore() {
    let (mut world, session) = start_cluster(2);
    crash_all(&mut world);
    world.start(A);
    world.command(A, Command::Drain);
    world.run_for(60 * SECOND);
    for _ in 0..2 {
        world.start(B);
        world.run_until("B is ready", |w| w.is_ready(B));
        assert!(is_live(&world, B, session));
        lose(&mut world, B);
    }
}

/// Stops a node in order, so that its links close at once.
fn stop(world: &mut World, node: usize) {
    let id = world.command(node, Command::SyncJournal);
    assert!(matches!(
        world.wait_for_reply(id),
        Reply::Journal { succeeded: true }
    ));
    let member = world.node(node).member.clone();
    world.crash(node);
    for peer in 0..world.size() {
        world.input(peer, castor_engine::Input::LinkDown(member.clone()));
    }
}

#[test]
fn stops_that_overlap_with_a_restart_lose_nothing() {
    let (mut world, session) = start_cluster(3);
    world.disks[A].shards_per_write = 4;
    stop(&mut world, A);
    start(&mut world, [A]);
    stop(&mut world, B);
    start(&mut world, [B]);
    stop(&mut world, C);
    crash_all(&mut world);
    start(&mut world, 0..3);
    assert!(is_live(&world, A, session));
}

#[test]
fn exit_waits_until_the_roster_has_dropped_a_stopped_peer() {
    let (mut world, session) = start_cluster(2);
    stop(&mut world, A);
    stop(&mut world, B);
    world.disks[A].lose_journal();
    start(&mut world, [A, B]);
    assert!(is_live(&world, A, session));
}
