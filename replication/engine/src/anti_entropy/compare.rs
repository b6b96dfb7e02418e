//! Compares the tickets of two nodes and repairs differences (rule 19).
//!
//! The digests lead to exactly those entries that differ, so every missing entry is found. Entries go both
//! ways in messages of limited size before the comparison goes on.

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::PeerMessage;
use castor_proto::rounds::{DigestQuery, DigestResponse};
use castor_proto::ticket::TicketKey;

use crate::anti_entropy::descent::{Descent, DigestMismatch};
use crate::anti_entropy::lost_streams::LostPositions;
use crate::config::Micros;
use crate::membership::peers::{GossipLiveness, Peer};
use crate::timers::Timer;
use crate::{Engine, EngineEvent, MS, stats};

/// How long to wait for an answer before the comparison is given up.
const STEP_TIMEOUT: Micros = 3_000 * MS;

/// Pause between two comparisons with neighbours of a node that cannot be reached.
const INDIRECT_REPAIR_INTERVAL: Micros = 1_000 * MS;

/// Most entries that one message asks for.
const ENTRIES_PER_STEP: usize = 512;

/// A comparison with one peer.
pub(crate) struct CompareOp {
    descent: Descent,
    to_fetch: Vec<TicketKey>,
    requested: Vec<TicketKey>,
    to_send: Vec<TicketKey>,
    received: u64,
    sent: u64,
    /// The gap in this node's stream that the comparison closes.
    outbound_gap: Option<u64>,
    /// How many gaps the peer's stream had left when the comparison began. It closes them.
    inbound_gaps: u64,
    /// How far the peer had the streams of lost members, if the comparison is only for them (rule 27).
    peer_positions: Option<LostPositions>,
}

impl CompareOp {
    fn new(descent: Descent) -> Self {
        Self {
            descent,
            to_fetch: Vec::new(),
            requested: Vec::new(),
            to_send: Vec::new(),
            received: 0,
            sent: 0,
            outbound_gap: None,
            inbound_gaps: 0,
            peer_positions: None,
        }
    }

    /// Notes that these entries must be fetched, sent, or both.
    fn queue_differences(&mut self, differences: Vec<DigestMismatch>) {
        for difference in differences {
            if difference.remote != 0 {
                self.to_fetch.push(difference.key);
            }
            if difference.local != 0 {
                self.to_send.push(difference.key);
            }
        }
    }
}

impl Engine {
    /// Compares with every peer, now or as soon as it can be reached: after the bootstrap, or the loss of a stream
    /// with an open gap.
    pub(crate) fn repair_with_all(&mut self) {
        self.record_disturbance();
        let peers: Vec<Member> = self.peers.iter().map(|peer| peer.member.clone()).collect();
        for peer in peers {
            self.repair_with(&peer);
        }
    }

    /// While a living node cannot be reached from here, its changes do not arrive. This node then compares
    /// itself with one neighbour a second instead.
    pub(crate) fn repair_indirectly(&mut self) {
        let is_cut_off = |peer: &Peer| {
            peer.gossip == GossipLiveness::Alive
                && !peer.fenced
                && !(peer.link && peer.inbound.started)
        };
        let due = self.now.mono >= self.next_indirect_repair && self.bootstrap.is_done();
        if !due || !self.peers.iter().any(is_cut_off) {
            return;
        }
        self.next_indirect_repair = self.now.mono + INDIRECT_REPAIR_INTERVAL;
        let neighbors: Vec<Member> = self
            .peers
            .iter()
            .filter(|peer| peer.is_reachable() && peer.inbound.started && peer.is_serving())
            .map(|peer| peer.member.clone())
            .collect();
        let index = self.random.u64() as usize % neighbors.len().max(1);
        if let Some(peer) = neighbors.get(index) {
            self.repair_with(&peer.clone());
        }
    }

    /// Compares with this peer now, or as soon as it can be reached and serves. A comparison under way may
    /// have passed the missing entry already, so another one follows. A peer that bootstraps is left out:
    /// it fetches everything at its own pace and compares itself before it is ready (rule 20).
    pub(crate) fn repair_with(&mut self, peer: &Member) {
        self.record_disturbance();
        if let Some(peer) = self.peers.by_member_mut(peer) {
            peer.repair_due = true;
        }
        self.repair_if_due(peer);
    }

    pub(crate) fn repair_if_due(&mut self, peer: &Member) {
        let due = |peer: &Peer| peer.repair_due && peer.is_reachable() && peer.is_serving();
        if self.bootstrap.is_done() && self.peers.by_member(peer).is_some_and(due) {
            self.compare_with(peer);
        }
    }

