//! The Paxos proposer: consumes a service or proxy ticket (rules 4 to 9).
//!
//! Ballot 0 belongs to the issuer and needs no first phase. If the issuer does not answer, a fallback ballot with a
//! random nonce goes through both phases. Only the claim that was decided is answered as valid. `search` fetches the
//! ticket first if this node lacks it.

mod search;

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_proto::ids::{Ballot, ClaimId, Member, NodeName};
use castor_proto::message::{Ask, PeerMessage, Refusal, Vote};
use castor_proto::ticket::{BodyFacts, TicketBody, TicketKey};

use crate::config::Micros;
use crate::timers::Timer;
use crate::{ClaimOutcome, Engine, Reply, stats};
use search::Search;

/// One request's attempt to consume a ticket.
pub(crate) struct ClaimOp {
    command: u64,
    key: TicketKey,
    claim: ClaimId,
    deadline: Micros,
    search_until: Micros,
    fell_back: bool,
    /// How many steps ended because members did not answer in time.
    timed_out: u32,
    /// The current step. Timers and answers of earlier steps have lower numbers.
    step: u32,
    stage: Stage,
    /// Highest round seen from any node.
    round: u32,
    /// Members that do not vote on this ticket: their incarnation no longer exists, or they cannot know their votes.
    gone: Vec<Member>,
    /// Members for which the ticket has ended. Each may be wrong about the time.
    ended: Vec<Member>,
}

enum Stage {
    /// Asks other nodes for the body.
    Finding(Search),
    /// Asks other nodes for the session.
    FindingRoot {
        waiting: Vec<Member>,
        /// The outcome if none of them has it.
        otherwise: ClaimOutcome,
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
    },
    /// Waits before the next attempt.
    Resting,
}

/// What to do after a vote.
enum ProposerStep {
    /// Wait for more votes.
    Wait,
    /// End the claim with this outcome.
    End(ClaimOutcome),
    /// Try another ballot.
    FallBack,
    /// Ask the members to accept this value at this ballot. The listed ones already have.
    Accept(Ballot, ClaimId, Vec<Member>),
    /// The ticket is decided. `known` if it was decided before this claim.
    Decided { value: ClaimId, known: bool },
}

impl Stage {
    /// Whether this ballot of another node ends the current attempt. A member may report late that an earlier
    /// attempt of this claim has lost.
    fn is_outbid_by(&self, ballot: Ballot) -> bool {
        match self {
            Self::Resting => false,
            Self::Preparing { ballot: own, .. } | Self::Accepting { ballot: own, .. } => {
                ballot > *own
            }
            Self::Finding(_) | Self::FindingRoot { .. } | Self::Opening { .. } => true,
        }
    }
}

impl ClaimOp {
    /// Finds the next action after a member's vote (rules 6 and 7).
    fn weigh(&mut self, body: &TicketBody, from: &Member, vote: Vote) -> ProposerStep {
        let majority = body.view.len() / 2 + 1;
        match vote {
            Vote::Decided(value, _) => return ProposerStep::Decided { value, known: true },
            Vote::Refused(Refusal::Destroyed) => return ProposerStep::End(ClaimOutcome::Destroyed),
            Vote::Refused(reason) => {
                let silent = match reason {
                    Refusal::NotInView => Some(&mut self.gone),
                    Refusal::Expired => Some(&mut self.ended),
                    _ => None,
                };
                if let Some(silent) = silent.filter(|silent| !silent.contains(from)) {
                    silent.push(from.clone());
                }
                // The others are no majority.
                if self.ended.len() + majority > body.view.len() {
                    return ProposerStep::End(ClaimOutcome::Expired);
                }
                if matches!(&self.stage, Stage::Opening { issuer } if issuer == from) {
                    return ProposerStep::FallBack;
                }
            }
            Vote::Outbid(ballot) => {
                self.round = self.round.max(ballot.round);
                if self.stage.is_outbid_by(ballot) {
                    return ProposerStep::FallBack;
                }
            }
            Vote::Value { claim, accepted } => {
                if matches!(&self.stage, Stage::Opening { issuer } if issuer == from) {
                    let by = accepted.then(|| from.clone()).into_iter().collect();
                    return ProposerStep::Accept(Ballot::default(), claim, by);
                }
            }
            Vote::Promise(at, reported) => {
                if let Stage::Preparing { ballot, promises } = &mut self.stage
                    && *ballot == at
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
            Vote::Accepted(at) => {
                if let Stage::Accepting {
                    ballot,
                    value,
                    accepted,
                } = &mut self.stage
                    && *ballot == at
                    && !accepted.contains(from)
                {
                    accepted.push(from.clone());
                    let value = *value;
                    if accepted.len() >= majority {
                        let known = false;
                        return ProposerStep::Decided { value, known };
                    }
                }
            }
        }
        ProposerStep::Wait
    }
}

impl Engine {
    pub(crate) fn claim(
        &mut self,
        command: u64,
        key: TicketKey,
        hints: Vec<NodeName>,
        unresolved_hint: bool,
        claim: ClaimId,
    ) {
        let number = self.numbers.next();
        let op = Box::new(ClaimOp {
            command,
            key,
            claim,
            deadline: self.now.mono + self.config.claim_deadline,
            search_until: self.now.mono,
            fell_back: false,
            timed_out: 0,
            step: 0,
            stage: Stage::Resting,
            round: 0,
            gone: Vec::new(),
            ended: Vec::new(),
        });
        if self
            .single_use
            .get(&key)
            .is_some_and(|single| single.body.is_some())
        {
            return self.start_claim(number, op);
        }
        self.start_search(number, op, hints, unresolved_hint);
    }

