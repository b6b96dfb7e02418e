//! The phase and readiness of a node, for request handlers. The event loop writes both into a single number.
//!
//! Guarantees: a reader gets phase and readiness of the same moment, and that moment. With three separate
//! fields, a handler could combine an old phase with a new readiness.

use std::sync::atomic::Ordering::{Acquire, Release};

use castor_proto::message::Phase;

use crate::config::Micros;
use crate::store::sync::AtomicU64;

/// Phase, readiness, and when both were last brought up to date.
#[derive(Debug)]
pub struct Standing(AtomicU64);

/// Number of bits below the time: two for the phase, one for readiness.
const FLAG_BITS: u32 = 3;
const SERVING: u64 = 1 << 2;

/// What a reader gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeState {
    /// The phase of the node.
    pub phase: Phase,
    /// Whether nothing else prevents it from serving.
    pub serving: bool,
    /// When this was true, monotonic microseconds.
    pub at: Micros,
}

impl Standing {
    /// The state of a node that has nothing and does not serve.
    #[must_use]
    pub fn new(at: Micros) -> Self {
        Self(AtomicU64::new(at << FLAG_BITS))
    }

    /// Writes the state.
    pub fn set(&self, stand: NodeState) {
        let serving = if stand.serving { SERVING } else { 0 };
        let word = stand.at << FLAG_BITS | serving | stand.phase as u64;
        self.0.store(word, Release);
    }

    /// Reads the state.
    #[must_use]
    pub fn get(&self) -> NodeState {
        let word = self.0.load(Acquire);
        NodeState {
            phase: match word & 3 {
                0 => Phase::Empty,
                1 => Phase::Bootstrapping,
                2 => Phase::Ready,
                _ => Phase::Draining,
            },
            serving: word & SERVING != 0,
            at: word >> FLAG_BITS,
        }
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use super::*;

    #[test]
    fn what_is_set_is_what_is_read() {
        let standing = Standing::new(7);
        let first = NodeState {
            phase: Phase::Empty,
            serving: false,
            at: 7,
        };
        assert_eq!(standing.get(), first);
        for phase in [
            Phase::Empty,
            Phase::Bootstrapping,
            Phase::Ready,
            Phase::Draining,
        ] {
            for serving in [false, true] {
                let stand = NodeState {
                    phase,
                    serving,
                    at: 1 << 50,
                };
                standing.set(stand);
                assert_eq!(standing.get(), stand);
            }
        }
    }
}
