//! Tracks the validations of one ticket, to check that it is used only once.
//!
//! The state has constant size and does not depend on the order of the calls. A call without a
//! response may have consumed the ticket at any time after it started.

/// A summary of one ticket's validations.
#[derive(Debug, Clone, Copy)]
pub struct SingleUseTracker {
    successes: u32,
    first_success_start: u64,
    first_possible_use: u64,
    first_refusal_end: u64,
}

impl Default for SingleUseTracker {
    fn default() -> Self {
        Self {
            successes: 0,
            first_success_start: u64::MAX,
            first_possible_use: u64::MAX,
            first_refusal_end: u64::MAX,
        }
    }
}

impl SingleUseTracker {
    pub fn record_success(&mut self, started: u64) {
        self.successes = self.successes.saturating_add(1);
        self.first_success_start = self.first_success_start.min(started);
    }

    /// Records a call that may have consumed the ticket at any time after `started`.
    pub fn record_possible_use(&mut self, started: u64) {
        self.first_possible_use = self.first_possible_use.min(started);
    }

    /// Records the refusal of a ticket that was still valid when the response arrived.
    pub fn record_refusal(&mut self, ended: u64) {
        self.first_refusal_end = self.first_refusal_end.min(ended);
    }

    pub fn successes(&self) -> u32 {
        self.successes
    }

    /// Returns the time of a refusal that preceded every call that could have consumed the ticket.
    pub fn false_refusal_time(&self) -> Option<u64> {
        let used_since = if self.successes > 0 {
            self.first_success_start
        } else {
            self.first_possible_use
        };
        (self.first_refusal_end < used_since).then_some(self.first_refusal_end)
    }
}
