//! Tests streams, gaps and repair (rules 18 and 19).

use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{Command, Durability, Input, Now, Output, Reply};
use castor_proto::delta::{DestroyReason, ServiceKey};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_proto::time::TicketTime;
use castor_sim::world::{LOSSY_NETWORK, MS, NetworkProfile, RELIABLE_NETWORK, World};

#[test]
fn lossy_network_loses_no_session() {
    for seed in 0..20 {
        let mut world = World::new(3, seed);
        world.network = LOSSY_NETWORK;
        let sessions: Vec<_> = (0..30).map(|i| world.log_in(i % 3)).collect();
        for session in sessions.iter().step_by(3) {
            world.log_out(1, *session);
        }
        world.run_until("all nodes converge", World::converged);
        for session in sessions {
            assert!(world.node(2).store.find(&session).is_some(), "seed {seed}");
        }
    }
}

#[test]
fn lag_grows_only_while_a_peer_is_silent() {
    let mut world = World::new(3, 1);
    world.log_in(0);
    let lag = |w: &World, index: usize| {
        let status = w.node(0).engine.status();
        status
            .peers
            .iter()
            .find(|peer| peer.node == World::name(index))
            .unwrap()
            .lag
    };
    assert_eq!((lag(&world, 1), lag(&world, 2)), (0, 0));
    world.cut(0, 2);
    world.cut(1, 2);
    world.log_in(0);
    for _ in 0..5 {
        let before = lag(&world, 2);
        world.run_for(1_000 * MS);
        world.log_in(0);
        let increase = lag(&world, 2) - before;
        assert!((990 * MS..1_100 * MS).contains(&increase), "{increase}");
    }
    assert_eq!(lag(&world, 1), 0);
    world.heal();
    world.run_until("the peer catches up", |w| lag(w, 2) == 0);
}

#[test]
fn deltas_dropped_from_the_ring_are_repaired() {
    let mut world = World::with_config(3, 1, |config| {
        config.max_log_deltas = 8;
        config.max_batch_deltas = 4;
    });
    world.cut(0, 2);
    world.cut(1, 2);
    world.run_for(3_000 * MS);
    for _ in 0..50 {
        world.log_in(0);
    }
    world.heal();
    world.run_until("all nodes converge", World::converged);
    assert!(world.node(2).stats.repaired.load(Relaxed) > 0);
}

/// Returns a peer's lag as the origin reports it, and whether the peer has acknowledged everything.
fn stream_status(world: &World, origin: usize, peer: usize) -> (u64, bool) {
    let status = world.node(origin).engine.status();
    let mut peers = status.peers.iter();
    let reported = peers.find(|p| p.node == World::name(peer)).unwrap();
    (reported.lag, reported.acked == status.head)
}

/// A subscription after a gap does not acknowledge the changes in the gap.
#[test]
fn lag_includes_dropped_deltas_until_they_are_repaired() {
    let mut skipped = 0;
    for seed in 0..10 {
        let mut world = World::with_config(2, seed, |config| {
            config.max_log_deltas = 8;
            config.batch_bytes = 500;
        });
        world.cut(0, 1);
        world.run_for(3_000 * MS);
        let started = world.now;
        let sessions: Vec<_> = (0..50).map(|_| world.log_in(0)).collect();
        world.run_for(5_000 * MS);
        world.heal();
        let lacks = |w: &World| {
            let store = &w.node(1).store;
            sessions.iter().any(|key| store.find(key).is_none())
        };
        while lacks(&world) {
            let (lag, caught_up) = stream_status(&world, 0, 1);
            skipped += u32::from(caught_up);
            assert!(
                lag >= world.now - started - 300 * MS,
                "seed {seed}: the lag is {lag} µs, but the oldest missing delta is {} µs old",
                world.now - started
            );
            assert!(world.step(), "seed {seed}");
        }
        world.run_until_within(5_000 * MS, "the gap is closed", |w| {
            stream_status(w, 0, 1) == (0, true)
        });
    }
    assert!(skipped > 0, "no subscription skipped a delta");
}

