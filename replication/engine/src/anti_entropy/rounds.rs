//! Periodic digest rounds (rule 19). Once a second, this node scans the hash tree of a random ready
//! peer for tickets that differ.
//!
//! Most differences are changes in flight. The node waits for these before it descends into a
//! shard, and rechecks each differing ticket two seconds later. A ticket that still differs is
//! repaired.
//!
//! The difference is also reported as a divergence if both entries are unchanged, each node has
//! applied everything that the other had at the time of the scan, the clocks agree, and neither
//! node has seen a recent disturbance.
//!
//! One scan and one recheck run at a time. They cover at most [`SHARD_SCANS_PER_SECOND`] shards per
//! second and [`limits::MAX_DIGEST_KEYS`] suspected tickets per peer. Later rounds start at other
//! shards and find the rest.

use std::collections::BTreeMap;

use castor_proto::ids::Member;
use castor_proto::limits;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::rounds::{DigestQuery, DigestResponse, ReplicationPosition};

use crate::anti_entropy::descent::{Descent, DigestMismatch};
use crate::anti_entropy::tree::RESPONSE_TIMEOUT;
use crate::config::Micros;
use crate::membership::peers::Peer;
use crate::timers::Timer;
use crate::{Engine, EngineEvent, MS, stats};

/// Time between the starts of two rounds.
const ROUND_INTERVAL: Micros = 1_000 * MS;

/// The delay between a scan and its recheck.
const RECHECK_AFTER: Micros = 2_000 * MS;

/// The maximum number of shards whose tickets are scanned per second. A request for buckets costs
/// one.
const SHARD_SCANS_PER_SECOND: usize = 32;

/// The state of the rounds that this node initiates.
#[derive(Default)]
pub(crate) struct DigestRounds {
    scan: Option<DigestScan>,
    recheck: Option<Recheck>,
    suspected: BTreeMap<Member, ScanResult>,
    /// The number of shards that may still be scanned in this second.
    scan_budget: usize,
    /// Cycles through the shards whose digests are recomputed.
    verify_cursor: u8,
}

struct PendingRequest {
    rpc: u64,
    sent_at: Micros,
}

/// The first phase of a round, which finds the tickets that differ.
struct DigestScan {
    descent: Descent,
    started_at: Micros,
    /// Absent while the round waits for changes in flight, or for the next second.
    pending: Option<PendingRequest>,
    /// The highest position that the peer has reported for each stream.
    remote_positions: Vec<(Member, u64)>,
    suspects: Vec<DigestMismatch>,
}

/// The differing tickets that a scan found, kept for the recheck.
struct ScanResult {
    started_at: Micros,
    finished_at: Micros,
    local_positions: Vec<(Member, u64)>,
    remote_positions: Vec<(Member, u64)>,
    suspects: Vec<DigestMismatch>,
}

struct Recheck {
    peer: Member,
    pending: PendingRequest,
    scan_result: ScanResult,
}

impl DigestRounds {
    pub(crate) fn next_shard_to_verify(&mut self) -> u8 {
        self.verify_cursor = self.verify_cursor.wrapping_add(1);
        self.verify_cursor
    }
}

impl Engine {
    /// Runs once a second.
    pub(crate) fn start_round(&mut self) {
        self.timers
            .set(self.now.mono + ROUND_INTERVAL, Timer::Round);
        self.verify_next_shard();
        let cutoff = self.now.mono.saturating_sub(RESPONSE_TIMEOUT);
        let overdue = |pending: &PendingRequest| pending.sent_at <= cutoff;
        let rounds = &mut self.rounds;
        rounds.scan_budget = SHARD_SCANS_PER_SECOND;
        rounds.recheck.take_if(|recheck| overdue(&recheck.pending));
        let is_responsive = |scan: &DigestScan| !scan.pending.as_ref().is_some_and(overdue);
        let peers = &self.peers;
        let reachable = |peer: &Member| peers.by_member(peer).is_some_and(Peer::is_reachable);
        rounds.scan = rounds
            .scan
            .take()
            .filter(|scan| is_responsive(scan) && reachable(&scan.descent.peer));
        rounds.suspected.retain(|peer, _| reachable(peer));
        if !self.bootstrap.is_done() || self.fenced {
            return;
        }
        self.start_recheck();
        if self.rounds.scan.is_some() {
            self.resume_round();
        } else {
            self.start_scan();
        }
    }

