//! Tests that invalid peers and messages are rejected, counted under the right reason, and harmless
//! to other links.

use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use castor_proto::frame::{LAYOUT, MAGIC};
use castor_proto::hello::{HelloRefusal, HelloResponse};
use castor_proto::ids::Member;
use castor_proto::limits::MAX_RING_KEYS;
use castor_proto::message::{Lane, PeerMessage};
use castor_proto::seal::{KeyRing, NodeSigner};
use castor_proto::time::WallMs;
use castor_proto::version::VersionRange;
use castor_replication::driver::{MemberInfo, NetEvent, Transport as _};

use crate::fixture::{
    NetFixture, TIMEOUT, TestProcess, key, name, runtime, stream_message, test_incarnation,
};
use crate::raw_peer::{Overrides, RawPeer, framed};

fn expect_refusal(response: Option<HelloResponse>) -> HelloRefusal {
    match response {
        Some(HelloResponse::Refused(refusal)) => refusal,
        other => panic!("not refused: {other:?}"),
    }
}

fn header(kind: u16, length: u32) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&LAYOUT.to_le_bytes());
    bytes.extend_from_slice(&kind.to_le_bytes());
    bytes.extend_from_slice(&length.to_le_bytes());
    bytes
}

#[test]
fn node_from_other_ca_is_refused_and_counted() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    // The same cluster name, but another CA.
    let other = NetFixture::new("blue");
    let mut rogue = other.start("n3", &[nodes[0].address()]);
    rogue.expect_none(Duration::from_secs(2), |event| {
        matches!(
            event,
            NetEvent::LinkUp(_) | NetEvent::Gossip(_) | NetEvent::Messages(..)
        )
    });
    assert!(
        nodes[0].metrics.rejected_count("tls") > 0,
        "the listener counts the rejection"
    );
    assert!(
        rogue.metrics.rejected_count("tls") > 0,
        "the dialer counts the rejection"
    );
    assert_healthy(&mut nodes);
}

#[test]
fn only_old_release_without_current_key_is_refused() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(1);
    let ring = KeyRing::new(Some(key(1)), key(2), None).unwrap();
    nodes[0].network.set_ring(Arc::new(ring));
    let attempt = |max, keys: &[u32]| {
        let node =
            RawPeer::connect(&fixture.identity("n9"), &fixture.ring, nodes[0].address()).unwrap();
        let mut hello = node.build_hello();
        (hello.wire, hello.keys) = (VersionRange { min: 2, max }, keys.to_vec());
        node.send_hello(&hello)
    };
    assert_eq!(expect_refusal(attempt(2, &[1])), HelloRefusal::Banned);
    for (max, keys) in [(2, &[1, 2][..]), (3, &[1])] {
        assert!(matches!(
            attempt(max, keys),
            Some(HelloResponse::Accepted(_))
        ));
    }
}

#[test]
fn node_from_other_cluster_is_refused() {
    let blue = NetFixture::new("blue");
    let mut nodes = blue.cluster(2);
    let green = NetFixture::new("green");
    let mut rogue = green.start("n3", &[nodes[0].address()]);
    rogue.expect_none(Duration::from_secs(2), |event| {
        matches!(event, NetEvent::LinkUp(_))
    });
    assert!(nodes[0].metrics.rejected_count("tls") > 0);
    // A certificate of this cluster, but a hello that names another one.
    let raw = RawPeer::connect(&blue.identity("n3"), &blue.ring, nodes[0].address()).unwrap();
    let mut hello = raw.build_hello();
    hello.cluster = castor_proto::hello::ClusterTag::from_name("green");
    assert_eq!(
        expect_refusal(raw.send_hello(&hello)),
        HelloRefusal::OtherCluster
    );
    nodes[0].expect_rejections("cluster", 1);
    assert_healthy(&mut nodes);
}

