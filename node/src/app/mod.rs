//! The lifecycle of a running node.
//!
//! [`castor_preflight`] first reads and checks all files, and [`assembly`] wires the components
//! together. [`App::start`] binds the listeners and joins the cluster. [`App::run`] serves until
//! shutdown, and then drains.

mod account_checks;
pub mod account_sources;
pub mod assembly;
pub mod components;
mod deprovisioning;
mod directories;
pub mod documents;
mod generations;
mod help_desk;
mod journal;
pub mod missing_entries;
mod peer_addresses;
mod primary_port;
mod reloads;
pub mod replica;
pub mod routers;
mod saml;

use std::sync::Arc;
use std::time::Duration;

use castor_cluster::voters::{VoterFile, VoterFileError};
use castor_proto::version::CURRENT;
use castor_replication::driver::ReplicationHandle;
use castor_replication::engine::RestoreStatus;
use tokio::task::JoinHandle;

use castor_audit::Audit;
use castor_cluster::documents::{Documents, LocalDocuments};
use castor_cluster::peer_query::PeerQueries;
use castor_cluster::snapshot::SessionSnapshots;
use castor_config::{HttpConfig, ListenAddress, LiveConfig};
use castor_ops::capacity::{MemoryBudget, PeakRecorder};
use castor_ops::health::Health;
use castor_ops::lifecycle::{self, ReloadTriggers, Signals, StopReason};
use castor_ops::logging::Logging;
use castor_ops::metrics::Metrics;
use castor_ops::reload::Reloader;
use castor_server::{
    AdmissionControl, BacklogWait, Listener, ListenerLimits, ListenerOptions, MemoryPermits,
    RequestScheduler, RunningListener, ServerMetrics, run,
};
use castor_sso::mail;
use castor_sso::sign_in::Sso;
use castor_sso::slo::SingleLogout;
use castor_util::clock::{self, Clock, Rng};

use crate::admission::EndpointPolicy;
use assembly::Assembly;
use castor_preflight::NodeInputs;
use components::{BaseComponents, NodeComponents};
use primary_port::{PrimaryPort, PrimaryTask};
use replica::RunningReplica;
use routers::{close_when_draining, hook_time_allowance, open_audit, reject_proxies_until_ready};

/// The time allowed for each shutdown step after the drain. Connections get the rest of the drain
/// timeout if that is longer.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(3);

/// The connection limit of each monitoring and administration listener.
const MAX_OPS_CONNECTIONS: usize = 64;

/// This timeout is long, because ending many sessions waits for every node. The CLI uses the same
/// timeout.
const ADMIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Why a node stopped or did not start.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The configuration or a file that it names is invalid, with one line per problem. Exit code
    /// 2.
    #[error("{}", .0.join("\n"))]
    Configuration(Vec<String>),
    /// Any other failure. Exit code 1.
    #[error("{0}")]
    Failed(String),
}

impl AppError {
    fn failed(message: impl Into<String>) -> Self {
        Self::Failed(message.into())
    }

    fn from_bind_error(error: castor_server::BindError) -> Self {
        if error.is_permanent() {
            Self::Configuration(vec![error.to_string()])
        } else {
            Self::Failed(error.to_string())
        }
    }
}

impl From<prometheus::Error> for AppError {
    fn from(error: prometheus::Error) -> Self {
        Self::Failed(format!("metrics: {error}"))
    }
}

impl From<VoterFileError> for AppError {
    fn from(error: VoterFileError) -> Self {
        Self::Configuration(vec![format!("node.state_folder: {error}")])
    }
}

/// A running node.
pub struct App {
    config: LiveConfig,
    handle: ReplicationHandle,
    health: Health,
    audit: Audit,
    replica: RunningReplica,
    slo: SingleLogout,
    sso: Arc<Sso>,
    reloader: Arc<Reloader>,
    reload_triggers: ReloadTriggers,
    snapshots: SessionSnapshots,
    documents: Option<Documents>,
    queries: Option<PeerQueries>,
    recorder: Option<PeakRecorder>,
    tasks: Vec<JoinHandle<()>>,
    http: RunningListener,
    primary: Option<PrimaryTask>,
    ops: RunningListener,
    admin: RunningListener,
    help_desk: Option<RunningListener>,
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "App({})", self.handle.node())
    }
}

