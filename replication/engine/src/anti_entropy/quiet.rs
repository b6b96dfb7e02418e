//! What explains a difference between two nodes (rule 19): a break, a death, a repair, a peer that is not
//! ready, changes in flight, or two clocks that end a ticket at different moments.

use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::rounds::Position;

use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::{Engine, MS};

impl Engine {
    /// Something has happened that explains differences for a while.
    pub(crate) fn note_disturbance(&mut self) {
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
            || !self.clock.is_synchronised()
            || self
                .peers
                .iter()
                .any(|peer| peer.repair_due || (peer.is_present() && !settled(peer)))
            || self.compares()
            // Uses that only the views of a lost node's tickets know spread by digest rounds (rule 27).
            || self.losses.members().next().is_some()
    }

    pub(crate) fn watch_quiet(&mut self) {
        if self.is_disturbed() {
            self.note_disturbance();
        }
    }

    /// For how long nothing has happened that explains a difference.
    pub(crate) fn quiet_for(&self) -> Micros {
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
        let lost = self
            .losses
            .members()
            .filter(|lost| self.peers.is_gone(lost));
        let others = present.map(|peer| &peer.member).chain(lost);
        let others = others.filter_map(|member| {
            Some((member.clone(), self.losses.applied_of(&self.peers, member)?))
        });
        let all = std::iter::once(own).chain(others);
        Position {
            vector: all.take(limits::MEMBERS_MAX).collect(),
            quiet_ms: self.quiet_for() / MS,
        }
    }
}
