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
    /// Timeout for a view to store a ticket, with the operation id and the attempt.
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

#[derive(Default)]
pub(super) struct TimerQueue {
    heap: BinaryHeap<Reverse<(Micros, Timer)>>,
}

impl TimerQueue {
    /// Creates a queue in which all periodic timers are due immediately.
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