    /// Sends a peer the changes that its stream has skipped. The peer compares itself too, but does not
    /// report what it has. Only a comparison by this node shows that the gap is closed (rule 18).
    pub(crate) fn repair_gap(&mut self, peer: &Member) {
        let has_gap = |state: &Peer| state.out.gap.is_some() && state.is_serving();
        if self.peers.by_member(peer).is_some_and(has_gap) {
            self.repair_with(peer);
        }
    }

    /// A comparison has ended. It closes the gaps that were open when it started.
    fn close_gaps(&mut self, op: &CompareOp) {
        if let Some(peer) = self.peers.by_member_mut(&op.descent.peer) {
            peer.out
                .gap
                .take_if(|gap| Some(gap.number) == op.outbound_gap);
            peer.inbound.closed_gaps = peer.inbound.closed_gaps.max(op.inbound_gaps);
        }
    }

    /// Starts a comparison with this peer, unless one is under way.
    pub(crate) fn compare_with(&mut self, peer: &Member) {
        if self.is_comparing(peer) {
            return;
        }
        let gap = self.peers.by_member_mut(peer).and_then(|peer| {
            peer.repair_due = false;
            peer.out.gap.map(|gap| gap.number)
        });
        // What a gap has skipped, or what a bootstrapping node lacks, may be in any bucket. So nothing is left out
        // here. If the clocks differ, some tickets that one of them calls ended are sent in vain, and
        // refused.
        let exhaustive = gap.is_some() || !self.bootstrap.is_done();
        let first_bucket = if exhaustive {
            self.hash_tree().cutoff().bucket()
        } else {
            self.hash_tree().first_bucket_for(peer)
        };
        let mut op = CompareOp::new(Descent::new(peer.clone(), first_bucket, exhaustive));
        op.outbound_gap = gap;
        op.inbound_gaps = self
            .peers
            .by_member(peer)
            .map_or(0, |peer| peer.inbound.gaps);
        self.start_comparison(op);
    }

    /// Fetches what a peer has more of the streams of lost members (rule 27).
    pub(crate) fn catch_up_with(&mut self, peer: &Member, positions: LostPositions) {
        let mut op = CompareOp::new(Descent::deferred(
            peer.clone(),
            self.hash_tree().first_bucket_for(peer),
        ));
        op.peer_positions = Some(positions);
        self.start_comparison(op);
    }

    /// Whether such a comparison is under way with a peer that still answers.
    pub(crate) fn is_catching_up(&self) -> bool {
        let is_responsive = |peer: &Peer| peer.is_reachable() && !peer.suspect;
        self.comparisons.iter().any(|(_, op)| {
            op.peer_positions.is_some()
                && self
                    .peers
                    .by_member(&op.descent.peer)
                    .is_some_and(is_responsive)
        })
    }

    fn start_comparison(&mut self, op: CompareOp) {
        stats::increment(&self.stats.comparisons);
        let request = op.descent.first_request();
        self.request_digests(op, request);
    }

    /// Exchanges the entries that a digest round found to differ. Does nothing while a comparison with this
    /// peer is under way, which finds them too.
    pub(crate) fn repair_entries(
        &mut self,
        peer: &Member,
        to_fetch: Vec<TicketKey>,
        to_send: Vec<TicketKey>,
    ) {
        if !self.is_comparing(peer) {
            let mut op = CompareOp::new(Descent::new(peer.clone(), 0, false));
            op.to_fetch = to_fetch;
            op.to_send = to_send;
            self.advance_comparison(op);
        }
    }

    /// Whether the maintained digests match the store. Searches the whole store, so use it only in tests.
    pub fn verify_digests(&self) -> bool {
        self.indexed.verify_digests()
    }

    /// Whether a comparison with this peer is under way.
    pub fn is_comparing(&self, peer: &Member) -> bool {
        self.comparisons
            .iter()
            .any(|(_, op)| op.descent.peer == *peer)
    }

    /// Whether any comparison is under way.
    pub(crate) fn has_comparisons(&self) -> bool {
        self.comparisons.len() > 0
    }

    fn request_digests(&mut self, op: CompareOp, request: DigestQuery) {
        let peer = op.descent.peer.clone();
        let rpc = self.suspend_comparison(op);
        self.send(
            &peer,
            PeerMessage::RoundRequest {
                rpc,
                query: request,
            },
        );
    }

    /// Keeps the comparison under a new number for each step, so that a late or repeated answer is not taken
    /// for the expected one.
    fn suspend_comparison(&mut self, op: CompareOp) -> u64 {
        let op_id = self.op_ids.next();
        self.timers
            .set(self.now.mono + STEP_TIMEOUT, Timer::Compare(op_id));
        self.comparisons.insert(op_id, op);
        op_id
    }

    pub(crate) fn on_compare_timeout(&mut self, op_id: u64) {
        if let Some(op) = self.comparisons.remove(op_id) {
            self.repair_with(&op.descent.peer);
        }
    }