#[test]
fn invalid_hello_is_refused_with_reason() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let address = nodes[0].address();
    let attempt = |modify: &dyn Fn(&mut castor_proto::hello::Hello)| {
        let raw = RawPeer::connect(&fixture.identity("n3"), &fixture.ring, address).unwrap();
        let mut hello = raw.build_hello();
        modify(&mut hello);
        expect_refusal(raw.send_hello(&hello))
    };
    assert_eq!(
        attempt(&|hello| hello.node = name("n4")),
        HelloRefusal::NameNotInCertificate
    );
    for (min, max) in [(1, 1), (7, 9)] {
        assert_eq!(
            attempt(&|hello| hello.wire = VersionRange { min, max }),
            HelloRefusal::NoCommonVersion(VersionRange::SUPPORTED)
        );
    }
    assert_eq!(
        attempt(&|hello| hello.keys = vec![77]),
        HelloRefusal::NoCommonKey
    );
    assert_eq!(
        attempt(&|hello| hello.advertise = "nowhere".into()),
        HelloRefusal::Malformed
    );
    assert_eq!(
        attempt(&|hello| hello.keys = vec![1; MAX_RING_KEYS + 1]),
        HelloRefusal::Malformed
    );
    for (reason, count) in [
        ("sender", 1),
        ("version", 2),
        ("unknown_key", 1),
        ("hello", 2),
    ] {
        nodes[0].expect_rejections(reason, count);
    }
    // The node's own name, used by another process.
    let duplicate = RawPeer::connect(&fixture.identity("n1"), &fixture.ring, address).unwrap();
    let refused = expect_refusal(duplicate.send_hello(&duplicate.build_hello()));
    assert_eq!(
        refused,
        HelloRefusal::NameInUse {
            address: address.to_string()
        }
    );
    assert_healthy(&mut nodes);
}

#[test]
fn junk_hello_closes_only_that_connection() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let address = nodes[0].address();
    let attempt = |bytes: &[u8]| {
        let raw = RawPeer::connect(&fixture.identity("n3"), &fixture.ring, address).unwrap();
        assert!(raw.send_raw_hello(bytes).is_none());
    };
    attempt(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    attempt(&header(1, u32::MAX));
    attempt(&header(3, 10));
    attempt(&header(1, 10));
    let mut not_a_hello = header(1, 3);
    not_a_hello.extend_from_slice(&[0xff; 3]);
    attempt(&not_a_hello);
    for (reason, count) in [
        ("frame", 2),
        ("oversize", 1),
        ("truncated", 1),
        ("hello", 1),
    ] {
        nodes[0].expect_rejections(reason, count);
    }
    assert_healthy(&mut nodes);
}

#[test]
fn junk_datagrams_are_counted_and_dropped() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut junk: Vec<Vec<u8>> = (0..100u8)
        .map(|seed| {
            (0..200u8)
                .map(|index| index.wrapping_mul(seed) & 0x3f)
                .collect()
        })
        .collect();
    // A QUIC version that Castor does not use, and a connection id that no node gave out.
    junk.push([[0xc0, 0xde, 0xad, 0xbe, 0xef].as_slice(), &[0; 1_200]].concat());
    junk.push([[0x40].as_slice(), &[0x55; 60]].concat());
    for datagram in &junk {
        socket.send_to(datagram, nodes[0].address()).unwrap();
    }
    nodes[0].expect_rejections("junk", junk.len() as u64);
    assert_healthy(&mut nodes);
}

#[test]
fn altered_replayed_and_misdirected_envelopes_are_dropped_by_reason() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let node = &mut nodes[0];
    let raw = RawPeer::join(&fixture, "m9", node.address());
    let mut lane = raw.open(Lane::Stream as u8);
    let from = Member {
        node: name("m9"),
        incarnation: test_incarnation(9),
    };
    let good = |sequence| framed(&raw.envelope("n1", sequence, Overrides::default()));

    raw.write(&mut lane, &good(5));
    assert_eq!(node.receive(&from, 1), [subscribe(5)]);

    let mut counts = std::collections::BTreeMap::new();
    for (reason, bytes) in bad_envelopes(&raw) {
        raw.write(&mut lane, &bytes);
        *counts.entry(reason).or_insert(0) += 1;
    }
    // The stream is still usable, and only the valid message is delivered.
    raw.write(&mut lane, &good(100));
    assert_eq!(node.receive(&from, 1), [subscribe(100)]);
    for (reason, count) in counts {
        node.expect_rejections(reason, count);
    }
    assert_healthy(&mut nodes);
}

