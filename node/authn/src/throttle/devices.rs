//! Limits how many devices begin from one address. They need no secret, and each takes memory on every node for some minutes.
//!
//! Each node counts for itself, and nothing is a failure, so operators find nothing to list or to clear. A proxy cannot do all of
//! this: devices also begin at the token endpoint, where only the body tells them from other requests.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use castor_proto::ids::WallMs;

use super::clients::counts_alone;
use super::{By, Throttle, Throttled, network};

/// How many devices can begin at once, such as those of a class.
const AT_ONCE: u64 = 100;
/// After them, one more can begin in this time.
const PACE_MS: u64 = 1_000;
/// Addresses share so many places, so that no flood takes more memory.
const PLACES: u64 = 4_096;

/// For each address the time at which its devices so far would have begun, had they kept the pace.
pub(super) struct Begun {
    places: Box<[AtomicU64]>,
    /// Nobody can choose an address that shares the place of another one.
    hasher: RandomState,
}

impl Throttle {
    /// Counts a device that begins without a secret.
    ///
    /// # Errors
    /// Too many have begun from this address.
    pub fn admit_device(&self, address: Option<IpAddr>) -> Result<(), Throttled> {
        let config = self.0.config.load();
        let counted = address.filter(|address| counts_alone(&config.authn.throttle, *address));
        if counted.is_none_or(|address| self.0.begun.admits(address, self.0.handle.now())) {
            return Ok(());
        }
        Err(self.refused(Throttled {
            by: By::Device,
            seconds: PACE_MS.div_ceil(1_000),
        }))
    }
}

impl Begun {
    pub(super) fn new() -> Self {
        Self {
            places: (0..PLACES).map(|_| AtomicU64::new(0)).collect(),
            hasher: RandomState::new(),
        }
    }

    fn admits(&self, address: IpAddr, now: WallMs) -> bool {
        let place = self.hasher.hash_one(network(address)) % PLACES;
        let place = self.places.get(usize::try_from(place).unwrap_or_default());
        let one_more = |until: u64| {
            let until = until.max(now) + PACE_MS;
            (until <= now + AT_ONCE * PACE_MS).then_some(until)
        };
        place.is_none_or(|place| place.fetch_update(Relaxed, Relaxed, one_more).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hundred_devices_of_a_network_begin_at_once_and_then_one_a_second() {
        let begun = Begun::new();
        let admitted = |now| {
            let addresses = (0..500).map(|host| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, host]));
            addresses.filter(|one| begun.admits(*one, now)).count()
        };
        let times = [5_000, 5_999, 8_000, 900_000];
        assert_eq!(times.map(admitted), [100, 0, 3, 100]);
    }
}
