//! The statistics of a simulation, and the used tickets that await a replay.

use std::collections::VecDeque;

use super::counts::{EventCounts, MinuteCounts};
use super::drift::QuarterLatencies;
use super::slices::SliceLatencies;
use crate::histogram::LatencyHistogram;
use crate::issued::IssuedTickets;
use crate::verify::ResponseTally;

pub const MAX_RETAINED_TICKETS: usize = 256;

/// Everything that the simulated users observed.
#[derive(Default)]
pub struct SwarmStats {
    pub tally: ResponseTally,
    /// Events until the end, by the minute in which they happened.
    pub minutes: MinuteCounts,
    /// Operations that were due before the end but completed after it. They are excluded from the
    /// rate, so that a slow server shows a lower one.
    pub after_end: EventCounts,
    /// Login latency, including the request for the form.
    pub login: LatencyHistogram,
    pub ticket: LatencyHistogram,
    pub validate: LatencyHistogram,
    pub current_slice: SliceLatencies,
    /// The validations in each quarter of the run.
    pub quarters: QuarterLatencies,
    pub logout: LatencyHistogram,
    /// How late steps began, which is the fault of the load generator and not of the server.
    pub start_delay: LatencyHistogram,
    /// Number of replayed tickets.
    pub replayed: u64,
    /// Sessions that ended early because a request failed.
    pub aborted_sessions: u64,
    /// Issued tickets, to notice one that is issued twice.
    pub issued: IssuedTickets,
    retained: VecDeque<UsedTicket>,
}

/// A ticket that has been validated.
#[derive(Clone)]
pub struct UsedTicket {
    pub ticket: String,
    /// Index of its service.
    pub service: usize,
}

impl SwarmStats {
    /// Records events at simulated second `at` of a run that ends at `end`.
    pub fn record_events(&mut self, at: f64, end: f64, counts: EventCounts) {
        if at < end {
            self.minutes.record(at, counts);
        } else {
            self.after_end += counts;
        }
    }

    /// Keeps a used ticket. If the queue is full, returns the oldest one.
    pub fn retain_ticket(&mut self, ticket: UsedTicket) -> Option<UsedTicket> {
        self.retained.push_back(ticket);
        if self.retained.len() > MAX_RETAINED_TICKETS {
            self.retained.pop_front()
        } else {
            None
        }
    }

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
