//! Schedules the operations of a load.
//!
//! At a fixed rate, operation `n` is due at `start + n / rate`. It never starts early. The timer
//! may delay it by up to a millisecond, which is included in its latency.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::LoadPlan;
use crate::clock;
use crate::run::build::as_u64;
use crate::schedule::{ScheduleSlot, slot_offset};

/// There may be millions of unsent operations, so their waiting times are reported in groups.
const MAX_UNSENT_GROUPS: u64 = 10_000;

/// A schedule that all workers of a load share.
#[derive(Debug)]
pub struct Pacer {
    start: Instant,
    measure_from: Instant,
    measure_until: Instant,
    /// When workers stop waiting for responses.
    pub deadline: Instant,
    per_second: Option<f64>,
    next: AtomicU64,
}

impl Pacer {
    /// Creates a schedule that starts now.
    pub fn new(plan: &LoadPlan, timeout: Duration) -> Self {
        let start = clock::monotonic();
        let measure_from = start + plan.warmup;
        let measure_until = measure_from + plan.duration;
        Self {
            start,
            measure_from,
            measure_until,
            deadline: measure_until + timeout,
            per_second: plan.rate,
            next: AtomicU64::new(0),
        }
    }

    /// Waits until the next operation is due. Returns `None` after the end of the load.
    pub async fn next_slot(&self) -> Option<ScheduleSlot> {
        let now = clock::monotonic();
        if now >= self.measure_until {
            return None;
        }
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        let Some(per_second) = self.per_second else {
            return Some(ScheduleSlot { index, due: now });
        };
        let due = self.start + slot_offset(index, per_second);
        if due >= self.measure_until {
            return None;
        }
        if due > now {
            clock::sleep_until(due).await;
        }
        Some(ScheduleSlot { index, due })
    }

    /// Whether an operation's latency belongs to the measurement. At a fixed rate this depends on
    /// the scheduled start, so that late operations are included.
    pub fn should_record(&self, due: Instant, end: Instant) -> bool {
        match self.per_second {
            Some(_) => due >= self.measure_from,
            None => self.is_in_window(end),
        }
    }

    /// Whether an operation that ended at `end` was completed within the measurement.
    pub fn is_in_window(&self, end: Instant) -> bool {
        end >= self.measure_from && end < self.measure_until
    }

    /// The length of the measurement when it ended at `now`.
    pub fn measured_time(&self, now: Instant) -> Duration {
        now.min(self.measure_until)
            .saturating_duration_since(self.measure_from)
    }

    /// Returns the operations that were due during the measurement but never sent, as pairs of
    /// waiting time and count.
    pub fn unsent(&self, now: Instant) -> Vec<(Duration, u64)> {
        let end = now.min(self.measure_until);
        let due_before = |moment: Instant| {
            let per_second = self.per_second.unwrap_or(0.0);
            let elapsed = moment.saturating_duration_since(self.start);
            as_u64((elapsed.as_secs_f64() * per_second).ceil())
        };
        let first = due_before(self.measure_from).max(self.next.load(Ordering::Relaxed));
        let count = due_before(end).saturating_sub(first);
        let Some(per_second) = self.per_second.filter(|_| count > 0) else {
            return Vec::new();
        };
        let step = count.div_ceil(MAX_UNSENT_GROUPS);
        let groups = (0..count.div_ceil(step)).map(|group| {
            let index = first + group * step;
            let due = self.start + slot_offset(index, per_second);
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
    async fn slots_follow_the_schedule() {
        let pacer = Pacer::new(&plan(Some(1000.0), 0, 60_000), Duration::ZERO);
        let first = pacer.next_slot().await.unwrap();
        let second = pacer.next_slot().await.unwrap();
        assert_eq!(second.due - first.due, Duration::from_millis(1));
        assert!(pacer.should_record(first.due, first.due));
    }

    #[tokio::test]
    async fn unsent_operations_are_counted() {
        let pacer = Pacer::new(&plan(Some(1000.0), 10, 20), Duration::ZERO);
        let early = pacer.next_slot().await.unwrap();
        assert!(!pacer.should_record(early.due, early.due + Duration::from_secs(1)));
        clock::sleep_until(pacer.measure_until).await;
        assert!(pacer.next_slot().await.is_none());
        let unsent = pacer.unsent(clock::monotonic());
        assert_eq!(unsent.len(), 20, "those of the time before do not count");
        assert_eq!(unsent.first(), Some(&(Duration::from_millis(20), 1)));
        assert_eq!(
            pacer.measured_time(clock::monotonic()),
            Duration::from_millis(20)
        );
    }

    #[tokio::test]
    async fn many_unsent_operations_are_grouped() {
        let pacer = Pacer::new(&plan(Some(1e6), 0, 2_000), Duration::ZERO);
        let unsent = pacer.unsent(pacer.measure_until);
        assert!(unsent.len() <= 10_000);
        assert_eq!(
            unsent.iter().map(|(_, count)| count).sum::<u64>(),
            2_000_000
        );
        assert!(pacer.unsent(pacer.start).is_empty());
    }
}
