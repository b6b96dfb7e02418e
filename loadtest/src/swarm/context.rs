//! The simulated clock, stop signal and statistics that all users of a run share.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Instant;

use super::counts::EventCounts;
use super::scenario::SwarmScenario;
use super::stats::SwarmStats;
use super::target::{ServiceClient, SwarmTarget};
use crate::clock;
use crate::lock::lock;
use crate::schedule::RequestSchedule;

/// A run aborts after this many consecutive failures, plus one per user.
const BASE_FAILURE_LIMIT: u64 = 50;

/// Why a run ended early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EarlyStop {
    Interrupted,
    /// Too many consecutive requests failed.
    Aborted(String),
}

pub(super) struct SwarmContext {
    pub(super) seed: u64,
    /// The share of used tickets that are replayed.
    pub(super) replay_share: f64,
    pub(super) target: SwarmTarget,
    pub(super) services: Vec<ServiceClient>,
    /// The end of the run, in simulated seconds.
    pub(super) ends_at: f64,
    /// The number of consecutive failures that aborts the run.
    failure_limit: u64,
    /// Has one slot for each simulated second.
    schedule: RequestSchedule,
    stop_reason: OnceLock<EarlyStop>,
    stats: Mutex<SwarmStats>,
    consecutive_failures: AtomicU64,
    replays: AtomicU64,
}

impl SwarmContext {
    pub(super) fn new(plan: &super::run::SwarmPlan, target: SwarmTarget) -> Self {
        let users = match &plan.scenario {
            SwarmScenario::Population(population) => u64::from(population.users),
            SwarmScenario::Day(_) => 0,
        };
        Self {
            ends_at: plan.scenario.minutes() * 60.0,
            failure_limit: BASE_FAILURE_LIMIT + users,
            services: target.service_clients(plan.scenario.services()),
            seed: plan.seed,
            replay_share: plan.replay_share,
            target,
            schedule: RequestSchedule::new(Some(plan.time_scale)),
            stop_reason: OnceLock::new(),
            stats: Mutex::default(),
            consecutive_failures: AtomicU64::new(0),
            replays: AtomicU64::new(0),
        }
    }

    /// Records the start delay of a step scheduled for `at`, and returns that time as an instant.
    pub(super) fn begin_step(&self, at: f64) -> Instant {
        let due = self.schedule.due(at);
        let delay = clock::since(due);
        self.with_stats(|stats| stats.start_delay.record(delay));
        due
    }

    /// Counts an event that took this many requests.
    pub(super) fn count_events(
        &self,
        stats: &mut SwarmStats,
        requests: u64,
        update: impl FnOnce(&mut EventCounts),
    ) {
        let mut counts = EventCounts {
            requests,
            ..EventCounts::default()
        };
        update(&mut counts);
        stats.record_events(self.now(), self.ends_at, counts);
    }

    /// Returns the simulated seconds since the start.
    pub(super) fn now(&self) -> f64 {
        self.schedule.position(clock::monotonic())
    }

    /// Waits until simulated second `at`. Returns false if the run is stopped first.
    pub(super) async fn wait_until(&self, at: f64) -> bool {
        self.schedule.wait_until(self.schedule.due(at)).await
    }

    /// Stops the run and wakes all waiting users. Only the first reason is kept.
    pub(super) fn stop(&self, reason: EarlyStop) {
        self.stop_reason.get_or_init(|| reason);
        self.schedule.stop();
    }

    pub(super) fn stop_reason(&self) -> Option<EarlyStop> {
        self.stop_reason.get().cloned()
    }

    pub(super) fn with_stats<T>(&self, update: impl FnOnce(&mut SwarmStats) -> T) -> T {
        update(&mut lock(&self.stats))
    }

    /// Runs `check`, which returns whether a response was correct, and aborts the run after too
    /// many failures.
    pub(super) fn record_response(&self, check: impl FnOnce(&mut SwarmStats) -> bool) -> bool {
        let is_correct = self.with_stats(check);
        if is_correct {
            self.consecutive_failures.store(0, Ordering::Relaxed);
            return true;
        }
        let failures = self.consecutive_failures.fetch_add(1, Ordering::Relaxed) + 1;
        if failures == self.failure_limit {
            let last = self.with_stats(|stats| stats.tally.examples.last().cloned());
            self.stop(EarlyStop::Aborted(format!(
                "{failures} answers in a row were wrong, such as: {}",
                last.unwrap_or_default()
            )));
        }
        false
    }

    /// Selects the nodes in round-robin order.
    pub(super) fn next_node_url(&self) -> Option<&str> {
        let urls = &self.target.replay_urls;
        let sequence = self.replays.fetch_add(1, Ordering::Relaxed);
        let count = u64::try_from(urls.len()).ok().filter(|count| *count > 0)?;
        let index = usize::try_from(sequence % count).ok()?;
        urls.get(index).map(String::as_str)
    }

    pub(super) fn into_parts(self) -> (SwarmTarget, SwarmStats) {
        let stats = self.stats.into_inner();
        (self.target, stats.unwrap_or_else(PoisonError::into_inner))
    }
}
