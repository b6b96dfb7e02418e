//! Builds the components that a node's modules share.

use std::sync::Arc;
use std::time::Duration;

use castor_cluster::voters::VoterManager;
use castor_replication::driver::{NetworkHandle, ReplicationHandle};

use super::account_sources::AccountSources;
use super::host::Host;
use super::missing_entries::MissingEntryMonitor;
use super::peer_addresses;
use super::replica::RunningReplica;
use super::state_folder::StoredState;
use super::{AppError, documents};
use castor_audit::Audit;
use castor_cluster::documents::Documents;
use castor_cluster::keys::{KeyManager, KeyManagerDeps};
use castor_cluster::peer_query::PeerQueries;
use castor_cluster::snapshot::SessionSnapshots;
use castor_cluster::tickets::Tickets;
use castor_config::LiveConfig;
use castor_metadata::{MetadataFetcher, MetadataResolver};
use castor_oidc_provider::OidcServer;
use castor_operators::admin::Doctor;
use castor_ops::capacity::{PeakRecorder, PeakRecorderParts};
use castor_ops::logging::Logging;
use castor_ops::metrics::Metrics;
use castor_ops::tasks::Supervisor;
use castor_outbound::{OutboundClient, OutboundMetrics};
use castor_preflight::NodeInputs;
use castor_saml_idp::SamlIdp;
use castor_server::tls::TlsAcceptor;
use castor_sso::slo::{SingleLogout, SloDependencies, SloMetrics};
use castor_upstream::Upstreams;
use castor_util::clock::{Clock, Rng};

/// The components that a node's modules share.
#[derive(Debug)]
pub struct NodeComponents {
    /// The current configuration.
    pub config: LiveConfig,
    /// The replica.
    pub handle: ReplicationHandle,
    /// The replica's network.
    pub network: Arc<NetworkHandle>,
    /// Runs and watches the background tasks.
    pub tasks: Supervisor,
    /// The TLS acceptor of the public listener. `None` if it serves plain HTTP.
    pub tls: Option<TlsAcceptor>,
    /// The authentication handlers and attribute sources.
    pub accounts: AccountSources,
    /// The external IdPs.
    pub upstreams: Upstreams,
    /// The ticket registry.
    pub tickets: Tickets,
    /// The keys of the cluster.
    pub keys: KeyManager,
    /// Coordinates a cluster shutdown.
    pub snapshots: SessionSnapshots,
    /// The audit log.
    pub audit: Audit,
    /// The Prometheus metrics.
    pub metrics: Metrics,
    /// The clock for certificates.
    pub clock: Clock,
    /// The source of random numbers.
    pub rng: Rng,
    /// The HTTP client for requests to services.
    pub outbound: OutboundClient,
    /// The OpenID Connect provider.
    pub oidc: OidcServer,
    /// The SAML identity provider.
    pub saml: SamlIdp,
    /// Sends logout requests.
    pub slo: SingleLogout,
    /// Collects diagnostics for `castor doctor`.
    pub doctor: Doctor,
    /// The hourly peaks of this node.
    pub recorder: PeakRecorder,
    /// Tracks mass removals from the users file and the definitions folder.
    pub missing_entries: MissingEntryMonitor,
    /// The documents of the cluster.
    pub documents: Documents,
    /// Sends queries to peers.
    pub queries: PeerQueries,
    /// The voter list.
    pub voters: VoterManager,
    /// The log levels.
    pub logging: Logging,
    /// The delays between attempts to send an email.
    pub mail_retry_delays: &'static [Duration],
}

impl NodeComponents {
    /// Builds the components around a running replica. None of them has a background task yet.
    ///
    /// # Errors
    ///
    /// Fails if a metric is already registered.
    pub(super) fn new(
        inputs: &NodeInputs,
        host: &Host,
        replica: &RunningReplica,
        stored: StoredState,
        audit: Audit,
        metrics: Metrics,
        tasks: Supervisor,
    ) -> Result<Self, AppError> {
        let live = LiveConfig::from_loaded(inputs.loaded.clone());
        let handle = replica.handle();
        let rng = &host.rng;
        let registry = metrics.registry();
        inputs.users.pool().set_metrics(&metrics.shedding);

        let queries = PeerQueries::new(handle.clone(), replica.network());
        let documents = documents::build(
            stored.documents,
            inputs,
            &live,
            handle,
            &queries,
            rng,
            registry,
        )?;
        documents::register_validators(&documents, &live, &inputs.services, &inputs.web);
        let key_deps = KeyManagerDeps {
            handle: handle.clone(),
            live: live.clone(),
            rng: rng.clone(),
            documents: documents.clone(),
            has_had_peers: !peer_addresses::read(&peer_addresses::path(&live.load())).is_empty(),
        };

        let outbound_metrics = OutboundMetrics::register(registry)?;
        let outbound = OutboundClient::new(live.clone(), inputs.trust.clone(), outbound_metrics);
        let tickets = Tickets::new(handle.clone(), live.clone(), registry)?;
        let saml = build_saml_idp(inputs, &documents, &queries, &outbound, &metrics);
        let oidc = OidcServer::default();
        let slo = SingleLogout::new(SloDependencies {
            config: live.clone(),
            tickets: tickets.clone(),
            services: inputs.services.registry(),
            outbound: outbound.clone(),
            audit: audit.clone(),
            metrics: SloMetrics::register(registry)?,
            builders: vec![Arc::new(saml.clone()), Arc::new(oidc.clone())],
        });

        Ok(Self {
            voters: VoterManager::new(stored.voters, live.clone(), documents.clone()),
            recorder: open_recorder(inputs, &live, &audit, handle, &metrics)?,
            keys: KeyManager::new(inputs.keys.clone(), key_deps, registry)?,
            snapshots: SessionSnapshots::new(&live.load(), handle.clone(), rng.clone()),
            accounts: AccountSources::new(inputs, &outbound, registry)?,
            upstreams: Upstreams::new(inputs.upstreams.clone(), registry)?,
            doctor: Doctor::new(&live, handle, &metrics.degraded, &inputs.services, &queries),
            missing_entries: MissingEntryMonitor::new(inputs, &metrics.degraded),
            tls: inputs.tls.as_ref().map(TlsAcceptor::new),
            config: live,
            handle: handle.clone(),
            network: replica.network(),
            clock: host.clock.clone(),
            rng: rng.clone(),
            logging: host.logging.clone(),
            mail_retry_delays: host.mail_retry_delays,
            tasks,
            tickets,
            audit,
            outbound,
            oidc,
            saml,
            slo,
            documents,
            queries,
            metrics,
        })
    }
}

fn build_saml_idp(
    inputs: &NodeInputs,
    documents: &Documents,
    queries: &PeerQueries,
    outbound: &OutboundClient,
    metrics: &Metrics,
) -> SamlIdp {
    SamlIdp::new(MetadataResolver::new(MetadataFetcher {
        outbound: outbound.clone(),
        documents: documents.clone(),
        peers: queries.clone(),
        node: inputs.node.clone(),
        fetches: metrics.saml_metadata_fetches.clone(),
    }))
}

fn open_recorder(
    inputs: &NodeInputs,
    live: &LiveConfig,
    audit: &Audit,
    handle: &ReplicationHandle,
    metrics: &Metrics,
) -> prometheus::Result<PeakRecorder> {
    let parts = PeakRecorderParts {
        replication: handle.clone(),
        config: live.clone(),
        audit: audit.clone(),
        password_cpu: inputs.users.hash_time().clone(),
        shedding: metrics.shedding.clone(),
    };
    PeakRecorder::open(parts, metrics.registry())
}
