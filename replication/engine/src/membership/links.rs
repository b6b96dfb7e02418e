//! Links, heartbeats, gossip and clocks: which nodes are there, and how far away they are.

use castor_proto::ids::{Member, NodeName, TicketTime};
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::version::{self, WireVersion};

use crate::membership::peers::Gossip;
use crate::status::is_bootstrapping;
use crate::stream::log::Cursor;
use crate::{Engine, Event, GossipMember, MS, Removal, Upgrade};

/// A link is suspect after this many heartbeats without an answer.
const SILENT_PINGS: u64 = 3;

/// At the latest after so many intervals a node sends a heartbeat itself, to measure the round trip and its clock.
const OWN_PING: u64 = 4;

impl Engine {
    pub(crate) fn on_link_up(&mut self, member: &Member) {
        if *member == self.config.me {
            return;
        }
        let fresh = self.fresh_peer();
        let mono = self.now.mono;
        let old = self.peers.get(&member.node).map(|peer| peer.member.clone());
        if let Some(old) = old.filter(|old| old != member) {
            // The old incarnation must lose its place first, so that no logout goes to it.
            self.on_replaced(&old);
            self.peers.admit(member, fresh.clone());
            self.on_member_gone(&old);
        }
        let peer = self.peers.admit(member, fresh);
        peer.link = true;
        peer.linked_at = mono;
        peer.answered = None;
        peer.suspect = false;
        // Perhaps only this side has lost the link. The peer then does not subscribe again but continues.
        peer.out.subscribed = peer.out.ever;
        peer.out.next = peer.out.acked + 1;
        peer.heard_at = mono;
        peer.inbound.started = false;
        self.note_disturbance();
        self.ping(member);
        self.subscribe(member);
        self.recheck_bootstrap();
    }

    pub(crate) fn on_wire_version(&mut self, member: &Member, wire: WireVersion) {
        if let Some(peer) = self.peers.exact_mut(member) {
            peer.wire = Some(wire);
        }
        if wire < version::CURRENT {
            self.advance_upgrade(Upgrade::Open);
        }
    }

    pub(crate) fn on_link_down(&mut self, member: &Member) {
        let Some(peer) = self.peers.exact_mut(member) else {
            return;
        };
        if !peer.link {
            return;
        }
        peer.link = false;
        peer.out.subscribed = false;
        peer.out.in_flight = 0;
        peer.inbound.started = false;
        self.clock.forget(&member.node);
        self.take_over_logouts(member);
        self.on_stream_lost(member);
        self.recheck_bootstrap();
    }

    pub(crate) fn on_gossip(&mut self, members: &[GossipMember]) {
        let fresh = self.fresh_peer();
        let mono = self.now.mono;
        let mut dead = Vec::new();
        let me = self.config.me.node.clone();
        for seen in members.iter().filter(|seen| seen.member.node != me) {
            let known = self.peers.get(&seen.member.node);
            // A working link knows the incarnation of its peer better than gossip, which may be late.
            if known.is_some_and(|peer| peer.link && peer.member != seen.member) {
                continue;
            }
            if known.is_none() && !seen.alive {
                continue;
            }
            let old = known
                .map(|peer| peer.member.clone())
                .filter(|old| *old != seen.member);
            if let Some(old) = &old {
                self.on_replaced(old);
            }
            let peer = self.peers.admit(&seen.member, fresh.clone());
            peer.clock = seen.clock;
            peer.zone.clone_from(&seen.zone);
            peer.says_wire = seen.wire;
            let before = peer.gossip;
            if !seen.alive && before != Gossip::Dead {
                peer.died_at = mono;
            }
            peer.gossip = if seen.alive {
                Gossip::Alive
            } else {
                Gossip::Dead
            };
            if before == Gossip::Alive && !seen.alive {
                dead.push(seen.member.clone());
            }
            dead.extend(old);
        }
        let absent: Vec<Member> = self
            .peers
            .iter()
            .filter(|peer| peer.gossip == Gossip::Alive)
            .filter(|peer| !members.iter().any(|seen| seen.member == peer.member))
            .map(|peer| peer.member.clone())
            .collect();
        for member in absent {
            if let Some(peer) = self.peers.exact_mut(&member) {
                peer.gossip = Gossip::Dead;
                peer.died_at = mono;
            }
            dead.push(member);
        }
        for member in dead {
            self.on_member_gone(&member);
        }
        let told = members.iter().map(|seen| seen.upgrade).max();
        self.advance_upgrade(told.unwrap_or_default());
        self.on_first_gossip();
    }

