//! What the tasks of a network share. It knows none of them.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use castor_proto::hello::ClusterTag;
use castor_proto::ids::{Member, WallMs, ZoneName};
use castor_proto::message::{FAST_LANE_STREAMS, Lane, Phase};
use castor_proto::seal::{KeyRing, NodeSigner};
use castor_proto::version::{VersionRange, WireVersion};
use chitchat::ChitchatMessage;
use quinn::{ClientConfig, Endpoint, ServerConfig};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::clock;
use super::config::NetworkConfig;
use super::gossip_filter::ProcessFilter;
use super::last_heard::LastHeard;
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
    pub generation: WallMs,
    /// The address at which it says it can be reached.
    pub address: SocketAddr,
    /// Whether the failure detector believes it alive.
    pub alive: bool,
    /// The phase that it publishes.
    pub phase: Option<Phase>,
    /// The zone that it publishes.
    pub zone: Option<ZoneName>,
    /// The wire versions it speaks, as text.
    pub wire: Option<String>,
    /// What it publishes about its time.
    pub clock: Option<HostClock>,
    /// What it publishes about the cluster's upgrade.
    pub upgrade: UpgradeState,
}

/// A message of gossip and the advertised address of its sender.
pub(super) type ReceivedGossip = (SocketAddr, ChitchatMessage);

/// The identity in force, ready for calls.
pub(super) struct LinkCredentials {
    pub(super) client: ClientConfig,
    pub(super) server: Arc<ServerConfig>,
    pub(super) signer: Arc<NodeSigner>,
    pub(super) installation: Option<String>,
}

/// What all tasks of a network share.
pub(super) struct NetworkState {
    pub(super) me: Member,
    pub(super) config: NetworkConfig,
    pub(super) cluster: String,
    pub(super) cluster_tag: ClusterTag,
    /// Where peers reach this node.
    pub(super) advertise: watch::Sender<SocketAddr>,
    pub(super) endpoint: Endpoint,
    pub(super) known: KnownAddresses,
    pub(super) metrics: LinkMetrics,
    pub(super) ring: ArcSwap<KeyRing>,
    pub(super) credentials: watch::Sender<Arc<LinkCredentials>>,
    pub(super) registry: Mutex<LinkRegistry>,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) clock: watch::Sender<Option<HostClock>>,
    pub(super) upgrade: watch::Sender<UpgradeState>,
    pub(super) stop: watch::Sender<bool>,
    pub(super) gossip_in: mpsc::Sender<ReceivedGossip>,
    /// Addresses that nobody calls yet.
    pub(super) dial_queue: mpsc::Sender<SocketAddr>,
    /// Addresses to gossip with at once, because a link to them has come up.
    pub(super) gossip_now: mpsc::Sender<SocketAddr>,
    pub(super) members: watch::Sender<Vec<MemberInfo>>,
    pub(super) last_heard: LastHeard,
    /// The start time by which gossip knows this process; rises when gossip starts again.
    pub(super) generation: AtomicU64,
    /// The newest version of what this process publishes by gossip.
    pub(super) gossip_version: AtomicU64,
    pub(super) process_filter: Mutex<ProcessFilter>,
    /// Blown when one of the network's tasks panics.
    pub(super) fuse: PanicFuse,
    /// The removed members that this node tells its peers of.
    pub(super) removals: watch::Sender<PublishedRemovals>,
    pub(super) events: mpsc::Sender<NetEvent>,
    pub(super) sequences: [AtomicU64; Lane::ALL.len()],
    /// When a refusal for each reason was last logged.
    pub(super) logged: Mutex<HashMap<&'static str, Instant>>,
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

    /// The wire versions that this node speaks now: none of an older release once the upgrade is
    /// finished.
    pub(super) fn wire_versions(&self) -> VersionRange {
        self.wire_versions_in(*self.upgrade.borrow())
    }

    fn wire_versions_in(&self, upgrade: UpgradeState) -> VersionRange {
        let all = self.config.wire;
        match upgrade {
            UpgradeState::Finished => VersionRange {
                min: all.max,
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

    /// Has this address called from now on, unless it is being called already.
    pub(super) fn dial(&self, address: SocketAddr) {
        let address = canonical(address);
        let is_own = address == self.advertise() || address.port() == 0;
        if !is_own && self.registry().track_address(address, clock::instant()) {
            // There is a place for each address that the registry takes.
            let _ = self.dial_queue.try_send(address);
        }
    }

    /// Has this address called now, because a peer is there.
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

    /// One counter per lane for all peers: the numbers rise for each of them, even across links. The
    /// remainder of a number divided by [`FAST_LANE_STREAMS`] tells which stream of the fast lane it is for.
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

    /// Whether to log a refusal for this reason: one line in five seconds, so that a stranger cannot
    /// fill the log. Every refusal is counted.
    pub(super) fn should_log(&self, reason: &'static str) -> bool {
        let now = clock::instant();
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let due = logged
            .get(reason)
            .is_none_or(|last| now.duration_since(*last) > LOG_INTERVAL);
        if due {
            logged.insert(reason, now);
        }
        due
    }
}
