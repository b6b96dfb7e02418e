//! Tests bootstrap, cold start and draining (rules 20 and 21).

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{Command, CreateTicketError, EngineEvent, Input, Reply};
use castor_proto::delta::Entry;
use castor_proto::message::Phase;

use castor_sim::world::{MS, NetworkProfile, RELIABLE_NETWORK, World, is_valid};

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
fn restarted_node_has_all_sessions_when_ready() {
    for seed in 0..20 {
        let mut world = World::with_config(3, seed, |config| config.batch_bytes = 2_000);
        let mut sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 3)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        // Writes continue during the bootstrap.
        while !world.is_ready(1) {
            sessions.push(world.log_in(0));
            sessions.push(world.log_in(2));
        }
        for session in &sessions {
            assert!(
                world.node(1).store.find(session).is_some(),
                "seed {seed}: a hole"
            );
        }
    }
}

#[test]
fn crashed_donor_is_replaced() {
    for seed in 0..20 {
        let mut world = World::with_config(3, seed, |config| config.batch_bytes = 500);
        let sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 3)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        let has_progress = |w: &World| w.node(1).engine.status().bootstrap.shards > 20;
        world.run_until("filling is under way", has_progress);
        let progress = world.node(1).engine.status().bootstrap;
        assert!(progress.remaining.is_some_and(|left| left > 0) && !progress.done);
        world.crash(0);
        world.run_until("it is ready", |w| w.is_ready(1));
        for session in &sessions {
            assert!(world.node(1).store.find(session).is_some(), "seed {seed}");
        }
    }
}

/// The link to a killed process stays up for seconds. A frozen node simulates this.
#[test]
fn final_comparison_does_not_wait_for_a_frozen_donor() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 3)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        world.run_until("all shards are fetched", |w| {
            w.node(1).engine.status().bootstrap.shards == 256
        });
        assert!(!world.is_ready(1), "seed {seed}");
        world.freeze(0, 20_000 * MS);
        world.run_until_within(2_500 * MS, "it is ready", |w| w.is_ready(1));
        for session in &sessions {
            assert!(world.node(1).store.find(session).is_some(), "seed {seed}");
        }
    }
}

#[test]
fn last_survivor_bootstraps_all_others() {
    let mut world = World::new(3, 3);
    let sessions: Vec<_> = (0..50).map(|i| world.log_in(i % 3)).collect();
    world.crash(0);
    world.crash(1);
    world.run_for(3_000 * MS);
    let ticket = world.issue(2, sessions[0]);
    assert!(is_valid(&world.claim(2, &ticket.id, 1)));
    world.start(0);
    world.start(1);
    world.run_until("all are ready", |w| (0..3).all(|i| w.is_ready(i)));
    assert!(world.converged());
    assert_eq!(world.node(0).store.len(), 50);
    world.run_for(1_000 * MS);
    assert_eq!(
        world.issue(0, sessions[1]).view.len(),
        3,
        "views are whole again"
    );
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
    world.run_until("all nodes are equal", World::converged);
    assert!(world.now - healed < 10_000 * MS, "{}", world.now - healed);
    assert!(
        right
            .iter()
            .all(|session| world.node(0).store.find(session).is_some())
    );
    assert!((0..4).all(|i| world.node(i).store.is_destroyed(&left[0])));
}

#[test]
fn rolling_restart_with_drain_loses_no_ticket() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    let mut refused = 0;
    for node in 0..3 {
        let others: Vec<usize> = (0..3).filter(|i| *i != node).collect();
        let before = world.issue(node, session);
        let number = world.command(node, Command::Drain);
        world.wait_for_reply(number);
        // The others go on issuing and using tickets while the node drains.
        let drained = |w: &World| {
            w.node(node)
                .events
                .iter()
                .any(|e| matches!(e, EngineEvent::Drained))
        };
        refused += usize::from(!is_valid(&world.claim(others[0], &before.id, 1)));
        while !drained(&world) {
            world.run_for(200 * MS);
            let ticket = world.issue(others[0], session);
            assert!(world.node(node).engine.phase() == Phase::Draining);
            refused += usize::from(!is_valid(&world.claim(others[1], &ticket.id, 2)));
        }
        world.crash(node);
        world.run_for(2_000 * MS);
        world.start(node);
        world.run_until("it is back", |w| w.is_ready(node));
        world.run_for(1_000 * MS);
    }
    assert_eq!(refused, 0);
}

