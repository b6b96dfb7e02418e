//! Races during faults: the same ticket at two nodes at the same moment.
//!
//! Promises: open loop at a fixed rate; each node issues in turn and each pair of nodes races in turn;
//! the connections are open before the requests are released; every race is counted by its result, and
//! by whether the fault excuses that neither request was accepted. Does not: judge. Nothing excuses
//! two accepted requests; the history shows them, too.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde::Serialize;
use tokio::task::JoinSet;

use crate::bench::race::validate_concurrently;
use crate::cas::TicketResponse;
use crate::cas::validation::ValidationResponse;
use crate::cluster::NodeInfo;
use crate::harness::Harness;
use crate::lock::lock;
use crate::schedule::{RequestSchedule, ScheduleSlot};
use crate::virtual_user::VirtualUser;

/// Enough to keep the rate while some nodes are slow.
const WORKERS: usize = 192;

/// The results of the races.
#[derive(Debug, Clone, Default, Serialize)]
pub struct RaceCounts {
    /// One of the two was accepted.
    pub won: u64,
    /// Both were accepted.
    #[serde(rename = "twice")]
    pub accepted_twice: u64,
    /// Both were refused, although no other request had the ticket.
    pub refused: u64,
    /// None was accepted, and at least one had no answer or 5xx.
    pub undecided: u64,
    /// There was no ticket, or no connection to one of the nodes.
    #[serde(rename = "not_begun")]
    pub not_started: u64,
    /// Races in which one request had to be accepted: without a fault, or between nodes that it does
    /// not affect.
    #[serde(rename = "due")]
    pub required: u64,
    /// Undecided races and those that could not begin, among these.
    #[serde(rename = "unexcused")]
    pub required_failures: u64,
}

/// Running races.
pub struct RaceLoad {
    shared: Arc<RaceState>,
    workers: JoinSet<()>,
}

struct RaceState {
    harness: Harness,
    users: Vec<VirtualUser>,
    schedule: RequestSchedule,
    /// Nodes that the fault affects.
    affected_nodes: Vec<usize>,
    fault_active: AtomicBool,
    counts: Mutex<RaceCounts>,
}

impl RaceLoad {
    /// Starts this many races a second, with tickets of these people; a later fault affects these
    /// nodes.
    pub fn start(
        harness: &Harness,
        per_second: f64,
        users: Vec<VirtualUser>,
        affected_nodes: Vec<usize>,
    ) -> Self {
        let shared = Arc::new(RaceState {
            harness: harness.clone(),
            users,
            schedule: RequestSchedule::new(u64::MAX, Some(per_second)),
            affected_nodes,
            fault_active: AtomicBool::new(false),
            counts: Mutex::default(),
        });
        let mut workers = JoinSet::new();
        for _ in 0..WORKERS {
            let shared = Arc::clone(&shared);
            workers.spawn(async move {
                while let Some(slot) = shared.schedule.next_slot().await {
                    let was_active = shared.is_fault_active();
                    let responses = shared.race(slot).await;
                    let may_fail = (was_active || shared.is_fault_active())
                        && shared.involves_affected_node(slot.index);
                    lock(&shared.counts).record(responses.as_deref(), may_fail);
                }
            });
        }
        Self { shared, workers }
    }

    /// Sets whether the fault is active.
    pub fn set_fault_active(&self, active: bool) {
        self.shared.fault_active.store(active, Ordering::Relaxed);
    }

    /// Ends the races; those under way are finished.
    pub async fn stop(mut self) -> RaceCounts {
        self.shared.schedule.stop();
        while self.workers.join_next().await.is_some() {}
        lock(&self.shared.counts).clone()
    }
}

/// The nodes of race `index` among `nodes`: the issuer, and the two that validate.
fn race_nodes(index: u64, nodes: usize) -> [usize; 3] {
    // Thirty nodes have 26,100 different races. Steps of a prime reach each of them, and a short run gets a mixture.
    let index = usize::try_from(index.wrapping_mul(7_919)).unwrap_or(0);
    let (issuer, round) = (index % nodes, index / nodes);
    let first = round % nodes;
    let second = first + 1 + round / nodes % (nodes - 1);
    [issuer, first, second % nodes]
}

impl RaceState {
    fn is_fault_active(&self) -> bool {
        self.fault_active.load(Ordering::Relaxed)
    }

    fn involves_affected_node(&self, index: u64) -> bool {
        let nodes = race_nodes(index, self.harness.cluster.nodes.len());
        nodes.iter().any(|node| self.affected_nodes.contains(node))
    }

    /// `None` for a race that could not begin.
    async fn race(&self, slot: ScheduleSlot) -> Option<Vec<ValidationResponse>> {
        let cluster = &self.harness.cluster;
        let position = slot.index % u64::try_from(self.users.len()).ok()?.max(1);
        let mut user = self.users.get(usize::try_from(position).ok()?)?.clone();
        let [issuer, first, second] = race_nodes(slot.index, cluster.nodes.len());
        let service = self.harness.service(slot.index);
        let response = user
            .request_ticket(&cluster.node(issuer).url, &service)
            .await;
        let TicketResponse::Ticket(ticket) = response else {
            return None;
        };
        let validators: [&NodeInfo; 2] = [cluster.node(first), cluster.node(second)];
        let result = validate_concurrently(&self.harness, &validators, &service, &ticket).await;
        result.ok().map(|(responses, _)| responses)
    }
}

impl RaceCounts {
    /// Counts a race with its two answers, if it began.
    fn record(&mut self, responses: Option<&[ValidationResponse]>, may_fail: bool) {
        let before = self.undecided + self.not_started;
        let valid =
            |response: &&ValidationResponse| matches!(response, ValidationResponse::Success { .. });
        let refused =
            |response: &ValidationResponse| matches!(response, ValidationResponse::Refused { .. });
        match responses.map(|all| (all.iter().filter(valid).count(), all)) {
            None => self.not_started += 1,
            Some((0, all)) if all.iter().all(refused) => self.refused += 1,
            Some((0, _)) => self.undecided += 1,
            Some((1, _)) => self.won += 1,
            Some(_) => self.accepted_twice += 1,
        }
        if !may_fail {
            self.required += 1;
            self.required_failures += self.undecided + self.not_started - before;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_issuer_meets_every_pair_of_different_nodes() {
        for nodes in 2..=5 {
            let all: BTreeSet<[usize; 3]> =
                (0..1_000).map(|index| race_nodes(index, nodes)).collect();
            assert_eq!(all.len(), nodes * nodes * (nodes - 1));
            assert!(all.iter().all(|[_, first, second]| first != second));
            assert!(all.iter().flatten().all(|position| *position < nodes));
        }
    }

    #[test]
    fn race_without_winner_is_tolerated_only_during_a_fault() {
        let refused = || ValidationResponse::Refused {
            code: "INVALID_TICKET".to_owned(),
        };
        let mut counts = RaceCounts::default();
        counts.record(None, true);
        counts.record(
            Some(&[ValidationResponse::Unavailable(503), refused()]),
            true,
        );
        assert_eq!((counts.required, counts.required_failures), (0, 0));
        counts.record(None, false);
        counts.record(
            Some(&[ValidationResponse::Unavailable(503), refused()]),
            false,
        );
        assert_eq!((counts.required, counts.required_failures), (2, 2));
        counts.record(Some(&[refused(), refused()]), false);
        assert_eq!((counts.required, counts.required_failures), (3, 2));
        assert_eq!(
            (counts.not_started, counts.undecided, counts.refused),
            (2, 2, 1)
        );
    }
}