    /// Keeps the operation until an answer arrives or `pause` is over.
    fn await_claim(&mut self, number: u64, mut op: Box<ClaimOp>, pause: Micros) {
        op.step += 1;
        let at = (self.now.mono + pause).min(op.deadline.max(self.now.mono));
        self.timers.set(at, Timer::Claim(number, op.step));
        self.claims.put(number, op);
    }

    /// Why the ticket cannot be used, as far as this node knows (rule 14).
    fn claim_obstacle(&self, body: &TicketBody) -> Option<ClaimOutcome> {
        let ticket_time = self.ticket_time();
        if self.store.ended_by_ancestor(&body.ancestors) {
            return Some(ClaimOutcome::Destroyed);
        }
        let past = |key: &TicketKey| {
            let body = self.store.outline(key).and_then(|known| known.body);
            let end = body.and_then(|body| BodyFacts::end_of(&body));
            end.is_some_and(|end| end <= ticket_time)
        };
        let ended = body.hard_expiry <= ticket_time || body.ancestors.iter().any(past);
        (ended && self.clock.is_synchronised()).then_some(ClaimOutcome::Expired)
    }

    /// Continues when the body is here: checks what can be checked now, then opens ballot 0 or falls back.
    fn start_claim(&mut self, number: u64, mut op: Box<ClaimOp>) {
        let Some(body) = self.claim_body(&op.key) else {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        };
        if let Some((decided, _)) = self
            .single_use
            .get(&op.key)
            .and_then(|single| single.decided)
        {
            return self.finish_decided_claim(op, &body, decided, true);
        }
        if let Some(obstacle) = self.claim_obstacle(&body) {
            return self.end_claim(&op, obstacle);
        }
        if let Some(root) = self.store.missing_ancestor(&body) {
            let waiting = self.peers.reachable();
            let otherwise = self.without_root(&body, &waiting);
            if waiting.is_empty() {
                return self.end_claim(&op, otherwise);
            }
            // A new number, because late answers about the ticket do not answer the question about its
            // session.
            let number = self.numbers.next();
            for member in &waiting {
                let rpc = number;
                self.send(member, PeerMessage::Find { rpc, key: root });
            }
            let pause = self.peers.timeout_for(&waiting, self.config.find_timeout);
            op.stage = Stage::FindingRoot { waiting, otherwise };
            return self.await_claim(number, op, pause);
        }
        let Some(issuer) = body.view.first().cloned() else {
            return self.end_claim(&op, ClaimOutcome::Unknown);
        };
        if issuer == self.config.me {
            let ask = Ask::Open(op.claim);
            let vote = self.vote(&op.key, None, &ask);
            op.stage = Stage::Opening {
                issuer: issuer.clone(),
            };
            return self.take_vote(number, op, &issuer, vote);
        }
        let believed = |peer: &crate::membership::peers::Peer| peer.is_reachable() && !peer.suspect;
        if !self.peers.exact(&issuer).is_some_and(believed) {
            return self.fall_back(number, op);
        }
        let pause = self.claim_step_timeout(&op, std::slice::from_ref(&issuer));
        self.send_ask(number, &op, &issuer, Ask::Open(op.claim));
        op.stage = Stage::Opening { issuer };
        self.await_claim(number, op, pause);
    }