    /// Goes on after the wait for changes in flight.
    pub(crate) fn resume_comparison(&mut self, op_id: u64) {
        if let Some(op) = self.comparisons.remove(op_id) {
            self.advance_comparison(op);
        }
    }

    /// Processes an answer. Returns it if no comparison has asked for it.
    pub(crate) fn on_compare_reply(
        &mut self,
        from: &Member,
        rpc: u64,
        response: DigestResponse,
    ) -> Option<DigestResponse> {
        let Some(mut op) = self
            .comparisons
            .remove_if(rpc, |op| op.descent.peer == *from)
        else {
            return Some(response);
        };
        let mut differences = Vec::new();
        if !self.descend(&mut op.descent, response, &mut differences) {
            // The timer asks again later.
            self.suspend_comparison(op);
            return None;
        }
        op.queue_differences(differences);
        self.advance_comparison(op);
        None
    }

    /// Continues with the deepest level that has work left.
    fn advance_comparison(&mut self, mut op: CompareOp) {
        let peer = op.descent.peer.clone();
        if let Some(request) = op.descent.hot_keys_request() {
            return self.request_digests(op, request);
        }
        let mut differences = Vec::new();
        if let Some(until) = self
            .hash_tree()
            .discount_in_flight(&mut op.descent, &mut differences)
        {
            let op_id = self.suspend_comparison(op);
            return self.timers.set(until, Timer::ResumeComparison(op_id));
        }
        op.queue_differences(differences);
        if !op.to_fetch.is_empty() {
            let index = op.to_fetch.len().saturating_sub(ENTRIES_PER_STEP);
            op.requested = op.to_fetch.split_off(index);
            let keys = op.requested.clone();
            let op_id = self.suspend_comparison(op);
            return self.send(&peer, PeerMessage::EntriesRequest { rpc: op_id, keys });
        }
        if !op.to_send.is_empty() {
            let (entries, covered) =
                self.store
                    .entries_within(&op.to_send, ENTRIES_PER_STEP, self.config.batch_bytes);
            op.to_send.drain(..covered);
            op.sent += entries.len() as u64;
            let rpc = self.suspend_comparison(op);
            let covered = covered as u64;
            return self.send(
                &peer,
                PeerMessage::Entries {
                    rpc,
                    entries,
                    covered,
                },
            );
        }
        if let Some(request) = op.descent.next_request(&mut { usize::MAX }) {
            return self.request_digests(op, request);
        }
        let (received, sent) = (op.received, op.sent);
        self.close_gaps(&op);
        if received + sent > 0 {
            self.emit(EngineEvent::Repaired {
                peer: peer.clone(),
                received,
                sent,
            });
        }
        match &op.peer_positions {
            // Only now: a comparison may break off, and then this node must still know what it lacks.
            Some(positions) => self.lost_streams.advance_to(positions),
            None => self.on_compared(&peer),
        }
        self.repair_if_due(&peer);
    }

    // ---- the asked side -----------------------------------------------------------------------

    pub(crate) fn on_entries_request(&mut self, from: &Member, rpc: u64, keys: &[TicketKey]) {
        let (entries, covered) =
            self.store
                .entries_within(keys, ENTRIES_PER_STEP, self.config.batch_bytes);
        let covered = covered as u64;
        self.send(
            from,
            PeerMessage::Entries {
                rpc,
                entries,
                covered,
            },
        );
    }

    pub(crate) fn on_entries(&mut self, from: &Member, rpc: u64, entries: &[Entry], covered: u64) {
        for entry in entries {
            let joined = self.apply(entry);
            stats::add(&self.stats.repaired, u64::from(joined.changed));
            if joined.changed {
                self.record_disturbance();
            }
            if joined.newly_destroyed {
                self.record_repaired_logout(entry);
            }
        }
        let awaits_entries = |op: &CompareOp| op.descent.peer == *from && !op.requested.is_empty();
        let Some(mut op) = self.comparisons.remove_if(rpc, awaits_entries) else {
            return self.send(from, PeerMessage::EntriesTaken { rpc });
        };
        let covered = usize::try_from(covered).unwrap_or(usize::MAX);
        let covered = covered.min(op.requested.len());
        if covered == 0 {
            // An answer that covers no key would make this node ask for the same keys for ever.
            return self.comparisons.insert(rpc, op);
        }
        op.received += entries.len() as u64;
        op.to_fetch.extend(op.requested.split_off(covered));
        op.requested.clear();
        self.advance_comparison(op);
    }

    pub(crate) fn on_entries_taken(&mut self, from: &Member, rpc: u64) {
        let awaits_ack = |op: &CompareOp| op.descent.peer == *from && op.requested.is_empty();
        if let Some(op) = self.comparisons.remove_if(rpc, awaits_ack) {
            self.advance_comparison(op);
        }
    }
}
