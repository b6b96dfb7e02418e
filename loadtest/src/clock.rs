//! Access to the system clocks. No other module of this crate reads them.
//!
//! Intervals use the monotonic clock, and timestamps in reports use the wall clock.

#![expect(
    clippy::disallowed_methods,
    reason = "the one file that may read the clocks"
)]

use std::time::{Duration, Instant};

/// The pause between two checks of a condition.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The monotonic clock, for intervals.
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Returns the time since `start`, or zero if it is in the future.
pub fn since(start: Instant) -> Duration {
    monotonic().saturating_duration_since(start)
}

/// Sleeps until `deadline`.
pub async fn sleep_until(deadline: Instant) {
    tokio::time::sleep_until(deadline.into()).await;
}

/// Sleeps for `time`. Use this to pace a poll or a load, never instead of waiting for a condition.
pub async fn sleep(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Like [`sleep`], for cleanup outside the async runtime.
pub fn sleep_blocking(time: Duration) {
    std::thread::park_timeout(time);
}

/// Repeats `attempt` until it succeeds. After `deadline`, returns its last error.
pub(crate) async fn retry_until<T, F: Future<Output = anyhow::Result<T>>>(
    deadline: Instant,
    attempt: impl Fn() -> F,
) -> anyhow::Result<T> {
    loop {
        match attempt().await {
            Err(_) if monotonic() <= deadline => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Wall time as RFC 3339 in UTC, whole seconds, for reports.
pub fn now_rfc3339() -> String {
    jiff::Timestamp::now()
        .strftime("%Y-%m-%dT%H:%M:%SZ")
        .to_string()
}

/// Seconds of the wall clock since 1970.
pub fn epoch_seconds() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or_default()
}

/// A seed for runs that were not given one: nanoseconds of the wall clock.
pub fn fresh_seed() -> u64 {
    let nanos = jiff::Timestamp::now().as_nanosecond();
    u64::try_from(nanos & i128::from(u64::MAX)).unwrap_or(1)
}
