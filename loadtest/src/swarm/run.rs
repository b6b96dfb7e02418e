//! Runs a scenario with one task per user and samples its progress.
//!
//! The run ends when its time is up, on an interrupt, or when all requests keep failing. The
//! results so far are returned in each case.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::task::JoinSet;

use super::context::{EarlyStop, SwarmContext};
use super::counts::EventCounts;
use super::gauge::{cpu_between, total_increase};
use super::preflight::ScenarioRequirements;
use super::scenario::SwarmScenario;
use super::slices::TimeSlice;
use super::stats::SwarmStats;
use super::target::SwarmTarget;
use super::{preflight, slices, steps, user_task, visits};
use crate::process::ProcessUsage;
use crate::progress::ProgressReporter;
use crate::run::bounds::MAX_POINTS;
use crate::run::build::rate_over;
use crate::stop::StopSignal;
use crate::{clock, concurrent};

/// The number of retained tickets that are replayed concurrently after the run.
const FINAL_REPLAY_CONCURRENCY: usize = 8;

/// The settings of a run.
#[derive(Debug, Clone)]
pub struct SwarmPlan {
    /// The name shown in reports.
    pub name: String,
    pub scenario: SwarmScenario,
    pub seed: u64,
    /// The speed of simulated time, where 1 is real time.
    pub time_scale: f64,
    /// The share of used tickets that are replayed.
    pub replay_share: f64,
}

/// The result of a run.
pub struct SwarmOutcome {
    pub plan: SwarmPlan,
    /// CPU seconds of all nodes for password hashes, if every node reports them.
    pub hashing_cpu: Option<f64>,
    /// The events caused by the preflight check.
    pub preflight: EventCounts,
    pub stats: SwarmStats,
    /// Simulated duration.
    pub minutes: f64,
    /// Real duration.
    pub seconds: f64,
    /// Why the run ended early, if it did.
    pub early_stop: Option<EarlyStop>,
    /// Number of available accounts.
    pub accounts: usize,
    /// Names of the nodes whose CPU time and memory are known.
    pub nodes: Vec<String>,
    pub samples: Vec<SwarmSample>,
}

/// The state of the run at one point in time.
#[derive(Debug, Clone)]
pub struct SwarmSample {
    /// Real seconds since the start.
    pub at: f64,
    /// Cumulative event counts.
    pub counts: EventCounts,
    /// The resource usage of each node.
    pub nodes: Vec<Option<ProcessUsage>>,
    /// The values since the last slice, if one ends here.
    pub slice: Option<TimeSlice>,
}

impl SwarmOutcome {
    /// Returns all events, including those that completed after the end.
    pub fn total_counts(&self) -> EventCounts {
        let mut total = self.stats.minutes.total();
        total += self.stats.after_end;
        total
    }

    /// Events per simulated minute.
    pub fn events_per_minute(&self) -> f64 {
        rate_over(self.stats.minutes.total().events(), self.minutes)
    }

    /// Logins minus logouts per simulated minute.
    pub fn net_per_minute(&self) -> f64 {
        if self.minutes > 0.0 {
            self.stats.minutes.total().net_sessions() / self.minutes
        } else {
            0.0
        }
    }

    /// CPU seconds of all nodes.
    pub fn cpu_seconds(&self) -> Option<f64> {
        let (first, last) = (self.samples.first()?, self.samples.last()?);
        cpu_between(&first.nodes, &last.nodes)
    }

    /// CPU seconds of all nodes, without password hashes.
    pub fn cpu_without_hashing(&self) -> Option<f64> {
        let (total, hashing) = self.cpu_seconds().zip(self.hashing_cpu)?;
        Some((total - hashing).max(0.0))
    }

    /// Expresses `cpu_seconds` as a percentage of the simulated time.
    pub fn percent_of_a_core(&self, cpu_seconds: Option<f64>) -> Option<f64> {
        let simulated = self.minutes * 60.0;
        cpu_seconds
            .filter(|_| simulated > 0.0)
            .map(|cpu_seconds| cpu_seconds / simulated * 100.0)
    }
}

