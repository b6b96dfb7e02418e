//! Latency histograms from one microsecond to one minute, with three significant digits.
//!
//! Longer times are clamped. There is no correction for coordinated omission, because open-loop
//! runs already measure from the scheduled start (see [`crate::schedule`]).

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::ser::{Serialize, SerializeStruct, Serializer};

use crate::run::UNKNOWN;
use crate::run::build::{as_f64, as_u64};

const MAX_MICROS: u64 = 60_000_000;

/// The percentiles that a record keeps.
const CURVE_PERCENTILES: [f64; 12] = [
    50.0, 75.0, 90.0, 95.0, 97.5, 99.0, 99.5, 99.75, 99.9, 99.95, 99.99, 100.0,
];

/// Returns the number of samples needed for one to lie above `percentile`. With fewer, the
/// percentile would just be the maximum.
pub fn min_samples(percentile: f64) -> u64 {
    if percentile >= 100.0 {
        return 1;
    }
    as_u64((100.0 / (100.0 - percentile)).round().max(1.0))
}

const SUMMARY_PERCENTILES: [f64; 5] = [50.0, 90.0, 99.0, 99.9, 100.0];

/// Latencies of one kind of request.
#[derive(Debug, Clone)]
pub struct LatencyHistogram(Histogram<u64>);

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self::new()
    }
}

impl LatencyHistogram {
    #[expect(
        clippy::expect_used,
        reason = "constant bounds that the library accepts"
    )]
    pub fn new() -> Self {
        Self(Histogram::new_with_bounds(1, MAX_MICROS, 3).expect("valid bounds"))
    }

    pub fn record(&mut self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(MAX_MICROS);
        self.0.saturating_record(micros);
    }

    /// Adds the same time `count` times.
    pub fn record_many(&mut self, time: Duration, count: u64) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(MAX_MICROS);
        self.0.saturating_record_n(micros, count);
    }

    /// Adds the values of another worker.
    pub fn merge(&mut self, other: &Self) {
        // Both have the same limits, so adding cannot fail.
        let _ = self.0.add(&other.0);
    }

    pub fn clear(&mut self) {
        self.0.reset();
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns a percentile, where 100 is the maximum. Returns NaN with fewer samples than
    /// [`min_samples`] requires.
    pub fn percentile_ms(&self, percentile: f64) -> f64 {
        if self.0.len() < min_samples(percentile) {
            return f64::NAN;
        }
        if percentile >= 100.0 {
            return millis(self.0.max());
        }
        millis(self.0.value_at_quantile(percentile / 100.0))
    }

    /// Returns pairs of percentile and milliseconds for a plot.
    pub fn curve(&self) -> Vec<(f64, f64)> {
        let curve =
            CURVE_PERCENTILES.map(|percentile| (percentile, self.percentile_ms(percentile)));
        let finite = curve.into_iter().filter(|(_, value)| value.is_finite());
        finite.collect()
    }
}

/// Percentiles with too few samples are NaN, which becomes `null` in JSON.
impl Serialize for LatencyHistogram {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mean = if self.0.is_empty() {
            f64::NAN
        } else {
            self.0.mean().round() / 1000.0
        };
        let mut figures =
            serializer.serialize_struct("Latencies", 2 + SUMMARY_PERCENTILES.len())?;
        figures.serialize_field("count", &self.count())?;
        figures.serialize_field("mean_ms", &mean)?;
        let names = ["p50_ms", "p90_ms", "p99_ms", "p999_ms", "max_ms"];
        for (name, percentile) in names.into_iter().zip(SUMMARY_PERCENTILES) {
            figures.serialize_field(name, &self.percentile_ms(percentile))?;
        }
        figures.end()
    }
}

impl std::fmt::Display for LatencyHistogram {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [p50, p90, p99, p999, max] = SUMMARY_PERCENTILES.map(|percentile| {
            let ms = self.percentile_ms(percentile);
            if ms.is_finite() {
                format!("{ms:.2}")
            } else {
                UNKNOWN.to_owned()
            }
        });
        write!(
            f,
            "p50 {p50:>8}  p90 {p90:>8}  p99 {p99:>8}  p99.9 {p999:>8}  max {max:>8} ms"
        )
    }
}

fn millis(micros: u64) -> f64 {
    as_f64(micros) / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_needs_enough_samples() {
        let mut latencies = LatencyHistogram::new();
        assert!(latencies.percentile_ms(100.0).is_nan());
        for (percentile, samples) in [
            (50.0, 2),
            (90.0, 10),
            (97.5, 40),
            (99.0, 100),
            (99.9, 1_000),
            (99.99, 10_000),
            (100.0, 1),
        ] {
            assert_eq!(min_samples(percentile), samples);
            latencies.clear();
            latencies.record_many(Duration::from_millis(3), samples - 1);
            assert!(latencies.percentile_ms(percentile).is_nan());
            latencies.record(Duration::from_millis(3));
            assert!((latencies.percentile_ms(percentile) - 3.0).abs() < 0.01);
        }
    }

    #[test]
    fn unknown_percentile_is_a_dash_or_null() {
        let mut latencies = LatencyHistogram::new();
        latencies.record_many(Duration::from_millis(3), 99);
        let histogram = latencies;
        assert!(
            histogram
                .to_string()
                .contains("p99        –  p99.9        –  max     3.00"),
            "{histogram}"
        );
        assert_eq!(
            serde_json::to_value(&histogram).unwrap()["p99_ms"],
            serde_json::Value::Null
        );
        assert!(
            histogram
                .curve()
                .iter()
                .all(|(percentile, _)| *percentile < 99.0 || *percentile > 99.99)
        );
    }

    #[test]
    fn figures_are_in_milliseconds() {
        let mut latencies = LatencyHistogram::new();
        for ms in 1..=100 {
            latencies.record(Duration::from_millis(ms));
        }
        latencies.record(Duration::from_secs(3600));
        assert_eq!(latencies.count(), 101);
        let [median, slowest] = [50.0, 100.0].map(|percentile| latencies.percentile_ms(percentile));
        assert!((50.0..52.0).contains(&median), "{latencies}");
        assert!((59_000.0..61_000.0).contains(&slowest), "{latencies}");
    }
}
