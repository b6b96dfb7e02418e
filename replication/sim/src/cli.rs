//! The command line. The exit code is 0 if all invariants held, 1 on a violation, and 2 for usage
//! or file errors.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use castor_mutants::Mutant;
use clap::{Parser, Subcommand};

use crate::parallel::{self, BatchLimits};
use crate::plan::FIRST_THIRTY_NODE_SEED;
use crate::progress::{ProgressDisplay, print_result, print_status};
use crate::report::{SimSummary, format_violation};
use crate::run::{self, SeedOutcome};
use crate::world::SimTrace;
use crate::{clock, outages, seeds, year};

const MAX_JOBS: usize = 64;

/// After this many violations no new seed is started, because something is thoroughly wrong.
const MAX_VIOLATIONS: usize = 8;

const EXAMPLES: &str = "Examples:
  castor-sim                        the known seeds, then others for four minutes
  castor-sim --seeds 1000           the known seeds, then seeds 0 to 999 and as many with journals
  castor-sim --journal --seeds 100  100 seeds with journals and crashes of all nodes
  castor-sim --thirty --seeds 100   100 seeds of thirty nodes
  castor-sim --seed 4711 --trace    one seed again, with its story in milliseconds
  castor-sim mutants                which seed finds which planted defect
  castor-sim year --state year.json a simulated year, to be interrupted and gone on with

Exit codes: 0 nothing was broken, 1 something was, 2 wrong usage or files.";

/// Simulated clusters: the replication engine under seeded faults, judged by invariants
#[derive(Debug, Parser)]
#[command(name = "castor-sim", version, after_help = EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    /// Runs the known seeds, then this many without journals and this many with them, however long it takes
    #[arg(long, value_name = "N", conflicts_with = "seed")]
    seeds: Option<u64>,
    /// Runs clusters of thirty nodes, whose seeds begin at 30000000000, and leaves out the known seeds
    #[arg(long, conflicts_with = "seed")]
    thirty: bool,
    /// Runs only clusters with journals, whose seeds begin at 20000000000, and leaves out the known seeds
    #[arg(long, conflicts_with_all = ["seed", "thirty"])]
    journal: bool,
    /// Runs one seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Begins no seed after this many minutes; 4 unless --seeds is given
    #[arg(long, value_name = "M", conflicts_with = "seed")]
    minutes: Option<f64>,
    /// Tells the story of the seed in milliseconds
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Prints the result as JSON
    #[arg(long)]
    json: bool,
    /// Threads; as many as there are processors unless given
    #[arg(long, global = true, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=MAX_JOBS as i64))]
    jobs: Option<u16>,
    /// Plants this defect in every engine of the run
    #[arg(long, value_name = "NAME", requires = "seed", value_parser = parse_mutant)]
    mutant: Option<Mutant>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Plants one defect after another and looks whether some seed finds it
    Mutants {
        /// Seeds that a defect may survive before the check fails, where the known one no longer finds it
        #[arg(long, value_name = "N", default_value_t = 3_000)]
        budget: u64,
        /// Only this defect
        #[arg(long, value_name = "NAME")]
        only: Option<String>,
        /// Tells in how many of the first N seeds each defect breaks which invariant
        #[arg(long, value_name = "N")]
        table: Option<u64>,
    },
    /// Goes on with a simulated year, from where the state file says it is
    Year {
        /// Where the year's state is kept; made when it is not there
        #[arg(long, value_name = "FILE")]
        state: PathBuf,
        /// Begins no seed after this many minutes
        #[arg(long, value_name = "M")]
        minutes: Option<f64>,
    },
}

/// Reads the arguments and runs.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    let jobs = cli
        .jobs
        .map_or_else(|| parallel::available_threads(MAX_JOBS), usize::from);
    match &cli.command {
        None => match cli.seed {
            Some(seed) => run_one(&cli, seed),
            None => run_many(&cli, jobs),
        },
        Some(Command::Mutants {
            budget,
            only,
            table,
        }) => run_mutants(jobs, *budget, only.as_deref(), *table),
        Some(Command::Year { state, minutes }) => {
            let stop: &'static AtomicBool = Box::leak(Box::new(AtomicBool::new(false)));
            watch_signals(stop);
            match year::run(state, jobs, deadline(*minutes), stop) {
                Ok(passed) => exit_code(passed),
                Err(error) => {
                    print_status(&format!("castor-sim: {error:#}"));
                    ExitCode::from(2)
                }
            }
        }
    }
}

fn exit_code(passed: bool) -> ExitCode {
    ExitCode::from(u8::from(!passed))
}

fn deadline(minutes: Option<f64>) -> Option<Instant> {
    let wait = Duration::try_from_secs_f64(minutes? * 60.0).ok()?;
    clock::monotonic().checked_add(wait)
}

