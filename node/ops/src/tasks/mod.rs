//! Supervises the background tasks of a node.
//!
//! A task fails if it panics, or if it returns although it should run forever. The failure is
//! logged and counted. The task is then restarted with exponential backoff, and the node is
//! `degraded` until the task has run for some minutes. If a task cannot be restarted, the node
//! stops.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use castor_util::panics;
use prometheus::{IntCounterVec, Opts};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::degraded::DegradedState;
use super::metrics::Metrics;

/// This many consecutive failures are a crash loop. Their backoff adds up to about six seconds.
pub const CRASH_LOOP_FAILURES: u32 = 7;

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// A task has recovered when it has run for this long. Some tasks take minutes for one round.
const RECOVERY_TIME: Duration = Duration::from_secs(300);

const DEGRADED_KEY: &str = "tasks";

type TaskFuture = Pin<Box<dyn Future<Output = ()> + Send>>;
type TaskFactory = Box<dyn FnMut(TaskRun) -> TaskFuture + Send>;

/// The name of a task, and the rules for its supervision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Task {
    /// The name in logs and metrics. Several tasks may share one.
    pub name: &'static str,
    is_essential: bool,
    is_finite: bool,
    last_stage: Stage,
}

impl Task {
    /// Describes a task that runs until [`Supervisor::begin_shutdown`].
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            is_essential: false,
            is_finite: false,
            last_stage: Stage::Serving,
        }
    }

    /// Marks a task without which the node cannot serve, or not securely.
    #[must_use]
    pub const fn essential(mut self) -> Self {
        self.is_essential = true;
        self
    }

    /// Allows the task to return.
    #[must_use]
    pub const fn finite(mut self) -> Self {
        self.is_finite = true;
        self
    }

    /// Keeps the task running during the shutdown.
    #[must_use]
    pub const fn until_exit(mut self) -> Self {
        self.last_stage = Stage::ShuttingDown;
        self
    }
}

/// Tells a task whether it has to catch up with what it missed while it was down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskRun {
    /// The task has not run before.
    First,
    /// The previous run has failed.
    Restart,
}

/// The state of a task that is running, or waiting for its restart.
#[derive(Clone, Copy, Debug)]
pub struct TaskStatus {
    /// The description of the task.
    pub task: Task,
    /// False if a failure stops the node.
    pub is_restartable: bool,
    /// How often the task has been restarted.
    pub restarts: u64,
    /// How often the task has failed since it last recovered.
    pub consecutive_failures: u32,
}

