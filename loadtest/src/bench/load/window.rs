//! Decides which operations of a load belong to its measurement.

use std::time::{Duration, Instant};

use super::LoadPlan;
use crate::run::build::{as_f64, as_u64};
use crate::schedule::RequestSchedule;
use crate::stop::StopSignal;

/// There may be millions of unsent operations, so their waiting times are reported in groups.
const MAX_UNSENT_GROUPS: u64 = 10_000;

/// The part of a schedule that follows the warmup.
#[derive(Debug)]
pub(super) struct MeasuredWindow {
    pub(super) schedule: RequestSchedule,
    measure_from: Instant,
    pub(super) measure_until: Instant,
}

impl MeasuredWindow {
    /// Starts the schedule of `plan`.
    pub(super) fn new(plan: &LoadPlan, stop: StopSignal) -> Self {
        let total = plan.warmup + plan.duration;
        let schedule = RequestSchedule::new(plan.rate).with_duration(total);
        Self {
            measure_from: schedule.start + plan.warmup,
            measure_until: schedule.start + total,
            schedule: schedule.with_stop(stop),
        }
    }

    /// Whether an operation's latency belongs to the measurement. At a fixed rate this depends on
    /// the scheduled start, so that late operations are included.
    pub(super) fn should_record(&self, due: Instant, end: Instant) -> bool {
        match self.schedule.per_second {
            Some(_) => due >= self.measure_from,
            None => self.is_in_window(end),
        }
    }

    /// Whether an operation that ended at `end` was completed within the measurement.
    pub(super) fn is_in_window(&self, end: Instant) -> bool {
        end >= self.measure_from && end < self.measure_until
    }

    /// The length of the measurement when it ended at `now`.
    pub(super) fn measured_time(&self, now: Instant) -> Duration {
        now.min(self.measure_until)
            .saturating_duration_since(self.measure_from)
    }

    /// Returns the operations that were due during the measurement but never sent, as pairs of
    /// waiting time and count.
    pub(super) fn unsent(&self, now: Instant) -> Vec<(Duration, u64)> {
        let end = now.min(self.measure_until);
        let due_before = |time| as_u64(self.schedule.position(time).ceil());
        let first = due_before(self.measure_from).max(self.schedule.slots_taken());
        let count = due_before(end).saturating_sub(first);
        let step = count.div_ceil(MAX_UNSENT_GROUPS).max(1);
        let groups = (0..count.div_ceil(step)).map(|group| {
            let index = first + group * step;
            let due = self.schedule.due(as_f64(index));
            let waited = end.saturating_duration_since(due);
            (waited, step.min(first + count - index))
        });
        groups.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::load::LoadOperation;
    use crate::clock;

    fn plan(rate: Option<f64>, warm: u64, time: u64) -> LoadPlan {
        LoadPlan {
            operation: LoadOperation::Pair,
            connections: 1,
            rate,
            warmup: Duration::from_millis(warm),
            duration: Duration::from_millis(time),
            replay_every: 0,
            progress: None,
        }
    }

    #[tokio::test]
    async fn unsent_operations_are_counted() {
        let window = MeasuredWindow::new(&plan(Some(1000.0), 10, 20), StopSignal::new());
        let early = window.schedule.next_slot().await.unwrap();
        assert!(!window.should_record(early.due, early.due + Duration::from_secs(1)));
        assert!(window.should_record(window.measure_from, window.measure_until));
        clock::sleep_until(window.measure_until).await;
        assert!(window.schedule.next_slot().await.is_none());
        let unsent = window.unsent(clock::monotonic());
        assert_eq!(unsent.len(), 20, "warmup operations are not counted");
        assert_eq!(unsent.first(), Some(&(Duration::from_millis(20), 1)));
        assert_eq!(
            window.measured_time(clock::monotonic()),
            Duration::from_millis(20)
        );
    }

    #[tokio::test]
    async fn many_unsent_operations_are_grouped() {
        let window = MeasuredWindow::new(&plan(Some(1e6), 0, 2_000), StopSignal::new());
        let unsent = window.unsent(window.measure_until);
        assert!(unsent.len() <= 10_000);
        assert_eq!(
            unsent.iter().map(|(_, count)| count).sum::<u64>(),
            2_000_000
        );
        assert!(window.unsent(window.schedule.start).is_empty());
    }
}
