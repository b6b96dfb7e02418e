//! The network below the event loop: links to every peer, and the list of members.
//!
//! [`Network::start`] binds the port, dials the seeds and starts gossip. All events then arrive as
//! [`NetEvent`]s on one bounded channel, and [`Network::post`] never blocks. No incoming traffic
//! can make memory grow without limit or stall another link. A message may be lost, in which case
//! the engine retries, but it is never altered or duplicated, and only the fast lane reorders
//! messages.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use castor_proto::codec;
use castor_proto::delta::Entry;
use castor_proto::hello::ClusterTag;
use castor_proto::ids::{Member, NodeName};
use castor_proto::limits::MAX_DECODE_BYTES;
use castor_proto::message::{Lane, PeerMessage, Phase};
use castor_proto::seal::KeyRing;
use quinn::ServerConfig;
use rustls::crypto::CryptoProvider;
use tokio::sync::{mpsc, watch};

use super::board::GossipBoard;
use super::config::NetworkConfig;
use super::failure_detector::LastHeard;
use super::link_metrics::{LinkMetrics, lane_name};
use super::panic_guard::PanicFuse;
use super::peers::{LinkInfo, LinkRegistry, MAX_ADDRESSES};
use super::queries::{self, PeerQueryError};
use super::quic::{self, CODE_LEAVING, EndpointKeys};
use super::removals::PublishedRemovals;
use super::shared::{LinkCredentials, MemberInfo, NetworkState};
use super::socket::{KnownAddresses, canonical};
use super::tls::{IdentityError, NodeIdentity};
use super::transport::{NetEvent, Transport};
use super::{accept, dial, gossip, gossip_transport, seeds};
use crate::engine::{HostClock, UpgradeState};

/// Events waiting for the event loop; when there are more, readers wait.
const MAX_QUEUED_EVENTS: usize = 64;

/// The largest encoded message that fits into an envelope together with the message count.
pub(super) const MAX_MESSAGE_BYTES: usize = MAX_DECODE_BYTES - 16;

/// Why a message was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// No link to this incarnation is up.
    #[error("no link to this member")]
    NoLink,
    /// The message exceeds what one batch may carry; it can never be sent.
    #[error("the message is too large to be sent")]
    TooLarge,
    /// The lane's queue is full.
    #[error("the queue to this member is full")]
    Full,
}

/// Why the network failed to start.
#[derive(Debug, thiserror::Error)]
pub enum NetworkStartError {
    /// The port could not be bound.
    #[error("cannot listen on {listen}/udp: {source}")]
    Bind {
        /// The address that was requested.
        listen: SocketAddr,
        /// The operating system's reason.
        source: io::Error,
    },
    /// The identity is not usable.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The identity is for another node.
    #[error("the certificate is for node {0}")]
    OtherNode(NodeName),
}

/// A handle to the network; cheap to clone.
#[derive(Clone)]
pub struct Network {
    pub(super) shared: Arc<NetworkState>,
    /// The latest batch of changes with its encoding, which is reused for the other peers.
    batch: Option<EncodedBatch>,
}

/// A batch of deltas, its first sequence number and the stream head, and its encoding.
type EncodedBatch = (Arc<[Entry]>, (u64, u64), Bytes);

impl std::fmt::Debug for Network {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Network")
            .field("me", &self.shared.me)
            .finish_non_exhaustive()
    }
}