/// Under clock skew, the comparison that closes a gap must also cover tickets that expire soon.
#[test]
fn gap_repair_is_complete_under_clock_skew() {
    for (seed, skew_ms) in [10_000, -10_000, 400_000, -400_000].into_iter().enumerate() {
        let mut world = World::empty(2, seed as u64, |config| config.max_log_deltas = 8);
        world.skew_ms[1] = skew_ms;
        (0..2).for_each(|i| world.start(i));
        world.run_until("both are ready", |w| (0..2).all(|i| w.is_ready(i)));
        world.run_for(1_000 * MS);
        // Only the streams are lost, so each node still knows how much the other's clock differs.
        world.stream_network = Some(NetworkProfile {
            loss: 1_000,
            ..RELIABLE_NETWORK
        });
        // Some sessions expire in the current five-minute bucket and some later. None has expired
        // by the peer's clock.
        let lifetimes = [skew_ms.max(0) as u64 + 120_000, 1_200_000];
        let command_ids: Vec<_> = (0..50)
            .map(|i| world.command(0, World::new_session("ada", lifetimes[i % 2], 7_200_000)))
            .collect();
        let sessions: Vec<_> = command_ids
            .into_iter()
            .map(|command_id| match world.wait_for_reply(command_id) {
                Reply::Created(Ok(created)) => created.body.key(),
                other => panic!("not created: {other:?}"),
            })
            .collect();
        world.stream_network = None;
        world.run_until_within(30_000 * MS, "the gap is closed", |w| {
            stream_status(w, 0, 1) == (0, true)
        });
        let lacks = |key: &&TicketKey| world.node(1).store.find(key).is_none();
        let lacking = sessions.iter().filter(lacks).count();
        assert_eq!(
            lacking, 0,
            "sessions are missing despite zero lag, with a skew of {skew_ms} ms"
        );
    }
}

/// A new node does not lag behind the old changes of a stream, because it gets them from others as well.
#[test]
fn bootstrapped_node_does_not_lag() {
    for seed in 0..10 {
        let mut world = World::with_config(3, seed, |config| config.max_log_deltas = 8);
        for i in 0..50 {
            world.log_in(i % 2);
        }
        world.run_for(60_000 * MS);
        world.crash(2);
        world.run_for(5_000 * MS);
        world.start(2);
        let is_known = |w: &World| {
            let status = w.node(0).engine.status();
            let new = Some(&w.node(2).member);
            status.peers.iter().any(|p| p.member.as_ref() == new)
        };
        world.run_until("node 0 knows the new incarnation", is_known);
        for _ in 0..5_000 {
            let (lag, _) = stream_status(&world, 0, 2);
            assert!(lag < 1_000 * MS, "seed {seed}: {lag}");
            assert!(world.step());
        }
        assert!(world.is_ready(2));
    }
}

#[test]
fn survivors_share_a_partially_replicated_session() {
    let mut world = World::new(3, 1);
    world.cut(0, 2);
    let session = world.log_in(0);
    assert!(world.node(2).store.find(&session).is_none());
    world.crash(0);
    world.run_until("node 2 has the session", |w| {
        w.node(2).store.find(&session).is_some()
    });
}

#[test]
fn node_with_rolled_back_memory_is_fenced() {
    use castor_engine::{EngineEvent, Input};
    use castor_proto::message::PeerMessage;

    let mut world = World::new(2, 1);
    world.log_in(0);
    let peer = world.node(1).member.clone();
    // The peer claims to have deltas that this incarnation never produced.
    let subscribe = PeerMessage::Subscribe {
        nonce: 1,
        have: 1_000,
    };
    world.input(0, Input::Message(peer, subscribe));
    assert!(
        world
            .node(0)
            .events
            .iter()
            .any(|event| matches!(event, EngineEvent::Fenced))
    );
    assert!(!world.node(0).engine.is_ready());
}

