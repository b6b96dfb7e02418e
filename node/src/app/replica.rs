//! Starts and stops replication according to the configuration.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use castor_ops::capacity::MemoryBudget;
use castor_proto::version::VersionRange;
use castor_proto::voters::VoterSet;
use castor_replication::driver::{
    self, Cluster, ClusterError, Handle, NetworkConfig, Parts, Present, network,
};
use castor_replication::engine::{self, Tuning};
use prometheus::Registry;
use tokio::task::JoinHandle;

use super::{AppError, peer_addresses};
use castor_config::Config;
use castor_config::types::{HostPort, Snapshot};
use castor_preflight::Checked;

/// How often the node looks up its own name, once a second: in a container platform the name may appear only after the
/// start.
const ADVERTISE_TRIES: usize = 10;
/// How long the start waits for the addresses of the seeds, to find its own.
const SEEDS_LOOK_UP: Duration = Duration::from_secs(2);
/// Addresses that are reserved for documentation, so only a default route leads there. Nothing is sent to them.
const DEFAULT_ROUTES: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9),
    SocketAddr::new(
        IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
        9,
    ),
];

/// A running replica.
#[derive(Debug)]
pub(super) struct Replica(Cluster);

impl Replica {
    /// Binds the cluster port and connects to the other nodes. `first_start`: this node has never run before.
    pub(super) async fn start(
        checked: &Checked,
        registry: &Registry,
        first_start: bool,
        stored_voters: Option<VoterSet>,
    ) -> Result<Self, AppError> {
        let advertise = advertised(&checked.loaded.config).await?;
        let (mut net, mut parts) = plan(checked, advertise, registry)?;
        // A node without seeds is meant to be alone, such as a copy for tests.
        if !net.seeds.is_empty() {
            net.last_addresses =
                peer_addresses::read(&peer_addresses::path(&checked.loaded.config));
        }
        let bytes_max = MemoryBudget::of_process(&checked.loaded.config).store_bytes;
        let tune = parts.tune;
        parts.tune = Box::new(move |engine| {
            tune(engine);
            engine.first_start = first_start;
            engine.bytes_max = bytes_max;
            engine.has_fixed_voters = false;
            if let Some(voters) = stored_voters {
                engine.voters = voters;
            }
        });
        let started = Cluster::run(net, Arc::clone(&checked.identity), parts).await;
        started.map(Self).map_err(|error| refused(&error))
    }

    pub(super) fn handle(&self) -> &Handle {
        self.0.handle()
    }

    pub(super) fn advertise(&self) -> SocketAddr {
        self.0.advertise()
    }

    /// The place for a renewed certificate.
    pub(super) fn present(&self) -> Arc<Present> {
        Arc::clone(self.0.present())
    }

    /// Starts the task that stores the addresses of the peers.
    pub(super) fn remember_peers(&self, config: &Config) -> JoinHandle<()> {
        let path = peer_addresses::path(config);
        tokio::spawn(peer_addresses::follow(path, self.present()))
    }

    /// Tells the peers that the node leaves, and stops; waits at most `within`.
    pub(super) async fn stop(self, within: Duration) {
        let _ = tokio::time::timeout(within, self.0.shutdown()).await;
    }
}

/// A new incarnation of the configured node; peers reach it at `advertise`.
///
/// # Errors
///
/// There is no randomness, or the configuration leaves no version of the wire format.
pub fn plan(
    checked: &Checked,
    advertise: SocketAddr,
    registry: &Registry,
) -> Result<(NetworkConfig, Parts), AppError> {
    let config = &checked.loaded.config;
    let wire = VersionRange::capped(config.cluster.wire_max);
    if let Some(cap) = config.cluster.wire_max.filter(|cap| *cap < wire.min) {
        // Log reference: cluster/wire-max | The setting is left over from an upgrade | Remove it
        tracing::warn!(
            "cluster.wire_max = {cap} is read as {}, the oldest supported version; remove the key",
            wire.min
        );
    }
    let settings = driver::Settings {
        node: checked.node.clone(),
        listen: config.cluster.listen,
        advertise,
        seeds: seeds(config, advertise),
        identity: Arc::clone(&checked.identity),
        keyring: Arc::clone(checked.keys.ring()),
        wire,
        registry: registry.clone(),
        tune: tuned(config),
    };
    let planned = settings.plan();
    let (mut net, parts) =
        planned.map_err(|error| AppError::failed(format!("no randomness: {error}")))?;
    // Before anybody can call.
    checked.keys.set_admission(&net.board, &checked.node);
    let named = config.cluster.advertise.as_ref();
    let named = named.filter(|advertise| advertise.address().is_none());
    net.advertise_name = named.map(ToString::to_string);
    net.zone = config.node.zone_name();
    net.gossip.forget_after = config.cluster.forget_after.0;
    Ok((net, parts))
}

