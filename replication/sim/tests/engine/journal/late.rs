//! Journals that are set aside, and restored while the cluster serves (rules J10 to J14).

use castor_engine::{Command, JournalSection, LateRestoreStatus, Reply, SessionLoss};
use castor_proto::archive::{ArchiveState, RestoreObstacle};
use castor_sim::world::DiskState;

use super::*;

const DAY_MS: i64 = 86_400_000;

fn late_restore(world: &World, node: usize) -> LateRestoreStatus {
    let status = world.node(node).engine.journal_status();
    status.unwrap().late_restore
}

fn wait_for_obstacle(world: &mut World, node: usize, expected: &RestoreObstacle) {
    world.run_until(&format!("the obstacle is {expected:?}"), |w| {
        late_restore(w, node).pending.map(|it| it.obstacle).as_ref() == Some(expected)
    });
}

fn wait_until_restored(world: &mut World, session: TicketKey) {
    world.run_until("the session is back", |w| {
        w.running()
            .all(|(i, _)| is_live(w, i, session) && late_restore(w, i).pending.is_none())
    });
}

fn order(world: &mut World, node: usize, command: Command) -> bool {
    let id = world.command(node, command);
    matches!(world.wait_for_reply(id), Reply::Journal { succeeded: true })
}

/// Returns A and B serving without C, and two sessions that are set aside.
fn start_without_c() -> (World, TicketKey, TicketKey) {
    let (mut world, session) = start_cluster(3);
    let other = world.log_in(A);
    world.run_for(SECOND);
    crash_all(&mut world);
    start(&mut world, [A, B]);
    (world, session, other)
}

#[test]
fn majority_serves_early_and_restores_when_the_late_host_returns() {
    for expects_all in [false, true] {
        let (mut world, session) = start_cluster(3);
        let ended = world.log_in(A);
        world.run_for(SECOND);
        crash_all(&mut world);

        world.expects_all = expects_all;
        let started_at = world.now;
        start(&mut world, [A, B]);
        assert!(world.now < started_at + 10 * SECOND);
        let absent = RestoreObstacle::AbsentJournals(vec![World::name(C)]);
        wait_for_obstacle(&mut world, A, &absent);
        assert_eq!(late_restore(&world, A).pending.unwrap().tickets, 2);

        let new = world.log_in(A);
        world.log_out(B, ended);
        world.run_for(75 * SECOND);
        assert!(!is_live(&world, A, session));

        start(&mut world, [C]);
        wait_until_restored(&mut world, session);
        assert!((0..3).all(|node| is_live(&world, node, new) && !is_live(&world, node, ended)));
        world.run_until("the archives are empty", |w| {
            w.disks.iter().all(|disk| disk.archived().is_empty())
        });
    }
}

#[test]
fn nodes_that_started_apart_restore_when_the_network_returns() {
    let (mut world, session) = start_cluster(3);
    crash_all(&mut world);
    (0..3).for_each(|node| world.cut(node, (node + 1) % 3));
    start(&mut world, 0..3);
    assert!(!is_live(&world, A, session));

    world.heal();
    wait_until_restored(&mut world, session);
}

#[test]
fn stale_host_that_boots_first_replaces_nothing() {
    for has_new_disk in [false, true] {
        let (mut world, ended) = start_cluster(3);
        (0..2).for_each(|node| world.cut(node, C));
        world.run_for(4 * SECOND);
        lose(&mut world, C);
        world.heal();
        world.log_out(A, ended);
        let newer = world.log_in(A);
        world.run_for(SECOND);
        crash_all(&mut world);

        if has_new_disk {
            world.disks[C].lose_journal();
        }
        start(&mut world, [C]);
        start(&mut world, [A, B]);
        assert!(!is_live(&world, A, ended) && !is_live(&world, B, ended));
        wait_until_restored(&mut world, newer);
        assert!(!is_live(&world, C, ended));
    }
}