impl App {
    /// Binds the listeners, joins the cluster and starts serving. A reload changes the log level
    /// through `logging`.
    ///
    /// # Errors
    ///
    /// Fails if a socket cannot be bound or a file cannot be opened. Nothing is left running.
    pub async fn start(
        inputs: NodeInputs,
        logging: Option<Logging>,
        clock: Clock,
        rng: Rng,
    ) -> Result<Self, AppError> {
        let config = inputs.loaded.config.clone();
        let metrics = new_metrics(logging.as_ref())?;
        // Bind before contacting the peers.
        let [http, ops, admin] = bind_all(&inputs)?;
        let help_desk = help_desk::bind(&config.ops)?;
        let audit = open_audit(&inputs, http.listen(), &clock, &metrics)?;
        let (replica, stored, voter_file) = open_and_join(&inputs, &clock, &rng, &metrics).await?;
        let base = BaseComponents {
            handle: replica.handle().clone(),
            network: Some(replica.network()),
            stored: Some(stored),
            voter_file: Some(voter_file),
            audit,
            metrics,
            clock,
            rng,
            logging,
            mail_retry_delays: &mail::RETRY_DELAYS,
        };
        let assembly = Assembly::new(&inputs, base)?;
        // Start watching before the node is reachable, so that no file change is missed.
        let settings = assembly.components.config.watch_cluster_settings();
        let reload_triggers = ReloadTriggers::watch(&assembly.reloader, settings);
        let server_metrics = ServerMetrics::register(assembly.components.metrics.registry())?;
        let tasks = start_tasks(&inputs, &assembly, &replica);
        let Assembly {
            components,
            routers,
            reloader,
        } = assembly;
        let (health, live_config) = (&routers.health, &components.config);
        let options = |name, limits, tls| ListenerOptions {
            name,
            limits,
            tls,
            closing: close_when_draining(health),
            admission: None,
            should_reject: Some(reject_proxies_until_ready(health, live_config)),
            extra_time: Some(hook_time_allowance(live_config)),
            metrics: server_metrics.clone(),
        };
        let (limits, ops_limits) = listener_limits(&config.http);
        log_listeners(http.listen(), ops.listen(), &replica);
        let mut public = options("http", limits, components.tls.clone());
        public.admission = Some(Arc::new(admission_control(&inputs, &components)));
        let primary = PrimaryPort::configure(&config, &routers, &public, &components.metrics);
        let run_internal =
            |name, socket, router| run(socket, router, options(name, ops_limits, None));
        Ok(Self {
            tasks,
            primary: primary.map(PrimaryPort::start),
            http: run(http, routers.http, public),
            ops: run_internal("ops", ops, routers.ops),
            admin: run_internal("admin", admin, routers.admin),
            help_desk: help_desk.map(|socket| run_internal("help_desk", socket, routers.help_desk)),
            snapshots: components.snapshots,
            documents: components.documents,
            queries: components.queries,
            recorder: components.recorder,
            config: components.config,
            handle: components.handle,
            health: routers.health,
            audit: components.audit,
            replica,
            slo: components.slo,
            sso: routers.sso,
            reloader,
            reload_triggers,
        })
    }

    /// Serves until a signal or a failure, then drains and stops.
    ///
    /// # Errors
    ///
    /// Fails if replication stops unexpectedly.
    pub async fn run(mut self, mut signals: Signals) -> Result<(), AppError> {
        lifecycle::notify_ready();
        let watchdog = tokio::spawn(lifecycle::feed_watchdog());
        let reporter = tokio::spawn(report_startup(self.handle.clone()));
        let mut progress = self.handle.progress();
        let failed = async {
            // The channel closes when the event loop ends, and the node cannot work without the event loop.
            let _ = progress.wait_for(|progress| progress.fatal.is_some()).await;
        };
        let audit = self.audit.clone();
        let on_hangup = move || audit.reopen();
        let reloader = Arc::clone(&self.reloader);
        let changes = &mut self.reload_triggers;
        let snapshots = self.snapshots.clone();
        let reason = tokio::select! {
            reason = lifecycle::run_until_stop(&mut signals, reloader, changes, on_hangup, failed) => reason,
            () = snapshots.wait_for_shutdown() => StopReason::Drain,
        };
        reporter.abort();
        lifecycle::notify_stopping();
        let result = match reason {
            StopReason::Drain => {
                tokio::select! {
                    () = self.stop() => Ok(()),
                    () = signals.wait_for_stop() => {
                        // Log reference: listeners/signal | The node received SIGTERM twice | None
                        tracing::warn!("second signal: stopping at once");
                        Ok(())
                    }
                }
            }
            StopReason::Failed => {
                let fatal = self.handle.progress().borrow().fatal.clone();
                self.audit.flush(Duration::from_secs(1));
                Err(AppError::failed(
                    fatal.unwrap_or_else(|| "replication has stopped".to_owned()),
                ))
            }
        };
        watchdog.abort();
        result
    }

