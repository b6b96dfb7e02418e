//! Waits for conditions, with a deadline. Only this file reads the clock or sleeps.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the monotonic time.
#[expect(
    clippy::disallowed_methods,
    reason = "the only place where these tests read the clock"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the milliseconds since the Unix epoch, on the same clock as the local nodes.
#[expect(
    clippy::disallowed_methods,
    reason = "the only place where these tests read the clock"
)]
pub(crate) fn wall_ms() -> f64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("a clock after 1970").as_secs_f64() * 1000.0
}

/// Waits until `condition` returns a value. Panics with `description` after `timeout`.
pub(crate) fn until<T>(
    description: &str,
    timeout: Duration,
    condition: impl FnMut() -> Option<T>,
) -> T {
    let result = poll(timeout, condition);
    result.unwrap_or_else(|| panic!("timed out after {timeout:?} waiting for: {description}"))
}

/// Waits until `condition` returns a value, or `timeout` has passed.
pub(crate) fn poll<T>(timeout: Duration, mut condition: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = now() + timeout;
    loop {
        if let Some(value) = condition() {
            return Some(value);
        }
        if now() >= deadline {
            return None;
        }
        #[expect(clippy::disallowed_methods, reason = "polling interval")]
        std::thread::sleep(POLL_INTERVAL);
    }
}
