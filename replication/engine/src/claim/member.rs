//! The member's side of a claim: it votes when another node wants to consume a ticket (rules 5 and 6), and
//! learns what was decided (rule 9).

use std::sync::Arc;

use castor_proto::ids::{ClaimId, Member, WallMs};
use castor_proto::message::{Ask, PeerMessage, Refusal, Vote};
use castor_proto::ticket::{TicketKey, TicketKind};

use crate::singles::Held;
use crate::{Engine, Violation};

impl Engine {
    pub(crate) fn asked(
        &mut self,
        from: &Member,
        rpc: u64,
        key: TicketKey,
        body: Option<Arc<[u8]>>,
        ask: &Ask,
    ) {
        let vote = self.vote(&key, body.as_ref(), ask);
        if vote == Vote::Refused(Refusal::NotInView)
            && let Some(held) = body.and_then(|bytes| Held::decode(&bytes, Some(&key)))
            && self.is_foreign(&held.body)
        {
            self.report_violation(from, Violation::View);
        }
        self.send(from, PeerMessage::Answer { rpc, vote });
    }

    /// Votes by rule 5, then rule 6. The question may bring the body.
    pub(super) fn vote(&mut self, key: &TicketKey, body: Option<&Arc<[u8]>>, ask: &Ask) -> Vote {
        let known = self
            .singles
            .get(key)
            .is_some_and(|single| single.body.is_some());
        if !known && let Some(held) = body.and_then(|bytes| Held::decode(bytes, Some(key))) {
            let held = self.as_own(held);
            if !held.body.view.contains(&self.config.me) {
                return Vote::Refused(Refusal::NotInView);
            }
            if !self.hold(&held) {
                return Vote::Refused(Refusal::Expired);
            }
        }
        if let Some(single) = self.singles.get(key)
            && single.decided.is_none()
            && let Some(held) = &single.body
        {
            let late = held.body.hard_expiry + self.config.tolerance_ms;
            if self.ended_by_ancestor(&held.body.ancestors) {
                return Vote::Refused(Refusal::Destroyed); // rule 14
            }
            if self.own() >= late && self.clock.is_sound() {
                return Vote::Refused(Refusal::Expired);
            }
            if let Some(refusal) = self.once_refusal(held, ask) {
                return Vote::Refused(refusal);
            }
        }
        let own = self.own();
        let vote = self.singles.vote(key, &self.config.me, ask, own);
        self.mark_if_used(key);
        vote
    }

    pub(crate) fn learn_decided(
        &mut self,
        key: TicketKey,
        kind: TicketKind,
        hard_expiry: WallMs,
        claim: ClaimId,
        since: WallMs,
    ) {
        let own = self.own();
        let ended = hard_expiry + 2 * self.config.tolerance_ms < own;
        if !kind.is_single_use() || (ended && self.clock.is_sound()) {
            return;
        }
        if self.singles.get(&key).is_none() && self.singles.len() >= self.config.singles_max {
            return;
        }
        match self.singles.decide(key, kind, hard_expiry, claim, since) {
            Ok(true) => self.watch_single(key, hard_expiry),
            Ok(false) => {}
            Err(()) => self.decided_conflict(key),
        }
        self.mark_if_used(&key);
    }
}
