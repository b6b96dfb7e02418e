//! Forwards a claim to the issuer, if this node lacks the ticket (rule 47).
//!
//! The claim id stays that of the request, so the issuer is just one more proposer of the same value.
//! If its reply is missing or has no decision, the requester can safely propose it again.

use std::sync::Arc;

use castor_proto::ids::{ClaimId, Member};
use castor_proto::message::{ClaimProgress, PeerMessage, VoteRequest};
use castor_proto::ticket::TicketKey;

use super::{ClaimOp, ClaimStage, Requester};
use crate::Engine;
use crate::consensus::single_use::SingleUseBody;

impl Engine {
    pub(crate) fn on_claim_request(
        &mut self,
        from: &Member,
        rpc: u64,
        key: TicketKey,
        claim: ClaimId,
    ) {
        let body = self.claim_body(&key);
        let Some(body) = body.filter(|body| body.view.first() == Some(&self.config.me)) else {
            return self.send_claim_reply(from, rpc, &key, ClaimProgress::Undecided);
        };

        // A member of the view completes the majority with its own vote, which saves a round trip.
        let is_busy = self.pending_operations() >= self.config.max_operations;
        if body.view.contains(from) || is_busy {
            let progress = self.open_forwarded_claim(&key, claim);
            return self.send_claim_reply(from, rpc, &key, progress);
        }

        let member = from.clone();
        let op = self.new_claim_op(Requester::Peer { member, rpc }, key, claim);
        let op_id = self.op_ids.next();
        self.start_claim(op_id, op);
    }

    pub(super) fn open_forwarded_claim(
        &mut self,
        key: &TicketKey,
        claim: ClaimId,
    ) -> ClaimProgress {
        ClaimProgress::Opened(self.vote(key, None, &VoteRequest::Open(claim)))
    }

    pub(super) fn send_claim_reply(
        &mut self,
        to: &Member,
        rpc: u64,
        key: &TicketKey,
        progress: ClaimProgress,
    ) {
        let body = self.single_use.bytes(key);
        self.send(
            to,
            PeerMessage::ClaimReply {
                rpc,
                body,
                progress,
            },
        );
    }

    pub(crate) fn on_claim_reply(
        &mut self,
        from: &Member,
        rpc: u64,
        body: Option<Arc<[u8]>>,
        progress: ClaimProgress,
    ) {
        let now = self.now.mono;
        let Some(op) = self.claims.remove_if(rpc, |op| {
            matches!(op.stage, ClaimStage::Finding(_)) && now <= op.deadline
        }) else {
            return;
        };

        match body.and_then(|bytes| SingleUseBody::decode(&bytes, Some(&op.key))) {
            Some(ticket) if self.store_single_use(&ticket) => {
                self.continue_forwarded_claim(rpc, op, from, &ticket, progress);
            }
            _ => self.on_search_reply(rpc, op, from, None),
        }
    }

    fn continue_forwarded_claim(
        &mut self,
        op_id: u64,
        mut op: Box<ClaimOp>,
        from: &Member,
        ticket: &SingleUseBody,
        progress: ClaimProgress,
    ) {
        // This node may know of a logout that the view has missed, or lack the session (rule 14).
        let body = &ticket.body;
        if body.view.first() != Some(from)
            || self.precheck_claim(body).is_some()
            || self.store.missing_ancestor(body).is_some()
        {
            return self.start_claim(op_id, op);
        }

        match progress {
            ClaimProgress::Undecided => self.start_claim(op_id, op),
            ClaimProgress::Opened(vote) => {
                let issuer = from.clone();
                op.stage = ClaimStage::Opening { issuer };
                self.process_vote(op_id, op, from, vote);
            }
            ClaimProgress::Chosen(value) => {
                let now = self.ticket_time();
                self.record_decision(op.key, body.kind(), body.hard_expiry, value, now);
                self.answer_decided_claim(&op, body, value, false);
            }
        }
    }
}
