//! Publishes a node's phase and readiness to request handlers.
//!
//! The event loop packs both, with a timestamp, into one atomic word. With separate fields, a
//! handler could see an old phase together with a new readiness.

use std::sync::atomic::Ordering::{Acquire, Release};

use castor_proto::message::Phase;

use crate::config::Micros;
use crate::store::sync::AtomicU64;

/// Phase, readiness, and when both were last brought up to date.
#[derive(Debug)]
pub struct AtomicServingState(AtomicU64);

/// Number of bits below the time: two for the phase, one for readiness.
const FLAG_BITS: u32 = 3;
const SERVING: u64 = 1 << 2;

/// A consistent snapshot of phase and readiness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServingState {
    /// The phase of the node.
    pub phase: Phase,
    /// Whether nothing else prevents it from serving.
    pub serving: bool,
    /// When the snapshot was taken, in monotonic microseconds.
    pub updated_at: Micros,
}

impl AtomicServingState {
    /// Creates the state of an empty node that is not serving.
    #[must_use]
    pub fn new(at: Micros) -> Self {
        Self(AtomicU64::new(at << FLAG_BITS))
    }

    /// Writes the state.
    pub fn set(&self, state: ServingState) {
        let serving = if state.serving { SERVING } else { 0 };
        let word = state.updated_at << FLAG_BITS | serving | state.phase as u64;
        self.0.store(word, Release);
    }

    /// Reads the state.
    #[must_use]
    pub fn get(&self) -> ServingState {
        let word = self.0.load(Acquire);
        ServingState {
            phase: match word & 3 {
                0 => Phase::Empty,
                1 => Phase::Bootstrapping,
                2 => Phase::Ready,
                _ => Phase::Draining,
            },
            serving: word & SERVING != 0,
            updated_at: word >> FLAG_BITS,
        }
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use super::*;

    #[test]
    fn state_round_trips() {
        let shared = AtomicServingState::new(7);
        let first = ServingState {
            phase: Phase::Empty,
            serving: false,
            updated_at: 7,
        };
        assert_eq!(shared.get(), first);
        for phase in [
            Phase::Empty,
            Phase::Bootstrapping,
            Phase::Ready,
            Phase::Draining,
        ] {
            for serving in [false, true] {
                let state = ServingState {
                    phase,
                    serving,
                    updated_at: 1 << 50,
                };
                shared.set(state);
                assert_eq!(shared.get(), state);
            }
        }
    }
}
