//! The streams of changes between this node and its peers (rule 18): subscribing, sending, acknowledging.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_proto::delta::{Entry, ServiceKey, ServiceUse};
use castor_proto::ids::{Member, NodeName};
use castor_proto::message::PeerMessage;
use castor_proto::ticket::TicketKey;
use castor_proto::version::WireVersion;

use crate::membership::peers::Peer;
use crate::status::is_bootstrapping;
use crate::timers::Timer;
use crate::{Engine, EngineEvent, MS, Micros, Output, ProtocolViolation, stats};

/// Longest pause before an unacknowledged batch is sent again.
const MAX_RESEND_DELAY: u64 = 2_000 * MS;

/// Pause before an unanswered subscription is repeated.
const RESUBSCRIBE_DELAY: u64 = 500 * MS;

type ServicesBySession = Vec<(TicketKey, Vec<(ServiceKey, ServiceUse)>)>;

impl Engine {
    // ---- receiving another node's stream ------------------------------------------------------

    pub(crate) fn subscribe(&mut self, origin: &Member) {
        if self.is_recording_start() {
            return;
        }
        let nonce = self.random.u64() | 1;
        let mono = self.now.mono;
        let Some(peer) = self.peers.by_member_mut(origin) else {
            return;
        };
        peer.inbound.nonce = nonce;
        peer.inbound.subscribed_at = mono;
        let have = peer.inbound.applied;
        self.send(origin, PeerMessage::Subscribe { nonce, have });
    }

    /// Repeats a subscription that was lost, as the response to a later heartbeat shows. The new
    /// nonce voids the pending response, so a timeout alone would never let a slow peer's stream
    /// start.
    pub(crate) fn resubscribe(&mut self, origin: &Member) {
        let cutoff = self.now.mono.saturating_sub(RESUBSCRIBE_DELAY);
        let is_overdue = self.peers.by_member(origin).is_some_and(|peer| {
            let subscribed_at = peer.inbound.subscribed_at;
            let is_overtaken = peer.last_acked_ping >= subscribed_at + RESUBSCRIBE_DELAY / 2;
            peer.is_linked && !peer.inbound.started && subscribed_at < cutoff && is_overtaken
        });
        if is_overdue {
            self.subscribe(origin);
        }
    }

    pub(crate) fn on_stream_start(&mut self, from: &Member, nonce: u64, next: u64, head: u64) {
        let ticket_time = self.ticket_time();
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        let inbound = &mut peer.inbound;
        let unsolicited = nonce == 0 && inbound.started;
        if !unsolicited && (nonce == 0 || inbound.nonce != nonce) {
            return;
        }
        if head < inbound.applied {
            // An unsolicited message may be stale. But if the response to this subscription reports
            // a head below what was already received, the peer's state was rolled back.
            if !unsolicited {
                self.report_violation(from, ProtocolViolation::Backwards);
                self.fence(from, ProtocolViolation::Backwards);
            }
            return;
        }
        // A peer that is new here also holds tickets that are not in its own stream.
        let skips = next > inbound.applied + 1;
        let gap = skips || (inbound.applied == 0 && !unsolicited);
        inbound.gaps += u64::from(skips);
        inbound.advance_to(next.saturating_sub(1), ticket_time);
        inbound.head = inbound.head.max(head);
        if !unsolicited {
            inbound.nonce = 0;
            inbound.started = true;
            inbound.start = next.saturating_sub(1);
            inbound.head_at_start = head;
        }
        if skips {
            self.on_stream_gap();
        }
        if gap {
            self.repair_with(from);
        } else {
            self.repair_if_due(from);
        }
        self.recheck_bootstrap();
    }

