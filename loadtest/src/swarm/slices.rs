//! Summarizes latency and replication lag over slices of a few seconds.

use crate::histogram::LatencyHistogram;
use crate::metrics;

const MAX_SLICE_SECS: f64 = 5.0;
const TARGET_SLICE_COUNT: f64 = 100.0;
/// Age of the oldest change that a peer has not acknowledged, as Castor reports it.
const LAG_METRIC: &str = "castor_replication_lag_seconds{";

/// Percentile 100 is the maximum.
pub const PERCENTILES: [f64; 3] = [50.0, 99.0, 100.0];
/// The values of [`PERCENTILES`] in milliseconds. NaN if there are too few samples.
pub type SlicePercentiles = [f64; 3];

/// The measurements of one interval.
#[derive(Debug, Clone, Default)]
pub struct TimeSlice {
    /// Requests for a ticket; `None` when there was none.
    pub ticket: Option<SlicePercentiles>,
    /// Validations.
    pub validate: Option<SlicePercentiles>,
    /// The largest replication lag of each node in seconds, by node name.
    pub lag: Vec<(String, f64)>,
}

/// The latencies since the last slice.
#[derive(Default)]
pub struct SliceLatencies {
    /// Requests for a ticket.
    pub ticket: LatencyHistogram,
    /// Validations.
    pub validate: LatencyHistogram,
}

impl SliceLatencies {
    /// Ends a slice and begins the next.
    pub fn next_slice(&mut self, lag: Vec<(String, f64)>) -> TimeSlice {
        TimeSlice {
            ticket: take_percentiles(&mut self.ticket),
            validate: take_percentiles(&mut self.validate),
            lag,
        }
    }
}

fn take_percentiles(latencies: &mut LatencyHistogram) -> Option<SlicePercentiles> {
    let has_samples = latencies.count() > 0;
    let values = PERCENTILES.map(|percentile| latencies.percentile_ms(percentile));
    latencies.clear();
    has_samples.then_some(values)
}

/// Returns the length of a slice in seconds.
pub fn slice_secs(run_secs: f64) -> f64 {
    (run_secs / TARGET_SLICE_COUNT).clamp(1.0, MAX_SLICE_SECS)
}

/// The largest lag on a Prometheus page.
pub(super) fn largest_lag(page: &str) -> Option<f64> {
    let lags = metrics::values(page, LAG_METRIC, "");
    lags.filter(|lag| lag.is_finite()).reduce(f64::max)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn slice_holds_only_new_samples() {
        let mut current = SliceLatencies::default();
        current.validate.record(Duration::from_millis(7));
        let slice = current.next_slice(Vec::new());
        assert!(slice.ticket.is_none());
        assert!(
            slice
                .validate
                .is_some_and(|[p50, p99, slowest]| p50.is_nan()
                    && p99.is_nan()
                    && (6.9..7.1).contains(&slowest))
        );
        assert!(current.next_slice(Vec::new()).validate.is_none());
    }

    #[test]
    fn node_lag_is_the_maximum_over_its_peers() {
        let page = "# TYPE castor_replication_lag_seconds gauge\n\
            castor_replication_lag_seconds{peer=\"a\"} 0\n\
            castor_replication_lag_seconds{peer=\"b\"} 2.5e-1\n";
        assert_eq!(largest_lag(page), Some(0.25));
        assert_eq!(largest_lag("process_open_fds 3"), None);
    }

    #[test]
    fn short_runs_have_short_slices() {
        assert!((slice_secs(10.0) - 1.0).abs() < 1e-9 && (slice_secs(1e6) - 5.0).abs() < 1e-9);
    }
}
