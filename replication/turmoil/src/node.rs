//! One node on a simulated host: everything that `castor serve` starts, except its sockets, threads
//! and signals.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use castor_authn::costs::NameKey;
use castor_authn::file::FileAuthenticator;
use castor_authn::password::HashPool;
use castor_config as config;
use castor_node::app::assembly::Assembly;
use castor_node::app::parts::Base;
use castor_node::app::replica;
use castor_node::app::routers::{closing, open_audit};
use castor_ops::metrics::Metrics;
use castor_ops::server::{self, Limits, Options, Running, ServerMetrics};
use castor_preflight::problem;
use castor_preflight::{self, Checked};
use castor_replication::driver::surroundings::Surroundings;
use castor_replication::driver::{Clock, Handle, LinkMetrics, MemberInfo, Network, assemble};
use castor_util::clock::{Clock as WallClock, Rng};

use crate::clock::START_WALL_MS;
use crate::files::Files;
use crate::{provider, socket, wire};

/// Nodes of a cluster.
pub const NODES: usize = 3;
/// Where nodes reach each other.
pub const PORT: u16 = 8445;
/// Where people and applications reach a node.
pub const HTTP_PORT: u16 = 8443;

pub type Fault = Box<dyn std::error::Error>;

/// A node's name, also as a host of the simulated network.
pub fn name(index: usize) -> String {
    format!("n{index}")
}

/// A running node.
pub struct Node {
    pub handle: Handle,
    network: Network,
    _http: Running,
}

impl Node {
    /// Starts a node on the simulated host that calls this.
    pub async fn start(index: usize, address: IpAddr, files: Rc<Files>) -> Result<Self, Fault> {
        let since = turmoil::sim_elapsed().unwrap_or_default();
        let wall = START_WALL_MS + u64::try_from(since.as_millis())?;
        let wall_clock = WallClock::manual(wall);
        let checked = checked(index, &files, &wall_clock)?;
        let metrics = Metrics::new(castor_proto::version::CURRENT.number())?;
        let registry = metrics.registry().clone();
        // Bound before the peers learn of the node, as in the server.
        let listener = wire::listen(HTTP_PORT).await?;

        let advertise = SocketAddr::new(address, PORT);
        let (mut net, parts) = replica::plan(&checked, advertise, &registry)?;
        net.generation = wall;
        net.surroundings = Surroundings {
            bind: Arc::new(socket::bind),
            provider: provider::provider(),
            threads: false,
            receive_buffer: Arc::default(),
        };
        let links = LinkMetrics::register(&registry)?;
        let ring = Arc::clone(checked.keys.ring());
        let (network, events) = Network::start(net, &checked.identity, ring, links).await?;
        let (handle, event_loop) =
            assemble(parts, network.clone(), events, Clock::simulated(wall))?;
        tokio::spawn(event_loop);

        let audit = open_audit(&checked, listener.listen(), &wall_clock, &metrics)?;
        let base = Base {
            voter_file: None,
            handle: handle.clone(),
            present: None,
            stored: None,
            audit,
            metrics,
            clock: wall_clock,
            rng: Rng::system(),
            logging: None,
            mail_pauses: &[],
        };
        let routers = Assembly::new(&checked, base)?.routers;
        let options = Options {
            name: "http",
            limits: Limits::from(&checked.loaded.config.http),
            tls: None,
            closing: closing(&routers.health),
            admission: None,
            turns_away: None,
            extra_time: None,
            metrics: ServerMetrics::register(&registry)?,
        };
        Ok(Self {
            handle,
            network,
            _http: server::run(listener, routers.http, options),
        })
    }

    /// Peers that gossip believes alive, and links that are up.
    pub fn company(&self) -> (usize, usize) {
        let alive = |member: &MemberInfo| member.alive;
        let alive = self.network.members().into_iter().filter(alive).count();
        (alive, self.network.links().len())
    }
}

/// Reads the files of a node as the server does, but without the threads that check passwords.
fn checked(index: usize, files: &Files, clock: &WallClock) -> Result<Checked, Fault> {
    let rng = Rng::system();
    let loaded = config::load(&files.sources(index))?;
    let mut checked = castor_preflight::check(loaded, clock, &rng)
        .map_err(|problems| problem::lines(&problems))?;
    let pool = Arc::new(HashPool::in_place());
    let key = NameKey::of(checked.keys.ring());
    let users = FileAuthenticator::open(files.path("users.toml"), pool, key, rng)?;
    checked.users = Arc::new(users);
    Ok(checked)
}

/// Waits for a short simulated time.
pub async fn pause(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}