#[test]
fn stream_resumes_after_a_one_sided_link_failure() {
    let mut world = World::new(3, 1);
    world.log_in(0);
    world.flap_link(0, 2, 50 * MS);
    world.run_for(100 * MS);
    let started = world.now;
    let session = world.log_in(0);
    assert!(
        world.now - started < 10 * MS,
        "the stream to node 2 is stalled"
    );
    assert!(world.node(2).store.find(&session).is_some());
    assert_eq!(world.node(0).stats.create_partial.load(Relaxed), 0);
}

/// A gap notice may be overtaken by later messages. It is then merely stale, and does not indicate
/// a memory rollback.
#[test]
fn late_gap_notice_does_not_cause_fencing() {
    use castor_engine::{EngineEvent, Input};
    use castor_proto::message::PeerMessage;

    let mut world = World::new(2, 1);
    (0..5).for_each(|_| {
        world.log_in(1);
    });
    let peer = world.node(1).member.clone();
    let late = PeerMessage::StreamStart {
        nonce: 0,
        next: 2,
        head: 3,
    };
    world.input(0, Input::Message(peer, late));
    world.run_for(1_000 * MS);
    let fenced = |event: &EngineEvent| matches!(event, EngineEvent::Fenced);
    assert!(!world.node(1).events.iter().any(fenced));
    assert!(world.is_ready(1));
}

/// A peer that subscribes after a gap still gets the changes that a request waits for. Otherwise no
/// acknowledgement would ever cover them.
#[test]
fn awaited_deltas_reach_a_peer_that_subscribes_after_a_gap() {
    for seed in 0..10 {
        let mut world = World::with_config(2, seed, |config| config.max_log_deltas = 64);
        world.cut(0, 1);
        world.run_for(3_000 * MS);
        (0..100).for_each(|_| {
            world.log_in(0);
        });
        world.heal();
        // The links come up one after the other. Node 0 waits before node 1 has subscribed.
        let command_ids: Vec<_> = (0..60)
            .map(|_| {
                world.run_for(5 * MS);
                world.command(0, World::new_session("ada", 28_800_000, 7_200_000))
            })
            .collect();
        for command_id in command_ids {
            world.wait_for_reply(command_id);
        }
        let partial = world.node(0).stats.create_partial.load(Relaxed);
        assert_eq!(partial, 0, "seed {seed}");
    }
}

/// A duplicated subscription can move the stream past deltas that the peer lacks, and the peer
/// ignores the reply because it is no longer waiting for it.
#[test]
fn unannounced_gap_triggers_a_new_subscription() {
    use castor_engine::Input;
    use castor_proto::message::{PeerMessage, Phase};

    let mut world = World::new(2, 1);
    let session = world.log_in(0);
    world.run_for(1_000 * MS);
    let peer = world.node(1).member.clone();
    let ping = PeerMessage::Ping {
        sent: world.mono(1),
        phase: Phase::Bootstrapping,
    };
    world.input(0, Input::Message(peer.clone(), ping));
    // A last-use update, which no request waits for, is sent and lost.
    let original_network = world.network;
    world.network.loss = 1_000;
    world.command(0, World::new_ticket(session, "https://app.example.org/"));
    let duplicate = PeerMessage::Subscribe { nonce: 77, have: 0 };
    world.input(0, Input::Message(peer, duplicate));
    world.network = original_network;
    world.run_for(3_000 * MS);
    let late = world.log_in(0);
    assert!(world.node(1).store.find(&late).is_some());
    assert_eq!(world.node(0).stats.create_partial.load(Relaxed), 0);
    assert_eq!(stream_status(&world, 0, 1), (0, true));
}

