//! What explains a difference between two nodes (rule 19): a break, a death, a repair, a peer that is not
//! ready, changes on their way, or two clocks that end a ticket at different moments.

use castor_proto::ids::Member;
use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::rounds::Position;
use castor_proto::ticket::TicketKey;

use super::config::Micros;
use super::digests::{Edge, Edges, bucket_of};
use super::peers::Peer;
use super::{Engine, MS};

/// How long to wait for an answer before a round is given up.
pub(super) const ANSWER_TIMEOUT: Micros = 3_000 * MS;

/// A ticket is left out of second looks if its idle limit is this near, milliseconds: two clocks delete it at
/// different moments.
const NEAR_IDLE_MS: u64 = 60_000;

impl Engine {
    /// Something has happened that explains differences for a while.
    pub(super) fn disturbed(&mut self) {
        self.quiet_since = self.now.mono;
    }

    /// Whether something is happening now that explains differences.
    fn is_disturbed(&self) -> bool {
        let settled = |peer: &Peer| {
            peer.is_reachable()
                && peer.inbound.started
                && !peer.suspect
                && !peer.lagging
                && peer.phase == Some(Phase::Ready)
        };
        self.phase != Phase::Ready
            || !self.clock.is_sound()
            || self
                .peers
                .iter()
                .any(|peer| peer.repair_due || (peer.is_present() && !settled(peer)))
            || self.compares()
            // Uses that only the views of a lost node's tickets know spread by digest rounds (rule 27).
            || self.losses.members().next().is_some()
    }

    pub(super) fn watch_quiet(&mut self) {
        if self.is_disturbed() {
            self.disturbed();
        }
    }

    /// For how long nothing has happened that explains a difference.
    pub(super) fn quiet_for(&self) -> Micros {
        if self.is_disturbed() {
            0
        } else {
            self.now.mono.saturating_sub(self.quiet_since)
        }
    }

    /// How far this node has applied all streams, also those of the members that it has just lost (rule 27).
    pub fn position(&self) -> Position {
        let own = (self.config.me.clone(), self.stream.head());
        let present = self.peers.iter().filter(|peer| peer.is_present());
        let lost = self.losses.members().filter(|lost| self.is_gone(lost));
        let others = present.map(|peer| &peer.member).chain(lost);
        let others = others.filter_map(|member| Some((member.clone(), self.applied_of(member)?)));
        let all = std::iter::once(own).chain(others);
        Position {
            vector: all.take(limits::MEMBERS_MAX).collect(),
            quiet_ms: self.quiet_for() / MS,
        }
    }

    /// The edge that ignores what has ended.
    pub(super) fn edge(&self) -> Edge {
        Edge::at(self.own())
    }

    /// The first bucket to compare with a peer. If the clocks differ too much, the present bucket is left
    /// out, because each node deletes it at a different time.
    pub(super) fn first_with(&self, peer: &Member) -> u32 {
        let (own, tolerance) = (self.own(), self.config.tolerance_ms);
        match self.clock.offset(&peer.node) {
            Some(by) if by.unsigned_abs() > tolerance => {
                let later = own.saturating_add_signed(by.max(0));
                bucket_of(later + tolerance).saturating_add(1)
            }
            _ => bucket_of(own),
        }
    }

    /// The possible edges of a clock that differs from this node's by so many milliseconds.
    pub(super) fn edges_around(&self, offset: i64, first: u32) -> Edges {
        let now = self.own().saturating_add_signed(offset);
        let tolerance = self.config.tolerance_ms;
        let earliest = now.saturating_sub(tolerance + ANSWER_TIMEOUT / MS);
        Edges::between(earliest, now + tolerance, first)
    }

    /// The digest of a ticket; 0 if there is none, or if some clock will end it soon.
    pub(super) fn settled_digest(&self, key: &TicketKey) -> u128 {
        let own = self.own();
        let Some(entry) = self.store.outline(key) else {
            return 0;
        };
        let ends = Edge::after(own + self.config.tolerance_ms).leaves_out(entry.hard_expiry);
        let idles = self.has_idled_away(&entry, own + NEAR_IDLE_MS);
        if ends || idles { 0 } else { entry.digest }
    }

    /// Whether a peer may already call this ticket ended, although this node has it.
    pub(super) fn is_ending(&self, key: &TicketKey, peer: &Member) -> bool {
        let apart = self.clock.offset(&peer.node).unwrap_or(0).unsigned_abs();
        let near = Edge::after(self.own() + apart + 3 * self.config.tolerance_ms);
        let held = self.store.outline(key);
        held.is_some_and(|entry| near.leaves_out(entry.hard_expiry))
    }
}
