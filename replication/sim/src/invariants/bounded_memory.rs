//! Operations, service tickets and sessions stay within their limits, the gauges are accurate, and
//! expired tickets are deleted.

use castor_proto::ticket::TicketKind;

use super::{Invariant, InvariantResult};
use crate::ledger::Ledger;
use crate::plan::{EngineLimits, SimPlan};
use crate::world::{SimNode, World};

/// How soon after its expiry a ticket must be deleted.
const MAX_DELETION_DELAY_MS: u64 = 8_000;

pub(super) struct BoundedMemory {
    limits: EngineLimits,
    cluster_size: usize,
}

impl BoundedMemory {
    pub(super) fn new(plan: &SimPlan) -> Self {
        Self {
            limits: plan.limits,
            cluster_size: plan.size,
        }
    }

    /// The allowance for comparisons and shard requests, which no client started.
    fn internal_operations(&self) -> usize {
        9 * self.cluster_size
    }

    fn check_limits(&self, i: usize, node: &SimNode) -> InvariantResult {
        let status = node.engine.status();
        let limit = self.limits.max_operations + self.internal_operations();
        if status.operations > limit {
            return Err(format!(
                "node {i} has {} pending operations",
                status.operations
            ));
        }
        if status.single_use_tickets > self.limits.max_single_use {
            return Err(format!(
                "node {i} holds {} single-use tickets",
                status.single_use_tickets
            ));
        }
        // During a partition, each side may have reached the limit separately.
        let gauges = node.store.gauges();
        let limit = self.limits.max_entries.saturating_add(8) * self.cluster_size;
        for kind in [TicketKind::Tgt, TicketKind::Pgt] {
            let (live, stored) = (gauges.tickets(kind), gauges.entries(kind));
            let exceeds = |count, limit| usize::try_from(count).is_ok_and(|count| count > limit);
            if exceeds(live, limit) || exceeds(stored, limit.saturating_mul(2)) {
                return Err(format!(
                    "node {i} holds {live} live tickets of the kind {kind:?}, {stored} including tombstones"
                ));
            }
        }
        Ok(())
    }
}

impl Invariant for BoundedMemory {
    fn name(&self) -> &'static str {
        "bounded_memory"
    }

    fn on_tick(&mut self, world: &World, _: &Ledger) -> InvariantResult {
        world
            .running()
            .try_for_each(|(i, node)| self.check_limits(i, node))
    }

    fn on_healed(&mut self, world: &World, _: &Ledger) -> InvariantResult {
        for (i, node) in world.running() {
            self.check_limits(i, node)?;
            let status = node.engine.status();
            // By now every operation that a client started has finished or timed out.
            if status.operations > 2 * self.cluster_size {
                return Err(format!(
                    "node {i} has {} operations left",
                    status.operations
                ));
            }
            let now = node.store.ticket_time(world.mono(i));
            let (mut expired, mut live, mut entries) = (0, 0, 0);
            node.store.visit_all(&mut |entry| {
                entries += 1;
                expired += usize::from(entry.hard_expiry + MAX_DELETION_DELAY_MS < now);
                live += i64::from(entry.body.is_some() && entry.destroyed.is_none());
                true
            });
            if expired > 0 {
                return Err(format!("node {i} keeps {expired} expired entries"));
            }
            let gauges = node.store.gauges();
            let counted = gauges.tickets(TicketKind::Tgt) + gauges.tickets(TicketKind::Pgt);
            if counted != live {
                return Err(format!(
                    "node {i} counts {counted} sessions and holds {live}"
                ));
            }
            if node.store.len() != entries {
                let len = node.store.len();
                return Err(format!("node {i} counts {len} entries and holds {entries}"));
            }
            let weight = node.store.recount_bytes();
            if gauges.bytes() < weight
                || (status.single_use_tickets == 0 && gauges.bytes() != weight)
            {
                let bytes = gauges.bytes();
                return Err(format!("node {i} counts {bytes} bytes and holds {weight}"));
            }
        }
        Ok(())
    }
}
