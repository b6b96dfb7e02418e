//! Tests that protocol violations are refused and counted, and that a repeat offender is fenced.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use castor_engine::{EngineEvent, Input, ProtocolViolation};
use castor_proto::delta::Entry;
use castor_proto::ids::{Ballot, ClaimId, Incarnation, Member};
use castor_proto::message::{PeerMessage, VoteRequest};
use castor_proto::ticket::{TicketBody, TicketKey, TicketKind};
use castor_proto::time::TicketTime;

use castor_sim::world::{MS, World, is_valid};

const SECOND: u64 = 1_000 * MS;

/// A peer is fenced after this many violations. Must match the engine's limit.
const MAX_VIOLATIONS: usize = 8;

/// The violations of node 0 that node 1 has refused so far.
fn recorded_violations(world: &World) -> Vec<ProtocolViolation> {
    let events = world.node(1).events.iter();
    let violation = |event: &EngineEvent| match event {
        EngineEvent::Refused { violation, .. } => Some(*violation),
        _ => None,
    };
    events.filter_map(violation).collect()
}

/// Whether the node has accepted that it must exit.
fn is_fenced(world: &World, node: usize) -> bool {
    let is_fence = |event: &EngineEvent| matches!(event, EngineEvent::Fenced);
    world.node(node).events.iter().any(is_fence)
}

fn send_from_node_0(world: &mut World, message: PeerMessage) {
    let offender = world.node(0).member.clone();
    world.input(1, Input::Message(offender, message));
}

/// Sends invalid messages from node 0 to node 1 until node 0 is fenced, then checks that the others
/// continue.
fn assert_repeat_offender_is_fenced(
    world: &mut World,
    violation: ProtocolViolation,
    mut message: impl FnMut(&World, u64) -> PeerMessage,
) {
    let fenced = |w: &World| w.node(1).stats.peers_fenced.load(Relaxed);
    for number in 1..MAX_VIOLATIONS {
        let message = message(world, number as u64);
        send_from_node_0(world, message);
        assert_eq!(recorded_violations(world), vec![violation; number]);
    }
    assert_eq!(
        fenced(world),
        0,
        "{violation:?} must be rejected without fencing"
    );
    let last = message(world, MAX_VIOLATIONS as u64);
    send_from_node_0(world, last);
    assert_eq!(fenced(world), 1, "{violation:?}");
    let is_reported = |event: &EngineEvent| matches!(event, EngineEvent::FencedPeer { violation: cause, .. } if *cause == violation);
    assert!(world.node(1).events.iter().any(is_reported));
    world.run_for(SECOND);
    assert!(
        !is_fenced(world, 0),
        "one peer's report must not fence a node"
    );
    let session = world.log_in(1);
    let ticket = world.issue(1, session);
    assert_eq!(ticket.view.len(), 1, "the faulty node is in no view");
    assert!(is_valid(&world.claim(2, &ticket.id, 1)));
}

fn deltas(world: &World, number: u64, head: u64, hard_expiry: TicketTime) -> PeerMessage {
    let applied = world.node(1).engine.status();
    let applied = applied
        .peers
        .iter()
        .find(|p| p.node == World::name(0))
        .unwrap()
        .applied;
    let mut entry = Entry::bottom(TicketKey([number as u8; 16]), TicketKind::Tgt, hard_expiry);
    entry.last_used = TicketTime::from_millis(1);
    PeerMessage::Deltas {
        first: applied + 1,
        head: applied + head,
        entries: vec![entry].into(),
    }
}

#[test]
fn long_expired_delta_is_a_violation() {
    let mut world = World::new(3, 1);
    let entries_before = world.node(1).store.len();
    assert_repeat_offender_is_fenced(&mut world, ProtocolViolation::Expired, |world, number| {
        deltas(world, number, 1, TicketTime::from_millis(1_799_000_000_000))
    });
    assert_eq!(
        world.node(1).stats.refused_entries.load(Relaxed),
        MAX_VIOLATIONS as u64
    );
    assert_eq!(
        world.node(1).store.len(),
        entries_before + 1,
        "only the later login added an entry"
    );
}

#[test]
fn expired_deltas_after_a_partition_are_not_violations() {
    let mut world = World::new(3, 1);
    world.cut(0, 1);
    world.cut(2, 1);
    world.run_for(3 * SECOND);
    for _ in 0..20 {
        world.command(0, World::new_session("ada", 10_000, 0));
    }
    world.run_for(120 * SECOND);
    world.heal();
    world.run_for(10 * SECOND);
    assert!(world.node(1).stats.refused_entries.load(Relaxed) >= 20);
    assert_eq!(recorded_violations(&world), []);
}

