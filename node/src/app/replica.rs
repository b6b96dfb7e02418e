//! Starts and stops replication according to the configuration.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use castor_ops::capacity::MemoryBudget;
use castor_proto::version::VersionRange;
use castor_replication::driver::{
    self, Cluster, ClusterStartError, EventLoopParts, NetworkConfig, NetworkHandle,
    ReplicationHandle, network,
};
use castor_replication::engine::{self, EngineTuning};
use prometheus::Registry;

use super::host::HostNetwork;
use super::state_folder::StoredState;
use super::{AppError, peer_addresses};
use castor_config::source::SettingOrigin;
use castor_config::types::{HostPort, SnapshotMode};
use castor_config::{Config, LoadedConfig};
use castor_preflight::NodeInputs;

/// The node retries resolving its own name once a second, because on a container platform the DNS
/// record may appear only after startup.
const MAX_RESOLVE_ATTEMPTS: usize = 10;
/// Limits the lookup of the seeds, which is used to choose the local address.
const SEED_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Documentation addresses, which only a default route can reach. Nothing is sent to them.
const DEFAULT_ROUTE_PROBES: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9),
    SocketAddr::new(
        IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
        9,
    ),
];

/// A running replica.
#[derive(Debug)]
pub(super) struct RunningReplica(Cluster);

impl RunningReplica {
    /// Binds the cluster port and connects to the peers.
    pub(super) async fn start(
        inputs: &NodeInputs,
        network: &dyn HostNetwork,
        registry: &Registry,
        stored: &StoredState,
    ) -> Result<Self, AppError> {
        let advertise = advertised_address(&inputs.loaded.config).await?;
        let (mut net, mut parts) = build_replica_parts(inputs, advertise, registry)?;
        // A node without seeds, such as a test copy, must run alone and not contact its former
        // peers.
        if !net.seeds.is_empty() {
            net.last_addresses = peer_addresses::read(&peer_addresses::path(&inputs.loaded.config));
        }

        let max_bytes = MemoryBudget::for_process(&inputs.loaded.config).store_bytes;
        let first_start = stored.is_first_start;
        let stored_voters = stored.voters.names();
        let tune = parts.tune;
        parts.tune = Box::new(move |engine| {
            tune(engine);
            engine.first_start = first_start;
            engine.max_bytes = max_bytes;
            if let Some(voters) = stored_voters {
                engine.voters = voters;
            }
        });

        let started = network
            .start_replication(net, Arc::clone(&inputs.identity), parts)
            .await;
        started.map(Self).map_err(|error| map_start_error(&error))
    }

    pub(super) fn handle(&self) -> &ReplicationHandle {
        self.0.handle()
    }

    pub(super) fn advertise(&self) -> SocketAddr {
        self.0.advertise()
    }

    /// Returns the network handle, through which a renewed certificate is installed.
    pub(super) fn network(&self) -> Arc<NetworkHandle> {
        Arc::clone(self.0.network())
    }

    /// Notifies the peers and stops replication.
    pub(super) async fn stop(self, timeout: Duration) {
        let _ = tokio::time::timeout(timeout, self.0.shutdown()).await;
    }
}

/// Builds the settings for a new incarnation, which peers reach at `advertise`.
///
/// # Errors
///
/// Fails if the system's random source is unavailable.
fn build_replica_parts(
    inputs: &NodeInputs,
    advertise: SocketAddr,
    registry: &Registry,
) -> Result<(NetworkConfig, EventLoopParts), AppError> {
    let config = &inputs.loaded.config;
    let wire = VersionRange::capped(config.cluster.wire_max);
    if let Some(cap) = config.cluster.wire_max.filter(|cap| *cap < wire.min) {
        // Log reference: cluster/wire-max | The setting is left over from an upgrade | Remove it
        tracing::warn!(
            "cluster.wire_max = {cap} is read as {}, the oldest supported version; remove the key",
            wire.min
        );
    }
    let settings = driver::ReplicationSettings {
        node: inputs.node.clone(),
        listen: config.cluster.listen,
        advertise,
        seeds: seeds(config, advertise),
        identity: Arc::clone(&inputs.identity),
        keyring: Arc::clone(inputs.keys.ring()),
        wire,
        registry: registry.clone(),
        tune: engine_configurator(&inputs.loaded),
    };
    let planned = settings.into_parts();
    let (mut net, parts) =
        planned.map_err(|error| AppError::failed(format!("no randomness: {error}")))?;
    // Install the bans before any peer can connect.
    inputs.keys.set_admission(&net.board, &inputs.node);
    let host_name = config.cluster.advertise.as_ref();
    let host_name = host_name.filter(|advertise| advertise.address().is_none());
    net.advertise_name = host_name.map(ToString::to_string);
    net.zone = config.node.zone_name();
    net.has_journal = config.tickets.has_journal();
    net.gossip.forget_after = config.cluster.forget_after.0;
    Ok((net, parts))
}

