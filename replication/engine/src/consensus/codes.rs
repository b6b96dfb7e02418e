//! Cluster-wide single use of tokens that no node has issued, such as TOTP codes (rule 23).
//!
//! Every node derives the same ticket from a token, and the ordinary claim protocol decides who
//! uses it. At most one claim wins, and afterwards no claim on an older code of the same credential
//! can win. The caller verifies the code and determines its time step.

use std::sync::Arc;

use crate::Config;
use castor_proto::fields::Fields;
use castor_proto::ids::{ClaimId, Incarnation, Member, NodeName};
use castor_proto::limits::MAX_VIEW_SIZE;
use castor_proto::message::{VoteRefusal, VoteRequest};
use castor_proto::ticket::{
    IdKeys, IdParts, Payload, TicketBody, TicketId, TicketKey, TicketKind, Tst, random_part,
};
use castor_proto::time::{TicketTime, WallMs};

use crate::consensus::single_use::{
    Code, OneTimeToken, OneTimeValue, SingleUseBody, SingleUseTicket, is_after,
};
use crate::{ClaimOutcome, Engine, Reply};

/// Precedes the digest in the subject of a value's ticket. A code's subject is only the digest.
const VALUE_PREFIX: &str = "value ";

/// A token's encoded ticket holds wall time in its time fields, so that the bytes do not depend on
/// a node's wall offset.
const ENCODED_OFFSET_MS: i64 = 0;

/// The nodes that vote on a one-time token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcceptorSet {
    /// The voters.
    Voters,
    /// These members (rule 42). Single use holds among all claims that name the same members.
    Members(Vec<Member>),
}

impl AcceptorSet {
    /// Returns the view to encode in the ticket. Voters are listed without incarnations.
    fn view(&self, config: &Config) -> Vec<Member> {
        let to_member = |node: &NodeName| Member {
            node: node.clone(),
            incarnation: Incarnation::ANY,
        };
        match self {
            Self::Voters => config.voters.iter().map(to_member).collect(),
            Self::Members(members) => members.clone(),
        }
    }
}

impl OneTimeToken {
    /// Returns the start and end of the token's validity, in wall time.
    pub(crate) fn validity(self, step_ms: u64) -> (WallMs, WallMs) {
        match self {
            Self::Code(code) => {
                let start = WallMs::from_millis(code.step.saturating_mul(step_ms));
                (start, start.saturating_add(2 * step_ms))
            }
            Self::Value(value) => (value.since, value.until),
        }
    }

    /// Returns the subject of the token's ticket.
    fn subject(self) -> String {
        match self {
            Self::Code(code) => format!("{:032x}", code.of),
            Self::Value(value) => format!("{VALUE_PREFIX}{:032x}", value.digest),
        }
    }

    fn from_body(body: &TicketBody, step_ms: u64) -> Option<Self> {
        let Payload::Tst(Tst { subject, .. }) = &body.payload else {
            return None;
        };
        let digest = |hex| u128::from_str_radix(hex, 16).ok();
        Some(match subject.strip_prefix(VALUE_PREFIX) {
            Some(encoded) => Self::Value(OneTimeValue {
                digest: digest(encoded)?,
                since: body.created.to_wall_time(ENCODED_OFFSET_MS),
                until: body.hard_expiry.to_wall_time(ENCODED_OFFSET_MS),
            }),
            None => Self::Code(Code {
                of: digest(subject)?,
                step: body.created.as_millis() / step_ms,
            }),
        })
    }

    /// The id covers everything that two nodes must agree on before their votes may be counted
    /// together.
    fn ticket_id(self, config: &Config, view: &[Member]) -> TicketId {
        let key = &config.digest_key;
        let mut hasher = blake3::Hasher::new_keyed(key);
        let sequence = match self {
            OneTimeToken::Code(code) => {
                hasher.update(b"one-time code");
                hasher.update(&code.of.to_le_bytes());
                hasher.update(&code.step.to_le_bytes());
                code.step
            }
            OneTimeToken::Value(value) => {
                hasher.update(b"value used once");
                hasher.update(&value.digest.to_le_bytes());
                hasher.update(&value.since.as_millis().to_le_bytes());
                hasher.update(&value.until.as_millis().to_le_bytes());
                value.since.as_millis() / config.step_ms
            }
        };
        for member in view {
            hasher.update(member.node.as_str().as_bytes()).update(b"/");
            if member.incarnation != Incarnation::ANY {
                hasher.update(&member.incarnation.0);
            }
        }
        let mut digest = hasher.finalize_xof();
        let nodes: Vec<&NodeName> = view.iter().map(|member| &member.node).collect();
        let parts = IdParts {
            kind: TicketKind::Tst,
            sequence,
            random: &random_part(&mut |bytes| digest.fill(bytes)),
            nodes: &nodes,
        };
        // The keys differ from those of real tickets, so that the id cannot be presented as one.
        TicketId::build(
            &parts,
            &IdKeys {
                check: key,
                tag: key,
            },
        )
    }
}

