//! One kind of load on one thread: as fast as its connections allow, or at a rate.
//!
//! The modules: [`pace`] (when each operation is due), [`batches`] (validations and logouts alone), [`worker`] (one connection to each
//! server, and its requests), [`target`] (the measured servers).
//!
//! Promises: at a rate, latencies count from the moment an operation was due, whether or not a
//! connection was free (no coordinated omission). A validation counts as late as its pair started
//! late, and operations that could not be sent, or got no answer, count as waiting until the end.
//! Every answer is judged. Does not: share its thread with anything else.

mod batches;
pub mod pace;
pub mod target;
pub mod worker;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::builder::TypedValueParser as _;
use clap::{Args, ValueEnum, value_parser};
use serde::Serialize;
use tokio::runtime::Builder;
use tokio::task::JoinSet;

use crate::cli::time::seconds;
use crate::clock;
use crate::histogram::Latencies;
use crate::judge::{Mistake, Tally};
use crate::progress::Progress;
use crate::run::build::per;
use crate::stop::Stop;
use pace::Pace;
use target::Target;
use worker::Worker;

/// The operation that is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// A service ticket for a logged-in user
    Issue,
    /// The validation of a ticket that was issued beforehand
    Validate,
    /// A ticket and its validation: two requests
    Pair,
    /// The login form and the correct password: two requests
    Login,
    /// The logout of a session that was created beforehand
    Logout,
}

impl Operation {
    /// Its name in figures and plots.
    pub fn name(self) -> &'static str {
        match self {
            Self::Issue => "issue",
            Self::Validate => "validate",
            Self::Pair => "pair",
            Self::Login => "login",
            Self::Logout => "logout",
        }
    }

    /// Whether something is prepared that is not part of the measurement.
    pub fn is_prepared(self) -> bool {
        matches!(self, Self::Validate | Self::Logout)
    }

    /// Measured requests in one operation.
    pub fn requests(self) -> f64 {
        match self {
            Self::Pair | Self::Login => 2.0,
            _ => 1.0,
        }
    }
}

/// How much of it, as commands take it.
#[derive(Debug, Clone, Copy, Args)]
pub struct Effort {
    /// Number of connections, each with one request at a time
    #[arg(long, value_name = "N", default_value = "64", value_parser = value_parser!(u16).range(1..=4096).map(usize::from))]
    pub connections: usize,
    /// Duration of each measurement
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds(1..=3600))]
    pub time: Duration,
    /// Replay every Nth ticket, which must fail; 0 disables
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub replay_every: u64,
}

impl Effort {
    /// As fast as the workers can, after `warm`.
    pub(super) fn plan(self, operation: Operation, warm: Duration, told: &Arc<Progress>) -> Plan {
        Plan {
            operation,
            connections: self.connections,
            rate: None,
            warm,
            time: self.time,
            replay_every: self.replay_every,
            progress: Some(Arc::clone(told)),
        }
    }
}

/// The settings of one load.
#[derive(Clone)]
pub struct Plan {
    /// The operation.
    pub operation: Operation,
    /// Workers; each has one request under way at a time.
    pub connections: usize,
    /// Operations per second; as fast as the workers can when absent.
    pub rate: Option<f64>,
    /// Time before the measurement.
    pub warm: Duration,
    /// Time of the measurement.
    pub time: Duration,
    /// After this many tickets, a used one is tried again and must be refused; 0 for never.
    pub replay_every: u64,
    /// Gets a message for every operation.
    pub progress: Option<Arc<Progress>>,
}

impl Plan {
    /// One more operation, with this many wrong answers.
    fn tell(&self, wrong: u64) {
        if let Some(progress) = &self.progress {
            progress.advance(1);
            progress.wrong(wrong);
        }
    }
}

/// The results of a load.
#[derive(Clone, Default)]
pub struct Measured {
    /// Seconds of measurement.
    pub seconds: f64,
    /// Operations completed in that time.
    pub operations: u64,
    /// Operations that were due but not sent before the end.
    pub unsent: u64,
    /// Latency of whole operations.
    pub whole: Latencies,
    /// Latency of ticket requests.
    pub issue: Latencies,
    /// Latency of validations, from the moment they were due: the delay with which their pair started,
    /// and then the time from when the ticket was there.
    pub validate: Latencies,
    /// The same only from when the ticket was there, which hides earlier delays.
    pub asked: Latencies,
    /// Judged answers, including those before the measurement.
    pub tally: Tally,
}

impl Measured {
    /// Operations per second.
    pub fn rate(&self) -> f64 {
        per(self.operations, self.seconds)
    }

    /// Adds the results of another worker, or of another round at the same time.
    pub fn merge(&mut self, other: &Self) {
        self.operations += other.operations;
        self.unsent += other.unsent;
        self.whole.merge(&other.whole);
        self.issue.merge(&other.issue);
        self.validate.merge(&other.validate);
        self.asked.merge(&other.asked);
        self.tally.merge(other.tally.clone());
    }

    /// `count` operations that have waited `time` without an answer.
    fn waited(&mut self, operation: Operation, time: Duration, count: u64) {
        self.whole.record_many(time, count);
        if matches!(operation, Operation::Issue | Operation::Pair) {
            self.issue.record_many(time, count);
        }
        if matches!(operation, Operation::Validate | Operation::Pair) {
            self.validate.record_many(time, count);
        }
    }

    /// As [`Measured::merge`], for a later round.
    pub fn append(&mut self, other: &Self) {
        self.merge(other);
        self.seconds += other.seconds;
    }
}

/// Runs one load on a thread of its own.
///
/// # Errors
/// When a server cannot be reached at all; wrong answers are in the tally.
pub async fn run(target: &Arc<Target>, plan: &Plan, stop: &Stop) -> anyhow::Result<Measured> {
    let (target, plan, stop) = (Arc::clone(target), plan.clone(), stop.clone());
    let thread = tokio::task::spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(one_thread(&target, &plan, &stop))
    });
    thread.await.context("the load's thread ended")?
}

async fn one_thread(target: &Arc<Target>, plan: &Plan, stop: &Stop) -> anyhow::Result<Measured> {
    let mut ready = Vec::with_capacity(plan.connections);
    for number in 0..plan.connections.max(1) {
        ready.push(Worker::connect(target, number).await?);
    }
    if plan.operation.is_prepared() && plan.rate.is_none() {
        return batches::run(ready, plan, stop).await;
    }
    let pace = Arc::new(Pace::new(plan, target.client.timeout()));
    let mut workers = JoinSet::new();
    for worker in ready {
        let (pace, plan, stop) = (Arc::clone(&pace), plan.clone(), stop.clone());
        workers.spawn(worker.run(pace, plan, stop));
    }
    let mut all = Measured::default();
    while let Some(worker) = workers.join_next().await {
        all.merge(&worker.context("a worker ended")?);
    }
    let now = clock::monotonic();
    all.seconds = pace.measured(now).as_secs_f64();
    for (time, count) in pace.unsent(now) {
        all.unsent += count;
        all.waited(plan.operation, time, count);
    }
    Ok(all)
}

/// Counts an operation whose answer did not come before the end of the run.
fn too_late(tally: &mut Tally) {
    tally.mistake(Mistake::Unanswered, || "no answer in time".to_owned());
}
