//! Limits how many devices begin from one address. They need no secret, and each takes memory on every node for some minutes.
//!
//! Each node counts for itself, and nothing is a failure, so operators find nothing to list or to clear. A proxy cannot do all of
//! this: devices also begin at the token endpoint, where only the body tells them from other requests.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use castor_proto::ids::WallMs;

use super::clients::is_limited_by_address;
use super::{Throttle, ThrottleScope, Throttled, network_prefix};

/// How many devices can begin at once, such as those of a class.
const BURST: u64 = 100;
/// After them, one more can begin in this time.
const INTERVAL_MS: u64 = 1_000;
/// Addresses share so many places, so that no flood takes more memory.
const SLOTS: u64 = 4_096;

/// For each address the time at which its devices so far would have begun, had they kept the pace.
pub(super) struct DeviceRateLimiter {
    slots: Box<[AtomicU64]>,
    /// Nobody can choose an address that shares the place of another one.
    hasher: RandomState,
}

impl Throttle {
    /// Counts a device that begins without a secret.
    ///
    /// # Errors
    /// Too many have begun from this address.
    pub fn check_device_request(&self, address: Option<IpAddr>) -> Result<(), Throttled> {
        let config = self.0.config.load();
        let limited =
            address.filter(|address| is_limited_by_address(&config.authn.throttle, *address));
        if limited.is_none_or(|address| self.0.devices.try_acquire(address, self.0.replica.now())) {
            return Ok(());
        }
        Err(self.count_throttled(Throttled {
            scope: ThrottleScope::Device,
            seconds: INTERVAL_MS.div_ceil(1_000),
        }))
    }
}

impl DeviceRateLimiter {
    pub(super) fn new() -> Self {
        Self {
            slots: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            hasher: RandomState::new(),
        }
    }

    fn try_acquire(&self, address: IpAddr, now: WallMs) -> bool {
        let slot = self.hasher.hash_one(network_prefix(address)) % SLOTS;
        let slot = self.slots.get(usize::try_from(slot).unwrap_or_default());
        let advance = |arrival: u64| {
            let arrival = arrival.max(now) + INTERVAL_MS;
            (arrival <= now + BURST * INTERVAL_MS).then_some(arrival)
        };
        slot.is_none_or(|slot| slot.fetch_update(Relaxed, Relaxed, advance).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_burst_of_100_then_one_per_second() {
        let limiter = DeviceRateLimiter::new();
        let allowed = |now| {
            let addresses = (0..500).map(|host| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, host]));
            addresses
                .filter(|address| limiter.try_acquire(*address, now))
                .count()
        };
        let times = [5_000, 5_999, 8_000, 900_000];
        assert_eq!(times.map(allowed), [100, 0, 3, 100]);
    }
}
