//! The service and proxy tickets of this node, with its vote on each (rules 5, 6 and 9).
//!
//! A member votes only on tickets whose view names exactly this incarnation. `accepted` is never copied to
//! another node. `decided` is a fact and may be.

use std::sync::Arc;

use castor_proto::ids::{Ballot, ClaimId, Member, WallMs};
use castor_proto::limits;
use castor_proto::message::{Ask, Refusal, Vote};
use castor_proto::ticket::{TicketBody, TicketKey, TicketKind};

use super::keymap::KeyMap;

/// What this node knows about one service or proxy ticket.
pub(super) struct Single {
    pub(super) kind: TicketKind,
    pub(super) hard_expiry: WallMs,
    pub(super) body: Option<Held>,
    /// The claim that was decided, and when this node learned of it, in ticket time.
    pub(super) decided: Option<(ClaimId, WallMs)>,
    promised: Ballot,
    accepted: Option<(Ballot, ClaimId)>,
    /// The issuer's only value for ballot 0.
    open: Option<ClaimId>,
}

/// What can be used once although no node has issued it (rule 23).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Once {
    /// A one-time code. A later one of the same credential ends it.
    Code(Code),
    /// Anything else.
    Value(Value),
}

/// A value that exists between two moments, such as the id of a message that somebody has signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    /// Digest of whatever identifies it.
    pub of: u128,
    /// Nobody can have used it earlier: a date.
    pub since: WallMs,
    /// Nobody accepts it later: a date, at most [`Value::LIFE_MAX_MS`] after `since`.
    pub until: WallMs,
}

impl Value {
    /// The longest life of a value, in milliseconds.
    pub const LIFE_MAX_MS: u64 = 3_600_000;
}

/// A one-time code: that of one credential for one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code {
    /// Digest of whatever identifies the credential.
    pub of: u128,
    /// Number of the step, counted from the Unix epoch ([`Config::step_ms`](super::Config::step_ms)).
    pub step: u64,
}

/// A body, both encoded and decoded.
#[derive(Clone)]
pub(super) struct Held {
    pub(super) key: TicketKey,
    pub(super) bytes: Arc<[u8]>,
    pub(super) body: Arc<TicketBody>,
    /// What it stands for, if nobody has issued it.
    pub(super) once: Option<Once>,
    /// Whether the voters decide about `once`, and not members that were chosen for it.
    pub(super) by_voters: bool,
}

impl Held {
    /// Encodes a body. `None` if it is not that of a service or proxy ticket, or if its decoder would refuse
    /// it.
    pub(super) fn encode(body: TicketBody) -> Option<Self> {
        let bytes = body.encode();
        let fits = bytes.len() <= limits::TICKET_BODY_MAX
            && body.check().is_ok()
            && body.kind().is_single_use();
        fits.then(|| Self {
            key: body.key(),
            bytes: bytes.into(),
            body: Arc::new(body),
            once: None,
            by_voters: false,
        })
    }

    /// Decodes a body. `None` if it is not that of a service or proxy ticket, or if it has another key than
    /// `key`.
    pub(super) fn decode(bytes: &Arc<[u8]>, key: Option<&TicketKey>) -> Option<Self> {
        let body = TicketBody::decode(bytes).ok()?;
        let own = body.key();
        let fits = key.is_none_or(|key| own == *key) && body.kind().is_single_use();
        fits.then(|| Self {
            key: own,
            bytes: Arc::clone(bytes),
            body: Arc::new(body),
            once: None,
            by_voters: false,
        })
    }
}

