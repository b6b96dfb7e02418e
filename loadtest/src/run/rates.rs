//! Counts events per second of a run.
//!
//! Each worker has its own counter, and the counters are merged at the end.

use std::time::Duration;

use super::bounds::MAX_POINTS;

/// Events after this many seconds are added to the last second.
pub const MAX_SECONDS: usize = MAX_POINTS;

/// Returns the element at `index`, extending the list if needed.
pub(crate) fn entry_or_grow<T: Clone + Default>(list: &mut Vec<T>, index: usize) -> &mut T {
    if list.len() <= index {
        list.resize(index + 1, T::default());
    }
    &mut list[index]
}

/// Counts by second.
#[derive(Debug, Clone, Default)]
pub struct PerSecondCounter(Vec<u64>);

impl PerSecondCounter {
    /// Counts an event that occurred `elapsed` after the start.
    pub fn record(&mut self, elapsed: Duration) {
        let second = usize::try_from(elapsed.as_secs()).unwrap_or(MAX_SECONDS);
        let second = second.min(MAX_SECONDS - 1);
        *entry_or_grow(&mut self.0, second) += 1;
    }

    /// Adds the counts of another worker.
    pub fn merge(&mut self, other: &Self) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        for (count, added) in self.0.iter_mut().zip(&other.0) {
            *count += added;
        }
    }

    /// Returns the midpoint and rate of each second. The count of a final partial second is scaled
    /// to a full second.
    #[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
    pub fn points(&self, duration: Duration) -> Vec<(f64, f64)> {
        // Include trailing seconds without events.
        let length = usize::try_from(duration.as_secs()).unwrap_or(MAX_SECONDS) + 1;
        let zeros = std::iter::repeat(&0);
        let counts = self.0.iter().chain(zeros).take(length.min(MAX_SECONDS));
        let duration = duration.as_secs_f64();
        let seconds = counts.enumerate().map(|(second, count)| {
            let begin = second as f64;
            let length = (duration - begin).clamp(0.0, 1.0);
            (begin + length / 2.0, *count as f64, length)
        });
        seconds
            // A rate over such a short time would be noise.
            .filter(|(_, _, length)| *length >= 0.2)
            .map(|(at, count, length)| (at, count / length))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_of_workers_are_merged() {
        let (mut first, mut other) = (PerSecondCounter::default(), PerSecondCounter::default());
        first.record(Duration::from_millis(10));
        other.record(Duration::from_millis(999));
        other.record(Duration::from_millis(2_100));
        first.merge(&other);
        let points = first.points(Duration::from_millis(2_500));
        assert_eq!(points, [(0.5, 2.0), (1.5, 0.0), (2.25, 2.0)]);
        let quiet = PerSecondCounter::default().points(Duration::from_secs(2));
        assert_eq!(quiet, [(0.5, 0.0), (1.5, 0.0)]);
        other.record(Duration::MAX);
        assert_eq!(other.points(Duration::from_secs(3)).len(), 3);
    }
}
