//! A destroyed session stays destroyed.
//!
//! When a logout is acknowledged, every peer that it reports as informed has the tombstone. These
//! peers no longer accept the session or vote for its tickets, and the session never reappears.

use castor_engine::{Destroyed, EngineEvent, Reply};
use castor_proto::ids::Member;
use castor_proto::message::Phase;

use super::{Invariant, InvariantResult};
use crate::ledger::{ClientOp, Ledger, SessionIndex, SessionRecord};
use crate::workload::ClientResponse;
use crate::world::{MS, SimNode, World, is_valid};

/// After this long without a fault, two nodes have the same state.
const SETTLE_TIME: u64 = 10_000 * MS;

/// Nodes delete expired tickets at different times, so tickets this close to their expiry are
/// ignored.
const EXPIRY_MARGIN_MS: u64 = 10_000;

/// A change that was acknowledged longer ago than this is no longer in flight.
const MAX_FLIGHT_TIME: u64 = 500 * MS;

pub(super) struct NoResurrection;

impl Invariant for NoResurrection {
    fn name(&self) -> &'static str {
        "no_resurrection"
    }

    fn on_response(
        &mut self,
        world: &World,
        ledger: &Ledger,
        response: &ClientResponse,
    ) -> InvariantResult {
        match (&response.request.op, &response.reply) {
            (
                ClientOp::Logout(index, alive) | ClientOp::Refresh(index, _, alive),
                Reply::Destroyed(destroyed),
            ) => check_logout_replicated(world, ledger, response, *index, alive, destroyed),
            (ClientOp::Claim(index, claim), Reply::Claimed(outcome)) if is_valid(outcome) => {
                let Some(ticket) = ledger.tickets.get(*index) else {
                    return Ok(());
                };
                let first_sent = ticket.first_sent.get(claim).copied().unwrap_or(0);
                let view = &ticket.body.view;
                for session in ended_before(ledger, ticket.session, first_sent) {
                    check_acceptance(world, session, response, view)
                        .map_err(|reason| format!("ticket {index}, claim {claim}: {reason}"))?;
                }
                Ok(())
            }
            (ClientOp::Issue(index), Reply::Issued(Ok(_))) => {
                for session in ended_before(ledger, *index, response.request.sent_at) {
                    check_acceptance(world, session, response, &[])
                        .map_err(|reason| format!("a new ticket of session {index}: {reason}"))?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// When a node becomes ready, it must not have a live session whose logout was acknowledged and
    /// is known to other ready nodes.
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
            let due = session
                .logout_acked
                .is_some_and(|at| at + MAX_FLIGHT_TIME < world.now);
            if !due || !session.long_lived || !node.store.has_body(&session.key) {
                continue;
            }
            let has_tombstone = |(h, other): &(usize, &SimNode)| {
                session.tombstone_holders.contains(&other.process)
                    && world.is_ready(*h)
                    && world.quiet_between(i, *h) >= age
            };
            if let Some((h, _)) = world.running().find(has_tombstone)
                && !node.store.is_destroyed(&session.key)
            {
                return Err(format!(
                    "node {i} is ready without the tombstone of session {index}, which node {h} has"
                ));
            }
        }
        Ok(())
    }

    fn on_healed(&mut self, world: &World, ledger: &Ledger) -> InvariantResult {
        for (index, session) in ledger.sessions.iter().enumerate() {
            let remembered = session
                .tombstone_holders
                .iter()
                .any(|process| world.is_running(*process));
            let expires_soon = session.body.hard_expiry < world.ticket_time() + EXPIRY_MARGIN_MS;
            if expires_soon || !remembered {
                continue;
            }
            for (i, node) in world.running() {
                if !node.store.is_destroyed(&session.key) {
                    return Err(format!("session {index} has no tombstone on node {i}"));
                }
            }
        }
        Ok(())
    }
}

/// If the reply reports no missing peer, every peer that was considered alive throughout must have
/// the tombstone.
fn check_logout_replicated(
    world: &World,
    ledger: &Ledger,
    response: &ClientResponse,
    index: SessionIndex,
    alive: &[Member],
    destroyed: &Destroyed,
) -> InvariantResult {
    let request = &response.request;
    let Some(session) = ledger
        .sessions
        .get(index)
        .filter(|_| destroyed.missing == 0)
    else {
        return Ok(());
    };
    if !world.is_running(request.process) {
        return Ok(());
    }
    let still_alive = crate::workload::believed_alive(world, request.node);
    let lacks_tombstone = |peer: &SimNode| {
        alive.contains(&peer.member)
            && still_alive.contains(&peer.member)
            && !peer.store.is_destroyed(&session.key)
    };
    let expires_soon = session.body.hard_expiry < world.ticket_time() + 10_000;
    match world.running().find(|(_, peer)| lacks_tombstone(peer)) {
        Some((i, _)) if !expires_soon => Err(format!(
            "the logout of session {index} was reported as complete, but node {i} has no tombstone"
        )),
        _ => Ok(()),
    }
}

/// Returns those of the session and its ancestors whose logout was acknowledged before `time`.
fn ended_before(ledger: &Ledger, index: SessionIndex, time: u64) -> Vec<&SessionRecord> {
    let mut ended = Vec::new();
    let mut next = Some(index);
    while let Some(session) = next.and_then(|index| ledger.sessions.get(index)) {
        if session.logout_acked.is_some_and(|at| at < time) {
            ended.push(session);
        }
        next = session.parent;
    }
    ended
}

/// Checks a request that was accepted after an acknowledged logout. This is allowed only if neither
/// the responding node nor a majority of the view had the tombstone.
fn check_acceptance(
    world: &World,
    session: &SessionRecord,
    response: &ClientResponse,
    view: &[Member],
) -> InvariantResult {
    let request = &response.request;
    if session.tombstone_holders.contains(&request.process) {
        return Err(format!(
            "node {} knew that the session had ended",
            request.node
        ));
    }
    let had_tombstone = |member: &&Member| {
        world
            .process_of(member)
            .is_some_and(|process| session.tombstone_holders.contains(&process))
    };
    let informed = view.iter().filter(had_tombstone).count();
    if !view.is_empty() && view.len() - informed <= view.len() / 2 {
        return Err("a majority of its view knew that the session had ended".into());
    }
    let connected = |(i, node): (usize, &SimNode)| {
        session.tombstone_holders.contains(&node.process)
            && world.quiet_between(request.node, i) > SETTLE_TIME
    };
    // This holds even if all informed nodes are gone, because a node that started later received
    // the session only together with its tombstone.
    let restarted = world.nodes[request.node].as_ref().filter(|node| {
        let started_later = session
            .logout_acked
            .is_some_and(|ended| ended < node.started_at);
        node.process == request.process && started_later
    });
    let is_informed = restarted.is_some() || world.running().any(connected);
    if session.logout_reached_all && is_informed && request.ready {
        return Err("every node knew that the session had ended".into());
    }
    Ok(())
}
