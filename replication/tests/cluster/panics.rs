//! Tests a panic below QUIC, while a task holds QUIC's locks.

use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use castor_proto::ids::{ClaimId, Member, NodeName};
use castor_replication::driver::environment::{
    AsyncUdpSocket, NetworkEnvironment, RecvMeta, Transmit, UdpPoller,
};
use castor_replication::driver::{
    Cluster, EventLoopParts, NetworkConfig, digest_key, fresh_incarnation,
};

use crate::{ClusterFixture, is_valid, issue, session, wait_fully_meshed, wait_ready, wait_until};

/// A socket that panics once after `trigger` is set.
struct PanickingSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    trigger: Arc<AtomicBool>,
}

impl fmt::Debug for PanickingSocket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PanickingSocket")
    }
}

impl AsyncUdpSocket for PanickingSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Arc::clone(&self.socket).create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        assert!(
            !self.trigger.swap(false, Ordering::Relaxed),
            "injected panic"
        );
        self.socket.try_send(transmit)
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        bufs: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(cx, bufs, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

/// Starts a node on a socket that can be made to panic.
async fn start_faulty_node(
    fixture: &ClusterFixture,
    name: &str,
    trigger: &Arc<AtomicBool>,
) -> Cluster {
    let me = Member {
        node: NodeName::parse(name).unwrap(),
        incarnation: fresh_incarnation().unwrap(),
    };
    let parts = EventLoopParts {
        node: me.node.clone(),
        incarnation: me.incarnation,
        keyring: Arc::clone(&fixture.keyring),
        silent_seeds: fixture.seeds.len(),
        registry: prometheus::Registry::new(),
        tune: Box::new(|_| {}),
        digest_key: digest_key("test"),
        board: Arc::default(),
    };
    let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
    let identity = Arc::new(fixture.identity(&me.node));
    let mut config = NetworkConfig::new(me, loopback, loopback, fixture.seeds.clone());
    let system = NetworkEnvironment::default();
    let (bind, trigger) = (system.bind.clone(), Arc::clone(trigger));
    config.environment = NetworkEnvironment {
        bind: Arc::new(move |listen| {
            let (socket, trigger) = (bind(listen)?, Arc::clone(&trigger));
            let faulty: Arc<dyn AsyncUdpSocket> = Arc::new(PanickingSocket { socket, trigger });
            Ok(faulty)
        }),
        ..system
    };
    Cluster::run(config, identity, parts).await.unwrap()
}

#[tokio::test]
async fn network_panic_restarts_replication_in_process() {
    let mut fixture = ClusterFixture::new();
    let healthy = fixture.start("node-a", 0).await;
    fixture.seeds.push(healthy.advertise().to_string());
    let trigger = Arc::new(AtomicBool::new(false));
    let faulty = start_faulty_node(&fixture, "node-b", &trigger).await;
    wait_ready(faulty.handle()).await;
    wait_fully_meshed(&[&healthy, &faulty]).await;
    let address = faulty.advertise();
    let created = faulty.handle().create(session("ada")).await.unwrap();
    let id = created.body.id.clone();
    let before = faulty.handle().status().await.unwrap().me;

    trigger.store(true, Ordering::Relaxed);
    wait_until("another incarnation serves", async || {
        let status = faulty.handle().status().await;
        status.is_ok_and(|status| status.me != before)
    })
    .await;
    wait_ready(faulty.handle()).await;
    wait_fully_meshed(&[&healthy, &faulty]).await;
    assert_eq!(faulty.advertise(), address);
    assert!(faulty.handle().find(&id).is_some());
    let ticket = issue(faulty.handle(), &id).await;
    let claimed = healthy.handle().claim(&ticket, ClaimId([1; 16])).await;
    assert!(is_valid(&claimed));
    faulty.shutdown().await;
}
