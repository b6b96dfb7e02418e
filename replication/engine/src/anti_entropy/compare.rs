//! Compares the tickets of two nodes and repairs differences (rule 19).
//!
//! The digests identify exactly the entries that differ, so every missing entry is found. These
//! entries are exchanged in both directions, in messages of bounded size, before the descent
//! continues.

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

/// How long to wait for a response before abandoning the comparison.
const STEP_TIMEOUT: Micros = 3_000 * MS;

/// The interval between comparisons with other peers while a live node is unreachable.
const INDIRECT_REPAIR_INTERVAL: Micros = 1_000 * MS;

/// The maximum number of entries per message.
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
    /// The number of gaps seen in the peer's stream when the comparison began. The comparison
    /// closes them.
    inbound_gaps: u64,
    /// The peer's positions in the streams of lost members. Set if the comparison only catches up
    /// on these streams (rule 27).
    peer_positions: Option<LostPositions>,
    /// The version of the peer's archive, if a late restore waits for this comparison.
    archive_version: Option<u64>,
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
            archive_version: None,
        }
    }

    /// Queues each entry to be fetched, sent, or both.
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
    /// Schedules a comparison with every peer. Needed after the bootstrap, and after losing a
    /// stream that had an open gap.
    pub(crate) fn repair_with_all(&mut self) {
        self.record_disturbance();
        let peers: Vec<Member> = self.peers.iter().map(|peer| peer.member.clone()).collect();
        for peer in peers {
            self.repair_with(&peer);
        }
    }

    /// Compares with one random peer per second while a live node is unreachable, since that node's
    /// deltas do not arrive directly.
    pub(crate) fn repair_indirectly(&mut self) {
        let is_cut_off = |peer: &Peer| {
            peer.gossip == GossipLiveness::Alive
                && !peer.fenced
                && !(peer.is_linked && peer.inbound.started)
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

    /// Compares with this peer as soon as it is reachable and serving.
    ///
    /// A running comparison may already have passed the missing entry, so another one follows it. A
    /// bootstrapping peer is skipped: it fetches everything at its own pace and runs its own
    /// comparison before it becomes ready (rule 20).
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

    /// Sends a peer the changes that the stream to it has skipped. The peer also runs a comparison,
    /// but does not report the result, so only this node's comparison proves that the gap is closed
    /// (rule 18).
    pub(crate) fn repair_gap(&mut self, peer: &Member) {
        let has_gap = |state: &Peer| state.outbound.gap.is_some() && state.is_serving();
        if self.peers.by_member(peer).is_some_and(has_gap) {
            self.repair_with(peer);
        }
    }

    /// Closes the gaps that were open when the finished comparison started.
    fn close_gaps(&mut self, op: &CompareOp) {
        if let Some(peer) = self.peers.by_member_mut(&op.descent.peer) {
            peer.outbound
                .gap
                .take_if(|gap| Some(gap.number) == op.outbound_gap);
            peer.inbound.closed_gaps = peer.inbound.closed_gaps.max(op.inbound_gaps);
        }
    }

    /// Starts a comparison with this peer, unless one is running.
    pub(crate) fn compare_with(&mut self, peer: &Member) {
        if self.is_comparing(peer) || self.withholds_sessions_from(peer) {
            return;
        }
        let gap = self.peers.by_member_mut(peer).and_then(|peer| {
            peer.repair_due = false;
            peer.outbound.gap.map(|gap| gap.number)
        });
        // After a gap or during a bootstrap or restore, entries may be missing from any bucket, so
        // none is skipped. With clock skew, some tickets are sent that the receiver rejects as
        // expired.
        let archive_version = self.awaited_archive_version(peer);
        let exhaustive = gap.is_some() || !self.bootstrap.is_done() || archive_version.is_some();
        let first_bucket = if exhaustive {
            self.hash_tree().cutoff().bucket()
        } else {
            self.hash_tree().first_bucket_for(peer)
        };
        let mut op = CompareOp::new(Descent::new(peer.clone(), first_bucket, exhaustive));
        op.outbound_gap = gap;
        op.archive_version = archive_version;
        op.inbound_gaps = self
            .peers
            .by_member(peer)
            .map_or(0, |peer| peer.inbound.gaps);
        self.start_comparison(op);
    }

    /// Catches up with a peer that is ahead in the streams of lost members (rule 27).
    pub(crate) fn catch_up_with(&mut self, peer: &Member, positions: LostPositions) {
        let mut op = CompareOp::new(Descent::deferred(
            peer.clone(),
            self.hash_tree().first_bucket_for(peer),
        ));
        op.peer_positions = Some(positions);
        self.start_comparison(op);
    }

    /// Returns whether a catch-up with a responsive peer is running.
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

    /// Exchanges the entries that a digest round found to differ. Does nothing if a comparison with
    /// this peer is running, since it finds them too.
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

    /// Returns whether the incremental digests match the store. Scans the whole store, so use it
    /// only in tests.
    pub fn verify_digests(&self) -> bool {
        self.indexed.verify_digests()
    }

    /// Returns whether a comparison with this peer is running.
    pub fn is_comparing(&self, peer: &Member) -> bool {
        self.comparisons
            .iter()
            .any(|(_, op)| op.descent.peer == *peer)
    }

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

    /// Stores the comparison under a new id for each step, so that a late or duplicate response is
    /// not mistaken for the expected one.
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

    /// Resumes after the wait for changes in flight.
    pub(crate) fn resume_comparison(&mut self, op_id: u64) {
        if let Some(op) = self.comparisons.remove(op_id) {
            self.advance_comparison(op);
        }
    }

    /// Handles a response, or returns it if it belongs to no comparison.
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
            // The timeout triggers a retry.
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
            // Positions advance only on completion. If the comparison is aborted, this node must
            // still know that it is behind.
            Some(positions) => self.lost_streams.advance_to(positions),
            None => {
                self.on_revocations_merged(&peer);
                self.on_compared(&peer);
            }
        }
        if let Some(version) = op.archive_version {
            self.on_archive_compared(&peer, version);
        }
        self.repair_if_due(&peer);
    }

    // ---- responder ----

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
            // A response that covers no key would make this node request the same keys forever.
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