/// Envelopes with one defect each, and the reason for which each is refused.
fn bad_envelopes(raw: &RawPeer) -> Vec<(&'static str, Vec<u8>)> {
    let good = |sequence| framed(&raw.envelope("n1", sequence, Overrides::default()));
    let ring = |key| Some(Arc::new(KeyRing::new(None, key, None).unwrap()));
    let mut other_secret = castor_proto::seal::ClusterKey::new(
        castor_proto::seal::KeyId(1),
        [99; 32].into(),
        WallMs::ZERO,
    );
    let wrong_secret = ring(other_secret.clone());
    other_secret = key(2);
    vec![
        ("replay", good(5)),
        ("replay", good(4)),
        (
            "receiver",
            framed(&raw.envelope("n2", 6, Overrides::default())),
        ),
        (
            "cluster",
            forge(
                raw,
                Overrides {
                    cluster: Some("green"),
                    ..Overrides::default()
                },
            ),
        ),
        (
            "sender",
            forge(
                raw,
                Overrides {
                    sender: Some("n2"),
                    ..Overrides::default()
                },
            ),
        ),
        (
            "sender",
            forge(
                raw,
                Overrides {
                    incarnation: Some(test_incarnation(8)),
                    ..Overrides::default()
                },
            ),
        ),
        (
            "replay",
            forge(
                raw,
                Overrides {
                    lane: Some(Lane::Fast),
                    ..Overrides::default()
                },
            ),
        ),
        (
            "unknown_key",
            forge(
                raw,
                Overrides {
                    ring: ring(other_secret),
                    ..Overrides::default()
                },
            ),
        ),
        (
            "aead",
            forge(
                raw,
                Overrides {
                    ring: wrong_secret,
                    ..Overrides::default()
                },
            ),
        ),
        (
            "signature",
            forge(
                raw,
                Overrides {
                    signer: Some(Arc::new(NodeSigner::from_seed(&[1; 32]).unwrap())),
                    ..Overrides::default()
                },
            ),
        ),
        ("aead", {
            let mut envelope = raw.envelope("n1", 6, Overrides::default());
            let middle = envelope.len() - 70;
            envelope[middle] ^= 1;
            framed(&envelope)
        }),
        ("version", {
            let mut envelope = raw.envelope("n1", 6, Overrides::default());
            envelope[0] = 9;
            framed(&envelope)
        }),
        (
            "truncated",
            framed(&raw.envelope("n1", 6, Overrides::default())[..80]),
        ),
        (
            "decode",
            forge(
                raw,
                Overrides {
                    payload: Some(vec![0xff; 9]),
                    ..Overrides::default()
                },
            ),
        ),
        ("signature", unsigned_deltas(raw)),
    ]
}

/// Builds unsigned deltas. Deltas need a signature even on an authenticated link.
fn unsigned_deltas(raw: &RawPeer) -> Vec<u8> {
    let deltas = PeerMessage::Deltas {
        first: 1,
        head: 1,
        entries: [].into(),
    };
    let overrides = Overrides {
        payload: Some(castor_proto::codec::encode(&vec![deltas])),
        unsigned: true,
        ..Overrides::default()
    };
    framed(&raw.envelope("n1", 7, overrides))
}

fn forge(raw: &RawPeer, overrides: Overrides) -> Vec<u8> {
    framed(&raw.envelope("n1", 6, overrides))
}

fn subscribe(sequence: u64) -> PeerMessage {
    PeerMessage::Subscribe {
        nonce: sequence,
        have: 0,
    }
}

#[test]
fn message_on_wrong_lane_is_rejected() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let raw = RawPeer::join(&fixture, "m9", nodes[0].address());
    let mut lane = raw.open(Lane::Bulk as u8);
    // Sealed for the bulk lane, but a subscription belongs on the stream lane.
    let overrides = Overrides {
        lane: Some(Lane::Bulk),
        ..Overrides::default()
    };
    raw.write(&mut lane, &forge(&raw, overrides));
    nodes[0].expect_rejections("decode", 1);
    assert_healthy(&mut nodes);
}

