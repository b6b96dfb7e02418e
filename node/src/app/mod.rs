//! `castor serve` after its files were checked.
//!
//! [`assembly`] puts the modules of a node together, and nothing else does. [`App::start`] binds every listener and joins the cluster. [`App::run`] serves until it is told to stop, and then
//! drains. [`castor_preflight`] reads and checks everything before anything is bound.

mod absent;
pub mod assembly;
mod directories;
pub mod documents;
mod generations;
mod help_desk;
mod leavers;
pub mod lists;
pub mod parts;
mod peer_addresses;
pub mod people;
mod primary_port;
mod reloads;
pub mod replica;
pub mod routers;
mod saml;

use std::sync::Arc;
use std::time::Duration;

use castor_cluster::voters::{UnreadableVoterFile, VoterFile};
use castor_proto::version::CURRENT;
use castor_replication::driver::Handle;
use tokio::task::JoinHandle;

use castor_cluster::documents::Stored;
use castor_cluster::questions::Questions;
use castor_cluster::snapshot::Snapshots;
use castor_config::{Config, Http, Listen, Live};
use castor_ops::audit::Audit;
use castor_ops::capacity::{MemoryBudget, Recorder};
use castor_ops::health::Health;
use castor_ops::lifecycle::{self, Changes, Signals, Stop};
use castor_ops::logging::Logging;
use castor_ops::metrics::Metrics;
use castor_ops::reload::Reloader;
use castor_ops::server::{self, Admission, Limits, Listener, Options, Running, ServerMetrics};
use castor_sso::mail;
use castor_sso::sign_in::Sso;
use castor_sso::slo::Slo;
use castor_util::clock::{self, Clock, Rng};

use assembly::Assembly;
use castor_preflight::Checked;
use parts::Base;
use primary_port::{PrimaryPort, PrimaryTask};
use replica::Replica;
use routers::{closing, hook_time, open_audit, turns_away};

/// Time for peers after the drain. Connections get the same, or what is left of the drain if that is longer.
const LAST_GRACE: Duration = Duration::from_secs(3);

/// Most connections of operators and monitoring at one time.
const OPS_CONNECTIONS: usize = 64;

/// Time for an answer to operators, because ending many sessions waits for every node. The commands wait equally long.
const ADMIN_TIME: Duration = Duration::from_secs(120);

/// Why a node stopped or did not start.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The configuration, or a file that it names, is wrong; one line for each problem. Exit code 2.
    #[error("{}", .0.join("\n"))]
    Configuration(Vec<String>),
    /// Anything else. Exit code 1.
    #[error("{0}")]
    Failed(String),
}

impl AppError {
    fn failed(says: impl Into<String>) -> Self {
        Self::Failed(says.into())
    }

    fn bind(error: server::BindError) -> Self {
        if error.is_lasting() {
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

impl From<UnreadableVoterFile> for AppError {
    fn from(error: UnreadableVoterFile) -> Self {
        Self::Configuration(vec![format!("node.state_folder: {error}")])
    }
}

/// A running node.
pub struct App {
    live: Live,
    handle: Handle,
    health: Health,
    audit: Audit,
    replica: Replica,
    slo: Slo,
    sso: Arc<Sso>,
    reloader: Arc<Reloader>,
    changes: Changes,
    snapshots: Snapshots,
    questions: Option<Questions>,
    recorder: Option<Recorder>,
    tasks: Vec<JoinHandle<()>>,
    http: Running,
    primary: Option<PrimaryTask>,
    ops: Running,
    admin: Running,
    help_desk: Option<Running>,
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "App({})", self.handle.node())
    }
}

impl App {
    /// Binds the listeners, joins the cluster and begins to serve. A reload changes the log level through `logging`.
    ///
    /// # Errors
    ///
    /// Something could not be bound or opened. Nothing is left running.
    pub async fn start(
        checked: Checked,
        logging: Option<Logging>,
        clock: Clock,
        rng: Rng,
    ) -> Result<Self, AppError> {
        let config = checked.loaded.config.clone();
        let metrics = new_metrics(logging.as_ref())?;
        // Before the node contacts its peers.
        let [http, ops, admin] = bind_all(&checked)?;
        let help_desk = help_desk::bind(&config.ops)?;
        let audit = open_audit(&checked, http.listen(), &clock, &metrics)?;
        let (replica, stored, voter_file) = open_and_join(&checked, &clock, &metrics).await?;
        let assembly = Assembly::new(
            &checked,
            Base {
                handle: replica.handle().clone(),
                present: Some(replica.present()),
                stored: Some(stored),
                voter_file: Some(voter_file),
                audit,
                metrics,
                clock,
                rng,
                logging,
                mail_pauses: &mail::PAUSES,
            },
        )?;
        // Before the node is visible, so that no later change of a file is missed.
        let changes = Changes::watch(&assembly.reloader, assembly.shared.live.shares());
        let counts = ServerMetrics::register(assembly.shared.metrics.registry())?;
        let mut tasks = assembly.start_tasks(&checked);
        tasks.push(replica.remember_peers(&config));
        tasks.push(tokio::spawn(assembly.shared.keys.clone().claim_folder()));
        let Assembly {
            shared,
            routers,
            reloader,
        } = assembly;
        let options = |name, limits, tls| Options {
            name,
            limits,
            tls,
            closing: closing(&routers.health),
            admission: None,
            turns_away: Some(turns_away(&routers.health, &shared.live)),
            extra_time: Some(hook_time(&shared.live)),
            metrics: counts.clone(),
        };
        let (limits, few) = limits(&config.http);
        log_places(http.listen(), ops.listen(), &replica);
        let for_users = within_budget(options("http", limits, shared.tls), &config);
        let primary = PrimaryPort::configure(&config, &routers, &for_users, &shared.metrics);
        Ok(Self {
            tasks,
            primary: primary.map(PrimaryPort::start),
            http: server::run(http, routers.http, for_users),
            ops: server::run(ops, routers.ops, options("ops", few, None)),
            admin: server::run(admin, routers.admin, options("admin", few, None)),
            help_desk: help_desk.map(|socket| {
                server::run(socket, routers.help_desk, options("help_desk", few, None))
            }),
            snapshots: shared.snapshots,
            questions: shared.questions,
            recorder: shared.recorder,
            live: shared.live,
            handle: shared.handle,
            health: routers.health,
            audit: shared.audit,
            replica,
            slo: shared.slo,
            sso: routers.sso,
            reloader,
            changes,
        })
    }

