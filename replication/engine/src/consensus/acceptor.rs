//! The Paxos acceptor and learner: votes on claims (rules 5 and 6), and records decisions (rule 9).

use std::sync::Arc;

use crate::store::apply::LIFE_MAX_MS;
use crate::{Event, stats};
use castor_proto::ids::{ClaimId, Member, TicketTime};
use castor_proto::message::{Ask, PeerMessage, Refusal, Vote};
use castor_proto::ticket::{TicketKey, TicketKind};

use crate::consensus::single_use::SingleUseBody;
use crate::{Engine, Violation};

impl Engine {
    pub(crate) fn on_ask(
        &mut self,
        from: &Member,
        rpc: u64,
        key: TicketKey,
        body: Option<Arc<[u8]>>,
        ask: &Ask,
    ) {
        let vote = self.vote(&key, body.as_ref(), ask);
        if vote == Vote::Refused(Refusal::NotInView)
            && let Some(held) = body.and_then(|bytes| SingleUseBody::decode(&bytes, Some(&key)))
            && self.is_foreign(&held.body)
        {
            self.report_violation(from, Violation::View);
        }
        self.send(from, PeerMessage::Answer { rpc, vote });
    }

    /// Votes by rule 5, then rule 6. The question may bring the body.
    pub(crate) fn vote(&mut self, key: &TicketKey, body: Option<&Arc<[u8]>>, ask: &Ask) -> Vote {
        let known = self
            .single_use
            .get(key)
            .is_some_and(|single| single.body.is_some());
        if !known && let Some(held) = body.and_then(|bytes| SingleUseBody::decode(bytes, Some(key)))
        {
            let held = self.as_own(held);
            if !held.body.view.contains(&self.config.me) {
                return Vote::Refused(Refusal::NotInView);
            }
            if !self.hold(&held) {
                return Vote::Refused(Refusal::Expired);
            }
        }
        if let Some(single) = self.single_use.get(key)
            && single.decided.is_none()
            && let Some(held) = &single.body
        {
            let late = held.body.hard_expiry + self.config.tolerance_ms;
            if self.store.ended_by_ancestor(&held.body.ancestors) {
                return Vote::Refused(Refusal::Destroyed); // rule 14
            }
            if self.ticket_time() >= late && self.clock.is_synchronised() {
                return Vote::Refused(Refusal::Expired);
            }
            if let Some(refusal) = self.once_refusal(held, ask) {
                return Vote::Refused(refusal);
            }
        }
        let ticket_time = self.ticket_time();
        let vote = self.single_use.vote(key, &self.config.me, ask, ticket_time);
        self.mark_if_used(key);
        vote
    }

    pub(crate) fn record_decision(
        &mut self,
        key: TicketKey,
        kind: TicketKind,
        hard_expiry: TicketTime,
        claim: ClaimId,
        since: TicketTime,
    ) {
        let ticket_time = self.ticket_time();
        let ended = hard_expiry + 2 * self.config.tolerance_ms < ticket_time;
        if !kind.is_single_use() || (ended && self.clock.is_synchronised()) {
            return;
        }
        if self.single_use.get(&key).is_none()
            && self.single_use.len() >= self.config.single_use_max
        {
            return;
        }
        match self.single_use.decide(key, kind, hard_expiry, claim, since) {
            Ok(true) => self.single_use.watch(key, hard_expiry),
            Ok(false) => {}
            Err(()) => self.decided_conflict(key),
        }
        self.mark_if_used(&key);
    }

    /// Stores a service or proxy ticket. Returns false if nobody may vote on it any more, or if it does not
    /// fit.
    pub(crate) fn hold(&mut self, held: &SingleUseBody) -> bool {
        let known = self.single_use.get(&held.key).is_some();
        let absurd = held.body.hard_expiry > self.ticket_time() + LIFE_MAX_MS
            && self.clock.is_synchronised();
        if absurd || (!known && self.single_use.len() >= self.config.single_use_max) {
            return false;
        }
        let had_body = self
            .single_use
            .get(&held.key)
            .is_some_and(|single| single.body.is_some());
        let Some(news) = self.single_use.hold(held) else {
            return false;
        };
        if news {
            self.single_use.watch(held.key, held.body.hard_expiry);
        }
        if !had_body {
            self.store
                .gauges()
                .add(held.body.kind(), 1, held.bytes.len() as i64);
        }
        true
    }

    pub(crate) fn decided_conflict(&mut self, key: TicketKey) {
        stats::count(&self.stats.decided_conflict);
        self.event(Event::DecidedConflict(key));
    }
}