/// The failure of a task that stops the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaskFailure {
    /// The task has failed, and a second run would be unsafe or impossible.
    #[error("the task {0} has failed, and cannot be restarted")]
    NotRestartable(&'static str),
    /// Restarts have not helped an essential task.
    #[error("the task {0} keeps failing")]
    CrashLoop(&'static str),
}

/// Runs the background tasks of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Supervisor(Arc<SupervisorInner>);

/// Ends all tasks of a supervisor when it is dropped.
#[derive(Debug)]
#[must_use]
pub struct TaskGuard(Supervisor);

/// Ends one task when it is dropped.
#[derive(Debug)]
#[must_use]
pub struct ScopedTask(AbortHandle);

#[derive(Debug)]
struct SupervisorInner {
    table: Mutex<TaskTable>,
    stage: watch::Sender<Stage>,
    failure: watch::Sender<Option<TaskFailure>>,
    failures: IntCounterVec,
    degraded: DegradedState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Serving,
    ShuttingDown,
    Exited,
}

#[derive(Debug, Default)]
struct TaskTable {
    last_id: u64,
    entries: BTreeMap<u64, TaskEntry>,
}

#[derive(Debug)]
struct TaskEntry {
    status: TaskStatus,
    panic_request: Arc<Notify>,
}

impl Supervisor {
    /// Creates a supervisor without tasks.
    ///
    /// # Errors
    ///
    /// Fails if its metric is already registered.
    pub fn new(metrics: &Metrics) -> prometheus::Result<Self> {
        let failures = IntCounterVec::new(
            Opts::new(
                "castor_task_failures_total",
                "Panics and unexpected exits of background tasks and threads. Must stay 0.",
            ),
            &["task"],
        )?;
        metrics.registry().register(Box::new(failures.clone()))?;

        Ok(Self(Arc::new(SupervisorInner {
            table: Mutex::default(),
            stage: watch::Sender::new(Stage::Serving),
            failure: watch::Sender::new(None),
            failures,
            degraded: metrics.degraded.clone(),
        })))
    }

    /// Returns a guard for the owner of the node.
    pub fn guard(&self) -> TaskGuard {
        TaskGuard(self.clone())
    }

    /// Runs the future that `start` returns, and calls `start` again after each failure.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: Task,
        mut start: impl FnMut(TaskRun) -> F + Send + 'static,
    ) -> AbortHandle {
        let start: TaskFactory = Box::new(move |run| Box::pin(start(run)));
        self.register(task, true).spawn(start)
    }

    /// Like [`Self::spawn`], but the task ends when the returned value is dropped.
    pub fn spawn_scoped<F: Future<Output = ()> + Send + 'static>(
        &self,
        task: Task,
        start: impl FnMut(TaskRun) -> F + Send + 'static,
    ) -> ScopedTask {
        ScopedTask(self.spawn(task, start))
    }

    /// Runs a future that may return, but must not run twice. If it panics, the node stops.
    pub fn spawn_once(&self, task: Task, future: impl Future<Output = ()> + Send + 'static) {
        let mut future: TaskFuture = Box::pin(future);
        let take = move |_| std::mem::replace(&mut future, Box::pin(std::future::ready(())));
        self.register(task.finite(), false).spawn(Box::new(take));
    }

    /// Ends the tasks that do not run [until the exit](Task::until_exit). The others may return
    /// from now on.
    pub fn begin_shutdown(&self) {
        self.advance_to(Stage::ShuttingDown);
    }

    /// Asks the owner of the node to stop it. Only the first failure is kept.
    pub fn stop_node(&self, failure: TaskFailure) {
        self.0.failure.send_modify(|first| {
            first.get_or_insert(failure);
        });
    }

    /// Returns the failure for which the node must stop.
    pub fn failure(&self) -> Option<TaskFailure> {
        *self.0.failure.borrow()
    }

    /// Waits until the node must stop.
    ///
    /// *Cancel safety*: the failure is not lost.
    pub async fn wait_for_failure(&self) -> TaskFailure {
        let mut changes = self.0.failure.subscribe();
        loop {
            if let Some(failure) = self.failure() {
                return failure;
            }
            // Cannot fail, because `self` owns the sender.
            let _ = changes.changed().await;
        }
    }

    /// Returns the tasks that have not ended, in the order in which they were spawned.
    pub fn list(&self) -> Vec<TaskStatus> {
        let table = self.lock();
        table.entries.values().map(|entry| entry.status).collect()
    }

    /// Returns the essential task with the most consecutive failures, unless none is failing.
    pub fn find_failing_essential(&self) -> Option<TaskStatus> {
        self.list()
            .into_iter()
            .filter(|status| status.task.is_essential && status.consecutive_failures > 0)
            .max_by_key(|status| status.consecutive_failures)
    }

    /// Makes the tasks with this name panic, or their next run if they are down. Only tests call
    /// this.
    pub fn inject_panic(&self, name: &str) {
        for entry in self.lock().entries.values() {
            if entry.status.task.name == name {
                entry.panic_request.notify_one();
            }
        }
    }

    fn register(&self, task: Task, is_restartable: bool) -> RegisteredTask {
        // An alert on an increase needs the series before its first failure.
        self.0.failures.with_label_values(&[task.name]);

        let panic_request = Arc::new(Notify::new());
        let entry = TaskEntry {
            status: TaskStatus {
                task,
                is_restartable,
                restarts: 0,
                consecutive_failures: 0,
            },
            panic_request: Arc::clone(&panic_request),
        };
        let mut table = self.lock();
        table.last_id += 1;
        let id = table.last_id;
        table.entries.insert(id, entry);

        RegisteredTask {
            supervisor: self.clone(),
            id,
            task,
            is_restartable,
            panic_request,
        }
    }

    fn advance_to(&self, next: Stage) {
        self.0.stage.send_modify(|stage| *stage = next.max(*stage));
    }

    /// Changes the table, and keeps the node degraded while a task in it is failing.
    fn update_table(&self, change: impl FnOnce(&mut TaskTable)) {
        let mut table = self.lock();
        change(&mut table);

        let failing: BTreeSet<&str> = (table.entries.values())
            .filter(|entry| entry.status.consecutive_failures > 0)
            .map(|entry| entry.status.task.name)
            .collect();
        let lines: Vec<String> = failing
            .iter()
            .map(|name| format!("the task {name} has failed recently; the log has the cause"))
            .collect();
        let message = (!lines.is_empty()).then(|| lines.join("\n"));
        self.0.degraded.set(DEGRADED_KEY, message);
    }

    fn lock(&self) -> MutexGuard<'_, TaskTable> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.advance_to(Stage::Exited);
    }
}