    fn send_ask(&mut self, number: u64, op: &ClaimOp, to: &Member, ask: Ask) {
        let body = self.single_use.bytes(&op.key);
        self.send(
            to,
            PeerMessage::Ask {
                rpc: number,
                key: op.key,
                body,
                ask,
            },
        );
    }

    /// Rule 7, step 4: takes a new ballot after a random pause, which separates competing claims.
    fn fall_back(&mut self, number: u64, mut op: Box<ClaimOp>) {
        if !std::mem::replace(&mut op.fell_back, true) {
            stats::count(&self.stats.claim_fallback);
        }
        let (low, high) = self.config.backoff;
        let pause = self.random.between(low, high);
        op.stage = Stage::Resting;
        self.await_claim(number, op, pause);
    }

    fn send_prepare(&mut self, number: u64, mut op: Box<ClaimOp>) {
        let Some(body) = self.claim_body(&op.key) else {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        };
        if self.reachable_members(&op, &body) <= body.view.len() / 2 {
            return self.end_claim(&op, ClaimOutcome::NoQuorum);
        }
        op.round = op.round.saturating_add(1);
        let ballot = Ballot {
            round: op.round,
            // A new number for each attempt (rule 6).
            nonce: self.random.u64(),
        };
        op.stage = Stage::Preparing {
            ballot,
            promises: BTreeMap::new(),
        };
        self.ask_view(number, op, &body, &Ask::Prepare(ballot), &[]);
    }

    fn reachable_members(&self, op: &ClaimOp, body: &TicketBody) -> usize {
        let can = |member: &&Member| {
            let peer = self.peers.exact(member);
            !op.gone.contains(member)
                && !op.ended.contains(member)
                && (**member == self.config.me || peer.is_some_and(|peer| peer.is_reachable()))
        };
        body.view.iter().filter(can).count()
    }

    /// Asks the other members, after this node's own vote if it has one.
    fn ask_view(
        &mut self,
        number: u64,
        op: Box<ClaimOp>,
        body: &TicketBody,
        ask: &Ask,
        but: &[Member],
    ) {
        let me = self.config.me.clone();
        let others: Vec<Member> = body
            .view
            .iter()
            .filter(|m| **m != me && !but.contains(m))
            .cloned()
            .collect();
        let votes_here = body.view.contains(&me) && !but.contains(&me);
        // In a view of three this vote is often the second one, and completes the majority.
        let op = if votes_here {
            let vote = self.vote(&op.key, None, ask);
            self.count_vote(number, op, &me, vote)
        } else {
            Some(op)
        };
        if let Some(op) = op {
            self.ask_acceptors(number, op, &others, ask);
        }
    }

    fn ask_acceptors(&mut self, number: u64, op: Box<ClaimOp>, others: &[Member], ask: &Ask) {
        for member in others {
            self.send_ask(number, &op, member, ask.clone());
        }
        let pause = self.claim_step_timeout(&op, others);
        self.await_claim(number, op, pause);
    }

    /// How long to wait for these members in this step. The time doubles after each time-out, because the round trip
    /// may have become longer than measured, and answers to earlier ballots are of no use.
    fn claim_step_timeout(&self, op: &ClaimOp, members: &[Member]) -> Micros {
        let (low, high) = self.config.claim_timeout;
        let first = self.peers.timeout_for(members, (low, high));
        first.saturating_mul(1 << op.timed_out.min(8)).min(high)
    }

    pub(crate) fn on_claim_timeout(&mut self, number: u64, step: u32) {
        let Some(mut op) = self.claims.remove_if(number, |op| op.step == step) else {
            return;
        };
        if let Stage::Opening { issuer } = &op.stage {
            self.peers.suspect(&issuer.clone());
        }
        let late = self.now.mono >= op.deadline;
        match &op.stage {
            Stage::Finding(_) => {
                if let Stage::Finding(search) = std::mem::replace(&mut op.stage, Stage::Resting) {
                    self.on_search_timeout(number, op, search);
                }
            }
            Stage::FindingRoot { .. } => self.end_claim(&op, ClaimOutcome::NoQuorum),
            _ if late => self.end_claim(&op, ClaimOutcome::NoQuorum),
            Stage::Resting => self.send_prepare(number, op),
            _ => {
                op.timed_out += 1;
                self.fall_back(number, op);
            }
        }
    }

