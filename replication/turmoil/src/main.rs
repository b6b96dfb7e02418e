//! Runs clusters of whole nodes in a deterministic simulation.
//!
//! Each node is started as `castor serve` starts it. Only its [`machine`] is simulated: the clock,
//! the random source, the disk and the network. There are two scenarios, [`tickets`] and
//! [`security`]. Everything in a run follows from its seed, down to each byte between the nodes.

mod campaign;
mod chance;
mod client;
mod cluster;
mod directory;
mod files;
mod machine;
mod planted;
mod report;
mod security;
mod tickets;
mod trace;

use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use clap::Parser;

use campaign::{Expectation, Job};
use machine::{clock, random};
use planted::PlantedDefect;
use report::RunReport;

type BoxError = Box<dyn std::error::Error>;

/// One seed in this many runs twice.
const REPEAT_ONE_IN: u64 = 10;
/// The seeds of each scenario that the dose runs, besides those of `seeds.txt`.
const DOSE: [(Scenario, u64); 2] = [(Scenario::Security, 3), (Scenario::Tickets, 5)];
/// The CPU time after which a run is killed. The longest need a tenth of it.
const MAX_CPU_SECONDS: u64 = 1_800;
/// Unoptimized code keeps the large futures of a node on the stack.
const STACK_BYTES: usize = 32 << 20;

const EXAMPLES: &str = "\
Without a scenario, this runs the dose: the seeds of seeds.txt, and the first of each scenario.
The exit code is 1 if a promise is broken, or a kept seed no longer finds what it should.

Examples:
  castor-turmoil security --seeds 20
  castor-turmoil security --from 1000 --minutes 60
  castor-turmoil security --seed 7 --trace --log info
  castor-turmoil security --seeds 20 --plant missing-is-empty";

/// Runs clusters of whole nodes in a deterministic simulation.
#[derive(Clone, Parser)]
#[command(after_help = EXAMPLES)]
struct Arguments {
    scenario: Option<Scenario>,
    /// Replay one seed.
    #[arg(long, requires = "scenario", conflicts_with_all = ["seeds", "minutes"])]
    seed: Option<u64>,
    /// Run this many seeds. The default is 10, or with --minutes as many as fit.
    #[arg(long, requires = "scenario", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Start no further seed after this time.
    #[arg(long, requires = "scenario")]
    minutes: Option<u64>,
    /// How many seeds run at once.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Plant a defect, which the scenario `security` should find.
    #[arg(long, requires = "scenario")]
    plant: Option<PlantedDefect>,
    /// Print every event.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Print the log of the nodes, at this level or with these directives.
    #[arg(long, requires = "seed", value_name = "LEVEL")]
    log: Option<String>,
    /// Print the result as JSON.
    #[arg(long, requires = "seed", conflicts_with_all = ["trace", "log"])]
    json: bool,
}

/// What happens in a run.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Scenario {
    /// Many CAS tickets under short faults, with limits on delays and refusals.
    Tickets,
    /// The whole product under long and compound faults, against a reference model.
    Security,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match (arguments.scenario, arguments.seed) {
        (Some(Scenario::Tickets), _) if arguments.plant.is_some() => {
            Err("--plant needs the scenario `security`".into())
        }
        (Some(scenario), Some(seed)) => replay(scenario, seed, &arguments),
        (Some(scenario), None) => Ok(run_seeds(scenario, &arguments)),
        (None, _) => run_dose(arguments.jobs),
    };

    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run_dose(processes: usize) -> Result<bool, BoxError> {
    let mut jobs = campaign::kept_jobs()?;
    for (scenario, seeds) in DOSE {
        jobs.extend((1..=seeds).map(|seed| random_job(scenario, seed, None)));
    }
    Ok(campaign::run(jobs.into_iter(), processes, None))
}

fn run_seeds(scenario: Scenario, arguments: &Arguments) -> bool {
    let deadline = arguments
        .minutes
        .map(|minutes| castor_util::clock::monotonic() + Duration::from_secs(60 * minutes));
    let seeds = arguments
        .seeds
        .unwrap_or(if deadline.is_some() { u64::MAX } else { 10 });

    let seeds = arguments.from..arguments.from.saturating_add(seeds);
    let jobs = seeds.map(|seed| random_job(scenario, seed, arguments.plant));
    campaign::run(jobs, arguments.jobs, deadline)
}

fn random_job(scenario: Scenario, seed: u64, planted: Option<PlantedDefect>) -> Job {
    Job {
        scenario,
        seed,
        planted,
        expectation: Expectation::NoViolation,
        is_repeated: seed % REPEAT_ONE_IN == 1,
    }
}

/// Runs one seed in this process, and prints its result.
fn replay(scenario: Scenario, seed: u64, arguments: &Arguments) -> Result<bool, BoxError> {
    if let Some(directives) = &arguments.log {
        trace::print_node_log(directives)?;
    }

    // A task that spins would stop simulated time forever. A limit on real time would fail on a
    // busy machine.
    let limit = libc::rlimit {
        rlim_cur: MAX_CPU_SECONDS,
        rlim_max: MAX_CPU_SECONDS,
    };
    // SAFETY: `limit` is valid for reading.
    unsafe { libc::setrlimit(libc::RLIMIT_CPU, &raw const limit) };

    // The thread must be new, because hash keys are drawn once for each thread.
    let options = arguments.clone();
    let simulate = move || simulate(scenario, seed, &options).map_err(|error| error.to_string());
    let thread = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(simulate)?;
    let report = thread.join().map_err(|_| "the run panicked")??;

    if arguments.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        for finding in &report.violations {
            println!("{finding}");
        }
        report.print_counts();
        println!(
            "seed {seed}: {} simulated s, digest {}, {} violations",
            report.simulated_seconds,
            report.digest,
            report.violations.len()
        );
    }
    Ok(report.violations.is_empty())
}

fn simulate(scenario: Scenario, seed: u64, arguments: &Arguments) -> Result<RunReport, BoxError> {
    // A node survives the panic of a task, but the run must not pass.
    static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.lock().expect("not poisoned").push(panic.to_string());
        default_hook(panic);
    }));

    random::seed(seed);
    clock::freeze();
    trace::begin(arguments.trace);
    castor_util::blocking::simulate(|| Duration::from_millis(random::below(8)));

    let mut report = match scenario {
        Scenario::Tickets => tickets::run(seed)?,
        Scenario::Security => security::run(seed, arguments.plant)?,
    };
    report.simulated_seconds = clock::elapsed().as_secs();
    report.digest = trace::end();
    report
        .violations
        .append(&mut PANICS.lock().expect("not poisoned"));
    Ok(report)
}