    pub(crate) fn on_deltas(&mut self, from: &Member, first: u64, head: u64, entries: &[Entry]) {
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        if !peer.inbound.started {
            return;
        }
        let applied = peer.inbound.applied;
        if first + entries.len() as u64 > head + 1 {
            return self.report_violation(from, ProtocolViolation::BeyondHead);
        }
        peer.inbound.head = peer.inbound.head.max(head);
        if first > applied + 1 {
            self.on_missing_deltas(from);
        }
        let mut visited = ServicesBySession::new();
        if first <= applied + 1 {
            let duplicates = usize::try_from(applied + 1 - first).unwrap_or(usize::MAX);
            let fresh = entries.get(duplicates..).unwrap_or_default();
            let count = self.apply_batch(from, first + duplicates as u64, fresh, &mut visited);
            let ticket_time = self.ticket_time();
            if let Some(peer) = self.peers.by_member_mut(from) {
                peer.inbound
                    .advance_to(first + (duplicates as u64 + count) - 1, ticket_time);
            }
        }
        let applied = self
            .peers
            .by_member(from)
            .map_or(applied, |peer| peer.inbound.applied);
        // The sender of a revocation also waits for the journal (rule J3).
        if entries.iter().any(|entry| entry.destroyed.is_some()) {
            self.send_journal_report(from);
        }
        self.send(
            from,
            PeerMessage::DeltasAck {
                applied,
                services: visited,
            },
        );
    }

    /// Resubscribes after deltas arrived with an unannounced gap, caused by a duplicate
    /// subscription or a late announcement.
    ///
    /// Nothing is applied until the response arrives. Otherwise deltas that overtake the response
    /// would make it look like a rollback of the peer's state.
    fn on_missing_deltas(&mut self, origin: &Member) {
        let cutoff = self.now.mono.saturating_sub(RESUBSCRIBE_DELAY);
        if let Some(peer) = self.peers.by_member_mut(origin)
            && peer.inbound.subscribed_at < cutoff
        {
            peer.inbound.started = false;
            self.subscribe(origin);
        }
    }

    /// Joins consecutive deltas, and collects the visited services of each destroyed session. Stops
    /// early once these fill the acknowledgment. Returns the number of deltas applied.
    fn apply_batch(
        &mut self,
        from: &Member,
        first: u64,
        entries: &[Entry],
        visited: &mut ServicesBySession,
    ) -> u64 {
        let head_at_start = self
            .peers
            .by_member(from)
            .map_or(u64::MAX, |peer| peer.inbound.head_at_start);
        let mut count = 0;
        let mut weight = 0;
        for entry in entries {
            if weight > self.config.batch_bytes {
                break;
            }
            if first + count > head_at_start && self.is_long_expired(from, entry.hard_expiry) {
                self.report_violation(from, ProtocolViolation::Expired);
            }
            self.apply_from(from, entry);
            count += 1;
            if entry.destroyed.is_some() {
                let services = self.store.services(&entry.key);
                let size = |(_, s): &(ServiceKey, ServiceUse)| 64 + s.ticket.len() + s.url.len();
                weight += services.iter().map(size).sum::<usize>();
                visited.push((entry.key, services));
            }
        }
        stats::add(&self.stats.deltas_received, count);
        count
    }

    // ---- sending this node's stream ----

    /// Joins a change by this node into its store and adds it to its stream. Returns its sequence
    /// number.
    ///
    /// A change that this node would refuse from others is left out, because every peer would
    /// refuse it.
    pub(crate) fn publish(&mut self, entry: Entry) -> u64 {
        let seq = self.publish_use(entry);
        self.stream.mark_urgent();
        seq
    }

    /// Like [`Self::publish`], for a session use that the ticket's view has already recorded. The
    /// other nodes may receive it later.
    pub(crate) fn publish_use(&mut self, entry: Entry) -> u64 {
        let Some(body) = self.validate_delta(&entry) else {
            stats::increment(&self.stats.refused_entries);
            return self.stream.head();
        };
        self.apply_validated(&entry, body);
        let seq = self.stream.push(entry, self.now.mono, self.ticket_time());
        for peer in self.peers.iter_mut() {
            peer.outbound.refresh_lag(&self.stream);
        }
        seq
    }

