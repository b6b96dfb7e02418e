//! Notes when each peer was last heard on its own link, so that a short pause of a process is not taken for its
//! death.
//!
//! Why: the failure detector learns how often a node is heard. When links have just come up, that is so often that it
//! would give a node up within a second, and a busy host may not run a process for that long. A peer counts as heard only
//! when it has proved to be that node and that incarnation: neither a successor at its address nor a third node speaks for
//! it.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use castor_proto::ids::Member;
use castor_proto::limits::MAX_MEMBERS;
use tokio::time::Instant;

/// When each peer was last heard.
#[derive(Debug, Default)]
pub(super) struct LastHeard {
    heard: Mutex<HashMap<Member, Instant>>,
}

impl LastHeard {
    fn lock(&self) -> MutexGuard<'_, HashMap<Member, Instant>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a linked peer was heard.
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

    /// The time until which the silence of this peer is too short to mean anything, if it is.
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
        let (tracker, start, a) = (LastHeard::default(), clock::instant(), member("a", 1));
        assert_eq!(tracker.grace_deadline(&a, start, GRACE), None);
        tracker.record(&a, start);
        let end = start + GRACE;
        let just_before = end - Duration::from_millis(1);
        assert_eq!(tracker.grace_deadline(&a, just_before, GRACE), Some(end));
        assert_eq!(tracker.grace_deadline(&a, end, GRACE), None);
        tracker.record(&a, just_before);
        assert!(tracker.grace_deadline(&a, end, GRACE).is_some());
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
