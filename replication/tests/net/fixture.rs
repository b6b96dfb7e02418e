//! Test processes, each with its own runtime, socket and certificate.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use castor_proto::ids::{Incarnation, Member, NodeName};
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::seal::{ClusterKey, KeyId, KeyRing};
use castor_proto::time::WallMs;
use castor_replication::driver::pki::{CertificateAuthority, CertifiedKeyPem};
use castor_replication::driver::tls::{IdentityPem, NodeIdentity};
use castor_replication::driver::{
    LinkMetrics, NetEvent, Network, NetworkConfig, fresh_incarnation, wall_ms,
};
use prometheus::Registry;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;

/// Longer than any step here should take, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
/// Polling without a pause would take a core from the nodes.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) fn name(text: &str) -> NodeName {
    NodeName::parse(text).unwrap()
}

pub(crate) fn key(id: u32) -> ClusterKey {
    ClusterKey::new(KeyId(id), [id as u8; 32].into(), WallMs::ZERO)
}

/// The name, CA and key ring of a test cluster.
pub(crate) struct NetFixture {
    pub(crate) cluster: String,
    pub(crate) ca: CertificateAuthority,
    pub(crate) ring: Arc<KeyRing>,
}

impl NetFixture {
    pub(crate) fn new(cluster: &str) -> Self {
        Self {
            cluster: cluster.to_owned(),
            ca: CertificateAuthority::create(cluster, wall_ms(), 30).unwrap(),
            ring: Arc::new(KeyRing::new(None, key(1), None).unwrap()),
        }
    }

    pub(crate) fn identity(&self, node: &str) -> NodeIdentity {
        let pem = self.ca.issue_node(&name(node), wall_ms(), 30).unwrap();
        self.load(&pem, node)
    }

    fn load(&self, pem: &CertifiedKeyPem, node: &str) -> NodeIdentity {
        let files = IdentityPem {
            certificate: pem.certificate.as_bytes(),
            key: pem.key.as_bytes(),
            ca: self.ca.certificate_pem().as_bytes(),
        };
        NodeIdentity::from_pem(&files, &self.cluster, &name(node), wall_ms()).unwrap()
    }

    pub(crate) fn start(&self, node: &str, seeds: &[SocketAddr]) -> TestProcess {
        self.start_at(node, ([127, 0, 0, 1], 0).into(), seeds)
    }

    pub(crate) fn start_at(
        &self,
        node: &str,
        address: SocketAddr,
        seeds: &[SocketAddr],
    ) -> TestProcess {
        let me = Member {
            node: name(node),
            incarnation: fresh_incarnation().unwrap(),
        };
        let seeds = seeds.iter().map(SocketAddr::to_string).collect();
        let config = NetworkConfig::new(me.clone(), address, address, seeds);
        self.start_with(config)
    }

    pub(crate) fn start_with(&self, config: NetworkConfig) -> TestProcess {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let metrics = LinkMetrics::register(&Registry::new()).unwrap();
        let me = config.me.clone();
        let identity = self.identity(me.node.as_str());
        let (ring, counters) = (Arc::clone(&self.ring), metrics.clone());
        let started =
            runtime.spawn(async move { Network::start(config, &identity, ring, counters).await });
        let (network, events) = wait(&runtime, started).unwrap();
        TestProcess {
            me,
            network,
            linked: BTreeSet::new(),
            events,
            metrics,
            runtime: Some(runtime),
        }
    }

    /// Starts `count` nodes with the first as their seed, and waits for a full mesh.
    pub(crate) fn cluster(&self, count: usize) -> Vec<TestProcess> {
        let mut nodes: Vec<TestProcess> = Vec::new();
        for number in 1..=count {
            let seeds: Vec<SocketAddr> = nodes
                .first()
                .map(TestProcess::address)
                .into_iter()
                .collect();
            nodes.push(self.start(&format!("n{number}"), &seeds));
        }
        let members: Vec<Member> = nodes.iter().map(|node| node.me.clone()).collect();
        for node in &mut nodes {
            let me = node.me.clone();
            for other in members.iter().filter(|other| **other != me) {
                node.wait_linked(other);
            }
        }
        nodes
    }
}

fn wait<T: Send + 'static>(runtime: &Runtime, task: tokio::task::JoinHandle<T>) -> T {
    runtime.block_on(task).unwrap()
}

/// One process of a node.
pub(crate) struct TestProcess {
    pub(crate) me: Member,
    pub(crate) network: Network,
    /// Links that events have reported.
    linked: BTreeSet<Member>,
    pub(crate) events: mpsc::Receiver<NetEvent>,
    pub(crate) metrics: LinkMetrics,
    pub(crate) runtime: Option<Runtime>,
}

impl TestProcess {
    pub(crate) fn address(&self) -> SocketAddr {
        self.network.advertise()
    }

    /// Returns the first value that `matcher` extracts from an event. Earlier events are dropped.
    pub(crate) fn expect<T>(
        &mut self,
        description: &str,
        limit: Duration,
        mut matcher: impl FnMut(NetEvent) -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + limit;
        let (events, linked) = (&mut self.events, &mut self.linked);
        let found = runtime().block_on(async {
            let search = async {
                loop {
                    let event = events.recv().await.expect("the network is running");
                    track_links(linked, &event);
                    if let Some(found) = matcher(event) {
                        return found;
                    }
                }
            };
            tokio::time::timeout_at(deadline.into(), search).await
        });
        found.unwrap_or_else(|_| panic!("{}: no {description} within {limit:?}", self.me.node))
    }

