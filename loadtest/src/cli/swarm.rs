//! `castor-loadtest swarm`: runs a scenario. Flags override the scenario's values and are validated
//! in the same way.

use anyhow::bail;
use clap::Args;

use super::UsageError;
use super::output::HistoryOutputArgs;
use crate::clock;
use crate::environment::RunEnvironment;
use crate::stop::StopSignal;
use crate::swarm::record;
use crate::swarm::run::{self, SwarmPlan};
use crate::swarm::scenario::{SwarmScenario, scenario_name};
use crate::swarm::target::{SwarmTarget, SwarmTargetArgs};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  castor-loadtest swarm --model --users 250
  castor-loadtest swarm --cluster castor-demo/cluster.json --minutes 30 --time-scale 10 \\
      --json swarm.json
  castor-loadtest swarm --scenario ha_guide --url https://sso.example.org/cas \\
      --ca ca.pem --accounts accounts.toml \\
      --service https://app.example.org/load --i-own-this-target
  castor-loadtest swarm --scenario new_school --time-scale 288 \\
      --cluster castor-demo/cluster.json --json day.json

Switch off the server's throttling of failed logins, in Castor with
authn.throttle.enabled = false.
Ctrl-C ends the run and writes the record; a second Ctrl-C stops at once.
Exits with 1 if a response was wrong or a file could not be written, with 2 for wrong usage or files,
with 3 if the server shows no login form, accepts a forged ticket, refuses an account or lacks
something that the scenario needs.")]
pub(super) struct SwarmArgs {
    /// lafayette, ha_guide or new_school, or a file like those in loadtest/scenarios
    #[arg(long, value_name = "NAME", default_value = "lafayette")]
    scenario: String,
    /// Concurrent users. Defaults to the scenario's
    #[arg(long, value_name = "N")]
    users: Option<u32>,
    /// Users started per second. Defaults to the scenario's
    #[arg(long, value_name = "N")]
    hatch_rate: Option<f64>,
    /// Duration in simulated minutes. Defaults to the scenario's
    #[arg(long, value_name = "N", alias = "duration")]
    minutes: Option<f64>,
    /// Speed of simulated time
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0)]
    time_scale: f64,
    /// Seed for all random choices. Random by default
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Print the model's prediction, without a server
    #[arg(long)]
    model: bool,
    #[command(flatten)]
    target: SwarmTargetArgs,
    #[command(flatten)]
    output: HistoryOutputArgs,
}

impl SwarmArgs {
    fn scenario(&self) -> anyhow::Result<SwarmScenario> {
        let mut population = match SwarmScenario::load(&self.scenario)? {
            SwarmScenario::Population(population) => population,
            day if self.users.or(self.minutes.map(|_| 0)).is_none() && !self.model => {
                return Ok(day);
            }
            SwarmScenario::Day(_) => {
                bail!(
                    "{} simulates a whole day, and does not support --users, --minutes or --model",
                    self.scenario
                )
            }
        };
        population.users = self.users.unwrap_or(population.users);
        population.hatch_rate = self.hatch_rate.unwrap_or(population.hatch_rate);
        population.minutes = self.minutes.unwrap_or(population.minutes);
        population.validate()?;
        Ok(SwarmScenario::Population(population))
    }
}

pub(super) async fn run(arguments: SwarmArgs) -> anyhow::Result<bool> {
    let scenario = arguments.scenario().map_err(UsageError)?;
    let time_scale = check_time_scale(arguments.time_scale)?;
    let seed = arguments.seed.unwrap_or_else(clock::fresh_seed);
    let environment = RunEnvironment::detect(seed);
    if let (true, SwarmScenario::Population(population)) = (arguments.model, &scenario) {
        let model = record::build_for_model(population, seed, environment);
        return arguments.output.finish(&model, None);
    }
    let mut target = open_target(&arguments.target, scenario.services())?;
    let history = arguments.output.start(&mut target.harness)?;
    let plan = SwarmPlan {
        name: scenario_name(&arguments.scenario),
        replay_share: arguments.target.replay,
        scenario,
        seed,
        time_scale,
    };
    let stop = StopSignal::on_signals()?;
    let (_, outcome) = run::run(plan, target, &stop).await?;
    arguments
        .output
        .finish(&record::build(&outcome, environment), history)
}

/// Opens the target, reporting any failure as a usage error.
pub(super) fn open_target(options: &SwarmTargetArgs, services: u16) -> anyhow::Result<SwarmTarget> {
    Ok(SwarmTarget::open(options, usize::from(services)).map_err(UsageError)?)
}

pub(super) fn check_time_scale(scale: f64) -> anyhow::Result<f64> {
    if scale.is_finite() && (0.01..=10_000.0).contains(&scale) {
        return Ok(scale);
    }
    Err(UsageError(anyhow::anyhow!("--time-scale must be 0.01 to 10000")).into())
}
