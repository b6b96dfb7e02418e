//! Sends requests that must fail.
//!
//! The probes use tickets that are used, expired, forged or meant for another service, and cookies
//! after a logout. They run at a fixed rate against the proxy and the nodes. The history checker
//! evaluates the responses.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::cas::TicketResponse;
use crate::clock;
use crate::harness::Harness;
use crate::lock::lock;
use crate::rng::SplitMix64;
use crate::schedule::{RequestSchedule, ScheduleSlot, SlotWorker, WorkerPool};
use crate::virtual_user::{LoginResponse, LogoutResponse, VirtualUser, validate};

/// The maximum number of tickets that are held until they expire.
const MAX_EXPIRING_TICKETS: usize = 4096;
/// How many used tickets and logged-out users are kept for replays.
const MAX_RETAINED: usize = 256;
/// Enough to keep the rate while some nodes are unresponsive.
const WORKERS: usize = 32;

/// The settings of the probes.
#[derive(Debug, Clone, Copy)]
pub struct ProbePlan {
    /// Attempts per second.
    pub per_second: f64,
    /// Time after which a ticket has certainly expired.
    pub expired_after: Duration,
    pub seed: u64,
}

/// Running probes.
pub struct NegativeProbes {
    shared: Arc<ProbeContext>,
    workers: WorkerPool<Arc<ProbeContext>>,
}

struct ProbeContext {
    harness: Harness,
    plan: ProbePlan,
    state: Mutex<ProbeState>,
}

struct ProbeState {
    rng: SplitMix64,
    expiring: VecDeque<(Instant, ProbeTicket)>,
    used: VecDeque<ProbeTicket>,
    logged_out: VecDeque<VirtualUser>,
}

#[derive(Clone)]
struct ProbeTicket {
    service: String,
    id: String,
}

impl NegativeProbes {
    /// Starts `count` attempts.
    pub fn start(harness: &Harness, plan: ProbePlan, count: u64) -> Self {
        let shared = Arc::new(ProbeContext {
            harness: harness.clone(),
            plan,
            state: Mutex::new(ProbeState {
                rng: SplitMix64::new(plan.seed),
                expiring: VecDeque::new(),
                used: VecDeque::new(),
                logged_out: VecDeque::new(),
            }),
        });
        let schedule = RequestSchedule::new(Some(plan.per_second)).with_limit(count);
        let workers = WorkerPool::start(schedule, vec![Arc::clone(&shared); WORKERS]);
        Self { shared, workers }
    }

    /// Waits until all attempts are made.
    ///
    /// # Errors
    /// Fails if a worker panicked.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.workers.join().await?;
        let expiring = std::mem::take(&mut lock(&self.shared.state).expiring);
        for (due, ticket) in expiring {
            clock::sleep_until(due).await;
            self.shared.validate(&ticket).await;
        }
        Ok(())
    }

    /// Stops starting attempts and waits for those in flight.
    pub async fn stop(mut self) {
        self.workers.stop().await;
    }
}

impl SlotWorker for Arc<ProbeContext> {
    async fn run(&mut self, slot: ScheduleSlot) {
        self.validate_expired().await;
        self.replay_old_credentials().await;
        let Some(mut user) = self.login().await else {
            return;
        };
        let Some(ticket) = self.request_ticket(&mut user, slot.index).await else {
            return;
        };
        match slot.index % 5 {
            0 => {
                self.validate(&ticket).await;
                self.validate(&ticket).await;
                self.retain_used(ticket);
            }
            1 => {
                let other = ProbeTicket {
                    service: format!("{}/other", ticket.service),
                    id: ticket.id.clone(),
                };
                self.validate(&other).await;
                self.validate(&ticket).await;
            }
            2 => {
                let id = self.forge(&ticket.id);
                let forged = ProbeTicket {
                    id,
                    ..ticket.clone()
                };
                self.validate(&forged).await;
                self.validate(&ticket).await;
            }
            3 => {
                let due = clock::monotonic() + self.plan.expired_after;
                let mut state = lock(&self.state);
                if state.expiring.len() < MAX_EXPIRING_TICKETS {
                    state.expiring.push_back((due, ticket));
                }
            }
            _ => self.probe_logout(user, slot.index).await,
        }
    }
}