    pub(crate) fn on_subscribe(&mut self, from: &Member, nonce: u64, have: u64) {
        let (head, tail) = (self.stream.head(), self.stream.tail());
        if have > head {
            // Only a peer with more deltas can detect a rollback of this node's state. This
            // response reveals it, and the peer then fences this incarnation (rule 1).
            let next = head + 1;
            self.send(from, PeerMessage::StreamStart { nonce, next, head });
            return self.on_accusation(from, ProtocolViolation::Ahead);
        }
        // Resend what the ring still holds; a peer that is further behind needs a bootstrap or
        // anti-entropy. A new peer gets old changes from shards, never from a single stream, which
        // would lack logouts made on other nodes (rule 20). Deltas that a request waits for are
        // always sent, because acknowledgments cover nothing before the start of the stream.
        let was_subscribed = |peer: &Peer| peer.outbound.has_subscribed && peer.is_serving();
        let newcomer = have == 0 && !self.peers.by_member(from).is_some_and(was_subscribed);
        let next = match self.stream.oldest_awaited(from) {
            _ if have + 1 >= tail && !newcomer => have + 1,
            Some(seq) => seq.max(tail).max(have + 1),
            None => head + 1,
        };
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        let is_starting = is_bootstrapping(peer.phase);
        let out = &mut peer.outbound;
        let old_start = out.start;
        let gap = next > have + 1 && !(newcomer && is_starting);
        if gap {
            out.record_gap(&self.stream, newcomer);
        }
        if next > have + 1 || newcomer {
            out.start = next - 1;
        }
        out.subscribed = true;
        out.has_subscribed = true;
        out.next = next;
        out.acked = next - 1;
        out.in_flight = 0;
        out.refresh_lag(&self.stream);
        self.send(from, PeerMessage::StreamStart { nonce, next, head });
        if gap {
            self.repair_gap(from);
        }
        // `have` also acts as an acknowledgment, in case one was lost with an earlier link.
        for (op, lost) in self.stream.acknowledge(from, old_start, have, false) {
            self.finish_acks(op, lost);
        }
    }

    pub(crate) fn on_deltas_ack(
        &mut self,
        from: &Member,
        applied: u64,
        services: ServicesBySession,
    ) {
        if applied > self.stream.head() {
            return self.on_accusation(from, ProtocolViolation::Ahead);
        }
        for (key, services) in services {
            self.merge_services(key, services);
        }
        let (mono, ack_timeout, initial_delay) = (
            self.now.mono,
            self.config.ack_timeout,
            self.config.resend_delay,
        );
        let ticket_time = self.ticket_time();
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        let out = &mut peer.outbound;
        let advanced = applied > out.acked;
        if advanced {
            let ages = self.stream.ages(out.acked, applied, mono);
            let peer = from.node.clone();
            let acknowledged = EngineEvent::Acknowledged { peer, ages };
            self.outputs.push_back(Output::Event(acknowledged));
            out.acked = applied;
            out.acked_at = ticket_time;
        }
        if out.in_flight > applied && advanced {
            // The peer took only a part of the batch. Send the rest at once.
            out.in_flight = 0;
            out.next = applied + 1;
            out.sent_at = 0;
        } else if out.in_flight > 0 && applied >= out.in_flight {
            out.in_flight = 0;
            out.resend_delay = initial_delay;
        }
        out.refresh_lag(&self.stream);
        let lag = out.lag_since.map_or(0, |since| mono.saturating_sub(since));
        peer.lagging &= lag >= ack_timeout;
        let start = peer.outbound.start;
        for (op, lost) in self.stream.acknowledge(from, start, applied, false) {
            self.finish_acks(op, lost);
        }
    }

    /// Returns whether the peer records a session use when it stores the ticket. Older versions get
    /// it only from the stream.
    fn records_uses(&self, peer: &Peer) -> bool {
        peer.wire.unwrap_or(self.config.wire) >= WireVersion::V3
    }

