//! Tells a list that was cut off from one that somebody has left.

use std::time::Duration;

/// Entries that go within this time count as gone at once.
pub const AT_ONCE: Duration = Duration::from_secs(30);
/// Percentage of the entries of a list that may be gone at once. [`FEW`] always may.
const SHARE_MAX: usize = 20;
const FEW: usize = 5;

/// Whether so many can have left a list of `of` entries since the last look. Otherwise the list itself has a problem.
pub fn are_few(missing: usize, of: usize) -> bool {
    missing <= FEW || missing * 100 <= of * SHARE_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_may_leave_at_once_and_not_a_whole_department() {
        for (missing, of, are) in [
            (1, 1, true),
            (5, 6, true),
            (6, 12, false),
            (200, 1_000, true),
            (201, 1_000, false),
        ] {
            assert_eq!(are_few(missing, of), are, "{missing} of {of}");
        }
    }
}
