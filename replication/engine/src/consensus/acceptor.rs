//! The Paxos acceptor and learner: votes on claims (rules 5 and 6), and records decisions (rule 9).

use std::sync::Arc;

use crate::store::apply::MAX_TICKET_LIFETIME_MS;
use crate::{EngineEvent, stats};
use castor_proto::ids::{ClaimId, Member};
use castor_proto::message::{PeerMessage, Vote, VoteRefusal, VoteRequest};
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_proto::time::TicketTime;

use crate::consensus::single_use::SingleUseBody;
use crate::{Engine, ProtocolViolation};

impl Engine {
    pub(crate) fn on_vote_request(
        &mut self,
        from: &Member,
        rpc: u64,
        key: TicketKey,
        body: Option<Arc<[u8]>>,
        request: &VoteRequest,
    ) {
        let vote = self.vote(&key, body.as_ref(), request);
        if vote == Vote::Refused(VoteRefusal::NotInView)
            && let Some(ticket) = body.and_then(|bytes| SingleUseBody::decode(&bytes, Some(&key)))
            && self.is_foreign_view(&ticket.body)
        {
            self.report_violation(from, ProtocolViolation::View);
        }
        self.send(from, PeerMessage::Answer { rpc, vote });
    }

    /// Checks the preconditions of rule 5, then votes by rule 6. The request may carry the ticket's
    /// body.
    pub(crate) fn vote(
        &mut self,
        key: &TicketKey,
        body: Option<&Arc<[u8]>>,
        request: &VoteRequest,
    ) -> Vote {
        let has_body = self
            .single_use
            .get(key)
            .is_some_and(|state| state.body.is_some());
        if !has_body
            && let Some(ticket) = body.and_then(|bytes| SingleUseBody::decode(bytes, Some(key)))
        {
            let ticket = self.rebuild_token_ticket(ticket);
            if !ticket.body.view.contains(&self.config.me) {
                return Vote::Refused(VoteRefusal::NotInView);
            }
            if !self.store_single_use(&ticket) {
                return Vote::Refused(VoteRefusal::Expired);
            }
        }
        if let Some(state) = self.single_use.get(key)
            && state.decided.is_none()
            && let Some(ticket) = &state.body
        {
            let deadline = ticket.body.hard_expiry + self.config.tolerance_ms;
            if self.store.is_any_destroyed(&ticket.body.ancestors) {
                return Vote::Refused(VoteRefusal::Destroyed); // rule 14
            }
            if self.ticket_time() >= deadline && self.clock.is_synchronized() {
                return Vote::Refused(VoteRefusal::Expired);
            }
            if let Some(refusal) = self.token_refusal(ticket, request) {
                return Vote::Refused(refusal);
            }
        }
        let ticket_time = self.ticket_time();
        let vote = self
            .single_use
            .vote(key, &self.config.me, request, ticket_time);
        self.mark_if_used(key);
        vote
    }

    pub(crate) fn record_decision(
        &mut self,
        key: TicketKey,
        kind: TicketKind,
        hard_expiry: TicketTime,
        claim: ClaimId,
        decided_at: TicketTime,
    ) {
        let ticket_time = self.ticket_time();
        let expired = hard_expiry + 2 * self.config.tolerance_ms < ticket_time;
        if !kind.is_single_use() || (expired && self.clock.is_synchronized()) {
            return;
        }
        if self.single_use.get(&key).is_none()
            && self.single_use.len() >= self.config.max_single_use
        {
            return;
        }
        match self
            .single_use
            .decide(key, kind, hard_expiry, claim, decided_at)
        {
            Ok(true) => self.single_use.schedule_expiry(key, hard_expiry),
            Ok(false) => {}
            Err(()) => self.report_decision_conflict(key),
        }
        self.mark_if_used(&key);
    }

    /// Stores a service or proxy ticket. Returns false if voting on it is over, its expiry is
    /// implausible, or the limit is reached.
    pub(crate) fn store_single_use(&mut self, ticket: &SingleUseBody) -> bool {
        let exists = self.single_use.get(&ticket.key).is_some();
        let implausible = ticket.body.hard_expiry > self.ticket_time() + MAX_TICKET_LIFETIME_MS
            && self.clock.is_synchronized();
        if implausible || (!exists && self.single_use.len() >= self.config.max_single_use) {
            return false;
        }
        let had_body = self
            .single_use
            .get(&ticket.key)
            .is_some_and(|state| state.body.is_some());
        let Some(is_new) = self.single_use.insert(ticket) else {
            return false;
        };
        if is_new {
            self.single_use
                .schedule_expiry(ticket.key, ticket.body.hard_expiry);
        }
        if !had_body {
            self.store
                .gauges()
                .add(ticket.body.kind(), 1, ticket.bytes.len() as i64);
        }
        true
    }

    pub(crate) fn report_decision_conflict(&mut self, key: TicketKey) {
        stats::increment(&self.stats.decided_conflict);
        self.emit(EngineEvent::DecidedConflict(key));
    }
}
