//! The state that all network tasks share. It depends on none of them.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use castor_proto::hello::ClusterTag;
use castor_proto::ids::{Member, ZoneName};
use castor_proto::message::{FAST_LANE_STREAMS, Lane, Phase};
use castor_proto::seal::{KeyRing, NodeSigner};
use castor_proto::version::{MIN_UNRESTRICTED, VersionRange, WireVersion};
use chitchat::ChitchatMessage;
use quinn::{ClientConfig, Endpoint, ServerConfig};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::clock;
use super::config::NetworkConfig;
use super::failure_detector::LastHeard;
use super::gossip_filter::ProcessFilter;
use super::link_metrics::{LinkMetrics, lane_name};
use super::panic_guard::PanicFuse;
use super::peers::LinkRegistry;
use super::removals::PublishedRemovals;
use super::socket::{KnownAddresses, canonical};
use super::transport::NetEvent;
use crate::engine::{HostClock, UpgradeState};

/// Shortest time between two log lines for the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// A member as gossip sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    /// Name and the incarnation of its highest generation.
    pub member: Member,
    /// Its start time.
    pub generation: u64,
    /// Its advertised address.
    pub address: SocketAddr,
    /// Whether the failure detector believes it alive.
    pub alive: bool,
    /// The phase that it publishes.
    pub phase: Option<Phase>,
    /// The zone that it publishes.
    pub zone: Option<ZoneName>,
    /// Whether it keeps a journal.
    pub has_journal: bool,
    /// Whether it can also set a journal aside.
    pub has_archive: bool,
    /// The wire versions it speaks, as text.
    pub wire: Option<String>,
    /// Its published clock state.
    pub clock: Option<HostClock>,
    /// Its published upgrade state.
    pub upgrade: UpgradeState,
}

/// A gossip message and the advertised address of its sender.
pub(super) type ReceivedGossip = (SocketAddr, ChitchatMessage);

/// The TLS configuration and signing key of the current certificate.
pub(super) struct LinkCredentials {
    pub(super) client: ClientConfig,
    pub(super) server: Arc<ServerConfig>,
    pub(super) signer: Arc<NodeSigner>,
    pub(super) installation: Option<String>,
}

pub(super) struct NetworkState {
    pub(super) me: Member,
    pub(super) config: NetworkConfig,
    pub(super) cluster: String,
    pub(super) cluster_tag: ClusterTag,
    /// Where peers reach this node.
    pub(super) advertise: watch::Sender<SocketAddr>,
    pub(super) endpoint: Endpoint,
    pub(super) known_addresses: KnownAddresses,
    pub(super) metrics: LinkMetrics,
    pub(super) ring: ArcSwap<KeyRing>,
    pub(super) credentials: watch::Sender<Arc<LinkCredentials>>,
    pub(super) registry: Mutex<LinkRegistry>,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) clock: watch::Sender<Option<HostClock>>,
    pub(super) upgrade: watch::Sender<UpgradeState>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) gossip_in: mpsc::Sender<ReceivedGossip>,
    /// New addresses that need a dialer.
    pub(super) dial_queue: mpsc::Sender<SocketAddr>,
    /// Addresses to gossip with at once, because a link to them has come up.
    pub(super) gossip_now: mpsc::Sender<SocketAddr>,
    pub(super) members: watch::Sender<Vec<MemberInfo>>,
    pub(super) last_heartbeat: LastHeard,
    pub(super) last_gossip: LastHeard,
    /// The start time by which gossip knows this process; incremented when gossip restarts.
    pub(super) generation: AtomicU64,
    /// The latest version of this process's gossip state.
    pub(super) gossip_version: AtomicU64,
    pub(super) process_filter: Mutex<ProcessFilter>,
    /// Blown when one of the network's tasks panics.
    pub(super) fuse: PanicFuse,
    pub(super) removals: watch::Sender<PublishedRemovals>,
    pub(super) events: mpsc::Sender<NetEvent>,
    pub(super) sequences: [AtomicU64; Lane::ALL.len()],
    /// When a refusal for each reason was last logged.
    pub(super) last_logged_at: Mutex<HashMap<&'static str, Instant>>,
}

