//! Schedules the requests of a load.
//!
//! In an open loop, request `n` is due at `start + n / rate` regardless of earlier responses. Its
//! latency is measured from that time, which avoids coordinated omission. In a closed loop, a
//! request is due as soon as a worker is free.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::clock;
use crate::run::build::as_f64;
use crate::stop::StopSignal;

/// A schedule that all workers of a load share.
#[derive(Debug)]
pub struct RequestSchedule {
    start: Instant,
    per_second: Option<f64>,
    limit: u64,
    next: AtomicU64,
    stopped: StopSignal,
    /// The stop signal of the whole run.
    run_stop: StopSignal,
}

/// One request that is now due.
#[derive(Debug, Clone, Copy)]
pub struct ScheduleSlot {
    /// Number of the request, from 0.
    pub index: u64,
    /// The scheduled start, from which latency is measured.
    pub due: Instant,
}

impl RequestSchedule {
    /// Schedules `limit` requests at a fixed rate, or in a closed loop if `per_second` is `None`.
    pub fn new(limit: u64, per_second: Option<f64>) -> Self {
        Self {
            start: clock::monotonic(),
            per_second,
            limit,
            next: AtomicU64::new(0),
            stopped: StopSignal::new(),
            run_stop: StopSignal::new(),
        }
    }

    /// Makes the schedule also end when `run_stop` is set.
    pub fn with_stop(mut self, run_stop: &StopSignal) -> Self {
        self.run_stop = run_stop.clone();
        self
    }

    /// Waits for the next request that is due; `None` when there are no more.
    pub async fn next_slot(&self) -> Option<ScheduleSlot> {
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        if index >= self.limit || self.is_stopped() {
            return None;
        }
        let Some(per_second) = self.per_second else {
            return Some(ScheduleSlot {
                index,
                due: clock::monotonic(),
            });
        };
        let due = self.start + slot_offset(index, per_second);
        tokio::select! {
            () = clock::sleep_until(due) => Some(ScheduleSlot { index, due }),
            () = self.stopped.wait() => None,
            () = self.run_stop.wait() => None,
        }
    }

    /// Ends the schedule: no further request becomes due.
    pub fn stop(&self) {
        self.stopped.set();
    }

    fn is_stopped(&self) -> bool {
        self.stopped.is_set() || self.run_stop.is_set()
    }
}

/// The time from the first request until number `index` is due.
pub(crate) fn slot_offset(index: u64, per_second: f64) -> Duration {
    Duration::try_from_secs_f64(as_f64(index) / per_second).unwrap_or(Duration::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn slots_follow_the_schedule() {
        let schedule = RequestSchedule::new(2, Some(1000.0));
        let first = schedule.next_slot().await.unwrap();
        let second = schedule.next_slot().await.unwrap();
        assert_eq!(second.due - first.due, Duration::from_millis(1));
        assert!(schedule.next_slot().await.is_none());
    }

    #[tokio::test]
    async fn stop_wakes_waiting_workers() {
        let schedule = RequestSchedule::new(u64::MAX, Some(0.001));
        assert!(schedule.next_slot().await.is_some());
        let (slot, ()) = tokio::join!(schedule.next_slot(), async { schedule.stop() });
        assert!(slot.is_none());
    }

    #[tokio::test]
    async fn stop_ends_the_schedule() {
        let schedule = RequestSchedule::new(u64::MAX, None);
        assert!(schedule.next_slot().await.is_some());
        schedule.stop();
        assert!(schedule.next_slot().await.is_none());
    }
}
