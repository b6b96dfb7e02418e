//! The validations of one ticket, to check that it is used only once.
//!
//! Promises: constant size; the order of the calls in the history does not matter; a call without
//! an answer may have used the ticket at any time after it began. Does not: know whose ticket it is
//! or whether it had expired.

/// One ticket's validations.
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
    /// A validation that succeeded.
    pub fn record_success(&mut self, started: u64) {
        self.successes = self.successes.saturating_add(1);
        self.first_success_start = self.first_success_start.min(started);
    }

    /// A call that may have used the ticket at any time since it began.
    pub fn record_possible_use(&mut self, started: u64) {
        self.first_possible_use = self.first_possible_use.min(started);
    }

    /// A refused validation of a ticket that was still valid when the answer came.
    pub fn record_refusal(&mut self, ended: u64) {
        self.first_refusal_end = self.first_refusal_end.min(ended);
    }

    /// How often it was validated.
    pub fn successes(&self) -> u32 {
        self.successes
    }

    /// When it was refused although no call that could have used it had begun.
    pub fn false_refusal_time(&self) -> Option<u64> {
        let used_since = if self.successes > 0 {
            self.first_success_start
        } else {
            self.first_possible_use
        };
        (self.first_refusal_end < used_since).then_some(self.first_refusal_end)
    }
}
