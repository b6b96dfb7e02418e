//! Records responses in the ledger, and schedules the follow-up requests.

use std::collections::BTreeSet;
use std::sync::Arc;

use castor_engine::{Created, Reply, TicketLiveness, TokenRotation};
use castor_proto::ids::Member;
use castor_proto::ticket::TicketBody;

use super::{ClientAction, ClientResponse, Workload};
use crate::ledger::{ClientOp, LookupReason, OpenRequest, SessionRecord, TicketRecord, UseRecord};
use crate::world::{MS, ProcessId, SimNode, World, is_valid};

const MAX_RECORDED_USES: usize = 8;

/// A session with a longer lifetime than this outlives every run. Only such sessions are compared
/// between nodes.
const LONG_LIVED_MS: u64 = 7_000_000;

/// The peers that a node believes alive. A suspended process handles a request when it resumes, and
/// may believe by then that all others are dead.
pub(crate) fn believed_alive(world: &World, i: usize) -> Vec<Member> {
    let node = world.nodes[i].as_ref().filter(|_| !world.is_frozen(i));
    let peers = node.into_iter().flat_map(|node| node.engine.status().peers);
    peers
        .filter(|peer| peer.alive == Some(true))
        .filter_map(|peer| peer.member)
        .collect()
}

impl Workload {
    /// Collects the new responses, and schedules their follow-up requests.
    pub fn collect_responses(&mut self, world: &mut World) -> Vec<ClientResponse> {
        let mut responses = Vec::new();
        for (command_id, reply) in std::mem::take(&mut world.replies) {
            let Some(request) = self.ledger.pending.remove(&command_id) else {
                continue;
            };
            let index = self.record_reply(world, &request, &reply);
            responses.push(ClientResponse {
                request,
                reply,
                index,
            });
        }
        responses
    }

    fn record_reply(
        &mut self,
        world: &mut World,
        request: &OpenRequest,
        reply: &Reply,
    ) -> Option<usize> {
        match (&request.op, reply) {
            (ClientOp::Create(parent), Reply::Created(Ok(created))) => {
                Some(self.record_login(world, request, *parent, created))
            }
            (ClientOp::Create(parent), Reply::SignedIn(Ok((created, ticket)))) => {
                let index = self.record_login(world, request, *parent, created);
                if let Ok(issued) = ticket {
                    self.record_ticket(world, request, index, &issued.body);
                }
                Some(index)
            }
            (ClientOp::Issue(session), Reply::Issued(Ok(issued))) => {
                self.ledger.successes += 1;
                Some(self.record_ticket(world, request, *session, &issued.body))
            }
            (ClientOp::Claim(ticket, claim), Reply::Claimed(outcome)) if is_valid(outcome) => {
                let accepted = &mut self.ledger.tickets.get_mut(*ticket)?.accepted;
                accepted.entry(*claim).or_insert(world.now);
                self.ledger.successes += 1;
                self.after_claim(world, *ticket, *claim);
                None
            }
            (ClientOp::UseCode(code, attempt), Reply::Claimed(outcome)) if is_valid(outcome) => {
                let accepted = &mut self.ledger.codes.entry(*code).or_default().accepted;
                accepted.entry(*attempt).or_insert(world.now);
                self.ledger.successes += 1;
                None
            }
            (
                ClientOp::Refresh(grant, presented, _),
                Reply::Refreshed(TokenRotation::Next(next)),
            ) => {
                self.record_refresh(world, request, *grant, *presented, *next);
                self.ledger.successes += 1;
                None
            }
            (ClientOp::Refresh(index, ..) | ClientOp::Logout(index, _), Reply::Destroyed(_)) => {
                self.record_logout(world, *index);
                self.ledger.successes += 1;
                self.after_logout(world, *index);
                None
            }
            (ClientOp::LookUp(index, reason), Reply::Found { .. }) => {
                self.after_lookup(world, request, *index, *reason);
                None
            }
            _ => None,
        }
    }

    fn record_login(
        &mut self,
        world: &World,
        request: &OpenRequest,
        parent: Option<usize>,
        created: &Created,
    ) -> usize {
        let session = self.session_record(world, request, parent, &created.body, created.missing);
        self.ledger.sessions.push(session);
        self.ledger.successes += 1;
        let index = self.ledger.sessions.len() - 1;
        self.after_login(world, index);
        index
    }

