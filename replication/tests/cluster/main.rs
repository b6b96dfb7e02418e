//! Tests whole nodes over real QUIC on loopback: certificates, gossip, engine, handle.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod panics;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::delta::DestroyReason;
use castor_proto::ids::{ClaimId, NodeName};
use castor_proto::seal::keyring::{ClusterKey, KeyId, KeyRing};
use castor_proto::ticket::{Payload, Principal, St, Tgt, TicketId};
use castor_proto::version::{CURRENT, VersionRange, WireVersion};
use castor_replication::driver::pki::CertificateAuthority;
use castor_replication::driver::tls::{IdentityPem, NodeIdentity};
use castor_replication::driver::{
    Cluster, Readiness, ReplicationHandle, ReplicationSettings, TicketLookup, wall_ms,
};
use castor_replication::engine::{
    ClaimOutcome, MemberRemoval, NewReusableTicket, NewSingleUseTicket,
};

struct ClusterFixture {
    ca: CertificateAuthority,
    keyring: Arc<KeyRing>,
    seeds: Vec<String>,
    tune: fn(&mut castor_replication::engine::Config),
}

impl ClusterFixture {
    fn new() -> Self {
        let secret = blake3::derive_key("test cluster", b"secret").into();
        let key = ClusterKey::new(KeyId(1), secret, wall_ms());
        Self {
            ca: CertificateAuthority::create("test", wall_ms(), 1).unwrap(),
            keyring: Arc::new(KeyRing::new(None, key, None).unwrap()),
            seeds: Vec::new(),
            tune: |_| {},
        }
    }

    async fn start(&self, name: &str, port: u16) -> Cluster {
        self.start_with_wire_max(name, port, None).await
    }

    async fn start_with_wire_max(&self, name: &str, port: u16, wire_max: Option<u16>) -> Cluster {
        let node = NodeName::parse(name).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        Cluster::start(ReplicationSettings {
            identity: self.identity(&node).into(),
            node,
            listen: address,
            advertise: address,
            seeds: self.seeds.clone(),
            keyring: Arc::clone(&self.keyring),
            wire: VersionRange::capped(wire_max),
            registry: prometheus::Registry::new(),
            tune: Box::new(self.tune),
        })
        .await
        .unwrap()
    }

    fn identity(&self, node: &NodeName) -> NodeIdentity {
        let pem = self.ca.issue_node(node, wall_ms(), 1).unwrap();
        let identity = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: self.ca.certificate_pem().as_bytes(),
        };
        NodeIdentity::from_pem(&identity, "test", node, wall_ms()).unwrap()
    }

    /// Starts three nodes and waits until they are ready.
    async fn start_three(&mut self) -> Vec<Cluster> {
        let mut nodes = Vec::new();
        for name in ["node-a", "node-b", "node-c"] {
            let node = self.start(name, 0).await;
            self.seeds.push(node.advertise().to_string());
            nodes.push(node);
        }
        for node in &nodes {
            wait_ready(node.handle()).await;
        }
        nodes
    }
}

async fn wait_until(description: &str, mut done: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !done().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), wait)
        .await
        .unwrap_or_else(|_| panic!("{description}"));
}

async fn wait_ready(handle: &ReplicationHandle) {
    wait_until("the node is ready", async || {
        handle.readiness() == Readiness::Ready
    })
    .await;
}

/// Returns when every node sees the others ready over its own links, and gossip knows them.
async fn wait_fully_meshed(nodes: &[&Cluster]) {
    use castor_proto::message::Phase;
    wait_until("the cluster is fully meshed", async || {
        for node in nodes {
            let status = node.handle().status().await.unwrap();
            let linked = status
                .peers
                .iter()
                .filter(|p| p.link && p.phase == Some(Phase::Ready));
            // Gossip lags behind the links.
            let alive = node.members().iter().filter(|member| member.alive).count();
            if [linked.count(), alive] != [nodes.len() - 1; 2] {
                return false;
            }
        }
        true
    })
    .await;
}

fn session(user: &str) -> NewReusableTicket {
    let principal = Principal {
        id: user.into(),
        attributes: Vec::new(),
    };
    NewReusableTicket {
        id: None,
        lifetime_ms: 28_800_000,
        idle_ms: 7_200_000,
        ancestors: Vec::new(),
        payload: Payload::Tgt(Tgt {
            principal,
            authenticated_at: wall_ms().to_ticket_time(0),
            handler: "test".into(),
            remember_me: false,
            client_address: "192.0.2.7".into(),
        }),
        key_id: None,
        fields: Default::default(),
    }
}

