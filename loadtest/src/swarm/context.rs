//! Shared by all users of a run: its clock, its end, and the observations.
//!
//! Promises: waiting users are woken when the run ends; a run without any more right answers ends
//! early, with a message. Does not: hold a lock while it waits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::counts::EventCounts;
use super::scenario::SwarmScenario;
use super::stats::SwarmStats;
use super::target::{ServiceClient, SwarmTarget};
use crate::clock;
use crate::lock::lock;

/// A run is given up after this many wrong answers in a row, plus the number of users.
const BASE_FAILURE_LIMIT: u64 = 50;

/// Why a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EarlyStop {
    /// It was interrupted.
    Interrupted,
    /// No answer was right any more.
    Aborted(String),
}

/// The shared state of all users.
pub(super) struct SwarmContext {
    /// Seed of all choices.
    pub(super) seed: u64,
    /// Share of used tickets that are tried again.
    pub(super) replay_share: f64,
    /// The server that they use.
    pub(super) target: SwarmTarget,
    /// The applications they visit.
    pub(super) services: Vec<ServiceClient>,
    /// Seconds of the population when it ends.
    pub(super) ends_at: f64,
    /// Wrong answers in a row after which it is given up.
    failure_limit: u64,
    start: Instant,
    scale: f64,
    stop: watch::Sender<Option<EarlyStop>>,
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
            start: clock::monotonic(),
            scale: plan.time_scale,
            stop: watch::Sender::new(None),
            stats: Mutex::default(),
            consecutive_failures: AtomicU64::new(0),
            replays: AtomicU64::new(0),
        }
    }

    /// The clock time for second `at` of the population.
    pub(super) fn instant(&self, at: f64) -> Instant {
        let offset = Duration::try_from_secs_f64(at / self.scale).unwrap_or(Duration::MAX / 4);
        self.start + offset
    }

    /// The clock time for second `at`, when a step that was due then begins; records how late it is.
    pub(super) fn begin_step(&self, at: f64) -> Instant {
        let due = self.instant(at);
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

    /// Seconds since the population began.
    pub(super) fn now(&self) -> f64 {
        clock::since(self.start).as_secs_f64() * self.scale
    }

    /// Waits until second `at` of the population; returns false when the run has ended.
    pub(super) async fn wait_until(&self, at: f64) -> bool {
        let mut stop = self.stop.subscribe();
        if stop.borrow().is_some() {
            return false;
        }
        tokio::select! {
            () = clock::sleep_until(self.instant(at)) => true,
            _ = stop.wait_for(Option::is_some) => false,
        }
    }

    /// Ends the run early; the first reason counts.
    pub(super) fn stop(&self, reason: EarlyStop) {
        self.stop.send_if_modified(|stop| {
            let first = stop.is_none();
            if first {
                *stop = Some(reason);
            }
            first
        });
    }

    /// Why the run ended early.
    pub(super) fn stop_reason(&self) -> Option<EarlyStop> {
        self.stop.borrow().clone()
    }

    /// Changes the observations.
    pub(super) fn with_stats<T>(&self, update: impl FnOnce(&mut SwarmStats) -> T) -> T {
        update(&mut lock(&self.stats))
    }

    /// Judges an answer; `what` returns whether it was right.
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

    /// The next node to ask, in turn.
    pub(super) fn next_node_url(&self) -> Option<&str> {
        let urls = &self.target.replay_urls;
        let sequence = self.replays.fetch_add(1, Ordering::Relaxed);
        let count = u64::try_from(urls.len()).ok().filter(|count| *count > 0)?;
        let index = usize::try_from(sequence % count).ok()?;
        urls.get(index).map(String::as_str)
    }

    /// Ends the run; returns the target and the observations.
    pub(super) fn into_parts(self) -> (SwarmTarget, SwarmStats) {
        let stats = self.stats.into_inner();
        (self.target, stats.unwrap_or_else(PoisonError::into_inner))
    }
}
