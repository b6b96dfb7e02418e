//! Reports whether validation latency or memory use drifts during a run.
//!
//! The last quarter is compared with the second, because the first includes the ramp-up. Nothing is
//! reported for a run that ended early or for values with too few samples.

use super::record::round;
use super::run::SwarmOutcome;
use crate::histogram::{LatencyHistogram, min_samples};
use crate::run::{ReportTable, RunRecord};

pub const QUARTERS: usize = 4;
const MIB: f64 = 1_048_576.0;

/// Latencies in each quarter of a run.
#[derive(Default)]
pub struct QuarterLatencies([LatencyHistogram; QUARTERS]);

impl QuarterLatencies {
    /// Returns the histogram for a point in time, given as a fraction of the run.
    pub fn histogram_at(&mut self, share: f64) -> Option<&mut LatencyHistogram> {
        self.0.get_mut(quarter_index(share))
    }

    fn has_enough_samples(&self, quarter: usize) -> bool {
        let latencies = self.0.get(quarter);
        latencies.is_some_and(|latencies| latencies.count() >= min_samples(99.0))
    }

    fn percentile_ms(&self, quarter: usize, percentile: f64) -> f64 {
        let latencies = self.0.get(quarter);
        latencies.map_or(f64::NAN, |latencies| latencies.percentile_ms(percentile))
    }
}

/// Times after the end belong to the last quarter.
fn quarter_index(share: f64) -> usize {
    (0..QUARTERS - 1)
        .find(|part| share < (part + 1) as f64 / QUARTERS as f64)
        .unwrap_or(QUARTERS - 1)
}

/// Adds a table of the quarters, and the ratio of the last to the second.
pub fn add_to_record(run: &mut RunRecord, outcome: &SwarmOutcome) {
    if outcome.early_stop.is_some() {
        return;
    }
    let memory = mean_memory(outcome);
    let title = "Drift during the run";
    let rows = memory.iter().enumerate();
    run.tables.push(ReportTable::from_items(
        title,
        rows,
        |(number, resident)| {
            let latency =
                |percentile| round(outcome.stats.quarters.percentile_ms(number, percentile));
            [
                ("quarter", (number + 1).into()),
                ("validation p50, ms", latency(50.0).into()),
                ("p99, ms", latency(99.0).into()),
                (
                    "memory of the largest node, MiB",
                    resident.map(round).into(),
                ),
            ]
        },
    ));
    let quarters = &outcome.stats.quarters;
    if quarters.has_enough_samples(1) && quarters.has_enough_samples(QUARTERS - 1) {
        for (name, percentile) in [
            ("drift_of_validate_p50", 50.0),
            ("drift_of_validate_p99", 99.0),
        ] {
            let latency_in = |quarter| quarters.percentile_ms(quarter, percentile);
            add_ratio(run, name, latency_in(QUARTERS - 1), latency_in(1));
        }
    } else {
        run.add_note(format!(
            "Latency drift is not reported: it needs {} validations in the second quarter and in the last",
            min_samples(99.0)
        ));
    }
    if let [_, Some(second), _, Some(last)] = memory {
        add_ratio(run, "drift_of_memory", last, second);
    }
}

fn add_ratio(run: &mut RunRecord, name: &str, last: f64, second: f64) {
    if second > 0.0 {
        let note = "the last quarter of the run, divided by the second";
        run.add_figure_with_note(name, (last / second * 1000.0).round() / 1000.0, "", note);
    }
}

/// The mean resident memory of the largest node, in each quarter.
fn mean_memory(outcome: &SwarmOutcome) -> [Option<f64>; QUARTERS] {
    let mut sums = [(0.0, 0_u32); QUARTERS];
    for sample in &outcome.samples {
        let nodes = sample
            .nodes
            .iter()
            .flatten()
            .map(|reading| reading.resident);
        let largest = nodes.fold(0.0, f64::max);
        let share = sample.at / outcome.seconds.max(f64::MIN_POSITIVE);
        if let Some((sum, count)) = sums.get_mut(quarter_index(share))
            && largest > 0.0
        {
            *sum += largest / MIB;
            *count += 1;
        }
    }
    sums.map(|(sum, count)| (count > 0).then(|| sum / f64::from(count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undersampled_quarter_is_not_compared() {
        let mut quarters = QuarterLatencies::default();
        let second = quarters.histogram_at(0.3).unwrap();
        second.record_many(std::time::Duration::from_millis(3), 99);
        assert!(!quarters.has_enough_samples(1) && quarters.percentile_ms(1, 99.0).is_nan());
        let second = quarters.histogram_at(0.3).unwrap();
        second.record(std::time::Duration::from_millis(3));
        assert!(quarters.has_enough_samples(1) && !quarters.has_enough_samples(3));
    }

    #[test]
    fn time_maps_to_its_quarter() {
        let indices = [0.0, 0.249, 0.25, 0.5, 0.76, 1.0, 7.0].map(quarter_index);
        assert_eq!(indices, [0, 0, 1, 2, 3, 3, 3]);
    }
}
