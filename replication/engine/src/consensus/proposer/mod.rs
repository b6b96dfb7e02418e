//! The Paxos proposer: consumes a service or proxy ticket (rules 4 to 9).
//!
//! Ballot 0 belongs to the issuer and needs no first phase. If the issuer does not answer, a
//! fallback ballot with a random nonce goes through both phases. Only the request whose claim is
//! decided succeeds. If this node lacks the ticket, `forwarding` hands the claim to the issuer,
//! or `search` fetches the ticket first.

mod forwarding;
mod search;

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_proto::ids::{Ballot, ClaimId, Member, NodeName};
use castor_proto::message::{ClaimProgress, PeerMessage, Vote, VoteRefusal, VoteRequest};
use castor_proto::ticket::{BodySummary, TicketBody, TicketKey, TicketKind};
use castor_proto::time::TicketTime;

use crate::config::{DelayBounds, Micros};
use crate::timers::Timer;
use crate::{ClaimOutcome, Engine, Reply, stats};
use search::TicketSearch;

/// One request's attempt to consume a ticket.
pub(crate) struct ClaimOp {
    requester: Requester,
    key: TicketKey,
    claim: ClaimId,
    deadline: Micros,
    search_until: Micros,
    fell_back: bool,
    /// The number of steps that have timed out.
    timeouts: u32,
    /// The current step, used to ignore the timers of earlier steps.
    step: u32,
    stage: ClaimStage,
    /// Highest round seen from any node.
    round: u32,
    /// Members that cannot vote on this ticket, because their incarnation is gone or they do not
    /// know their earlier votes.
    abstaining: Vec<Member>,
    /// Members that consider the ticket expired. Any one of them may have a wrong clock.
    reported_expired: Vec<Member>,
}

/// Who waits for the outcome of a claim.
enum Requester {
    Command(u64),
    Peer { member: Member, rpc: u64 },
}

enum ClaimStage {
    /// Asks other nodes for the body.
    Finding(TicketSearch),
    /// Asks other nodes for the session.
    FindingRoot {
        waiting: Vec<Member>,
        /// The outcome if none of them has it.
        if_missing: ClaimOutcome,
    },
    /// Asks the issuer for the value of ballot 0.
    Opening { issuer: Member },
    /// Asks members for a promise.
    Preparing {
        ballot: Ballot,
        promises: BTreeMap<Member, Option<(Ballot, ClaimId)>>,
    },
    /// Asks members to accept a value.
    Accepting {
        ballot: Ballot,
        value: ClaimId,
        accepted: Vec<Member>,
        /// Members that are asked only after a timeout or a refusal.
        reserve: Vec<Member>,
    },
    /// Waits before the next attempt.
    BackingOff,
}

/// What to do after a vote.
enum ProposerStep {
    /// Wait for more votes.
    Wait,
    /// End the claim with this outcome.
    End(ClaimOutcome),
    /// Ask the members in reserve.
    Hedge,
    /// Try another ballot.
    FallBack,
    /// Ask the members to accept this value at this ballot. The listed ones already have.
    Accept(Ballot, ClaimId, Vec<Member>),
    /// The ticket is decided. `was_known` is true if the decision preceded this claim.
    Decided { value: ClaimId, was_known: bool },
}

impl ClaimStage {
    fn has_reserve(&self) -> bool {
        matches!(self, Self::Accepting { reserve, .. } if !reserve.is_empty())
    }

    /// Returns whether `ballot` preempts the current attempt. A late rejection of an earlier
    /// attempt does not.
    fn is_outbid_by(&self, ballot: Ballot) -> bool {
        match self {
            Self::BackingOff => false,
            Self::Preparing { ballot: own, .. } | Self::Accepting { ballot: own, .. } => {
                ballot > *own
            }
            Self::Finding(_) | Self::FindingRoot { .. } | Self::Opening { .. } => true,
        }
    }
}