async fn issue(handle: &ReplicationHandle, session: &TicketId) -> TicketId {
    let payload = Payload::St(St {
        service: "https://app.example.org/".into(),
        registered_service: 1,
        from_new_login: false,
    });
    let request = NewSingleUseTicket {
        ancestors: vec![session.key()],
        lifetime_ms: 10_000,
        payload,
    };
    handle.issue(request).await.unwrap().body.id.clone()
}

fn is_valid(outcome: &ClaimOutcome) -> bool {
    matches!(outcome, ClaimOutcome::Won(_) | ClaimOutcome::Replayed(_))
}

#[tokio::test]
async fn three_nodes_share_sessions_and_consume_tickets_once() {
    let mut fixture = ClusterFixture::new();
    let nodes = fixture.start_three().await;
    let all: Vec<&Cluster> = nodes.iter().collect();
    wait_fully_meshed(&all).await;
    let created = nodes[0].handle().create(session("ada")).await.unwrap();
    assert_eq!((created.acked, created.missing), (2, 0));
    let id = created.body.id.clone();
    assert!(nodes.iter().all(|node| node.handle().find(&id).is_some()));
    for round in 0..100u8 {
        let ticket = issue(nodes[usize::from(round) % 3].handle(), &id).await;
        let claims = (0..3u8).map(|i| {
            let handle = nodes[usize::from(i)].handle().clone();
            let ticket = ticket.clone();
            tokio::spawn(async move { handle.claim(&ticket, ClaimId([i; 16])).await })
        });
        let mut won = 0;
        for claim in claims.collect::<Vec<_>>() {
            won += usize::from(is_valid(&claim.await.unwrap()));
        }
        assert_eq!(won, 1, "round {round}");
    }
    let destroyed = nodes[2]
        .handle()
        .destroy(&id, DestroyReason::Logout)
        .await
        .unwrap();
    assert_eq!(
        (destroyed.acked, destroyed.missing, destroyed.services.len()),
        (2, 0, 1)
    );
    for node in &nodes {
        assert!(matches!(
            node.handle().look_up(&id).await,
            TicketLookup::Destroyed
        ));
        node.handle().refresh_metrics().await.unwrap();
    }
}

#[tokio::test]
async fn restarted_node_bootstraps_while_others_keep_serving() {
    let mut fixture = ClusterFixture::new();
    let mut nodes = fixture.start_three().await;
    wait_fully_meshed(&nodes.iter().collect::<Vec<_>>()).await;
    let id = nodes[0]
        .handle()
        .create(session("ada"))
        .await
        .unwrap()
        .body
        .id
        .clone();
    let first = nodes.remove(0);
    let port = first.advertise().port();
    first.shutdown().await;
    let ticket = issue(nodes[0].handle(), &id).await;
    assert!(is_valid(
        &nodes[1].handle().claim(&ticket, ClaimId([1; 16])).await
    ));
    let late = nodes[1]
        .handle()
        .create(session("bob"))
        .await
        .unwrap()
        .body
        .id
        .clone();
    let restarted = fixture.start("node-a", port).await;
    wait_ready(restarted.handle()).await;
    assert!(restarted.handle().find(&id).is_some() && restarted.handle().find(&late).is_some());
    let all = [&nodes[0], &nodes[1], &restarted];
    wait_fully_meshed(&all).await;
    let ticket = issue(restarted.handle(), &id).await;
    assert!(is_valid(
        &nodes[0].handle().claim(&ticket, ClaimId([2; 16])).await
    ));
}

async fn knows_member(node: &Cluster, name: &NodeName) -> bool {
    let status = node.handle().status().await.unwrap();
    let members = node.members();
    status.peers.iter().any(|peer| peer.node == *name)
        || members.iter().any(|member| member.member.node == *name)
}

