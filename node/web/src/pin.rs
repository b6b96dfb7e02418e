//! Optionally pins the session cookie to the address and the browser that received it.
//!
//! The cookie contains a digest of both next to the session id, so a stolen cookie does not work
//! elsewhere. In exchange, users have to log in again when their address or browser changes.

use std::net::IpAddr;

use http::{HeaderMap, header};

/// Length of a pin in bytes, before hexadecimal encoding.
const PIN_BYTES: usize = 16;

/// The client properties to which cookies are pinned.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CookiePins {
    /// The address of the client behind any proxies.
    pub address: bool,
    /// The `User-Agent` header.
    pub user_agent: bool,
}

impl CookiePins {
    /// Computes the pin of a request, or returns `None` if pinning is disabled.
    pub fn compute(self, address: Option<IpAddr>, headers: &HeaderMap) -> Option<String> {
        if self == Self::default() {
            return None;
        }
        let mut hasher = blake3::Hasher::new();
        if self.address {
            hasher.update(b"address\0");
            hasher.update(&network(address));
        }
        if self.user_agent {
            hasher.update(b"user agent\0");
            let agent = headers.get(header::USER_AGENT);
            hasher.update(agent.map_or(&b""[..], |agent| agent.as_bytes()));
        }
        let digest = hasher.finalize();
        Some(hex::encode(&digest.as_bytes()[..PIN_BYTES]))
    }
}

/// Returns the stable part of an address. For IPv6 that is the first 64 bits, because hosts change
/// the rest several times a day.
fn network(address: Option<IpAddr>) -> Vec<u8> {
    match address.map(|address| address.to_canonical()) {
        None => Vec::new(),
        Some(IpAddr::V4(address)) => address.octets().to_vec(),
        Some(IpAddr::V6(address)) => {
            let octets = address.octets();
            octets.iter().take(8).copied().collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pin(pins: CookiePins, address: &str, agent: &str) -> Option<String> {
        let mut headers = HeaderMap::new();
        headers.insert(header::USER_AGENT, agent.parse().unwrap());
        pins.compute(address.parse().ok(), &headers)
    }

    #[test]
    fn pin_depends_only_on_configured_properties() {
        let (address, user_agent) = (true, true);
        let none = CookiePins::default();
        let both = CookiePins {
            address,
            user_agent,
        };
        let by_address = CookiePins { address, ..none };
        let by_agent = CookiePins { user_agent, ..none };
        assert_eq!(pin(none, "192.0.2.1", "a"), None);
        for (pins, same, other) in [
            (by_address, ("192.0.2.1", "b"), ("192.0.2.2", "a")),
            (by_address, ("::ffff:192.0.2.1", "a"), ("-", "a")),
            (by_agent, ("192.0.2.2", "a"), ("192.0.2.1", "b")),
            (both, ("192.0.2.1", "a"), ("192.0.2.1", "b")),
            (both, ("192.0.2.1", "a"), ("192.0.2.2", "a")),
        ] {
            let first = pin(pins, "192.0.2.1", "a");
            assert_eq!(pin(pins, same.0, same.1), first, "{pins:?} {same:?}");
            assert_ne!(pin(pins, other.0, other.1), first, "{pins:?} {other:?}");
        }
        assert_ne!(
            pin(by_address, "192.0.2.1", "a"),
            pin(both, "192.0.2.1", "a"),
            "the pin depends on which properties are pinned"
        );
    }

    #[test]
    fn ipv6_is_pinned_to_its_prefix() {
        let pins = CookiePins {
            address: true,
            user_agent: false,
        };
        let pin_for = |address| pin(pins, address, "a");
        assert_eq!(pin_for("2001:db8:1:2::1"), pin_for("2001:db8:1:2:aaaa::9"));
        assert_ne!(pin_for("2001:db8:1:2::1"), pin_for("2001:db8:1:3::1"));
    }
}
