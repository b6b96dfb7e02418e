//! Limits the number of processes that the gossip library tracks.
//!
//! The library remembers every process that any message names, and lists them all in its own
//! messages. It panics if they do not fit. Nodes of earlier releases name every process that died
//! within the last day.
//!
//! While few processes are known, new ones are admitted immediately. Beyond that, a process must
//! first show a rising heartbeat. The total always fits into a message with room to spare.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

const ADMIT_ALL_BELOW: usize = 64;
/// At 85 bytes each, with the longest names, this many processes fill two thirds of a message.
pub(super) const MAX_ADMITTED: usize = 500;
const MAX_TRACKED: usize = 4_096;
/// This filter forgets a silent process later than the library does.
const MAX_SILENCE: Duration = Duration::from_secs(90);

/// Identifies a process in gossip messages: node, start time, address.
pub(super) type GossipId = (String, u64, (IpAddr, u16));

struct TrackedProcess {
    heartbeat: u64,
    last_heartbeat_at: Instant,
    admitted: bool,
}

/// The processes that recent messages have named.
#[derive(Default)]
pub(super) struct ProcessFilter {
    tracked: HashMap<GossipId, TrackedProcess>,
    admitted: usize,
    pruned_at: Option<Instant>,
}

impl ProcessFilter {
    /// Drops the processes that have been silent for long; called before each message.
    pub(super) fn prune(&mut self, now: Instant) {
        let due = |last: Instant| now.duration_since(last) >= MAX_SILENCE / 9;
        if !self.pruned_at.is_none_or(due) {
            return;
        }
        self.pruned_at = Some(now);
        self.tracked
            .retain(|_, process| now.duration_since(process.last_heartbeat_at) < MAX_SILENCE);
        self.admitted = self
            .tracked
            .values()
            .filter(|process| process.admitted)
            .count();
    }

    /// Returns whether this process may be passed to the library.
    pub(super) fn admit(&mut self, id: GossipId, heartbeat: u64, now: Instant) -> bool {
        let has_capacity = self.admitted < MAX_ADMITTED;
        let Some(process) = self.tracked.get_mut(&id) else {
            let admitted = self.admitted < ADMIT_ALL_BELOW;
            if self.tracked.len() < MAX_TRACKED {
                self.admitted += usize::from(admitted);
                let process = TrackedProcess {
                    heartbeat,
                    last_heartbeat_at: now,
                    admitted,
                };
                self.tracked.insert(id, process);
            }
            return admitted;
        };
        if heartbeat > process.heartbeat {
            process.heartbeat = heartbeat;
            process.last_heartbeat_at = now;
            self.admitted += usize::from(!process.admitted && has_capacity);
            process.admitted |= has_capacity;
        }
        process.admitted
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::super::clock;
    use super::*;

    fn process_id(generation: u64) -> GossipId {
        ("n1".into(), generation, (Ipv4Addr::LOCALHOST.into(), 1))
    }

    #[test]
    fn above_threshold_only_live_processes_are_admitted() {
        let (mut filter, start) = (ProcessFilter::default(), clock::instant());
        filter.prune(start);
        let threshold = ADMIT_ALL_BELOW as u64;
        let dead = (0..5_000).filter(|number| filter.admit(process_id(*number), 9, start));
        assert_eq!(dead.count(), ADMIT_ALL_BELOW);
        assert!(filter.tracked.len() <= MAX_TRACKED);
        assert!(
            !filter.admit(process_id(threshold), 9, start),
            "the heartbeat has not advanced"
        );
        assert!(
            filter.admit(process_id(threshold), 10, start),
            "the heartbeat has advanced"
        );
        let living = (0..4_000).filter(|number| filter.admit(process_id(*number), 11, start));
        assert_eq!(living.count(), MAX_ADMITTED);
        // A known process stays; one that has been silent for long makes space for another.
        let later = start + MAX_SILENCE / 2;
        assert!(filter.admit(process_id(1), 12, later));
        let end = start + MAX_SILENCE;
        filter.prune(end);
        assert_eq!((filter.admitted, filter.tracked.len()), (1, 1));
        assert!(filter.admit(process_id(9_999), 1, end));
    }
}
