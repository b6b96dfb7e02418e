//! The service and proxy tickets of this node, with its vote on each (rules 5, 6 and 9).
//!
//! A member votes only on tickets whose view names exactly this incarnation. `accepted` is never
//! copied to another node. `decided` is final, so it may be copied.

use std::sync::Arc;

use crate::StoreGauges;
use crate::store::expiry::ExpiryIndex;
use castor_proto::delta::Entry;
use castor_proto::ids::{Ballot, ClaimId, Member};
use castor_proto::limits;
use castor_proto::message::{Vote, VoteRefusal, VoteRequest};
use castor_proto::ticket::{TicketBody, TicketKey, TicketKind};
use castor_proto::time::{TicketTime, WallMs};

use crate::store::keymap::KeyMap;

/// What this node knows about one service or proxy ticket.
pub(crate) struct SingleUseTicket {
    pub(crate) kind: TicketKind,
    pub(crate) hard_expiry: TicketTime,
    pub(crate) body: Option<SingleUseBody>,
    /// The claim that was decided, and when this node learned of it, in ticket time.
    pub(crate) decided: Option<(ClaimId, TicketTime)>,
    promised: Ballot,
    accepted: Option<(Ballot, ClaimId)>,
    /// The issuer's only value for ballot 0.
    open: Option<ClaimId>,
}

/// A single-use token that no node has issued (rule 23).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OneTimeToken {
    /// A TOTP code. Using a later code of the same credential invalidates it.
    Code(Code),
    /// Any other token.
    Value(OneTimeValue),
}

/// A single-use value with a validity period, such as the id of a signed message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OneTimeValue {
    /// A digest that identifies the value.
    pub digest: u128,
    /// The earliest wall time at which it can have been used.
    pub since: WallMs,
    /// The wall time at which it expires, at most [`OneTimeValue::MAX_LIFETIME_MS`] after `since`.
    pub until: WallMs,
}

impl OneTimeValue {
    /// The maximum validity period.
    pub const MAX_LIFETIME_MS: u64 = 3_600_000;
}

/// Identifies the TOTP code of one credential for one time step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code {
    /// A digest that identifies the credential.
    pub of: u128,
    /// The TOTP time step, counted from the Unix epoch
    /// ([`Config::step_ms`](crate::Config::step_ms)).
    pub step: u64,
}

/// A body, both encoded and decoded.
#[derive(Clone)]
pub(crate) struct SingleUseBody {
    pub(crate) key: TicketKey,
    pub(crate) bytes: Arc<[u8]>,
    pub(crate) body: Arc<TicketBody>,
    /// The token that this ticket was derived from, if any.
    pub(crate) token: Option<OneTimeToken>,
    /// Whether the voters decide on `token`, rather than an explicit set of members.
    pub(crate) by_voters: bool,
}

impl SingleUseBody {
    /// Encodes a body. Returns `None` if the ticket is not single-use or would fail to decode.
    pub(crate) fn encode(body: TicketBody) -> Option<Self> {
        let bytes = body.encode();
        let is_valid = bytes.len() <= limits::MAX_TICKET_BODY_BYTES
            && body.validate().is_ok()
            && body.kind().is_single_use();
        is_valid.then(|| Self {
            key: body.key(),
            bytes: bytes.into(),
            body: Arc::new(body),
            token: None,
            by_voters: false,
        })
    }

    /// Decodes a body. Returns `None` if the ticket is not single-use or does not match `key`.
    pub(crate) fn decode(bytes: &Arc<[u8]>, key: Option<&TicketKey>) -> Option<Self> {
        let body = TicketBody::decode(bytes).ok()?;
        let body_key = body.key();
        let is_valid = key.is_none_or(|key| body_key == *key) && body.kind().is_single_use();
        is_valid.then(|| Self {
            key: body_key,
            bytes: Arc::clone(bytes),
            body: Arc::new(body),
            token: None,
            by_voters: false,
        })
    }
}

impl SingleUseTicket {
    fn new(kind: TicketKind, hard_expiry: TicketTime) -> Self {
        Self {
            kind,
            hard_expiry,
            body: None,
            decided: None,
            promised: Ballot::default(),
            accepted: None,
            open: None,
        }
    }

    /// Whether a claim may have used it, as far as this node knows.
    pub(crate) fn is_used(&self) -> bool {
        self.accepted.is_some() || self.decided.is_some()
    }

    /// Whether this node has promised or accepted anything.
    fn has_voted(&self) -> bool {
        self.is_used() || self.promised != Ballot::default()
    }

