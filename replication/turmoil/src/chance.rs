//! Random choices for faults and workloads.
//!
//! Each actor has a generator of its own, apart from the one that the nodes use. A change to the
//! server therefore does not change which faults a seed has.

use std::ops::Range;
use std::time::Duration;

/// A seeded random generator.
pub struct Chance(blake3::OutputReader);

impl Chance {
    /// Creates the generator of one actor in the run of `seed`.
    pub fn new(seed: u64, actor: &str) -> Self {
        let mut hasher = blake3::Hasher::new_derive_key("castor turmoil actor");
        hasher.update(&seed.to_le_bytes());
        hasher.update(actor.as_bytes());
        Self(hasher.finalize_xof())
    }

    /// Returns a number below `end`.
    pub fn below(&mut self, end: usize) -> usize {
        let mut bytes = [0; 8];
        self.0.fill(&mut bytes);
        (u64::from_le_bytes(bytes) % end.max(1) as u64) as usize
    }

    /// Returns `true` in this many of 100 calls.
    pub fn percent(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    /// Returns a duration from a range of milliseconds.
    pub fn milliseconds(&mut self, range: Range<usize>) -> Duration {
        Duration::from_millis((range.start + self.below(range.len())) as u64)
    }

    /// Returns one of the items, or `None` if there is none.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len())).cloned()
    }

    /// Returns one of the items, in proportion to their weights. One weight must be positive.
    pub fn weighted<T: Clone>(&mut self, items: &[(usize, T)]) -> T {
        let mut roll = self.below(items.iter().map(|(weight, _)| weight).sum());
        for (weight, item) in items {
            if roll < *weight {
                return item.clone();
            }
            roll -= weight;
        }
        panic!("all weights are zero");
    }
}