impl Engine {
    /// Claims a one-time token. The outcome is `NoQuorum` if there is no voter list or the voters
    /// cannot vote yet.
    pub(crate) fn use_once(
        &mut self,
        command_id: u64,
        token: OneTimeToken,
        acceptors: &AcceptorSet,
        claim: ClaimId,
    ) {
        match self.build_token_ticket(token, acceptors) {
            Some(ticket) if self.store_single_use(&ticket) => {
                self.claim(command_id, ticket.key, Vec::new(), false, claim);
            }
            _ => self.reply(command_id, Reply::Claimed(ClaimOutcome::NoQuorum)),
        }
    }

    /// Builds the ticket for a token. The encoding is identical on every node. The decoded body
    /// also has the voters' incarnations as known here, and the expiry in ticket time.
    fn build_token_ticket(
        &self,
        token: OneTimeToken,
        acceptors: &AcceptorSet,
    ) -> Option<SingleUseBody> {
        let (start, end) = token.validity(self.config.step_ms);
        let view = Some(acceptors.view(&self.config)).filter(|view| view.len() <= MAX_VIEW_SIZE)?;
        let mut ticket = SingleUseBody::encode(TicketBody {
            id: token.ticket_id(&self.config, &view),
            created: start.to_ticket_time(ENCODED_OFFSET_MS),
            hard_expiry: end.to_ticket_time(ENCODED_OFFSET_MS),
            idle_ms: 0,
            ancestors: Vec::new(),
            view,
            key_id: 0,
            payload: Payload::Tst(Tst {
                subject: token.subject(),
                properties: Vec::new(),
            }),
            fields: Fields::default(),
        })?;
        ticket.by_voters = *acceptors == AcceptorSet::Voters;
        if ticket.by_voters != ticket.body.is_one_time_code() {
            return None;
        }
        let body = Arc::make_mut(&mut ticket.body);
        let ahead_ms = self.wall_clock.offset().ahead_ms;
        body.hard_expiry = end.to_ticket_time(ahead_ms);
        for member in body.view.iter_mut().filter(|_| ticket.by_voters) {
            if member.node == self.config.me.node {
                member.clone_from(&self.config.me);
            } else if let Some(peer) = self.peers.get(&member.node) {
                member.clone_from(&peer.member);
            }
        }
        ticket.token = Some(token);
        Some(ticket)
    }

    /// Rebuilds the token ticket that a peer sent. If the voter lists differ, so do the keys. The
    /// peer's ticket is then returned unchanged, and its view matches no member.
    pub(crate) fn rebuild_token_ticket(&self, ticket: SingleUseBody) -> SingleUseBody {
        let token = OneTimeToken::from_body(&ticket.body, self.config.step_ms);
        let rebuilt = token.and_then(|token| {
            if ticket.body.is_one_time_code() {
                self.build_token_ticket(token, &AcceptorSet::Voters)
            } else {
                self.build_token_ticket(token, &AcceptorSet::Members(ticket.body.view.clone()))
            }
        });
        rebuilt
            .filter(|rebuilt| rebuilt.key == ticket.key)
            .unwrap_or(ticket)
    }

    /// Abstains from all TOTP steps on which an earlier process of this node may have voted. This
    /// allows for users whose clocks are one step ahead, and for skew in that process's wall time.
    pub(crate) fn reset_vote_horizon(&mut self) {
        if !self.config.first_start {
            self.votes
                .raise_horizon(self.latest_step(self.clock_acquired_at));
        }
    }

    /// Returns the latest TOTP step that any node could have accepted at `time`: its current step
    /// plus one.
    fn latest_step(&self, time: TicketTime) -> u64 {
        let latest = self.wall_time_at(time) + 3 * self.config.tolerance_ms;
        latest.as_millis() / self.config.step_ms + 1
    }

    fn wall_time_at(&self, time: TicketTime) -> WallMs {
        time.to_wall_time(self.wall_clock.offset().ahead_ms)
    }

