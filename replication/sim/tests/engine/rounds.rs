//! Tests that digest rounds find, repair and count every injected difference, with no false
//! positives (rule 19).

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{Command, Config, Durability, EngineEvent, Input, Reply};
use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::limits;
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_proto::time::TicketTime;

use castor_sim::world::{LOSSY_NETWORK, MS, RELIABLE_NETWORK, World};

const SECOND: u64 = 1_000 * MS;

fn divergence_count(world: &World) -> u64 {
    let nodes = world.nodes.iter().flatten();
    nodes.map(|node| node.stats.diverged.load(Relaxed)).sum()
}

/// Reports divergences as early as the rule allows, to make false positives as likely as possible.
fn disable_quiet_period(config: &mut Config) {
    config.quiet_period = 0;
}

#[test]
fn rounds_find_nothing_when_nodes_agree() {
    let mut world = World::new(3, 1);
    for i in 0..50 {
        world.log_in(i % 3);
    }
    world.run_for(60 * SECOND);
    for node in world.nodes.iter().flatten() {
        let rounds = node.stats.rounds.load(Relaxed);
        assert!((55..=65).contains(&rounds), "{rounds} rounds in a minute");
    }
    assert_eq!(divergence_count(&world), 0);
}

#[test]
fn silently_lost_ticket_is_repaired_and_counted() {
    for seed in 0..5 {
        let mut world = World::new(3, seed);
        let sessions: Vec<TicketKey> = (0..60).map(|i| world.log_in(i % 3)).collect();
        world.run_for(20 * SECOND);
        assert!(world.node(1).store.inject_loss(&sessions[7]));
        assert!(!world.converged());
        let lost_at = world.now;
        // One shard's digests are recomputed per second, so this takes up to 256 s plus a few
        // rounds.
        while !world.converged() {
            world.run_for(SECOND);
            assert!(world.now - lost_at < 280 * SECOND, "seed {seed}");
        }
        assert!(divergence_count(&world) >= 1, "seed {seed}: not counted");
        assert_eq!(world.node(1).stats.digests_mended.load(Relaxed), 1);
        let is_reported = |event: &EngineEvent| matches!(event, EngineEvent::Diverged { first, entries: 1, .. } if *first == sessions[7]);
        let nodes = world.nodes.iter().flatten();
        assert!(
            nodes.flat_map(|node| &node.events).any(is_reported),
            "seed {seed}"
        );
        // The same difference is not counted repeatedly.
        let count = divergence_count(&world);
        assert!(
            count <= 4,
            "seed {seed}: {count} divergences for one ticket"
        );
        world.run_for(60 * SECOND);
        assert_eq!(divergence_count(&world), count, "seed {seed}");
    }
}

/// Adds tombstones to one shard of one node, with expiry times `spacing_ms` apart.
fn insert_tombstones(world: &mut World, node: usize, shard: u8, count: u32, spacing_ms: u64) {
    let from = world.node(1 - node).member.clone();
    let expiry = |number: u32| 1_800_090_000_000 + u64::from(number) * spacing_ms;
    let numbers: Vec<u32> = (0..count).collect();
    for chunk in numbers.chunks(1_000) {
        let entry = |number: &u32| {
            let mut key = [shard; 16];
            key[..4].copy_from_slice(&number.to_le_bytes());
            let mut entry = Entry::bottom(
                TicketKey(key),
                TicketKind::Tgt,
                TicketTime::from_millis(expiry(*number)),
            );
            entry.destroyed = Some(DestroyReason::Logout);
            entry
        };
        let message = PeerMessage::Entries {
            rpc: 1,
            entries: chunk.iter().map(entry).collect(),
            covered: 0,
        };
        world.input(node, Input::Message(from.clone(), message));
    }
}

#[test]
fn differences_beyond_one_message_are_all_repaired() {
    let mut world = World::new(2, 1);
    let (pairs, buckets) = (20_000, 17_000);
    assert!(pairs > limits::MAX_DIGEST_PAIRS as u32 && buckets > limits::MAX_DIGEST_BUCKETS as u32);
    insert_tombstones(&mut world, 0, 7, pairs, 1);
    insert_tombstones(&mut world, 1, 9, buckets, 300_000);
    let total = (pairs + buckets) as usize;
    world.run_until_within(900 * SECOND, "both nodes have all tombstones", |w| {
        (0..2).all(|i| w.node(i).store.len() == total)
    });
    assert!(world.converged());
    assert_eq!(
        divergence_count(&world),
        0,
        "entries received by repair are not a divergence"
    );
}

