//! For each rule, a sequence of crashes that would revive a session without it.

use castor_engine::{Input, Mutant};
use castor_sim::world::DiskState;

use super::*;

/// `revives` returns whether the session came back. It must do so only with the defect.
fn assert_only_with(defect: &str, revives: impl Fn() -> bool) {
    assert!(!revives(), "the session came back");
    let mutant = Mutant::ALL.iter().find(|mutant| mutant.name == defect);
    assert!(
        mutant.unwrap().plant(revives),
        "the scenario misses {defect}"
    );
}

fn log_out_and_crash(world: &mut World, node: usize, session: TicketKey) {
    assert!(is_live(world, node, session));
    assert!(!world.log_out(node, session).is_volatile);
    world.crash(node);
}

/// Returns two stopped nodes, of which only B knows of the logout.
fn log_out_on_last_survivor() -> (World, TicketKey) {
    let (mut world, session) = start_cluster(2);
    lose(&mut world, A);
    log_out_and_crash(&mut world, B, session);
    (world, session)
}

#[test]
fn journal_is_not_restored_without_the_last_survivor() {
    assert_only_with("IgnoresAbsent", || {
        let (mut world, session) = log_out_on_last_survivor();
        start(&mut world, [A]);
        is_live(&world, A, session)
    });
}

#[test]
fn journal_of_a_later_incarnation_does_not_close_the_set() {
    assert_only_with("AnyIncarnation", || {
        let (mut world, session) = log_out_on_last_survivor();
        world.disks[B].lose_journal();
        // With a correct clock, rule J9 would also refuse A's journal.
        world.skew_ms[B] = -60_000;
        start(&mut world, [B]);
        crash_all(&mut world);
        world.skew_ms[B] = 0;
        start(&mut world, [A, B]);
        is_live(&world, A, session)
    });
}

#[test]
fn rosters_are_followed_through_other_journals() {
    assert_only_with("DirectRosterOnly", || {
        let (mut world, session) = start_cluster(3);
        lose(&mut world, C);
        lose(&mut world, A);
        start(&mut world, [C]);
        lose(&mut world, B);
        log_out_and_crash(&mut world, C, session);
        start(&mut world, [A, B]);
        is_live(&world, A, session)
    });
}

#[test]
fn logout_is_on_disk_before_its_answer() {
    assert_only_with("AnswersBeforeWrite", || {
        let (mut world, session) = start_cluster(2);
        world.disks[A].latency = 100 * MS;
        assert_eq!(world.log_out(A, session).missing, 0);
        crash_all(&mut world);
        start(&mut world, [A, B]);
        is_live(&world, A, session)
    });
}

#[test]
fn logout_is_partial_while_a_frozen_disk_lacks_the_node() {
    assert_only_with("NoConfirmation", || {
        let (mut world, session) = start_cluster(2);
        lose(&mut world, A);
        world.disks[B].state = DiskState::Frozen;
        start(&mut world, [A]);
        let is_complete = world.log_out(A, session).missing == 0;
        crash_all(&mut world);
        world.disks[B].state = DiskState::Healthy;
        start(&mut world, [B]);
        is_complete && is_live(&world, B, session)
    });
}

#[test]
fn last_survivor_names_the_nodes_that_restore_with_it() {
    assert_only_with("OldRosterKept", || {
        let (mut world, session) = start_cluster(2);
        lose(&mut world, A);
        crash_all(&mut world);
        world.disks[B].latency = 500 * MS;
        world.start(A);
        world.start(B);
        world.run_until("A is ready", |w| w.is_ready(A));
        lose(&mut world, B);
        log_out_and_crash(&mut world, A, session);
        start(&mut world, [B]);
        is_live(&world, B, session)
    });
}

#[test]
fn old_session_does_not_join_a_cluster_that_started_empty() {
    assert_only_with("LoadsBesidePeer", || {
        let (mut world, session) = log_out_on_last_survivor();
        world.disks[B].lose_journal();
        start(&mut world, [B]);
        start(&mut world, [A]);
        is_live(&world, A, session)
    });
}

