//! Hides the machine's clocks from a run.
//!
//! turmoil simulates only tokio's clock. Libraries also read the system's: moka, for example, does
//! its maintenance every 300 ms of real time, so the speed of the machine would decide where in a
//! run that happens. This program replaces the C library's `clock_gettime`: on the thread of a run,
//! time advances only with the simulation, and each simulated machine has its own wall clock.

use std::cell::Cell;
use std::ffi::c_int;
use std::time::Duration;

use libc::{CLOCK_MONOTONIC, CLOCK_REALTIME, clockid_t, timespec};

/// The wall clock at the start of every run: a time at which the certificates are valid.
const START_WALL: Duration = Duration::from_secs(1_800_000_000);

thread_local! {
    /// The monotonic clock at the start of the run. It is the real one, because tempfile derives
    /// folder names from it.
    static START: Cell<Option<Duration>> = const { Cell::new(None) };
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static WALL_ERROR_SECONDS: Cell<i64> = const { Cell::new(0) };
}

/// Stops the clocks of this thread. From now on only [`set_elapsed`] moves them.
pub fn freeze() {
    let mut now = timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `now` is valid for writing.
    unsafe { clock_gettime(CLOCK_MONOTONIC, &raw mut now) };
    START.set(Some(Duration::new(now.tv_sec as u64, now.tv_nsec as u32)));
}

/// Returns whether this thread runs a simulation.
pub fn is_frozen() -> bool {
    START.get().is_some()
}

/// Sets the time since [`freeze`].
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

/// Returns the simulated time since the start of the run.
pub fn elapsed() -> Duration {
    ELAPSED.get()
}

/// Returns the correct time since the Unix epoch.
pub fn true_wall_time() -> Duration {
    START_WALL + elapsed()
}

/// Sets how far the wall clock is ahead of the correct time.
pub fn set_wall_error(seconds: i64) {
    WALL_ERROR_SECONDS.set(seconds);
}

/// Replaces the C library's function of this name.
///
/// # Safety
/// As for the original: `time` is valid for writing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    let (now, error_seconds) = match (clock, START.get()) {
        (CLOCK_MONOTONIC, Some(start)) => (start + elapsed(), 0),
        (CLOCK_REALTIME, Some(_)) => (true_wall_time(), WALL_ERROR_SECONDS.get()),
        // SAFETY: the same arguments as the original's.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int,
    };

    let now = timespec {
        tv_sec: now.as_secs() as libc::time_t + error_seconds,
        tv_nsec: now.subsec_nanos().into(),
    };
    // SAFETY: the caller guarantees that `time` is valid.
    unsafe { time.write(now) };
    0
}
