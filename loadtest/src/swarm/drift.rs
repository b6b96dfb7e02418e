//! Checks whether a server slows down or grows: compares its validations and its memory in the
//! quarters of a run.
//!
//! The last quarter is compared with the second, because during the first the population starts and the server's
//! tables fill. Promises: makes no statement about a run that ended early or had no node to measure, nor about
//! latencies with too few answers. Does not: judge.

use super::record::round;
use super::run::Outcome;
use crate::histogram::{Latencies, answers_for};
use crate::run::{Run, Table};

/// Parts of a run.
pub const QUARTERS: usize = 4;
const MIB: f64 = 1_048_576.0;

/// Latencies in each quarter of a run.
#[derive(Default)]
pub struct Quarters([Latencies; QUARTERS]);

impl Quarters {
    /// The quarter of a moment, given as a share of the run's time.
    pub fn at(&mut self, share: f64) -> Option<&mut Latencies> {
        self.0.get_mut(quarter(share))
    }

    /// Whether the quarter has enough answers for a comparison.
    fn enough(&self, quarter: usize) -> bool {
        let latencies = self.0.get(quarter);
        latencies.is_some_and(|latencies| latencies.count() >= answers_for(99.0))
    }

    fn percentile_ms(&self, quarter: usize, percentile: f64) -> f64 {
        let latencies = self.0.get(quarter);
        latencies.map_or(f64::NAN, |latencies| latencies.percentile_ms(percentile))
    }
}

/// Events after the end count in the last quarter.
fn quarter(share: f64) -> usize {
    (0..QUARTERS - 1)
        .find(|part| share < (part + 1) as f64 / QUARTERS as f64)
        .unwrap_or(QUARTERS - 1)
}

/// Adds a table of the quarters, and the ratio of the last to the second.
pub fn put(run: &mut Run, outcome: &Outcome) {
    if outcome.early.is_some() {
        return;
    }
    let memory = memory(outcome);
    let title = "Drift during the run";
    let rows = memory.iter().enumerate();
    run.tables
        .push(Table::of(title, rows, |(number, resident)| {
            let at = |percentile| round(outcome.seen.quarters.percentile_ms(number, percentile));
            [
                ("quarter", (number + 1).into()),
                ("validation p50, ms", at(50.0).into()),
                ("p99, ms", at(99.0).into()),
                (
                    "memory of the largest node, MiB",
                    resident.map(round).into(),
                ),
            ]
        }));
    let quarters = &outcome.seen.quarters;
    if quarters.enough(1) && quarters.enough(QUARTERS - 1) {
        for (name, percentile) in [
            ("drift_of_validate_p50", 50.0),
            ("drift_of_validate_p99", 99.0),
        ] {
            let of = |quarter| quarters.percentile_ms(quarter, percentile);
            ratio(run, name, of(QUARTERS - 1), of(1));
        }
    } else {
        run.note(format!(
            "Latency drift is not reported: it needs {} validations in the second quarter and in the last",
            answers_for(99.0)
        ));
    }
    if let [_, Some(second), _, Some(last)] = memory {
        ratio(run, "drift_of_memory", last, second);
    }
}

fn ratio(run: &mut Run, name: &str, last: f64, second: f64) {
    if second > 0.0 {
        let note = "the last quarter of the run, divided by the second";
        run.figure_with(name, (last / second * 1000.0).round() / 1000.0, "", note);
    }
}

/// The mean resident memory of the largest node, in each quarter.
fn memory(outcome: &Outcome) -> [Option<f64>; QUARTERS] {
    let mut sums = [(0.0, 0_u32); QUARTERS];
    for sample in &outcome.samples {
        let nodes = sample
            .nodes
            .iter()
            .flatten()
            .map(|reading| reading.resident);
        let most = nodes.fold(0.0, f64::max);
        let share = sample.at / outcome.seconds.max(f64::MIN_POSITIVE);
        if let Some((sum, count)) = sums.get_mut(quarter(share))
            && most > 0.0
        {
            *sum += most / MIB;
            *count += 1;
        }
    }
    sums.map(|(sum, count)| (count > 0).then(|| sum / f64::from(count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quarter_with_few_answers_is_not_compared() {
        let mut quarters = Quarters::default();
        let second = quarters.at(0.3).unwrap();
        second.record_many(std::time::Duration::from_millis(3), 99);
        assert!(!quarters.enough(1) && quarters.percentile_ms(1, 99.0).is_nan());
        let second = quarters.at(0.3).unwrap();
        second.record(std::time::Duration::from_millis(3));
        assert!(quarters.enough(1) && !quarters.enough(3));
    }

    #[test]
    fn each_moment_is_in_its_quarter() {
        let found = [0.0, 0.249, 0.25, 0.5, 0.76, 1.0, 7.0].map(quarter);
        assert_eq!(found, [0, 0, 1, 2, 3, 3, 3]);
    }
}