impl ClaimOp {
    /// Records a member's vote and returns the next step (rules 6 and 7).
    fn apply_vote(&mut self, body: &TicketBody, from: &Member, vote: Vote) -> ProposerStep {
        let majority = body.view.len() / 2 + 1;
        match vote {
            Vote::Decided(value, _) => {
                return ProposerStep::Decided {
                    value,
                    was_known: true,
                };
            }
            Vote::Refused(reason) => return self.apply_refusal(body, from, reason),
            Vote::Outbid(ballot) => {
                self.round = self.round.max(ballot.round);
                if self.stage.is_outbid_by(ballot) {
                    return ProposerStep::FallBack;
                }
            }
            Vote::Value { claim, accepted } => {
                if matches!(&self.stage, ClaimStage::Opening { issuer } if issuer == from) {
                    let acceptors = accepted.then(|| from.clone()).into_iter().collect();
                    return ProposerStep::Accept(Ballot::default(), claim, acceptors);
                }
            }
            Vote::Promise(voted, reported) => {
                if let ClaimStage::Preparing { ballot, promises } = &mut self.stage
                    && *ballot == voted
                {
                    promises.insert(from.clone(), reported);
                    let ballot = *ballot;
                    if promises.len() >= majority {
                        let highest = promises
                            .values()
                            .flatten()
                            .max_by_key(|(ballot, _)| *ballot);
                        let value = highest.map_or(self.claim, |(_, claim)| *claim);
                        return ProposerStep::Accept(ballot, value, Vec::new());
                    }
                }
            }
            Vote::Accepted(voted) => {
                if let ClaimStage::Accepting {
                    ballot,
                    value,
                    accepted,
                    ..
                } = &mut self.stage
                    && *ballot == voted
                    && !accepted.contains(from)
                {
                    accepted.push(from.clone());
                    let value = *value;
                    if accepted.len() >= majority {
                        let was_known = false;
                        return ProposerStep::Decided { value, was_known };
                    }
                }
            }
        }
        ProposerStep::Wait
    }

    fn apply_refusal(
        &mut self,
        body: &TicketBody,
        from: &Member,
        reason: VoteRefusal,
    ) -> ProposerStep {
        let refusers = match reason {
            VoteRefusal::Destroyed => return ProposerStep::End(ClaimOutcome::Destroyed),
            VoteRefusal::NotInView => Some(&mut self.abstaining),
            VoteRefusal::Expired => Some(&mut self.reported_expired),
            _ => None,
        };
        if let Some(refusers) = refusers.filter(|refusers| !refusers.contains(from)) {
            refusers.push(from.clone());
        }
        // The remaining members cannot form a majority.
        let majority = body.view.len() / 2 + 1;
        if self.reported_expired.len() + majority > body.view.len() {
            return ProposerStep::End(ClaimOutcome::Expired);
        }
        if matches!(&self.stage, ClaimStage::Opening { issuer } if issuer == from) {
            return ProposerStep::FallBack;
        }
        if self.stage.has_reserve() {
            return ProposerStep::Hedge;
        }
        ProposerStep::Wait
    }
}

impl Engine {
    pub(crate) fn claim(
        &mut self,
        command_id: u64,
        key: TicketKey,
        hints: Vec<NodeName>,
        unresolved_hint: bool,
        claim: ClaimId,
    ) {
        let op_id = self.op_ids.next();
        let op = self.new_claim_op(Requester::Command(command_id), key, claim);

        if self.claim_body(&key).is_some() {
            return self.start_claim(op_id, op);
        }
        self.start_search(op_id, op, hints, unresolved_hint);
    }

    fn new_claim_op(&self, requester: Requester, key: TicketKey, claim: ClaimId) -> Box<ClaimOp> {
        Box::new(ClaimOp {
            requester,
            key,
            claim,
            deadline: self.now.mono + self.config.claim_deadline,
            search_until: self.now.mono,
            fell_back: false,
            timeouts: 0,
            step: 0,
            stage: ClaimStage::BackingOff,
            round: 0,
            abstaining: Vec::new(),
            reported_expired: Vec::new(),
        })
    }

