//! Assembles one node's network, engine and handle, and runs them on a dedicated thread.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use castor_proto::ids::{Member, NodeName};
use castor_proto::seal::KeyRing;
use castor_proto::version::VersionRange;
use prometheus::Registry;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::board::GossipBoard;
use super::config::NetworkConfig;
use super::inbox::EngineInbox;
use super::link_metrics::LinkMetrics;
use super::memory::{MemoryNet, MemoryTransport};
use super::network::{Network, NetworkStartError as NetworkError};
use super::panic_guard::{RestartBackoff, catch_panic};
use super::peers::LinkInfo;
use super::queries::PeerQueryError;
use super::shared::MemberInfo;
use super::tls::NodeIdentity;
use super::{Clock, EventLoopParts, ReplicationHandle, clock, fresh_incarnation};
use crate::engine;

/// Blocking threads open large batches, one per lane and peer, and resolve seed names. There must
/// be enough that slow lookups do not delay batches.
const MAX_BLOCKING_THREADS: usize = 96;

/// Settings of a node's replication.
pub struct ReplicationSettings {
    /// This node's name.
    pub node: NodeName,
    /// Where to listen, UDP; port 0 takes a free one.
    pub listen: SocketAddr,
    /// Where peers reach this node; port 0 stands for the port listened on.
    pub advertise: SocketAddr,
    /// Where to look for peers first, `host:port`; this node's own address is allowed.
    pub seeds: Vec<String>,
    /// Certificate, key and cluster CA.
    pub identity: Arc<NodeIdentity>,
    /// The cluster's keys.
    pub keyring: Arc<KeyRing>,
    /// Wire versions to speak.
    pub wire: VersionRange,
    /// Where metrics are registered.
    pub registry: Registry,
    /// Adjusts the engine's settings before the start.
    pub tune: Box<dyn FnOnce(&mut engine::Config) + Send>,
}

impl std::fmt::Debug for ReplicationSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ReplicationSettings({} on {})", self.node, self.listen)
    }
}

impl ReplicationSettings {
    /// Builds the network and engine parameters for a new incarnation.
    ///
    /// # Errors
    /// Fails if the system's random source is unavailable.
    pub fn into_parts(self) -> io::Result<(NetworkConfig, EventLoopParts)> {
        let me = Member {
            node: self.node,
            incarnation: fresh_incarnation()?,
        };
        let (wire, tune) = (self.wire.newest(), self.tune);
        let board = Arc::new(GossipBoard::default());
        let parts = EventLoopParts {
            node: me.node.clone(),
            incarnation: me.incarnation,
            keyring: self.keyring,
            silent_seeds: self.seeds.len(),
            registry: self.registry,
            tune: Box::new(move |config| {
                config.wire = wire;
                tune(config);
            }),
            digest_key: digest_key(self.identity.cluster()),
            board: Arc::clone(&board),
        };
        let mut config = NetworkConfig::new(me, self.listen, self.advertise, self.seeds);
        config.wire = self.wire;
        config.board = board;
        Ok((config, parts))
    }
}

/// Derives the key for state digests. It must be the same on all nodes and must never change. It
/// protects no secret, and only keeps outsiders from preparing colliding states for a cluster that
/// they do not know.
#[must_use]
pub fn digest_key(cluster: &str) -> [u8; 32] {
    blake3::derive_key("castor 2026-11 state digests v1", cluster.as_bytes())
}

/// Why a node's replication does not start.
#[derive(Debug, thiserror::Error)]
pub enum ClusterStartError {
    /// The port cannot be bound, or the certificate is unusable.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// A metric cannot be registered, or the random source failed.
    #[error(transparent)]
    Driver(#[from] super::DriverStartError),
    /// The operating system could not provide a thread or random bytes.
    #[error("{0}")]
    System(#[from] io::Error),
    /// The thread ended before replication started.
    #[error("the replication thread ended at once")]
    Ended,
}

/// A node's running replication.
pub struct Cluster {
    handle: ReplicationHandle,
    /// Where peers reached this node at its start.
    address: SocketAddr,
    network: Arc<NetworkHandle>,
    stop: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Cluster({:?})", self.handle)
    }
}

impl Cluster {
    /// Starts the replication thread. Returns once the port is bound and the seeds are being
    /// dialed.
    ///
    /// # Errors
    /// Fails if the network, the engine or the thread cannot be started. Nothing is left running.
    pub async fn start(settings: ReplicationSettings) -> Result<Self, ClusterStartError> {
        let identity = Arc::clone(&settings.identity);
        let (config, parts) = settings.into_parts()?;
        Self::run(config, identity, parts).await
    }