    /// Votes by rule 6. The caller has checked rule 5.
    fn vote(&mut self, request: &VoteRequest, is_issuer: bool) -> Vote {
        match request {
            VoteRequest::Open(_) if !is_issuer => Vote::Refused(VoteRefusal::NotInView),
            VoteRequest::Open(claim) => self.open(*claim),
            VoteRequest::Prepare(ballot) if *ballot >= self.promised => {
                self.promised = *ballot;
                Vote::Promise(*ballot, self.accepted)
            }
            VoteRequest::Accept(ballot, claim) if *ballot >= self.promised => {
                self.promised = *ballot;
                self.accepted = Some((*ballot, *claim));
                Vote::Accepted(*ballot)
            }
            VoteRequest::Prepare(_) | VoteRequest::Accept(..) => Vote::Outbid(self.promised),
        }
    }

    fn open(&mut self, claim: ClaimId) -> Vote {
        let unpromised = self.promised == Ballot::default();
        let value = match self.open {
            Some(value) => value,
            None if !unpromised => return Vote::Refused(VoteRefusal::Preempted),
            None => claim,
        };
        self.open = Some(value);
        if unpromised {
            self.accepted = Some((Ballot::default(), value));
        }
        Vote::Value {
            claim: value,
            accepted: unpromised,
        }
    }
}

/// All service and proxy tickets of this node.
#[derive(Default)]
pub(crate) struct SingleUseTickets {
    map: KeyMap<SingleUseTicket>,
    expiry: ExpiryIndex,
    tolerance_ms: u64,
    /// The latest hard expiry of any deleted ticket. This node never again votes on a ticket that
    /// expired by then, even if ticket time changes.
    last_deleted_expiry: TicketTime,
    /// The latest TOTP step whose votes were deleted. Wall time may step back to it, by less than
    /// [`MAX_REWIND_STEPS`].
    last_deleted_step: u64,
    /// The latest expiry of any value whose vote was deleted, in wall time, which may step back.
    last_deleted_value: WallMs,
}

/// One day in TOTP steps. If wall time steps back further, it was wrong before, and the tokens of
/// that period were never really used.
const MAX_REWIND_STEPS: u64 = 2_880;

/// One day in milliseconds.
const MAX_REWIND_MS: u64 = 86_400_000;

/// Returns whether `step` is after `limit`, or so far before it that `limit` must stem from a wrong
/// clock.
pub(crate) fn is_after(step: u64, limit: u64) -> bool {
    step > limit || step.saturating_add(MAX_REWIND_STEPS) < limit
}