#[test]
fn writes_on_a_lossy_network_are_not_a_divergence() {
    for seed in 0..10 {
        let mut world = World::with_config(3, seed, disable_quiet_period);
        let sessions: Vec<_> = (0..10).map(|i| world.log_in(i % 3)).collect();
        world.network = LOSSY_NETWORK;
        for step in 0..400 {
            let session = sessions[world.random_below(10) as usize];
            let node = world.random_below(3) as usize;
            match world.random_below(4) {
                0 => drop(world.command(node, World::new_session("eve", 28_800_000, 0))),
                1 if step > 300 => {
                    let ticket = world.node(node).store.find(&session);
                    if ticket.is_some_and(|ticket| ticket.destroyed.is_none()) {
                        world.log_out(node, session);
                    }
                }
                _ => {
                    let service = format!("https://a.example/{}", world.random_below(300));
                    world.command(node, World::new_ticket(session, &service));
                }
            }
            let pause = world.random_below(400 * MS);
            world.run_for(pause);
        }
        world.network = RELIABLE_NETWORK;
        world.run_for(30 * SECOND);
        assert!(
            world.converged(),
            "seed {seed}\n{}",
            world.describe_differences()
        );
        assert_eq!(divergence_count(&world), 0, "seed {seed}");
    }
}

/// Sessions of all lengths start and become idle on nodes whose clocks differ.
fn expire_sessions_with_skew(seed: u64, skew_ms: &[i64]) -> World {
    let size = skew_ms.len();
    let mut world = World::empty(size, seed, |config| {
        disable_quiet_period(config);
        config.idle_grace_ms = 5_000;
    });
    world.skew_ms = skew_ms.to_vec();
    (0..size).for_each(|i| world.start(i));
    world.run_until("all are ready", |w| (0..size).all(|i| w.is_ready(i)));
    for step in 0..600 {
        let (lifetime, idle) = (
            30_000 + world.random_below(800_000),
            5_000 + world.random_below(90_000),
        );
        world.command(step % size, World::new_session("ada", lifetime, idle));
        world.run_for(SECOND);
    }
    world.run_for(900 * SECOND);
    world
}

#[test]
fn expiry_under_clock_skew_is_not_a_divergence() {
    for seed in 0..3 {
        for skews in [&[-1_950, 0, 1_950][..], &[0, 30_000], &[0, 1_900]] {
            let world = expire_sessions_with_skew(seed, skews);
            assert!(world.nodes.iter().flatten().all(|n| n.store.is_empty()));
            assert_eq!(divergence_count(&world), 0, "seed {seed}: {skews:?}");
        }
    }
}

/// A session reaches only one peer before its origin crashes. The others must get it from that
/// peer.
fn assert_survivors_converge(size: usize) {
    for seed in 0..10 {
        let mut world = World::with_config(size, seed, |config| config.ack_timeout = 200 * MS);
        // The last node cannot reach the others, and no node is known to be dead yet.
        let unreached: Vec<usize> = (1..size - 1).collect();
        unreached
            .iter()
            .for_each(|other| world.cut(size - 1, *other));
        let (origin, recipient) = (size - 1, 0);
        let session = world.log_in(origin);
        let ended = world.log_in(origin);
        world.log_out(origin, ended);
        assert!(
            world.node(recipient).store.find(&session).is_some(),
            "seed {seed}"
        );
        let lacks = |w: &World, i: usize| w.node(i).store.find(&session).is_none();
        assert!(unreached.iter().all(|i| lacks(&world, *i)), "seed {seed}");
        world.crash(origin);
        let crashed_at = world.now;
        world.run_until("the survivors agree", World::converged);
        assert!(unreached.iter().all(|i| !lacks(&world, *i)), "seed {seed}");
        assert!(
            unreached
                .iter()
                .all(|i| world.node(*i).store.is_destroyed(&ended))
        );
        assert!(
            world.now - crashed_at < 3 * SECOND,
            "{}",
            world.now - crashed_at
        );
        world.run_for(60 * SECOND);
        assert_eq!(
            divergence_count(&world),
            0,
            "seed {seed}: a crash must not count as a divergence"
        );
    }
}

#[test]
fn survivors_of_three_nodes_converge() {
    assert_survivors_converge(3);
}

#[test]
fn survivors_of_five_nodes_converge() {
    assert_survivors_converge(5);
}

/// Creates a session that all nodes acknowledge and that expires after `lifetime_ms`.
fn create_short_session(world: &mut World, node: usize, lifetime_ms: u64) -> TicketKey {
    let command_id = world.command(node, World::new_session("ada", lifetime_ms, 0));
    match world.wait_for_reply(command_id) {
        Reply::Created(Ok(created)) => created.body.key(),
        other => panic!("not created: {other:?}"),
    }
}

