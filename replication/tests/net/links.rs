//! Tests working links: all lanes, order, limits, renewed keys and certificates.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use castor_proto::ids::Member;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::seal::KeyRing;
use castor_proto::time::WallMs;
use castor_proto::version::VersionRange;
use castor_replication::driver::network::SendError;
use castor_replication::driver::{NetEvent, Transport as _};

use crate::fixture::{NetFixture, TIMEOUT, bulk_message, fast_message, key, stream_message};

#[test]
fn three_nodes_mesh_through_one_seed_on_all_lanes() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(3);
    let members: Vec<_> = nodes.iter().map(|node| node.me.clone()).collect();
    for (from, sender) in nodes.iter().enumerate() {
        for (to, member) in members.iter().enumerate().filter(|(to, _)| *to != from) {
            let number = (from * 10 + to) as u64;
            for message in [
                fast_message(number),
                stream_message(number),
                bulk_message(number),
            ] {
                sender.network.post(member, &message).unwrap();
            }
        }
    }
    for (to, node) in nodes.iter_mut().enumerate() {
        // Messages of different lanes and peers overtake each other; what matters is that each
        // arrives once.
        let mut received: BTreeMap<Member, Vec<PeerMessage>> = BTreeMap::new();
        while received.values().map(Vec::len).sum::<usize>() < 6 {
            let (from, messages) = node.expect("messages", TIMEOUT, |event| match event {
                NetEvent::Messages(from, messages) => Some((from, messages)),
                _ => None,
            });
            received.entry(from).or_default().extend(messages);
        }
        for (from, member) in members.iter().enumerate().filter(|(from, _)| *from != to) {
            let number = (from * 10 + to) as u64;
            for message in [
                fast_message(number),
                stream_message(number),
                bulk_message(number),
            ] {
                assert!(
                    received[member].contains(&message),
                    "{message:?} of {from} at {to}"
                );
            }
            node.wait_alive(member, true, TIMEOUT);
        }
        assert_eq!(node.network.links().len(), 2);
        assert_eq!(node.metrics.rejected_count("replay"), 0);
    }
}

#[test]
fn stream_lane_keeps_order_under_load() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let to = nodes[1].me.clone();
    let from = nodes[0].me.clone();
    for number in 0..10_000 {
        nodes[0].network.post(&to, &stream_message(number)).unwrap();
    }
    let received = nodes[1].receive(&from, 10_000);
    let expected: Vec<PeerMessage> = (0..10_000).map(stream_message).collect();
    assert!(
        received == expected,
        "messages were lost, duplicated or reordered"
    );
}

#[test]
fn slow_receiver_causes_backpressure_without_loss() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let to = nodes[1].me.clone();
    let from = nodes[0].me.clone();
    // The second node takes no events now; each message has the largest ticket body.
    let body: Arc<[u8]> = vec![7; 64 << 10].into();
    let message = |number| PeerMessage::Store {
        rpc: number,
        body: Arc::clone(&body),
    };
    let deadline = Instant::now() + TIMEOUT;
    let (mut sent, mut full) = (0, 0);
    while full < 1_000 {
        assert!(
            Instant::now() < deadline,
            "{sent} messages of 64 KiB were queued without backpressure"
        );
        match nodes[0].network.post(&to, &message(sent)) {
            Ok(()) => {
                sent += 1;
                full = 0;
            }
            Err(SendError::Full) => {
                full += 1;
                std::thread::yield_now();
            }
            Err(error) => panic!("{error}"),
        }
    }
    // The lane's queue (8 MiB), QUIC's windows and the event queue are all bounded.
    assert!(sent < 256 * 8 * 2, "{sent} messages of 64 KiB in flight");
    let received = nodes[1].receive(&from, sent as usize);
    let mut numbers: Vec<u64> = received
        .iter()
        .map(|message| match message {
            PeerMessage::Store { rpc, .. } => *rpc,
            other => panic!("{other:?}"),
        })
        .collect();
    // Streams of the fast lane overtake each other.
    numbers.sort_unstable();
    assert_eq!(numbers, (0..sent).collect::<Vec<u64>>());
}