    pub(crate) fn wall_time(&self) -> WallMs {
        self.wall_time_at(self.ticket_time())
    }

    /// Returns how long it takes until this node votes on the current code, or `None` if it is not
    /// a voter.
    pub(crate) fn voting_delay_ms(&self) -> Option<u64> {
        let is_voter = self.config.voters.contains(&self.config.me.node);
        let current = self.wall_time().as_millis() / self.config.step_ms;
        let limits = [self.horizon(), self.single_use.deleted_votes().0];
        let limit = limits
            .into_iter()
            .filter(|limit| !is_after(current, *limit))
            .max();
        let first_step = if self.wall_clock.is_confirmed() && self.is_list_in_force() {
            limit.map_or(current, |limit| limit.saturating_add(1))
        } else {
            // Estimate as if both conditions were met now.
            self.latest_step(self.ticket_time()) + 1
        };
        let start = WallMs::from_millis(first_step.saturating_mul(self.config.step_ms));
        is_voter.then(|| start.millis_since(self.wall_time()))
    }

    /// Returns why this node refuses to vote on a token's ticket, if it does (rules 23, 41 and 42).
    pub(crate) fn token_refusal(
        &self,
        ticket: &SingleUseBody,
        request: &VoteRequest,
    ) -> Option<VoteRefusal> {
        let token = ticket.token?;
        let (now, tolerance_ms) = (self.wall_time(), self.config.tolerance_ms);
        let (start, end) = token.validity(self.config.step_ms);
        let step = start.as_millis() / self.config.step_ms;
        let max_step = (now + tolerance_ms).as_millis() / self.config.step_ms + 1;
        let has_time = self.clock.is_synchronized() && self.wall_clock.is_confirmed();
        // An earlier process cannot have voted on a ticket that names this incarnation.
        let knows_votes = !ticket.by_voters || (has_time && self.votes.covers(step));
        let is_deleted =
            matches!(token, OneTimeToken::Code(_)) && !self.single_use.remembers_codes(step);
        let names = ticket.body.view.iter().map(|member| &member.node);
        let is_in_force = self.is_list_in_force() && names.eq(self.config.voters.iter());
        if (ticket.by_voters && !is_in_force) || !knows_votes || step > max_step || is_deleted {
            return Some(VoteRefusal::NotInView);
        }
        // Wall time may have stepped since the ticket was built.
        let is_expired = now >= end.saturating_add(tolerance_ms);
        let is_stale = match token {
            OneTimeToken::Code(code) => (1..=2).any(|steps| self.is_later_code_used(code, steps)),
            OneTimeToken::Value(value) => {
                let lifetime_ms = value.until.millis_since(value.since);
                lifetime_ms > OneTimeValue::MAX_LIFETIME_MS
                    || !self.single_use.remembers_value(value.until)
            }
        };
        let is_used_otherwise = self.votes.is_marked(token, Some(ticket.key))
            || (!ticket.by_voters && self.is_used_by_voters(token));
        if is_expired || is_stale || is_used_otherwise {
            return Some(VoteRefusal::Expired);
        }
        let is_reopened = ticket.by_voters && self.votes.was_recovered(step);
        (is_reopened && matches!(request, VoteRequest::Open(_))).then_some(VoteRefusal::Preempted)
    }

    /// Returns whether the same credential's code for `steps` steps later has been used.
    fn is_later_code_used(&self, code: Code, steps: u64) -> bool {
        let step = code.step.saturating_add(steps);
        let code = OneTimeToken::Code(Code { step, ..code });
        self.is_used_by_voters(code) || self.votes.is_marked(code, None)
    }

    fn is_used_by_voters(&self, token: OneTimeToken) -> bool {
        let id = token.ticket_id(&self.config, &AcceptorSet::Voters.view(&self.config));
        self.single_use
            .get(&id.key())
            .is_some_and(SingleUseTicket::is_used)
    }

    /// Marks a token that was claimed without the voters, so that this node refuses it under any
    /// other acceptor set (rule 42).
    pub(crate) fn mark_if_used(&mut self, key: &TicketKey) {
        let used = self.single_use.get(key).filter(|state| state.is_used());
        let ticket = used.and_then(|state| state.body.as_ref());
        if let Some(token) = ticket
            .filter(|ticket| !ticket.by_voters)
            .and_then(|ticket| ticket.token)
        {
            self.votes.mark(token, Some(*key));
        }
    }
}
