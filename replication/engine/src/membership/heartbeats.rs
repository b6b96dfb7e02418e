//! Heartbeats, which tell the presence, phase, round-trip time and clock offset of a peer (rule 49).
//!
//! Ready nodes send them at the *tick*, together with everything else that can wait. Ticks follow
//! ticket time, so a node gets the messages of all its peers in a few wakeups.

use castor_proto::ids::Member;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::time::TicketTime;
use castor_proto::version::WireVersion;

use crate::Engine;
use crate::config::{MS, Micros};
use crate::membership::peers::Peer;
use crate::status::is_bootstrapping;
use crate::timers::Timer;

/// A link is suspect if its heartbeat is overdue by this many ping intervals.
const SUSPECT_AFTER_PINGS: u64 = 2;

/// How late the heartbeat of a tick may be before this node sends one of its own.
const TICK_TOLERANCE: Micros = 50 * MS;

/// With more peers, frequent heartbeats of all starting nodes would cost more time than they save.
const MAX_EAGER_PEERS: usize = 8;

impl Engine {
    pub(crate) fn on_tick(&mut self) {
        // A correction of ticket time can make the timer slightly early.
        let interval_ms = self.config.tick_interval / MS;
        let now_ms = self.ticket_time().as_millis();
        let tick = (now_ms + TICK_TOLERANCE / MS) / interval_ms;
        let delay_ms = (tick + 1) * interval_ms - now_ms;
        self.timers.set(self.now.mono + delay_ms * MS, Timer::Tick);
        self.ticked_at = self.now.mono;

        // A pong says as much as a ping. Two nodes take turns, so that both measure the round trip.
        self.ping_where(|engine, peer| {
            engine.is_steady(peer) && (engine.config.me < peer.member) == tick.is_multiple_of(2)
        });
        self.send_deferred_stores();
        self.outputs.extend(self.piggyback.drain());
    }

    /// Sends a heartbeat on every link.
    pub(crate) fn ping_all(&mut self) {
        self.ping_where(|_, _| true);
    }

    /// Sends the heartbeats that cannot wait for a tick. Links that stay silent become suspect.
    pub(crate) fn send_due_pings(&mut self) {
        let max_silence =
            self.config.tick_interval + SUSPECT_AFTER_PINGS * self.config.ping_interval;
        let mut unsubscribed = Vec::new();
        for peer in self.peers.iter_mut().filter(|peer| peer.is_linked) {
            peer.suspect |= peer.heard_at + max_silence < self.now.mono;
            if !peer.inbound.started {
                unsubscribed.push(peer.member.clone());
            }
        }

        self.ping_where(|engine, peer| {
            let due_at = peer.heartbeat_at + engine.config.tick_interval + TICK_TOLERANCE;
            !engine.is_steady(peer) || due_at < engine.now.mono
        });
        for member in &unsubscribed {
            self.resubscribe(member);
        }
    }

    /// Returns whether heartbeats with this peer can wait for the tick. They must not delay a
    /// bootstrap, a drain or a recovery, and an older release expects them more often.
    fn is_steady(&self, peer: &Peer) -> bool {
        let phase = self.announced_phase();
        let are_ready = phase == Phase::Ready && peer.is_eligible();
        let is_large_cluster = self.peers.len() > MAX_EAGER_PEERS;

        (are_ready || (is_large_cluster && peer.pong_phase.is_some()))
            && peer.announced_phase == Some(phase)
            && peer.inbound.started
            && peer.speaks(WireVersion::V4)
    }

    fn ping_where(&mut self, is_due: impl Fn(&Self, &Peer) -> bool) {
        let linked = self.peers.iter().filter(|peer| peer.is_linked);
        let due = linked.filter(|peer| is_due(self, peer));
        let due: Vec<Member> = due.map(|peer| peer.member.clone()).collect();

        for member in &due {
            self.ping(member);
        }
    }

    /// Heartbeats can be reordered, so their timestamps are strictly increasing.
    pub(super) fn ping(&mut self, to: &Member) {
        self.pinged_at = self.now.mono.max(self.pinged_at + 1);
        let (sent, phase) = (self.pinged_at, self.announced_phase());
        if let Some(peer) = self.peers.by_member_mut(to) {
            peer.announced_phase = Some(phase);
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
        if let Some(peer) = self.peers.by_member_mut(from) {
            peer.heartbeat_at = self.now.mono;
        }
        self.record_phase(from, sent, phase);
    }

    pub(crate) fn on_pong(
        &mut self,
        from: &Member,
        sent: u64,
        peer_time: TicketTime,
        phase: Phase,
    ) {
        let rtt = self.now.mono.saturating_sub(sent);
        let mut changed = false;
        if let Some(peer) = self.peers.by_member_mut(from) {
            peer.record_rtt(rtt);
            peer.heartbeat_at = self.now.mono;
            if sent >= peer.last_acked_ping.max(peer.linked_at) {
                changed = peer.pong_phase != Some(phase);
                peer.pong_phase = Some(phase);
            }
            peer.last_acked_ping = peer.last_acked_ping.max(sent);
        }
        if rtt < 1_000 * MS || self.clock.offset(&from.node).is_none() {
            let bootstrapped = !is_bootstrapping(Some(phase));
            self.clock
                .record_offset(&from.node, peer_time, bootstrapped, rtt, self.now);
        }
        if changed {
            self.recheck_bootstrap();
        }
    }

    /// Records the phase from a peer's ping, unless a later ping has already arrived. Pongs cannot
    /// be ordered against pings, so only the bootstrap uses their phase.
    fn record_phase(&mut self, from: &Member, sent: u64, phase: Phase) {
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        if sent < peer.phase_sent_at {
            return;
        }
        peer.phase_sent_at = sent;
        if peer.phase != Some(phase) {
            peer.phase = Some(phase);
            peer.outbound
                .gap
                .take_if(|gap| gap.is_initial && is_bootstrapping(Some(phase)));
            self.recheck_bootstrap();
            self.repair_gap(from);
            self.repair_if_due(from);
        }
    }

    /// Returns the phase to announce. A node with an unsynchronized clock does not announce
    /// `Ready`, which keeps it out of views.
    fn announced_phase(&self) -> Phase {
        match self.phase {
            Phase::Ready if !self.clock.is_synchronized() => Phase::Draining,
            Phase::Empty if !self.store.is_empty() => Phase::Bootstrapping,
            phase => phase,
        }
    }
}