    /// Suspends the operation until a response arrives or `timeout` elapses.
    fn await_claim(&mut self, op_id: u64, mut op: Box<ClaimOp>, timeout: Micros) {
        op.step += 1;
        let due = (self.now.mono + timeout).min(op.deadline.max(self.now.mono));
        self.timers.set(due, Timer::Claim(op_id, op.step));
        self.claims.insert(op_id, op);
    }

    /// Returns the outcome if local state already shows that the ticket cannot be used (rule 14).
    fn precheck_claim(&self, body: &TicketBody) -> Option<ClaimOutcome> {
        let ticket_time = self.ticket_time();
        if self.store.is_any_destroyed(&body.ancestors) {
            return Some(ClaimOutcome::Destroyed);
        }
        let is_expired = |key: &TicketKey| {
            let body = self.store.outline(key).and_then(|outline| outline.body);
            let expiry = body.and_then(|body| BodySummary::peek_hard_expiry(&body));
            expiry.is_some_and(|expiry| expiry <= ticket_time)
        };
        let expired = body.hard_expiry <= ticket_time || body.ancestors.iter().any(is_expired);
        (expired && self.clock.is_synchronized()).then_some(ClaimOutcome::Expired)
    }

    /// Runs the local checks once the body is available, then opens ballot 0 or falls back.
    fn start_claim(&mut self, op_id: u64, mut op: Box<ClaimOp>) {
        let Some(body) = self.claim_body(&op.key) else {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        };
        if let Some((decided, _)) = self.single_use.get(&op.key).and_then(|state| state.decided) {
            return self.finish_decided_claim(op, &body, decided, true);
        }
        if let Some(outcome) = self.precheck_claim(&body) {
            return self.end_claim(&op, outcome);
        }
        if let Some(root) = self.store.missing_ancestor(&body) {
            let waiting = self.peers.reachable();
            let if_missing = self.missing_root_outcome(&body, &waiting);
            if waiting.is_empty() {
                return self.end_claim(&op, if_missing);
            }
            // Use a new id, so that late responses about the ticket are not taken for responses
            // about its session.
            let op_id = self.op_ids.next();
            for member in &waiting {
                let rpc = op_id;
                self.send(member, PeerMessage::Find { rpc, key: root });
            }
            let timeout = self.peers.timeout_for(&waiting, self.config.find_timeout);
            op.stage = ClaimStage::FindingRoot {
                waiting,
                if_missing,
            };
            return self.await_claim(op_id, op, timeout);
        }
        let Some(issuer) = body.view.first().cloned() else {
            return self.end_claim(&op, ClaimOutcome::Unknown);
        };
        if issuer == self.config.me {
            let request = VoteRequest::Open(op.claim);
            let vote = self.vote(&op.key, None, &request);
            op.stage = ClaimStage::Opening {
                issuer: issuer.clone(),
            };
            return self.process_vote(op_id, op, &issuer, vote);
        }
        let is_responsive =
            |peer: &crate::membership::peers::Peer| peer.is_reachable() && !peer.suspect;
        if !self.peers.by_member(&issuer).is_some_and(is_responsive) {
            return self.fall_back(op_id, op);
        }
        let timeout = self.claim_step_timeout(&op, std::slice::from_ref(&issuer));
        self.send_vote_request(op_id, &op, &issuer, VoteRequest::Open(op.claim));
        op.stage = ClaimStage::Opening { issuer };
        self.await_claim(op_id, op, timeout);
    }

    fn send_vote_request(&mut self, op_id: u64, op: &ClaimOp, to: &Member, request: VoteRequest) {
        let body = self.single_use.bytes(&op.key);
        self.send(
            to,
            PeerMessage::Ask {
                rpc: op_id,
                key: op.key,
                body,
                ask: request,
            },
        );
    }

