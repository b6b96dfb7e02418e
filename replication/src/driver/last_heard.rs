//! Records when each peer was last heard on its own link, so that a short pause is not mistaken for
//! a crash.
//!
//! The failure detector adapts to how often a node is heard. Right after links come up, that is so
//! often that it would declare a node dead within a second, and a busy host can stall a process for
//! that long. Only messages authenticated as that incarnation count, not those of a successor at
//! its address or of a third node.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use castor_proto::ids::Member;
use castor_proto::limits::MAX_MEMBERS;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct LastHeard {
    heard: Mutex<HashMap<Member, Instant>>,
}

impl LastHeard {
    fn lock(&self) -> MutexGuard<'_, HashMap<Member, Instant>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record(&self, peer: &Member, now: Instant) {
        let mut heard = self.lock();
        heard.insert(peer.clone(), now);
        if heard.len() > MAX_MEMBERS {
            let oldest = heard.iter().min_by_key(|(_, at)| **at);
            if let Some(oldest) = oldest.map(|(member, _)| member.clone()) {
                heard.remove(&oldest);
            }
        }
    }

    /// Returns the end of the peer's grace period, or `None` if it has passed.
    pub(super) fn grace_deadline(
        &self,
        peer: &Member,
        now: Instant,
        grace: Duration,
    ) -> Option<Instant> {
        let until = *self.lock().get(peer)? + grace;
        (now < until).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use castor_proto::ids::{Incarnation, NodeName};

    use super::super::clock;
    use super::*;

    const GRACE: Duration = Duration::from_millis(1_400);

    fn member(node: &str, incarnation: u128) -> Member {
        Member {
            node: NodeName::parse(node).unwrap(),
            incarnation: Incarnation(incarnation.to_be_bytes()),
        }
    }

    #[test]
    fn grace_period_runs_from_last_message() {
        let (tracker, start, peer) = (LastHeard::default(), clock::instant(), member("a", 1));
        assert_eq!(tracker.grace_deadline(&peer, start, GRACE), None);
        tracker.record(&peer, start);
        let end = start + GRACE;
        let just_before = end - Duration::from_millis(1);
        assert_eq!(tracker.grace_deadline(&peer, just_before, GRACE), Some(end));
        assert_eq!(tracker.grace_deadline(&peer, end, GRACE), None);
        tracker.record(&peer, just_before);
        assert!(tracker.grace_deadline(&peer, end, GRACE).is_some());
    }

    #[test]
    fn other_members_do_not_extend_grace_period() {
        let (tracker, start) = (LastHeard::default(), clock::instant());
        tracker.record(&member("a", 2), start);
        tracker.record(&member("b", 1), start);
        assert_eq!(tracker.grace_deadline(&member("a", 1), start, GRACE), None);
    }

    #[test]
    fn tracked_peers_are_limited_to_cluster_size() {
        let (tracker, start) = (LastHeard::default(), clock::instant());
        let limit = u64::try_from(MAX_MEMBERS).unwrap();
        for number in 0..=limit {
            let heard = start + Duration::from_millis(number);
            tracker.record(&member("a", number.into()), heard);
        }
        assert_eq!(tracker.grace_deadline(&member("a", 0), start, GRACE), None);
        assert!(
            tracker
                .grace_deadline(&member("a", 1), start, GRACE)
                .is_some()
        );
    }
}
