//! Runs many seeds, each in a process of its own, so that earlier runs cannot influence it.

use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Instant;

use castor_util::clock::monotonic;
use clap::ValueEnum as _;

use crate::planted::PlantedDefect;
use crate::report::RunReport;
use crate::{BoxError, Scenario};

/// The seeds that have found something.
const KEPT_SEEDS: &str = include_str!("../seeds.txt");

/// One seed to run.
#[derive(Clone, Debug)]
pub struct Job {
    pub scenario: Scenario,
    pub seed: u64,
    pub planted: Option<PlantedDefect>,
    pub expectation: Expectation,
    /// Whether it runs twice, and must give the same result.
    pub is_repeated: bool,
}

/// What a seed must find.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expectation {
    NoViolation,
    /// A violation whose text contains this.
    Violation(String),
}

#[derive(Default)]
struct Totals {
    runs: u64,
    failures: u64,
    sums: RunReport,
}

/// Returns the jobs of `seeds.txt`.
pub fn kept_jobs() -> Result<Vec<Job>, BoxError> {
    let lines = KEPT_SEEDS
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default());
    lines
        .filter(|line| !line.trim().is_empty())
        .map(parse_job)
        .collect()
}

fn parse_job(line: &str) -> Result<Job, BoxError> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let (planted, expectation) = match words[1..] {
        ["passes"] => (None, Expectation::NoViolation),
        ["with", planted, "violates", rule] => (
            Some(PlantedDefect::from_str(planted, false)?),
            Expectation::Violation(rule.to_owned()),
        ),
        _ => return Err(format!("seeds.txt: cannot read `{line}`").into()),
    };

    Ok(Job {
        scenario: Scenario::Security,
        seed: words[0].parse()?,
        planted,
        expectation,
        is_repeated: false,
    })
}

/// Runs the jobs on `processes` processors, and starts none after the deadline. Returns whether all
/// have met their expectations.
pub fn run(
    jobs: impl Iterator<Item = Job> + Send,
    processes: usize,
    deadline: Option<Instant>,
) -> bool {
    let jobs = Mutex::new(jobs.take_while(|_| deadline.is_none_or(|end| monotonic() < end)));
    let next_job = || jobs.lock().expect("not poisoned").next();
    let totals = Mutex::new(Totals::default());

    std::thread::scope(|scope| {
        for _ in 0..processes {
            scope.spawn(|| {
                while let Some(job) = next_job() {
                    let result = job.run();
                    totals.lock().expect("not poisoned").add(&job, result);
                }
            });
        }
    });

    let totals = totals.into_inner().expect("not poisoned");
    totals.sums.print_counts();
    println!(
        "{} seeds, {} simulated s of 3 nodes, {} failed",
        totals.runs, totals.sums.simulated_seconds, totals.failures
    );
    totals.failures == 0 && totals.runs > 0
}

impl Job {
    fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![
            value_name(&self.scenario),
            "--seed".to_owned(),
            self.seed.to_string(),
        ];
        if let Some(planted) = &self.planted {
            arguments.extend(["--plant".to_owned(), value_name(planted)]);
        }
        arguments
    }

    fn run(&self) -> Result<RunReport, BoxError> {
        let report = self.run_child()?;

        if self.is_repeated {
            let second = self.run_child()?;
            if second != report {
                return Err(
                    format!("two runs differ: {} and {}", report.digest, second.digest).into(),
                );
            }
        }
        Ok(report)
    }

    fn run_child(&self) -> Result<RunReport, BoxError> {
        let output = Command::new("/proc/self/exe")
            .args(self.arguments())
            .arg("--json")
            .stdin(Stdio::null())
            .output()?;

        serde_json::from_slice(&output.stdout).map_err(|_| {
            let errors = String::from_utf8_lossy(&output.stderr);
            format!("the run has ended with {}:\n{errors}", output.status).into()
        })
    }

    /// Returns how a report differs from the expectation.
    fn find_failure(&self, report: &RunReport) -> Option<String> {
        match (&self.expectation, report.violations.first()) {
            (Expectation::Violation(text), Some(violation))
                if violation.lines().next()?.contains(text) =>
            {
                None
            }
            (_, Some(violation)) => Some(violation.clone()),
            (Expectation::NoViolation, None) => None,
            (expectation, None) => Some(format!(
                "it no longer finds {expectation:?}. Look for another seed"
            )),
        }
    }
}

impl Totals {
    fn add(&mut self, job: &Job, result: Result<RunReport, BoxError>) {
        let command = job.arguments().join(" ");
        self.runs += 1;

        let failure = match &result {
            Ok(report) => job.find_failure(report),
            Err(error) => Some(error.to_string()),
        };
        match failure {
            Some(failure) => {
                self.failures += 1;
                println!(
                    "{command}: FAILED. Replay it with `make turmoil RUN=\"{command}\"`\n{failure}"
                );
            }
            None => println!("{command}: as expected"),
        }

        let Ok(report) = result else { return };
        self.sums.simulated_seconds += report.simulated_seconds;
        for (name, count) in &report.counts {
            self.sums.count(name, *count);
        }
    }
}

fn value_name(value: &impl clap::ValueEnum) -> String {
    let value = value.to_possible_value().expect("no value is hidden");
    value.get_name().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_seed_fails_unless_it_finds_what_it_found() {
        let violated = RunReport {
            violations: vec!["login 3 has passed MfaRequired(0)".to_owned()],
            ..RunReport::default()
        };
        let reports = [RunReport::default(), violated];

        for (line, expected) in [
            ("1 passes", [true, false]),
            (
                "1 with missing-is-empty violates MfaRequired",
                [false, true],
            ),
        ] {
            let job = parse_job(line).unwrap();
            let passes = reports
                .each_ref()
                .map(|report| job.find_failure(report).is_none());
            assert_eq!(passes, expected, "{line}");
        }
        assert!(!kept_jobs().unwrap().is_empty());
    }
}
