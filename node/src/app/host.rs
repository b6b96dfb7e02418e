//! What a node takes from the machine that it runs on. Tests and the simulation replace this, and
//! nothing else in the node.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use castor_config::ListenAddress;
use castor_ops::logging::Logging;
use castor_replication::driver::tls::NodeIdentity;
use castor_replication::driver::{Cluster, ClusterStartError, EventLoopParts, NetworkConfig};
use castor_server::{BindError, Listener};
use castor_sso::mail;
use castor_util::clock::{Clock, Rng};

/// The environment of a node.
#[derive(Debug)]
pub struct Host {
    /// The wall clock.
    pub clock: Clock,
    /// The source of random numbers.
    pub rng: Rng,
    /// The listeners and the links to the peers.
    pub network: Arc<dyn HostNetwork>,
    /// The log output, whose level a reload changes.
    pub logging: Logging,
    /// The delays between attempts to send an email.
    pub mail_retry_delays: &'static [Duration],
}

impl Host {
    /// Returns the machine's own clock, random source and network.
    pub fn system(logging: Logging) -> Self {
        Self {
            clock: Clock::system(),
            rng: Rng::system(),
            network: Arc::new(SystemNetwork),
            logging,
            mail_retry_delays: &mail::RETRY_DELAYS,
        }
    }
}

/// Resolves to the running replica.
pub type ReplicationStart =
    Pin<Box<dyn Future<Output = Result<Cluster, ClusterStartError>> + Send>>;

/// The transport between a node and its clients and peers.
pub trait HostNetwork: std::fmt::Debug + Send + Sync {
    /// Binds a listener. A Unix socket is made accessible to `group`.
    ///
    /// # Errors
    ///
    /// Fails if the address is in use, is not local, or is not allowed.
    fn listen(&self, address: &ListenAddress, group: Option<u32>) -> Result<Listener, BindError>;

    /// Binds the cluster port and starts replication.
    fn start_replication(
        &self,
        config: NetworkConfig,
        identity: Arc<NodeIdentity>,
        parts: EventLoopParts,
    ) -> ReplicationStart;
}

/// The sockets of the operating system.
#[derive(Debug)]
pub struct SystemNetwork;

impl HostNetwork for SystemNetwork {
    fn listen(&self, address: &ListenAddress, group: Option<u32>) -> Result<Listener, BindError> {
        castor_server::bind(address, group)
    }

    fn start_replication(
        &self,
        config: NetworkConfig,
        identity: Arc<NodeIdentity>,
        parts: EventLoopParts,
    ) -> ReplicationStart {
        Box::pin(Cluster::run(config, identity, parts))
    }
}