/// Runs `plan` and hands `target` back for reuse.
///
/// # Errors
/// Fails before any user starts if the preflight check fails.
pub async fn run(
    plan: SwarmPlan,
    target: SwarmTarget,
    stop: &StopSignal,
) -> anyhow::Result<(SwarmTarget, SwarmOutcome)> {
    let preflight = preflight::check(
        &target,
        ScenarioRequirements::from_scenario(&plan.scenario),
        stop,
    )
    .await?;
    let context = Arc::new(SwarmContext::new(&plan, target));
    let real_time = Duration::try_from_secs_f64(context.ends_at / plan.time_scale)
        .context("the run is too long")?;
    let progress = ProgressReporter::timed(&plan.name, real_time);
    let hashing_before = context.target.gauges.hashing_cpu().await;
    let first = context.target.gauges.read().await;
    let mut samples = vec![SwarmSample {
        at: 0.0,
        counts: EventCounts::default(),
        nodes: first,
        slice: None,
    }];
    let mut users = spawn_users(&context, &plan.scenario);
    let users_done = async { while users.join_next().await.is_some() {} };
    tokio::select! {
        () = users_done => {}
        () = sample_periodically(&context, plan.time_scale, &progress, &mut samples) => {}
        () = stop.wait() => context.stop(EarlyStop::Interrupted),
    }
    // Wait for requests in flight, which are bounded by the request timeout.
    while users.join_next().await.is_some() {}
    let simulated = (context.now() / 60.0).min(plan.scenario.minutes());
    let last = take_sample(&context, plan.time_scale, true).await;
    let hashing = hashing_before.zip(context.target.gauges.hashing_cpu().await);
    let reported = samples.last().map_or(0, |sample| sample.counts.requests);
    progress.advance(last.counts.requests.saturating_sub(reported));
    samples.push(last);
    let early_stop = context.stop_reason();
    if !matches!(early_stop, Some(EarlyStop::Aborted(_))) {
        replay_retained_tickets(&context).await;
    }
    progress.finish();
    let seconds = samples.last().map_or(0.0, |sample| sample.at);
    let nodes = context.target.gauges.names();
    let context = Arc::into_inner(context).context("somebody still uses the world")?;
    let (target, stats) = context.into_parts();
    let outcome = SwarmOutcome {
        minutes: if early_stop.is_some() {
            simulated
        } else {
            plan.scenario.minutes()
        },
        plan,
        hashing_cpu: hashing.map(|(before, after)| total_increase(&before, &after)),
        preflight,
        stats,
        seconds,
        early_stop,
        accounts: target.accounts.len(),
        nodes,
        samples,
    };
    Ok((target, outcome))
}

fn spawn_users(context: &Arc<SwarmContext>, scenario: &SwarmScenario) -> JoinSet<()> {
    let mut users = JoinSet::new();
    match scenario {
        SwarmScenario::Population(population) => {
            let population = Arc::new(population.clone());
            for index in 0..population.users {
                let (context, population) = (Arc::clone(context), Arc::clone(&population));
                users.spawn(user_task::run_user(context, population, index));
            }
        }
        SwarmScenario::Day(day) => {
            users.spawn(visits::run_day(Arc::clone(context), day.clone()));
        }
    }
    users
}

/// Samples once a second, or less often if the record could not hold that many points. Never
/// returns.
async fn sample_periodically(
    context: &SwarmContext,
    scale: f64,
    progress: &ProgressReporter,
    samples: &mut Vec<SwarmSample>,
) {
    let real_time = context.ends_at / scale;
    let max_samples = f64::from(u32::try_from(MAX_POINTS / 2).unwrap_or(u32::MAX));
    let interval = (real_time / max_samples).max(1.0);
    let slice_secs = slices::slice_secs(real_time);
    let mut slice_start = 0.0;
    let mut reported = (0, 0);
    loop {
        clock::sleep(Duration::from_secs_f64(interval)).await;
        let ends_slice = context.now() / scale - slice_start >= slice_secs;
        let current = take_sample(context, scale, ends_slice).await;
        if ends_slice {
            slice_start = current.at;
        }
        let failures = context.with_stats(|stats| stats.tally.failure_count());
        progress.advance(current.counts.requests.saturating_sub(reported.0));
        progress.add_failures(failures.saturating_sub(reported.1));
        progress.refresh();
        reported = (current.counts.requests, failures);
        samples.push(current);
    }
}

/// If `slice` is set, also closes the current slice.
async fn take_sample(context: &SwarmContext, scale: f64, slice: bool) -> SwarmSample {
    let lag = if slice {
        context.target.gauges.lags().await
    } else {
        Vec::new()
    };
    let nodes = context.target.gauges.read().await;
    SwarmSample {
        at: context.now() / scale,
        counts: context.with_stats(|stats| stats.minutes.total()),
        nodes,
        slice: slice.then(|| context.with_stats(|stats| stats.current_slice.next_slice(lag))),
    }
}

async fn replay_retained_tickets(context: &Arc<SwarmContext>) {
    let used = context.with_stats(SwarmStats::take_retained);
    let replays = concurrent::try_map(FINAL_REPLAY_CONCURRENCY, used, |used| {
        let context = Arc::clone(context);
        async move {
            steps::replay(&context, &used).await;
            Ok(())
        }
    });
    // The tasks cannot fail. Incorrect responses go into the tally.
    let _ = replays.await;
}