    /// The place of a new peer in this node's stream: at its head, so that it has no lag.
    pub(crate) fn fresh_peer(&self) -> Cursor {
        let head = self.stream.head();
        Cursor {
            next: head + 1,
            acked: head,
            start: head,
            resend: self.config.resend,
            ..Cursor::default()
        }
    }

    /// As far as anybody knows, this incarnation will not be heard of again.
    fn on_member_gone(&mut self, member: &Member) {
        self.release_waits(member);
        self.take_over_logouts(member);
        self.on_stream_lost(member);
    }

    /// A new incarnation is about to replace this one, with all that is known of its stream. If it was gone before, the others
    /// have been asked about it already.
    fn on_replaced(&mut self, member: &Member) {
        if !self.peers.is_gone(member) {
            self.on_stream_lost(member);
        }
    }

    /// Sends a heartbeat on every link.
    pub(crate) fn ping_all(&mut self) {
        let linked = self.peers.iter().filter(|peer| peer.link);
        for member in linked.map(|peer| peer.member.clone()).collect::<Vec<_>>() {
            self.ping(&member);
        }
    }

    /// Sends the heartbeats that are due. Links that stay silent become suspect.
    pub(crate) fn ping_due(&mut self) {
        let interval = self.config.ping_interval;
        let silent = self.now.mono.saturating_sub(SILENT_PINGS * interval);
        let mut linked = Vec::new();
        for peer in self.peers.iter_mut().filter(|peer| peer.link) {
            peer.suspect |= peer.heard_at < silent;
            linked.push(peer.member.clone());
        }
        for member in linked {
            if !self.has_recent_ping(&member) {
                self.ping(&member);
            }
            self.resubscribe(&member);
        }
        self.forget_peers();
    }

    /// Whether this peer's own heartbeat came within the last interval: the answer to it has told the peer everything that
    /// another heartbeat would. So an idle pair of nodes wakes half as often. Only between nodes that are ready: whoever
    /// bootstraps or leaves is told at once.
    fn has_recent_ping(&self, member: &Member) -> bool {
        let (now, interval) = (self.now.mono, self.config.ping_interval);
        let ready = Some(Phase::Ready);
        self.announced_phase() == Phase::Ready
            && self.peers.exact(member).is_some_and(|peer| {
                let (pinged_at, told) = peer.pinged;
                peer.phase == ready
                    && told == ready
                    && !peer.suspect
                    && !peer.is_given_up()
                    && peer.greeted_at + interval > now
                    && pinged_at + OWN_PING * interval > now
            })
    }

    /// Each heartbeat has a time stamp of its own, later than all before, because they can overtake each other.
    fn ping(&mut self, to: &Member) {
        self.pinged_at = self.now.mono.max(self.pinged_at + 1);
        let (sent, phase) = (self.pinged_at, self.announced_phase());
        if let Some(peer) = self.peers.exact_mut(to) {
            peer.pinged = (self.now.mono, Some(phase));
            peer.met_at = self.now.mono;
        }
        self.send(to, PeerMessage::Ping { sent, phase });
    }

    pub(crate) fn on_ping(&mut self, from: &Member, sent: u64, phase: Phase) {
        let pong = PeerMessage::Pong {
            sent,
            wall: self.ticket_time(),
            phase: self.announced_phase(),
        };
        self.send(from, pong);
        if let Some(peer) = self.peers.exact_mut(from) {
            peer.greeted_at = self.now.mono;
            peer.met_at = self.now.mono;
        }
        self.record_phase(from, sent, phase);
    }