    /// Starts a new ballot after a random delay, which separates competing claims (rule 7, step 4).
    fn fall_back(&mut self, op_id: u64, mut op: Box<ClaimOp>) {
        if !std::mem::replace(&mut op.fell_back, true) {
            stats::increment(&self.stats.claim_fallback);
        }
        let DelayBounds { low, high } = self.config.backoff;
        let delay = self.random.between(low, high);
        op.stage = ClaimStage::BackingOff;
        self.await_claim(op_id, op, delay);
    }

    fn send_prepare(&mut self, op_id: u64, mut op: Box<ClaimOp>) {
        let Some(body) = self.claim_body(&op.key) else {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        };
        if self.reachable_members(&op, &body) <= body.view.len() / 2 {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        }
        op.round = op.round.saturating_add(1);
        let ballot = Ballot {
            round: op.round,
            // Each attempt needs a fresh nonce (rule 6).
            nonce: self.random.u64(),
        };
        op.stage = ClaimStage::Preparing {
            ballot,
            promises: BTreeMap::new(),
        };
        self.request_votes(op_id, op, &body, &VoteRequest::Prepare(ballot), &[]);
    }

    fn reachable_members(&self, op: &ClaimOp, body: &TicketBody) -> usize {
        let can_vote = |member: &&Member| {
            let peer = self.peers.by_member(member);
            !op.abstaining.contains(member)
                && !op.reported_expired.contains(member)
                && (**member == self.config.me || peer.is_some_and(|peer| peer.is_reachable()))
        };
        body.view.iter().filter(can_vote).count()
    }

    /// Casts this node's vote if it is in the view, then requests the other members' votes.
    fn request_votes(
        &mut self,
        op_id: u64,
        op: Box<ClaimOp>,
        body: &TicketBody,
        request: &VoteRequest,
        except: &[Member],
    ) {
        let me = self.config.me.clone();
        let others: Vec<Member> = body
            .view
            .iter()
            .filter(|m| **m != me && !except.contains(m))
            .cloned()
            .collect();
        let votes_here = body.view.contains(&me) && !except.contains(&me);
        // In a view of three this vote is often the second one, and completes the majority.
        let op = if votes_here {
            let vote = self.vote(&op.key, None, request);
            self.count_vote(op_id, op, &me, vote)
        } else {
            Some(op)
        };
        if let Some(op) = op {
            self.request_peer_votes(op_id, op, &others, request);
        }
    }

    fn request_peer_votes(
        &mut self,
        op_id: u64,
        op: Box<ClaimOp>,
        others: &[Member],
        request: &VoteRequest,
    ) {
        for member in others {
            self.send_vote_request(op_id, &op, member, request.clone());
        }

        let timeout = if op.stage.has_reserve() {
            self.hedge_delay(others)
        } else {
            self.claim_step_timeout(&op, others)
        };
        self.await_claim(op_id, op, timeout);
    }

    /// Returns the timeout for this step. It doubles after each timeout, because the round trip may
    /// now be longer than measured, and responses to earlier ballots are useless.
    fn claim_step_timeout(&self, op: &ClaimOp, members: &[Member]) -> Micros {
        let bounds = self.config.claim_timeout;
        let base = self.peers.timeout_for(members, bounds);
        base.saturating_mul(1 << op.timeouts.min(8))
            .min(bounds.high)
    }

