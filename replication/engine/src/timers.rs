//! The timers of the engine, in a heap.
//!
//! A timer for something that no longer exists does nothing, so timers are never removed. The number of
//! operations under way limits the size of the heap.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use castor_proto::ids::NodeName;

use crate::config::{MS, Micros};

/// A timer that is this late shows that the process was not running.
const MIN_STALL: Micros = 5 * MS;

/// How long the node may read the responses that arrived during a stall before they time out.
const STALL_GRACE: Micros = 25 * MS;

/// Why the engine wakes up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// Timeout for a view to store a ticket, with the operation id and the step.
    Issue(u64, u32),
    /// Timeout for a step of a claim, with the operation id and the step.
    Claim(u64, u32),
    /// Timeout for acknowledgments.
    Acks(u64),
    /// Timeout for the responses to a `Find`.
    Find(u64),
    /// Timeout for a step of a comparison.
    Compare(u64),
    /// A comparison has waited for the changes in flight.
    ResumeComparison(u64),
    /// Query the peers for their positions in newly lost streams.
    QueryPositions,
    /// Repeat that query, since the positions may have advanced.
    RequeryPositions,
    /// Timeout for a position query.
    PositionQuery(u64),
    /// Timeout for a donor to send a part of a shard.
    ShardPart(u64),
    /// Heartbeats and clock.
    Housekeeping,
    /// The messages that can wait are due for all peers (rule 49).
    Tick,
    /// Digest rounds.
    Round,
    /// A digest round has waited for the changes in flight.
    ResumeRound,
    /// Tickets may have expired.
    Expiry,
    /// Retransmission timeout for a peer, with the last sequence number of the batch.
    Resend(NodeName, u64),
    /// Changes that no request waits for are due.
    Pace,
    /// Check the progress of the bootstrap.
    Bootstrap,
    /// Check whether the drain is complete.
    Drain,
    /// The next step of the journal's compaction is due.
    Journal,
    /// Timeout for a revocation to become durable.
    Durability,
    /// Send the logout requests that were pending when all nodes stopped.
    RestoredLogouts,
}

impl Timer {
    /// Whether its expiry blames a peer, or repeats work.
    fn is_response_timeout(&self) -> bool {
        matches!(
            self,
            Self::Issue(..)
                | Self::Claim(..)
                | Self::Find(_)
                | Self::Compare(_)
                | Self::PositionQuery(_)
                | Self::ShardPart(_)
                | Self::Resend(..)
        )
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ScheduledTimer {
    at: Micros,
    timer: Timer,
    may_postpone: bool,
}

#[derive(Default)]
pub(super) struct TimerQueue {
    heap: BinaryHeap<Reverse<ScheduledTimer>>,
}

impl TimerQueue {
    /// Creates a queue in which all periodic timers are due immediately.
    pub(super) fn with_periodic(now: Micros) -> Self {
        let mut timers = Self::default();
        for timer in [
            Timer::Housekeeping,
            Timer::Tick,
            Timer::Expiry,
            Timer::Bootstrap,
            Timer::Round,
        ] {
            timers.set(now, timer);
        }
        timers
    }

    pub(super) fn set(&mut self, at: Micros, timer: Timer) {
        self.heap.push(Reverse(ScheduledTimer {
            at,
            may_postpone: timer.is_response_timeout(),
            timer,
        }));
    }

    pub(super) fn next_deadline(&self) -> Option<Micros> {
        self.heap.peek().map(|Reverse(next)| next.at)
    }

    /// Returns the next timer that is due. A response timeout that expired during a stall is
    /// postponed, but only once, so that it also fires on a node that keeps stalling.
    pub(super) fn pop_due(&mut self, now: Micros) -> Option<Timer> {
        while self.next_deadline()? <= now {
            let Reverse(due) = self.heap.pop()?;
            if !due.may_postpone || now < due.at + MIN_STALL {
                return Some(due.timer);
            }
            self.heap.push(Reverse(ScheduledTimer {
                at: now + STALL_GRACE,
                may_postpone: false,
                ..due
            }));
        }
        None
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use super::*;

    #[test]
    fn late_response_timeout_is_postponed_once() {
        let mut timers = TimerQueue::default();
        timers.set(0, Timer::Find(1));
        timers.set(100 * MS, Timer::Find(2));
        assert_eq!(timers.pop_due(100 * MS), Some(Timer::Find(2)));
        assert_eq!(timers.pop_due(100 * MS), None);
        assert_eq!(timers.pop_due(200 * MS), Some(Timer::Find(1)));
    }
}
