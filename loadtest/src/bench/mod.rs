//! Measurements on a healthy cluster: every answer is judged while it is measured.
//!
//! Promises: a bench fails when one answer was wrong. Does not: disturb the cluster.

pub mod baseline;
pub mod ceiling;
pub mod constant;
pub mod demo;
pub mod factors;
pub mod growth;
pub mod hashing;
pub mod load;
pub mod pairs;
pub mod race;
pub mod resend;
pub mod saturate;
pub mod scratch_dir;
pub mod tokens;
pub mod usage;

use std::time::Instant;

use serde::Serialize;

use usage::ProcessGroup;

use crate::clock;
use crate::environment::RunEnvironment;
use crate::harness::Harness;
use crate::report::{render_footer, wording};
use crate::run::{RATIO_PREFIX, RunCompletion, RunKind, RunRecord, RunVerdict};
use crate::stop::StopSignal;
use crate::verify::ResponseTally;

/// The settings of a bench on one cluster.
pub struct BenchContext {
    /// The cluster, and what ends the run.
    pub harness: Harness,
    /// The processes whose CPU time is counted.
    pub groups: Vec<ProcessGroup>,
    /// The environment of the run.
    pub environment: RunEnvironment,
}

/// Notes how long the run took since `began`, and how it ended.
pub(crate) fn record_end(run: &mut RunRecord, started: Instant, stop: &StopSignal) {
    run.duration_secs = clock::since(started).as_secs_f64();
    run.ended = stop.completion();
}

/// The results of a bench, which go into the record of its run.
pub trait BenchDetails: Serialize + std::fmt::Display {
    /// One line for people.
    fn title(&self) -> String;
    /// Adds figures, latencies, tables and series.
    fn add_to_record(&self, run: &mut RunRecord);
}

/// The outcome of a bench.
#[derive(Debug, Serialize)]
pub struct BenchOutcome<D> {
    /// Name of the bench.
    pub bench: &'static str,
    /// Whether every answer was right and the bench was completed or interrupted.
    pub passed: bool,
    /// How it ended.
    pub ended: RunCompletion,
    /// Judged answers.
    pub tally: ResponseTally,
    /// Seconds of measurement.
    pub seconds: f64,
    /// The results of this bench.
    pub details: D,
    /// The environment of the run.
    pub environment: RunEnvironment,
}

impl<D: BenchDetails> BenchOutcome<D> {
    /// The record of the run.
    pub fn to_record(&self) -> RunRecord {
        let mut run = RunRecord::new(
            RunKind::Bench,
            self.details.title(),
            self.environment.clone(),
        );
        run.duration_secs = self.seconds;
        run.ended = self.ended;
        run.verdict = RunVerdict::from(&self.tally);
        self.details.add_to_record(&mut run);
        if !self.passed && run.verdict.passed() {
            run.fail("the run did less than was asked for");
        }
        run.require_verified_responses();
        run
    }

    /// Prints the result, whose record is `record`: as JSON, or as text for people.
    ///
    /// # Errors
    /// When the details cannot be written as JSON, which no detail type here causes.
    pub fn print(&self, record: &RunRecord, json: bool) -> anyhow::Result<()> {
        if json {
            println!("{}", serde_json::to_string_pretty(self)?);
            return Ok(());
        }
        print!("{}", self.details);
        println!(
            "  answers   {} right; wrong: {}",
            self.tally.correct,
            self.tally.failure_summary()
        );
        for example in &self.tally.examples {
            println!("    {example}");
        }
        if let Some(reason) = wording::undersampled_note(record) {
            println!("  {reason}");
        }
        for failure in &record.verdict.failures {
            println!("  {failure}");
        }
        print!("{}", render_footer(record));
        Ok(())
    }
}

/// The value that a figure should reach.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Threshold {
    AtLeast(f64),
    AtMost(f64),
}

/// A figure with its ratio to the value that it is compared with, measured in the same run. [`check_threshold`]
/// handles one that could not be measured.
pub(crate) fn record_ratio(
    run: &mut RunRecord,
    (name, unit): (&str, &str),
    value: f64,
    ratio: f64,
) {
    if value.is_finite() && ratio.is_finite() {
        let remark = format!("{RATIO_PREFIX}{ratio:.3}");
        run.add_figure_with_note(name, (value * 10.0).round() / 10.0, unit, &remark);
    }
}

/// A rate with its share of a bare server's rate, which should be at least `wanted`.
pub(crate) fn check_baseline_share(
    run: &mut RunRecord,
    name: &str,
    rate: f64,
    baseline: f64,
    min_share: f64,
) {
    record_ratio(run, (name, "1/s"), rate, rate / baseline);
    check_threshold(run, name, rate / baseline, Threshold::AtLeast(min_share));
}

/// Reports a figure that does not reach its value. The run does not fail, because the figure
/// depends on the machine. A figure that could not be measured fails a run that was not
/// interrupted.
pub(crate) fn check_threshold(run: &mut RunRecord, name: &str, value: f64, threshold: Threshold) {
    let expected = match threshold {
        Threshold::AtLeast(min) if value < min => format!("at least {min}"),
        Threshold::AtMost(max) if value > max => format!("at most {max}"),
        _ if value.is_finite() => return,
        _ => {
            let message = format!("{name} could not be measured");
            match run.ended {
                RunCompletion::Complete => run.fail(message),
                RunCompletion::Interrupted => run.add_note(message),
            };
            return;
        }
    };
    run.note_shortfall(format!("{name} is {value:.3}, the target is {expected}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_with_p99(value: f64, threshold: Threshold) -> RunRecord {
        let mut run = RunRecord::new(RunKind::Bench, "a", RunEnvironment::default());
        record_ratio(&mut run, ("p99", "ms"), value, value);
        check_threshold(&mut run, "p99", value, threshold);
        run
    }

    #[test]
    fn missing_measurement_fails_the_run() {
        let missing = run_with_p99(f64::NAN, Threshold::AtMost(10.0));
        assert_eq!(missing.verdict.failures, ["p99 could not be measured"]);
        assert!(missing.figures.is_empty());
        let slow = run_with_p99(11.0, Threshold::AtMost(10.0));
        assert!(slow.notes.len() == 1 && slow.verdict.failures.is_empty());
        let fast = run_with_p99(9.0, Threshold::AtMost(10.0));
        assert!(fast.notes.is_empty() && fast.figures.len() == 1);
    }

    #[test]
    fn run_without_verified_responses_fails() {
        let mut run = RunRecord::new(RunKind::Bench, "a", RunEnvironment::default());
        assert!(run.verdict.passed());
        run.require_verified_responses();
        assert!(!run.verdict.passed());
    }
}