impl Network {
    /// Binds the port and spawns the dialing, accepting and gossip tasks on the current tokio
    /// runtime.
    ///
    /// # Errors
    /// Fails if the port cannot be bound, or if the identity is unusable or for another node. No
    /// task is left running.
    pub async fn start(
        config: NetworkConfig,
        identity: &NodeIdentity,
        ring: Arc<KeyRing>,
        metrics: LinkMetrics,
    ) -> Result<(Self, mpsc::Receiver<NetEvent>), NetworkStartError> {
        if *identity.node() != config.me.node {
            return Err(NetworkStartError::OtherNode(identity.node().clone()));
        }
        let provider = &config.environment.provider;
        let credentials = credentials(identity, provider)?;
        let keys = EndpointKeys::derive(&ring, &config.me.node);
        let known_addresses = KnownAddresses::default();
        let fuse = PanicFuse::default();
        let server = ServerConfig::clone(&credentials.server);
        let bind_error = |source| NetworkStartError::Bind {
            listen: config.listen,
            source,
        };
        let endpoint = quic::bind(
            &config.environment,
            config.listen,
            server,
            &keys,
            known_addresses.clone(),
            metrics.clone(),
            fuse.clone(),
        )
        .map_err(bind_error)?;
        let mut advertise = canonical(config.advertise);
        if advertise.port() == 0 {
            advertise.set_port(endpoint.local_addr().map_err(bind_error)?.port());
        }
        let (events, inbox) = mpsc::channel(MAX_QUEUED_EVENTS);
        let (gossip_in, received) = mpsc::channel(gossip_transport::MAX_QUEUED_MESSAGES);
        let (dial_queue, addresses) = mpsc::channel(MAX_ADDRESSES);
        let (gossip_now, gossip_targets) = mpsc::channel(gossip::MAX_GOSSIP_TARGETS);
        let shared = Arc::new(NetworkState {
            me: config.me.clone(),
            cluster: identity.cluster().to_owned(),
            cluster_tag: ClusterTag::from_name(identity.cluster()),
            advertise: watch::channel(advertise).0,
            endpoint,
            known_addresses,
            metrics,
            ring: ArcSwap::new(ring),
            credentials: watch::channel(Arc::new(credentials)).0,
            registry: Mutex::new(LinkRegistry::with_bans(&config.board.banned().borrow())),
            phase: watch::channel(config.phase).0,
            clock: watch::channel(None).0,
            upgrade: watch::channel(UpgradeState::None).0,
            stop: watch::channel(false).0,
            gossip_in,
            dial_queue,
            gossip_now,
            members: watch::channel(Vec::new()).0,
            last_heartbeat: LastHeard::default(),
            last_gossip: LastHeard::default(),
            generation: AtomicU64::new(config.generation),
            gossip_version: AtomicU64::default(),
            process_filter: Mutex::default(),
            fuse,
            removals: watch::channel(PublishedRemovals::default()).0,
            events,
            sequences: Default::default(),
            last_logged_at: Mutex::default(),
            config,
        });
        let fuse = &shared.fuse;
        fuse.spawn(gossip::run(Arc::clone(&shared), received, gossip_targets));
        fuse.spawn(accept::accept_loop(Arc::clone(&shared)));
        fuse.spawn(dial::dial_loop(Arc::clone(&shared), addresses));
        fuse.spawn(seeds::seed_loop(Arc::clone(&shared)));
        let batch = None;
        Ok((Self { shared, batch }, inbox))
    }

    /// Waits until a network task panics, which halts all of them, and returns the panic message.
    pub async fn wait_for_panic(&self) -> String {
        self.shared.fuse.blown().await
    }

    /// Halts all network tasks, without notifying the peers.
    pub(super) fn halt(&self) {
        self.shared.fuse.blow("the network has ended".to_owned());
    }

    /// Queues a message on its lane; never waits.
    ///
    /// # Errors
    /// Fails if there is no link, the message is too large, or the queue is full.
    pub fn post(&self, to: &Member, message: &PeerMessage) -> Result<(), SendError> {
        self.queue(to, message.lane(), || codec::encode(message).into())
    }

    fn queue(
        &self,
        to: &Member,
        lane: Lane,
        encode: impl FnOnce() -> Bytes,
    ) -> Result<(), SendError> {
        let queue = self.shared.registry().queue(to, lane);
        let (queue, _) = queue.ok_or(SendError::NoLink)?;
        let encoded = encode();
        if encoded.len() > MAX_MESSAGE_BYTES {
            self.shared.report_oversize(to, lane, encoded.len());
            return Err(SendError::TooLarge);
        }
        queue.push(encoded).map_err(|_| {
            let name = lane_name(lane);
            self.shared.metrics.queue_full(to.node.as_str(), name).inc();
            SendError::Full
        })
    }

    /// Sends a query to another node, whose release must support peer queries.
    ///
    /// # Errors
    /// Fails if there is no link, the query is too large, or the node does not respond within
    /// `limit`.
    pub async fn query(
        &self,
        node: &NodeName,
        query: &[u8],
        limit: Duration,
    ) -> Result<Vec<u8>, PeerQueryError> {
        queries::query_peer(&self.shared, node, query, limit).await
    }

    /// Every process that gossip knows, except this node.
    #[must_use]
    pub fn members(&self) -> Vec<MemberInfo> {
        self.shared.members.borrow().clone()
    }