    /// Continues the scan unless it is waiting for a response.
    pub(crate) fn resume_round(&mut self) {
        if let Some(scan) = self.rounds.scan.take_if(|scan| scan.pending.is_none()) {
            self.continue_scan(scan);
        }
    }

    /// Starts a round with a ready peer that has no suspected tickets.
    fn start_scan(&mut self) {
        let eligible = |peer: &&Peer| {
            peer.is_reachable()
                && !peer.suspect
                && peer.inbound.started
                && peer.phase == Some(Phase::Ready)
                && !self.rounds.suspected.contains_key(&peer.member)
        };
        let eligible = self.peers.iter().filter(eligible);
        let eligible: Vec<Member> = eligible.map(|peer| peer.member.clone()).collect();
        if eligible.is_empty() {
            return;
        }
        let index = self.random.u64() as usize % eligible.len();
        if let Some(peer) = eligible.into_iter().nth(index) {
            let first_bucket = self.hash_tree().first_bucket_for(&peer);
            let scan = DigestScan {
                descent: Descent::deferred(peer, first_bucket),
                started_at: self.now.mono,
                pending: None,
                remote_positions: Vec::new(),
                suspects: Vec::new(),
            };
            let request = scan.descent.first_request();
            self.send_scan_request(scan, request);
        }
    }

    fn send_scan_request(&mut self, mut scan: DigestScan, request: DigestQuery) {
        scan.pending = Some(self.send_round_request(&scan.descent.peer, request));
        self.rounds.scan = Some(scan);
    }

    fn send_round_request(&mut self, peer: &Member, request: DigestQuery) -> PendingRequest {
        let rpc = self.op_ids.next();
        self.send(
            peer,
            PeerMessage::RoundRequest {
                rpc,
                query: request,
            },
        );
        let sent_at = self.now.mono;
        PendingRequest { rpc, sent_at }
    }

    pub(crate) fn on_scan_reply(
        &mut self,
        from: &Member,
        rpc: u64,
        position: ReplicationPosition,
        response: DigestResponse,
    ) {
        let matches_rpc = |pending: &PendingRequest| pending.rpc == rpc;
        let recheck =
            |recheck: &mut Recheck| recheck.peer == *from && matches_rpc(&recheck.pending);
        if let Some(recheck) = self.rounds.recheck.take_if(recheck) {
            if let DigestResponse::States(remote) = response {
                self.on_recheck_reply(recheck, &position, &remote);
            }
            return;
        }
        let matches_scan = |scan: &mut DigestScan| {
            scan.descent.peer == *from && scan.pending.as_ref().is_some_and(matches_rpc)
        };
        let Some(mut scan) = self.rounds.scan.take_if(matches_scan) else {
            return;
        };
        scan.pending = None;
        merge_positions(&mut scan.remote_positions, position.vector);
        // A response that does not match the request ends the round.
        if self.descend(&mut scan.descent, response, &mut scan.suspects) {
            self.continue_scan(scan);
        }
    }

    /// Continues as far as the limit for this second allows.
    fn continue_scan(&mut self, mut scan: DigestScan) {
        if let Some(request) = scan.descent.hot_keys_request() {
            return self.send_scan_request(scan, request);
        }
        if let Some(until) = self
            .hash_tree()
            .discount_in_flight(&mut scan.descent, &mut scan.suspects)
        {
            self.rounds.scan = Some(scan);
            return self.timers.set(until, Timer::ResumeRound);
        }
        scan.suspects.truncate(limits::MAX_DIGEST_KEYS);
        if scan.descent.is_finished() || scan.suspects.len() >= limits::MAX_DIGEST_KEYS {
            return self.finish_scan(scan);
        }
        match scan.descent.next_request(&mut self.rounds.scan_budget) {
            Some(request) => self.send_scan_request(scan, request),
            None => self.rounds.scan = Some(scan),
        }
    }

    fn finish_scan(&mut self, scan: DigestScan) {
        stats::increment(&self.stats.rounds);
        if scan.suspects.is_empty() {
            return;
        }
        let scan_result = ScanResult {
            started_at: scan.started_at,
            finished_at: self.now.mono,
            local_positions: self.position().vector,
            remote_positions: scan.remote_positions,
            suspects: scan.suspects,
        };
        self.rounds.suspected.insert(scan.descent.peer, scan_result);
    }

