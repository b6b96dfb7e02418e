//! Builds the components that a node's modules share.

use std::sync::Arc;
use std::time::Duration;

use castor_cluster::voters::{VoterFile, VoterManager};
use castor_replication::driver::{NetworkHandle, ReplicationHandle};

use super::account_sources::AccountSources;
use super::missing_entries::MissingEntryMonitor;
use super::{AppError, documents};
use castor_audit::Audit;
use castor_cluster::documents::{Documents, LocalDocuments};
use castor_cluster::keys::{self, KeyManager};
use castor_cluster::peer_query::PeerQueries;
use castor_cluster::snapshot::SessionSnapshots;
use castor_cluster::tickets::{SessionLimitMetrics, Tickets};
use castor_config::LiveConfig;
use castor_metadata::{MetadataFetcher, MetadataResolver};
use castor_oidc_provider::OidcServer;
use castor_operators::admin::Doctor;
use castor_ops::capacity::{self, PeakRecorder};
use castor_ops::logging::Logging;
use castor_ops::metrics::Metrics;
use castor_outbound::{OutboundClient, OutboundMetrics};
use castor_preflight::NodeInputs;
use castor_saml_idp::SamlIdp;
use castor_server::tls::TlsAcceptor;
use castor_sso::slo::{self, SingleLogout, SloMetrics};
use castor_upstream::Upstreams;
use castor_util::clock::{Clock, Rng};

/// The components that a node's modules share.
#[derive(Debug)]
pub struct NodeComponents {
    /// The current configuration.
    pub config: LiveConfig,
    /// The replica.
    pub handle: ReplicationHandle,
    /// The replica's network. `None` in simulations.
    pub network: Option<Arc<NetworkHandle>>,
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
    /// The hourly peaks of this node; absent in the simulated network, which has no disk.
    pub recorder: Option<PeakRecorder>,
    /// Tracks mass removals from the users file and the definitions folder.
    pub missing_entries: MissingEntryMonitor,
    /// The documents of the cluster; absent in the simulated network, which has no disk.
    pub documents: Option<Documents>,
    /// Sends queries to peers. `None` in simulations, which have no links for them.
    pub queries: Option<PeerQueries>,
    /// The voter list; absent if it is fixed.
    pub voters: Option<VoterManager>,
    /// Log levels; absent if the node does not log.
    pub logging: Option<Logging>,
    /// The delays between attempts to send an email.
    pub mail_retry_delays: &'static [Duration],
}

/// The components that the caller provides.
#[derive(Debug)]
pub struct BaseComponents {
    /// The replica.
    pub handle: ReplicationHandle,
    /// The replica's network. `None` in simulations.
    pub network: Option<Arc<NetworkHandle>>,
    /// The documents on the disk; absent in the simulated network, which has no disk.
    pub stored: Option<LocalDocuments>,
    /// The stored voter list. Without it, the configured voters are fixed.
    pub voter_file: Option<VoterFile>,
    /// The audit log.
    pub audit: Audit,
    /// The Prometheus metrics.
    pub metrics: Metrics,
    /// The clock for certificates.
    pub clock: Clock,
    /// The source of random numbers.
    pub rng: Rng,
    /// Log levels; absent if the node does not log.
    pub logging: Option<Logging>,
    /// The delays between attempts to send an email.
    pub mail_retry_delays: &'static [Duration],
}

