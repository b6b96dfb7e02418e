//! The driver: gives the engine a clock, random numbers and a network, and gives requests a
//! [`ReplicationHandle`].
//!
//! [`network::Network`] is the production transport: QUIC links with mutual TLS to every peer,
//! lanes of sealed envelopes, and gossip over the same links. [`memory`] connects the nodes of one
//! process without a network. [`pki`] creates the cluster's certificates, and [`tls`] verifies and
//! uses them.
//!
//! The modules are layered. At the bottom, `shared` holds the state that all network tasks share.
//! `hello`, `lane`, `reader`, `queries` and `link` operate a single link. `dial` and `accept`
//! establish links; `seeds`, `members` and `gossip` discover nodes; and [`network`] starts them
//! all.
//!
//! The driver runs on its own thread with a single-threaded runtime, because a message that changes
//! threads between the socket and the engine takes three times as long.

mod accept;
mod advertise;
pub mod bans;
mod barrier;
mod board;
mod clock;
pub mod config;
mod congestion;
#[cfg(test)]
mod congestion_tests;
mod dial;
pub mod environment;
mod event_loop;
mod failure_detector;
mod frames;
mod gossip;
mod gossip_filter;
pub mod gossip_keys;
mod gossip_rounds;
mod gossip_transport;
pub mod gossip_wire;
mod half_open;
mod handle;
mod hello;
mod inbox;
mod journal;
mod journal_commands;
mod lane;
mod link;
pub mod link_metrics;
pub mod link_report;
mod log;
mod lookup;
mod members;
pub mod memory;
mod metrics;
pub mod network;
mod node_tags;
mod notices;
mod panic_guard;
mod peers;
pub mod pki;
mod probe;
mod protocol_error;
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
mod tombstones;
mod transport;
mod unreachable;

use std::sync::Arc;

use castor_proto::ids::{Incarnation, NodeName};
use castor_proto::seal::keyring::KeyRing;
use prometheus::Registry;

pub use advertise::{choose_advertise_address, source_address_for};
pub use bans::BanList;
pub use board::{GossipBoard, GossipNotes, IncomingQuery, notes_in_namespace};
pub use clock::{Clock, fill_random, wall_ms};
pub use config::NetworkConfig;
pub use handle::{
    NodeMilestones, Readiness, ReplicationError, ReplicationHandle, logout_deliveries,
};
pub use journal::JournalJob;
pub use link_metrics::LinkMetrics;
pub use lookup::TicketLookup;
pub use metrics::{ReplicationMetrics, member_state_label};
pub use network::Network;
pub use peers::LinkInfo;
pub use queries::PeerQueryError;
pub use shared::MemberInfo;
pub use start::{Cluster, ClusterStartError, NetworkHandle, ReplicationSettings, digest_key};
pub use transport::{NetEvent, Transport};
pub use unreachable::{SeedProblem, UnreachableSeed};

use crate::engine;

/// The parameters of the event loop.
pub struct EventLoopParts {
    /// This node's name.
    pub node: NodeName,
    /// The incarnation, which must be new for every start.
    pub incarnation: Incarnation,
    /// The cluster's keys.
    pub keyring: Arc<KeyRing>,
    /// How many configured seeds have not answered yet.
    pub silent_seeds: usize,
    /// Where metrics are registered.
    pub registry: Registry,
    /// Adjusts the engine's settings before the start.
    pub tune: Box<dyn FnOnce(&mut engine::Config) + Send>,
    /// The hash key for entry digests. It must be the same on all nodes.
    pub digest_key: [u8; 32],
    /// The notes exchanged with other nodes. The network must use the same board.
    pub board: Arc<GossipBoard>,
}

impl std::fmt::Debug for EventLoopParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EventLoopParts({})", self.node)
    }
}

/// Why replication failed to start.
#[derive(Debug, thiserror::Error)]
pub enum DriverStartError {
    /// A metric is registered twice.
    #[error("metrics: {0}")]
    Metrics(#[from] prometheus::Error),
    /// A system call failed.
    #[error("{0}")]
    System(#[from] std::io::Error),
}

/// Generates a random incarnation.
///
/// # Errors
/// Fails if the system's random source is unavailable.
pub fn fresh_incarnation() -> Result<Incarnation, std::io::Error> {
    let mut bytes = [0; 16];
    fill_random(&mut bytes)?;
    Ok(Incarnation(bytes))
}