fn run_one(cli: &Cli, seed: u64) -> ExitCode {
    let mut trace = SimTrace::hashed();
    trace.print = cli.trace;
    let outcome = run_seed(cli, seed, trace);
    let passed = outcome.violation.is_none();
    if !cli.trace && !cli.json {
        let hash = outcome.hash.clone().unwrap_or_default();
        print_result(&format!(
            "seed {seed}: {} nodes, trace {hash:.16}",
            outcome.size
        ));
    }
    print_summary(cli, [outcome].into_iter().collect());
    exit_code(passed)
}

fn parse_mutant(name: &str) -> std::io::Result<Mutant> {
    crate::mutants::by_name(name)
        .ok_or_else(|| std::io::Error::other("no such defect; see replication/sim/mutants.txt"))
}

fn run_seed(cli: &Cli, seed: u64, trace: SimTrace) -> SeedOutcome {
    match cli.mutant {
        Some(mutant) => crate::mutants::run_mutant(mutant, seed, trace),
        None => run::run(seed, trace),
    }
}

fn run_many(cli: &Cli, jobs: usize) -> ExitCode {
    let (known, first_seeds) = if cli.thirty {
        (Vec::new(), vec![FIRST_THIRTY_NODE_SEED])
    } else if cli.journal {
        (Vec::new(), vec![outages::SEEDS.start])
    } else {
        (seeds::known(), vec![0, outages::SEEDS.start])
    };
    let profiles = first_seeds.len() as u64;
    let minutes = cli.minutes.or(cli.seeds.is_none().then_some(4.0));
    let stop = AtomicBool::new(false);
    let limits = BatchLimits {
        jobs,
        deadline: deadline(minutes),
        stop: &stop,
    };
    let max_seeds = cli.seeds.unwrap_or(u64::MAX).saturating_mul(profiles);
    let mut summary = SimSummary::default();
    let total = known.len() as u64;
    let mut progress = ProgressDisplay::new(cli.seeds.map(|_| max_seeds.saturating_add(total)));
    parallel::run(
        &limits,
        |index| match index.checked_sub(total) {
            None => known.get(usize::try_from(index).ok()?).copied(),
            Some(index) => (index < max_seeds)
                .then_some(first_seeds[(index % profiles) as usize] + index / profiles),
        },
        |seed| parallel::catch_panic(seed, |seed| run::run(seed, SimTrace::default())),
        |outcome| {
            format_violation(&outcome)
                .iter()
                .for_each(|line| print_status(line));
            summary.add(outcome);
            if summary.violations.len() >= MAX_VIOLATIONS {
                stop.store(true, Relaxed);
            }
            progress.tick(|| {
                let (seeds, days) = (summary.seeds, summary.days());
                format!(
                    "{seeds} seeds, {days:.2} cluster-days, {} violations",
                    summary.violations.len()
                )
            });
        },
    );
    progress.finish();
    // A run with too few requests or faults proves nothing.
    let passed = summary.violations.is_empty() && (summary.seeds == 0 || summary.is_significant());
    print_summary(cli, summary);
    exit_code(passed)
}

impl FromIterator<SeedOutcome> for SimSummary {
    fn from_iter<I: IntoIterator<Item = SeedOutcome>>(outcomes: I) -> Self {
        let mut summary = Self::default();
        outcomes
            .into_iter()
            .for_each(|outcome| summary.add(outcome));
        summary
    }
}

fn print_summary(cli: &Cli, summary: SimSummary) {
    if cli.json {
        return print_result(&format!("{:#}", summary.json()));
    }
    summary.lines().iter().for_each(|line| print_result(line));
}

fn run_mutants(jobs: usize, budget: u64, only: Option<&str>, table: Option<u64>) -> ExitCode {
    let result = match table {
        Some(seeds) => crate::mutants::print_table(jobs, seeds, only),
        None => crate::mutants::check(jobs, budget, only),
    };
    match result {
        Some(passed) => exit_code(passed),
        None => ExitCode::from(2),
    }
}

/// After SIGINT or SIGTERM the seeds under way finish, so nothing is lost.
fn watch_signals(stop: &'static AtomicBool) {
    use tokio::signal::unix::{SignalKind, signal};
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let Ok(runtime) = runtime else { return };
        runtime.block_on(async {
            let interrupt = signal(SignalKind::interrupt());
            let terminate = signal(SignalKind::terminate());
            let (Ok(mut interrupt), Ok(mut terminate)) = (interrupt, terminate) else {
                return;
            };
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            print_status("finishing the seeds under way");
            stop.store(true, Relaxed);
            // A second signal ends the program at once.
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            std::process::exit(130);
        });
    });
}