#[test]
fn invalid_digest_counts_are_rejected() {
    use castor_proto::limits::MAX_DIGEST_KEYS;
    use castor_proto::rounds::{DigestQuery, DigestResponse, ReplicationPosition};

    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let raw = RawPeer::join(&fixture, "m9", nodes[0].address());
    let mut lane = raw.open(Lane::Bulk as u8);
    let mut sequence = 0;
    let mut send = |message: PeerMessage| {
        sequence += 1;
        let overrides = Overrides {
            lane: Some(Lane::Bulk),
            payload: Some(castor_proto::codec::encode(&vec![message])),
            ..Overrides::default()
        };
        raw.write(&mut lane, &framed(&raw.envelope("n1", sequence, overrides)));
    };
    let round = |request| PeerMessage::RoundRequest {
        rpc: 1,
        query: request,
    };
    let states = |count| DigestResponse::States(vec![1; count]);
    send(round(DigestQuery::States(vec![
        castor_proto::ticket::TicketKey(
            [1; 16]
        );
        MAX_DIGEST_KEYS + 1
    ])));
    for digests in [
        states(MAX_DIGEST_KEYS + 1),
        DigestResponse::Shards(0, vec![0; 255]),
    ] {
        send(PeerMessage::RoundReply {
            rpc: 1,
            position: ReplicationPosition::default(),
            digests,
        });
    }
    nodes[0].expect_rejections("limit", 3);
    assert_healthy(&mut nodes);
}

#[test]
fn repeated_invalid_envelopes_are_reported_once() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let raw = RawPeer::join(&fixture, "m9", nodes[0].address());
    let mut lane = raw.open(Lane::Stream as u8);
    let foreign = || Overrides {
        sender: Some("n2"),
        ..Overrides::default()
    };
    let violation = |event: &NetEvent| matches!(event, NetEvent::Violation(_, "sender"));
    for _ in 0..7 {
        raw.write(&mut lane, &forge(&raw, foreign()));
    }
    nodes[0].expect_rejections("sender", 7);
    nodes[0].expect_none(Duration::from_millis(300), violation);
    for _ in 0..20 {
        raw.write(&mut lane, &forge(&raw, foreign()));
    }
    let member = nodes[0].expect("violation event", TIMEOUT, |event| match event {
        NetEvent::Violation(member, "sender") => Some(member),
        _ => None,
    });
    assert_eq!(
        member.node,
        name("m9"),
        "the real sender is reported, not the forged one"
    );
    nodes[0].expect_rejections("sender", 27);
    nodes[0].expect_none(Duration::from_millis(300), violation);
    assert_healthy(&mut nodes);
}

#[test]
fn stream_violations_close_only_that_link() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let wait_closed = |raw: &RawPeer| {
        let closing = async { tokio::time::timeout(TIMEOUT, raw.connection.closed()).await };
        runtime().block_on(closing).unwrap();
    };
    let address = nodes[0].address();

    let raw = RawPeer::join(&fixture, "m9", address);
    let mut lane = raw.open(Lane::Stream as u8);
    raw.write(&mut lane, &header(3, u32::MAX));
    nodes[0].expect_rejections("oversize", 1);
    wait_closed(&raw);

    let raw = RawPeer::join(&fixture, "m9", address);
    let _lane = raw.open(Lane::Stream as u8);
    let _again = raw.open(Lane::Stream as u8);
    nodes[0].expect_rejections("stream", 1);
    wait_closed(&raw);

    let raw = RawPeer::join(&fixture, "m9", address);
    let mut gossip = raw.open(255);
    let mut junk = header(4, 5);
    junk.extend_from_slice(b"hello");
    raw.write(&mut gossip, &junk);
    nodes[0].expect_rejections("gossip", 1);
    wait_closed(&raw);
    assert_healthy(&mut nodes);
}

#[test]
fn reflected_envelope_is_rejected() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let raw = RawPeer::join(&fixture, "m9", nodes[0].address());
    // Both directions of the connection share one secret.
    let mut lane = raw.open(Lane::Stream as u8);
    let to = Member {
        node: name("m9"),
        incarnation: test_incarnation(9),
    };
    nodes[0].wait_linked(&to);
    nodes[0].network.post(&to, &stream_message(1)).unwrap();
    let sent = raw.read_first_frame(Lane::Stream as u8);
    raw.write(&mut lane, &sent);
    nodes[0].expect_rejections("sender", 1);
    assert_healthy(&mut nodes);
}

