//! The timers of the engine, in a heap.
//!
//! A timer for something that no longer exists does nothing, so timers are never removed. The number of
//! operations under way limits the size of the heap.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use castor_proto::ids::NodeName;

use crate::config::Micros;

/// Why the engine wakes up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The time for the members of a view to store a ticket is over. With the number of the issue and its
    /// attempt.
    Issue(u64, u32),
    /// The time for a step of a claim is over. With the number of the claim and the step.
    Claim(u64, u32),
    /// The time for acknowledgements is over.
    Acks(u64),
    /// The time for answers to a `Find` is over.
    Find(u64),
    /// The time for an answer in a comparison is over.
    Compare(u64),
    /// A comparison has waited for the changes in flight.
    ResumeComparison(u64),
    /// Peers were lost, and the others must be asked about them.
    QueryPositions,
    /// Their answers may be out of date.
    RequeryPositions,
    /// The time for an answer to that is over.
    PositionQuery(u64),
    /// The time for a donor to send a part of a shard is over.
    ShardPart(u64),
    /// Heartbeats and clock.
    Housekeeping,
    /// Digest rounds.
    Round,
    /// A digest round has waited for the changes in flight.
    ResumeRound,
    /// Tickets may have expired.
    Expiry,
    /// This peer may not have acknowledged a batch. With the last sequence of that batch.
    Resend(NodeName, u64),
    /// Changes that no request waits for are due.
    Pace,
    /// This node bootstraps.
    Bootstrap,
    /// This node drains.
    Drain,
}

#[derive(Default)]
pub(super) struct TimerQueue {
    heap: BinaryHeap<Reverse<(Micros, Timer)>>,
}

impl TimerQueue {
    /// The timers of a new engine: all periodic work is due at once.
    pub(super) fn with_periodic(now: Micros) -> Self {
        let mut timers = Self::default();
        for timer in [
            Timer::Housekeeping,
            Timer::Expiry,
            Timer::Bootstrap,
            Timer::Round,
        ] {
            timers.set(now, timer);
        }
        timers
    }

    pub(super) fn set(&mut self, at: Micros, timer: Timer) {
        self.heap.push(Reverse((at, timer)));
    }

    pub(super) fn next_deadline(&self) -> Option<Micros> {
        self.heap.peek().map(|Reverse((at, _))| *at)
    }

    pub(super) fn pop_due(&mut self, now: Micros) -> Option<Timer> {
        if self.next_deadline()? > now {
            return None;
        }
        self.heap.pop().map(|Reverse((_, timer))| timer)
    }
}