#[test]
fn reordered_heartbeat_is_ignored() {
    use castor_engine::Input;
    use castor_proto::message::{PeerMessage, Phase};

    let mut world = World::new(2, 1);
    let peer = world.node(1).member.clone();
    let now = world.mono(1);
    let phase = |w: &World| {
        let peers = w.node(0).engine.status().peers;
        let status = peers.into_iter().find(|p| p.node == World::name(1));
        status.unwrap().phase
    };
    let heartbeats = [
        (now, Phase::Draining, Phase::Draining),
        (now - 1, Phase::Ready, Phase::Draining),
        (now - 200 * MS, Phase::Bootstrapping, Phase::Draining),
        (now + 1, Phase::Ready, Phase::Ready),
    ];
    for (sent, reported, expected) in heartbeats {
        let ping = PeerMessage::Ping {
            sent,
            phase: reported,
        };
        world.input(0, Input::Message(peer.clone(), ping));
        assert_eq!(phase(&world), Some(expected));
    }
    // A pong does not say when it was sent, so its phase is ignored.
    let late = PeerMessage::Pong {
        sent: now,
        wall: world.true_time().to_ticket_time(0),
        phase: Phase::Empty,
    };
    world.input(0, Input::Message(peer, late));
    assert_eq!(phase(&world), Some(Phase::Ready));
}

#[test]
fn inputs_between_polls_share_one_batch() {
    let mut world = World::new(3, 1);
    let now = world.clock(0);
    let engine = &mut world.nodes[0].as_mut().unwrap().engine;
    for number in 0..5 {
        let command = World::new_session("user", 60_000, 0);
        engine.handle(now, Input::Command(number, command));
        assert!(
            engine.poll_without_flush().is_none(),
            "no output before the flush"
        );
    }
    let mut batches = Vec::new();
    while let Some(output) = engine.poll() {
        if let Output::Send(_, PeerMessage::Deltas { entries, .. }) = output {
            batches.push(entries.len());
        }
    }
    assert_eq!(batches, [5, 5], "one batch for each peer");
}

/// Gives node 0 an input some milliseconds after `start`. Returns the number of changes in each batch that is
/// then sent. The peers acknowledge all of them at once.
fn batches_at(world: &mut World, start: Now, ms: u64, input: Input) -> Vec<usize> {
    let now = Now {
        mono: start.mono + ms * MS,
        wall: start.wall + ms,
    };
    let engine = &mut world.nodes[0].as_mut().unwrap().engine;
    engine.handle(now, input);
    let (mut batches, mut acks) = (Vec::new(), Vec::new());
    while let Some(output) = engine.poll() {
        if let Output::Send(to, PeerMessage::Deltas { entries, head, .. }) = output {
            batches.push(entries.len());
            let ack = PeerMessage::DeltasAck {
                applied: head,
                services: Vec::new(),
            };
            acks.push(Input::Message(to, ack));
        }
    }
    for ack in acks {
        engine.handle(now, ack);
    }
    batches
}

/// A change that no request waits for.
fn background_write(key: TicketKey, number: u64) -> Input {
    let services = vec![(ServiceKey(number), TicketTime::from_millis(1))];
    Input::Command(number, Command::LogoutsSent { key, services })
}

#[test]
fn background_writes_are_batched() {
    let mut world = World::new(3, 1);
    let session = world.log_in(0);
    world.run_for(1_000 * MS);
    let start = world.clock(0);
    let first = batches_at(&mut world, start, 0, background_write(session, 1));
    assert_eq!(
        first,
        [1, 1],
        "the first delta after a pause is sent immediately"
    );
    for (ms, number) in [(1, 2), (2, 3)] {
        let next = batches_at(&mut world, start, ms, background_write(session, number));
        assert!(next.is_empty(), "after {ms} ms");
    }
    let awaited = Input::Command(4, World::new_session("user", 60_000, 0));
    let flushed = batches_at(&mut world, start, 3, awaited);
    assert_eq!(flushed, [3, 3], "a login flushes the batch");
    assert!(batches_at(&mut world, start, 4, background_write(session, 5)).is_empty());
    let wake = world.node(0).engine.next_wake().unwrap();
    assert!(wake <= start.mono + 13 * MS, "{}", wake - start.mono);
    assert!(batches_at(&mut world, start, 12, Input::Tick).is_empty());
    assert_eq!(batches_at(&mut world, start, 13, Input::Tick), [1, 1]);
}