impl ProbeContext {
    /// Returns the URL of the proxy or of a node.
    fn random_endpoint(&self) -> String {
        let count = u64::try_from(self.harness.cluster.nodes.len()).unwrap_or(1);
        let position = lock(&self.state).rng.next_u64() % (count + 1);
        let node = usize::try_from(position).unwrap_or(0).checked_sub(1);
        node.map_or_else(
            || self.harness.cluster.proxy_url.clone(),
            |node| self.harness.cluster.node(node).url.clone(),
        )
    }

    async fn validate(&self, ticket: &ProbeTicket) {
        let endpoint = self.random_endpoint();
        validate(&self.harness, &endpoint, &ticket.service, &ticket.id).await;
    }

    async fn validate_expired(&self) {
        let now = clock::monotonic();
        let due = {
            let mut state = lock(&self.state);
            let count = state
                .expiring
                .iter()
                .take_while(|(due, _)| *due <= now)
                .count();
            state.expiring.drain(..count).collect::<Vec<_>>()
        };
        for (_, ticket) in due {
            self.validate(&ticket).await;
        }
    }

    /// Replays a random used ticket and a random logged-out cookie.
    async fn replay_old_credentials(&self) {
        let (ticket, user) = {
            let mut state = lock(&self.state);
            let (a, b) = (state.rng.next_u64(), state.rng.next_u64());
            let pick = |number: u64, count: usize| {
                let count = u64::try_from(count).ok()?;
                usize::try_from(number.checked_rem(count)?).ok()
            };
            let used = pick(a, state.used.len());
            let logged_out = pick(b, state.logged_out.len());
            (
                used.and_then(|position| state.used.get(position).cloned()),
                logged_out.and_then(|position| state.logged_out.get(position).cloned()),
            )
        };
        if let Some(ticket) = ticket {
            self.validate(&ticket).await;
        }
        if let Some(mut user) = user {
            let endpoint = self.random_endpoint();
            user.request_ticket(&endpoint, &self.harness.service(0))
                .await;
        }
    }

    fn retain_used(&self, ticket: ProbeTicket) {
        let mut state = lock(&self.state);
        state.used.push_back(ticket);
        if state.used.len() > MAX_RETAINED {
            state.used.pop_front();
        }
    }

    async fn login(&self) -> Option<VirtualUser> {
        let mut user = VirtualUser::new(&self.harness);
        let response = self.harness.try_login(&mut user).await;
        matches!(response, LoginResponse::Success).then_some(user)
    }

    async fn request_ticket(&self, user: &mut VirtualUser, index: u64) -> Option<ProbeTicket> {
        let (endpoint, service) = (self.random_endpoint(), self.harness.service(index));
        match user.request_ticket(&endpoint, &service).await {
            TicketResponse::Ticket(id) => Some(ProbeTicket { service, id }),
            _ => None,
        }
    }

    /// Returns `id` with one character of its random part changed.
    fn forge(&self, id: &str) -> String {
        let prefix_len = id.splitn(3, '-').take(2).map(|part| part.len() + 1).sum();
        let count = u64::try_from(id.len().saturating_sub(prefix_len)).unwrap_or(0);
        let number = lock(&self.state).rng.next_u64();
        let position =
            prefix_len + usize::try_from(number.checked_rem(count).unwrap_or(0)).unwrap_or(0);
        let change = |(index, c): (usize, char)| match c {
            _ if index != position => c,
            'a' => 'b',
            _ => 'a',
        };
        id.char_indices().map(change).collect()
    }

    /// Logs out and immediately tries the cookie at every node.
    /// [`ProbeContext::replay_old_credentials`] tries it again later.
    async fn probe_logout(&self, mut user: VirtualUser, index: u64) {
        let endpoint = self.random_endpoint();
        if !matches!(user.logout(&endpoint).await, LogoutResponse::Success) {
            return;
        }
        let service = self.harness.service(index);
        for node in &self.harness.cluster.nodes {
            user.request_ticket(&node.url, &service).await;
        }
        let mut state = lock(&self.state);
        state.logged_out.push_back(user);
        if state.logged_out.len() > MAX_RETAINED {
            state.logged_out.pop_front();
        }
    }
}
