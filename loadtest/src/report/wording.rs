//! Text that the HTML and Markdown reports share. Callers must escape it.

use super::number;
use crate::histogram::min_samples;
use crate::run::{LatencySummary, RunCompletion, RunRecord, TableCell, UNKNOWN};

/// How a verdict is presented.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VerdictClass {
    Passed,
    Failed,
    /// No response was verified, or the run was interrupted.
    Inconclusive,
}

pub fn classify(run: &RunRecord) -> VerdictClass {
    let verdict = &run.verdict;
    if !verdict.passed() {
        VerdictClass::Failed
    } else if run.ended == RunCompletion::Interrupted || verdict.verified == 0 {
        VerdictClass::Inconclusive
    } else {
        VerdictClass::Passed
    }
}

/// Returns the verdict as one word.
pub fn badge(run: &RunRecord) -> &'static str {
    match classify(run) {
        VerdictClass::Failed => "Failed",
        VerdictClass::Passed => "Passed",
        VerdictClass::Inconclusive if run.ended == RunCompletion::Interrupted => "Interrupted",
        VerdictClass::Inconclusive => "Measured",
    }
}

/// The verdict in a sentence or two.
pub fn describe_verdict(run: &RunRecord) -> String {
    let verdict = &run.verdict;
    let (verified, wrong) = (
        number::format_count(verdict.verified),
        number::format_count(verdict.wrong),
    );
    let mut text = match (verdict.verified, verdict.wrong) {
        (0, 0) => "No response was checked in this run.".to_owned(),
        (_, 0) => format!("All {verified} responses were correct."),
        _ if verdict.wrong > verdict.tolerated => {
            let tolerated = match verdict.tolerated {
                0 => String::new(),
                tolerated => format!(" The run tolerates {}.", number::format_count(tolerated)),
            };
            format!(
                "{wrong} of {verified} responses were wrong: {}.{tolerated}",
                describe_failure_kinds(run)
            )
        }
        _ => format!(
            "Of {verified} responses, {wrong} were not as on a healthy cluster, which this run allows: {}.",
            describe_failure_kinds(run)
        ),
    };
    if !verdict.failures.is_empty() && verdict.wrong <= verdict.tolerated {
        text.push_str(" But the run exceeded a bound, see below.");
    }
    if run.ended == RunCompletion::Interrupted {
        text.push_str(" It was interrupted: the figures are of the part that ran.");
    }
    text
}

fn describe_failure_kinds(run: &RunRecord) -> String {
    let kinds = run.verdict.kinds.iter().filter(|(_, count)| *count > 0);
    let kinds: Vec<String> = kinds
        .map(|(kind, count)| format!("{} {kind}", number::format_count(*count)))
        .collect();
    if kinds.is_empty() {
        "of unknown kind".to_owned()
    } else {
        kinds.join(", ")
    }
}

/// Replaces underscores with spaces.
pub fn display_name(name: &str) -> String {
    name.replace('_', " ")
}

pub fn format_cell(cell: &TableCell) -> String {
    match cell {
        TableCell::Number(number) => number::format_value(*number),
        TableCell::Text(text) => text.clone(),
    }
}

/// Formats `2026-11-22T01:02:03Z` as `2026-11-22 01:02:03 UTC`. Other text is returned unchanged.
pub fn format_timestamp(text: &str) -> String {
    match text.strip_suffix('Z').and_then(|text| text.split_once('T')) {
        Some((day, time)) => format!("{day} {time} UTC"),
        None => text.to_owned(),
    }
}

/// Returns the known details of the run's environment as pairs of name and value.
pub fn environment_rows(run: &RunRecord) -> Vec<(&'static str, String)> {
    let environment = &run.environment;
    let memory = match environment.memory_mib {
        0 => String::new(),
        mib => format!(", {} MiB of memory", number::format_count(mib)),
    };
    let machine = match environment.processors {
        0 => String::new(),
        count => format!("{count} × {}{memory}", environment.processor),
    };
    let scale = match run.time_scale {
        scale if (scale - 1.0).abs() < f64::EPSILON => String::new(),
        scale => format!(
            "{} times faster than the clock",
            number::format_value(scale)
        ),
    };
    let pairs = [
        ("Began", format_timestamp(&run.began)),
        ("Lasted", number::format_seconds(run.duration_secs)),
        ("Seed", run.seed.to_string()),
        ("Time", scale),
        ("Machine", machine),
        ("System", environment.system.clone()),
        ("Commit", environment.commit.clone()),
        ("castor-loadtest", environment.version.clone()),
    ];
    let present = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    present.collect()
}

/// The percentiles that a table shows.
pub const PERCENTILES: [(f64, &str); 5] = [
    (50.0, "p50"),
    (90.0, "p90"),
    (99.0, "p99"),
    (99.9, "p99.9"),
    (100.0, "slowest"),
];

/// Returns a percentile if it has enough samples. Records from older versions contain it
/// regardless.
pub fn percentile(latency: &LatencySummary, target: f64) -> Option<f64> {
    if latency.count < min_samples(target) {
        return None;
    }
    let mut percentiles = latency.percentiles.iter();
    let found = percentiles.find(|(percentile, _)| (percentile - target).abs() < 1e-9);
    found.map(|(_, value)| *value)
}

/// Returns a footnote if any percentile has too few samples.
pub fn undersampled_note(run: &RunRecord) -> Option<String> {
    let is_undersampled = |latency: &LatencySummary| {
        let mut percentiles = PERCENTILES.iter();
        percentiles.any(|(percentile, _)| latency.count < min_samples(*percentile))
    };
    if !run.latencies.iter().any(is_undersampled) {
        return None;
    }
    let requirements = PERCENTILES
        .iter()
        .filter(|(percentile, _)| *percentile < 100.0);
    let requirements: Vec<String> = requirements
        .map(|(percentile, name)| {
            format!(
                "{name} needs {}",
                number::format_count(min_samples(*percentile))
            )
        })
        .collect();
    Some(format!(
        "{UNKNOWN}: too few answers for this percentile: {}.",
        requirements.join(", ")
    ))
}