impl NetworkState {
    /// Sends an event to the event loop; waits while that is behind. An event is lost only when the
    /// event loop is gone.
    pub(super) async fn emit(&self, event: NetEvent) {
        let _ = self.events.send(event).await;
    }

    pub(super) fn advertise(&self) -> SocketAddr {
        *self.advertise.borrow()
    }

    /// Returns the wire versions that this node accepts. Once the upgrade is finished, these are only
    /// the ones that restrict nothing.
    pub(super) fn wire_versions(&self) -> VersionRange {
        self.wire_versions_in(*self.upgrade.borrow())
    }

    fn wire_versions_in(&self, upgrade: UpgradeState) -> VersionRange {
        let all = self.config.wire;
        match upgrade {
            UpgradeState::Finished => VersionRange {
                min: MIN_UNRESTRICTED.number().max(all.min).min(all.max),
                ..all
            },
            UpgradeState::None | UpgradeState::Open => all,
        }
    }

    /// Waits until links of this wire version are no longer allowed. One can come up while the upgrade is being
    /// finished.
    pub(super) async fn wait_until_obsolete(&self, wire: WireVersion) {
        let mut upgrades = self.upgrade.subscribe();
        let is_obsolete =
            |upgrade: &UpgradeState| wire.number() < self.wire_versions_in(*upgrade).min;
        // The sender lives as long as the network.
        let _ = upgrades.wait_for(is_obsolete).await;
    }

    /// Starts a dialer for this address, unless it has one.
    pub(super) fn dial(&self, address: SocketAddr) {
        let address = canonical(address);
        let is_own = address == self.advertise() || address.port() == 0;
        if !is_own && self.registry().track_address(address, clock::instant()) {
            // The queue has room for every address that the registry accepts.
            let _ = self.dial_queue.try_send(address);
        }
    }

    /// Dials this address immediately, skipping any backoff.
    pub(super) fn dial_now(&self, address: SocketAddr) {
        self.dial(address);
        self.registry()
            .dialer_waker(&canonical(address))
            .notify_one();
    }

    pub(super) fn process_filter(&self) -> MutexGuard<'_, ProcessFilter> {
        self.process_filter
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn registry(&self) -> MutexGuard<'_, LinkRegistry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the next envelope sequence number. A lane has one counter for all peers, so the
    /// numbers increase even across reconnects. The remainder modulo [`FAST_LANE_STREAMS`]
    /// identifies the stream of the fast lane.
    pub(super) fn next_sequence(&self, lane: Lane, part: usize) -> u64 {
        let next = self.sequences[lane as usize].fetch_add(1, Ordering::Relaxed) + 1;
        next * FAST_LANE_STREAMS as u64 + part as u64
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stop.borrow()
    }

    /// Returns when the network is shutting down.
    pub(super) async fn stopping(&self) {
        let mut stop = self.stop.subscribe();
        // An error means that the sender is gone, and so is the network.
        let _ = stop.wait_for(|stop| *stop).await;
    }

    /// Counts a message, or a batch, that no envelope can carry.
    pub(super) fn report_oversize(&self, to: &Member, lane: Lane, bytes: usize) {
        let lane = lane_name(lane);
        self.metrics.oversize(to.node.as_str(), lane).inc();
        if self.should_log("too_large_to_send") {
            // Log reference: cluster/oversize | A bug | Report it
            tracing::error!(peer = %to.node, lane, bytes, "a message too large to send was dropped");
        }
    }

    /// Limits logging to one line per reason every five seconds, so that an attacker cannot flood
    /// the log. Metrics still count every refusal.
    pub(super) fn should_log(&self, reason: &'static str) -> bool {
        let now = clock::instant();
        let mut logged = self
            .last_logged_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let due = logged
            .get(reason)
            .is_none_or(|last| now.duration_since(*last) > LOG_INTERVAL);
        if due {
            logged.insert(reason, now);
        }
        due
    }
}
