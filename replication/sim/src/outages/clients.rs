//! Sends requests to the serving nodes, and records what the replies promise.

use std::collections::BTreeMap;

use castor_engine::{Command, Destroyed, Durability, Reply, TokenRotation};
use castor_proto::delta::DestroyReason;
use castor_proto::ticket::{TicketId, TicketKey, TicketKind};

use super::invariants::is_live;
use super::{Flow, OutageRun, SECOND};
use crate::world::{MS, ProcessId, World, is_valid};

const REQUEST_INTERVAL: u64 = 50 * MS;

const MAX_LIFETIME_MS: u64 = 90_000;

/// Requests use only this many of the latest sessions and used tickets.
const RECENT_SESSIONS: usize = 60;
const RECENT_TICKETS: usize = 10;

/// The longest time for a request that waits only for healthy peers.
const MAX_QUIET_LATENCY: u64 = 200 * MS;

/// Longer than every timeout of a request.
const MAX_LATENCY: u64 = 5 * SECOND;

#[derive(Default)]
pub(super) struct Clients {
    pub(super) next_at: u64,
    pub(super) no_revocations_until: u64,
    pub(super) sessions: Vec<SessionRecord>,
    /// The number of revocations that a reply has promised.
    pub(super) revocations: u64,
    used_tickets: Vec<TicketId>,
    open: BTreeMap<u64, OpenRequest>,
}

/// A session or a grant. The times are true times.
pub(super) struct SessionRecord {
    pub(super) key: TicketKey,
    pub(super) created_at: u64,
    pub(super) expires_at: u64,
    pub(super) revocation: Revocation,
    kind: TicketKind,
    refresh_token: u64,
}

/// The strongest promise about the end of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Revocation {
    None,
    Requested,
    /// The reply was partial, but not volatile.
    Durable,
    Complete,
}

struct OpenRequest {
    operation: Operation,
    node: usize,
    process: ProcessId,
    sent_at: u64,
}

#[derive(Debug)]
enum Operation {
    Create,
    Issue,
    Claim(TicketId),
    Replay,
    Refresh(usize),
    Revoke(usize),
    /// The same on a node that lacks the session, which may be set aside.
    RevokeUnknown(usize),
    /// A login ends an earlier session.
    Replace,
}

impl OutageRun {
    pub(super) fn send_request(&mut self) {
        self.clients.next_at = self.world.now + self.random.exponential(REQUEST_INTERVAL);
        let Some(node) = self.random.pick(&self.serving_nodes()) else {
            return;
        };
        let used = &self.clients.used_tickets;
        let used = &used[used.len().saturating_sub(RECENT_TICKETS)..];
        let (operation, command) = match (self.random.below(8), self.random.pick(used)) {
            (0, Some(id)) => (
                Operation::Replay,
                World::new_claim(&id, 2, self.world.size()),
            ),
            (1, _) if self.random.once_in(3) => match self.draw_unknown_revocation(node) {
                Some(request) => request,
                None => return,
            },
            (1..7, _) => match self.draw_session_request(node) {
                Some(request) => request,
                None => return,
            },
            _ => {
                let lifetime_ms = self.random.between(10_000, MAX_LIFETIME_MS);
                (Operation::Create, World::new_session("ada", lifetime_ms, 0))
            }
        };
        self.send(node, operation, command);
    }

    /// Like a request handler, this does not know when the session expires.
    fn draw_unknown_revocation(&mut self, node: usize) -> Option<(Operation, Command)> {
        let store = &self.world.node(node).store;
        let sessions = &mut self.clients.sessions;
        let index = self.random.below(sessions.len().max(1) as u64) as usize;
        let session = sessions.get_mut(index)?;
        if store.entry(&session.key).is_some()
            || self.world.now > session.expires_at
            || self.world.now < self.clients.no_revocations_until
        {
            return None;
        }

        session.revocation = session.revocation.max(Revocation::Requested);
        let command = Command::Destroy {
            key: session.key,
            kind: session.kind,
            hard_expiry: store.ticket_time(self.world.mono(node)) + MAX_LIFETIME_MS,
            reason: DestroyReason::Logout,
            durability: Durability::Journaled,
        };
        Some((Operation::RevokeUnknown(index), command))
    }

    /// Uses a session that the node has.
    fn draw_session_request(&mut self, node: usize) -> Option<(Operation, Command)> {
        let sessions = &mut self.clients.sessions;
        let recent = sessions.len().saturating_sub(RECENT_SESSIONS)..sessions.len();
        let skipped = self.random.below(recent.len() as u64) as usize;
        let index = recent
            .skip(skipped)
            .find(|i| is_live(&self.world, node, &sessions[*i].key))?;
        let session = &mut sessions[index];
        let (key, presented) = (session.key, session.refresh_token);
        let entry = self.world.node(node).store.entry(&key)?;
        let (operation, durability) = match self.random.below(32) {
            0..5 if self.world.now < self.clients.no_revocations_until => return None,
            0..4 => (Operation::Revoke(index), Durability::Journaled),
            4 => (Operation::Replace, Durability::Replicated),
            _ if entry.kind == TicketKind::Pgt => {
                // After a lost reply the token is old, and ends the grant.
                if presented < entry.refresh_state().number {
                    session.revocation = session.revocation.max(Revocation::Requested);
                }
                return Some((
                    Operation::Refresh(index),
                    Command::Refresh { key, presented },
                ));
            }
            5..8 => return Some((Operation::Create, World::new_grant(key))),
            number => {
                let service = format!("https://app{}.example.org/", number % 6);
                return Some((Operation::Issue, World::new_ticket(key, &service)));
            }
        };
        session.revocation = session.revocation.max(Revocation::Requested);
        let command = Command::Destroy {
            key,
            kind: entry.kind,
            hard_expiry: entry.hard_expiry,
            reason: DestroyReason::Logout,
            durability,
        };
        Some((operation, command))
    }