#[test]
fn ordinary_restart_leaves_nothing_aside() {
    let (mut world, _) = start_cluster(3);
    lose(&mut world, C);
    start(&mut world, [C]);
    world.run_for(2 * SECOND);

    assert_eq!(late_restore(&world, A), LateRestoreStatus::default());
    assert!(world.disks[C].archived().is_empty());
}

#[test]
fn restore_waits_for_the_last_survivor_of_a_later_history() {
    let (mut world, session, ended) = start_without_c();
    lose(&mut world, A);
    world.log_out(B, ended);
    crash_all(&mut world);

    start(&mut world, [A, C]);
    let absent = RestoreObstacle::AbsentJournals(vec![World::name(B)]);
    wait_for_obstacle(&mut world, A, &absent);
    start(&mut world, [B]);
    wait_until_restored(&mut world, session);
    assert!(!is_live(&world, A, ended));
}

#[test]
fn majority_of_a_shutdown_is_enough_and_a_minority_is_not() {
    let (mut world, session) = start_cluster(3);
    let ended = world.log_in(A);
    world.log_out(C, ended);
    let syncs = [A, B, C].map(|node| world.command(node, Command::SyncJournalForShutdown));
    let stopped_at = world.now;
    for id in syncs {
        let reply = world.wait_for_reply(id);
        assert!(matches!(reply, Reply::Journal { succeeded: true }));
    }
    assert!(world.now < stopped_at + SECOND);
    lose(&mut world, C);
    lose(&mut world, B);
    crash_all(&mut world);

    start(&mut world, [A]);
    world.run_for(5 * SECOND);
    assert!(!is_live(&world, A, session));

    start(&mut world, [B]);
    wait_until_restored(&mut world, session);
    assert!(!is_live(&world, A, ended));
}

#[test]
fn operator_restores_without_a_damaged_journal() {
    let (mut world, session) = start_cluster(3);
    let ended = world.log_in(A);
    world.log_out(A, ended);
    world.run_for(SECOND);
    crash_all(&mut world);
    world.disks[C].damage(JournalSection::Revocations, 0);

    start(&mut world, 0..3);
    let lost = RestoreObstacle::LostJournals(vec![World::name(C)]);
    wait_for_obstacle(&mut world, B, &lost);
    wait_for_obstacle(&mut world, C, &lost);
    assert!(!is_live(&world, A, session));

    assert!(order(&mut world, C, Command::ApproveRestore));
    wait_until_restored(&mut world, session);
    assert!(!is_live(&world, C, ended));
    assert!(!order(&mut world, C, Command::ApproveRestore));
}

#[test]
fn approval_also_ends_what_a_dead_holder_has_reported() {
    let (mut world, session, _) = start_without_c();
    world.run_for(SECOND);
    lose(&mut world, B);

    assert!(order(&mut world, A, Command::ApproveRestore));
    wait_until_restored(&mut world, session);
}

#[test]
fn approval_ends_with_the_process_that_has_got_it() {
    let (mut world, session, _) = start_without_c();
    world.run_for(SECOND);
    world.disks[B].latency = 900 * MS;
    assert!(order(&mut world, A, Command::ApproveRestore));
    world.run_until("B has stored the approval", |w| {
        let mut archived = w.disks[B].archived().iter();
        archived.any(|journal| journal.state == ArchiveState::Approved)
    });
    lose(&mut world, B);
    assert!(is_live(&world, A, session));
    world.log_out(A, session);
    crash_all(&mut world);

    start(&mut world, [B]);
    world.run_for(10 * SECOND);
    assert!(!is_live(&world, B, session));
}

#[test]
fn nodes_may_restart_while_a_journal_is_unreadable() {
    let (mut world, session) = start_cluster(3);
    crash_all(&mut world);
    world.disks[C].state = DiskState::Unreadable;
    start(&mut world, 0..3);
    for node in [A, C] {
        world.run_for(5 * SECOND);
        lose(&mut world, node);
        world.disks[node].state = DiskState::Healthy;
        start(&mut world, [node]);
    }
    wait_until_restored(&mut world, session);
}

