//! `check`: verifies a recorded history against the guarantees of a CAS cluster.
//!
//! The file is streamed twice, in linear time, and calls need not be sorted. The first pass
//! ([`index`]) indexes sessions, tickets and fault windows. The second ([`rules`]) checks each
//! response against that index. A call without a response is never a violation.
//!
//! Each ticket or session takes about 250 bytes of memory, and [`CheckLimits::entries_max`] limits
//! their number.

pub mod index;
pub mod read;
pub mod rules;
pub mod single_use;
pub mod verdict;
pub mod windows;

use std::path::Path;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches as _};
pub use read::HistoryError;
pub use verdict::CheckVerdict;

use crate::cli::parsers;

/// The lifetimes, bounds and tolerances that a history is checked against.
#[derive(Debug, Clone, Args)]
pub struct CheckLimits {
    /// Service ticket lifetime. Defaults to the history's, or 10s
    #[arg(long, value_name = "TIME", value_parser = parsers::duration)]
    pub ticket_life: Option<Duration>,
    /// Maximum session lifetime. Defaults to the history's, or 8h
    #[arg(long, value_name = "TIME", value_parser = parsers::duration)]
    pub session_life: Option<Duration>,
    /// Maximum clock skew
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parsers::duration)]
    pub clock_tolerance: Duration,
    /// Bound of B1: time until every node must have a new session
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parsers::duration)]
    pub visible_within: Duration,
    /// Bound of B2: time until a logout must take effect on every node
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parsers::duration)]
    pub logout_within: Duration,
    /// Bound of B1 and B2 after a fault
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parsers::duration)]
    pub healed_within: Duration,
    /// Bound of B3: sessions that may be lost
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub lost_max: u64,
    /// Bound of B4: live tickets that may be rejected during faults
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub refused_max: u64,
    /// Maximum tickets and sessions in memory, about 250 bytes each
    #[arg(long, value_name = "N", default_value_t = 10_000_000)]
    pub entries_max: usize,
}

/// Uses the defaults of the command-line flags.
impl Default for CheckLimits {
    fn default() -> Self {
        let matches = Self::augment_args(Command::new("check")).get_matches_from(["check"]);
        Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
    }
}

/// The ticket lifetime of a CAS server with default settings.
pub const DEFAULT_TICKET_LIFETIME: Duration = Duration::from_secs(10);
/// The session lifetime of a CAS server with default settings.
pub const DEFAULT_SESSION_LIFETIME: Duration = Duration::from_secs(8 * 3600);

/// Checks the history in `file`.
///
/// # Errors
/// Fails with the line number if the history is unreadable or malformed.
pub fn run(file: &Path, limits: &CheckLimits) -> Result<CheckVerdict, HistoryError> {
    let index = index::HistoryIndex::build(file, limits)?;
    let mut checker = rules::RuleChecker::new(index, limits);
    for line in read::HistoryReader::open(file)? {
        let (line_number, line) = line?;
        checker
            .check(line_number, &line)
            .map_err(|error| HistoryError::at_line(file, line_number, error))?;
    }
    Ok(checker.finish(file))
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
