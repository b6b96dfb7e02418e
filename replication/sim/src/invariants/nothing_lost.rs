//! An acknowledged session survives as long as any process that held it at that time. Every ready
//! node has it, every node has it after healing, and no request that could be served is refused.

use castor_engine::{ClaimOutcome, CreateTicketError, EngineEvent, Reply};
use castor_proto::message::Phase;

use super::{Invariant, InvariantResult};
use crate::ledger::{ClientOp, Ledger, SessionIndex, SessionRecord};
use crate::workload::ClientResponse;
use crate::world::{MS, World};

/// After this long without a fault, two nodes have the same state.
const SETTLE_TIME: u64 = 10_000 * MS;

/// A session that was acknowledged longer ago than this is no longer in flight.
const MAX_FLIGHT_TIME: u64 = 500 * MS;

pub(super) struct NothingLost;

impl Invariant for NothingLost {
    fn name(&self) -> &'static str {
        "nothing_lost"
    }

    fn on_response(
        &mut self,
        world: &World,
        ledger: &Ledger,
        response: &ClientResponse,
    ) -> InvariantResult {
        let request = &response.request;
        let (index, subject) = match (&request.op, &response.reply) {
            (ClientOp::Issue(index), Reply::Issued(Err(CreateTicketError::SessionEnded))) => {
                (*index, "a new ticket")
            }
            (ClientOp::Claim(index, _), Reply::Claimed(ClaimOutcome::Destroyed)) => {
                let session = ledger.tickets.get(*index).map(|ticket| ticket.session);
                (session.unwrap_or(usize::MAX), "a ticket")
            }
            (ClientOp::LookUp(index, _), Reply::Found { complete: true, .. })
                if is_missing_after_lookup(world, ledger, response) =>
            {
                (*index, "a use")
            }
            _ => return Ok(()),
        };
        if request.ready && must_be_present(world, ledger, index, request.node) {
            return Err(format!(
                "{subject} of session {index} was refused as ended by node {}",
                request.node
            ));
        }
        Ok(())
    }

    /// A node that becomes ready must have everything that other ready nodes have, except changes
    /// in flight.
    fn on_event(
        &mut self,
        world: &World,
        ledger: &Ledger,
        i: usize,
        event: &EngineEvent,
    ) -> InvariantResult {
        let (EngineEvent::Phase(Phase::Ready), Some(node)) = (event, world.nodes[i].as_ref())
        else {
            return Ok(());
        };
        let age = world.now - node.started_at;
        for (index, session) in ledger.sessions.iter().enumerate() {
            let holder = world.running().find(|(h, other)| {
                *h != i
                    && session.holders.contains(&other.process)
                    && world.is_ready(*h)
                    && world.quiet_between(i, *h) >= age
            });
            let due =
                is_long_lived(ledger, index) && session.acked_at + MAX_FLIGHT_TIME < world.now;
            if let Some((h, _)) = holder.filter(|_| due)
                && !node.store.has_body(&session.key)
            {
                return Err(format!(
                    "node {i} is ready without session {index}, which node {h} holds"
                ));
            }
        }
        Ok(())
    }

    fn on_healed(&mut self, world: &World, ledger: &Ledger) -> InvariantResult {
        for (index, session) in ledger.sessions.iter().enumerate() {
            if !is_long_lived(ledger, index) || !ledger.survives(session, world) {
                continue;
            }
            for (i, node) in world.running() {
                match node.store.find(&session.key) {
                    Some(ticket)
                        if ticket.destroyed.is_none() || ledger.is_logout_requested(index) => {}
                    Some(_) => {
                        return Err(format!(
                            "session {index} was destroyed on node {i} without a logout"
                        ));
                    }
                    None => return Err(format!("session {index} is lost on node {i}")),
                }
            }
        }
        Ok(())
    }
}

/// Only long-lived sessions are checked.
fn is_long_lived(ledger: &Ledger, index: SessionIndex) -> bool {
    let session = ledger.sessions.get(index);
    session.is_some_and(|session| session.long_lived)
}

fn is_missing_after_lookup(world: &World, ledger: &Ledger, response: &ClientResponse) -> bool {
    let ClientOp::LookUp(index, _) = response.request.op else {
        return false;
    };
    let node = world.nodes[response.request.node].as_ref();
    match (node, ledger.sessions.get(index)) {
        (Some(node), Some(session)) => {
            node.process == response.request.process && !node.store.has_body(&session.key)
        }
        _ => false,
    }
}

fn must_be_present(world: &World, ledger: &Ledger, index: SessionIndex, node: usize) -> bool {
    let settled = |session: &SessionRecord| {
        world.running().any(|(h, other)| {
            session.holders.contains(&other.process)
                && (h == node || world.quiet_between(node, h) >= SETTLE_TIME)
        })
    };
    let session = ledger.sessions.get(index);
    // A ticket without its parent is of no use.
    let root = session.and_then(|session| session.parent);
    root.is_none_or(|root| must_be_present(world, ledger, root, node))
        && is_long_lived(ledger, index)
        && !ledger.is_logout_requested(index)
        && world.now.saturating_sub(session.map_or(0, |s| s.acked_at)) > SETTLE_TIME
        && session.is_some_and(settled)
}