/// An unusable certificate is a configuration error, but a port in use is not.
fn map_start_error(error: &ClusterStartError) -> AppError {
    match error {
        ClusterStartError::Network(network::NetworkStartError::Bind { .. }) => {
            AppError::failed(format!(
                "{error}; stop the process that listens there, or configure another cluster.listen"
            ))
        }
        ClusterStartError::Network(_) => {
            AppError::Configuration(vec![format!("cluster.certificate: {error}")])
        }
        _ => AppError::failed(error.to_string()),
    }
}

/// Returns a callback that applies the configuration to the engine.
fn engine_configurator(loaded: &LoadedConfig) -> Box<dyn FnOnce(&mut engine::Config) + Send> {
    let config = &loaded.config;
    let is_wait_configured = loaded.resolved.iter().any(|setting| {
        setting.key == "tickets.snapshot_wait" && !matches!(setting.origin, SettingOrigin::Default)
    });

    let (cluster, zone) = (config.cluster.clone(), config.node.zone_name());
    let wait_for_restore = config.tickets.snapshot != SnapshotMode::Off;
    let (has_journal, restore_wait) =
        (config.tickets.has_journal(), config.tickets.snapshot_wait.0);
    let (tuning, voters) = (tuning(config), config.target_voters());
    let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    Box::new(move |engine: &mut engine::Config| {
        engine.view_size = cluster.view_size;
        engine.zone = zone;
        engine.bootstrap_wait = micros(cluster.bootstrap_wait.0);
        engine.drain_timeout = micros(cluster.drain_timeout.0);
        engine.forget_after = micros(cluster.forget_after.0);

        engine.wait_for_restore = wait_for_restore;
        engine.has_journal = has_journal;
        engine.restore_wait = micros(restore_wait);
        if is_wait_configured {
            engine.majority_restore_wait = engine.restore_wait;
        }
        engine.voters = voters;
        engine.has_fixed_voters = false;
        engine.max_lifetime_ms = 0;
        engine.tune(tuning);
    })
}

/// Returns the engine settings that can change at runtime.
pub(super) fn tuning(config: &Config) -> EngineTuning {
    let tickets = &config.tickets;
    let remember_me = tickets
        .remember_me
        .enabled
        .then_some(tickets.remember_me.max_life.0);
    let max_lifetime = remember_me.unwrap_or_default().max(tickets.tgt.max_life.0);
    EngineTuning {
        expected_nodes: config.cluster.expect.unwrap_or(0),
        max_entries: tickets.max_sessions,
        logout_on_expiry: config.logout.on_expiry && config.logout.tell_applications,
        max_lifetime_ms: u64::try_from(max_lifetime.as_millis()).unwrap_or(u64::MAX),
    }
}

/// Determines the address at which peers reach this node.
async fn advertised_address(config: &Config) -> Result<SocketAddr, AppError> {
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
    let mut attempts = 0;
    loop {
        let addresses = tokio::net::lookup_host((advertise.host.as_str(), advertise.port)).await;
        let reason = match addresses.map(Iterator::collect::<Vec<_>>) {
            Ok(addresses) => match driver::choose_advertise_address(listen, &addresses) {
                Some(address) => return Ok(address),
                None => format!("it has no address that fits cluster.listen, {listen}"),
            },
            Err(error) => error.to_string(),
        };
        attempts += 1;
        if attempts == MAX_RESOLVE_ATTEMPTS {
            return Err(AppError::failed(format!(
                "cluster.advertise: cannot find the address of {advertise}: {reason}; write an IP address instead"
            )));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Returns the listen address or, if that is unspecified, the local address on the route to the
/// seeds. The network layer replaces a loopback address once it reaches a peer.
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
    let mut addresses = Vec::new();
    let lookup = async {
        for seed in seeds {
            addresses.extend(
                tokio::net::lookup_host(seed.to_string())
                    .await
                    .into_iter()
                    .flatten(),
            );
        }
    };
    let _ = tokio::time::timeout(SEED_LOOKUP_TIMEOUT, lookup).await;
    // The seeds' DNS name may not exist until this pod does.
    let targets = driver::choose_advertise_address(listen, &addresses)
        .into_iter()
        .chain(DEFAULT_ROUTE_PROBES);
    let mut targets = targets.filter(|target| target.is_ipv4() || listen.is_ipv6());
    targets
        .find_map(|target| driver::source_address_for(target).ok())
        .unwrap_or(loopback)
}

/// Returns the seeds other than this node, so that it does not wait for itself.
fn seeds(config: &Config, local: SocketAddr) -> Vec<String> {
    let is_local = |seed: &HostPort| {
        seed.address() == Some(local) || config.cluster.advertise.as_ref() == Some(seed)
    };
    let others = config.cluster.seeds.iter().filter(|seed| !is_local(seed));
    others.map(ToString::to_string).collect()
}
