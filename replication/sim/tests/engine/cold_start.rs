//! Tests when and how nodes start without a donor (rule 20).

use castor_engine::{Command, Input};
use castor_proto::delta::Entry;
use castor_sim::world::{MS, World};

#[test]
fn nodes_started_together_form_one_cluster_at_once() {
    for seed in 0..50 {
        let mut world = World::empty(3, seed, |_| {});
        let started = world.now;
        (0..3).for_each(|i| world.start(i));
        world.run_until("all are ready", |w| (0..3).all(|i| w.is_ready(i)));
        assert!(
            world.now - started < 1_000 * MS,
            "seed {seed}: {}",
            world.now - started
        );
    }
}

#[test]
fn single_node_starts_after_the_bootstrap_wait() {
    let mut world = World::empty(3, 1, |_| {});
    let started = world.now;
    world.start(0);
    world.run_until("it is ready", |w| w.is_ready(0));
    let waited = world.now - started;
    assert!((5_000 * MS..5_100 * MS).contains(&waited), "{waited}");
}

#[test]
fn partitioned_halves_converge() {
    let mut world = World::new(4, 3);
    for (a, b) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        world.cut(a, b);
    }
    world.run_for(3_000 * MS);
    let left: Vec<_> = (0..20).map(|_| world.log_in(0)).collect();
    let right: Vec<_> = (0..20).map(|_| world.log_in(2)).collect();
    world.log_out(1, left[0]);
    world.heal();
    let healed = world.now;
    world.run_until("all nodes converge", World::converged);
    assert!(world.now - healed < 10_000 * MS, "{}", world.now - healed);
    assert!(
        right
            .iter()
            .all(|session| world.node(0).store.find(session).is_some())
    );
    assert!((0..4).all(|i| world.node(i).store.is_destroyed(&left[0])));
}

#[test]
fn brief_link_loss_does_not_cause_a_cold_start() {
    for seed in 0..20 {
        let mut world = World::with_config(3, seed, |config| config.batch_bytes = 500);
        let sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 3)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        let has_progress = |w: &World| w.node(1).engine.status().bootstrap.shards > 20;
        world.run_until("filling is under way", has_progress);
        let donors = [0, 2].map(|i| world.node(i).member.clone());
        for donor in &donors {
            world.input(1, Input::LinkDown(donor.clone()));
        }
        world.run_for(300 * MS);
        assert!(!world.is_ready(1), "seed {seed}: ready with partial data");
        for donor in donors {
            world.input(1, Input::LinkUp(donor));
        }
        world.run_until("it is ready", |w| w.is_ready(1));
        for session in &sessions {
            assert!(
                world.node(1).store.find(session).is_some(),
                "seed {seed}: a hole"
            );
        }
    }
}

#[test]
fn unresponsive_linked_peer_is_abandoned_after_the_wait() {
    let mut world = World::new(3, 1);
    world.freeze(0, 60_000 * MS);
    world.freeze(2, 2_000 * MS);
    world.run_for(2_000 * MS);
    let thawed = world.now;
    world.run_until("the node is ready again", |w| w.is_ready(2));
    let waited = world.now - thawed;
    assert!((4_900 * MS..12_000 * MS).contains(&waited), "{waited}");
}

#[test]
fn bootstrap_wait_starts_when_the_last_donor_is_lost() {
    let mut world = World::with_config(3, 1, |config| {
        config.batch_bytes = 500;
        config.bootstrap_wait = 1_500 * MS;
    });
    (0..400).for_each(|i| {
        world.log_in(i % 3);
    });
    world.crash(1);
    world.run_for(2_500 * MS);
    world.network.delay = (60 * MS, 60 * MS);
    world.start(1);
    world.run_for(1_600 * MS);
    let progress = world.node(1).engine.status().bootstrap;
    assert!(progress.shards > 0 && !progress.done, "{progress:?}");
    world.cut(0, 1);
    world.cut(1, 2);
    let linked = |w: &World| w.node(1).engine.status().peers.iter().any(|p| p.link);
    world.run_until("the links are gone", |w| !linked(w));
    let lost = world.now;
    world.run_until("it goes on alone", |w| w.is_ready(1));
    let waited = world.now - lost;
    assert!((700 * MS..2_500 * MS).contains(&waited), "{waited}");
}

#[test]
fn restore_keeps_live_sessions_and_tombstones() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let (live, ended) = (world.log_in(0), world.log_in(1));
        world.log_out(2, ended);
        world.run_until("all nodes converge", World::converged);
        let snapshots: Vec<Vec<Entry>> = (0..3)
            .map(|i| {
                let mut entries = Vec::new();
                world.node(i).store.visit_all(&mut |entry| {
                    entries.push(entry);
                    true
                });
                entries
            })
            .collect();
        let mut world = World::empty(3, seed + 100, |config| config.wait_for_restore = true);
        (0..3).for_each(|i| world.start(i));
        world.run_for(20_000 * MS);
        assert!(
            (0..3).all(|i| !world.is_ready(i)),
            "seed {seed}: ready before the restore"
        );
        // Node 2 has lost its disk.
        for (i, entries) in snapshots.into_iter().take(2).enumerate() {
            world.command(
                i,
                Command::Restore {
                    entries,
                    done: false,
                },
            );
        }
        for i in 0..3 {
            world.command(
                i,
                Command::Restore {
                    entries: vec![],
                    done: true,
                },
            );
        }
        world.run_until("all are ready", |w| (0..3).all(|i| w.is_ready(i)));
        world.run_until("all nodes converge", World::converged);
        for i in 0..3 {
            let store = &world.node(i).store;
            assert!(
                store
                    .find(&live)
                    .is_some_and(|ticket| ticket.destroyed.is_none())
            );
            assert!(
                store.is_destroyed(&ended),
                "seed {seed}: an ended session was revived"
            );
        }
    }
}
