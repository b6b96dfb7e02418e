//! Limits the number of concurrent handshakes.
//!
//! Some slots are reserved for the addresses of peers, and each unknown source gets only a few, so
//! a stalling client cannot lock others out. A source is an IPv4 address or an IPv6 /64, the
//! smallest network that a provider assigns. The caller limits the duration of a handshake.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The maximum number of connections in the handshake or the hello.
const MAX_HALF_OPEN: usize = 64;
const RESERVED_FOR_PEERS: usize = 16;
/// The maximum number of slots per unknown source.
const MAX_PER_SOURCE: usize = 4;
/// From this many handshakes on, a client must first validate its address with a QUIC retry.
const RETRY_THRESHOLD: usize = 16;
/// The same threshold per source, so that a spoofed address cannot use up its owner's slots.
const RETRY_THRESHOLD_PER_SOURCE: usize = 2;

#[derive(Clone, Default)]
pub(super) struct HandshakeLimiter(Arc<Mutex<SlotCounts>>);

#[derive(Default)]
struct SlotCounts {
    total: usize,
    unknown: usize,
    sources: HashMap<IpAddr, usize>,
}

/// The slot of one handshake, released on drop.
pub(super) struct HandshakeSlot {
    limiter: HandshakeLimiter,
    /// The source of an unknown client, or `None` for a peer.
    source: Option<IpAddr>,
    /// Whether the client must validate its address before the handshake starts.
    pub(super) needs_validation: bool,
}

impl HandshakeLimiter {
    /// Takes a slot, or returns `None` if none is available to this client.
    pub(super) fn admit(&self, from: SocketAddr, is_peer: bool) -> Option<HandshakeSlot> {
        let source = (!is_peer).then(|| source(from.ip()));
        let mut slots = self.lock();
        let mut from_source = 0;
        if let Some(source) = source {
            from_source = slots.sources.get(&source).copied().unwrap_or(0);
            if from_source >= MAX_PER_SOURCE || slots.unknown >= MAX_HALF_OPEN - RESERVED_FOR_PEERS
            {
                return None;
            }
        }
        if slots.total >= MAX_HALF_OPEN {
            return None;
        }
        let needs_validation =
            slots.total >= RETRY_THRESHOLD || from_source >= RETRY_THRESHOLD_PER_SOURCE;
        slots.total += 1;
        if let Some(source) = source {
            slots.unknown += 1;
            slots.sources.insert(source, from_source + 1);
        }
        drop(slots);
        Some(HandshakeSlot {
            limiter: self.clone(),
            source,
            needs_validation,
        })
    }

    fn lock(&self) -> MutexGuard<'_, SlotCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        let mut slots = self.limiter.lock();
        slots.total -= 1;
        let Some(source) = self.source else { return };
        slots.unknown -= 1;
        if let Some(from_source) = slots.sources.get_mut(&source) {
            *from_source -= 1;
            if *from_source == 0 {
                slots.sources.remove(&source);
            }
        }
    }
}

fn source(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & !u128::from(u64::MAX)).into(),
        ip @ IpAddr::V4(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown_address(number: usize) -> SocketAddr {
        (Ipv6Addr::from_bits((number as u128) << 64), 1).into()
    }

    #[test]
    fn slots_per_source_are_limited_and_released() {
        let limiter = HandshakeLimiter::default();
        let from = |port| SocketAddr::from(([192, 0, 2, 1], port));
        let held: Vec<HandshakeSlot> = (1..=4)
            .map(|port| limiter.admit(from(port), false).unwrap())
            .collect();
        let validations: Vec<bool> = held.iter().map(|slot| slot.needs_validation).collect();
        assert_eq!(validations, [false, false, true, true]);
        assert!(limiter.admit(from(5), false).is_none());
        let mapped = SocketAddr::from((std::net::Ipv4Addr::new(192, 0, 2, 1).to_ipv6_mapped(), 6));
        assert!(limiter.admit(mapped, false).is_none());
        let neighbor = limiter.admit(([192, 0, 2, 2], 5).into(), false);
        assert!(neighbor.is_some());
        assert!(limiter.admit(from(5), true).is_some(), "a peer's address");
        drop((held, neighbor));
        assert!(limiter.admit(from(5), false).is_some());
        let slots = limiter.lock();
        assert_eq!((slots.total, slots.unknown), (0, 0));
        assert!(slots.sources.is_empty());
    }

    #[test]
    fn ipv6_64_prefix_is_one_source() {
        let limiter = HandshakeLimiter::default();
        let from = |end: u128| SocketAddr::from((Ipv6Addr::from_bits((7 << 64) + end), 1));
        let held: Vec<_> = (0..5).map(|end| limiter.admit(from(end), false)).collect();
        assert_eq!(held.iter().flatten().count(), 4);
    }

    #[test]
    fn unknown_sources_cannot_take_reserved_slots() {
        let limiter = HandshakeLimiter::default();
        let unknown: Vec<HandshakeSlot> = (0..1_000)
            .filter_map(|number| limiter.admit(unknown_address(number), false))
            .collect();
        assert_eq!(unknown.len(), MAX_HALF_OPEN - RESERVED_FOR_PEERS);
        assert!(
            unknown[RETRY_THRESHOLD..]
                .iter()
                .all(|slot| slot.needs_validation)
        );
        let peers: Vec<HandshakeSlot> = (0..1_000)
            .filter_map(|number| limiter.admit(unknown_address(number), true))
            .collect();
        assert_eq!(peers.len(), RESERVED_FOR_PEERS);
        assert!(limiter.admit(unknown_address(2_000), true).is_none());
    }
}