#[test]
fn oversized_message_is_rejected_and_link_survives() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let (to, from) = (nodes[1].me.clone(), nodes[0].me.clone());
    let message = |bytes: usize| PeerMessage::Store {
        rpc: 1,
        body: vec![7; bytes].into(),
    };
    let posted = nodes[0]
        .network
        .post(&to, &message(castor_proto::limits::MAX_DECODE_BYTES));
    assert_eq!(posted, Err(SendError::TooLarge));
    let lane = match message(0).lane() {
        castor_proto::message::Lane::Fast => "fast",
        castor_proto::message::Lane::Stream => "stream",
        castor_proto::message::Lane::Bulk => "bulk",
    };
    assert_eq!(nodes[0].metrics.oversize("n2", lane).get(), 1);
    nodes[0].network.post(&to, &message(1)).unwrap();
    assert_eq!(nodes[1].receive(&from, 1), [message(1)]);
    nodes[0].expect_none(Duration::from_millis(1), |event| {
        matches!(event, NetEvent::LinkDown(_))
    });
}

#[test]
fn key_rotation_does_not_interrupt_links() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let (to, from) = (nodes[1].me.clone(), nodes[0].me.clone());
    let ring = |previous, current, next| Arc::new(KeyRing::new(previous, current, next).unwrap());
    nodes[0].network.post(&to, &stream_message(1)).unwrap();
    assert_eq!(nodes[1].receive(&from, 1), [stream_message(1)]);
    for node in &mut nodes {
        node.network.set_ring(ring(None, key(1), Some(key(2))));
    }
    // The sender has the new keys before the receiver, as can happen in any key rotation.
    nodes[0].network.set_ring(ring(Some(key(1)), key(2), None));
    nodes[0].network.post(&to, &stream_message(2)).unwrap();
    assert_eq!(nodes[1].receive(&from, 1), [stream_message(2)]);
    nodes[1].network.set_ring(ring(Some(key(1)), key(2), None));
    nodes[1].network.post(&from, &stream_message(3)).unwrap();
    assert_eq!(nodes[0].receive(&to, 1), [stream_message(3)]);
    // A node that missed the rotation rejects the envelope and counts it as `unknown_key`.
    nodes[0].network.set_ring(ring(None, key(3), None));
    nodes[0].network.post(&to, &stream_message(4)).unwrap();
    nodes[1].expect_rejections("unknown_key", 1);
}

#[test]
fn phase_and_wire_versions_spread_by_gossip() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let first = nodes[0].me.clone();
    nodes[1].wait_alive(&first, true, TIMEOUT);
    nodes[0].network.set_phase(Phase::Ready);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let members = nodes[1].network.members();
        let info = members.iter().find(|info| info.member == first).unwrap();
        if info.phase == Some(Phase::Ready) {
            assert_eq!(info.wire, Some(VersionRange::SUPPORTED.to_string()));
            break;
        }
        assert!(Instant::now() < deadline, "{info:?}");
        std::thread::yield_now();
    }
}

#[test]
fn graceful_shutdown_is_noticed_immediately() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let leaving = nodes.remove(0);
    let member = leaving.me.clone();
    leaving
        .network
        .post(&nodes[0].me, &stream_message(1))
        .unwrap();
    let network = leaving.network.clone();
    let runtime = leaving.runtime.as_ref().unwrap();
    runtime.block_on(network.shutdown());
    // Different tasks report the two events, so they come in either order. The engine ignores
    // deltas that follow `LinkDown`, as it does at any break of a link: a write that must survive
    // has already waited for its acknowledgment.
    let (mut is_delivered, mut is_down) = (false, false);
    let description = "queued message and LinkDown event";
    nodes[0].expect(description, Duration::from_secs(1), |event| {
        match event {
            NetEvent::Messages(_, messages) => {
                is_delivered |= messages.contains(&stream_message(1))
            }
            NetEvent::LinkDown(down) => is_down |= down == member,
            _ => {}
        }
        (is_delivered && is_down).then_some(())
    });
}

#[test]
fn banned_node_is_refused_with_reason() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let (first, second) = (nodes[0].me.clone(), nodes[1].me.clone());
    nodes[0]
        .network
        .board()
        .set_banned([(second.node.clone(), WallMs::ZERO)].into_iter().collect());
    let down = |event: NetEvent, peer: &Member| match event {
        NetEvent::LinkDown(member) if member == *peer => Some(()),
        _ => None,
    };
    nodes[0].expect("LinkDown event", TIMEOUT, |event| down(event, &second));
    let reason = nodes[1].expect("fatal error", TIMEOUT, |event| match event {
        NetEvent::Fatal(reason) => Some(reason),
        _ => None,
    });
    assert!(reason.contains("banned"), "{reason}");
    assert!(nodes[0].metrics.rejected_count("banned") > 0);
    nodes[0]
        .network
        .board()
        .set_banned([].into_iter().collect());
    nodes[0].wait_linked(&second);
    nodes[1].wait_linked(&first);
}