    pub(crate) fn on_claim_timeout(&mut self, op_id: u64, step: u32) {
        let Some(mut op) = self.claims.remove_if(op_id, |op| op.step == step) else {
            return;
        };
        if let ClaimStage::Opening { issuer } = &op.stage {
            self.peers.mark_suspect(&issuer.clone());
        }
        let is_past_deadline = self.now.mono >= op.deadline;
        match &op.stage {
            ClaimStage::Finding(_) => {
                if let ClaimStage::Finding(search) =
                    std::mem::replace(&mut op.stage, ClaimStage::BackingOff)
                {
                    self.on_search_timeout(op_id, op, search);
                }
            }
            ClaimStage::FindingRoot { .. } => self.end_claim(&op, ClaimOutcome::NoQuorum),
            _ if is_past_deadline => self.end_claim(&op, ClaimOutcome::NoQuorum),
            ClaimStage::BackingOff => self.send_prepare(op_id, op),
            ClaimStage::Accepting {
                accepted, reserve, ..
            } if op.stage.has_reserve() => {
                let body = self.claim_body(&op.key);
                let view = body.iter().flat_map(|body| &body.view);
                for silent in view.filter(|m| !accepted.contains(m) && !reserve.contains(m)) {
                    self.peers.mark_late(silent);
                }
                self.hedge(op_id, op);
            }
            _ => {
                op.timeouts += 1;
                self.fall_back(op_id, op);
            }
        }
    }

    // ---- votes --------------------------------------------------------------------------------

    pub(crate) fn on_vote(&mut self, from: &Member, rpc: u64, vote: Vote) {
        // Rule 41 relies on the deadline. The timer ends the claim, but after a pause it fires after this input.
        let now = self.now.mono;
        if let Some(op) = self.claims.remove_if(rpc, |op| now <= op.deadline) {
            self.process_vote(rpc, op, from, vote);
        }
    }

    fn process_vote(&mut self, op_id: u64, op: Box<ClaimOp>, from: &Member, vote: Vote) {
        if let Some(op) = self.count_vote(op_id, op, from, vote) {
            self.claims.insert(op_id, op);
        }
    }

    /// Counts a vote. Returns the claim if it needs more votes.
    fn count_vote(
        &mut self,
        op_id: u64,
        mut op: Box<ClaimOp>,
        from: &Member,
        vote: Vote,
    ) -> Option<Box<ClaimOp>> {
        let Some(body) = self.claim_body(&op.key) else {
            self.end_claim(&op, ClaimOutcome::NoQuorum);
            return None;
        };
        // Rule 1: a vote counts only if its member is in the view.
        if !body.view.contains(from) {
            return Some(op);
        }
        if let Vote::Decided(value, age) = &vote {
            let decided_at = self.ticket_time().saturating_sub(*age);
            self.record_decision(op.key, body.kind(), body.hard_expiry, *value, decided_at);
        }
        match op.apply_vote(&body, from, vote) {
            ProposerStep::Wait => return Some(op),
            ProposerStep::End(outcome) => self.end_claim(&op, outcome),
            ProposerStep::Hedge => self.hedge(op_id, op),
            ProposerStep::FallBack => self.fall_back(op_id, op),
            ProposerStep::Accept(ballot, value, acceptors) => {
                self.send_accept(op_id, op, &body, ballot, value, acceptors);
            }
            ProposerStep::Decided { value, was_known } => {
                self.finish_decided_claim(op, &body, value, was_known)
            }
        }
        None
    }

    fn send_accept(
        &mut self,
        op_id: u64,
        mut op: Box<ClaimOp>,
        body: &Arc<TicketBody>,
        ballot: Ballot,
        value: ClaimId,
        accepted: Vec<Member>,
    ) {
        if accepted.len() > body.view.len() / 2 {
            return self.finish_decided_claim(op, body, value, false);
        }

        let reserve = self.choose_reserve(body, &accepted);
        let except = [accepted.as_slice(), &reserve].concat();
        op.stage = ClaimStage::Accepting {
            ballot,
            value,
            accepted,
            reserve,
        };

        let request = VoteRequest::Accept(ballot, value);
        self.request_votes(op_id, op, body, &request, &except);
    }

    /// Returns the members that a majority can do without, if the issuer has accepted (rule 48).
    fn choose_reserve(&self, body: &TicketBody, accepted: &[Member]) -> Vec<Member> {
        // This node's own vote usually completes the majority. A voter that is left out of a
        // one-time code would not refuse it in another view (rule 42).
        let me = &self.config.me;
        let votes_next = body.view.contains(me) && !accepted.contains(me);
        if accepted.is_empty() || votes_next || body.kind() == TicketKind::Tst {
            return Vec::new();
        }

        let others = body.view.iter().filter(|member| !accepted.contains(member));
        let needed = body.view.len() / 2 + 1 - accepted.len();
        self.split_off_reserve(&mut others.cloned().collect(), needed)
    }

