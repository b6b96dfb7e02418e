//! The observations of a population: judged answers, counts, latencies, and old tickets to try
//! again.
//!
//! Promises: limited memory: only the last tickets are known ([`crate::issued`]), and at most [`MAX_RETAINED_TICKETS`]
//! tickets wait to be tried again. Does not: send anything.

use std::collections::VecDeque;

use super::counts::{EventCounts, MinuteCounts};
use super::drift::QuarterLatencies;
use super::slices::SliceLatencies;
use crate::histogram::LatencyHistogram;
use crate::issued::RecentTickets;
use crate::verify::ResponseTally;

/// Used tickets kept to be tried again.
pub const MAX_RETAINED_TICKETS: usize = 256;

/// The observations.
#[derive(Default)]
pub struct SwarmStats {
    /// Judged answers.
    pub tally: ResponseTally,
    /// Events until the end, by the minute in which they happened.
    pub minutes: MinuteCounts,
    /// Operations that were due before the end and completed after it: a server that is too slow does
    /// not keep the rate.
    pub after_end: EventCounts,
    /// Sign-ins: the page and the form together.
    pub login: LatencyHistogram,
    /// Requests for a ticket.
    pub ticket: LatencyHistogram,
    /// Validations.
    pub validate: LatencyHistogram,
    /// Latencies of tickets and validations since the last sample.
    pub current_slice: SliceLatencies,
    /// The validations in each quarter of the run.
    pub quarters: QuarterLatencies,
    /// Sign-outs.
    pub logout: LatencyHistogram,
    /// How late steps began, which is the fault of the load generator and not of the server.
    pub start_delay: LatencyHistogram,
    /// Used tickets that were tried again.
    pub replayed: u64,
    /// Lives that ended early.
    pub aborted_sessions: u64,
    /// Issued tickets, to notice one that is issued twice.
    pub issued: RecentTickets,
    retained: VecDeque<UsedTicket>,
}

/// A used ticket.
#[derive(Clone)]
pub struct UsedTicket {
    /// The ticket.
    pub ticket: String,
    /// Number of its application.
    pub service: usize,
}

impl SwarmStats {
    /// Counts an event at second `at` of a population that ends at `end`.
    pub fn record_events(&mut self, at: f64, end: f64, counts: EventCounts) {
        if at < end {
            self.minutes.record(at, counts);
        } else {
            self.after_end += counts;
        }
    }

    /// Keeps a used ticket; returns the oldest one when there are enough.
    pub fn retain_ticket(&mut self, ticket: UsedTicket) -> Option<UsedTicket> {
        self.retained.push_back(ticket);
        if self.retained.len() > MAX_RETAINED_TICKETS {
            self.retained.pop_front()
        } else {
            None
        }
    }

    /// The tickets that are still kept.
    pub fn take_retained(&mut self) -> Vec<UsedTicket> {
        self.retained.drain(..).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_retained_ticket_is_returned() {
        let mut stats = SwarmStats::default();
        let ticket = |number: usize| UsedTicket {
            ticket: format!("ST-{number}"),
            service: 0,
        };
        assert!(
            (0..MAX_RETAINED_TICKETS).all(|number| stats.retain_ticket(ticket(number)).is_none())
        );
        assert_eq!(
            stats
                .retain_ticket(ticket(MAX_RETAINED_TICKETS))
                .unwrap()
                .ticket,
            "ST-0"
        );
        assert_eq!(stats.take_retained().len(), MAX_RETAINED_TICKETS);
    }
}
