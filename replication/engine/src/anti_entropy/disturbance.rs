//! Tracks disturbances, during which nodes are expected to differ (rule 19).
//!
//! These are a broken link, a dead node, a repair, a peer that lags or is not ready, and
//! unsynchronized clocks.

use castor_proto::limits;
use castor_proto::message::Phase;
use castor_proto::rounds::ReplicationPosition;

use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::{Engine, MS};

impl Engine {
    pub(crate) fn record_disturbance(&mut self) {
        self.quiet_since = self.now.mono;
    }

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
            // Session uses that are known only to the views of a lost node's tickets spread through
            // digest rounds (rule 27).
            || self.lost_streams.members().next().is_some()
    }

    pub(crate) fn check_disturbance(&mut self) {
        if self.is_disturbed() {
            self.record_disturbance();
        }
    }

    /// Returns the time since the last disturbance.
    pub(crate) fn quiet_duration(&self) -> Micros {
        if self.is_disturbed() {
            0
        } else {
            self.now.mono.saturating_sub(self.quiet_since)
        }
    }

    /// Returns this node's position in every stream, including those of recently lost members (rule
    /// 27).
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