    fn session_record(
        &self,
        world: &World,
        request: &OpenRequest,
        parent: Option<usize>,
        body: &Arc<TicketBody>,
        missing: usize,
    ) -> SessionRecord {
        let key = body.key();
        let root = parent.and_then(|root| self.ledger.sessions.get(root));
        let lifetime_ms = body.hard_expiry.millis_since(body.created);
        let idles_out = body.idle_ms > 0 && body.idle_ms <= LONG_LIVED_MS;
        SessionRecord {
            key,
            body: Arc::clone(body),
            parent,
            acked_at: world.now,
            long_lived: lifetime_ms > LONG_LIVED_MS
                && !idles_out
                && root.is_none_or(|root| root.long_lived),
            idles_out,
            missing,
            holders: processes_where(world, |node| node.store.find(&key).is_some()),
            uses: vec![session_use(world, request)],
            logout_requested: None,
            logout_acked: None,
            tombstone_holders: BTreeSet::new(),
            logout_reached_all: false,
        }
    }

    fn record_ticket(
        &mut self,
        world: &World,
        request: &OpenRequest,
        session: usize,
        body: &Arc<TicketBody>,
    ) -> usize {
        let ticket = TicketRecord {
            body: Arc::clone(body),
            session,
            issued_at: world.now,
            first_sent: Default::default(),
            accepted: Default::default(),
        };
        self.ledger.tickets.push(ticket);
        let index = self.ledger.tickets.len() - 1;
        if let Some(session) = self.ledger.sessions.get_mut(session) {
            session.uses.push(session_use(world, request));
            let extra = session.uses.len().saturating_sub(MAX_RECORDED_USES);
            session.uses.drain(..extra);
        }
        self.after_issue(world, index);
        index
    }

    fn record_logout(&mut self, world: &World, index: usize) {
        let Some(session) = self.ledger.sessions.get_mut(index) else {
            return;
        };
        let key = session.key;
        if session.logout_acked.is_none() {
            session.logout_acked = Some(world.now);
            session.tombstone_holders =
                processes_where(world, |node| node.store.is_destroyed(&key))
                    .into_iter()
                    .collect();
            session.logout_reached_all = world
                .running()
                .all(|(_, node)| session.tombstone_holders.contains(&node.process));
        }
    }

    /// Uses or refuses the session once the peers have responded.
    fn after_lookup(
        &mut self,
        world: &mut World,
        request: &OpenRequest,
        index: usize,
        reason: LookupReason,
    ) {
        let Some(process) = world.nodes[request.node]
            .as_ref()
            .filter(|node| node.process == request.process)
        else {
            return;
        };
        let Some(session) = self.ledger.sessions.get(index) else {
            return;
        };
        let now = process.store.ticket_time(world.mono(request.node));
        let found = process.store.find(&session.key);
        match found.map(|ticket| ticket.liveness(now)) {
            Some(TicketLiveness::Live) => self.issue(world, request.node, index),
            Some(TicketLiveness::Idle) if reason == LookupReason::Unknown => {
                self.look_up(world, request.node, index, LookupReason::Idle);
            }
            _ => {}
        }
    }

    fn after_claim(&mut self, world: &World, ticket: usize, claim: u8) {
        if self.random.once_in(3) {
            let (at, node) = (self.time_within(world, 4_500), self.random_node(world));
            let retry = ClientAction::Claim {
                ticket,
                node,
                claim,
            };
            self.schedule(at, retry);
        }
        if self.random.once_in(4) {
            let (at, node) = (self.time_within(world, 8_000), self.random_node(world));
            let rival = ClientAction::Claim {
                ticket,
                node,
                claim: claim + 1,
            };
            self.schedule(at, rival);
        }
    }

    pub(super) fn random_node(&mut self, world: &World) -> usize {
        self.random.below(world.size() as u64) as usize
    }

    pub(super) fn after_login(&mut self, world: &World, index: usize) {
        self.after_grant(world, index);
        let (at, node) = (
            world.now + self.random.below(20 * MS),
            self.random_node(world),
        );
        self.schedule(
            at,
            ClientAction::Use {
                session: index,
                node,
            },
        );
        self.probe_idle_timeout(world, index);
    }
}

fn session_use(world: &World, request: &OpenRequest) -> UseRecord {
    UseRecord {
        requested_at: request.sent_at,
        acked_at: world.now,
        node: request.node,
        process: request.process,
    }
}

fn processes_where(world: &World, predicate: impl Fn(&SimNode) -> bool) -> Vec<ProcessId> {
    world
        .processes_where(predicate)
        .into_iter()
        .map(|(_, process)| process)
        .collect()
}
