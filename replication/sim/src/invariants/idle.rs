//! A session is not refused as idle if a reachable node has served it within its idle timeout. An
//! idle session is never destroyed.

use castor_engine::{Reply, TicketLiveness};

use super::{Invariant, InvariantResult};
use crate::ledger::{ClientOp, Ledger, LookupReason, UseRecord};
use crate::workload::ClientResponse;
use crate::world::{MS, SimNode, World};

/// Difference between clocks in a run without wrong clocks, milliseconds.
const MAX_SKEW_MS: u64 = 500;

/// After this long, links are up and heartbeats have been exchanged.
const LINK_SETTLE_TIME: u64 = 3_000 * MS;

pub(super) struct Idle;

impl Invariant for Idle {
    fn name(&self) -> &'static str {
        "idle"
    }

    fn on_response(
        &mut self,
        world: &World,
        ledger: &Ledger,
        response: &ClientResponse,
    ) -> InvariantResult {
        let (ClientOp::LookUp(index, reason), Reply::Found { complete, .. }) =
            (&response.request.op, &response.reply)
        else {
            return Ok(());
        };
        let request = &response.request;
        let (Some(session), Some(node)) = (
            ledger.sessions.get(*index),
            world.nodes[request.node]
                .as_ref()
                .filter(|n| n.process == request.process),
        ) else {
            return Ok(());
        };
        let now = node.store.ticket_time(world.mono(request.node));
        let idle = session.body.idle_ms;
        let refused = match node.store.find(&session.key) {
            // A peer had the session. All peers are queried next, before it could be refused.
            Some(_) if *reason == LookupReason::Unknown => false,
            Some(ticket) => ticket.liveness(now) == TicketLiveness::Idle,
            // An incomplete lookup leads to status 503, which is not a refusal.
            None => {
                let ended =
                    node.store.is_destroyed(&session.key) || session.body.hard_expiry <= now;
                *complete && !ended
            }
        };
        let exempt = idle == 0 || !request.ready || ledger.is_logout_requested(*index);
        if !refused || exempt {
            return Ok(());
        }
        let limit = (idle.saturating_sub(MAX_SKEW_MS)) * MS;
        // Ignore uses that completed after the query was sent.
        let recent = |usage: &&UseRecord| {
            usage.acked_at <= request.sent_at
                && world.now.saturating_sub(usage.requested_at) < limit
        };
        let reachable = |usage: &&UseRecord| {
            let is_running = world.nodes[usage.node]
                .as_ref()
                .is_some_and(|n| n.process == usage.process);
            let is_connected = usage.node == request.node
                || world.quiet_between(usage.node, request.node) > LINK_SETTLE_TIME;
            is_running && is_connected && world.is_ready(usage.node)
        };
        match session.uses.iter().filter(recent).find(reachable) {
            Some(usage) => Err(format!(
                "session {index} was refused as idle by node {}, and node {} had served it {} ms before; its limit is {idle} ms",
                request.node,
                usage.node,
                (world.now - usage.requested_at) / MS
            )),
            None => Ok(()),
        }
    }
    /// Checks that no session is destroyed without a logout.
    fn on_tick(&mut self, world: &World, ledger: &Ledger) -> InvariantResult {
        for (index, session) in ledger.sessions.iter().enumerate() {
            if session.logout_requested.is_some() {
                continue;
            }
            let ended = |(_, node): &(usize, &SimNode)| node.store.is_destroyed(&session.key);
            if let Some((i, _)) = world.running().find(ended) {
                return Err(format!(
                    "session {index} was destroyed on node {i} without a logout"
                ));
            }
        }
        Ok(())
    }
}
