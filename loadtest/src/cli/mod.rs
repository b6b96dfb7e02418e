//! Arguments and exit codes: 0 when everything was right, 1 when something was wrong, 2 for wrong
//! usage or files, 3 when the server was not ready for the run.
//!
//! The modules: [`mod@bench`], [`faults`] (and [`site`], its other form), [`check`], [`swarm`] and
//! [`trials`], [`compare`], [`beside`] and [`report`]; [`output`] prints and writes the record of
//! every run, [`time`] parses durations.
//!
//! Promises: standard output has only the result; progress goes to standard error. Does not:
//! measure.

mod bench;
mod beside;
mod check;
mod compare;
mod faults;
mod output;
mod report;
mod saturate;
mod site;
mod swarm;
pub(crate) mod time;
mod trials;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Parser, Subcommand};

use crate::bench::{Details, Outcome};
use crate::check::BadHistory;
use crate::environment::Environment;
use crate::history::{Header, Recorder};
use crate::lab::{Lab, Unhealthy};
use crate::server::Whom;
use crate::stop::Stop;
use crate::{clock, progress::say};
use output::Output;

/// Where castor demo puts the description of its cluster.
const CLUSTER: &str = "castor-demo/cluster.json";

/// Generates load on a CAS cluster, optionally injects faults, and verifies every response.
#[derive(Debug, Parser)]
#[command(name = "castor-loadtest", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Benchmark a healthy cluster
    #[command(subcommand)]
    Bench(bench::Bench),
    /// Inject faults under load, into a new cluster or a running one
    Faults(Box<faults::FaultsArgs>),
    /// Verify the history of a run
    Check(check::CheckArgs),
    /// Simulate users of a CAS server, who log in, visit services and leave
    Swarm(Box<swarm::SwarmArgs>),
    /// Compare the event counts of a simulation with the server's audit log
    Compare(compare::CompareArgs),
    /// Compare two servers before a migration: does every service get the same user name and
    /// attributes?
    SideBySide(beside::BesideArgs),
    /// Repeat the six trials of Lafayette College and print their tables beside the measured ones
    Trials(Box<trials::TrialsArgs>),
    /// Turn records of runs into a page with plots, or into Markdown
    Report(report::ReportArgs),
}

#[derive(Debug, Args)]
struct Common {
    /// Cluster file, as written by castor demo
    #[arg(long, value_name = "FILE", default_value = CLUSTER)]
    cluster: PathBuf,
    /// Service URLs to get tickets for; the n in braces becomes a number
    #[arg(
        long,
        value_name = "URL",
        default_value = "http://127.0.0.1/castor-loadtest/app{n}"
    )]
    service: String,
    /// Number of different service URLs
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    services: u16,
    /// Request timeout
    #[arg(long, value_name = "SECONDS", default_value_t = 15)]
    timeout: u64,
    /// Seed for all random choices. Random by default
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Confirm that you may load or break a remote cluster
    #[arg(long)]
    i_own_this_target: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs the program.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Command::Faults(arguments) = &cli.command
        && arguments.running.is_none()
    {
        return done(site::run(&arguments.site, &arguments.output));
    }
    if let Command::Bench(bench::Bench::Growth(arguments)) = &cli.command
        && arguments.has_namespaces()
    {
        return done(arguments.in_namespaces());
    }
    let runtime = match tokio::runtime::Runtime::new().context("no runtime") {
        Ok(runtime) => runtime,
        Err(error) => return done(Err(error)),
    };
    let result = runtime.block_on(async {
        match cli.command {
            Command::Bench(command) => bench::run(command).await,
            Command::Faults(arguments) => match arguments.running {
                Some(command) => faults::run(command).await,
                None => Err(Usage(anyhow::anyhow!(
                    "name a fault: see castor-loadtest faults --help"
                ))
                .into()),
            },
            Command::Check(arguments) => check::run(&arguments),
            Command::Swarm(arguments) => swarm::run(*arguments).await,
            Command::Compare(arguments) => compare::run(&arguments),
            Command::SideBySide(arguments) => beside::run(&arguments).await,
            Command::Trials(arguments) => trials::run(*arguments).await,
            Command::Report(arguments) => report::run(&arguments),
        }
    });
    done(result)
}

fn done(result: anyhow::Result<bool>) -> ExitCode {
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            say(&format!("castor-loadtest: {error:#}"));
            ExitCode::from(code_of(&error))
        }
    }
}

/// A file or an argument that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
struct Usage(anyhow::Error);

fn code_of(error: &anyhow::Error) -> u8 {
    if error.is::<Usage>() || error.is::<BadHistory>() {
        2
    } else if error.is::<Unhealthy>() {
        3
    } else {
        1
    }
}

fn open(common: &Common) -> anyhow::Result<(Lab, Environment)> {
    let whom = Whom {
        cluster: Some(common.cluster.clone()),
        mine: common.i_own_this_target,
        ..Whom::default()
    };
    open_at(common, &whom)
}

/// As [`open`], of the server that `whom` says.
fn open_at(common: &Common, whom: &Whom) -> anyhow::Result<(Lab, Environment)> {
    let timeout = Duration::from_secs(common.timeout.clamp(1, 600));
    let services = usize::from(common.services);
    let cluster = whom.with_one_account().map_err(Usage)?;
    let mut lab = Lab::of(cluster, timeout, &common.service, services).map_err(Usage)?;
    lab.stop = Stop::on_signals()?;
    let seed = common.seed.unwrap_or_else(clock::fresh_seed);
    Ok((lab, Environment::find(seed)))
}

fn positive(name: &str, rate: f64) -> anyhow::Result<f64> {
    if rate.is_finite() && rate > 0.0 && rate <= 1e6 {
        return Ok(rate);
    }
    Err(Usage(anyhow::anyhow!(
        "--{name} must be above 0 and at most 1000000"
    ))
    .into())
}

fn finish<D: Details>(outcome: &Outcome<D>, output: &Output) -> anyhow::Result<bool> {
    let record = outcome.record();
    outcome.print(&record, output.prints_json())?;
    output.write(&record)?;
    Ok(record.verdict.passed())
}

/// Records the calls of `lab` in `file`, if there is one.
fn record(lab: &mut Lab, file: Option<&Path>) -> anyhow::Result<Option<Recorder>> {
    let Some(file) = file else {
        return Ok(None);
    };
    let recorder = Recorder::create(file, &lab.cluster, Header::default()).map_err(Usage)?;
    lab.history = recorder.history();
    Ok(Some(recorder))
}

/// Ends a history and prints its path.
fn close(recorder: Option<Recorder>, file: Option<&Path>) -> anyhow::Result<()> {
    let (Some(recorder), Some(file)) = (recorder, file) else {
        return Ok(());
    };
    let written = recorder.close()?;
    say(&format!(
        "history: {} lines; the queue was full {} times; castor-loadtest check {}",
        written.lines,
        written.stalls,
        file.display()
    ));
    Ok(())
}

#[cfg(test)]
mod tests;
