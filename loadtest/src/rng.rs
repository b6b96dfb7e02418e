//! A small deterministic random number generator, so that a run can be repeated from its seed on
//! any machine.
//!
//! It is not suitable for secrets.

/// A sequence of random numbers, fixed by its seed.
#[derive(Debug, Clone)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// Returns a uniform value in `[0, 1)`.
    #[expect(clippy::cast_precision_loss, reason = "53 bits fit exactly")]
    pub fn next_f64(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns a uniform value in `[low, high)`.
    pub fn between(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * self.next_f64()
    }

    /// Returns a uniform value in `0..count`, or 0 if `count` is 0.
    pub fn below(&mut self, count: usize) -> usize {
        let wide = u128::from(self.next_u64()) * count as u128;
        usize::try_from(wide >> 64).unwrap_or(0)
    }

    /// 32 hexadecimal digits, the format of nginx's `$request_id`.
    pub fn request_id(&mut self) -> String {
        format!("{:016x}{:016x}", self.next_u64(), self.next_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_cover_their_range() {
        let mut rng = SplitMix64::new(3);
        let draws: Vec<f64> = (0..1000).map(|_| rng.between(5.0, 15.0)).collect();
        assert!(draws.iter().all(|draw| (5.0..15.0).contains(draw)));
        assert!(draws.iter().any(|draw| *draw < 5.2) && draws.iter().any(|draw| *draw > 14.8));
        let mut counts = [0; 9];
        (0..900).for_each(|_| counts[rng.below(9)] += 1);
        assert!(counts.iter().all(|count| *count > 60), "{counts:?}");
        assert_eq!(rng.below(0), 0);
    }

    #[test]
    fn same_seed_gives_same_request_ids() {
        let ids = |seed| {
            let mut rng = SplitMix64::new(seed);
            (0..3).map(|_| rng.request_id()).collect::<Vec<_>>()
        };
        assert_eq!(ids(7), ids(7));
        assert_ne!(ids(7), ids(8));
        assert!(ids(7).iter().all(|id| id.len() == 32));
    }
}