impl SingleUseTickets {
    pub(crate) fn new(tolerance_ms: u64) -> Self {
        Self {
            tolerance_ms,
            ..Self::default()
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.map.len()
    }

    pub(crate) fn get(&self, key: &TicketKey) -> Option<&SingleUseTicket> {
        self.map.get(key)
    }

    /// Stores a body. Returns whether the ticket is new, in which case the caller schedules its
    /// expiry. Returns `None` if it expires no later than an already deleted ticket.
    pub(crate) fn insert(&mut self, ticket: &SingleUseBody) -> Option<bool> {
        let body = &ticket.body;
        let is_new = !self.map.contains_key(&ticket.key);
        if is_new && body.hard_expiry <= self.last_deleted_expiry {
            return None;
        }
        let state = self
            .map
            .entry(ticket.key)
            .or_insert_with(|| SingleUseTicket::new(body.kind(), body.hard_expiry));
        // Rule 3: the body of an id never changes.
        if state.body.is_none() {
            state.body = Some(ticket.clone());
        }
        Some(is_new)
    }

    /// Records a decision and returns whether the ticket is new. Fails if a different claim was
    /// decided, which the caller must report.
    pub(crate) fn decide(
        &mut self,
        key: TicketKey,
        kind: TicketKind,
        hard_expiry: TicketTime,
        claim: ClaimId,
        decided_at: TicketTime,
    ) -> Result<bool, ()> {
        let is_new = !self.map.contains_key(&key);
        let state = self
            .map
            .entry(key)
            .or_insert_with(|| SingleUseTicket::new(kind, hard_expiry));
        match state.decided {
            Some((existing, _)) if existing != claim => Err(()),
            Some(_) => Ok(is_new),
            None => {
                state.decided = Some((claim, decided_at));
                Ok(is_new)
            }
        }
    }

    /// Switches to a ticket time that is `by_ms` later, preserving the age of each decision.
    pub(crate) fn rebase(&mut self, by_ms: i64) {
        for (_, decided_at) in self.map.values_mut().filter_map(|s| s.decided.as_mut()) {
            *decided_at = decided_at.saturating_add_signed(by_ms);
        }
    }

    /// Votes on a stored ticket as the member `me` (rules 5 and 6).
    pub(crate) fn vote(
        &mut self,
        key: &TicketKey,
        me: &Member,
        request: &VoteRequest,
        now: TicketTime,
    ) -> Vote {
        let Some(state) = self.map.get_mut(key) else {
            return Vote::Refused(VoteRefusal::UnknownBody);
        };
        if let Some((claim, decided_at)) = state.decided {
            return Vote::Decided(claim, now.millis_since(decided_at));
        }
        let Some(ticket) = &state.body else {
            return Vote::Refused(VoteRefusal::UnknownBody);
        };
        if !ticket.body.view.contains(me) {
            return Vote::Refused(VoteRefusal::NotInView);
        }
        let is_issuer = ticket.body.view.first() == Some(me);
        state.vote(request, is_issuer)
    }

    /// Deletes a ticket. The caller checks that its expiry and the clock tolerance have passed.
    pub(crate) fn remove(&mut self, key: &TicketKey) -> Option<SingleUseTicket> {
        let state = self.map.remove(key)?;
        self.last_deleted_expiry = self.last_deleted_expiry.max(state.hard_expiry);
        let token = state.body.as_ref().and_then(|ticket| ticket.token);
        if let Some(token) = token.filter(|_| state.has_voted()) {
            self.record_deleted_vote(token);
        }
        Some(state)
    }

    /// Records that the votes on a token were deleted, so that this node never votes on it again.
    pub(crate) fn record_deleted_vote(&mut self, token: OneTimeToken) {
        match token {
            OneTimeToken::Code(code) if self.remembers_codes(code.step) => {
                self.last_deleted_step = code.step
            }
            OneTimeToken::Value(value) if self.remembers_value(value.until) => {
                self.last_deleted_value = value.until;
            }
            OneTimeToken::Code(_) | OneTimeToken::Value(_) => {}
        }
    }

    /// Returns the latest code step and the latest value expiry whose votes were deleted.
    pub(crate) fn deleted_votes(&self) -> (u64, WallMs) {
        (self.last_deleted_step, self.last_deleted_value)
    }

    /// Merges another voter's [`SingleUseTickets::deleted_votes`].
    pub(crate) fn merge_deleted_votes(&mut self, step: u64, until: WallMs) {
        self.last_deleted_step = self.last_deleted_step.max(step);
        self.last_deleted_value = self.last_deleted_value.max(until);
    }

    pub(crate) fn voted_tokens(&self) -> impl Iterator<Item = OneTimeToken> {
        let voted = self.map.values().filter(|state| state.has_voted());
        voted.filter_map(|state| state.body.as_ref()?.token)
    }

    /// Returns the tokens for which a claim was accepted or decided.
    pub(crate) fn used_tokens(&self) -> impl Iterator<Item = OneTimeToken> {
        let used = self.map.values().filter(|state| state.is_used());
        used.filter_map(|state| state.body.as_ref()?.token)
    }

    /// Returns whether this node still has all its votes on codes of this step.
    pub(crate) fn remembers_codes(&self, step: u64) -> bool {
        is_after(step, self.last_deleted_step)
    }

    /// Returns whether this node still has all its votes on values that expire at `until`.
    pub(crate) fn remembers_value(&self, until: WallMs) -> bool {
        until > self.last_deleted_value
            || until.saturating_add(MAX_REWIND_MS) < self.last_deleted_value
    }

    /// Kind and size of every stored body.
    pub(crate) fn body_sizes(&self) -> impl Iterator<Item = (TicketKind, i64)> {
        let size =
            |state: &SingleUseTicket| Some((state.kind, state.body.as_ref()?.bytes.len() as i64));
        self.map.values().filter_map(size)
    }

    /// Returns whether `me` is in the view of any undecided, unexpired ticket (rule 21). One-time
    /// tokens are ignored, because the other voters can decide them.
    pub(crate) fn has_outstanding(&self, me: &Member, now: TicketTime) -> bool {
        self.map.values().any(|state| {
            state.decided.is_none()
                && state.hard_expiry > now
                && state
                    .body
                    .as_ref()
                    .is_some_and(|ticket| ticket.token.is_none() && ticket.body.view.contains(me))
        })
    }

    pub(crate) fn schedule_expiry(&mut self, key: TicketKey, hard_expiry: TicketTime) {
        let delete_at = self.deletion_time(hard_expiry);
        self.expiry.schedule(key, delete_at);
    }

    /// Returns when a ticket may be deleted, which is after every member has stopped voting on it
    /// (rule 10).
    fn deletion_time(&self, hard_expiry: TicketTime) -> TicketTime {
        hard_expiry + 2 * self.tolerance_ms
    }

    /// The encoded body of a service or proxy ticket in the store.
    pub(crate) fn bytes(&self, key: &TicketKey) -> Option<Arc<[u8]>> {
        self.get(key)
            .and_then(|s| s.body.as_ref())
            .map(|ticket| Arc::clone(&ticket.bytes))
    }

    /// Returns the replicable state of a ticket: the body and the decided claim, but never a vote.
    pub(crate) fn entry(&self, key: &TicketKey) -> Option<Entry> {
        let state = self.get(key)?;
        let mut entry = Entry::bottom(*key, state.kind, state.hard_expiry);
        entry.body = state.body.as_ref().map(|ticket| ticket.bytes.clone());
        entry.decided = state.decided.map(|(claim, _)| claim);
        Some(entry)
    }

    pub(crate) fn is_expiry_due(&self, ticket_time: TicketTime) -> bool {
        self.expiry.is_due(ticket_time)
    }

    /// Deletes a batch of the tickets on which voting is over.
    pub(crate) fn remove_expired(&mut self, ticket_time: TicketTime, gauges: &StoreGauges) {
        for key in self.expiry.take_due(ticket_time) {
            let Some(hard_expiry) = self.get(&key).map(|state| state.hard_expiry) else {
                continue;
            };
            if self.deletion_time(hard_expiry) > ticket_time {
                self.schedule_expiry(key, hard_expiry);
            } else if let Some(state) = self.remove(&key)
                && let Some(ticket) = state.body
            {
                gauges.add(state.kind, -1, -(ticket.bytes.len() as i64));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(n: u8) -> ClaimId {
        ClaimId([n; 16])
    }

    fn ballot(round: u32, nonce: u64) -> Ballot {
        Ballot { round, nonce }
    }

    #[test]
    fn first_open_fixes_value_of_ballot_zero() {
        let mut state = SingleUseTicket::new(TicketKind::St, TicketTime::from_millis(1));
        let first = state.vote(&VoteRequest::Open(claim(1)), true);
        assert_eq!(
            first,
            Vote::Value {
                claim: claim(1),
                accepted: true
            }
        );
        let second = state.vote(&VoteRequest::Open(claim(2)), true);
        assert_eq!(
            second,
            Vote::Value {
                claim: claim(1),
                accepted: true
            }
        );
    }

    #[test]
    fn promise_preempts_ballot_zero() {
        let mut state = SingleUseTicket::new(TicketKind::St, TicketTime::from_millis(1));
        assert_eq!(
            state.vote(&VoteRequest::Prepare(ballot(1, 7)), true),
            Vote::Promise(ballot(1, 7), None)
        );
        let open = state.vote(&VoteRequest::Open(claim(1)), true);
        assert_eq!(open, Vote::Refused(VoteRefusal::Preempted));
        let late = state.vote(&VoteRequest::Accept(ballot(0, 0), claim(1)), false);
        assert_eq!(late, Vote::Outbid(ballot(1, 7)));
    }

    #[test]
    fn open_after_promise_returns_value_without_accepting() {
        let mut state = SingleUseTicket::new(TicketKind::St, TicketTime::from_millis(1));
        state.vote(&VoteRequest::Open(claim(1)), true);
        state.vote(&VoteRequest::Prepare(ballot(1, 7)), true);
        let again = state.vote(&VoteRequest::Open(claim(2)), true);
        assert_eq!(
            again,
            Vote::Value {
                claim: claim(1),
                accepted: false
            }
        );
    }

    #[test]
    fn promise_reports_accepted_value() {
        let mut state = SingleUseTicket::new(TicketKind::St, TicketTime::from_millis(1));
        state.vote(&VoteRequest::Accept(ballot(1, 3), claim(4)), false);
        let promise = state.vote(&VoteRequest::Prepare(ballot(1, 9)), false);
        assert_eq!(
            promise,
            Vote::Promise(ballot(1, 9), Some((ballot(1, 3), claim(4))))
        );
        assert_eq!(
            state.vote(&VoteRequest::Prepare(ballot(1, 4)), false),
            Vote::Outbid(ballot(1, 9))
        );
    }
}
