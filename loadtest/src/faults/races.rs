//! Validates the same ticket at two nodes simultaneously while faults are injected.
//!
//! Races run in an open loop and cycle through all issuers and pairs of nodes. A race may end
//! without a winner if the fault affects one of its nodes, but must never have two winners. This
//! module only counts the results.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde::Serialize;

use crate::bench::race::validate_concurrently;
use crate::cas::TicketResponse;
use crate::cas::validation::ValidationResponse;
use crate::cluster::NodeInfo;
use crate::harness::Harness;
use crate::lock::lock;
use crate::schedule::{RequestSchedule, ScheduleSlot, SlotWorker, WorkerPool};
use crate::virtual_user::VirtualUser;

/// Enough to keep the rate while some nodes are slow.
const WORKERS: usize = 192;

/// The results of the races.
#[derive(Debug, Clone, Default, Serialize)]
pub struct RaceCounts {
    /// Exactly one of the two validations was accepted.
    pub won: u64,
    /// Both were accepted.
    #[serde(rename = "twice")]
    pub accepted_twice: u64,
    /// Both were refused, although no other request had the ticket.
    pub refused: u64,
    /// Neither was accepted, and at least one got a 5xx or no response.
    pub undecided: u64,
    /// There was no ticket, or no connection to one of the nodes.
    #[serde(rename = "not_begun")]
    pub not_started: u64,
    /// Races that needed a winner, because no active fault affected their nodes.
    #[serde(rename = "due")]
    pub required: u64,
    /// Required races that were undecided or did not start.
    #[serde(rename = "unexcused")]
    pub required_failures: u64,
}

/// Running races.
pub struct RaceLoad {
    shared: Arc<RaceState>,
    workers: WorkerPool<Arc<RaceState>>,
}

struct RaceState {
    harness: Harness,
    users: Vec<VirtualUser>,
    /// Nodes that the fault affects.
    affected_nodes: Vec<usize>,
    fault_active: AtomicBool,
    counts: Mutex<RaceCounts>,
}

impl RaceLoad {
    /// Starts racing tickets of `users`. `affected_nodes` are the nodes that the coming fault will
    /// affect.
    pub fn start(
        harness: &Harness,
        per_second: f64,
        users: Vec<VirtualUser>,
        affected_nodes: Vec<usize>,
    ) -> Self {
        let shared = Arc::new(RaceState {
            harness: harness.clone(),
            users,
            affected_nodes,
            fault_active: AtomicBool::new(false),
            counts: Mutex::default(),
        });
        let schedule = RequestSchedule::new(Some(per_second));
        let workers = WorkerPool::start(schedule, vec![Arc::clone(&shared); WORKERS]);
        Self { shared, workers }
    }

    pub fn set_fault_active(&self, active: bool) {
        self.shared.fault_active.store(active, Ordering::Relaxed);
    }

    /// Stops the load and waits for the races in flight.
    pub async fn stop(mut self) -> RaceCounts {
        self.workers.stop().await;
        lock(&self.shared.counts).clone()
    }
}

/// The nodes of race `index` among `nodes`: the issuer, and the two that validate.
fn race_nodes(index: u64, nodes: usize) -> [usize; 3] {
    // Thirty nodes allow 26,100 combinations. A prime stride reaches all of them and spreads out a
    // short run.
    let index = usize::try_from(index.wrapping_mul(7_919)).unwrap_or(0);
    let (issuer, round) = (index % nodes, index / nodes);
    let first = round % nodes;
    let second = first + 1 + round / nodes % (nodes - 1);
    [issuer, first, second % nodes]
}

impl SlotWorker for Arc<RaceState> {
    async fn run(&mut self, slot: ScheduleSlot) {
        let was_active = self.is_fault_active();
        let responses = self.race(slot).await;
        let may_fail =
            (was_active || self.is_fault_active()) && self.involves_affected_node(slot.index);
        lock(&self.counts).record(responses.as_deref(), may_fail);
    }
}

impl RaceState {
    fn is_fault_active(&self) -> bool {
        self.fault_active.load(Ordering::Relaxed)
    }

    fn involves_affected_node(&self, index: u64) -> bool {
        let nodes = race_nodes(index, self.harness.cluster.nodes.len());
        nodes.iter().any(|node| self.affected_nodes.contains(node))
    }

    /// Runs one race. Returns `None` if it could not start.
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
    /// `responses` is `None` if the race did not start.
    fn record(&mut self, responses: Option<&[ValidationResponse]>, may_fail: bool) {
        let failures_before = self.undecided + self.not_started;
        let valid =
            |response: &&ValidationResponse| matches!(response, ValidationResponse::Success { .. });
        let refused =
            |response: &ValidationResponse| matches!(response, ValidationResponse::Refused { .. });
        match responses.map(|responses| (responses.iter().filter(valid).count(), responses)) {
            None => self.not_started += 1,
            Some((0, responses)) if responses.iter().all(refused) => self.refused += 1,
            Some((0, _)) => self.undecided += 1,
            Some((1, _)) => self.won += 1,
            Some(_) => self.accepted_twice += 1,
        }
        if !may_fail {
            self.required += 1;
            self.required_failures += self.undecided + self.not_started - failures_before;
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