    /// Drains, closes the listeners, and disconnects from the peers.
    async fn stop(self) {
        let limit = self.config.load().cluster.drain_timeout.0;
        let drain_delay = self.config.load().http.drain_delay.0;
        lifecycle::extend_stop_timeout(
            drain_delay
                + limit
                + self.config.load().cluster.handover_timeout.0
                + 4 * SHUTDOWN_GRACE,
        );
        tracing::info!("draining");
        castor_cluster::handover::announce_stop(&self.handle);
        // Skip the drain delay if all nodes stop, because the proxy has no node to fail over to.
        let result = if self.snapshots.is_shutdown_requested().await {
            self.handle.drain().await
        } else {
            self.health.drain().begin_shutdown().await
        };
        if let Err(error) = result {
            // Log reference: listeners/drain
            tracing::warn!(%error, "cannot drain");
        }
        let started = clock::monotonic();
        let mut progress = self.handle.progress();
        let drained = progress.wait_for(|progress| progress.drained);
        if tokio::time::timeout(limit, drained).await.is_err() {
            // Log reference: listeners/drain | Requests took longer than `cluster.drain_timeout` | Raise it, together with `TimeoutStopSec`
            tracing::warn!(?limit, "the drain did not finish in time");
        }
        self.hand_over().await;
        self.tasks.iter().for_each(JoinHandle::abort);
        // Let accepted requests finish. On a busy machine, a login may still be queued for its
        // password check.
        let remaining = limit.saturating_sub(started.elapsed());
        let grace = remaining.max(SHUTDOWN_GRACE);
        let primary = async {
            if let Some(primary) = self.primary {
                primary.stop(grace).await;
            }
        };
        tokio::join!(self.http.stop(grace), primary);
        self.sso.drain(SHUTDOWN_GRACE).await;
        // Emails and logout requests are independent, so flush them concurrently.
        let drain_mail = async {
            if let Some(factors) = &self.sso.factors {
                factors.drain_mail(SHUTDOWN_GRACE).await;
            }
        };
        let save_peaks = async {
            if let Some(recorder) = &self.recorder {
                // Lose the last peaks rather than let a slow disk delay the shutdown.
                let _ = tokio::time::timeout(SHUTDOWN_GRACE, recorder.save()).await;
            }
        };
        tokio::join!(self.slo.drain(SHUTDOWN_GRACE), drain_mail, save_peaks);
        // Close before the snapshot, or it could restore a session that an operator has ended.
        self.admin.stop(Duration::from_secs(1)).await;
        if let Some(help_desk) = self.help_desk {
            help_desk.stop(Duration::from_secs(1)).await;
        }
        self.ops.stop(Duration::from_secs(1)).await;
        self.snapshots.save().await;
        journal::sync(&self.config.load(), &self.handle).await;
        self.replica.stop(SHUTDOWN_GRACE).await;
        if let Some(documents) = &self.documents {
            documents.close().await;
        }
        self.audit.flush(Duration::from_secs(2));
        tracing::info!("stopped");
    }

    /// Waits for the peers to take over, and leaves the cluster if configured. Does nothing when
    /// the whole cluster stops.
    async fn hand_over(&self) {
        if self.snapshots.is_shutdown_requested().await {
            return;
        }
        let cluster = self.config.load().cluster.clone();
        castor_cluster::handover::wait(&self.handle, cluster.handover_timeout.0).await;
        if let Some(queries) = self.queries.as_ref().filter(|_| cluster.leave_on_stop) {
            castor_cluster::leave::announce(queries, &self.handle).await;
        }
    }
}

/// Reads the state folder, and then contacts the peers.
async fn open_and_join(
    inputs: &NodeInputs,
    clock: &Clock,
    rng: &Rng,
    metrics: &Metrics,
) -> Result<(RunningReplica, LocalDocuments, VoterFile), AppError> {
    let node = &inputs.loaded.config.node;
    let first_start = node.is_fresh_demo_node();
    let are_documents_expected = documents::are_expected(&inputs.loaded.config);

    let voter_file = VoterFile::open(&node.state_folder, &inputs.node)?;
    let stored = documents::open(
        &inputs.loaded.config,
        are_documents_expected,
        clock,
        metrics,
    )?;
    inputs
        .keys
        .check_documents(&stored)
        .map_err(|error| AppError::Configuration(vec![format!("node.state_folder: {error}")]))?;
    journal::delete_if_disabled(&inputs.loaded.config);
    let replica =
        RunningReplica::start(inputs, metrics.registry(), first_start, voter_file.names()).await?;
    journal::start(&inputs.loaded.config, replica.handle(), rng)?;
    record_certificate_expiry(inputs, metrics);
    Ok((replica, stored, voter_file))
}

