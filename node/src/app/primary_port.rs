//! Keeps `http.primary_listen` open only while the reverse proxy should prefer this node.
//!
//! nginx retries a POST only if no node has received it, and only a closed port guarantees that.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::host::HostNetwork;
use super::routers::Routers;
use super::tasks::listen;
use castor_config::{Config, ListenAddress};
use castor_ops::degraded::DegradedState;
use castor_ops::health::Health;
use castor_ops::metrics::Metrics;
use castor_ops::tasks::{Supervisor, Task};
use castor_server::{ListenerOptions, RunningListener};

const POLL_WHILE_CLOSED: Duration = Duration::from_millis(50);
const POLL_WHILE_OPEN: Duration = Duration::from_millis(250);

/// The name under which a port that cannot be bound is reported.
const STATUS_KEY: &str = "http.primary_listen";

/// The configuration of the primary listener.
pub(super) struct PrimaryPort {
    listen: ListenAddress,
    network: Arc<dyn HostNetwork>,
    router: Router,
    options: ListenerOptions,
    health: Health,
    degraded: DegradedState,
    tasks: Supervisor,
}

/// The task that opens and closes the port.
pub(super) struct PrimaryTask {
    stop: oneshot::Sender<Duration>,
    stopped: oneshot::Receiver<()>,
}

impl PrimaryTask {
    /// Closes the port permanently. Requests in progress have `grace` to finish.
    pub(super) async fn stop(self, grace: Duration) {
        if self.stop.send(grace).is_ok() {
            // This fails if the task has panicked, which has closed the port too.
            let _ = self.stopped.await;
        }
    }
}

impl PrimaryPort {
    /// Returns `None` unless `http.primary_listen` is set.
    pub(super) fn configure(
        config: &Config,
        network: Arc<dyn HostNetwork>,
        routers: &Routers,
        options: &ListenerOptions,
        metrics: &Metrics,
        tasks: &Supervisor,
    ) -> Option<Self> {
        Some(Self {
            listen: config.http.primary_listen.clone()?,
            network,
            router: routers.http.clone(),
            options: options.clone(),
            health: routers.health.clone(),
            degraded: metrics.degraded.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Starts the task. Its panic aborts the requests on the port, and stops the node.
    pub(super) fn start(self) -> PrimaryTask {
        let (stop, stopping) = oneshot::channel();
        let (stopped_tx, stopped) = oneshot::channel();

        let tasks = self.tasks.clone();
        tasks.spawn_once(Task::new("primary_port").until_exit(), async move {
            self.run(stopping).await;
            let _ = stopped_tx.send(());
        });
        PrimaryTask { stop, stopped }
    }

    async fn run(self, mut stopping: oneshot::Receiver<Duration>) {
        let mut open: Option<RunningListener> = None;
        let mut closing = JoinSet::new();
        let mut was_primary = false;
        let mut has_failed = false;
        let grace = loop {
            let is_primary = self.health.is_primary();
            if is_primary && open.is_none() && closing.is_empty() {
                open = self.open(&mut has_failed);
            }
            // Close only after two failed checks, so that a short stall does not drop the proxy's
            // connections.
            if let Some(running) = open.take_if(|_| !is_primary && !was_primary) {
                tracing::info!(listen = %self.listen, "primary port closed");
                closing.spawn(running.stop(self.options.limits.request));
            }
            was_primary = is_primary;
            let pause = if open.is_some() || has_failed {
                POLL_WHILE_OPEN
            } else {
                POLL_WHILE_CLOSED
            };
            tokio::select! {
                grace = &mut stopping => break grace.unwrap_or_default(),
                Some(closed) = closing.join_next() => {
                    castor_util::panics::propagate(closed);
                }
                () = tokio::time::sleep(pause) => {}
            }
        };
        if let Some(running) = open {
            closing.spawn(running.stop(grace));
        }
        // Connections that outlast the grace period are dropped, as on the other listeners.
        let _ = tokio::time::timeout(grace, closing.join_all()).await;
    }

    /// Binds the port. A failure is reported and retried, because the node still serves on
    /// `http.listen`.
    fn open(&self, has_failed: &mut bool) -> Option<RunningListener> {
        let bound = self.network.listen(&self.listen, None);
        let problem = bound.as_ref().err().map(ToString::to_string);
        if let Some(problem) = problem.as_ref().filter(|_| !*has_failed) {
            tracing::error!(problem, "cannot open the primary port");
        }
        *has_failed = problem.is_some();
        self.degraded.set(STATUS_KEY, problem);
        let listener = bound.ok()?.into_primary();
        tracing::info!(listen = %self.listen, "primary port open");
        Some(listen(
            &self.tasks,
            listener,
            self.router.clone(),
            self.options.clone(),
        ))
    }
}