#[test]
fn discard_with_a_wrong_clock_spares_later_journals() {
    let (mut world, _) = start_cluster(3);
    crash_all(&mut world);
    world.skew_ms.fill(30 * DAY_MS);
    start(&mut world, 0..3);
    crash_all(&mut world);
    world.skew_ms.fill(0);
    world.disks[A].order_discard();
    start(&mut world, 0..3);

    let session = world.log_in(A);
    world.run_for(10 * SECOND);
    crash_all(&mut world);
    start(&mut world, [A, B]);
    start(&mut world, [C]);
    wait_until_restored(&mut world, session);
}

#[test]
fn late_restore_leaves_room_for_new_logins() {
    let mut world = World::empty(2, 1, |config| config.max_entries = 100);
    for disk in &mut world.disks {
        disk.keeps_journal = true;
    }
    start(&mut world, [A, B]);
    let old: Vec<TicketKey> = (0..60).map(|_| world.log_in(A)).collect();
    world.run_for(SECOND);
    crash_all(&mut world);

    world.start(A);
    world.command(A, Command::StartAlone);
    wait_until_ready(&mut world);
    let new: Vec<TicketKey> = (0..60).map(|_| world.log_in(A)).collect();
    start(&mut world, [B]);
    wait_for_obstacle(&mut world, A, &RestoreObstacle::Memory);
    assert!(new.iter().all(|session| is_live(&world, B, *session)));
    world.log_in(B);

    for session in new {
        world.log_out(A, session);
    }
    for session in old {
        wait_until_restored(&mut world, session);
    }
}

#[test]
fn discard_also_applies_to_a_journal_that_returns_later() {
    let (mut world, session, _) = start_without_c();
    let absent = RestoreObstacle::AbsentJournals(vec![World::name(C)]);
    wait_for_obstacle(&mut world, A, &absent);
    let new = world.log_in(A);

    assert!(order(&mut world, A, Command::DiscardJournals));
    start(&mut world, [C]);
    world.run_for(5 * SECOND);
    for node in 0..3 {
        assert_eq!(late_restore(&world, node).pending, None);
        assert!(is_live(&world, node, new) && !is_live(&world, node, session));
    }
}

#[test]
fn node_without_a_journal_leaves_the_restore_to_an_operator() {
    let (mut world, session) = start_cluster(3);
    lose(&mut world, C);
    crash_all(&mut world);
    world.disks[C].keeps_journal = false;
    start(&mut world, [C]);
    start(&mut world, [A, B]);
    wait_for_obstacle(&mut world, A, &RestoreObstacle::Exposed);

    lose(&mut world, C);
    assert!(!is_live(&world, A, session));
}

#[test]
fn journal_survives_a_disk_that_fails_at_the_start() {
    for state in [DiskState::Full, DiskState::ReadOnly, DiskState::Unreadable] {
        for restarts in [false, true] {
            let (mut world, session) = start_cluster(1);
            let ended = world.log_in(A);
            world.run_for(SECOND);
            crash_all(&mut world);

            world.disks[A].state = state;
            start(&mut world, [A]);
            world.run_for(70 * SECOND);
            assert_eq!(is_live(&world, A, session), state != DiskState::Unreadable);
            assert!(world.log_out(A, ended).is_volatile);

            world.disks[A].state = DiskState::Healthy;
            if restarts {
                assert!(order(&mut world, A, Command::SyncJournal));
                crash_all(&mut world);
                start(&mut world, [A]);
            }
            wait_until_restored(&mut world, session);
            assert!(!is_live(&world, A, ended), "{state:?}");
        }
    }
}

