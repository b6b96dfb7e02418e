//! What explains a difference between two nodes (rule 19): a break, a death, a repair, a peer that is not
//! ready, changes in flight, or two clocks that end a ticket at different moments.

use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::rounds::ReplicationPosition;

use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::{Engine, MS};

impl Engine {
    /// Something has happened that explains differences for a while.
    pub(crate) fn record_disturbance(&mut self) {
        self.quiet_since = self.now.mono;
    }

    /// Whether something is happening now that explains differences.
    fn is_disturbed(&self) -> bool {
        let is_healthy = |peer: &Peer| {
            peer.is_reachable()
                && peer.inbound.started
                && !peer.suspect
                && !peer.lagging
                && peer.phase == Some(Phase::Ready)
        };
        self.phase != Phase::Ready
            || !self.clock.is_synchronized()
            || self
                .peers
                .iter()
                .any(|peer| peer.repair_due || (peer.is_present() && !is_healthy(peer)))
            || self.has_comparisons()
            // Uses that only the views of a lost node's tickets know spread by digest rounds (rule 27).
            || self.lost_streams.members().next().is_some()
    }

    pub(crate) fn check_disturbance(&mut self) {
        if self.is_disturbed() {
            self.record_disturbance();
        }
    }

    /// For how long nothing has happened that explains a difference.
    pub(crate) fn quiet_duration(&self) -> Micros {
        if self.is_disturbed() {
            0
        } else {
            self.now.mono.saturating_sub(self.quiet_since)
        }
    }

    /// How far this node has applied all streams, also those of the members that it has just lost (rule 27).
    pub fn position(&self) -> ReplicationPosition {
        let own = (self.config.me.clone(), self.stream.head());
        let present = self.peers.iter().filter(|peer| peer.is_present());
        let lost = self
            .lost_streams
            .members()
            .filter(|lost| self.peers.is_gone(lost));
        let others = present.map(|peer| &peer.member).chain(lost);
        let others = others.filter_map(|member| {
            Some((
                member.clone(),
                self.lost_streams.applied_position(&self.peers, member)?,
            ))
        });
        let all = std::iter::once(own).chain(others);
        ReplicationPosition {
            vector: all.take(limits::MAX_MEMBERS).collect(),
            quiet_ms: self.quiet_duration() / MS,
        }
    }
}
