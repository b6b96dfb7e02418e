//! Limits device authorization requests per address. They need no secret, and each takes memory on
//! every node for some minutes.
//!
//! The limit is per node, and is not a failure counter, so operators cannot list or reset it. A
//! reverse proxy cannot fully replace it: such requests also arrive at the token endpoint, where
//! only the body identifies them.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use castor_proto::time::TicketTime;

use super::clients::is_limited_by_address;
use super::{Throttle, ThrottleScope, Throttled, network_prefix};

/// Enough for a classroom of devices.
const BURST: u64 = 100;
/// After the burst, one request is allowed per interval.
const INTERVAL_MS: u64 = 1_000;
/// Addresses are hashed into a fixed table, so that a flood takes no extra memory.
const SLOTS: u64 = 4_096;

/// A GCRA (leaky bucket) rate limiter. Each slot holds the theoretical arrival time for an address.
pub(super) struct DeviceRateLimiter {
    slots: Box<[AtomicU64]>,
    /// Randomly keyed, so that an attacker cannot choose a colliding address.
    hasher: RandomState,
}

impl Throttle {
    /// Counts a device authorization request from a public client.
    ///
    /// # Errors
    ///
    /// Fails if this address sent too many.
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

    fn try_acquire(&self, address: IpAddr, now: TicketTime) -> bool {
        let slot = self.hasher.hash_one(network_prefix(address)) % SLOTS;
        let slot = self.slots.get(usize::try_from(slot).unwrap_or_default());
        let now = now.as_millis();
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
        assert_eq!(
            times.map(TicketTime::from_millis).map(allowed),
            [100, 0, 3, 100]
        );
    }
}
