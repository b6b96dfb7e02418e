//! Repeats the six load trials that Lafayette College published for CAS 5.1 in 2017.
//!
//! The modules: [`published`] (the figures of the publication), [`regression`] (a line through
//! points), [`tables`] (the two tables of the publication, with the measured values).
//!
//! Promises: each trial is the population of `lafayette.toml` with the number of users and the time of the
//! publication. Does not: judge net sessions, which the publication's own description does not predict.

pub mod published;
pub mod regression;
pub mod tables;

use crate::stop::StopSignal;
use crate::swarm::run::{self, SwarmOutcome, SwarmPlan};
use crate::swarm::scenario::{Population, SwarmScenario};
use crate::swarm::target::SwarmTarget;
use published::PublishedTrial;

/// The settings.
#[derive(Debug, Clone)]
pub struct TrialsPlan {
    /// The trials, in order.
    pub trials: Vec<PublishedTrial>,
    /// Most minutes of the population in each trial.
    pub max_minutes: Option<f64>,
    /// Seed of all choices.
    pub seed: u64,
    /// How many times faster than the clock.
    pub time_scale: f64,
    /// Share of used tickets that are tried again.
    pub replay_share: f64,
}

/// A trial and its result.
pub struct TrialResult {
    /// As published.
    pub trial: PublishedTrial,
    /// As measured.
    pub outcome: SwarmOutcome,
}

/// The population of a trial.
///
/// # Errors
/// When the built-in scenario cannot be read, which a test excludes.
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

/// Runs the trials one after the other; ends after an interrupt or when a trial is given up.
///
/// # Errors
/// When the target cannot be used before the first trial.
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