#[test]
fn callback_request_connection_is_not_read() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    // This peer has the higher name, so its connection is only a callback request.
    let raw = RawPeer::join(&fixture, "n9", nodes[0].address());
    let mut lane = raw.open(Lane::Stream as u8);
    let good = framed(&raw.envelope("n1", 5, Overrides::default()));
    raw.write(&mut lane, &good);
    nodes[0].expect_none(Duration::from_millis(300), |event| {
        matches!(event, NetEvent::Messages(from, _) | NetEvent::LinkUp(from) if from.node == name("n9"))
    });
    let closing = async { tokio::time::timeout(TIMEOUT, raw.connection.closed()).await };
    let reason = runtime().block_on(closing).unwrap();
    assert!(reason.to_string().contains("call back"), "{reason}");
    assert_healthy(&mut nodes);
}

/// Builds a gossip message that reports a member's own state up to `version`.
fn gossip_echo(info: &MemberInfo, version: u64) -> Vec<u8> {
    let name = info.member.node.as_str();
    let IpAddr::V4(host) = info.address.ip() else {
        panic!("the tests are on 127.0.0.1");
    };
    let mut delta = vec![0];
    delta.extend(u16::try_from(name.len()).unwrap().to_le_bytes());
    delta.extend(name.as_bytes());
    delta.extend(info.generation.to_le_bytes());
    delta.push(4);
    delta.extend(host.octets());
    delta.extend(info.address.port().to_le_bytes());
    delta.extend([0; 16]);
    delta.push(2);
    delta.extend(version.to_le_bytes());
    let mut message = vec![0x53, 0xb0, 0, 2, 2];
    message.extend(u16::try_from(delta.len()).unwrap().to_le_bytes());
    message.extend(delta);
    message.push(0);
    message
}

#[test]
fn gossip_echo_keeps_link_but_newer_version_closes_it() {
    let fixture = NetFixture::new("blue");
    let mut nodes = fixture.cluster(2);
    let first = nodes[0].me.clone();
    nodes[1].wait_alive(&first, true, TIMEOUT);
    let members = nodes[1].network.members();
    let info = members.iter().find(|info| info.member == first).unwrap();
    let raw = RawPeer::join(&fixture, "m9", nodes[0].address());
    let send = |version| {
        let delta = gossip_echo(info, version);
        let mut gossip = raw.open(255);
        let mut frame = header(4, u32::try_from(delta.len()).unwrap());
        frame.extend(delta);
        raw.write(&mut gossip, &frame);
    };
    // The node has published its incarnation, phase and wire versions, so its gossip version is at
    // least 3.
    send(3);
    let down = |event: &NetEvent| matches!(event, NetEvent::LinkDown(_));
    nodes[0].expect_none(Duration::from_millis(300), down);
    assert!(raw.connection.close_reason().is_none());
    assert_eq!(nodes[0].metrics.rejected_count("gossip"), 0);
    send(1_000);
    nodes[0].expect_rejections("gossip", 1);
    let closing = async { tokio::time::timeout(TIMEOUT, raw.connection.closed()).await };
    runtime().block_on(closing).unwrap();
    assert_healthy(&mut nodes);
}

#[test]
fn stalled_handshakes_do_not_lock_out_peers() {
    let fixture = NetFixture::new("blue");
    let unused = UdpSocket::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let mut node = fixture.start("n1", &[unused]);
    let mut held = Vec::new();
    // These clients connect and send nothing. Without a limit per source, 64 would take every slot.
    let refused = (0..64).any(|_| {
        match RawPeer::connect(&fixture.identity("m9"), &fixture.ring, node.address()) {
            Ok(raw) => {
                held.push(raw);
                false
            }
            Err(_) => true,
        }
    });
    assert!(refused, "{} stalled handshakes of one source", held.len());
    assert!(node.metrics.rejected_count("busy") > 0);
    let mut peer = fixture.start_at("n2", unused, &[node.address()]);
    peer.wait_linked(&node.me);
    node.wait_linked(&peer.me);
}

/// Checks that both nodes are linked, alive, and receive each other's messages.
fn assert_healthy(nodes: &mut [TestProcess]) {
    let members: Vec<Member> = nodes.iter().map(|node| node.me.clone()).collect();
    for (from, to) in [(0, 1), (1, 0)] {
        nodes[from]
            .network
            .post(&members[to], &stream_message(4_711))
            .unwrap();
        assert_eq!(
            nodes[to].receive(&members[from], 1),
            [stream_message(4_711)]
        );
        let other = members[to].clone();
        nodes[from].wait_alive(&other, true, TIMEOUT);
        let links = nodes[from].network.links();
        assert!(links.iter().any(|link| link.member == other), "{links:?}");
    }
}