    fn send(&mut self, node: usize, operation: Operation, command: Command) {
        let request = OpenRequest {
            operation,
            node,
            process: self.world.node(node).process,
            sent_at: self.world.now,
        };
        self.outcome.operations += 1;
        let id = self.world.command(node, command);
        self.clients.open.insert(id, request);
    }

    pub(super) fn on_reply(&mut self, id: u64, reply: Reply) -> Flow {
        let request = self.clients.open.remove(&id);
        let Some(request) = request.filter(|request| self.world.is_running(request.process)) else {
            return Flow::Continue(());
        };
        self.check_latency(&request)?;
        match (request.operation, reply) {
            (_, Reply::Created(Ok(created))) => {
                let lifetime_ms = created.body.hard_expiry.millis_since(created.body.created);
                self.clients.sessions.push(SessionRecord {
                    key: created.body.key(),
                    created_at: request.sent_at,
                    expires_at: request.sent_at + lifetime_ms * MS,
                    revocation: Revocation::None,
                    kind: created.body.kind(),
                    refresh_token: 1,
                });
            }
            (_, Reply::Issued(Ok(issued))) => {
                let claim = World::new_claim(&issued.body.id, 1, self.world.size());
                self.send(
                    request.node,
                    Operation::Claim(issued.body.id.clone()),
                    claim,
                );
            }
            (Operation::Claim(id), Reply::Claimed(outcome)) if is_valid(&outcome) => {
                self.clients.used_tickets.push(id);
            }
            (Operation::Replay, Reply::Claimed(outcome)) if is_valid(&outcome) => {
                return self.report(
                    "single_use",
                    format!("node {} accepts a used ticket", request.node),
                );
            }
            (Operation::Refresh(index), Reply::Refreshed(TokenRotation::Next(next))) => {
                self.clients.sessions[index].refresh_token = next;
            }
            (Operation::Revoke(index) | Operation::Refresh(index), Reply::Destroyed(result)) => {
                self.record_revocation(request.node, index, &result);
            }
            // A node that has started alone is like one that is cut off, unless all others name it.
            (Operation::RevokeUnknown(index), Reply::Destroyed(result))
                if result.missing == 0 || self.exposure.all_name_each_other =>
            {
                self.record_revocation(request.node, index, &result);
            }
            _ => return Flow::Continue(()),
        }
        self.outcome.successes += 1;
        Flow::Continue(())
    }

    fn record_revocation(&mut self, node: usize, index: usize, result: &Destroyed) {
        let (world, session) = (&self.world, &mut self.clients.sessions[index]);
        // A node without a journal neither gives nor awaits confirmations.
        let has_journal = world.node(node).has_journal;
        let is_unconfirmed = world
            .running()
            .any(|(i, peer)| !(has_journal && peer.has_journal) && is_live(world, i, &session.key));
        let promise = match result.missing {
            0 if has_journal => Revocation::Complete,
            _ if result.is_volatile || is_unconfirmed => return,
            _ => Revocation::Durable,
        };
        world.trace.log(world.now, || {
            format!("node {node} has revoked {:?}: {promise:?}", session.key)
        });
        session.revocation = session.revocation.max(promise);
        self.clients.revocations += 1;
    }

    fn check_latency(&mut self, request: &OpenRequest) -> Flow {
        let OpenRequest {
            operation,
            node,
            sent_at,
            ..
        } = request;
        let latency = self.world.now - sent_at;
        let is_quiet = |peer| self.world.quiet_between(*node, peer) > latency + 3 * SECOND;
        if latency <= MAX_QUIET_LATENCY
            || matches!(
                operation,
                Operation::Revoke(_) | Operation::RevokeUnknown(_) | Operation::Refresh(_)
            )
            || !(0..self.world.size()).all(is_quiet)
        {
            return Flow::Continue(());
        }
        self.report(
            "no_disk_wait",
            format!("{operation:?} took {} ms on node {node}", latency / MS),
        )
    }

    pub(super) fn check_open_requests(&mut self) -> Flow {
        let (world, open) = (&self.world, &mut self.clients.open);
        open.retain(|_, request| world.is_running(request.process));
        let is_overdue = |request: &&OpenRequest| {
            world.now > request.sent_at.max(world.frozen_until()) + MAX_LATENCY
        };
        let Some(request) = open.values().find(is_overdue) else {
            return Flow::Continue(());
        };
        let message = format!(
            "node {} does not answer {:?}",
            request.node, request.operation
        );
        self.report("no_disk_wait", message)
    }
}