    /// Like `start`, with explicit parts. After a panic, replication restarts within this process
    /// as a new incarnation, keeping its tickets and its handle.
    ///
    /// # Errors
    /// Fails if the network, the engine or the thread cannot be started. Nothing is left running.
    pub async fn run(
        config: NetworkConfig,
        identity: Arc<NodeIdentity>,
        parts: EventLoopParts,
    ) -> Result<Self, ClusterStartError> {
        let metrics =
            LinkMetrics::register(&parts.registry).map_err(super::DriverStartError::Metrics)?;
        let (handle, inbox) = EngineInbox::open(parts, config.environment.clock.clone())?;
        let links = Arc::new(QuicLinks {
            network: ArcSwapOption::empty(),
            identity: ArcSwap::new(identity),
        });
        let (stop, stopping) = oneshot::channel();
        let (started, ready) = oneshot::channel();
        let (ended_tx, ended) = oneshot::channel();
        let supervisor = Supervisor {
            config,
            inbox,
            metrics,
            links: Arc::clone(&links),
            stopping,
            started: Some(started),
            backoff: RestartBackoff::default(),
            pause: Duration::ZERO,
            _ended: ended_tx,
        };
        if supervisor.config.environment.allow_threads {
            std::thread::Builder::new()
                .name("replication".into())
                .spawn(move || supervisor.run_on_thread())?;
        } else {
            tokio::spawn(supervisor.run_as_task());
        }

        let address = ready.await.map_err(|_| ClusterStartError::Ended)??;
        Ok(Self {
            handle,
            address,
            network: Arc::new(NetworkHandle(Links::Quic(links))),
            stop,
            ended,
        })
    }

    /// Starts replication on the current runtime, linked with all nodes of an in-memory network.
    /// They count as seeds that answer at once, in addition to `parts.silent_seeds`, which never
    /// answer. The node has no address, and does not restart after a panic.
    ///
    /// # Errors
    /// Fails if a metric is already registered, or the system's random source fails.
    pub fn run_in_memory(
        net: &MemoryNet,
        parts: EventLoopParts,
        clock: Clock,
    ) -> Result<Self, ClusterStartError> {
        let (stop, stopping) = oneshot::channel();
        let (ended_tx, ended) = oneshot::channel();
        let (handle, transport) = net.spawn(parts, clock, stopping, ended_tx)?;

        Ok(Self {
            handle,
            address: (Ipv4Addr::UNSPECIFIED, 0).into(),
            network: Arc::new(NetworkHandle(Links::Memory(transport))),
            stop,
            ended,
        })
    }

    /// Returns the handle through which requests use replication.
    pub fn handle(&self) -> &ReplicationHandle {
        &self.handle
    }

    /// Returns the handle for peer queries and certificate changes.
    pub fn network(&self) -> &Arc<NetworkHandle> {
        &self.network
    }

    /// Every process that gossip knows, except this node.
    pub fn members(&self) -> Vec<MemberInfo> {
        let network = self.network.quic();
        network.as_ref().map_or_else(Vec::new, |n| n.members())
    }

    /// The links that are up.
    pub fn links(&self) -> Vec<LinkInfo> {
        let network = self.network.quic();
        network.as_ref().map_or_else(Vec::new, |n| n.links())
    }

    /// Returns the address that this node advertises.
    pub fn advertise(&self) -> SocketAddr {
        let network = self.network.quic();
        network.as_ref().map_or(self.address, |n| n.advertise())
    }

