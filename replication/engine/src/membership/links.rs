//! Tracks the presence of peers from link events and gossip.

use castor_proto::ids::{Member, NodeName};
use castor_proto::version::{self, WireVersion};

use crate::membership::peers::GossipLiveness;
use crate::stream::log::StreamCursor;
use crate::{Engine, EngineEvent, GossipMember, MemberRemoval, UpgradeState};

impl Engine {
    pub(crate) fn on_link_up(&mut self, member: &Member) {
        if *member == self.config.me {
            return;
        }
        let cursor = self.new_peer_cursor();
        let mono = self.now.mono;
        let old = self.peers.get(&member.node).map(|peer| peer.member.clone());
        if let Some(old) = old.filter(|old| old != member) {
            // Replace the old incarnation first, so that no logout is assigned to it.
            self.on_replaced(&old);
            self.peers.admit(member, cursor.clone());
            self.on_member_gone(&old);
        }
        let peer = self.peers.admit(member, cursor);
        peer.is_linked = true;
        peer.linked_at = mono;
        peer.pong_phase = None;
        peer.suspect = false;
        // If only this side lost the link, the peer continues without subscribing again.
        peer.outbound.subscribed = peer.outbound.has_subscribed;
        peer.outbound.next = peer.outbound.acked + 1;
        peer.heard_at = mono;
        peer.inbound.started = false;
        self.record_disturbance();
        self.ping(member);
        self.subscribe(member);
        self.poll_journal();
        self.recheck_bootstrap();
    }

    pub(crate) fn on_wire_version(&mut self, member: &Member, wire: WireVersion) {
        if let Some(peer) = self.peers.by_member_mut(member) {
            peer.wire = Some(wire);
        }
        if wire < version::MIN_UNRESTRICTED {
            self.advance_upgrade(UpgradeState::Open);
        }
    }

    pub(crate) fn on_link_down(&mut self, member: &Member) {
        let Some(peer) = self.peers.by_member_mut(member) else {
            return;
        };
        if !peer.is_linked {
            return;
        }
        peer.is_linked = false;
        peer.outbound.subscribed = false;
        peer.outbound.in_flight = 0;
        peer.inbound.started = false;
        self.clock.forget(&member.node);
        self.take_over_logouts(member);
        self.on_stream_lost(member);
        self.recheck_bootstrap();
    }

    pub(crate) fn on_gossip(&mut self, members: &[GossipMember]) {
        let cursor = self.new_peer_cursor();
        let mono = self.now.mono;
        let mut dead = Vec::new();
        let me = self.config.me.node.clone();
        for update in members.iter().filter(|update| update.member.node != me) {
            let current = self.peers.get(&update.member.node);
            // Gossip may lag, so the incarnation on a working link takes precedence.
            if current.is_some_and(|peer| peer.is_linked && peer.member != update.member) {
                continue;
            }
            if current.is_none() && !update.alive {
                continue;
            }
            let old = current
                .map(|peer| peer.member.clone())
                .filter(|old| *old != update.member);
            if let Some(old) = &old {
                self.on_replaced(old);
            }
            let peer = self.peers.admit(&update.member, cursor.clone());
            peer.clock = update.clock;
            peer.zone.clone_from(&update.zone);
            peer.gossiped_wire = update.wire;
            peer.journal.exists = peer.journal.exists.max(Some(update.has_journal));
            peer.journal.has_archive = peer.journal.has_archive.max(Some(update.has_archive));
            let previous_liveness = peer.gossip;
            if !update.alive && previous_liveness != GossipLiveness::Dead {
                peer.died_at = mono;
            }
            peer.gossip = if update.alive {
                GossipLiveness::Alive
            } else {
                GossipLiveness::Dead
            };
            if previous_liveness == GossipLiveness::Alive && !update.alive {
                dead.push(update.member.clone());
            }
            dead.extend(old);
        }
        let absent: Vec<Member> = self
            .peers
            .iter()
            .filter(|peer| peer.gossip == GossipLiveness::Alive)
            .filter(|peer| !members.iter().any(|update| update.member == peer.member))
            .map(|peer| peer.member.clone())
            .collect();
        for member in absent {
            if let Some(peer) = self.peers.by_member_mut(&member) {
                peer.gossip = GossipLiveness::Dead;
                peer.died_at = mono;
            }
            dead.push(member);
        }
        for member in dead {
            self.on_member_gone(&member);
        }
        let announced = members.iter().map(|update| update.upgrade).max();
        self.advance_upgrade(announced.unwrap_or_default());
        self.poll_journal();
        self.on_first_gossip();
    }

    /// Returns the stream cursor for a new peer. It starts at the head, so the peer has no lag.
    pub(crate) fn new_peer_cursor(&self) -> StreamCursor {
        let head = self.stream.head();
        StreamCursor {
            next: head + 1,
            acked: head,
            start: head,
            resend_delay: self.config.resend_delay,
            ..StreamCursor::default()
        }
    }

    /// Handles an incarnation that is presumed gone for good.
    fn on_member_gone(&mut self, member: &Member) {
        self.release_waits(member);
        self.take_over_logouts(member);
        self.on_stream_lost(member);
    }

    /// Records the stream position of an incarnation that is about to be replaced. If it was
    /// already gone, this has been done.
    fn on_replaced(&mut self, member: &Member) {
        if !self.peers.is_gone(member) {
            self.on_stream_lost(member);
        }
    }

    pub(crate) fn fence_self(&mut self) {
        if !self.fenced {
            self.fenced = true;
            self.emit(EngineEvent::Fenced);
        }
    }

    /// Forgets peers that have been neither linked nor alive for too long. Their lag is no longer
    /// reported.
    pub(crate) fn forget_stale_peers(&mut self) {
        let cutoff = self.now.mono.saturating_sub(self.config.forget_after);
        let stale: Vec<NodeName> = self
            .peers
            .iter()
            .filter(|peer| {
                !peer.is_linked && peer.gossip != GossipLiveness::Alive && peer.heard_at < cutoff
            })
            .map(|peer| peer.member.node.clone())
            .collect();
        for name in stale {
            self.forget_peer(&name);
        }
    }

    fn forget_peer(&mut self, name: &NodeName) {
        self.peers.remove(name);
        self.clock.forget(name);
    }

    /// Removes a node that an operator has declared permanently gone. A present node is not
    /// removed: it would rejoin at once, and its lag would be lost.
    pub(crate) fn remove_member(&mut self, node: &NodeName) -> MemberRemoval {
        if *node == self.config.me.node {
            return MemberRemoval::LocalNode;
        }
        let Some(peer) = self.peers.get(node) else {
            return MemberRemoval::Unknown;
        };
        if peer.is_present() {
            return MemberRemoval::StillPresent;
        }
        let member = peer.member.clone();
        self.forget_peer(node);
        self.emit(EngineEvent::Removed {
            member: member.clone(),
            is_local: true,
        });
        MemberRemoval::Done(member)
    }

    /// Applies a removal made on another node. A later incarnation remains a member.
    pub(crate) fn on_removed(&mut self, member: Member) {
        let current = self.peers.by_member(&member);
        if current.is_some_and(|peer| !peer.is_present()) {
            self.forget_peer(&member.node);
            self.emit(EngineEvent::Removed {
                member,
                is_local: false,
            });
        }
    }
}