impl Single {
    fn new(kind: TicketKind, hard_expiry: WallMs) -> Self {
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
    pub(super) fn is_used(&self) -> bool {
        self.accepted.is_some() || self.decided.is_some()
    }

    /// Whether this node has promised or accepted anything.
    fn has_voted(&self) -> bool {
        self.is_used() || self.promised != Ballot::default()
    }

    /// Votes by rule 6. The caller has checked rule 5.
    fn vote(&mut self, ask: &Ask, is_issuer: bool) -> Vote {
        match ask {
            Ask::Open(_) if !is_issuer => Vote::Refused(Refusal::NotInView),
            Ask::Open(claim) => self.open(*claim),
            Ask::Prepare(ballot) if *ballot >= self.promised => {
                self.promised = *ballot;
                Vote::Promise(*ballot, self.accepted)
            }
            Ask::Accept(ballot, claim) if *ballot >= self.promised => {
                self.promised = *ballot;
                self.accepted = Some((*ballot, *claim));
                Vote::Accepted(*ballot)
            }
            Ask::Prepare(_) | Ask::Accept(..) => Vote::Outbid(self.promised),
        }
    }

    fn open(&mut self, claim: ClaimId) -> Vote {
        let free = self.promised == Ballot::default();
        let value = match self.open {
            Some(value) => value,
            None if !free => return Vote::Refused(Refusal::Preempted),
            None => claim,
        };
        self.open = Some(value);
        if free {
            self.accepted = Some((Ballot::default(), value));
        }
        Vote::Value {
            claim: value,
            accepted: free,
        }
    }
}

/// All service and proxy tickets of this node.
#[derive(Default)]
pub(super) struct Singles {
    map: KeyMap<Single>,
    /// Latest hard expiry of all deleted tickets. Nobody votes again on a ticket that ended before it,
    /// whatever happens to ticket time.
    forgotten: WallMs,
    /// The latest step of one-time codes whose votes this node has deleted. Dates may go back
    /// to it, by less than [`BACK_MAX`].
    forgotten_step: u64,
    /// The latest end of all deleted values on which this node has voted: a date, which may go back.
    forgotten_value: WallMs,
}

/// Steps of one-time codes in a day. If dates go back further, they were wrong before, and nobody has seen the codes and values
/// of that time.
const BACK_MAX: u64 = 2_880;

/// The same in milliseconds.
const BACK_MAX_MS: u64 = 86_400_000;

/// Whether a step is later than `limit`, or so much earlier that `limit` comes from a wrong date.
pub(super) fn is_after(step: u64, limit: u64) -> bool {
    step > limit || step.saturating_add(BACK_MAX) < limit
}

impl Singles {
    pub(super) fn len(&self) -> usize {
        self.map.len()
    }

    pub(super) fn get(&self, key: &TicketKey) -> Option<&Single> {
        self.map.get(key)
    }

    /// Stores a body. Returns whether the ticket is new, so that its expiry must be watched. `None` if it
    /// ended before a ticket that is already deleted.
    pub(super) fn hold(&mut self, held: &Held) -> Option<bool> {
        let body = &held.body;
        let news = !self.map.contains_key(&held.key);
        if news && body.hard_expiry <= self.forgotten {
            return None;
        }
        let single = self
            .map
            .entry(held.key)
            .or_insert_with(|| Single::new(body.kind(), body.hard_expiry));
        // Rule 3: an id has one body for ever.
        if single.body.is_none() {
            single.body = Some(held.clone());
        }
        Some(news)
    }

    /// Records that a claim was decided at `since`. `Err` if another claim is recorded, which needs an alarm.
    pub(super) fn decide(
        &mut self,
        key: TicketKey,
        kind: TicketKind,
        hard_expiry: WallMs,
        claim: ClaimId,
        since: WallMs,
    ) -> Result<bool, ()> {
        let news = !self.map.contains_key(&key);
        let single = self
            .map
            .entry(key)
            .or_insert_with(|| Single::new(kind, hard_expiry));
        match single.decided {
            Some((known, _)) if known != claim => Err(()),
            Some(_) => Ok(news),
            None => {
                single.decided = Some((claim, since));
                Ok(news)
            }
        }
    }

    /// Another ticket time has started, which is later by this much. The age of each decision stays the same.
    pub(super) fn go_on(&mut self, by_ms: i64) {
        for (_, since) in self.map.values_mut().filter_map(|s| s.decided.as_mut()) {
            *since = since.saturating_add_signed(by_ms);
        }
    }

    /// Answers a question about a stored ticket as the member `me` (rules 5 and 6).
    pub(super) fn vote(&mut self, key: &TicketKey, me: &Member, ask: &Ask, now: WallMs) -> Vote {
        let Some(single) = self.map.get_mut(key) else {
            return Vote::Refused(Refusal::UnknownBody);
        };
        if let Some((claim, since)) = single.decided {
            return Vote::Decided(claim, now.saturating_sub(since));
        }
        let Some(held) = &single.body else {
            return Vote::Refused(Refusal::UnknownBody);
        };
        if !held.body.view.contains(me) {
            return Vote::Refused(Refusal::NotInView);
        }
        let is_issuer = held.body.view.first() == Some(me);
        single.vote(ask, is_issuer)
    }

    /// Deletes a ticket. The caller checks that it is past its end and the tolerance.
    pub(super) fn forget(&mut self, key: &TicketKey) -> Option<Single> {
        let single = self.map.remove(key)?;
        self.forgotten = self.forgotten.max(single.hard_expiry);
        let once = single.body.as_ref().and_then(|held| held.once);
        if let Some(once) = once.filter(|_| single.has_voted()) {
            self.delete_vote(once);
        }
        Some(single)
    }