    /// Flushes the queues, closes the links and stops the thread. Drain the node first to avoid
    /// losing tickets.
    pub async fn shutdown(self) {
        // An error means that the thread has ended by itself.
        self.stop.send(()).ok();
        self.ended.await.ok();
    }
}

/// A handle to the current incarnation's network and certificate. It stays valid across restarts of
/// replication.
pub struct NetworkHandle(Links);

enum Links {
    Quic(Arc<QuicLinks>),
    Memory(MemoryTransport),
}

struct QuicLinks {
    /// Empty between two runs.
    network: ArcSwapOption<Network>,
    identity: ArcSwap<NodeIdentity>,
}

impl std::fmt::Debug for NetworkHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("NetworkHandle")
    }
}

impl NetworkHandle {
    /// Sends a query to another node.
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
        if let Links::Memory(transport) = &self.0 {
            return transport.query(node, query, limit).await;
        }

        let network = self.quic().ok_or(PeerQueryError::NoLink)?;
        network.query(node, query, limit).await
    }

    /// The addresses of all members, dead ones included.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let members = self.quic().map(|network| network.members());
        members
            .into_iter()
            .flatten()
            .map(|member| member.address)
            .collect()
    }

    /// Switches to a renewed certificate; see [`Network::set_identity`].
    ///
    /// # Errors
    /// Fails if the certificate is unusable or for another node. The old one stays in use.
    pub fn set_identity(&self, identity: Arc<NodeIdentity>) -> Result<(), NetworkError> {
        let Links::Quic(links) = &self.0 else {
            return Ok(());
        };

        if let Some(network) = &*links.network.load() {
            network.set_identity(&identity)?;
        }
        links.identity.store(identity);
        Ok(())
    }

    /// Returns the QUIC network, if one is running.
    fn quic(&self) -> Option<Arc<Network>> {
        match &self.0 {
            Links::Quic(links) => links.network.load_full(),
            Links::Memory(_) => None,
        }
    }
}

/// How a run of the network and the engine ended.
enum RunOutcome {
    /// Shutdown was requested, or all handles were dropped.
    Stopped,
    /// The engine panicked, or could not start.
    EngineFailed(String),
    /// A task of the network panicked, perhaps while it held one of QUIC's locks.
    NetworkPanicked(String),
    /// The other nodes have another ticket time, and this node continues with theirs.
    ClockOverruled,
}

/// Runs the network and the engine on the replication thread, and restarts them until shutdown.
struct Supervisor {
    config: NetworkConfig,
    inbox: EngineInbox,
    metrics: LinkMetrics,
    links: Arc<QuicLinks>,
    stopping: oneshot::Receiver<()>,
    /// Receives the result of the first start.
    started: Option<oneshot::Sender<Result<SocketAddr, ClusterStartError>>>,
    backoff: RestartBackoff,
    /// The delay before the next run.
    pause: Duration,
    /// Dropped last, which tells the owner that replication has ended.
    _ended: oneshot::Sender<()>,
}

impl Supervisor {
    /// Gives each run a runtime of its own, which takes the run's remaining tasks with it.
    fn run_on_thread(mut self) {
        loop {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .max_blocking_threads(MAX_BLOCKING_THREADS)
                .enable_all()
                .build();
            let runtime = match runtime {
                Ok(runtime) => runtime,
                Err(error) => return self.report_started(Err(error.into())),
            };

            let started_at = clock::instant();
            let outcome = runtime.block_on(self.run_once());
            if matches!(outcome, RunOutcome::NetworkPanicked(_)) {
                // Dropping a task that waits for a poisoned lock panics again, and a panic during a panic ends the
                // process.
                std::mem::forget(runtime);
            } else {
                // A DNS lookup that hangs must not delay the next run, or the exit.
                runtime.shutdown_background();
            }

            if self.prepare_restart(outcome, started_at).is_break() {
                return;
            }
        }
    }

    /// Runs on the caller's runtime, where the remaining tasks of a run stay halted.
    async fn run_as_task(mut self) {
        loop {
            let started_at = clock::instant();
            let outcome = self.run_once().await;
            if self.prepare_restart(outcome, started_at).is_break() {
                return;
            }
        }
    }

