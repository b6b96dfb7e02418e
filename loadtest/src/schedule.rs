//! Schedules the requests of a load.
//!
//! In an open loop, request `n` is due at `start + n / rate` regardless of earlier responses. Its
//! latency is measured from that time, which avoids coordinated omission. In a closed loop, a
//! request is due as soon as a worker is free.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use tokio::task::JoinSet;

use crate::clock;
use crate::run::build::as_f64;
use crate::stop::StopSignal;

/// A schedule that all workers of a load share.
#[derive(Debug)]
pub(crate) struct RequestSchedule {
    pub(crate) start: Instant,
    /// `None` in a closed loop.
    pub(crate) per_second: Option<f64>,
    limit: u64,
    end: Option<Instant>,
    next: AtomicU64,
    stop: StopSignal,
}

/// One request that is now due.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScheduleSlot {
    /// Number of the request, from 0.
    pub(crate) index: u64,
    /// The scheduled start, from which latency is measured.
    pub(crate) due: Instant,
}

/// Sends the requests of one slot at a time.
pub(crate) trait SlotWorker: Send + 'static {
    fn run(&mut self, slot: ScheduleSlot) -> impl Future<Output = ()> + Send;
}

/// Workers that follow one schedule. They are aborted on drop.
pub(crate) struct WorkerPool<W> {
    schedule: Arc<RequestSchedule>,
    tasks: JoinSet<W>,
}

impl RequestSchedule {
    /// Starts an endless schedule at a fixed rate, or in a closed loop if `per_second` is `None`.
    pub(crate) fn new(per_second: Option<f64>) -> Self {
        Self {
            start: clock::monotonic(),
            per_second,
            limit: u64::MAX,
            end: None,
            next: AtomicU64::new(0),
            stop: StopSignal::new(),
        }
    }

    /// Ends the schedule after `limit` requests.
    pub(crate) fn with_limit(self, limit: u64) -> Self {
        Self { limit, ..self }
    }

    /// Ends the schedule after `duration`, even if requests are overdue.
    pub(crate) fn with_duration(mut self, duration: Duration) -> Self {
        self.end = Some(self.start + duration);
        self
    }

    /// Ends the schedule when `stop` is set. [`Self::stop`] then sets that signal.
    pub(crate) fn with_stop(self, stop: StopSignal) -> Self {
        Self { stop, ..self }
    }

    /// Waits until the next request is due. Returns `None` after the end.
    pub(crate) async fn next_slot(&self) -> Option<ScheduleSlot> {
        let is_past_end = |time| self.end.is_some_and(|end| time >= end);
        let now = clock::monotonic();
        if is_past_end(now) || self.stop.is_set() {
            return None;
        }
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        let due = self.per_second.map_or(now, |_| self.due(as_f64(index)));
        if index >= self.limit || is_past_end(due) {
            return None;
        }
        (due <= now || self.wait_until(due).await).then_some(ScheduleSlot { index, due })
    }

    /// The number of slots that workers have taken.
    pub(crate) fn slots_taken(&self) -> u64 {
        self.next.load(Ordering::Relaxed)
    }

    /// The time at which an open loop reaches `position`, which is counted in slots.
    pub(crate) fn due(&self, position: f64) -> Instant {
        let seconds = self.per_second.map_or(0.0, |rate| position / rate);
        self.start + Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX / 4)
    }

    /// The inverse of [`Self::due`]. Zero in a closed loop.
    pub(crate) fn position(&self, time: Instant) -> f64 {
        time.saturating_duration_since(self.start).as_secs_f64() * self.per_second.unwrap_or(0.0)
    }

    /// Returns false if the schedule is stopped first. The timer may be a millisecond late.
    pub(crate) async fn wait_until(&self, due: Instant) -> bool {
        tokio::select! {
            biased;
            () = self.stop.wait() => false,
            () = clock::sleep_until(due) => true,
        }
    }

    /// Ends the schedule and wakes all waiting workers.
    pub(crate) fn stop(&self) {
        self.stop.set();
    }
}

impl<W: SlotWorker> WorkerPool<W> {
    pub(crate) fn start(schedule: RequestSchedule, workers: impl IntoIterator<Item = W>) -> Self {
        let schedule = Arc::new(schedule);
        let mut tasks = JoinSet::new();
        for mut worker in workers {
            let schedule = Arc::clone(&schedule);
            tasks.spawn(async move {
                while let Some(slot) = schedule.next_slot().await {
                    worker.run(slot).await;
                }
                worker
            });
        }
        Self { schedule, tasks }
    }

    pub(crate) fn stop_sending(&self) {
        self.schedule.stop();
    }

    /// Ends the schedule and waits for the requests in flight.
    pub(crate) async fn stop(&mut self) {
        self.stop_sending();
        while self.tasks.join_next().await.is_some() {}
    }

    /// Returns the workers at the end of the schedule. Fails if one of them panicked.
    pub(crate) async fn join(mut self) -> anyhow::Result<Vec<W>> {
        let mut workers = Vec::new();
        while let Some(worker) = self.tasks.join_next().await {
            workers.push(worker.context("a worker ended")?);
        }
        Ok(workers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn slots_follow_the_schedule() {
        let schedule = RequestSchedule::new(Some(1000.0)).with_limit(2);
        let first = schedule.next_slot().await.unwrap();
        let second = schedule.next_slot().await.unwrap();
        assert_eq!(second.due - first.due, Duration::from_millis(1));
        assert!(schedule.next_slot().await.is_none());
    }

    #[tokio::test]
    async fn stop_wakes_waiting_workers() {
        let schedule = RequestSchedule::new(Some(0.001));
        assert!(schedule.next_slot().await.is_some());
        let (slot, ()) = tokio::join!(schedule.next_slot(), async { schedule.stop() });
        assert!(slot.is_none());
    }

    #[tokio::test]
    async fn stop_ends_the_schedule() {
        let schedule = RequestSchedule::new(None);
        assert!(schedule.next_slot().await.is_some());
        schedule.stop();
        assert!(schedule.next_slot().await.is_none());
    }
}