    // ---- votes --------------------------------------------------------------------------------

    pub(crate) fn on_vote(&mut self, from: &Member, rpc: u64, vote: Vote) {
        // Rule 41 relies on the deadline. The timer ends the claim, but after a pause it fires after this input.
        let now = self.now.mono;
        if let Some(op) = self.claims.remove_if(rpc, |op| now <= op.deadline) {
            self.take_vote(rpc, op, from, vote);
        }
    }

    fn take_vote(&mut self, number: u64, op: Box<ClaimOp>, from: &Member, vote: Vote) {
        if let Some(op) = self.count_vote(number, op, from, vote) {
            self.claims.put(number, op);
        }
    }

    /// Takes a vote into account. Returns the claim if it needs more votes.
    fn count_vote(
        &mut self,
        number: u64,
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
            let since = self.ticket_time().saturating_sub(*age);
            self.record_decision(op.key, body.kind(), body.hard_expiry, *value, since);
        }
        match op.weigh(&body, from, vote) {
            ProposerStep::Wait => return Some(op),
            ProposerStep::End(outcome) => self.end_claim(&op, outcome),
            ProposerStep::FallBack => self.fall_back(number, op),
            ProposerStep::Accept(ballot, value, by) => {
                self.send_accept(number, op, &body, ballot, value, by);
            }
            ProposerStep::Decided { value, known } => {
                self.finish_decided_claim(op, &body, value, known)
            }
        }
        None
    }

    fn send_accept(
        &mut self,
        number: u64,
        mut op: Box<ClaimOp>,
        body: &Arc<TicketBody>,
        ballot: Ballot,
        value: ClaimId,
        accepted: Vec<Member>,
    ) {
        if accepted.len() > body.view.len() / 2 {
            return self.finish_decided_claim(op, body, value, false);
        }
        op.stage = Stage::Accepting {
            ballot,
            value,
            accepted: accepted.clone(),
        };
        self.ask_view(number, op, body, &Ask::Accept(ballot, value), &accepted);
    }

    // ---- the end ------------------------------------------------------------------------------

    /// Answers the request by rule 8. `known` if the ticket was decided before this request.
    fn finish_decided_claim(
        &mut self,
        op: Box<ClaimOp>,
        body: &Arc<TicketBody>,
        value: ClaimId,
        known: bool,
    ) {
        if !known {
            let ticket_time = self.ticket_time();
            self.record_decision(op.key, body.kind(), body.hard_expiry, value, ticket_time);
            let fact = PeerMessage::Decided {
                key: op.key,
                kind: body.kind(),
                hard_expiry: body.hard_expiry,
                claim: value,
            };
            let others = body.view.iter().filter(|m| **m != self.config.me).cloned();
            for member in others.collect::<Vec<_>>() {
                self.piggyback.push(&member, fact.clone());
            }
        }
        if value != op.claim {
            return self.end_claim(&op, ClaimOutcome::Lost);
        }
        if self.store.ended_by_ancestor(&body.ancestors) {
            return self.end_claim(&op, ClaimOutcome::Destroyed);
        }
        let single = self.single_use.get(&op.key);
        let since = single.and_then(|single| single.decided).map(|(_, at)| at);
        let age = self.ticket_time().saturating_sub(since.unwrap_or(0));
        let outcome = match (known, age <= self.config.replay_ms) {
            (false, _) => ClaimOutcome::Won(Arc::clone(body)),
            (true, true) => ClaimOutcome::Replayed(Arc::clone(body)),
            (true, false) => ClaimOutcome::Lost,
        };
        self.end_claim(&op, outcome);
    }

    fn end_claim(&mut self, op: &ClaimOp, outcome: ClaimOutcome) {
        let counter = match &outcome {
            ClaimOutcome::Won(_) => &self.stats.claims_won,
            ClaimOutcome::Replayed(_) => &self.stats.claims_replayed,
            ClaimOutcome::Lost => &self.stats.claims_lost,
            ClaimOutcome::Destroyed => &self.stats.claims_destroyed,
            ClaimOutcome::Expired => &self.stats.claims_expired,
            ClaimOutcome::Unknown => &self.stats.claims_unknown,
            ClaimOutcome::NoQuorum => &self.stats.claims_no_quorum,
        };
        stats::count(counter);
        self.reply(op.command, Reply::Claimed(outcome));
    }
}