#[test]
fn drain_waits_until_outstanding_tickets_expire() {
    let mut world = World::new(3, 5);
    let session = world.log_in(0);
    world.issue(0, session);
    let started = world.now;
    let number = world.command(0, Command::Drain);
    world.wait_for_reply(number);
    world.run_until("drained", |w| {
        w.node(0)
            .events
            .iter()
            .any(|e| matches!(e, EngineEvent::Drained))
    });
    let elapsed = world.now - started;
    assert!(
        (9_000 * MS..13_000 * MS).contains(&elapsed),
        "{elapsed}: the life of a service ticket"
    );
}

#[test]
fn resume_makes_a_draining_node_ready() {
    let mut world = World::new(3, 5);
    let number = world.command(0, Command::Drain);
    world.wait_for_reply(number);
    assert_eq!(world.node(0).engine.phase(), Phase::Draining);
    let number = world.command(0, Command::Resume);
    world.wait_for_reply(number);
    assert!(world.is_ready(0));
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
        assert!(!world.is_ready(1), "seed {seed}: ready with a part");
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

/// The donor is briefly silent, or its link is reestablished.
#[test]
fn bootstrap_resumes_when_the_only_donor_returns() {
    for (seed, link_breaks) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut world = World::with_config(2, seed, |config| config.batch_bytes = 500);
        let sessions: Vec<_> = (0..200).map(|i| world.log_in(i % 2)).collect();
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        let shards = |w: &World| w.node(1).engine.status().bootstrap.shards;
        world.run_until("filling is under way", |w| shards(w) > 20);
        let before = shards(&world);
        let late = world.log_in(0);
        if link_breaks {
            let donor = world.node(0).member.clone();
            world.input(1, Input::LinkDown(donor.clone()));
            world.run_for(300 * MS);
            world.input(1, Input::LinkUp(donor));
        } else {
            world.cut(0, 1);
            world.run_for(1_200 * MS);
            world.heal();
        }
        while !world.is_ready(1) {
            assert!(shards(&world) >= before, "seed {seed}: begun again");
            world.run_for(MS);
        }
        for session in sessions.iter().chain([&late]) {
            let found = world.node(1).store.find(session);
            assert!(found.is_some(), "seed {seed}: a hole");
        }
    }
}

#[test]
fn paused_node_catches_up_before_it_is_ready() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        world.freeze(2, 4_000 * MS);
        world.run_for(100 * MS);
        let missed = world.log_in(0);
        world.run_for(3_899 * MS);
        world.run_until("it is ready again", |w| w.is_ready(2));
        assert!(world.node(2).store.find(&missed).is_some(), "seed {seed}");
        let phases = world
            .node(2)
            .events
            .iter()
            .filter(|e| matches!(e, EngineEvent::Phase(_)));
        assert_eq!(phases.count(), 3, "ready, filling, ready");
    }
}

fn restore_link(world: &mut World, a: usize, b: usize) {
    let [member_a, member_b] = [a, b].map(|i| world.node(i).member.clone());
    world.input(a, Input::LinkUp(member_b));
    world.input(b, Input::LinkUp(member_a));
}

/// Runs the other nodes until the pause ends, so that the next input is the paused node's first.
fn advance_to_resume(world: &mut World, micros: u64) {
    world.run_for(micros - MS);
    world.now += MS;
}

/// Delivers the events that queued up during a pause: all links are down and gossip lists no
/// member.
fn report_all_peers_down(world: &mut World, node: usize) {
    for other in (0..3).filter(|i| *i != node) {
        let member = world.node(other).member.clone();
        world.input(node, Input::LinkDown(member));
    }
    world.input(node, Input::Gossip(Vec::new()));
}