/// A certificate that does not fit is a mistake in the configuration; a port in use is not.
fn refused(error: &ClusterError) -> AppError {
    match error {
        ClusterError::Network(network::StartError::Bind { .. }) => AppError::failed(format!(
            "{error}; stop the process that listens there, or configure another cluster.listen"
        )),
        ClusterError::Network(_) => {
            AppError::Configuration(vec![format!("cluster.certificate: {error}")])
        }
        _ => AppError::failed(error.to_string()),
    }
}

/// Applies the configuration to the engine.
fn tuned(config: &Config) -> Box<dyn FnOnce(&mut engine::Config) + Send> {
    let (cluster, zone) = (config.cluster.clone(), config.node.zone_name());
    let hold = config.tickets.snapshot == Snapshot::OnStop;
    let (tuning, voters) = (tuning(config), config.target_voters());
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    Box::new(move |engine: &mut engine::Config| {
        engine.view_size = cluster.view_size;
        engine.zone = zone;
        engine.bootstrap_wait = micros(cluster.bootstrap_wait.0);
        engine.drain_timeout = micros(cluster.drain_timeout.0);
        engine.forget_after = micros(cluster.forget_after.0);

        engine.hold = hold;
        engine.voters = voters;
        engine.longest_life_ms = 0;
        engine.tune(tuning);
    })
}

/// What a running replica takes from the configuration.
pub(super) fn tuning(config: &Config) -> Tuning {
    let tickets = &config.tickets;
    let remembered = tickets
        .remember_me
        .enabled
        .then_some(tickets.remember_me.max_life.0);
    let longest_life = remembered.unwrap_or_default().max(tickets.tgt.max_life.0);
    Tuning {
        expect: config.cluster.expect.unwrap_or(0),
        entries_max: tickets.max_sessions,
        tell_expired: config.logout.on_expiry && config.logout.tell_applications,
        longest_life_ms: u64::try_from(longest_life.as_millis()).unwrap_or(u64::MAX),
    }
}

/// The address at which peers reach this node.
async fn advertised(config: &Config) -> Result<SocketAddr, AppError> {
    let listen = config.cluster.listen;
    let Some(advertise) = &config.cluster.advertise else {
        return Ok(SocketAddr::new(
            default_address(config).await,
            listen.port(),
        ));
    };
    if let Some(address) = advertise.address() {
        return Ok(address);
    }
    let mut tries = 0;
    loop {
        let found = tokio::net::lookup_host((advertise.host.as_str(), advertise.port)).await;
        let why = match found.map(Iterator::collect::<Vec<_>>) {
            Ok(found) => match driver::fitting(listen, &found) {
                Some(address) => return Ok(address),
                None => format!("it has no address that fits cluster.listen, {listen}"),
            },
            Err(error) => error.to_string(),
        };
        tries += 1;
        if tries == ADVERTISE_TRIES {
            return Err(AppError::failed(format!(
                "cluster.advertise: cannot find the address of {advertise}: {why}; write an IP address instead"
            )));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The listen address, or else the local address that leads to the seeds. The network corrects a loopback address when a peer is met.
async fn default_address(config: &Config) -> IpAddr {
    let (listen, seeds) = (config.cluster.listen, &config.cluster.seeds);
    let loopback: IpAddr = match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => return ip,
    };
    if seeds.is_empty() {
        return loopback;
    }
    let mut found = Vec::new();
    let look_up = async {
        for seed in seeds {
            found.extend(
                tokio::net::lookup_host(seed.to_string())
                    .await
                    .into_iter()
                    .flatten(),
            );
        }
    };
    let _ = tokio::time::timeout(SEEDS_LOOK_UP, look_up).await;
    // The name of the seeds may not exist before this pod does.
    let targets = driver::fitting(listen, &found)
        .into_iter()
        .chain(DEFAULT_ROUTES);
    let mut targets = targets.filter(|target| target.is_ipv4() || listen.is_ipv6());
    targets
        .find_map(|target| driver::source_for(target).ok())
        .unwrap_or(loopback)
}

/// The seeds without this node, so that it does not wait for its own answer.
fn seeds(config: &Config, own: SocketAddr) -> Vec<String> {
    let is_own = |seed: &HostPort| {
        seed.address() == Some(own) || config.cluster.advertise.as_ref() == Some(seed)
    };
    let others = config.cluster.seeds.iter().filter(|seed| !is_own(seed));
    others.map(ToString::to_string).collect()
}