#[test]
fn delta_beyond_the_stream_head_is_a_violation() {
    let mut world = World::new(3, 1);
    assert_repeat_offender_is_fenced(
        &mut world,
        ProtocolViolation::BeyondHead,
        |world, number| deltas(world, number, 0, TicketTime::from_millis(1_800_100_000_000)),
    );
}

#[test]
fn view_without_the_receiver_is_a_violation() {
    let mut world = World::new(4, 1);
    let session = world.log_in(0);
    let foreign: Vec<Arc<TicketBody>> = (0..2 * MAX_VIOLATIONS)
        .map(|_| world.issue(2, session))
        .collect();
    assert!(!foreign[0].view.contains(&world.node(1).member));

    world.crash(3);
    world.run_for(2 * SECOND);
    assert_repeat_offender_is_fenced(&mut world, ProtocolViolation::View, |_, number| {
        let ticket = &foreign[number as usize];
        let (rpc, body) = (number, Arc::from(ticket.encode()));
        if number % 2 == 0 {
            return PeerMessage::Store { rpc, body };
        }
        let ballot = Ballot { round: 1, nonce: 1 };
        PeerMessage::Ask {
            rpc,
            key: ticket.key(),
            body: Some(body),
            ask: VoteRequest::Accept(ballot, ClaimId([9; 16])),
        }
    });
}

#[test]
fn view_with_an_earlier_incarnation_is_not_a_violation() {
    let mut world = World::new(3, 1);
    let session = world.log_in(0);
    let ticket = world.issue(0, session);
    world.crash(1);
    world.run_for(2 * SECOND);
    world.start(1);
    world.run_until("the restarted node is ready", |w| w.is_ready(1));
    for rpc in 0..20 {
        let body = Arc::from(ticket.encode());
        send_from_node_0(&mut world, PeerMessage::Store { rpc, body });
    }
    assert_eq!(recorded_violations(&world), []);
}

#[test]
fn stream_going_backwards_is_fenced_immediately() {
    let mut world = World::new(3, 1);
    world.recording = true;
    (0..5).for_each(|_| {
        world.log_in(0);
    });
    world.run_for(SECOND);
    // After the link is restored, the reply to the new subscription reports fewer deltas than were
    // already sent.
    let offender = world.node(0).member.clone();
    world.cut(0, 1);
    world.run_for(3 * SECOND);
    world.input(1, Input::LinkUp(offender.clone()));
    let nonce = world.subscriptions.last().copied().unwrap();
    let stream = PeerMessage::StreamStart {
        nonce,
        next: 2,
        head: 1,
    };
    send_from_node_0(&mut world, stream);
    assert_eq!(recorded_violations(&world), [ProtocolViolation::Backwards]);
    assert_eq!(world.node(1).stats.peers_fenced.load(Relaxed), 1);
}

/// A process is restored from a memory snapshot with the same incarnation, and the only other node
/// detects this (rule 1).
#[test]
fn rolled_back_incarnation_is_fenced_by_a_peer() {
    for seed in 0..10 {
        let mut world = World::new(3, seed);
        (0..5).for_each(|_| {
            world.log_in(0);
        });
        world.run_for(SECOND);
        let incarnation = world.node(0).member.incarnation;
        world.crash(2);
        world.run_for(4 * SECOND);
        world.crash(0);
        world.start_as(0, incarnation);
        world.run_until("node 0 is fenced", |w| {
            w.node(1).stats.peers_fenced.load(Relaxed) == 1
        });
    }
}

#[test]
fn messages_from_an_earlier_incarnation_are_refused() {
    let mut world = World::new(3, 1);
    let mut stale = world.node(0).member.clone();
    stale = Member {
        incarnation: Incarnation([1; 16]),
        ..stale
    };
    let before = world.node(1).store.len();
    for rpc in 0..20 {
        let mut entry = Entry::bottom(
            TicketKey([7; 16]),
            TicketKind::Tgt,
            TicketTime::from_millis(1_800_100_000_000),
        );
        entry.last_used = TicketTime::from_millis(1);
        let message = PeerMessage::Found {
            rpc,
            entry: Some(entry),
        };
        world.input(1, Input::Message(stale.clone(), message));
    }
    assert_eq!(recorded_violations(&world), [ProtocolViolation::Stale; 20]);
    assert_eq!(world.node(1).store.len(), before);
    let session = world.log_in(1);
    assert_eq!(
        world.issue(1, session).view.len(),
        3,
        "other nodes are unaffected"
    );
}

