//! What this node offers to a restore, and what its peers have offered.

use castor_proto::ids::NodeName;
use castor_proto::journal::{RestoreOffer, RestorePolicy, RestoreStage};
use castor_proto::time::TicketTime;

use super::closed_set::{PresentJournal, PresentJournals};
use super::downtime::HostReading;
use crate::membership::peers::Peer;
use crate::{Engine, MS};

impl Engine {
    pub(in crate::journal) fn restore_offer(&self) -> Option<RestoreOffer> {
        let restore = &self.journal.restore;
        let host = self.read_host();
        (RestoreStage::Waiting..RestoreStage::Active)
            .contains(&restore.stage)
            .then(|| RestoreOffer {
                header: restore.header.clone(),
                policy: restore.policy,
                host_time: host.time,
                uptime_ms: host.uptime_ms,
                ticket_time: self.clock.is_agreed().then(|| self.ticket_time()),
            })
    }

    pub(super) fn offers(&self) -> impl Iterator<Item = (&Peer, &RestoreOffer)> {
        let reachable = self.peers.iter().filter(|peer| peer.is_reachable());
        reachable.filter_map(|peer| Some((peer, offer_of(peer)?)))
    }

    pub(super) fn present_journals(&self) -> PresentJournals<'_> {
        let peers = self
            .offers()
            .map(|(peer, offer)| (&peer.member, &offer.header));
        let all = peers.chain([(&self.config.me, &self.journal.restore.header)]);
        all.map(|(process, header)| (&process.node, PresentJournal { process, header }))
            .collect()
    }

    pub(super) fn lacks_journal(&self, node: &NodeName) -> bool {
        let peer = self.peers.get(node);
        peer.is_some_and(|peer| peer.journal.exists == Some(false))
    }

    pub(super) fn has_peer_in(&self, stages: impl std::ops::RangeBounds<RestoreStage>) -> bool {
        let reachable = self.peers.iter().filter(|peer| peer.is_reachable());
        // Such a peer has nothing to restore, and may be stuck in a bootstrap.
        let is_left_behind = |peer: &Peer| {
            self.journal.restore.policy > RestorePolicy::Wait
                && peer.journal.stage() == Some(RestoreStage::Waiting)
                && offer_of(peer).is_some_and(|offer| offer.header.contents.is_none())
        };
        reachable
            .filter(|peer| !is_left_behind(peer))
            .filter_map(|peer| peer.journal.stage())
            .any(|stage| stages.contains(&stage))
    }

    pub(super) fn read_host(&self) -> HostReading {
        let contents = self.journal.restore.header.contents.as_ref();
        HostReading {
            time: self.now.wall,
            written_wall: contents.map(|own| own.written_wall),
            uptime_ms: self
                .now
                .mono
                .saturating_sub(self.journal.restore.started_at)
                / MS,
        }
    }

    pub(super) fn report_age_ms(&self, peer: &Peer) -> u64 {
        self.now.mono.saturating_sub(peer.journal.received_at) / MS
    }

    pub(super) fn reported_time(&self, peer: &Peer) -> Option<TicketTime> {
        Some(peer.journal.ticket_time()? + self.report_age_ms(peer))
    }
}

fn offer_of(peer: &Peer) -> Option<&RestoreOffer> {
    peer.journal.report.as_ref()?.offer.as_ref()
}
