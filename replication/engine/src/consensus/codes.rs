//! What is used once in the whole cluster although no node has issued it: TOTP codes, and other values (rule 23).
//!
//! Every node makes the same ticket of it, and the claims of tickets decide who uses that. Guarantees: at most one claim of a
//! code or value wins, and none of an older code of the same credential afterwards. Does not: compute codes, or judge which
//! step is the present one.

use std::sync::Arc;

use crate::Config;
use castor_proto::fields::Fields;
use castor_proto::ids::{ClaimId, Incarnation, Member, NodeName, TicketTime, WallMs};
use castor_proto::limits::VIEW_MAX;
use castor_proto::message::{Ask, Refusal};
use castor_proto::ticket::{
    IdKeys, IdParts, Payload, TicketBody, TicketId, TicketKey, TicketKind, Tst, random_part,
};

use crate::consensus::single_use::{Code, Once, SingleUseBody, SingleUseTicket, Value, is_after};
use crate::{ClaimOutcome, Engine, Reply};

/// What stands before the digest in the ticket of a value. That of a code has only the digest.
const VALUE: &str = "value ";

/// Who decides about a code or value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deciders {
    /// The voters.
    Voters,
    /// These processes (rule 42). It is used once among all claims that name the same ones.
    Members(Vec<Member>),
}

impl Deciders {
    /// The view in the bytes of a ticket. Voters are named without their incarnations.
    fn view(&self, config: &Config) -> Vec<Member> {
        let named = |node: &NodeName| Member {
            node: node.clone(),
            incarnation: Incarnation::ANY,
        };
        match self {
            Self::Voters => config.voters.iter().map(named).collect(),
            Self::Members(members) => members.clone(),
        }
    }
}

impl Once {
    /// When it begins and ends: dates.
    pub(crate) fn span(self, step_ms: u64) -> (WallMs, WallMs) {
        match self {
            Self::Code(code) => {
                let begins = code.step.saturating_mul(step_ms);
                (begins, begins.saturating_add(2 * step_ms))
            }
            Self::Value(value) => (value.since, value.until),
        }
    }

    /// What its ticket is about.
    fn subject(self) -> String {
        match self {
            Self::Code(code) => format!("{:032x}", code.of),
            Self::Value(value) => format!("{VALUE}{:032x}", value.of),
        }
    }

    /// Reads it from its ticket.
    fn read(body: &TicketBody, step_ms: u64) -> Option<Self> {
        let Payload::Tst(Tst { subject, .. }) = &body.payload else {
            return None;
        };
        let digest = |hex| u128::from_str_radix(hex, 16).ok();
        Some(match subject.strip_prefix(VALUE) {
            Some(of) => Self::Value(Value {
                of: digest(of)?,
                since: body.created,
                until: body.hard_expiry,
            }),
            None => Self::Code(Code {
                of: digest(subject)?,
                step: body.created / step_ms,
            }),
        })
    }

