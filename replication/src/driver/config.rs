//! The configuration of the peer network.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use castor_proto::ids::{Member, ZoneName};
use castor_proto::message::Phase;
use castor_proto::version::VersionRange;

use super::board::GossipBoard;
use super::clock;
use super::environment::NetworkEnvironment;

/// The settings of a peer network.
#[derive(Clone, Debug)]
pub struct NetworkConfig {
    /// This node's name and incarnation.
    pub me: Member,
    /// The zone that this node announces.
    pub zone: Option<ZoneName>,
    /// Whether it keeps a journal.
    pub has_journal: bool,
    /// The gossip generation: the wall clock at startup, which increases with every restart.
    pub generation: u64,
    /// Where to listen; port 0 takes a free one.
    pub listen: SocketAddr,
    /// Where peers reach this node; port 0 stands for the port listened on.
    pub advertise: SocketAddr,
    /// The `host:port` that `advertise` was resolved from, if any. The node follows changes of its
    /// address.
    pub advertise_name: Option<String>,
    /// The seeds, as `host:port`. They are dialed indefinitely, so that a partition heals.
    pub seeds: Vec<String>,
    /// Peer addresses from before this process started. They are dialed for a while, in case DNS
    /// fails.
    pub last_addresses: Vec<SocketAddr>,
    /// Wire versions to speak (`cluster.wire_max` may cap them).
    pub wire: VersionRange,
    /// The initial phase to announce.
    pub phase: Phase,
    /// How long a "name in use" refusal is retried before it is fatal. It exceeds the time that
    /// peers need to notice that an earlier process is gone.
    pub name_conflict_timeout: Duration,
    /// How long an address is still dialed after it was last mentioned.
    pub forget_after: Duration,
    /// Timing of the membership protocol.
    pub gossip: GossipSettings,
    /// The state shared with the server.
    pub board: Arc<GossipBoard>,
    /// The real or simulated system interfaces.
    pub environment: NetworkEnvironment,
}

impl NetworkConfig {
    /// Creates a configuration with default settings.
    #[must_use]
    pub fn new(me: Member, listen: SocketAddr, advertise: SocketAddr, seeds: Vec<String>) -> Self {
        Self {
            me,
            zone: None,
            has_journal: false,
            generation: clock::wall_ms().as_millis(),
            listen,
            advertise,
            advertise_name: None,
            seeds,
            last_addresses: Vec::new(),
            wire: VersionRange::SUPPORTED,
            phase: Phase::Empty,
            name_conflict_timeout: Duration::from_secs(3),
            forget_after: Duration::from_secs(300),
            gossip: GossipSettings::default(),
            board: Arc::default(),
            environment: NetworkEnvironment::default(),
        }
    }
}

/// Timing of the membership protocol.
#[derive(Clone, Debug)]
pub struct GossipSettings {
    /// The pause between two rounds while nothing changes.
    pub interval: Duration,
    /// How long a dead node stays a member.
    pub forget_after: Duration,
}

impl Default for GossipSettings {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(2),
            forget_after: Duration::from_secs(24 * 3_600),
        }
    }
}
