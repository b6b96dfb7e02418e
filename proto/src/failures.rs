//! Replicated counters of failed logins (rule 25), since wire version 2.
//!
//! A counter belongs to one key, one minute and one process, and only that process increments it.
//! Failures that an operator clears are a second grow-only number. Counters are joined by taking
//! the maximum of each number, so order and repetition do not matter.
//!
//! A key has a fixed size and does not contain the user name, because users sometimes type their
//! password into that field.

use crate::codec::{SchemaRead, SchemaWrite};
use crate::ids::Incarnation;
use crate::limits;
use crate::time::TicketTime;

/// The time span of one counter.
pub const MINUTE_MS: u64 = 60_000;

/// The client address and user for which failures are counted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct FailureKey {
    /// The client's address, or the network prefix that represents it. IPv4 addresses are mapped to
    /// IPv6.
    pub address: [u8; 16],
    /// Keyed digest of the user name. Absent in a counter for the address alone.
    pub user: Option<[u8; 16]>,
}

impl std::fmt::Debug for FailureKey {
    /// Shows the kind only, because addresses are personal data.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scope = self.user.map_or("address", |_| "user and address");
        write!(f, "FailureKey({scope})")
    }
}

/// Identifies a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct FailureCounterId {
    /// Minutes since the Unix epoch. The first field, so that the oldest counters sort first.
    pub minute: u32,
    /// The address and user.
    pub key: FailureKey,
    /// The process that increments the counter.
    pub origin: Incarnation,
}

/// The value of a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct FailureCount {
    /// Failures in this minute, as counted by this process.
    pub count: u32,
    /// How many of them have been cleared.
    pub forgiven: u32,
    /// When the latest of them happened.
    pub last: TicketTime,
}

impl FailureCount {
    /// Joins the value that another node has for the same counter. Returns whether it changed.
    pub fn join(&mut self, other: &Self) -> bool {
        let before = *self;
        self.count = self.count.max(other.count);
        self.forgiven = self.forgiven.max(other.forgiven);
        self.last = self.last.max(other.last);
        *self != before
    }

    /// Returns the number of failures that have not been cleared.
    #[must_use]
    pub fn outstanding(&self) -> u32 {
        self.count.saturating_sub(self.forgiven)
    }
}

/// A counter and its value.
pub type FailureCounter = (FailureCounterId, FailureCount);

/// Converts a time to minutes since the Unix epoch.
#[must_use]
pub fn minute_of(time: TicketTime) -> u32 {
    u32::try_from(time.as_millis() / MINUTE_MS).unwrap_or(u32::MAX)
}

pub(crate) fn are_valid(counters: &[FailureCounter]) -> bool {
    let is_valid = |(id, value): &FailureCounter| {
        value.last <= limits::MAX_TICKET_TIME
            && value.count > 0
            && value.forgiven <= value.count
            && id.minute == minute_of(value.last)
    };
    counters.len() <= limits::MAX_FAILURE_COUNTERS && counters.iter().all(is_valid)
}