impl Drop for ScopedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A task that is in the table until this is dropped.
struct RegisteredTask {
    supervisor: Supervisor,
    id: u64,
    task: Task,
    is_restartable: bool,
    panic_request: Arc<Notify>,
}

impl RegisteredTask {
    /// This function is not generic, so that Tokio's task is instantiated once.
    fn spawn(self, start: TaskFactory) -> AbortHandle {
        let supervised = async move {
            let mut stage = self.supervisor.0.stage.subscribe();
            tokio::select! {
                biased;
                _ = stage.wait_for(|stage| *stage > self.task.last_stage) => {}
                () = self.supervise(start) => {}
            }
        };
        tokio::spawn(supervised).abort_handle()
    }

    async fn supervise(&self, mut start: TaskFactory) {
        let task = self.task.name;
        let mut run = TaskRun::First;

        loop {
            let cause = match catch_panic(self.run(&mut start, run)).await {
                Ok(()) if self.may_return() => return,
                Ok(()) => "it has returned".to_owned(),
                Err(message) => format!("panic: {message}"),
            };
            self.supervisor.0.failures.with_label_values(&[task]).inc();

            if !self.is_restartable {
                // Log reference: listeners/task-fatal | A bug. The node exits with code 1 | Report it, with the fields `task` and `cause`
                tracing::error!(
                    task,
                    cause,
                    "a background task has failed; stopping the node"
                );
                return self.supervisor.stop_node(TaskFailure::NotRestartable(task));
            }

            let mut delay = MIN_BACKOFF;
            self.update_status(|status| {
                delay = backoff(status.consecutive_failures);
                status.consecutive_failures = status.consecutive_failures.saturating_add(1);
            });
            // Log reference: listeners/task-restart | A bug. The node is `degraded` until the task has run for five minutes | Report it,
            // with the fields `task` and `cause`
            tracing::error!(
                task,
                cause,
                ?delay,
                "a background task has failed; restarting it"
            );
            sleep(delay).await;

            run = TaskRun::Restart;
            self.update_status(|status| status.restarts += 1);
        }
    }

    async fn run(&self, start: &mut TaskFactory, run: TaskRun) {
        let record_recovery = async {
            sleep(RECOVERY_TIME).await;
            self.update_status(|status| status.consecutive_failures = 0);
            std::future::pending::<()>().await;
        };

        tokio::select! {
            biased;
            () = self.panic_request.notified() => panic!("injected"),
            () = start(run) => {}
            () = record_recovery, if run == TaskRun::Restart => {}
        }
    }

    /// Many tasks return when replication ends, which is part of the shutdown.
    fn may_return(&self) -> bool {
        self.task.is_finite || *self.supervisor.0.stage.borrow() > Stage::Serving
    }

    fn update_status(&self, change: impl FnOnce(&mut TaskStatus)) {
        self.supervisor.update_table(|table| {
            if let Some(entry) = table.entries.get_mut(&self.id) {
                change(&mut entry.status);
            }
        });
    }
}

impl Drop for RegisteredTask {
    fn drop(&mut self) {
        self.supervisor.update_table(|table| {
            table.entries.remove(&self.id);
        });
    }
}

/// Runs a future. Returns the message of its panic as the error.
async fn catch_panic(future: impl Future<Output = ()>) -> Result<(), String> {
    let mut future = pin!(future);
    poll_fn(
        |context| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context))) {
            Ok(poll) => poll.map(Ok),
            Err(payload) => Poll::Ready(Err(panics::message(&*payload).to_owned())),
        },
    )
    .await
}

fn backoff(earlier_failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(earlier_failures);
    MIN_BACKOFF.saturating_mul(factor).min(MAX_BACKOFF)
}

#[cfg(test)]
mod tests;
