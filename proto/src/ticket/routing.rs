//! The part of a ticket id by which a reverse proxy finds the issuer.

use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};

use super::id::sequence_modulus;

/// The first four digits in the sequence of a service or proxy ticket.
///
/// Unlike a node tag, it depends on no key, so a proxy's configuration outlasts a key rotation. The
/// hash is one that configuration management tools have. Two nodes may have the same hint, and
/// nothing trusts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RoutingHint(u32);

impl RoutingHint {
    /// Returns the hint of the node with this name.
    pub fn of(name: &str) -> Self {
        let hash = digest(&SHA256, name.as_bytes());
        let start = hash.as_ref().first_chunk().copied().unwrap_or_default();
        Self(1_000 + u32::from_be_bytes(start) % 9_000)
    }

    /// Returns the sequence for an id with this many tags: the hint, and then as many of the
    /// counter's last digits as fit.
    pub fn to_sequence(self, counter: u64, tags: usize) -> u64 {
        let counter_range = sequence_modulus(tags) / 10_000;
        u64::from(self.0) * counter_range + counter % counter_range
    }
}

impl fmt::Display for RoutingHint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Operators have these numbers in the files of their proxies.
    #[test]
    fn hint_is_stable_and_begins_every_sequence() {
        let hint = RoutingHint::of("cas1");

        assert_eq!(hint.to_string(), "9413");
        assert_eq!(hint.to_sequence(12_007, 3).to_string(), "9413007");
        assert_eq!(hint.to_sequence(u64::MAX, 5).to_string(), "9413");
    }
}
