//! Counts events by kind and by minute of simulated time.

use std::ops::AddAssign;

use super::scenario::MAX_MINUTES;
use crate::run::build::{as_f64, as_u64};
use crate::run::rates::entry_or_grow;

/// Events after this many minutes are added to the last minute.
const MAX_BUCKETS: usize = MAX_MINUTES as usize;

/// Numbers of events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EventCounts {
    /// Sessions that began: TICKET_GRANTING_TICKET_CREATED.
    pub logins: u64,
    /// Logins with a wrong password: AUTHENTICATION_FAILED.
    pub failed_logins: u64,
    /// Tickets: SERVICE_TICKET_CREATED.
    pub tickets: u64,
    /// Tickets that were validated: SERVICE_TICKET_VALIDATED.
    pub validations: u64,
    /// Sessions that were ended: TICKET_GRANTING_TICKET_DESTROYED.
    pub logouts: u64,
    /// Passwords checked by an API client, without a session. Like logins, these are
    /// AUTHENTICATION_SUCCESS.
    pub password_checks: u64,
    /// Tickets that were refused, as expected: SERVICE_TICKET_NOT_CREATED.
    pub denied_tickets: u64,
    /// Used tickets that were refused: SERVICE_TICKET_VALIDATE_FAILED.
    pub replays: u64,
    /// HTTP requests.
    pub requests: u64,
}

impl EventCounts {
    /// Events as the Lafayette trials count them.
    pub fn events(&self) -> u64 {
        self.logins + self.tickets + self.validations
    }

    /// Sessions that began, minus those that were ended.
    pub fn net_sessions(&self) -> f64 {
        as_f64(self.logins) - as_f64(self.logouts)
    }
}

impl AddAssign for EventCounts {
    fn add_assign(&mut self, other: Self) {
        self.logins += other.logins;
        self.failed_logins += other.failed_logins;
        self.tickets += other.tickets;
        self.validations += other.validations;
        self.logouts += other.logouts;
        self.password_checks += other.password_checks;
        self.denied_tickets += other.denied_tickets;
        self.replays += other.replays;
        self.requests += other.requests;
    }
}

/// Counts of each minute.
#[derive(Debug, Clone, Default)]
pub struct MinuteCounts(Vec<EventCounts>);

impl MinuteCounts {
    /// Adds the events at second `at`.
    pub fn record(&mut self, at: f64, counts: EventCounts) {
        let minute = usize::try_from(as_u64(at / 60.0)).unwrap_or(MAX_BUCKETS);
        let minute = minute.min(MAX_BUCKETS - 1);
        *entry_or_grow(&mut self.0, minute) += counts;
    }

    /// Returns the sum over all minutes.
    pub fn total(&self) -> EventCounts {
        self.0
            .iter()
            .fold(EventCounts::default(), |mut sum, minute| {
                sum += *minute;
                sum
            })
    }

    pub fn as_slice(&self) -> &[EventCounts] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minutes_add_up_to_the_total() {
        let mut minutes = MinuteCounts::default();
        let ticket = EventCounts {
            tickets: 1,
            requests: 1,
            ..EventCounts::default()
        };
        for at in [0.0, 59.9, 60.0, 150.0] {
            minutes.record(at, ticket);
        }
        let by_minute: Vec<u64> = minutes.as_slice().iter().map(EventCounts::events).collect();
        assert_eq!(by_minute, [2, 1, 1]);
        assert_eq!(minutes.total().tickets, 4);
        minutes.record(f64::MAX, ticket);
        assert_eq!(minutes.as_slice().len(), MAX_BUCKETS);
    }
}
