//! Tells a list that was cut off from one that somebody has left.

use std::time::Duration;

/// Entries that go within this time count as gone at once.
pub const REMOVAL_WINDOW: Duration = Duration::from_secs(30);
/// Percentage of the entries of a list that may be gone at once. [`ALWAYS_PLAUSIBLE`] always may.
const MAX_REMOVED_PERCENT: usize = 20;
const ALWAYS_PLAUSIBLE: usize = 5;

/// Whether so many can have left a list of `of` entries since the last look. Otherwise the list itself has a problem.
pub fn is_plausible_removal(missing: usize, total: usize) -> bool {
    missing <= ALWAYS_PLAUSIBLE || missing * 100 <= total * MAX_REMOVED_PERCENT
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
