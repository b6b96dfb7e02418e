//! What happens when a peer says something that no correct node says: it is refused, counted, and fenced if
//! it continues.
//!
//! Peers are authenticated, so such a message means a fault of software or memory, or a process that should
//! not run any more. A single one is refused, without other effects. A peer that repeats it is ignored and
//! told to exit, like one whose stream went backwards (rule 1), because none of its votes can be trusted.
//!
//! It is also wrong to tell a correct node to exit. A node cannot find out by itself whether its memory went
//! back. So the word of one peer is not enough while there is another one that could confirm it.

use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::ticket::TicketBody;

use crate::config::Micros;
use crate::{Engine, EngineEvent, MS, stats};

/// A peer is fenced after this many violations within [`WINDOW`].
const MAX_VIOLATIONS: u32 = 8;

/// How long a violation counts against a peer.
const WINDOW: Micros = 60_000 * MS;

/// A new change can be about a ticket that has ended, but not longer ago than this, milliseconds. No message
/// takes that long on a working link.
const MAX_EXPIRED_AGE_MS: u64 = 60_000;

/// Something that a correct peer does not say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolViolation {
    /// It is an earlier incarnation of a node that has started again.
    Stale,
    /// The sequence of its stream went backwards.
    Backwards,
    /// It sent more changes than its stream has, by its own account.
    BeyondHead,
    /// It made a change to a ticket that had ended long before.
    Expired,
    /// It wants a vote on a ticket whose view does not name this node.
    View,
    /// It claims to have more of this node's stream than there ever was.
    Ahead,
    /// It tells this process to exit.
    Accuses,
    /// Its envelopes were refused repeatedly, for this reason.
    Envelope(&'static str),
}

impl ProtocolViolation {
    /// The word for this in metrics.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Stale => "stale",
            Self::Backwards => "backwards",
            Self::BeyondHead => "beyond_head",
            Self::Expired => "expired",
            Self::View => "view",
            Self::Ahead => "ahead",
            Self::Accuses => "accuses",
            Self::Envelope(reason) => reason,
        }
    }
}

/// How many violations of one peer still count.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct ViolationCounter {
    window_start: Micros,
    count: u32,
}

impl ViolationCounter {
    /// Adds one. Returns whether there are too many.
    fn record(&mut self, now: Micros) -> bool {
        if now.saturating_sub(self.window_start) > WINDOW {
            *self = Self {
                window_start: now,
                count: 0,
            };
        }
        self.count += 1;
        self.count >= MAX_VIOLATIONS
    }
}

impl Engine {
    /// Counts a violation, and fences the peer after too many.
    pub(crate) fn report_violation(&mut self, from: &Member, violation: ProtocolViolation) {
        self.emit(EngineEvent::Refused {
            peer: from.clone(),
            violation,
        });
        let now = self.now.mono;
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        if peer.violations.record(now) {
            self.fence(from, violation);
        }
    }

    /// Ignores an incarnation from now on, and tells it to exit.
    pub(crate) fn fence(&mut self, member: &Member, violation: ProtocolViolation) {
        let Some(peer) = self.peers.by_member_mut(member).filter(|peer| !peer.fenced) else {
            return;
        };
        peer.fenced = true;
        stats::increment(&self.stats.peers_fenced);
        self.emit(EngineEvent::FencedPeer {
            peer: member.clone(),
            violation,
        });
        self.send(member, PeerMessage::Fenced);
        self.release_waits(member);
    }

    /// A peer says that the memory of this process went back (rule 1). The process exits when most of the
    /// present peers say so, and at least two if it knows two. Until then it refuses the message as a violation.
    pub(crate) fn on_accusation(&mut self, from: &Member, violation: ProtocolViolation) {
        let now = self.now.mono;
        if let Some(peer) = self.peers.by_member_mut(from) {
            peer.accused_at = Some(now);
        }
        let recent = |at: Micros| now.saturating_sub(at) <= WINDOW;
        let peers = || self.peers.iter();
        let accusers = peers().filter(|peer| peer.accused_at.is_some_and(recent));
        let present = peers().filter(|peer| peer.is_present());
        let quorum = (present.count() / 2 + 1).max(2).min(peers().count());
        if accusers.count() >= quorum {
            self.fence_self();
        } else {
            self.report_violation(from, violation);
        }
    }

    /// Whether this view was never meant for this node. A view with an earlier incarnation of this node is
    /// honest: the issuer has not heard of the restart yet.
    pub(crate) fn is_foreign_view(&self, body: &TicketBody) -> bool {
        let me = &self.config.me.node;
        !body.view.iter().any(|member| member.node == *me)
    }

    /// Whether a new change is about a ticket that had ended long before.
    pub(crate) fn is_long_expired(&self, from: &Member, hard_expiry: u64) -> bool {
        let offset = self.clock.offset(&from.node);
        let clocks_agree =
            offset.is_some_and(|skew| skew.unsigned_abs() <= self.config.tolerance_ms);
        self.clock.is_synchronized()
            && clocks_agree
            && hard_expiry + MAX_EXPIRED_AGE_MS < self.ticket_time()
    }
}