    /// Asserts that no event matching `unwanted` arrives within `limit`.
    pub(crate) fn expect_none(
        &mut self,
        limit: Duration,
        mut unwanted: impl FnMut(&NetEvent) -> bool,
    ) {
        let deadline = Instant::now() + limit;
        let (events, linked) = (&mut self.events, &mut self.linked);
        let found = runtime().block_on(async {
            let search = async {
                loop {
                    let event = events.recv().await.expect("the network is running");
                    track_links(linked, &event);
                    if unwanted(&event) {
                        return event;
                    }
                }
            };
            tokio::time::timeout_at(deadline.into(), search).await
        });
        if let Ok(event) = found {
            panic!("{}: {event:?} should not have happened", self.me.node);
        }
    }

    pub(crate) fn wait_linked(&mut self, to: &Member) {
        self.wait_linked_within(to, TIMEOUT);
    }

    pub(crate) fn wait_linked_within(&mut self, to: &Member, limit: Duration) {
        if self.linked.contains(to) {
            return;
        }
        self.expect(&format!("link to {to:?}"), limit, |event| match event {
            NetEvent::LinkUp(member) if member == *to => Some(()),
            _ => None,
        });
    }

    pub(crate) fn wait_alive(&mut self, member: &Member, alive: bool, limit: Duration) {
        let matcher = |seen: &Member, is_alive: bool| seen == member && is_alive == alive;
        if self
            .network
            .members()
            .iter()
            .any(|seen| matcher(&seen.member, seen.alive))
        {
            return;
        }
        self.expect(
            &format!("{member:?} alive = {alive}"),
            limit,
            |event| match event {
                NetEvent::Gossip(members) => members
                    .iter()
                    .any(|seen| matcher(&seen.member, seen.alive))
                    .then_some(()),
                _ => None,
            },
        );
    }

    /// Receives exactly `count` messages from this member.
    pub(crate) fn receive(&mut self, from: &Member, count: usize) -> Vec<PeerMessage> {
        let mut all = Vec::new();
        while all.len() < count {
            all.extend(self.expect("messages", TIMEOUT, |event| match event {
                NetEvent::Messages(member, messages) if member == *from => Some(messages),
                _ => None,
            }));
        }
        assert_eq!(all.len(), count, "more messages than were sent");
        all
    }

    /// Waits until this many refusals for this reason were counted, and checks that there are no
    /// more.
    pub(crate) fn expect_rejections(&self, reason: &str, count: u64) {
        self.wait_for_rejections(reason, count);
        assert_eq!(self.metrics.rejected_count(reason), count, "{reason}");
    }

    /// Waits until this many refusals for this reason were counted, or more.
    pub(crate) fn wait_for_rejections(&self, reason: &str, count: u64) {
        let deadline = Instant::now() + TIMEOUT;
        while self.metrics.rejected_count(reason) < count {
            assert!(
                Instant::now() < deadline,
                "{}: not refused for {reason}",
                self.me.node
            );
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Ends the process without notice, as `kill -9` does; its port is free afterwards.
    pub(crate) fn kill(mut self) -> SocketAddr {
        let address = self.address();
        // Dropping a runtime drops its tasks wherever they are: no connection is closed.
        drop(self.runtime.take());
        address
    }

    /// Stops the process without ending it, as `SIGSTOP` does; it continues when the guard is
    /// dropped.
    pub(crate) fn freeze(&self) -> std::sync::mpsc::SyncSender<()> {
        let (thaw, frozen) = std::sync::mpsc::sync_channel::<()>(0);
        let (started_tx, started_rx) = std::sync::mpsc::sync_channel(1);
        self.runtime.as_ref().unwrap().spawn(async move {
            started_tx.send(()).unwrap();
            // The runtime's only worker waits here, so nothing else of this process runs.
            let _ = frozen.recv();
        });
        started_rx.recv().unwrap();
        thaw
    }
}

fn track_links(linked: &mut BTreeSet<Member>, event: &NetEvent) {
    match event {
        NetEvent::LinkUp(member) => {
            linked.retain(|other| other.node != member.node);
            linked.insert(member.clone());
        }
        NetEvent::LinkDown(member) => {
            linked.remove(member);
        }
        _ => {}
    }
}

/// The runtime on which the test itself waits.
pub(crate) fn runtime() -> &'static Runtime {
    static RUNTIME: std::sync::OnceLock<Runtime> = std::sync::OnceLock::new();
    RUNTIME.get_or_init(|| {
        Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap()
    })
}

/// Builds a numbered message for the fast lane.
pub(crate) fn fast_message(number: u64) -> PeerMessage {
    PeerMessage::Ping {
        sent: number,
        phase: Phase::Ready,
    }
}

pub(crate) fn stream_message(number: u64) -> PeerMessage {
    PeerMessage::Subscribe {
        nonce: number,
        have: number,
    }
}

pub(crate) fn bulk_message(number: u64) -> PeerMessage {
    PeerMessage::EntriesRequest {
        rpc: number,
        keys: vec![],
    }
}

pub(crate) fn test_incarnation(fill: u8) -> Incarnation {
    Incarnation([fill; 16])
}
