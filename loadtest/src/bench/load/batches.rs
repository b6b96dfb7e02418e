//! Measures validations or logouts in isolation.
//!
//! Each round creates a batch of tickets or sessions and then consumes it. Only the second phase is
//! timed. There is no fixed rate, because tickets would expire and each session costs a password
//! check.

use std::pin::pin;
use std::time::{Duration, Instant};

use super::worker::LoadWorker;
use super::{LoadOperation, LoadPlan, LoadResult};
use crate::stop::StopSignal;
use crate::virtual_user::VirtualUser;
use crate::{clock, concurrent};

/// Well below the ticket lifetime of ten seconds.
const PREPARE_TIME: Duration = Duration::from_millis(1500);
/// Avoids sending expired tickets to a server that validates much more slowly than it issues.
const MAX_TICKET_AGE: Duration = Duration::from_secs(7);
const WARMUP_ROUNDS: u32 = 1;
/// Limits the whole run to a multiple of the measured time, because logins are much slower than
/// logouts.
const MAX_DURATION_FACTOR: u32 = 4;

enum PreparedItem {
    /// An operation index and its ticket.
    Ticket(u64, String),
    Session(VirtualUser),
}

pub(super) async fn run(
    mut workers: Vec<LoadWorker>,
    plan: &LoadPlan,
    stop: &StopSignal,
) -> anyhow::Result<LoadResult> {
    let mut measured_time = Duration::ZERO;
    let mut round = 0;
    let deadline = clock::monotonic() + plan.duration * MAX_DURATION_FACTOR;
    let should_continue = |measured_time, round| {
        round <= WARMUP_ROUNDS || (measured_time < plan.duration && clock::monotonic() < deadline)
    };
    while should_continue(measured_time, round) && !stop.is_set() {
        let until = clock::monotonic() + PREPARE_TIME;
        let operation = plan.operation;
        let batch = concurrent::try_map(usize::MAX, workers, |worker| {
            worker.prepare(operation, until, stop.clone())
        });
        let batch = batch.await?;
        let is_measured = round >= WARMUP_ROUNDS;
        let start = clock::monotonic();
        let expiry = until - PREPARE_TIME + MAX_TICKET_AGE;
        let tasks = concurrent::try_map(usize::MAX, batch, |(worker, batch)| {
            worker.consume_batch(
                batch,
                expiry,
                is_measured.then(|| plan.clone()),
                stop.clone(),
            )
        });
        workers = tasks.await?;
        if is_measured {
            measured_time += clock::since(start);
        }
        round += 1;
    }
    let mut total = LoadResult::default();
    for worker in workers {
        total.merge(&worker.into_result());
    }
    total.seconds = measured_time.as_secs_f64();
    Ok(total)
}

impl LoadWorker {
    async fn prepare(
        mut self,
        operation: LoadOperation,
        until: Instant,
        stop: StopSignal,
    ) -> anyhow::Result<(Self, Vec<PreparedItem>)> {
        let mut items = Vec::new();
        let mut stopped = pin!(stop.wait());
        let mut index = self.first_index();
        while clock::monotonic() < until && !stop.is_set() {
            let item = tokio::select! {
                biased;
                item = self.prepare_item(operation, index) => item,
                () = &mut stopped => break,
            };
            items.extend(item);
            index += 1;
        }
        Ok((self, items))
    }

    async fn prepare_item(&mut self, operation: LoadOperation, index: u64) -> Option<PreparedItem> {
        if operation == LoadOperation::Logout {
            return self.create_session().await.map(PreparedItem::Session);
        }
        let ticket = self.issue(index).await?;
        Some(PreparedItem::Ticket(index, ticket))
    }

    /// Validates the tickets or ends the sessions. `plan` is `None` during the warmup, which is not
    /// measured.
    async fn consume_batch(
        mut self,
        items: Vec<PreparedItem>,
        until: Instant,
        plan: Option<LoadPlan>,
        stop: StopSignal,
    ) -> anyhow::Result<Self> {
        let mut stopped = pin!(stop.wait());
        for item in items {
            let start = clock::monotonic();
            if start >= until || stop.is_set() {
                break;
            }
            let failures_before = self.failure_count();
            let is_correct = tokio::select! {
                biased;
                is_correct = self.consume_item(&item) => is_correct,
                () = &mut stopped => break,
            };
            let Some(plan) = &plan else {
                continue;
            };
            let latency = clock::since(start);
            if is_correct {
                self.record_batched(plan.operation, latency);
            }
            plan.report_progress(self.failure_count() - failures_before);
        }
        Ok(self)
    }

    async fn consume_item(&mut self, item: &PreparedItem) -> bool {
        match item {
            PreparedItem::Ticket(index, ticket) => self.validate(*index, 1, ticket, false).await,
            PreparedItem::Session(user) => self.end_session(user).await,
        }
    }
}
