//! One node on a simulated host: everything that `castor serve` starts, except its sockets, threads
//! and signals.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use castor_authn::costs::DummyHashKey;
use castor_authn::file::FileAuthenticator;
use castor_authn::password::HashPool;
use castor_config as config;
use castor_node::app::assembly::Assembly;
use castor_node::app::components::BaseComponents;
use castor_node::app::replica;
use castor_node::app::routers::{close_when_draining, open_audit};
use castor_ops::metrics::Metrics;
use castor_preflight::problem;
use castor_preflight::{self, NodeInputs};
use castor_proto::time::WallMs;
use castor_replication::driver::environment::NetworkEnvironment;
use castor_replication::driver::{
    Clock, LinkMetrics, MemberInfo, Network, ReplicationHandle, assemble,
};
use castor_server::{ListenerLimits, ListenerOptions, RunningListener, ServerMetrics};
use castor_util::clock::{Clock as WallClock, Rng};

use crate::clock::START_WALL_MS;
use crate::files::ConfigFiles;
use crate::{provider, socket, tcp};

/// The number of nodes in the cluster.
pub const NODES: usize = 3;
pub const PEER_PORT: u16 = 8445;
pub const HTTP_PORT: u16 = 8443;

pub type BoxError = Box<dyn std::error::Error>;

/// A node's name, also as a host of the simulated network.
pub fn name(index: usize) -> String {
    format!("n{index}")
}

/// A running node.
pub struct TurmoilNode {
    pub handle: ReplicationHandle,
    network: Network,
    _http: RunningListener,
}

impl TurmoilNode {
    /// Starts a node on the simulated host that calls this.
    pub async fn start(
        index: usize,
        address: IpAddr,
        files: Rc<ConfigFiles>,
    ) -> Result<Self, BoxError> {
        let elapsed = turmoil::sim_elapsed().unwrap_or_default();
        let wall = WallMs::from_millis(START_WALL_MS + u64::try_from(elapsed.as_millis())?);
        let wall_clock = WallClock::manual(wall);
        let inputs = load_inputs(index, &files, &wall_clock)?;
        let metrics = Metrics::new(castor_proto::version::CURRENT.number())?;
        let registry = metrics.registry().clone();
        // Bind before joining the cluster, as the server does.
        let listener = tcp::listen(HTTP_PORT).await?;

        let advertise = SocketAddr::new(address, PEER_PORT);
        let (mut net, parts) = replica::build_replica_parts(&inputs, advertise, &registry)?;
        net.generation = wall.as_millis();
        net.environment = NetworkEnvironment {
            bind: Arc::new(socket::bind),
            provider: provider::provider(),
            allow_threads: false,
            receive_buffer_bytes: Arc::default(),
        };
        let link_metrics = LinkMetrics::register(&registry)?;
        let ring = Arc::clone(inputs.keys.ring());
        let (network, events) = Network::start(net, &inputs.identity, ring, link_metrics).await?;
        let (handle, event_loop) =
            assemble(parts, network.clone(), events, Clock::simulated(wall))?;
        tokio::spawn(event_loop);

        let audit = open_audit(&inputs, listener.listen(), &wall_clock, &metrics)?;
        let base = BaseComponents {
            voter_file: None,
            handle: handle.clone(),
            network: None,
            stored: None,
            audit,
            metrics,
            clock: wall_clock,
            rng: Rng::system(),
            logging: None,
            mail_retry_delays: &[],
        };
        let routers = Assembly::new(&inputs, base)?.routers;
        let options = ListenerOptions {
            name: "http",
            limits: ListenerLimits::from(&inputs.loaded.config.http),
            tls: None,
            closing: close_when_draining(&routers.health),
            admission: None,
            should_reject: None,
            extra_time: None,
            metrics: ServerMetrics::register(&registry)?,
        };
        Ok(Self {
            handle,
            network,
            _http: castor_server::run(listener, routers.http, options),
        })
    }

    /// Returns the number of live peers according to gossip, and the number of links.
    pub fn peer_counts(&self) -> (usize, usize) {
        let alive = |member: &MemberInfo| member.alive;
        let alive = self.network.members().into_iter().filter(alive).count();
        (alive, self.network.links().len())
    }
}

/// Reads the files of a node as the server does, but without the threads that check passwords.
fn load_inputs(
    index: usize,
    files: &ConfigFiles,
    clock: &WallClock,
) -> Result<NodeInputs, BoxError> {
    let rng = Rng::system();
    let loaded = config::load(&files.sources(index))?;
    let mut inputs = castor_preflight::check(loaded, clock, &rng)
        .map_err(|problems| problem::format_lines(&problems))?;
    let pool = Arc::new(HashPool::inline());
    let key = DummyHashKey::from_keyring(inputs.keys.ring());
    let users = FileAuthenticator::open(files.path("users.toml"), pool, key, rng)?;
    inputs.users = Arc::new(users);
    Ok(inputs)
}

/// Sleeps in simulated time.
pub async fn sleep_ms(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}