#[tokio::test]
async fn removed_node_is_forgotten_everywhere_and_can_rejoin() {
    let mut fixture = ClusterFixture::new();
    let mut nodes = fixture.start_three().await;
    wait_fully_meshed(&nodes.iter().collect::<Vec<_>>()).await;
    let gone = nodes.remove(2);
    let (name, port) = (gone.handle().node().clone(), gone.advertise().port());
    let early = nodes[0].handle().remove_member(name.clone()).await;
    assert_eq!(
        early.unwrap(),
        MemberRemoval::StillPresent,
        "a live node cannot be removed"
    );
    gone.shutdown().await;
    wait_until("the stopped node can be removed", async || {
        let removal = nodes[0].handle().remove_member(name.clone()).await;
        matches!(removal.unwrap(), MemberRemoval::Done(_))
    })
    .await;
    wait_until("all nodes have forgotten the removed node", async || {
        !knows_member(&nodes[0], &name).await && !knows_member(&nodes[1], &name).await
    })
    .await;
    // A new process with that name is a member like any other.
    let restarted = fixture.start(name.as_str(), port).await;
    wait_ready(restarted.handle()).await;
    wait_fully_meshed(&[&nodes[0], &nodes[1], &restarted]).await;
}

#[tokio::test]
async fn node_capped_at_older_wire_version_interoperates() {
    check_mixed_versions(WireVersion::V2).await;
}

async fn check_mixed_versions(version: WireVersion) {
    let mut fixture = ClusterFixture::new();
    let old = fixture
        .start_with_wire_max("node-c", 0, Some(version.number()))
        .await;
    fixture.seeds.push(old.advertise().to_string());
    let mut nodes = vec![old];
    for name in ["node-a", "node-b"] {
        let node = fixture.start(name, 0).await;
        fixture.seeds.push(node.advertise().to_string());
        nodes.push(node);
    }
    let all: Vec<&Cluster> = nodes.iter().collect();
    wait_fully_meshed(&all).await;
    let link_versions = |node: &Cluster| {
        let links = node.links();
        let mut links: Vec<_> = links
            .iter()
            .map(|l| (l.member.node.to_string(), l.wire))
            .collect();
        links.sort();
        links
    };
    let expected = [
        ("node-b".to_owned(), CURRENT),
        ("node-c".to_owned(), version),
    ];
    assert_eq!(link_versions(&nodes[1]), expected);
    // Log in, issue and validate on three different nodes.
    let mut ids = Vec::new();
    for index in 0..3 {
        let created = nodes[index].handle().create(session("ada")).await.unwrap();
        assert_eq!((created.acked, created.missing), (2, 0));
        let id = created.body.id.clone();
        let ticket = issue(nodes[(index + 1) % 3].handle(), &id).await;
        let claimed = nodes[(index + 2) % 3]
            .handle()
            .claim(&ticket, ClaimId([1; 16]))
            .await;
        assert!(is_valid(&claimed));
        ids.push(id);
    }
    // Restart the node with the current version. It must catch up on what it missed.
    let old = nodes.remove(0);
    let port = old.advertise().port();
    old.shutdown().await;
    let late = nodes[0].handle().create(session("bob")).await.unwrap();
    ids.push(late.body.id.clone());
    let upgraded = fixture.start("node-c", port).await;
    wait_ready(upgraded.handle()).await;
    assert!(ids.iter().all(|id| upgraded.handle().find(id).is_some()));
    wait_fully_meshed(&[&nodes[0], &nodes[1], &upgraded]).await;
    assert!(
        link_versions(&upgraded)
            .iter()
            .all(|(_, wire)| *wire == CURRENT)
    );
    wait_until("the upgraded node completes digest rounds", async || {
        let stats = upgraded.handle().stats();
        stats.rounds.load(std::sync::atomic::Ordering::Relaxed) > 1
    })
    .await;
}

#[tokio::test]
async fn node_without_seeds_is_ready_without_waiting_for_peers() {
    let fixture = ClusterFixture {
        // Far longer than the test waits.
        tune: |engine| engine.bootstrap_wait = 3_600_000_000,
        ..ClusterFixture::new()
    };
    let node = fixture.start("node-a", 0).await;
    wait_ready(node.handle()).await;

    let forged = "ST-1-aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa-AAAA";
    let forged = TicketId::parse(forged).unwrap();
    let outcome = node.handle().claim(&forged, ClaimId([1; 16])).await;
    assert!(matches!(outcome, ClaimOutcome::Unknown), "{outcome:?}");
}
