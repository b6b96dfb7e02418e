//! The only file that reads the clock and the random source of the operating system.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use castor_proto::seal::aead::Nonce;
use castor_proto::time::WallMs;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

use crate::engine::{Micros, Now};

/// The monotonic and wall clocks of this machine, or of a simulation. Clones share the monotonic
/// origin. Monotonic time includes system suspend, so tickets keep expiring while the machine
/// sleeps.
#[derive(Debug, Clone)]
pub struct Clock(ClockSource);

#[derive(Debug, Clone)]
enum ClockSource {
    /// The machine's clocks, with the time since boot at the origin.
    System(Duration),
    /// The runtime's monotonic clock from this origin, and the machine's wall clock.
    Runtime(Instant),
    /// The runtime's clock, which a test can pause.
    Simulated {
        origin: Instant,
        wall: WallMs,
        readings: Arc<AtomicU64>,
    },
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock {
    /// Creates a system clock. Monotonic time starts at one hour, so that subtracting a duration
    /// does not underflow.
    #[must_use]
    pub fn new() -> Self {
        Self(ClockSource::System(since_boot()))
    }

    /// Creates a clock whose monotonic time is the runtime's, and whose wall time is the machine's.
    /// This is for a simulation that replaces the machine's wall clock.
    #[must_use]
    pub fn from_runtime() -> Self {
        Self(ClockSource::Runtime(instant()))
    }

    /// Creates a clock whose wall time starts at `wall` and advances with the runtime's time.
    #[must_use]
    pub fn simulated(wall: WallMs) -> Self {
        Self(ClockSource::Simulated {
            origin: instant(),
            wall,
            readings: Arc::default(),
        })
    }

    /// Reads both clocks.
    #[must_use]
    pub fn now(&self) -> Now {
        let wall = match &self.0 {
            ClockSource::System(_) | ClockSource::Runtime(_) => wall_ms(),
            ClockSource::Simulated { wall, .. } => {
                wall.saturating_add(milliseconds(self.elapsed()))
            }
        };
        Now {
            mono: self.mono(),
            wall,
        }
    }

    /// Monotonic time.
    #[must_use]
    pub fn mono(&self) -> Micros {
        let mono = self.elapsed() + Duration::from_secs(3_600);
        u64::try_from(mono.as_micros()).unwrap_or(u64::MAX)
    }

    /// Returns how often a simulated clock and its clones have been read. Always 0 for the system
    /// clock.
    #[must_use]
    pub fn readings(&self) -> u64 {
        match &self.0 {
            ClockSource::System(_) | ClockSource::Runtime(_) => 0,
            ClockSource::Simulated { readings, .. } => readings.load(Relaxed),
        }
    }

    fn elapsed(&self) -> Duration {
        match &self.0 {
            ClockSource::System(origin) => since_boot().saturating_sub(*origin),
            ClockSource::Runtime(origin) => origin.elapsed(),
            ClockSource::Simulated {
                origin, readings, ..
            } => {
                readings.fetch_add(1, Relaxed);
                origin.elapsed()
            }
        }
    }
}

/// Unlike the runtime's clock, this one keeps running while the machine is suspended.
fn since_boot() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Fills a buffer with random bytes from the operating system.
///
/// # Errors
/// Fails if the system's random source is unavailable. Nothing that needs secrets can continue
/// then.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that draws randomness"
)]
pub fn fill_random(bytes: &mut [u8]) -> Result<(), std::io::Error> {
    getrandom::fill(bytes).map_err(std::io::Error::other)
}

/// The wall clock, milliseconds since the Unix epoch; it may jump.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that reads the clock"
)]
#[must_use]
pub fn wall_ms() -> WallMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    WallMs::from_millis(milliseconds(since.unwrap_or(Duration::ZERO)))
}

/// The runtime's monotonic clock, for time limits.
#[expect(
    clippy::disallowed_methods,
    reason = "the one place that reads the clock"
)]
pub(super) fn instant() -> Instant {
    Instant::now()
}

/// Generates a random 24-byte nonce for one envelope.
///
/// # Errors
/// Fails if the system's random source is unavailable.
pub(super) fn nonce() -> Result<Nonce, std::io::Error> {
    let mut nonce = Nonce::default();
    fill_random(&mut nonce)?;
    Ok(nonce)
}