/// Starts the tasks of the assembly, and those that only a node with a state folder has.
fn start_tasks(
    inputs: &NodeInputs,
    assembly: &Assembly,
    replica: &RunningReplica,
) -> Vec<JoinHandle<()>> {
    let mut tasks = assembly.start_tasks(inputs);
    tasks.push(replica.persist_peer_addresses(&inputs.loaded.config));
    tasks.push(tokio::spawn(
        assembly.components.keys.clone().claim_folder(),
    ));
    tasks
}

fn new_metrics(logging: Option<&Logging>) -> prometheus::Result<Metrics> {
    let metrics = Metrics::new(CURRENT.number())?;
    if let Some(logging) = logging {
        let dropped = logging.queue().dropped().clone();
        metrics.registry().register(Box::new(dropped))?;
    }
    Ok(metrics)
}

/// Binds the public, monitoring and administration listeners.
fn bind_all(inputs: &NodeInputs) -> Result<[Listener; 3], AppError> {
    let config = &inputs.loaded.config;
    let admin = ListenAddress::Unix(config.ops.admin_socket.clone());
    let bind = |listen: &ListenAddress, group| {
        castor_server::bind(listen, group).map_err(AppError::from_bind_error)
    };
    Ok([
        bind(&config.http.listen, None)?,
        bind(&config.ops.listen, None)?,
        bind(&admin, inputs.admin_group)?,
    ])
}

fn admission_control(inputs: &NodeInputs, components: &NodeComponents) -> AdmissionControl {
    let config = &inputs.loaded.config;
    let budget = MemoryBudget::for_process(config);
    tracing::info!(
        password_threads = budget.password_threads,
        connections = budget.connections,
        store_mib = budget.store_bytes >> 20,
        "memory budget"
    );
    let handle = components.handle.clone();
    let wait_for_replication: BacklogWait = Box::new(move || {
        let handle = handle.clone();
        Box::pin(async move { handle.wait_for_queued_requests().await })
    });
    AdmissionControl {
        memory: MemoryPermits::new(
            budget.connections,
            budget.body_bytes,
            config.http.max_body.0,
        ),
        scheduler: RequestScheduler::new(
            budget.connections.min(config.http.max_connections),
            wait_for_replication,
            &components.metrics.shedding,
        ),
        policy: Box::new(EndpointPolicy::new(Arc::clone(&inputs.web))),
    }
}

fn log_listeners(http: &ListenAddress, ops: &ListenAddress, replica: &RunningReplica) {
    let cluster = replica.advertise();
    tracing::info!(node = %replica.handle().node(), %http, %ops, %cluster, "listening");
}

/// Returns the limits of the public listener, and those of the operator listeners.
fn listener_limits(config: &HttpConfig) -> (ListenerLimits, ListenerLimits) {
    let limits = ListenerLimits::from(config);
    let ops_limits = ListenerLimits {
        connections: MAX_OPS_CONNECTIONS,
        request: ADMIN_REQUEST_TIMEOUT,
        ..limits
    };
    (limits, ops_limits)
}

fn record_certificate_expiry(inputs: &NodeInputs, metrics: &Metrics) {
    if let Some(identity) = &inputs.tls {
        reloads::record_http_expiry(metrics, identity);
    }
    reloads::record_cluster_expiry(metrics, &inputs.identity);
}

/// Tells the service manager what the node waits for, until it serves.
async fn report_startup(handle: ReplicationHandle) {
    report_bootstrap_progress(&handle).await;

    while !handle.ready_within(Duration::from_secs(2)).await && handle.is_readiness_blocked() {
        lifecycle::notify_status("waiting for the cluster's documents: see castor status");
    }
    lifecycle::notify_status("ready");
}

/// Reports the bootstrap progress to the service manager until it is complete.
async fn report_bootstrap_progress(handle: &ReplicationHandle) {
    let mut progress = handle.progress();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        let bootstrapped =
            async { drop(progress.wait_for(|progress| progress.bootstrapped).await) };
        tokio::select! {
            () = bootstrapped => return,
            _ = ticks.tick() => {
                if let Ok(status) = handle.status().await {
                    let bootstrap = status.bootstrap;
                    let restore = status.journal.and_then(|journal| journal.restore);
                    if let Some(restore) = restore
                        && !matches!(restore, RestoreStatus::Skipped(_))
                    {
                        lifecycle::notify_status(&restore.to_string());
                        continue;
                    }
                    if bootstrap.blocked.is_some() {
                        lifecycle::notify_status("waiting for its peers: see castor status");
                        continue;
                    }
                    lifecycle::notify_status(&format!(
                        "bootstrapping: {} of 256 shards, {} tickets",
                        bootstrap.shards, bootstrap.entries
                    ));
                }
            }
        }
    }
}
