//! Rejects and counts messages that no correct node sends, and fences peers that keep sending them.
//!
//! Peers are authenticated, so such a message indicates a software or memory fault, or a process
//! that should have exited. A single one is only rejected. A peer that repeats it is ignored and
//! ordered to exit, like one whose stream went backwards (rule 1), because its votes cannot be
//! trusted.
//!
//! Ordering a correct node to exit is itself a violation. A node cannot detect a rollback of its
//! own state, so it does not act on a single accusation if another peer could confirm it.

use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::ticket::TicketBody;
use castor_proto::time::TicketTime;

use crate::config::Micros;
use crate::{Engine, EngineEvent, MS, stats};

/// A peer is fenced after this many violations within [`WINDOW`].
const MAX_VIOLATIONS: u32 = 8;

/// How long a violation counts against a peer.
const WINDOW: Micros = 60_000 * MS;

/// A new delta may refer to a ticket that expired at most this long ago. No message takes this long
/// on a working link.
const MAX_EXPIRED_AGE_MS: u64 = 60_000;

/// Behavior that a correct peer never shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProtocolViolation {
    /// It is an earlier incarnation of a node that has started again.
    Stale,
    /// The sequence of its stream went backwards.
    Backwards,
    /// It sent deltas beyond the stream head that it reported.
    BeyondHead,
    /// It changed a ticket that had expired long before.
    Expired,
    /// It wants a vote on a ticket whose view does not name this node.
    View,
    /// It acknowledged deltas that this node never created.
    Ahead,
    /// It ordered this process to exit.
    Accuses,
    /// Its envelopes were refused repeatedly, for this reason.
    Envelope(&'static str),
}

impl ProtocolViolation {
    /// Returns the metric label.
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

/// Counts one peer's violations in the current window.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct ViolationCounter {
    window_start: Micros,
    count: u32,
}

impl ViolationCounter {
    /// Records a violation and returns whether the limit is reached.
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

    /// Ignores an incarnation from now on, and orders it to exit.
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

    /// Handles a peer's report that this process's state was rolled back (rule 1). The process
    /// exits once a majority of the present peers report it, and at least two if it knows two.
    /// Until then the report is treated as a violation.
    pub(crate) fn on_accusation(&mut self, from: &Member, violation: ProtocolViolation) {
        let now = self.now.mono;
        if let Some(peer) = self.peers.by_member_mut(from) {
            peer.rollback_reported_at = Some(now);
        }
        let recent = |at: Micros| now.saturating_sub(at) <= WINDOW;
        let peers = || self.peers.iter();
        let accusers = peers().filter(|peer| peer.rollback_reported_at.is_some_and(recent));
        let present = peers().filter(|peer| peer.is_present());
        let quorum = (present.count() / 2 + 1).max(2).min(peers().count());
        if accusers.count() >= quorum {
            self.fence_self();
        } else {
            self.report_violation(from, violation);
        }
    }

    /// Returns whether the view names no incarnation of this node. An earlier incarnation is
    /// legitimate, since the issuer may not know of the restart yet.
    pub(crate) fn is_foreign_view(&self, body: &TicketBody) -> bool {
        let me = &self.config.me.node;
        !body.view.iter().any(|member| member.node == *me)
    }

    /// Returns whether a ticket expired too long ago for a correct peer to change it.
    pub(crate) fn is_long_expired(&self, from: &Member, hard_expiry: TicketTime) -> bool {
        let offset = self.clock.offset(&from.node);
        let clocks_agree =
            offset.is_some_and(|skew| skew.unsigned_abs() <= self.config.tolerance_ms);
        self.clock.is_synchronized()
            && clocks_agree
            && hard_expiry + MAX_EXPIRED_AGE_MS < self.ticket_time()
    }
}
