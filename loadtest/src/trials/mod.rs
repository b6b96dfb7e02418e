//! Reproduces the six load trials that Lafayette College published for CAS 5.1 in 2017.
//!
//! Each trial runs `lafayette.toml` with the [`published`] number of users and duration. [`tables`]
//! compares the results. Net sessions are reported but not checked, because the publication's own
//! description does not predict them.

pub mod published;
pub mod regression;
pub mod tables;

use crate::stop::StopSignal;
use crate::swarm::run::{self, SwarmOutcome, SwarmPlan};
use crate::swarm::scenario::{Population, SwarmScenario};
use crate::swarm::target::SwarmTarget;
use published::PublishedTrial;

/// The trials to run and their settings.
#[derive(Debug, Clone)]
pub struct TrialsPlan {
    /// The trials, in order.
    pub trials: Vec<PublishedTrial>,
    /// Limits the simulated duration of each trial.
    pub max_minutes: Option<f64>,
    pub seed: u64,
    /// The speed of simulated time, where 1 is real time.
    pub time_scale: f64,
    /// The share of used tickets that are replayed.
    pub replay_share: f64,
}

/// A trial and its result.
pub struct TrialResult {
    /// As published.
    pub trial: PublishedTrial,
    /// As measured.
    pub outcome: SwarmOutcome,
}

/// Builds the population of a trial.
///
/// # Errors
/// Fails if the resulting duration is out of range.
pub fn build_population(
    trial: &PublishedTrial,
    max_minutes: Option<f64>,
) -> anyhow::Result<Population> {
    let mut population = SwarmScenario::load("lafayette")?.into_population()?;
    population.users = trial.users;
    population.minutes = trial.minutes.min(max_minutes.unwrap_or(f64::INFINITY));
    population.validate()?;
    Ok(population)
}

/// Runs the trials in order, until one is interrupted or aborted.
///
/// # Errors
/// Fails if the first trial cannot start.
pub async fn run(
    trials: &TrialsPlan,
    mut target: SwarmTarget,
    stop: &StopSignal,
) -> anyhow::Result<Vec<TrialResult>> {
    let mut results = Vec::new();
    for trial in &trials.trials {
        let plan = SwarmPlan {
            name: format!("trial {}", trial.name),
            scenario: SwarmScenario::Population(build_population(trial, trials.max_minutes)?),
            seed: trials.seed,
            time_scale: trials.time_scale,
            replay_share: trials.replay_share,
        };
        let (reused_target, outcome) = match run::run(plan, target, stop).await {
            Ok(results) => results,
            // Earlier measurements are kept.
            Err(error) if !results.is_empty() => {
                crate::progress::print_status(&format!("trial {}: {error:#}", trial.name));
                stop.set();
                return Ok(results);
            }
            Err(error) => return Err(error),
        };
        target = reused_target;
        let stopped_early = outcome.early_stop.is_some();
        results.push(TrialResult {
            trial: *trial,
            outcome,
        });
        if stopped_early || stop.is_set() {
            break;
        }
    }
    Ok(results)
}
