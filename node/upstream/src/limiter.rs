//! Limits unfinished logins at external IdPs. Any client can start one, and the cluster stores a
//! ticket for each.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Mutex;
use std::time::Duration;

use castor_util::clock::timer_now;
use tokio::time::Instant;

use crate::lock;

/// The counts are reset after this time.
const WINDOW: Duration = Duration::from_secs(600);
const MAX_PER_ADDRESS: usize = 1_000;
/// Above this total, the limit per address is reduced, so that a few addresses cannot crowd out the
/// rest.
const PRESSURE_THRESHOLD: usize = 30_000;
const MAX_PER_ADDRESS_UNDER_PRESSURE: usize = 10;
const MAX_TOTAL: usize = 100_000;
/// A login is counted once more for each multiple of this size in its ticket.
const BYTES_PER_UNIT: usize = 2048;

/// Counts the logins that started on this node and are not known to have finished.
#[derive(Debug, Default)]
pub struct UpstreamLoginLimiter(Mutex<WindowCounts>);

#[derive(Debug, Default)]
struct WindowCounts {
    window_start: Option<Instant>,
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// Groups IPv6 addresses by their /64 prefix, which one household controls.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

impl UpstreamLoginLimiter {
    /// Counts a login with a ticket of this size, or returns false at the limit. `address` is
    /// `None` if many users share it.
    pub fn try_acquire(&self, address: Option<IpAddr>, bytes: usize) -> bool {
        let mut counts = lock(&self.0);
        if counts
            .window_start
            .is_none_or(|start| start.elapsed() >= WINDOW)
        {
            *counts = WindowCounts::default();
            counts.window_start = Some(timer_now());
        }
        let weight = 1 + bytes / BYTES_PER_UNIT;
        let limit = match counts.total {
            MAX_TOTAL.. => return false,
            PRESSURE_THRESHOLD.. => MAX_PER_ADDRESS_UNDER_PRESSURE,
            _ => MAX_PER_ADDRESS,
        };
        if let Some(address) = address {
            let count = counts.by_address.entry(network(address)).or_default();
            if *count >= limit {
                return false;
            }
            *count += weight;
        }
        counts.total += weight;
        true
    }

    /// Records a finished login, which may have started on another node.
    pub fn release(&self, address: Option<IpAddr>) {
        let mut counts = lock(&self.0);
        counts.total = counts.total.saturating_sub(1);
        let count = address.and_then(|address| counts.by_address.get_mut(&network(address)));
        if let Some(count) = count {
            *count = count.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn flood_leaves_room_for_other_addresses() {
        let limiter = UpstreamLoginLimiter::default();
        let address =
            |network: u16, host: u16| Some([0x2001, 0xdb8, 0, network, 0, 0, 0, host].into());
        let flood = |network| {
            let started =
                (0..2_000).filter(|host| limiter.try_acquire(address(network, *host), 100));
            started.count()
        };
        assert_eq!(flood(0), MAX_PER_ADDRESS);
        limiter.release(address(0, 1));
        assert_eq!(flood(0), 1);
        let started: usize = (1..50).map(flood).sum();
        assert_eq!(
            started,
            PRESSURE_THRESHOLD - MAX_PER_ADDRESS + 20 * MAX_PER_ADDRESS_UNDER_PRESSURE
        );
        assert!(
            limiter.try_acquire(address(50, 1), 100),
            "an unrelated network can still start a login"
        );
        let shared = (0..MAX_TOTAL)
            .filter(|_| limiter.try_acquire(None, 100))
            .count();
        assert_eq!(shared + started + MAX_PER_ADDRESS + 1, MAX_TOTAL);
        tokio::time::advance(WINDOW).await;
        assert!(limiter.try_acquire(address(0, 1), 100));
    }
}