/// During a pause, links time out and gossip declares all peers dead. The resumed node must not
/// conclude that it is the whole cluster.
#[test]
fn resumed_node_waits_for_peers_that_appear_dead() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.log_in(2);
        let members: Vec<_> = (0..3).map(|i| world.node(i).member.clone()).collect();
        let thaw = world.now + 5_000 * MS;
        world.freeze(2, 5_000 * MS);
        world.run_for(3_000 * MS);
        for other in 0..2 {
            world.input(other, Input::LinkDown(members[2].clone()));
        }
        let missed = world.log_in(0);
        let rest = thaw - world.now;
        advance_to_resume(&mut world, rest);
        // The first input is a request, from which the node detects the pause.
        let number = world.command(2, World::new_ticket(session, "https://a.example/"));
        assert!(
            matches!(
                world.wait_for_reply(number),
                Reply::Issued(Err(CreateTicketError::NotReady))
            ),
            "seed {seed}"
        );
        report_all_peers_down(&mut world, 2);
        let find = Command::Find {
            key: missed,
            wait_for_all: false,
        };
        let number = world.command(2, find);
        assert!(
            matches!(
                world.wait_for_reply(number),
                Reply::Found {
                    complete: false,
                    ..
                }
            ),
            "seed {seed}: nobody is there who could say that it is unknown"
        );
        for other in 0..2 {
            world.run_for(400 * MS);
            assert!(!world.is_ready(2), "seed {seed}: ready before {other}");
            restore_link(&mut world, other, 2);
        }
        world.run_until("it is ready again", |w| w.is_ready(2));
        assert!(world.node(2).store.find(&missed).is_some(), "seed {seed}");
        assert_eq!(world.issue(2, session).view.len(), 3, "seed {seed}");
    }
}

#[test]
fn resumed_node_serves_alone_after_waiting_for_dead_peers() {
    let mut world = World::new(3, 1);
    let session = world.log_in(2);
    world.freeze(2, 5_000 * MS);
    world.crash(0);
    world.crash(1);
    world.run_for(5_000 * MS);
    world.run_for(2_000 * MS);
    let thawed = world.now - 2_000 * MS;
    world.run_until("it is ready again", |w| w.is_ready(2));
    let waited = world.now - thawed;
    assert!((4_900 * MS..5_200 * MS).contains(&waited), "{waited}");
    assert_eq!(world.issue(2, session).view.len(), 1);
}

#[test]
fn second_pause_restarts_the_wait() {
    let mut world = World::new(3, 1);
    for _ in 0..2 {
        world.freeze(2, 6_000 * MS);
        advance_to_resume(&mut world, 6_000 * MS);
        world.input(2, Input::Tick);
        assert!(!world.is_ready(2));
    }
    report_all_peers_down(&mut world, 2);
    for _ in 0..10 {
        world.run_for(100 * MS);
        assert!(!world.is_ready(2), "alone");
    }
    restore_link(&mut world, 0, 2);
    restore_link(&mut world, 1, 2);
    world.run_until("it is ready again", |w| w.is_ready(2));
}

#[test]
fn pause_before_meeting_peers_does_not_cause_a_cold_start() {
    let mut world = World::empty(3, 1, |_| {});
    world.start(0);
    world.run_until("the first is ready", |w| w.is_ready(0));
    let session = world.log_in(0);
    world.start(2);
    world.freeze(2, 6_000 * MS);
    advance_to_resume(&mut world, 6_000 * MS);
    world.input(2, Input::Tick);
    assert!(!world.is_ready(2), "empty beside a full one");
    world.run_until("it is ready", |w| w.is_ready(2));
    assert!(world.node(2).store.find(&session).is_some());
}

#[test]
fn resumed_draining_node_does_not_serve_until_reconnected() {
    let mut world = World::new(3, 1);
    let number = world.command(2, Command::Drain);
    world.wait_for_reply(number);
    let missed = world.log_in(0);
    world.freeze(2, 5_000 * MS);
    advance_to_resume(&mut world, 5_000 * MS);
    world.input(2, Input::Tick);
    report_all_peers_down(&mut world, 2);
    let find = Command::Find {
        key: missed,
        wait_for_all: false,
    };
    let number = world.command(2, find);
    let found = world.wait_for_reply(number);
    assert!(matches!(
        found,
        Reply::Found {
            complete: false,
            ..
        }
    ));
    let number = world.command(2, World::new_session("late", 60_000, 60_000));
    let created = world.wait_for_reply(number);
    assert!(matches!(
        created,
        Reply::Created(Err(CreateTicketError::NotReady))
    ));
    assert!(!world.node(2).engine.is_serving());
    restore_link(&mut world, 0, 2);
    restore_link(&mut world, 1, 2);
    world.run_until("it drains on", |w| w.node(2).engine.is_serving());
    assert_eq!(world.node(2).engine.phase(), Phase::Draining);
}