    pub(crate) fn on_pong(&mut self, from: &Member, sent: u64, wall: TicketTime, phase: Phase) {
        let rtt = self.now.mono.saturating_sub(sent);
        let mut news = false;
        if let Some(peer) = self.peers.exact_mut(from) {
            peer.measure(rtt);
            if sent >= peer.answered_at.max(peer.linked_at) {
                news = peer.answered != Some(phase);
                peer.answered = Some(phase);
            }
            peer.answered_at = peer.answered_at.max(sent);
        }
        if rtt < 1_000 * MS || self.clock.offset(&from.node).is_none() {
            let bootstrapped = !is_bootstrapping(Some(phase));
            self.clock
                .record_offset(&from.node, wall, bootstrapped, rtt, self.now);
        }
        if news {
            self.recheck_bootstrap();
        }
    }

    /// Stores the phase from a peer's heartbeat, unless a later one has arrived before. Answers have no
    /// stamp, so nobody can tell which is later, and only the bootstrap uses their phase.
    fn record_phase(&mut self, from: &Member, sent: u64, phase: Phase) {
        let Some(peer) = self.peers.exact_mut(from) else {
            return;
        };
        if sent < peer.told_at {
            return;
        }
        peer.told_at = sent;
        if peer.phase != Some(phase) {
            peer.phase = Some(phase);
            peer.out
                .gap
                .take_if(|gap| gap.whole && is_bootstrapping(Some(phase)));
            self.recheck_bootstrap();
            self.repair_gap(from);
            self.repair_if_due(from);
        }
    }

    /// The phase to announce. A node that cannot trust its time does not call itself ready, which keeps it
    /// out of views.
    fn announced_phase(&self) -> Phase {
        match self.phase {
            Phase::Ready if !self.clock.is_synchronised() => Phase::Draining,
            Phase::Empty if !self.store.is_empty() => Phase::Bootstrapping,
            phase => phase,
        }
    }

    pub(crate) fn fence_self(&mut self) {
        if !self.fenced {
            self.fenced = true;
            self.event(Event::Fenced);
        }
    }

    /// Forgets peers that were neither linked nor alive for too long, with their lag.
    fn forget_peers(&mut self) {
        let oldest = self.now.mono.saturating_sub(self.config.forget_after);
        let forgotten: Vec<NodeName> = self
            .peers
            .iter()
            .filter(|peer| !peer.link && peer.gossip != Gossip::Alive && peer.heard_at < oldest)
            .map(|peer| peer.member.node.clone())
            .collect();
        for name in forgotten {
            self.forget_peer(&name);
        }
    }

    fn forget_peer(&mut self, name: &NodeName) {
        self.peers.remove(name);
        self.clock.forget(name);
    }

    /// Forgets a node before its time, because an operator says that it is gone for good. Refuses this for a
    /// node that is there: it would be met again at once, and its lag would be lost.
    pub(crate) fn remove_member(&mut self, node: &NodeName) -> Removal {
        if *node == self.config.me.node {
            return Removal::Own;
        }
        let Some(peer) = self.peers.get(node) else {
            return Removal::Unknown;
        };
        if peer.is_present() {
            return Removal::There;
        }
        let member = peer.member.clone();
        self.forget_peer(node);
        self.event(Event::Removed {
            member: member.clone(),
            here: true,
        });
        Removal::Done(member)
    }

    /// An operator has removed this incarnation on another node. A later incarnation stays a member.
    pub(crate) fn on_removed(&mut self, member: Member) {
        let gone = self.peers.exact(&member);
        if gone.is_some_and(|peer| !peer.is_present()) {
            self.forget_peer(&member.node);
            self.event(Event::Removed {
                member,
                here: false,
            });
        }
    }
}
