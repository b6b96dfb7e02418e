//! Runs whole nodes in a simulated network: HTTP, pages, tickets, and replication with QUIC, TLS
//! and gossip.
//!
//! Only sockets, clocks and random numbers are simulated. Each seed is a run of about 38 simulated
//! seconds. Users and services call all nodes over HTTP during packet loss, duplication and two
//! faults (a partition, a one-way partition, or a crash and restart); then the cluster must heal.
//! Each run has its own process, so that earlier runs cannot influence it.
//!
//! `castor-turmoil --seeds 20` runs the first twenty seeds on two processors. Every fifth seed runs
//! twice and must give the same trace, down to each byte of every datagram. `castor-turmoil --seed
//! 7 --trace` replays one seed. The exit code is 1 on a violation.

mod client;
mod clock;
mod files;
mod history;
mod node;
mod provider;
mod random;
mod run;
mod socket;
mod tcp;
mod trace;
mod workload;

use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use node::BoxError;

/// One seed in this many runs twice.
const REPEAT_ONE_IN: u64 = 5;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |name: &str| {
        let index = arguments.iter().position(|argument| argument == name)?;
        arguments.get(index + 1)?.parse::<u64>().ok()
    };
    let trace = arguments.iter().any(|argument| argument == "--trace");
    let result = match (number("--seed"), number("--seeds")) {
        (Some(seed), _) => run_one(seed, trace),
        (None, Some(seeds)) => run_many(seeds, number("--from").unwrap_or(1)),
        (None, None) => {
            Err("usage: castor-turmoil --seeds N [--from SEED] | --seed N [--trace]".into())
        }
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

/// Runs one seed in this process, and prints the summary that [`run_many`] parses.
fn run_one(seed: u64, trace: bool) -> Result<bool, BoxError> {
    let thread =
        std::thread::spawn(move || run::run(seed, trace).map_err(|error| error.to_string()));
    let outcome = thread.join().map_err(|_| "the run panicked")??;
    for violation in &outcome.violations {
        println!("violation {violation}");
    }
    println!(
        "seed {seed} events {} {} datagrams {} {} simulated {} calls {} valid {} refused {} \
         unanswered {}",
        outcome.counts.events,
        outcome.events_digest,
        outcome.counts.datagrams,
        outcome.datagrams_digest,
        outcome.simulated_ms,
        outcome.calls,
        outcome.valid,
        outcome.refused,
        outcome.unanswered,
    );
    Ok(outcome.violations.is_empty())
}

#[derive(Default)]
struct RunTotals {
    seeds: u64,
    simulated: u64,
    calls: u64,
    valid: u64,
    unanswered: u64,
    repeated: u64,
    violations: u64,
}

/// Runs consecutive seeds, two at a time. Their number is fixed, so a slow machine tests the same as a fast one.
fn run_many(seeds: u64, from: u64) -> Result<bool, BoxError> {
    let (next, totals) = (AtomicU64::new(0), Mutex::new(RunTotals::default()));
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let indexes = std::iter::repeat_with(|| next.fetch_add(1, Relaxed));
                for index in indexes.take_while(|index| *index < seeds) {
                    let seed = from.wrapping_add(index);
                    if let Err(error) = check_seed(seed, &totals) {
                        println!("seed {seed}: {error}");
                        totals.lock().expect("not poisoned").violations += 1;
                    }
                }
            });
        }
    });
    let totals = totals.into_inner()?;
    println!(
        "{} seeds, {} simulated s of 3 nodes, {} HTTP calls, {} without an answer, {} tickets \
         validated, {} seeds run twice with one trace, {} violations",
        totals.seeds,
        totals.simulated / 1_000,
        totals.calls,
        totals.unanswered,
        totals.valid,
        totals.repeated,
        totals.violations
    );
    Ok(totals.violations == 0 && totals.seeds > 0)
}

fn check_seed(seed: u64, totals: &Mutex<RunTotals>) -> Result<(), BoxError> {
    let (line, passed) = run_child(seed)?;
    let second = if seed.is_multiple_of(REPEAT_ONE_IN) {
        Some(run_child(seed)?.0)
    } else {
        None
    };
    let field = |name: &str| {
        let mut words = line.split_whitespace().skip_while(|word| *word != name);
        words
            .nth(1)
            .and_then(|word| word.parse::<u64>().ok())
            .unwrap_or(0)
    };
    let mut totals = totals.lock().map_err(|_| "poisoned")?;
    totals.seeds += 1;
    totals.simulated += field("simulated");
    totals.calls += field("calls");
    totals.valid += field("valid");
    totals.unanswered += field("unanswered");
    totals.violations += u64::from(!passed);
    match second {
        Some(second) if second != line => {
            return Err(format!("two runs differ:\n  {line}\n  {second}").into());
        }
        Some(_) => totals.repeated += 1,
        None => {}
    }
    Ok(())
}

/// Runs a seed in a child process. Returns its summary line and whether it passed.
fn run_child(seed: u64) -> Result<(String, bool), BoxError> {
    let output = Command::new(std::env::current_exe()?)
        .args(["--seed", &seed.to_string()])
        .stdin(Stdio::null())
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        println!("seed {seed} fails; replay it with `make turmoil SEED={seed}`\n{text}{stderr}");
    }
    let line = text.lines().last().unwrap_or_default().to_owned();
    Ok((line, output.status.success()))
}