    /// The id has everything that two nodes must agree on before their votes may be counted together.
    fn id(self, config: &Config, view: &[Member]) -> TicketId {
        let key = &config.digest_key;
        let mut hasher = blake3::Hasher::new_keyed(key);
        let sequence = match self {
            Once::Code(code) => {
                hasher.update(b"one-time code");
                hasher.update(&code.of.to_le_bytes());
                hasher.update(&code.step.to_le_bytes());
                code.step
            }
            Once::Value(value) => {
                hasher.update(b"value used once");
                hasher.update(&value.of.to_le_bytes());
                hasher.update(&value.since.to_le_bytes());
                hasher.update(&value.until.to_le_bytes());
                value.since / config.step_ms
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
        // Other keys than those of tickets, so that nobody can present it as one.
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
    /// Tries to use a code or a value. Without a list of voters, or before they can decide, there is no quorum.
    pub(crate) fn use_once(
        &mut self,
        command: u64,
        once: Once,
        deciders: &Deciders,
        claim: ClaimId,
    ) {
        match self.ticket_of(once, deciders) {
            Some(held) if self.hold(&held) => {
                self.claim(command, held.key, Vec::new(), false, claim);
            }
            _ => self.reply(command, Reply::Claimed(ClaimOutcome::NoQuorum)),
        }
    }

    /// The ticket of a code or value. Its bytes are the same on every node. In its body this node has put the
    /// incarnations of the voters that it knows, and the end in ticket time.
    fn ticket_of(&self, once: Once, deciders: &Deciders) -> Option<SingleUseBody> {
        let (begins, ends) = once.span(self.config.step_ms);
        let view = Some(deciders.view(&self.config)).filter(|view| view.len() <= VIEW_MAX)?;
        let mut held = SingleUseBody::encode(TicketBody {
            id: once.id(&self.config, &view),
            created: begins,
            hard_expiry: ends,
            idle_ms: 0,
            ancestors: Vec::new(),
            view,
            key_id: 0,
            payload: Payload::Tst(Tst {
                subject: once.subject(),
                properties: Vec::new(),
            }),
            fields: Fields::default(),
        })?;
        held.by_voters = *deciders == Deciders::Voters;
        if held.by_voters != held.body.is_of_code() {
            return None;
        }
        let body = Arc::make_mut(&mut held.body);
        let ahead_ms = self.dates.dating().ahead_ms;
        body.hard_expiry = ends.saturating_add_signed(-ahead_ms);
        for member in body.view.iter_mut().filter(|_| held.by_voters) {
            if member.node == self.config.me.node {
                member.clone_from(&self.config.me);
            } else if let Some(peer) = self.peers.get(&member.node) {
                member.clone_from(&peer.member);
            }
        }
        held.once = Some(once);
        Some(held)
    }

    /// The ticket of the code or value that a peer asks about, as this node makes it. With another list of voters that is
    /// another ticket. Then the peer's stays as it is, with nobody in its view.
    pub(crate) fn as_own(&self, held: SingleUseBody) -> SingleUseBody {
        let once = Once::read(&held.body, self.config.step_ms);
        let own = once.and_then(|once| match held.body.is_of_code() {
            true => self.ticket_of(once, &Deciders::Voters),
            false => self.ticket_of(once, &Deciders::Members(held.body.view.clone())),
        });
        own.filter(|own| own.key == held.key).unwrap_or(held)
    }

    /// The dates of this node have been confirmed. An earlier process of it may have voted on codes that users whose clocks are
    /// ahead by a step read until this one began, and its date may have differed.
    pub(crate) fn forget_codes(&mut self) {
        if !self.config.first_start {
            self.votes.forget(self.latest_step(self.began));
        }
    }

    /// The latest step that was the present one or its neighbour at a moment of ticket time, on any node.
    fn latest_step(&self, moment: TicketTime) -> u64 {
        let latest = self.date_of(moment) + 3 * self.config.tolerance_ms;
        latest / self.config.step_ms + 1
    }

    fn date_of(&self, moment: TicketTime) -> WallMs {
        moment.saturating_add_signed(self.dates.dating().ahead_ms)
    }

    pub(crate) fn date(&self) -> WallMs {
        self.date_of(self.ticket_time())
    }

    /// How long this node does not vote on the present code yet, in milliseconds; `None` if it never votes.
    pub(crate) fn votes_in_ms(&self) -> Option<u64> {
        let is_voter = self.config.voters.contains(&self.config.me.node);
        let present = self.date() / self.config.step_ms;
        let limits = [self.horizon(), self.single_use.deleted_votes().0];
        let limit = limits
            .into_iter()
            .filter(|it| !is_after(present, *it))
            .max();
        let first = match self.dates.are_confirmed() && self.is_list_in_force() {
            true => limit.map_or(present, |limit| limit.saturating_add(1)),
            // From the moment when they are.
            false => self.latest_step(self.ticket_time()) + 1,
        };
        let begins = first.saturating_mul(self.config.step_ms);
        is_voter.then(|| begins.saturating_sub(self.date()))
    }

    /// Why this node does not vote on the ticket of a code or value (rules 23, 41 and 42).
    pub(crate) fn once_refusal(&self, held: &SingleUseBody, ask: &Ask) -> Option<Refusal> {
        let once = held.once?;
        let (date, tolerance_ms) = (self.date(), self.config.tolerance_ms);
        let (begins, ends) = once.span(self.config.step_ms);
        let step = begins / self.config.step_ms;
        let latest = (date + tolerance_ms) / self.config.step_ms + 1;
        let has_date = self.clock.is_synchronised() && self.dates.are_confirmed();
        // A ticket that names this process cannot have a vote of an earlier one.
        let knows_votes = !held.by_voters || (has_date && self.votes.covers(step));
        let is_deleted = matches!(once, Once::Code(_)) && !self.single_use.remembers_codes(step);
        let names = held.body.view.iter().map(|member| &member.node);
        let is_in_force = self.is_list_in_force() && names.eq(self.config.voters.iter());
        if (held.by_voters && !is_in_force) || !knows_votes || step > latest || is_deleted {
            return Some(Refusal::NotInView);
        }
        // The ticket may have been made when this node had another date.
        let has_ended = date >= ends.saturating_add(tolerance_ms);
        let is_over = match once {
            Once::Code(code) => (1..=2).any(|later| self.is_used(code, later)),
            Once::Value(value) => {
                let life_ms = value.until.saturating_sub(value.since);
                life_ms > Value::LIFE_MAX_MS || !self.single_use.remembers_value(value.until)
            }
        };
        let is_used_otherwise = self.votes.is_marked(once, Some(held.key))
            || (!held.by_voters && self.is_used_by_voters(once));
        if has_ended || is_over || is_used_otherwise {
            return Some(Refusal::Expired);
        }
        let is_reopened = held.by_voters && self.votes.was_recovered(step);
        (is_reopened && matches!(ask, Ask::Open(_))).then_some(Refusal::Preempted)
    }

    /// Whether a code of the same credential has been used that is so many steps later.
    fn is_used(&self, code: Code, later: u64) -> bool {
        let step = code.step.saturating_add(later);
        let code = Once::Code(Code { step, ..code });
        self.is_used_by_voters(code) || self.votes.is_marked(code, None)
    }

    fn is_used_by_voters(&self, once: Once) -> bool {
        let id = once.id(&self.config, &Deciders::Voters.view(&self.config));
        self.single_use
            .get(&id.key())
            .is_some_and(SingleUseTicket::is_used)
    }

    /// A node that has accepted a claim without the voters refuses the same code with other deciders (rule 42).
    pub(crate) fn mark_if_used(&mut self, key: &TicketKey) {
        let used = self.single_use.get(key).filter(|single| single.is_used());
        let held = used.and_then(|single| single.body.as_ref());
        if let Some(once) = held
            .filter(|held| !held.by_voters)
            .and_then(|held| held.once)
        {
            self.votes.mark(once, Some(*key));
        }
    }
}