    /// Rechecks the tickets that differed from one peer at least two seconds ago.
    fn start_recheck(&mut self) {
        if self.rounds.recheck.is_some() {
            return;
        }
        let cutoff = self.now.mono.saturating_sub(RECHECK_AFTER);
        let mut suspected = self.rounds.suspected.iter();
        let Some((peer, _)) = suspected.find(|(_, scan_result)| scan_result.finished_at <= cutoff)
        else {
            return;
        };
        let peer = peer.clone();
        let Some(scan_result) = self.rounds.suspected.remove(&peer) else {
            return;
        };
        let keys = scan_result.suspects.iter().map(|suspect| suspect.key);
        let pending = self.send_round_request(&peer, DigestQuery::States(keys.collect()));
        self.rounds.recheck = Some(Recheck {
            peer,
            pending,
            scan_result,
        });
    }

    fn on_recheck_reply(
        &mut self,
        recheck: Recheck,
        position: &ReplicationPosition,
        remote: &[u128],
    ) {
        let (peer, scan_result) = (recheck.peer, recheck.scan_result);
        if remote.len() != scan_result.suspects.len() {
            return;
        }
        let unexplained = self.is_unexplained(&peer, &scan_result, position);
        let (mut to_fetch, mut to_send) = (Vec::new(), Vec::new());
        let mut diverged = Vec::new();
        for (suspect, remote) in scan_result.suspects.iter().zip(remote) {
            let local = self.hash_tree().stable_digest(&suspect.key);
            // A ticket that changed on both nodes is in use. A later round checks it once it is
            // idle.
            let in_use = local != suspect.local && *remote != suspect.remote;
            if local == *remote
                || in_use
                || self.hash_tree().may_be_expired_at_peer(&suspect.key, &peer)
            {
                continue;
            }
            stats::increment(&self.stats.round_repairs);
            if unexplained && (local, *remote) == (suspect.local, suspect.remote) {
                diverged.push(suspect.key);
            }
            if *remote != 0 {
                to_fetch.push(suspect.key);
            }
            if local != 0 {
                to_send.push(suspect.key);
            }
        }
        if let Some(first) = diverged.first() {
            self.emit(EngineEvent::Diverged {
                peer: peer.clone(),
                entries: diverged.len() as u64,
                first: *first,
            });
            stats::add(&self.stats.diverged, diverged.len() as u64);
        }
        if !to_fetch.is_empty() || !to_send.is_empty() {
            self.repair_entries(&peer, to_fetch, to_send);
        }
    }

    /// Returns whether a difference found by both the scan and the recheck has no benign cause.
    fn is_unexplained(
        &self,
        peer: &Member,
        scan: &ScanResult,
        remote: &ReplicationPosition,
    ) -> bool {
        let age = self.now.mono.saturating_sub(scan.started_at);
        let min_quiet = age.max(self.config.quiet_period);
        let both_quiet =
            self.quiet_duration() >= min_quiet && remote.quiet_ms >= min_quiet.div_ceil(MS);
        let offset = self.clock.offset(&peer.node);
        let clocks_agree =
            offset.is_some_and(|skew| skew.unsigned_abs() <= self.config.tolerance_ms);
        let local = self.position();
        let caught_up = |position: &ReplicationPosition, at_scan: &[(Member, u64)]| {
            let reached = |(origin, seq): &(Member, u64)| position.applied(origin) >= Some(*seq);
            at_scan.iter().all(reached)
        };
        both_quiet
            && clocks_agree
            && caught_up(&local, &scan.remote_positions)
            && caught_up(remote, &scan.local_positions)
    }

    /// Recomputes the digests of one shard per second. Incorrect digests could hide differences
    /// from every round.
    pub(crate) fn verify_next_shard(&mut self) {
        let shard = self.rounds.next_shard_to_verify();
        if !self.indexed.recompute_digests(shard, self.ticket_time()) {
            stats::increment(&self.stats.digests_mended);
            self.emit(EngineEvent::DigestsRebuilt { shard });
        }
    }
}

/// Merges two vectors and keeps the higher sequence number for each member.
fn merge_positions(vector: &mut Vec<(Member, u64)>, update: Vec<(Member, u64)>) {
    for (member, seq) in update {
        match vector.iter_mut().find(|(existing, _)| *existing == member) {
            Some((_, existing)) => *existing = seq.max(*existing),
            None => vector.push((member, seq)),
        }
    }
}
