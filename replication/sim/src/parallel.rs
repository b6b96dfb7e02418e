//! Runs many seeds with a few threads. The run of a seed depends neither on its thread nor on the time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::sync_channel;
use std::time::Instant;

use crate::clock;
use crate::run::{InvariantViolation, SeedOutcome};

const RESULT_QUEUE_LEN: usize = 64;

/// The limits of a run of seeds.
pub struct BatchLimits<'a> {
    /// Number of threads.
    pub jobs: usize,
    /// No seed starts after this time.
    pub deadline: Option<Instant>,
    /// No seed starts after this is set. Those under way finish.
    pub stop: &'a AtomicBool,
}

/// Returns the machine's parallelism, capped at `max`.
pub fn available_threads(max: usize) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    cores.clamp(1, max)
}

/// Executes `work(0)`, `work(1)` and so on in parallel until `work` returns `None`, and passes each
/// result to `on_result` as it arrives.
pub fn run<W, R: Send>(
    limits: &BatchLimits<'_>,
    work: impl Fn(u64) -> Option<W> + Sync,
    execute: impl Fn(W) -> R + Sync,
    mut on_result: impl FnMut(R),
) {
    let next = AtomicU64::new(0);
    let (sender, receiver) = sync_channel(RESULT_QUEUE_LEN);
    std::thread::scope(|scope| {
        for _ in 0..limits.jobs {
            let (sender, next, work, execute) = (sender.clone(), &next, &work, &execute);
            scope.spawn(move || {
                while !should_stop(limits) {
                    let Some(work) = work(next.fetch_add(1, Relaxed)) else {
                        break;
                    };
                    if sender.send(execute(work)).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        receiver.iter().for_each(&mut on_result);
    });
}

fn should_stop(limits: &BatchLimits<'_>) -> bool {
    let has_passed = |deadline: Instant| clock::monotonic() >= deadline;
    limits.stop.load(Relaxed) || limits.deadline.is_some_and(has_passed)
}

/// Counts a panic as a violation, so that it does not end the other seeds.
pub fn catch_panic(seed: u64, execute: impl Fn(u64) -> SeedOutcome) -> SeedOutcome {
    let result = catch_unwind(AssertUnwindSafe(|| execute(seed)));
    result.unwrap_or_else(|cause| {
        let text = cause.downcast_ref::<String>().cloned();
        let text = text.or_else(|| cause.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        let violation = InvariantViolation {
            invariant: "no_panic",
            at: 0,
            message: text.unwrap_or_else(|| "a panic".into()),
        };
        SeedOutcome {
            seed,
            violation: Some(violation.clone()),
            all_violations: vec![violation],
            ..SeedOutcome::default()
        }
    })
}