#[test]
fn infrequent_violations_do_not_cause_fencing() {
    let mut world = World::new(3, 1);
    for number in 1..=20 {
        let message = deltas(
            &world,
            number,
            0,
            TicketTime::from_millis(1_800_100_000_000),
        );
        send_from_node_0(&mut world, message);
        world.run_for(20 * SECOND);
    }
    assert_eq!(recorded_violations(&world).len(), 20);
    assert_eq!(world.node(1).stats.peers_fenced.load(Relaxed), 0);
}

#[test]
fn node_fenced_by_all_peers_exits() {
    let mut world = World::new(3, 1);
    let offender = world.node(0).member.clone();
    for number in 0..MAX_VIOLATIONS {
        for to in [1, 2] {
            let message = deltas(
                &world,
                number as u64,
                0,
                TicketTime::from_millis(1_800_100_000_000),
            );
            world.input(to, Input::Message(offender.clone(), message));
        }
    }
    world.run_for(SECOND);
    assert!(is_fenced(&world, 0));
    assert!(!world.node(0).engine.is_ready());
}

/// Messages that imply a rollback of the receiver's memory: an acknowledgement and a subscription
/// beyond its head, and an order to exit.
fn accusations() -> [PeerMessage; 3] {
    [
        PeerMessage::DeltasAck {
            applied: 1_000,
            services: Vec::new(),
        },
        PeerMessage::Subscribe {
            nonce: 9,
            have: 1_000,
        },
        PeerMessage::Fenced,
    ]
}

#[test]
fn one_faulty_node_cannot_fence_others() {
    for message in accusations() {
        let mut world = World::new(3, 1);
        let offender = world.node(0).member.clone();
        for _ in 0..MAX_VIOLATIONS {
            for to in [1, 2] {
                world.input(to, Input::Message(offender.clone(), message.clone()));
            }
        }
        for honest in [1, 2] {
            assert!(!is_fenced(&world, honest), "{message:?}");
            assert_eq!(world.node(honest).stats.peers_fenced.load(Relaxed), 1);
        }
        let violations = recorded_violations(&world);
        let mut reasons: Vec<_> = violations
            .iter()
            .map(|violation| violation.reason())
            .collect();
        reasons.dedup();
        assert!(matches!(reasons[..], ["ahead" | "accuses"]), "{reasons:?}");
        world.run_for(SECOND);
        assert!(is_fenced(&world, 0), "both peers have fenced node 0");
        let session = world.log_in(1);
        let ticket = world.issue(1, session);
        assert!(is_valid(&world.claim(2, &ticket.id, 1)), "{message:?}");
    }
}

#[test]
fn one_faulty_node_cannot_fence_the_only_other_survivor() {
    for message in accusations() {
        let mut world = World::new(3, 1);
        world.crash(2);
        world.run_for(5 * SECOND);
        (0..MAX_VIOLATIONS).for_each(|_| send_from_node_0(&mut world, message.clone()));
        assert!(!is_fenced(&world, 1), "{message:?}");
        let session = world.log_in(1);
        let ticket = world.issue(1, session);
        assert!(is_valid(&world.claim(1, &ticket.id, 1)));
    }
}

#[test]
fn node_exits_when_a_majority_acks_beyond_its_head() {
    for size in [3, 5] {
        let mut world = World::new(size, 1);
        let others: Vec<Member> = (1..size).map(|i| world.node(i).member.clone()).collect();
        let majority = (size - 1) / 2 + 1;
        for (accusers, other) in others.iter().take(majority).enumerate() {
            assert!(!is_fenced(&world, 0), "{accusers} of {size}");
            let [ack, ..] = accusations();
            world.input(0, Input::Message(other.clone(), ack));
        }
        assert!(is_fenced(&world, 0), "{majority} of {size}");
    }
}

#[test]
fn accusations_a_minute_apart_do_not_add_up() {
    let mut world = World::new(3, 1);
    for round in 0..4 {
        let other = world.node(1 + round % 2).member.clone();
        world.input(0, Input::Message(other, PeerMessage::Fenced));
        world.run_for(90 * SECOND);
    }
    assert!(!is_fenced(&world, 0));
    assert!(world.is_ready(0));
}
