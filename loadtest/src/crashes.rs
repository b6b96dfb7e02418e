//! Remembers when all nodes crashed, which decides whether a session may be lost.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::lock::lock;

/// A login is in the journal after this time.
pub(crate) const MAX_JOURNAL_LAG: Duration = Duration::from_secs(1);

/// The crashes of all nodes in one run. Clones share the state.
#[derive(Debug, Clone, Default)]
pub(crate) struct CrashLog {
    crashes: Arc<Mutex<Vec<Range<Instant>>>>,
    is_restore_pending: Arc<AtomicBool>,
}

impl CrashLog {
    /// Records a crash, from the first signal to the last exit. Call this before the restart.
    pub(crate) fn record(&self, crash: Range<Instant>) {
        lock(&self.crashes).push(crash);
    }

    /// Records whether the nodes may serve without the sessions from before a crash.
    pub(crate) fn set_restore_pending(&self, is_pending: bool) {
        self.is_restore_pending.store(is_pending, Ordering::Relaxed);
    }

    pub(crate) fn is_restore_pending(&self) -> bool {
        self.is_restore_pending.load(Ordering::Relaxed)
    }

    /// Whether a login, from its request to its response, was too recent to survive a crash.
    pub(crate) fn may_have_lost(&self, login: &Range<Instant>) -> bool {
        lock(&self.crashes)
            .iter()
            .any(|crash| login.start < crash.end && login.end + MAX_JOURNAL_LAG > crash.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    #[test]
    fn only_logins_of_the_last_second_may_be_lost() {
        let start = clock::monotonic();
        let at = |ms| start + Duration::from_millis(ms);
        let crashes = CrashLog::default();
        crashes.record(at(5_000)..at(5_010));
        assert!(!crashes.may_have_lost(&(at(3_900)..at(4_000))));
        assert!(crashes.may_have_lost(&(at(3_900)..at(4_001))));
        assert!(crashes.may_have_lost(&(at(4_990)..at(5_020))));
        assert!(!crashes.may_have_lost(&(at(5_010)..at(5_020))));
    }
}
