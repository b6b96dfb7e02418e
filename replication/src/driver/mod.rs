//! The driver: gives the engine a clock, random numbers and a network, and gives requests a
//! [`ReplicationHandle`].
//!
//! [`network::Network`] is the real transport: links to every peer over QUIC with mutual TLS, lanes of
//! sealed envelopes, and gossip over the same links; [`memory`] joins nodes of one process without a
//! network. [`pki`] makes the cluster's certificates, [`tls`] checks and uses them.
//!
//! Files import each other in one direction. What the tasks of a network share is in `shared`, and it knows none of them. Above
//! it is what happens on one link: `hello`, `lane`, `intake`, `questions` and `link`. Then come those who make links, `dial` and
//! `accept`; those who find nodes, `seeds`, `members` and `gossip`; and [`network`], which starts them all.
//!
//! It runs on its own thread with a single-threaded runtime, because a message that changes threads
//! between the socket and the engine takes three times as long.

mod accept;
mod advertise;
pub mod bans;
mod board;
mod clock;
pub mod config;
mod congestion;
#[cfg(test)]
mod congestion_tests;
mod dial;
pub mod environment;
mod event_loop;
mod frames;
mod gossip;
mod gossip_filter;
pub mod gossip_keys;
mod gossip_transport;
pub mod gossip_wire;
mod half_open;
mod handle;
mod hello;
mod inbox;
mod lane;
mod last_heard;
mod link;
pub mod link_metrics;
pub mod link_report;
mod log;
mod lookup;
mod members;
pub mod memory;
mod metrics;
pub mod network;
mod notices;
mod panic_guard;
mod peers;
pub mod pki;
mod probe;
mod queries;
mod queue;
mod quic;
mod reachability_metrics;
mod reader;
mod removals;
mod restarts;
mod seeds;
mod shared;
mod socket;
mod start;
pub mod tls;
mod transport;
mod unreachable;

use std::sync::Arc;

use castor_proto::ids::{Incarnation, NodeName};
use castor_proto::seal::keyring::KeyRing;
use prometheus::Registry;
use tokio::sync::mpsc;

pub use advertise::{choose_advertise_address, source_address_for};
pub use bans::BanList;
pub use board::{GossipBoard, GossipNotes, IncomingQuery, notes_in_namespace};
pub use clock::{Clock, fill_random, wall_ms};
pub use config::NetworkConfig;
pub use handle::{
    NodeMilestones, Readiness, ReplicationError, ReplicationHandle, logout_deliveries,
};
pub use link_metrics::LinkMetrics;
pub use lookup::TicketLookup;
pub use metrics::{ReplicationMetrics, member_state_label};
pub use network::Network;
pub use peers::LinkInfo;
pub use queries::PeerQueryError;
pub use shared::MemberInfo;
pub use start::{Cluster, ClusterStartError, NetworkHandle, ReplicationSettings};
pub use transport::{NetEvent, Transport};
pub use unreachable::{SeedProblem, UnreachableSeed};

use crate::engine;
use inbox::EngineInbox;

/// What the event loop is started with.
pub struct EventLoopParts {
    /// This node's name.
    pub node: NodeName,
    /// This process start; new for every start.
    pub incarnation: Incarnation,
    /// The cluster's keys.
    pub keyring: Arc<KeyRing>,
    /// How many configured seeds have not answered yet.
    pub silent_seeds: usize,
    /// Where metrics are registered.
    pub registry: Registry,
    /// Adjusts the engine's settings before the start.
    pub tune: Box<dyn FnOnce(&mut engine::Config) + Send>,
    /// Key of state digests; equal on all nodes.
    pub digest_key: [u8; 32],
    /// What the application tells the other nodes; the network has the same one.
    pub board: Arc<GossipBoard>,
}

impl std::fmt::Debug for EventLoopParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EventLoopParts({})", self.node)
    }
}

/// Why replication does not start.
#[derive(Debug, thiserror::Error)]
pub enum DriverStartError {
    /// A metric is registered twice.
    #[error("metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// The operating system refuses something.
    #[error("{0}")]
    System(#[from] std::io::Error),
}

/// Draws a random incarnation number.
///
/// # Errors
/// The operating system gives no random numbers.
pub fn fresh_incarnation() -> Result<Incarnation, std::io::Error> {
    let mut bytes = [0; 16];
    fill_random(&mut bytes)?;
    Ok(Incarnation(bytes))
}

/// Puts an engine on a transport. The future runs until every handle is gone.
///
/// # Errors
/// A metric is registered twice, or the operating system gives no random numbers.
pub fn assemble<T: Transport>(
    parts: EventLoopParts,
    transport: T,
    events: mpsc::Receiver<NetEvent>,
    clock: Clock,
) -> Result<(ReplicationHandle, impl Future<Output = ()> + Send), DriverStartError> {
    let (handle, mut inbox) = EngineInbox::open(parts, clock)?;
    let engine = inbox.build_engine()?;
    let run = async move {
        inbox.serve(engine, transport, events).await;
    };
    Ok((handle, run))
}