#[test]
fn unresponsive_linked_peer_is_abandoned_after_the_wait() {
    let mut world = World::new(3, 1);
    world.freeze(0, 60_000 * MS);
    world.freeze(2, 2_000 * MS);
    world.run_for(2_000 * MS);
    let thawed = world.now;
    world.run_until("it is ready again", |w| w.is_ready(2));
    let waited = world.now - thawed;
    assert!((4_900 * MS..12_000 * MS).contains(&waited), "{waited}");
}

/// A node that is partitioned during bootstrap eventually serves alone with partial data. It must
/// not have a live session whose logout all nodes had acknowledged.
#[test]
fn partial_bootstrap_does_not_revive_ended_sessions() {
    for seed in 0..40 {
        let mut world = World::with_config(3, seed, |config| config.batch_bytes = 500);
        let sessions: Vec<_> = (0..60).map(|i| world.log_in(i % 2)).collect();
        for session in &sessions {
            assert_eq!(world.log_out(2, *session).missing, 0);
        }
        world.crash(1);
        world.run_for(2_500 * MS);
        // Node 1 reaches only node 0, which created sessions but did not handle their logouts, and
        // then loses it too.
        world.cut(1, 2);
        world.start(1);
        let live_count = |w: &World| {
            let find = |session| w.node(1).store.find(session);
            let live_count =
                |session| find(session).is_some_and(|ticket| ticket.destroyed.is_none());
            sessions
                .iter()
                .filter(|session| live_count(session))
                .count()
        };
        // Cut the link as soon as a session looks live, or else at a time that varies with the
        // seed.
        let cut_at = world.now + 100 * MS + seed * 50 * MS;
        while live_count(&world) == 0 && world.now < cut_at {
            assert!(world.step());
        }
        world.cut(0, 1);
        world.run_until("it goes on alone", |w| w.is_ready(1));
        assert_eq!(live_count(&world), 0, "seed {seed}: sessions came back");
        world.log_in(1);
    }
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
fn login_does_not_stall_on_a_subscribing_node() {
    for seed in 0..40 {
        let mut world = World::with_config(3, seed, |config| config.max_log_deltas = 16);
        (0..100).for_each(|_| {
            world.log_in(0);
        });
        world.crash(1);
        world.run_for(2_500 * MS);
        world.start(1);
        while !world.is_ready(1) {
            let started = world.now;
            world.log_in(0);
            let elapsed = world.now - started;
            assert!(elapsed < 900 * MS, "seed {seed}: {elapsed}");
        }
        assert_eq!(world.node(0).stats.create_partial.load(Relaxed), 0);
    }
}

/// Only one of two partitioned nodes has a logout. A node that bootstraps from both must have it
/// when ready, even if that peer connects second and its heartbeats are slow.
#[test]
fn bootstrap_merges_both_sides_of_a_cut_link() {
    for seed in 0..60 {
        let mut world = World::new(3, seed);
        let session = world.log_in(0);
        world.crash(0);
        world.cut(1, 2);
        world.run_for(2_500 * MS);
        world.log_out(1, session);
        assert!(!world.node(2).store.is_destroyed(&session));
        // For odd seeds, heartbeats are slow but the bootstrap transfer is not.
        if seed % 2 == 1 {
            (world.stream_network, world.bulk_network) =
                (Some(RELIABLE_NETWORK), Some(RELIABLE_NETWORK));
            world.network.delay = (100, 100 * MS);
        }
        world.start(0);
        world.run_until("it is ready", |w| w.is_ready(0));
        assert!(world.node(0).store.is_destroyed(&session), "seed {seed}");
    }
}

/// A lost vote makes a peer look unresponsive, but it may hold the only copy of a session.
#[test]
fn bootstrap_compares_with_a_peer_whose_vote_was_lost() {
    for seed in 0..60 {
        let mut world = World::new(3, seed);
        world.crash(0);
        world.cut(1, 2);
        world.run_for(2_500 * MS);
        let session = world.log_in(2);
        let ticket = world.issue(2, session);
        world.vote_network = Some(NetworkProfile {
            loss: 1_000,
            ..RELIABLE_NETWORK
        });
        (world.stream_network, world.bulk_network) =
            (Some(RELIABLE_NETWORK), Some(RELIABLE_NETWORK));
        world.network.delay = (100, 100 * MS);
        world.start(0);
        world.run_until("it is linked", |w| w.linked(0, 2));
        for claim in 0..100 {
            if !world.is_ready(0) {
                world.start_claim(0, &ticket.id, claim);
                world.run_for(5 * MS);
            }
        }
        world.run_until("it is ready", |w| w.is_ready(0));
        assert!(world.node(0).store.has_body(&session), "seed {seed}");
    }
}

#[test]
fn silent_peer_delays_bootstrap_only_briefly() {
    let mut world = World::new(3, 1);
    let session = world.log_in(0);
    world.crash(1);
    world.run_for(2_500 * MS);
    let silent = world.node(0).member.clone();
    world.freeze(0, 60_000 * MS);
    world.start(1);
    world.run_until("it is linked with the other", |w| {
        w.node(1).engine.status().peers.iter().any(|p| p.link)
    });
    let linked = world.now;
    world.input(1, Input::LinkUp(silent));
    world.input(1, Input::Seeds(castor_engine::SeedStatus::default()));
    world.run_until("it is ready", |w| w.is_ready(1));
    assert!(world.node(1).store.find(&session).is_some());
    let waited = world.now - linked;
    assert!((700 * MS..2_100 * MS).contains(&waited), "{waited}");
}

/// Each node must query its peers to confirm that it missed nothing, but needs no further delay.
#[test]
fn fully_paused_cluster_resumes_within_100_ms() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let session = world.log_in(0);
        world.run_for(1_000 * MS);
        (0..3).for_each(|i| world.freeze(i, 2_000 * MS));
        world.run_for(2_000 * MS);
        world.run_until("one has noticed", |w| (0..3).any(|i| !w.is_ready(i)));
        world.run_until_within(100 * MS, "all have noticed and serve", |w| {
            let paused = |i| w.node(i).stats.pauses.load(Relaxed) == 1;
            (0..3).all(|i| paused(i) && w.is_ready(i))
        });
        assert!(world.node(2).store.find(&session).is_some());
    }
}

