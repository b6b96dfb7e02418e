//! The only file of this crate that reads the clocks and the random source of the system.
//!
//! All other code takes a [`Clock`] or [`Rng`] as an argument, so that tests can set the time and repeat the random
//! numbers. Ticket lifetimes use ticket time instead, which replication keeps in step between the nodes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use castor_proto::time::WallMs;

/// Wall clock in milliseconds since the Unix epoch, for display and records.
#[derive(Clone, Debug, Default)]
pub struct Clock(Option<Arc<AtomicU64>>);

impl Clock {
    /// Returns the system clock.
    pub fn system() -> Self {
        Self(None)
    }

    /// Creates a clock that stays at `wall_ms` until it is set.
    pub fn manual(wall_ms: WallMs) -> Self {
        Self(Some(Arc::new(AtomicU64::new(wall_ms.as_millis()))))
    }

    /// Sets a manual clock. Has no effect on the system clock.
    pub fn set(&self, wall_ms: WallMs) {
        if let Some(manual) = &self.0 {
            manual.store(wall_ms.as_millis(), Ordering::SeqCst);
        }
    }

    /// Returns the wall time, or the Unix epoch for an earlier time.
    #[expect(
        clippy::disallowed_methods,
        reason = "this module wraps the system clock"
    )]
    pub fn wall_ms(&self) -> WallMs {
        let ms = match &self.0 {
            Some(manual) => manual.load(Ordering::SeqCst),
            None => SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| {
                    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
                }),
        };
        WallMs::from_millis(ms)
    }

    /// Returns the current time as a timestamp.
    pub fn timestamp(&self) -> jiff::Timestamp {
        timestamp(self.wall_ms())
    }
}

/// Formats a time with exactly three fractional digits, so that columns align.
pub fn format_timestamp(wall_ms: WallMs) -> String {
    format!("{:.3}", timestamp(wall_ms))
}

/// Converts wall time to a timestamp. A value out of range becomes the epoch.
pub fn timestamp(wall_ms: WallMs) -> jiff::Timestamp {
    i64::try_from(wall_ms.as_millis())
        .ok()
        .and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok())
        .unwrap_or_default()
}

/// Converts a timestamp to wall time. A time before the epoch becomes the epoch.
pub fn from_timestamp(timestamp: jiff::Timestamp) -> WallMs {
    WallMs::from_millis(u64::try_from(timestamp.as_millisecond()).unwrap_or(0))
}

/// Reads the monotonic clock.
#[expect(
    clippy::disallowed_methods,
    reason = "this module wraps the system clock"
)]
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Reads the clock of Tokio's timers, which tests can pause.
#[expect(
    clippy::disallowed_methods,
    reason = "this module wraps the system clock"
)]
pub fn timer_now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}

/// Returns the CPU time that this thread has used, in user and kernel mode.
pub fn thread_cpu_time() -> Duration {
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(used).unwrap_or_default()
}

/// Random numbers that are suitable for keys and identifiers.
#[derive(Clone, Default)]
pub struct Rng(Option<Arc<Mutex<blake3::OutputReader>>>);

impl std::fmt::Debug for Rng {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() {
            "Rng(seeded)"
        } else {
            "Rng(system)"
        })
    }
}

impl Rng {
    /// Returns the system's random source.
    pub fn system() -> Self {
        Self(None)
    }

    /// Creates a deterministic source for tests.
    ///
    /// *Security*: anyone who knows the seed can predict every byte.
    pub fn seeded(seed: u64) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("castor test randomness");
        hasher.update(&seed.to_le_bytes());
        Self(Some(Arc::new(Mutex::new(hasher.finalize_xof()))))
    }

    /// Fills `bytes` with random data.
    #[expect(
        clippy::disallowed_methods,
        reason = "this module wraps the system's random source"
    )]
    #[expect(
        clippy::expect_used,
        reason = "secrets cannot be generated without randomness"
    )]
    pub fn fill(&self, bytes: &mut [u8]) {
        match &self.0 {
            Some(seeded) => seeded
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .fill(bytes),
            None => getrandom::fill(bytes).expect("the system's random number generator failed"),
        }
    }

    /// Returns `N` random bytes.
    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.fill(&mut bytes);
        bytes
    }
}