    /// Serves until a signal or a failure, then drains and stops.
    ///
    /// # Errors
    ///
    /// The reason why the node stopped without being told to.
    pub async fn run(mut self, mut signals: Signals) -> Result<(), AppError> {
        lifecycle::tell_ready();
        let watchdog = tokio::spawn(lifecycle::feed_watchdog());
        let told = tokio::spawn(tell_progress(self.handle.clone()));
        let mut progress = self.handle.progress();
        let failed = async {
            // The channel closes when the event loop ends, and the node cannot work without the event loop.
            let _ = progress.wait_for(|progress| progress.fatal.is_some()).await;
        };
        let audit = self.audit.clone();
        let on_hangup = move || audit.reopen();
        let reloader = Arc::clone(&self.reloader);
        let changes = &mut self.changes;
        let snapshots = self.snapshots.clone();
        let why = tokio::select! {
            why = lifecycle::until_stop(&mut signals, reloader, changes, on_hangup, failed) => why,
            () = snapshots.asked() => Stop::Drain,
        };
        told.abort();
        lifecycle::tell_stopping();
        let result = match why {
            Stop::Drain => {
                tokio::select! {
                    () = self.stop() => Ok(()),
                    () = signals.stop() => {
                        // Log reference: listeners/signal | The node received SIGTERM twice | None
                        tracing::warn!("second signal: stopping at once");
                        Ok(())
                    }
                }
            }
            Stop::Failed => {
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

    /// Drains, closes the listeners, and tells the peers that the node leaves.
    async fn stop(self) {
        let limit = self.live.load().cluster.drain_timeout.0;
        let delay = self.live.load().http.drain_delay.0;
        lifecycle::extend(
            delay + limit + self.live.load().cluster.handover_timeout.0 + 4 * LAST_GRACE,
        );
        tracing::info!("draining");
        castor_cluster::handover::announce_stop(&self.handle);
        // When all nodes stop, there is none to which a proxy could turn meanwhile.
        let drains = match self.snapshots.is_asked().await {
            true => self.handle.drain().await,
            false => self.health.drain().leave().await,
        };
        if let Err(error) = drains {
            // Log reference: listeners/drain
            tracing::warn!(%error, "cannot drain");
        }
        let began = clock::monotonic();
        let mut progress = self.handle.progress();
        let drained = progress.wait_for(|progress| progress.drained);
        if tokio::time::timeout(limit, drained).await.is_err() {
            // Log reference: listeners/drain | Requests took longer than `cluster.drain_timeout` | Raise it, together with `TimeoutStopSec`
            tracing::warn!(?limit, "the drain did not finish in time");
        }
        self.hand_over().await;
        self.tasks.iter().for_each(JoinHandle::abort);
        // Accepted requests still get an answer: on a busy machine a sign-in waits for its password check.
        let left = limit.saturating_sub(began.elapsed());
        let grace = left.max(LAST_GRACE);
        let primary = async {
            if let Some(primary) = self.primary {
                primary.stop(grace).await;
            }
        };
        tokio::join!(self.http.stop(grace), primary);
        self.sso.finish(LAST_GRACE).await;
        // Both tell somebody outside, and neither needs the other.
        let mails = async {
            if let Some(factors) = &self.sso.factors {
                factors.finish(LAST_GRACE).await;
            }
        };
        let peaks = async {
            if let Some(recorder) = &self.recorder {
                // A slow disk costs the last peaks, and does not hold up the stop.
                let _ = tokio::time::timeout(LAST_GRACE, recorder.save()).await;
            }
        };
        tokio::join!(self.slo.finish(LAST_GRACE), mails, peaks);
        // Before the sessions are kept: operators must not end any that come back.
        self.admin.stop(Duration::from_secs(1)).await;
        if let Some(help_desk) = self.help_desk {
            help_desk.stop(Duration::from_secs(1)).await;
        }
        self.ops.stop(Duration::from_secs(1)).await;
        self.snapshots.keep().await;
        self.replica.stop(LAST_GRACE).await;
        self.audit.flush(Duration::from_secs(2));
        tracing::info!("stopped");
    }

    /// When the whole cluster stops, nobody takes over and all nodes stay members.
    async fn hand_over(&self) {
        if self.snapshots.is_asked().await {
            return;
        }
        let cluster = self.live.load().cluster.clone();
        castor_cluster::handover::wait(&self.handle, cluster.handover_timeout.0).await;
        if let Some(questions) = self.questions.as_ref().filter(|_| cluster.leave_on_stop) {
            castor_cluster::leave::announce(questions, &self.handle).await;
        }
    }
}

/// Reads the state folder, and then contacts the peers.
async fn open_and_join(
    checked: &Checked,
    clock: &Clock,
    metrics: &Metrics,
) -> Result<(Replica, Stored, VoterFile), AppError> {
    let node = &checked.loaded.config.node;
    let first_start = node.is_of_new_demo();
    let voter_file = VoterFile::open(&node.state_folder, &checked.node)?;
    let stored = documents::open(checked, clock, metrics)?;
    checked
        .keys
        .check_documents(&stored)
        .map_err(|error| AppError::Configuration(vec![format!("node.state_folder: {error}")]))?;
    let replica =
        Replica::start(checked, metrics.registry(), first_start, voter_file.names()).await?;
    show_times(checked, metrics);
    Ok((replica, stored, voter_file))
}

fn new_metrics(logging: Option<&Logging>) -> prometheus::Result<Metrics> {
    let metrics = Metrics::new(CURRENT.number())?;
    if let Some(logging) = logging {
        let dropped = logging.queue().dropped().clone();
        metrics.registry().register(Box::new(dropped))?;
    }
    Ok(metrics)
}

/// Binds the listeners for people, for monitoring and for operators.
fn bind_all(checked: &Checked) -> Result<[Listener; 3], AppError> {
    let config = &checked.loaded.config;
    let admin = Listen::Unix(config.ops.admin_socket.clone());
    let bind = |listen: &Listen, group| server::bind(listen, group).map_err(AppError::bind);
    Ok([
        bind(&config.http.listen, None)?,
        bind(&config.ops.listen, None)?,
        bind(&admin, checked.admin_group)?,
    ])
}

fn within_budget(options: Options, config: &Config) -> Options {
    let budget = MemoryBudget::of_process(config);
    tracing::info!(
        password_threads = budget.password_threads,
        connections = budget.connections,
        store_mib = budget.store_bytes >> 20,
        "memory budget"
    );
    Options {
        admission: Some(Arc::new(Admission::new(&budget, config.http.max_body.0))),
        ..options
    }
}

fn log_places(http: &Listen, ops: &Listen, replica: &Replica) {
    let cluster = replica.advertise();
    tracing::info!(node = %replica.handle().node(), %http, %ops, %cluster, "listening");
}

/// The limits for people and applications, and those for operators: few connections, and time for answers that wait for
/// every node.
fn limits(config: &Http) -> (Limits, Limits) {
    let limits = Limits::from(config);
    let few = Limits {
        connections: OPS_CONNECTIONS,
        request: ADMIN_TIME,
        ..limits
    };
    (limits, few)
}

/// Shows in the metrics when certificates expire.
fn show_times(checked: &Checked, metrics: &Metrics) {
    if let Some(identity) = &checked.tls {
        reloads::show_http_expiry(metrics, identity);
    }
    reloads::show_cluster_expiry(metrics, &checked.identity);
}

/// Tells the service manager how far the bootstrap is, until it is complete.
async fn tell_progress(handle: Handle) {
    let mut progress = handle.progress();
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    loop {
        let bootstrapped = async {
            let reached = progress.wait_for(|progress| progress.bootstrapped);
            reached.await.is_ok()
        };
        tokio::select! {
            done = bootstrapped => {
                if done {
                    lifecycle::tell_status("ready");
                }
                return;
            }
            _ = ticks.tick() => {
                if let Ok(status) = handle.status().await {
                    let bootstrap = status.bootstrap;
                    if bootstrap.blocked.is_some() {
                        lifecycle::tell_status("waiting for its peers: see castor status");
                        continue;
                    }
                    lifecycle::tell_status(&format!(
                        "bootstrapping: {} of 256 shards, {} tickets",
                        bootstrap.shards, bootstrap.entries
                    ));
                }
            }
        }
    }
}