    /// Decides whether another run follows the one that began at `started_at`.
    fn prepare_restart(&mut self, outcome: RunOutcome, started_at: Instant) -> ControlFlow<()> {
        self.pause = self.backoff.next_delay(started_at + self.pause);
        match outcome {
            RunOutcome::Stopped => return ControlFlow::Break(()),
            RunOutcome::ClockOverruled => {
                // Log reference: clock/ticket-time | The node was alone when it started | None. It adopts the ticket time of the others
                tracing::warn!(
                    "ticket time differs from the majority; adopting theirs and bootstrapping again. The tickets are kept"
                );
            }
            RunOutcome::EngineFailed(why) | RunOutcome::NetworkPanicked(why) => {
                // Log reference: cluster/fault | A bug. Sessions are preserved | Report it
                tracing::error!(
                    why,
                    pause = ?self.pause,
                    "replication failed and is restarting; report this bug. The tickets are kept"
                );
                self.metrics.record_restart("engine");
            }
        }

        self.metrics.reset_links();
        if let Err(error) = self.next_incarnation() {
            // Log reference: cluster/stopped
            tracing::error!(%error, "cannot restart replication");
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Makes the next run a new incarnation, so that peers do not confuse it with the one whose
    /// votes are lost (rule 1).
    fn next_incarnation(&mut self) -> io::Result<()> {
        let incarnation = fresh_incarnation()?;
        self.config.me.incarnation = incarnation;
        self.config.generation = clock::wall_ms().as_millis().max(self.config.generation + 1);
        self.inbox.prepare_restart(incarnation);
        Ok(())
    }

    /// Warns once when the kernel gives a smaller buffer than requested.
    fn check_receive_buffer(&self) {
        let environment = &self.config.environment;
        self.metrics
            .set_receive_buffer(environment.receive_buffer_bytes.load(Relaxed));
        if let Some(advice) = environment.advice()
            && self.inbox.shared.advice.set(advice.clone()).is_ok()
        {
            tracing::warn!("{advice}");
        }
    }

    fn report_started(&mut self, started: Result<SocketAddr, ClusterStartError>) {
        if let Some(sender) = self.started.take() {
            // The caller may be gone.
            sender.send(started).ok();
        }
    }

    async fn run_once(&mut self) -> RunOutcome {
        if timeout(self.pause, &mut self.stopping).await.is_ok() {
            return RunOutcome::Stopped;
        }
        let identity = self.links.identity.load_full();
        let ring = self.inbox.shared.keyring.load_full();
        let metrics = self.metrics.clone();
        let started = Network::start(self.config.clone(), &identity, ring, metrics).await;
        let started = started
            .map_err(ClusterStartError::from)
            .and_then(|started| Ok((started, self.inbox.build_engine()?)));
        let ((network, events), engine) = match started {
            Ok(started) => started,
            Err(error) if self.started.is_none() => {
                return RunOutcome::EngineFailed(error.to_string());
            }
            Err(error) => {
                self.report_started(Err(error));
                return RunOutcome::Stopped;
            }
        };
        self.check_receive_buffer();
        let address = network.advertise();
        self.links.network.store(Some(Arc::new(network.clone())));
        self.report_started(Ok(address));
        let outcome = tokio::select! {
            served = catch_panic(self.inbox.serve(engine, network.clone(), events)) => {
                match served {
                    Ok(overruled) if overruled => RunOutcome::ClockOverruled,
                    Ok(_) => RunOutcome::Stopped,
                    Err(panic) => RunOutcome::EngineFailed(panic.to_string()),
                }
            }
            why = network.wait_for_panic() => RunOutcome::NetworkPanicked(why),
            _ = &mut self.stopping => RunOutcome::Stopped,
        };
        self.config.generation = network.generation();
        if matches!(outcome, RunOutcome::Stopped | RunOutcome::ClockOverruled) {
            network.shutdown().await;
        }

        network.halt();
        self.links.network.store(None);
        outcome
    }
}