    /// Sends pending deltas to every peer that has no batch in flight. Deltas that no request waits
    /// for are delayed briefly, and session uses longer, because encrypting, signing and verifying
    /// one delta costs as much as fifty. A full batch is always sent.
    pub(crate) fn flush_stream(&mut self) {
        let head = self.stream.head();
        // A draining node may have no later chance to send.
        let draining = self.is_draining();
        if draining {
            self.outputs.extend(self.piggyback.drain());
        }
        let (mono, pace) = (
            self.now.mono,
            if draining {
                0
            } else {
                self.config.batch_interval
            },
        );
        let (max_deltas, max_bytes) = (self.config.max_batch_deltas, self.config.batch_bytes);
        let mut next_due = None;
        let due: Vec<Member> = self
            .peers
            .iter()
            .filter(|peer| {
                peer.is_reachable()
                    && peer.outbound.subscribed
                    && peer.outbound.in_flight == 0
                    && peer.outbound.next <= head
            })
            .filter(|peer| {
                let deferrable_since = self.stream.deferrable_since(peer.outbound.next);
                let due_at = match deferrable_since.filter(|_| !draining && self.records_uses(peer))
                {
                    Some(since) if since <= self.ticked_at => mono,
                    Some(_) => Micros::MAX,
                    None => peer.outbound.sent_at + pace,
                };
                let full = self
                    .stream
                    .fills_batch(peer.outbound.next, max_deltas, max_bytes);
                let due = full || mono >= due_at || self.stream.is_awaited(peer.outbound.next);
                // The tick has a timer of its own.
                if !due && due_at < Micros::MAX {
                    next_due = Some(next_due.map_or(due_at, |next_due: u64| next_due.min(due_at)));
                }
                due
            })
            .map(|peer| peer.member.clone())
            .collect();
        if let Some(due_at) = next_due
            && (self.paced_until <= mono || self.paced_until > due_at)
        {
            self.paced_until = due_at;
            self.timers.set(due_at, Timer::Pace);
        }
        // Peers at the same position share one batch, which is built and encoded once.
        let mut batches = BTreeMap::new();
        for member in due {
            self.send_batch(&member, head, &mut batches);
        }
    }

    fn send_batch(&mut self, to: &Member, head: u64, batches: &mut BTreeMap<u64, Arc<[Entry]>>) {
        let tail = self.stream.tail();
        let mono = self.now.mono;
        let Some(peer) = self.peers.by_member_mut(to) else {
            return;
        };
        let skips = peer.outbound.next < tail;
        if skips {
            peer.outbound.record_gap(&self.stream, false);
            peer.outbound.next = tail;
            peer.outbound.start = tail - 1;
        }
        let first = peer.outbound.next;
        let batch = || {
            self.stream
                .batch(first, self.config.max_batch_deltas, self.config.batch_bytes)
        };
        let entries = Arc::clone(batches.entry(first).or_insert_with(batch));
        let count = entries.len() as u64;
        if count == 0 {
            return;
        }
        peer.outbound.next = first + count;
        peer.outbound.in_flight = first + count - 1;
        peer.outbound.sent_at = mono;
        // Do not resend while the acknowledgment may still be in flight.
        peer.outbound.resend_delay = peer
            .outbound
            .resend_delay
            .max(peer.round_trip_timeout().min(MAX_RESEND_DELAY));
        let (in_flight, resend_delay) = (peer.outbound.in_flight, peer.outbound.resend_delay);
        if skips {
            // The ring has dropped deltas that the peer needs. Announce the gap so that the peer
            // repairs it (rule 19).
            stats::increment(&self.stats.ring_overrun);
            self.send(
                to,
                PeerMessage::StreamStart {
                    nonce: 0,
                    next: tail,
                    head,
                },
            );
        }
        stats::add(&self.stats.deltas_sent, count);
        self.send(
            to,
            PeerMessage::Deltas {
                first,
                head,
                entries,
            },
        );
        self.timers.set(
            mono + resend_delay,
            Timer::Resend(to.node.clone(), in_flight),
        );
        if skips {
            self.repair_gap(to);
        }
    }

    pub(crate) fn resend(&mut self, node: &NodeName, in_flight: u64) {
        let mono = self.now.mono;
        let Some(peer) = self.peers.get_mut(node) else {
            return;
        };
        let out = &mut peer.outbound;
        // A later batch may end with the same sequence number. It has a timer of its own.
        if out.in_flight != in_flight || mono < out.sent_at + out.resend_delay {
            return;
        }
        out.in_flight = 0;
        out.next = out.acked + 1;
        out.resend_delay = (out.resend_delay * 2).min(MAX_RESEND_DELAY);
    }
}
