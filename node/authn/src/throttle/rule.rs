//! Computes the exponential backoff after failed attempts.

use castor_proto::time::TicketTime;
use castor_replication::engine::FailureTally;

/// The limits for one kind of counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BackoffRule {
    /// The number of failures in the window that triggers the first delay.
    pub(super) threshold: u64,
    /// Each further failure doubles the delay.
    pub(super) initial_delay_ms: u64,
    pub(super) max_delay_ms: u64,
}

impl BackoffRule {
    /// Returns when attempts are allowed again, or `None` if they are not blocked.
    pub(super) fn blocked_until(
        &self,
        tally: &FailureTally,
        now: TicketTime,
    ) -> Option<TicketTime> {
        let excess = tally.failures.checked_sub(self.threshold)?;
        let factor = u32::try_from(excess)
            .ok()
            .and_then(|excess| 1_u64.checked_shl(excess));
        let delay = factor.and_then(|factor| self.initial_delay_ms.checked_mul(factor));
        let delay = delay.unwrap_or(u64::MAX).min(self.max_delay_ms);
        // A peer's clock may be slightly ahead, which must not extend the delay.
        let until = tally.last.min(now).saturating_add(delay);
        (until > now).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: BackoffRule = BackoffRule {
        threshold: 5,
        initial_delay_ms: 5_000,
        max_delay_ms: 300_000,
    };

    fn blocked_until(failures: u64, last: u64, now: u64) -> Option<u64> {
        let [last, now] = [last, now].map(TicketTime::from_millis);
        RULE.blocked_until(&FailureTally { failures, last }, now)
            .map(TicketTime::as_millis)
    }

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        assert_eq!(blocked_until(0, 0, 1), None);
        assert_eq!(blocked_until(4, 1_000, 1_000), None);
        for (failures, delay) in [
            (5, 5_000),
            (6, 10_000),
            (10, 160_000),
            (11, 300_000),
            (69, 300_000),
            (5 + (1 << 33), 300_000),
        ] {
            assert_eq!(blocked_until(failures, 1_000, 1_000), Some(1_000 + delay));
            assert_eq!(blocked_until(failures, 1_000, 1_000 + delay), None);
            assert!(blocked_until(failures, 1_000, 999 + delay).is_some());
        }
    }

    #[test]
    fn fast_peer_clock_does_not_extend_delay() {
        assert_eq!(blocked_until(5, 9_000, 1_000), Some(6_000));
    }
}
