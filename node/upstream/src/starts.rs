//! Limits the sign-ins that begin and never end. Anybody can begin one, and the cluster keeps a ticket for each.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::Duration;

use castor_util::clock::timer_now;
use tokio::time::Instant;

use crate::locked;

/// After this time the counts begin anew.
const WINDOW: Duration = Duration::from_secs(600);
/// Most of one address.
const OF_ONE_MAX: usize = 1_000;
/// From so many in all, an address has only a few, so that some addresses cannot take the place of all others.
const CROWDED: usize = 30_000;
const OF_ONE_WHEN_CROWDED: usize = 10;
/// Most in all.
const ALL_MAX: usize = 100_000;
/// A sign-in counts once more for so many bytes of its ticket.
const BYTES_OF_ONE: usize = 2048;

/// The sign-ins that have begun at this node and are not known to have ended.
#[derive(Debug, Default)]
pub struct Starts(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    since: Option<Instant>,
    all: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// One household has all IPv6 addresses with the same first 64 bits.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

impl Starts {
    /// Counts a sign-in with a ticket of so many bytes, if it may begin. `address` is `None` where many people share it.
    pub fn begin(&self, address: Option<IpAddr>, bytes: usize) -> bool {
        let mut counts = locked(&self.0);
        if counts.since.is_none_or(|since| since.elapsed() >= WINDOW) {
            *counts = Counts::default();
            counts.since = Some(timer_now());
        }
        let weight = 1 + bytes / BYTES_OF_ONE;
        let most = match counts.all {
            ALL_MAX.. => return false,
            CROWDED.. => OF_ONE_WHEN_CROWDED,
            _ => OF_ONE_MAX,
        };
        if let Some(address) = address {
            let own = counts.by_address.entry(network(address)).or_default();
            if *own >= most {
                return false;
            }
            *own += weight;
        }
        counts.all += weight;
        true
    }

    /// Somebody has signed in, which may have begun at another node.
    pub fn end(&self, address: Option<IpAddr>) {
        let mut counts = locked(&self.0);
        counts.all = counts.all.saturating_sub(1);
        let own = address.and_then(|address| counts.by_address.get_mut(&network(address)));
        if let Some(own) = own {
            *own = own.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_starts_without_an_end_leave_room_for_others() {
        let starts = Starts::default();
        let of = |network: u16, host: u16| Some([0x2001, 0xdb8, 0, network, 0, 0, 0, host].into());
        let flood = |network| {
            let begun = (0..2_000).filter(|host| starts.begin(of(network, *host), 100));
            begun.count()
        };
        assert_eq!(flood(0), OF_ONE_MAX);
        starts.end(of(0, 1));
        assert_eq!(flood(0), 1);
        let begun: usize = (1..50).map(flood).sum();
        assert_eq!(begun, CROWDED - OF_ONE_MAX + 20 * OF_ONE_WHEN_CROWDED);
        assert!(starts.begin(of(50, 1), 100), "somebody else");
        let shared = (0..ALL_MAX).filter(|_| starts.begin(None, 100)).count();
        assert_eq!(shared + begun + OF_ONE_MAX + 1, ALL_MAX);
        tokio::time::advance(WINDOW).await;
        assert!(starts.begin(of(0, 1), 100));
    }
}