    /// The votes on this code or value are gone, so this node must never vote on it again.
    pub(super) fn delete_vote(&mut self, once: Once) {
        match once {
            Once::Code(code) if self.remembers_codes(code.step) => self.forgotten_step = code.step,
            Once::Value(value) if self.remembers_value(value.until) => {
                self.forgotten_value = value.until;
            }
            Once::Code(_) | Once::Value(_) => {}
        }
    }

    /// The latest step of a code, and the latest end of a value, whose votes were deleted.
    pub(super) fn deleted_votes(&self) -> (u64, WallMs) {
        (self.forgotten_step, self.forgotten_value)
    }

    /// Takes [`Singles::deleted_votes`] of another voter.
    pub(super) fn note_deleted_votes(&mut self, (step, until): (u64, WallMs)) {
        self.forgotten_step = self.forgotten_step.max(step);
        self.forgotten_value = self.forgotten_value.max(until);
    }

    /// The codes and values that this node has voted on.
    pub(super) fn voted_on(&self) -> impl Iterator<Item = Once> {
        let voted = self.map.values().filter(|single| single.has_voted());
        voted.filter_map(|single| single.body.as_ref()?.once)
    }

    /// Whether this node has deleted no vote on a code of this step.
    pub(super) fn remembers_codes(&self, step: u64) -> bool {
        is_after(step, self.forgotten_step)
    }

    /// Whether this node has not deleted its vote on a value that ends then.
    pub(super) fn remembers_value(&self, until: WallMs) -> bool {
        until > self.forgotten_value || until.saturating_add(BACK_MAX_MS) < self.forgotten_value
    }

    /// Kind and size of every stored body.
    pub(super) fn bodies(&self) -> impl Iterator<Item = (TicketKind, i64)> {
        let size = |single: &Single| Some((single.kind, single.body.as_ref()?.bytes.len() as i64));
        self.map.values().filter_map(size)
    }

    /// Whether the view of any undecided ticket that has not ended contains this member (rule 21). Nobody waits for
    /// what nobody has issued: the other voters decide it.
    pub(super) fn outstanding(&self, me: &Member, now: WallMs) -> bool {
        self.map.values().any(|single| {
            single.decided.is_none()
                && single.hard_expiry > now
                && single
                    .body
                    .as_ref()
                    .is_some_and(|held| held.once.is_none() && held.body.view.contains(me))
        })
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
    fn the_first_open_fixes_the_value_of_ballot_zero() {
        let mut single = Single::new(TicketKind::St, 1);
        let first = single.vote(&Ask::Open(claim(1)), true);
        assert_eq!(
            first,
            Vote::Value {
                claim: claim(1),
                accepted: true
            }
        );
        let second = single.vote(&Ask::Open(claim(2)), true);
        assert_eq!(
            second,
            Vote::Value {
                claim: claim(1),
                accepted: true
            }
        );
    }

    #[test]
    fn a_promise_shuts_the_door_of_ballot_zero() {
        let mut single = Single::new(TicketKind::St, 1);
        assert_eq!(
            single.vote(&Ask::Prepare(ballot(1, 7)), true),
            Vote::Promise(ballot(1, 7), None)
        );
        let open = single.vote(&Ask::Open(claim(1)), true);
        assert_eq!(open, Vote::Refused(Refusal::Preempted));
        let late = single.vote(&Ask::Accept(ballot(0, 0), claim(1)), false);
        assert_eq!(late, Vote::Outbid(ballot(1, 7)));
    }

    #[test]
    fn an_open_after_a_promise_repeats_the_value_without_accepting_it() {
        let mut single = Single::new(TicketKind::St, 1);
        single.vote(&Ask::Open(claim(1)), true);
        single.vote(&Ask::Prepare(ballot(1, 7)), true);
        let again = single.vote(&Ask::Open(claim(2)), true);
        assert_eq!(
            again,
            Vote::Value {
                claim: claim(1),
                accepted: false
            }
        );
    }

    #[test]
    fn a_promise_reports_what_was_accepted() {
        let mut single = Single::new(TicketKind::St, 1);
        single.vote(&Ask::Accept(ballot(1, 3), claim(4)), false);
        let promise = single.vote(&Ask::Prepare(ballot(1, 9)), false);
        assert_eq!(
            promise,
            Vote::Promise(ballot(1, 9), Some((ballot(1, 3), claim(4))))
        );
        assert_eq!(
            single.vote(&Ask::Prepare(ballot(1, 4)), false),
            Vote::Outbid(ballot(1, 9))
        );
    }
}