    /// Asks the members in reserve to accept the same value at the same ballot.
    fn hedge(&mut self, op_id: u64, mut op: Box<ClaimOp>) {
        let ClaimStage::Accepting {
            ballot,
            value,
            reserve,
            ..
        } = &mut op.stage
        else {
            return self.fall_back(op_id, op);
        };
        let (reserve, request) = (
            std::mem::take(reserve),
            VoteRequest::Accept(*ballot, *value),
        );
        self.request_peer_votes(op_id, op, &reserve, &request);
    }

    // ---- completion ----

    /// Replies to the request according to rule 8. `was_known` is true if the decision preceded
    /// this request.
    fn finish_decided_claim(
        &mut self,
        op: Box<ClaimOp>,
        body: &Arc<TicketBody>,
        value: ClaimId,
        was_known: bool,
    ) {
        if !was_known {
            let ticket_time = self.ticket_time();
            self.record_decision(op.key, body.kind(), body.hard_expiry, value, ticket_time);
            let decision = PeerMessage::Decided {
                key: op.key,
                kind: body.kind(),
                hard_expiry: body.hard_expiry,
                claim: value,
            };
            let others = body.view.iter().filter(|m| **m != self.config.me);
            for member in others {
                self.piggyback.push(member, decision.clone());
            }
        }

        if let Requester::Peer { member, rpc } = &op.requester {
            let progress = if was_known {
                self.open_forwarded_claim(&op.key, op.claim)
            } else {
                ClaimProgress::Chosen(value)
            };
            return self.send_claim_reply(member, *rpc, &op.key, progress);
        }
        self.answer_decided_claim(&op, body, value, was_known);
    }

    fn answer_decided_claim(
        &mut self,
        op: &ClaimOp,
        body: &Arc<TicketBody>,
        value: ClaimId,
        was_known: bool,
    ) {
        if value != op.claim {
            return self.end_claim(op, ClaimOutcome::Lost);
        }
        if self.store.is_any_destroyed(&body.ancestors) {
            return self.end_claim(op, ClaimOutcome::Destroyed);
        }
        let state = self.single_use.get(&op.key);
        let decided_at = state.and_then(|state| state.decided).map(|(_, at)| at);
        let age = self
            .ticket_time()
            .millis_since(decided_at.unwrap_or(TicketTime::ZERO));
        let outcome = match (was_known, age <= self.config.replay_ms) {
            (false, _) => ClaimOutcome::Won(Arc::clone(body)),
            (true, true) => ClaimOutcome::Replayed(Arc::clone(body)),
            (true, false) => ClaimOutcome::Lost,
        };
        self.end_claim(op, outcome);
    }

    fn end_claim(&mut self, op: &ClaimOp, outcome: ClaimOutcome) {
        let command_id = match &op.requester {
            Requester::Command(command_id) => *command_id,
            Requester::Peer { member, rpc } => {
                return self.send_claim_reply(member, *rpc, &op.key, ClaimProgress::Undecided);
            }
        };

        let counter = match &outcome {
            ClaimOutcome::Won(_) => &self.stats.claims_won,
            ClaimOutcome::Replayed(_) => &self.stats.claims_replayed,
            ClaimOutcome::Lost => &self.stats.claims_lost,
            ClaimOutcome::Destroyed => &self.stats.claims_destroyed,
            ClaimOutcome::Expired => &self.stats.claims_expired,
            ClaimOutcome::Unknown => &self.stats.claims_unknown,
            ClaimOutcome::NoQuorum => &self.stats.claims_no_quorum,
        };
        stats::increment(counter);
        self.reply(command_id, Reply::Claimed(outcome));
    }
}
