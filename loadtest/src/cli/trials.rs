//! `castor-loadtest trials`: runs the selected published trials, each at most once.

use anyhow::bail;
use clap::Args;

use super::output::HistoryOutputArgs;
use super::swarm::{check_time_scale, open_target};
use super::{UsageError, check_positive};
use crate::clock;
use crate::environment::RunEnvironment;
use crate::stop::StopSignal;
use crate::swarm::target::SwarmTargetArgs;
use crate::trials::published::{PublishedTrial, TRIALS};
use crate::trials::{self, TrialsPlan, tables};

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  castor-loadtest trials --time-scale 60 --cluster castor-demo/cluster.json \\
      --accounts accounts.toml --json trials.json
  castor-loadtest trials --time-scale 60 --only 03,04 --minutes-at-most 20 \\
      --url https://sso.example.org/cas --ca ca.pem --accounts accounts.toml --i-own-this-target

In real time the six trials take 17.25 hours, at time scale 60 they take 17.25 minutes. Compressed
time needs accounts with cheap password hashes and a server without throttling: see
docs/reference/loadtest.md. Exits with 1 if a response was wrong, if the events per minute deviate
too much, or if a file could not be written.")]
pub(super) struct TrialsArgs {
    /// Run only these of the trials 01,02,03,04,05,06
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Limit per trial, in simulated minutes
    #[arg(long, value_name = "MINUTES")]
    minutes_at_most: Option<f64>,
    /// Speed of simulated time
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0)]
    time_scale: f64,
    /// A trial fails if its events per minute deviate by more
    #[arg(long, value_name = "PERCENT", default_value_t = 2.0)]
    within: f64,
    /// Seed for all random choices. Random by default
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    #[command(flatten)]
    target: SwarmTargetArgs,
    #[command(flatten)]
    output: HistoryOutputArgs,
}

impl TrialsArgs {
    fn selected_trials(&self) -> anyhow::Result<Vec<PublishedTrial>> {
        for name in &self.only {
            if !TRIALS.iter().any(|trial| trial.name == name) {
                bail!(
                    "there is no trial {name:?}; there are {}",
                    TRIALS.map(|trial| trial.name).join(", ")
                );
            }
        }
        let is_selected = |trial: &PublishedTrial| {
            self.only.is_empty() || self.only.iter().any(|name| name == trial.name)
        };
        Ok(TRIALS.into_iter().filter(is_selected).collect())
    }
}

pub(super) async fn run(arguments: TrialsArgs) -> anyhow::Result<bool> {
    let plan = TrialsPlan {
        trials: arguments.selected_trials().map_err(UsageError)?,
        max_minutes: match arguments.minutes_at_most {
            Some(minutes) => Some(check_positive("minutes-at-most", minutes)?),
            None => None,
        },
        seed: arguments.seed.unwrap_or_else(clock::fresh_seed),
        time_scale: check_time_scale(arguments.time_scale)?,
        replay_share: arguments.target.replay,
    };
    let tolerance = check_positive("within", arguments.within)?;
    let services = match plan.trials.first() {
        Some(trial) => {
            trials::build_population(trial, plan.max_minutes)
                .map_err(UsageError)?
                .services
        }
        None => 1,
    };
    let environment = RunEnvironment::detect(plan.seed);
    let mut target = open_target(&arguments.target, services)?;
    let history = arguments.output.start(&mut target.harness)?;
    let stop = StopSignal::on_signals()?;
    let results = trials::run(&plan, target, &stop).await?;
    let record = tables::build_record(&results, tolerance, stop.is_set(), environment);
    arguments.output.finish(&record, history)
}