impl NodeComponents {
    /// Builds the remaining components, and starts the tasks that send logout requests.
    ///
    /// # Errors
    ///
    /// Fails if a metric is already registered.
    pub(super) fn new(inputs: &NodeInputs, mut base: BaseComponents) -> Result<Self, AppError> {
        let live = LiveConfig::from_loaded(inputs.loaded.clone());
        let stored = base.stored.take();
        let start_documents = |stored| documents::start(stored, inputs, &live, &base);
        let (queries, documents) = stored.map(start_documents).transpose()?.unzip();

        let BaseComponents {
            handle,
            audit,
            metrics,
            rng,
            ..
        } = base;
        let (users, services) = (&inputs.users, &inputs.services);
        if let Some(documents) = &documents {
            documents::register_validators(documents, &live, services, &inputs.web);
        }
        let registry = metrics.registry();
        let upstreams = Upstreams::new(inputs.upstreams.clone(), registry);
        let outbound_metrics = OutboundMetrics::register(registry)?;
        let outbound = OutboundClient::new(live.clone(), inputs.trust.clone(), outbound_metrics);
        let limit_metrics = SessionLimitMetrics::register(registry)?;
        let tickets = Tickets::new(handle.clone(), live.clone()).with_metrics(limit_metrics);
        let saml = build_saml_idp(
            documents.as_ref(),
            queries.as_ref(),
            &outbound,
            &handle,
            &metrics,
        );
        let oidc = OidcServer::default();
        let slo = SingleLogout::start(slo::SloDependencies {
            config: live.clone(),
            tickets: tickets.clone(),
            services: services.registry(),
            outbound: outbound.clone(),
            audit: audit.clone(),
            metrics: SloMetrics::register(registry)?,
            builders: vec![Arc::new(saml.clone()), Arc::new(oidc.clone())],
        });
        let deps = key_manager_deps(&handle, &live, &rng, documents.as_ref());
        let build_recorder = |_| open_recorder(inputs, &live, &audit, &handle, &metrics);
        Ok(Self {
            voters: open_voters(base.voter_file, documents.as_ref(), &live),
            recorder: documents.as_ref().map(build_recorder).transpose()?,
            keys: KeyManager::start(inputs.keys.clone(), deps, registry)?,
            snapshots: SessionSnapshots::new(&live.load(), handle.clone(), rng.clone()),
            accounts: AccountSources::new(inputs, &outbound, registry)?,
            upstreams: upstreams?,
            doctor: build_doctor(&live, queries.as_ref(), inputs, &handle, &metrics),
            config: live,
            handle,
            network: base.network,
            tls: inputs.tls.as_ref().map(TlsAcceptor::new),
            tickets,
            audit,
            clock: base.clock,
            rng,
            outbound,
            oidc,
            saml,
            slo,
            missing_entries: MissingEntryMonitor::new(users, services, &metrics.degraded),
            documents,
            queries,
            metrics,
            logging: base.logging,
            mail_retry_delays: base.mail_retry_delays,
        })
    }
}

fn open_voters(
    file: Option<VoterFile>,
    documents: Option<&Documents>,
    live: &LiveConfig,
) -> Option<VoterManager> {
    Some(VoterManager::new(file?, live.clone(), documents?.clone()))
}

fn key_manager_deps(
    handle: &ReplicationHandle,
    live: &LiveConfig,
    rng: &Rng,
    documents: Option<&Documents>,
) -> keys::KeyManagerDeps {
    keys::KeyManagerDeps {
        handle: handle.clone(),
        live: live.clone(),
        rng: rng.clone(),
        documents: documents.cloned(),
    }
}

fn build_saml_idp(
    documents: Option<&Documents>,
    queries: Option<&PeerQueries>,
    outbound: &OutboundClient,
    handle: &ReplicationHandle,
    metrics: &Metrics,
) -> SamlIdp {
    let fetcher = documents
        .zip(queries)
        .map(|(documents, queries)| MetadataFetcher {
            outbound: outbound.clone(),
            documents: documents.clone(),
            peers: queries.clone(),
            node: handle.node().clone(),
            fetches: metrics.saml_metadata_fetches.clone(),
        });
    SamlIdp::new(MetadataResolver::new(fetcher))
}

fn open_recorder(
    inputs: &NodeInputs,
    live: &LiveConfig,
    audit: &Audit,
    handle: &ReplicationHandle,
    metrics: &Metrics,
) -> Result<PeakRecorder, AppError> {
    let deps = capacity::PeakRecorderParts {
        replication: handle.clone(),
        config: live.clone(),
        audit: audit.clone(),
        password_cpu: inputs.users.hash_time().clone(),
        shedding: metrics.shedding.clone(),
    };
    PeakRecorder::open(deps, metrics.registry()).map_err(AppError::from)
}

fn build_doctor(
    live: &LiveConfig,
    queries: Option<&PeerQueries>,
    inputs: &NodeInputs,
    handle: &ReplicationHandle,
    metrics: &Metrics,
) -> Doctor {
    let doctor = Doctor::new(live, handle, &metrics.degraded).with_services(&inputs.services);
    match queries {
        Some(queries) => doctor.with_peer_queries(queries),
        None => doctor,
    }
}