    /// The links that are up.
    #[must_use]
    pub fn links(&self) -> Vec<LinkInfo> {
        self.shared.registry().links()
    }

    /// Returns the number of open QUIC connections, including temporary duplicates. For tests.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.shared.endpoint.open_connections()
    }

    /// Returns the address that this node advertises.
    #[must_use]
    pub fn advertise(&self) -> SocketAddr {
        self.shared.advertise()
    }

    /// The start time that gossip knows this process by.
    pub(super) fn generation(&self) -> u64 {
        self.shared.generation.load(Ordering::Relaxed)
    }

    /// Sets the phase to announce in hellos and gossip.
    pub fn set_phase(&self, phase: Phase) {
        self.shared.phase.send_replace(phase);
    }

    /// Switches to a renewed certificate. New handshakes use it at once, and existing links are
    /// replaced without interruption.
    ///
    /// # Errors
    /// Fails if the certificate is unusable or for another node. The old certificate stays in use.
    pub fn set_identity(&self, identity: &NodeIdentity) -> Result<(), NetworkStartError> {
        if *identity.node() != self.shared.me.node || identity.cluster() != self.shared.cluster {
            return Err(NetworkStartError::OtherNode(identity.node().clone()));
        }
        let provider = &self.shared.config.environment.provider;
        let credentials = credentials(identity, provider)?;
        self.shared.credentials.send_replace(Arc::new(credentials));
        Ok(())
    }

    /// Returns the state shared with the server.
    #[must_use]
    pub fn board(&self) -> &GossipBoard {
        &self.shared.config.board
    }

    /// Flushes the queues for up to 1 s, closes all connections, and stops the network.
    pub async fn shutdown(&self) {
        self.shared.stop.send_replace(true);
        let links_are_down = async {
            let mut changes = self.shared.registry().watch_links();
            let _ = changes.wait_for(|links| *links == 0).await;
        };
        let _ = tokio::time::timeout(Duration::from_secs(1), links_are_down).await;
        self.shared.endpoint.close(CODE_LEAVING, b"leaving");
        let _ =
            tokio::time::timeout(Duration::from_secs(1), self.shared.endpoint.wait_idle()).await;
    }
}

impl Transport for Network {
    fn report_rejection(&mut self, from: &Member, reason: &'static str) {
        self.shared.metrics.record_rejection(reason);
        if self.shared.should_log(reason) {
            // Log reference: cluster/protocol
            tracing::warn!(peer = %from.node, reason, "invalid peer message refused");
        }
    }

    fn set_phase(&mut self, phase: Phase) {
        Self::set_phase(self, phase);
    }

    fn set_clock(&mut self, clock: HostClock) {
        self.shared.clock.send_replace(Some(clock));
    }

    fn set_upgrade(&mut self, upgrade: UpgradeState) {
        self.shared.upgrade.send_replace(upgrade);
    }

    fn set_ring(&mut self, ring: Arc<KeyRing>) {
        self.shared.ring.store(ring);
    }

    fn announce_removal(&mut self, member: &Member) {
        self.shared.removals.send_modify(|all| all.add(member));
    }

    fn send(&mut self, to: &Member, messages: Vec<PeerMessage>) {
        for message in &messages {
            // Errors are already handled. A lost link is reported and a full queue is counted, and
            // the engine retries in both cases. An oversized message is counted and logged.
            let _ = match message {
                PeerMessage::Deltas {
                    first,
                    head,
                    entries,
                } => {
                    let range = (*first, *head);
                    let cached = self.batch.take().filter(|(batch, cached_range, _)| {
                        Arc::ptr_eq(batch, entries) && *cached_range == range
                    });
                    let encoded =
                        cached.map_or_else(|| codec::encode(message).into(), |cached| cached.2);
                    self.batch = Some((Arc::clone(entries), range, encoded.clone()));
                    self.queue(to, message.lane(), || encoded)
                }
                _ => self.post(to, message),
            };
        }
    }
}

fn credentials(
    identity: &NodeIdentity,
    provider: &Arc<CryptoProvider>,
) -> Result<LinkCredentials, IdentityError> {
    Ok(LinkCredentials {
        client: quic::client_config(identity, provider)?,
        server: Arc::new(quic::server_config(identity, provider)?),
        signer: Arc::clone(identity.signer()),
        installation: identity.installation.clone(),
    })
}