/// One node misses the logout of a session that expires soon. The logout owner crashes, so its
/// stream cannot deliver it.
#[test]
fn missed_logout_is_repaired_shortly_before_expiry() {
    for remaining in [250, 100, 30, 10, 6] {
        for seed in 0..5 {
            let mut world = World::with_config(3, seed, |config| config.ack_timeout = 200 * MS);
            let lifetime = (remaining + 3) * 1_000;
            world.cut(0, 2);
            let session = create_short_session(&mut world, 1, lifetime);
            let destroy = Command::Destroy {
                key: session,
                kind: TicketKind::Tgt,
                hard_expiry: world.node(0).store.entry(&session).unwrap().hard_expiry,
                reason: DestroyReason::Logout,
                durability: Durability::Journaled,
            };
            let command_id = world.command(0, destroy);
            world.wait_for_reply(command_id);
            assert!(!world.node(2).store.is_destroyed(&session), "seed {seed}");
            world.crash(0);
            let has_logout = |w: &World| w.node(2).store.is_destroyed(&session);
            world.run_until_within(3 * SECOND, "node 2 has the logout", has_logout);
            assert_eq!(
                divergence_count(&world),
                0,
                "seed {seed}: a crash must not count as a divergence"
            );
        }
    }
}

/// Without a crash or partition, only digest rounds can find the difference.
#[test]
fn unexplained_difference_is_repaired_shortly_before_expiry() {
    for (seed, remaining) in [(0, 299_000), (1, 120_000), (2, 60_000), (3, 40_000)] {
        let mut world = World::new(2, seed);
        let session = create_short_session(&mut world, 0, remaining);
        let mut tombstone = world.node(0).store.entry(&session).unwrap();
        tombstone.destroyed = Some(DestroyReason::Logout);
        let from = world.node(0).member.clone();
        let message = PeerMessage::Entries {
            rpc: 1,
            entries: vec![tombstone],
            covered: 0,
        };
        world.input(1, Input::Message(from, message));
        assert!(world.node(1).store.is_destroyed(&session));
        let has_logout = |w: &World| w.node(0).store.is_destroyed(&session);
        world.run_until_within(30 * SECOND, "node 0 has the logout", has_logout);
    }
}

/// Tickets expire continuously. Digest rounds ignore expired tickets, so these cause no repairs.
#[test]
fn expiring_tickets_cause_no_repairs() {
    for (seed, skews) in [&[0, 0][..], &[-900, 0, 900], &[0, 1_900]]
        .into_iter()
        .enumerate()
    {
        let mut world = World::empty(skews.len(), seed as u64, disable_quiet_period);
        world.skew_ms = skews.to_vec();
        (0..skews.len()).for_each(|i| world.start(i));
        let all_ready = |w: &World| (0..w.size()).all(|i| w.is_ready(i));
        world.run_until("all are ready", all_ready);
        // Let the initial comparisons finish before the first write.
        world.run_for(SECOND);
        for step in 0..3_000 {
            let lifetime = 20_000 + world.random_below(600_000);
            let node = step % skews.len();
            world.command(node, World::new_session("ada", lifetime, 0));
            world.run_for(200 * MS);
        }
        world.run_for(100 * SECOND);
        assert_eq!(divergence_count(&world), 0, "{skews:?}");
        for node in world.nodes.iter().flatten() {
            let rounds = node.stats.rounds.load(Relaxed);
            assert!(rounds > 620, "{skews:?}: {rounds} rounds in 700 s");
            assert_eq!(node.stats.repaired.load(Relaxed), 0, "{skews:?}");
            assert_eq!(node.stats.digests_mended.load(Relaxed), 0, "{skews:?}");
            assert_eq!(node.stats.refused_entries.load(Relaxed), 0, "{skews:?}");
        }
    }
}

/// In a cluster larger than a view, some visits are always in flight.
#[test]
fn rounds_ignore_deltas_in_flight_but_find_real_differences() {
    let buckets_listed = |world: &World| -> u64 {
        let nodes = world.running();
        nodes
            .map(|(_, node)| node.stats.buckets_listed.load(Relaxed))
            .sum()
    };
    let mut world = World::new(9, 1);
    let sessions: Vec<_> = (0..500).map(|i| world.log_in(i % 9)).collect();
    let mut requests = sessions.iter().cycle().zip(0..);
    let mut run_load = |world: &mut World, seconds: usize| {
        for (session, index) in requests.by_ref().take(100 * seconds) {
            world.issue(index % 9, *session);
            world.run_for(10 * MS);
        }
    };
    world.run_for(2 * SECOND);
    let before = buckets_listed(&world);
    run_load(&mut world, 10);
    assert_eq!(buckets_listed(&world), before);
    // Eight sessions are used at all nodes at once, so their changes come in any order.
    for index in 0..1_000 {
        world.issue(index % 9, sessions[index % 8]);
        world.run_for(10 * MS);
    }
    let extra = buckets_listed(&world) - before;
    assert!(extra < 40, "{extra} buckets in 90 rounds");

    let mut ended = world.node(0).store.entry(&sessions[0]).unwrap();
    ended.key.0[5] ^= 1;
    ended.body = None;
    ended.destroyed = Some(DestroyReason::Logout);
    let key = ended.key;
    let message = PeerMessage::Entries {
        rpc: 1,
        entries: vec![ended],
        covered: 0,
    };
    world.input(1, Input::Message(world.node(0).member.clone(), message));
    run_load(&mut world, 20);
    assert!((0..9).all(|i| world.node(i).store.is_destroyed(&key)));
}