/// A node is ready only once its peers can reach it, because they must query it for the tickets
/// that it issues.
#[test]
fn ticket_from_a_newly_ready_node_is_valid_everywhere() {
    for seed in 0..20 {
        for size in [2, 3, 5] {
            let mut world = World::new(size, seed);
            let session = world.log_in(0);
            for i in 0..size {
                world.crash(i);
                world.run_for(3_000 * MS);
                world.start(i);
                world.run_until_within(10_000 * MS, "it is ready", |w| w.is_ready(i));
                let ticket = world.issue(i, session);
                let outcome = world.claim((i + 1) % size, &ticket.id, 1);
                assert!(
                    is_valid(&outcome),
                    "seed {seed}, {i} of {size}: {outcome:?}"
                );
            }
        }
    }
}

#[test]
fn restore_keeps_live_sessions_and_tombstones() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        let (live, ended) = (world.log_in(0), world.log_in(1));
        world.log_out(2, ended);
        world.run_until("all agree", World::converged);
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
        assert!((0..3).all(|i| !world.is_ready(i)), "seed {seed}: they wait");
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
        world.run_until("all agree", World::converged);
        for i in 0..3 {
            let store = &world.node(i).store;
            assert!(
                store
                    .find(&live)
                    .is_some_and(|ticket| ticket.destroyed.is_none())
            );
            assert!(
                store.is_destroyed(&ended),
                "seed {seed}: back from the dead"
            );
        }
    }
}