/// The event loop uses this count to decide whether to delay tickets for batching.
#[test]
fn ticket_batching_yields_to_logins_logouts_and_drain() {
    let mut world = World::new(3, 1);
    let session = world.log_in(0);
    world.run_for(1_000 * MS);
    let now = world.clock(0);
    let logout = Command::Destroy {
        key: session,
        kind: TicketKind::Tgt,
        hard_expiry: now.wall.to_ticket_time(0) + 28_800_000,
        reason: DestroyReason::Logout,
        durability: Durability::Journaled,
    };
    let in_flight = |world: &World| world.node(0).engine.tickets_in_flight();
    assert_eq!(in_flight(&world), 0);
    for number in 1..=5 {
        let ticket = World::new_ticket(session, "https://a.org/");
        let engine = &mut world.nodes[0].as_mut().unwrap().engine;
        engine.handle(now, Input::Command(number, ticket));
        assert_eq!(in_flight(&world), number as usize);
    }
    // Nothing is acknowledged before the outputs are read.
    let urgent = [World::new_session("user", 60_000, 0), logout];
    for (number, command) in (6..).zip(urgent) {
        let engine = &mut world.nodes[0].as_mut().unwrap().engine;
        engine.handle(now, Input::Command(number, command));
        assert_eq!(
            in_flight(&world),
            0,
            "a pending login or logout disables batching"
        );
        let batches = batches_at(&mut world, now, 0, Input::Tick);
        assert_eq!(batches.len(), 2);
        assert_eq!(
            in_flight(&world),
            5,
            "batching resumes after the acknowledgement"
        );
    }
    batches_at(&mut world, now, 0, Input::Command(8, Command::Drain));
    assert_eq!(in_flight(&world), 0, "draining disables batching");
}

#[test]
fn draining_node_does_not_delay_deltas() {
    let mut world = World::new(3, 1);
    let session = world.log_in(0);
    world.run_for(1_000 * MS);
    let start = world.clock(0);
    let ticket = |number| Input::Command(number, World::new_ticket(session, "https://a.org/"));
    assert!(batches_at(&mut world, start, 0, ticket(1)).is_empty());
    batches_at(&mut world, start, 1, Input::Command(2, Command::Drain));
    assert_eq!(batches_at(&mut world, start, 2, ticket(3)), [1, 1]);
    assert_eq!(
        batches_at(&mut world, start, 3, background_write(session, 4)),
        [1, 1]
    );
}

/// No request waits for the backlog after a partition. It must still be sent as fast as the peer
/// acknowledges it, even if a few deltas fill a batch.
#[test]
fn backlog_of_large_deltas_advances_with_each_ack() {
    const PACE: u64 = 10 * MS;
    let mut world = World::with_config(2, 1, |config| config.batch_bytes = 16 << 10);
    world.cut(0, 1);
    world.run_for(8_000 * MS);
    let url = format!("https://app.example.org/{}", "x".repeat(1_000));
    for number in 0..300 {
        let session = world.log_in(0);
        let ticket = World::new_ticket(session, &format!("{url}{number}"));
        let command_id = world.command(0, ticket);
        world.wait_for_reply(command_id);
    }
    world.run_for(3_000 * MS);
    let acked = |w: &World| w.node(0).engine.status().peers[0].acked;
    let mut last = acked(&world);
    world.heal();
    let mut times = Vec::new();
    while stream_status(&world, 0, 1) != (0, true) {
        assert!(world.step());
        if acked(&world) > last {
            last = acked(&world);
            times.push(world.now);
        }
    }
    let gaps = times.array_windows().map(|[a, b]| b - a);
    let intervals: Vec<u64> = gaps.collect();
    assert!(intervals.len() > 20, "{intervals:?}");
    let (last_interval, full_batches) = intervals.split_last().unwrap();
    assert!(
        full_batches.iter().all(|interval| *interval < PACE / 2),
        "{intervals:?}"
    );
    assert!(
        *last_interval >= PACE / 2,
        "the last, partial batch is paced: {intervals:?}"
    );
}