#[test]
fn sessions_return_when_a_clock_turns_out_to_have_been_ahead() {
    for (size, restarts) in [(1, false), (1, true), (3, false), (3, true)] {
        let (mut world, session) = start_cluster(size);
        let expiry = world.node(A).store.entry(&session).unwrap().hard_expiry;
        let ended = world.log_in(A);
        world.run_for(SECOND);
        world.log_out(size - 1, ended);
        crash_all(&mut world);

        world.skew_ms.fill(30 * DAY_MS);
        start(&mut world, 0..size);
        world.run_for(10 * SECOND);
        assert!(!is_live(&world, A, session));

        if restarts {
            crash_all(&mut world);
        }
        world.skew_ms.fill(0);
        if restarts {
            start(&mut world, 0..size);
        }
        wait_until_restored(&mut world, session);
        assert!(!is_live(&world, A, ended));

        let store = &world.node(A).store;
        let moved = store.to_wall_time(store.entry(&session).unwrap().hard_expiry);
        assert!(moved.offset_from(expiry).abs() < 1_000);
    }
}

#[test]
fn sessions_wait_for_a_clock_that_is_behind_and_last_no_longer() {
    let (mut world, session) = start_cluster(1);
    let expiry = world.node(A).store.entry(&session).unwrap().hard_expiry;
    crash_all(&mut world);
    world.run_for(600 * SECOND);

    world.skew_ms[A] = -DAY_MS;
    start(&mut world, [A]);
    wait_for_obstacle(&mut world, A, &RestoreObstacle::Clock);

    world.skew_ms[A] = 0;
    wait_until_restored(&mut world, session);
    let store = &world.node(A).store;
    let moved = store.to_wall_time(store.find(&session).unwrap().body.hard_expiry);
    assert!(moved.offset_from(expiry).abs() < 1_000);
}

#[test]
fn damage_to_the_only_journal_is_reported_until_it_is_acknowledged() {
    let (mut world, _) = start_cluster(1);
    crash_all(&mut world);
    world.disks[A].damage(JournalSection::Sessions, 0);
    start(&mut world, [A]);
    world.run_for(SECOND);
    assert_eq!(late_restore(&world, A).loss, Some(SessionLoss::Damaged));

    assert!(order(&mut world, A, Command::DiscardJournals));
    assert_eq!(late_restore(&world, A).loss, None);
}

/// The disks cannot tell these two runs apart, and a restore would undo a logout in one of them.
#[test]
pub(crate) fn node_that_cannot_write_and_outlives_its_donors_needs_an_approval() {
    for has_served in [true, false] {
        let (mut world, session) = start_cluster(3);
        lose(&mut world, C);
        world.disks[C].state = DiskState::ReadOnly;
        world.start(C);
        world.run_until("a donor names the process", |w| {
            let contents = w.disks[A].header().unwrap().contents.as_ref().unwrap();
            contents.roster.len() == 2
        });
        assert!(!world.is_ready(C));

        if has_served {
            wait_until_ready(&mut world);
            world.crash(A);
            world.crash(B);
            world.log_out(C, session);
        }
        crash_all(&mut world);
        world.disks[C].state = DiskState::Healthy;
        start(&mut world, 0..3);

        let lost = RestoreObstacle::LostJournals(vec![World::name(C)]);
        wait_for_obstacle(&mut world, A, &lost);
        assert!(!is_live(&world, A, session));

        assert!(order(&mut world, A, Command::ApproveRestore));
        wait_until_restored(&mut world, session);
    }
}

#[test]
pub(crate) fn start_that_is_not_on_disk_yet_keeps_no_set_open() {
    let (mut world, session) = start_cluster(3);
    lose(&mut world, C);
    world.disks[C].state = DiskState::Frozen;
    world.start(C);
    world.run_for(SECOND);

    crash_all(&mut world);
    world.disks[C].state = DiskState::Healthy;
    start(&mut world, 0..3);

    wait_until_restored(&mut world, session);
}
