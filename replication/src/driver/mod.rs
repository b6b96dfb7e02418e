//! The driver: gives the engine a clock, random numbers and a network, and gives requests a
//! [`Handle`].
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
mod carrier;
mod clock;
pub mod config;
mod contain;
mod crowd;
mod dial;
mod event_loop;
mod frames;
mod gossip;
pub mod gossip_keys;
pub mod gossip_wire;
mod half_open;
mod handle;
mod hello;
mod inbox;
mod intake;
mod lane;
mod link;
pub mod link_metrics;
mod log;
mod look_up;
mod members;
pub mod memory;
mod metrics;
#[cfg(test)]
mod narrow;
pub mod network;
mod notices;
mod peers;
pub mod pki;
mod probe;
mod questions;
mod queue;
mod quic;
pub mod reach;
mod reach_metrics;
mod removals;
mod restarts;
mod seeds;
mod shared;
mod silence;
mod socket;
mod start;
pub mod surroundings;
pub mod tls;
mod transport;
mod unreachable;
mod window;

use std::sync::Arc;

use castor_proto::ids::{Incarnation, NodeName};
use castor_proto::seal::keyring::KeyRing;
use prometheus::Registry;
use tokio::sync::mpsc;

pub use advertise::{fitting, source_for};
pub use bans::Bans;
pub use board::{Board, Notes, Question, of_part};
pub use clock::{Clock, entropy, wall_ms};
pub use config::NetworkConfig;
pub use handle::{Handle, Progress, Readiness, RequestError, logout_deliveries};
pub use link_metrics::LinkMetrics;
pub use look_up::LookUp;
pub use metrics::{Metrics, state_of};
pub use network::Network;
pub use peers::LinkInfo;
pub use questions::Unanswered;
pub use shared::MemberInfo;
pub use start::{Cluster, ClusterError, Present, Settings};
pub use transport::{NetEvent, Transport};
pub use unreachable::{SeedProblem, UnreachableSeed};

use crate::engine;
use inbox::Inbox;

/// What the event loop is started with.
pub struct Parts {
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
    pub board: Arc<Board>,
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Parts({})", self.node)
    }
}

/// Why replication does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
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
    entropy(&mut bytes)?;
    Ok(Incarnation(bytes))
}

/// Puts an engine on a transport. The future runs until every handle is gone.
///
/// # Errors
/// A metric is registered twice, or the operating system gives no random numbers.
pub fn assemble<T: Transport>(
    parts: Parts,
    transport: T,
    events: mpsc::Receiver<NetEvent>,
    clock: Clock,
) -> Result<(Handle, impl Future<Output = ()> + Send), StartError> {
    let (handle, mut inbox) = Inbox::open(parts, clock)?;
    let engine = inbox.engine()?;
    let run = async move {
        inbox.serve(engine, transport, events).await;
    };
    Ok((handle, run))
}