#[test]
fn node_that_lost_its_donor_has_no_loadable_journal() {
    let (mut world, session) = start_cluster(2);
    lose(&mut world, A);
    world.start(A);
    world.run_until("A has the session", |w| is_live(w, A, session));
    lose(&mut world, B);
    assert!(!world.is_ready(A));
    crash_all(&mut world);
    for node in [B, A] {
        start(&mut world, [node]);
        world.run_for(SECOND);
        assert!(!is_live(&world, node, session));
        crash_all(&mut world);
    }
}

#[test]
fn paused_node_keeps_its_roster_until_it_has_caught_up() {
    assert_only_with("ShrinksWhileBehind", || {
        let (mut world, session) = start_cluster(2);
        world.pause(A, 5 * SECOND);
        world.run_for(4 * SECOND);
        log_out_and_crash(&mut world, B, session);
        world.run_for(4 * SECOND);
        crash_all(&mut world);
        start(&mut world, [A]);
        is_live(&world, A, session)
    });
}

#[test]
fn half_rewritten_journal_does_not_close_the_set() {
    assert_only_with("ShrinksWhileCopying", || {
        let (mut world, session) = start_cluster(2);
        lose(&mut world, A);
        assert!(!world.log_out(B, session).is_volatile);
        world.disks[B].shards_per_write = 1;
        world.disks[B].lose_journal();
        world.run_until("the rewrite has begun", |w| w.disks[B].header().is_some());
        crash_all(&mut world);
        start(&mut world, [A, B]);
        is_live(&world, A, session)
    });
}

#[test]
fn donor_names_the_newcomer_before_it_sends_sessions() {
    for (defect, keeps_journal) in [("DonatesAtOnce", true), ("NamesOnlyJournals", false)] {
        assert_only_with(defect, || {
            let (mut world, session) = start_cluster(2);
            lose(&mut world, A);
            world.disks[A].keeps_journal = keeps_journal;
            world.disks[B].latency = 900 * MS;
            world.start(A);
            world.run_until("A has the session", |w| is_live(w, A, session));
            lose(&mut world, B);
            wait_until_ready(&mut world);
            log_out_and_crash(&mut world, A, session);
            start(&mut world, [B]);
            is_live(&world, B, session)
        });
    }
}

#[test]
fn journal_is_superseded_by_a_node_whose_later_journal_is_incomplete() {
    let (mut world, session) = start_cluster(2);
    lose(&mut world, A);
    crash_all(&mut world);
    start(&mut world, [A]);
    world.disks[A].state = DiskState::Full;
    world.log_out(A, session);
    crash_all(&mut world);

    world.disks[A].state = DiskState::Healthy;
    start(&mut world, [A, B]);
    world.run_for(5 * SECOND);
    assert!(!is_live(&world, B, session));
}

#[test]
fn logout_is_partial_without_a_peer_that_has_just_linked() {
    let (mut world, session) = start_cluster(2);
    world.restart_engine(B);
    world.input(A, Input::LinkUp(world.node(B).member.clone()));
    world.freeze(B, 2 * SECOND);
    let result = world.log_out(A, session);
    assert!(is_live(&world, B, session));
    assert!(result.is_volatile && result.missing == 1, "{result:?}");
}

#[test]
fn loading_node_names_a_node_without_a_journal_before_it_sends_sessions() {
    let (mut world, _) = start_cluster(2);
    lose(&mut world, A);
    let session = world.log_in(B);
    world.run_for(SECOND);
    crash_all(&mut world);
    world.disks[B].latency = 900 * MS;
    world.start(B);
    world.run_until("B loads the session", |w| is_live(w, B, session));
    world.disks[A].keeps_journal = false;
    world.start(A);
    world.run_until("A has the session", |w| is_live(w, A, session));
    lose(&mut world, B);
    wait_until_ready(&mut world);
    log_out_and_crash(&mut world, A, session);
    start(&mut world, [B]);
    assert!(!is_live(&world, B, session));
}

#[test]
fn newer_journal_shows_that_a_node_was_only_cut_off() {
    let (mut world, session) = start_cluster(3);
    (0..2).for_each(|node| world.cut(node, C));
    world.run_for(4 * SECOND);
    lose(&mut world, C);
    world.heal();
    world.run_for(6 * SECOND);
    lose(&mut world, B);
    log_out_and_crash(&mut world, A, session);
    start(&mut world, [B, C]);
    assert!(!is_live(&world, C, session));
}
