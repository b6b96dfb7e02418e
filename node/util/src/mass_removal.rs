//! Distinguishes a truncated list from one with a few entries removed on purpose.

use std::time::Duration;

/// Removals within this period are counted together.
pub const REMOVAL_WINDOW: Duration = Duration::from_secs(30);
/// The share of a list that may vanish at once. Up to [`MAX_SMALL_REMOVAL`] entries may be removed
/// regardless of this share.
const MAX_REMOVED_PERCENT: usize = 20;
const MAX_SMALL_REMOVAL: usize = 5;

/// Returns whether `missing` of `total` entries were plausibly removed on purpose. If not, the list
/// is probably damaged.
pub fn is_plausible_removal(missing: usize, total: usize) -> bool {
    missing <= MAX_SMALL_REMOVAL || missing * 100 <= total * MAX_REMOVED_PERCENT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_removals_are_plausible() {
        for (missing, total, expected) in [
            (1, 1, true),
            (5, 6, true),
            (6, 12, false),
            (200, 1_000, true),
            (201, 1_000, false),
        ] {
            assert_eq!(
                is_plausible_removal(missing, total),
                expected,
                "{missing} of {total}"
            );
        }
    }
}
