//! Bootstraps an empty node from its peers (rule 20), and finds out when there is nothing to bootstrap from.
//!
//! The node first subscribes to every peer. Then it fetches shards from several peers, each of which has at
//! least what was streamed before the subscription. Then it compares itself with each ready peer, and is
//! ready only after that.

use std::collections::{BTreeMap, VecDeque};

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::ticket::TicketKey;

use crate::config::Micros;
use crate::membership::peers::{GossipLiveness, Peer};
use crate::timers::Timer;
use crate::{BootstrapStatus, Engine, EngineEvent, MS, StartBlocked, stats};

/// How often the state of the bootstrap is checked.
const POLL_INTERVAL: Micros = 20 * MS;

/// How long to wait at the end until new peers say whether they serve.
const PEER_PHASE_WAIT: Micros = 1_000 * MS;

/// Time between two reports of progress.
const PROGRESS_INTERVAL: Micros = 1_000 * MS;

/// How long peers have to answer a subscription. After that, the bootstrap goes on without them.
const SUBSCRIBE_WAIT: Micros = 1_000 * MS;

/// How many parts of shards one donor is asked for at once. With this many, the donor makes the next ones
/// while this node processes the last ones; with 4 they took turns. They take at most 2 MiB, a quarter of the
/// donor's queue for one lane.
const MAX_PARTS_PER_DONOR: usize = 8;

/// How long a donor has to send a part.
const PART_TIMEOUT: Micros = 2_000 * MS;

enum BootstrapStage {
    /// Finds out which nodes are there.
    Discovering,
    /// Waits for the streams to start.
    Subscribing { since: Micros },
    /// Fetches shards.
    Fetching,
    /// Compares itself with each of these peers; finished with those that are done.
    Comparing {
        pending: Vec<Member>,
        compared: Vec<Member>,
        /// Since when the node only waits to hear whether other peers serve.
        waiting_since: Option<Micros>,
    },
    /// Bootstrapped.
    Done,
}

/// A part of a shard that was asked for.
pub(crate) struct ShardFetchOp {
    donor: Member,
    shard: u8,
    after: Option<TicketKey>,
    requested_at: Micros,
}

/// The progress of the shards. It survives the loss of every donor: a complete shard was complete up to
/// `vector`, and later changes come with the streams, unless one of them has left a gap.
struct ShardProgress {
    vector: Vec<(Member, u64)>,
    /// Parts that are neither here nor asked for.
    queue: VecDeque<(u8, Option<TicketKey>)>,
    done: usize,
    since: Micros,
    /// Whether a stream has left a gap since then.
    has_gap: bool,
}

pub(crate) struct Bootstrap {
    started: Micros,
    /// Since when the node waits for others: the start, the latest pause, or the loss of the last donor.
    waiting_since: Micros,
    finished: Option<Micros>,
    blocked: Option<StartBlocked>,
    /// Whether it had a donor and has none any more.
    lost_donors: bool,
    has_gossip: bool,
    /// Whether the application may still bring entries that were kept.
    awaits_restore: bool,
    /// Set after a pause. The node was bootstrapped before and its streams go on, so a comparison is enough. But
    /// first it must meet these members again, which were there when it was stopped.
    peers_before_pause: Option<Vec<Member>>,
    stage: BootstrapStage,
    shards: Option<ShardProgress>,
    entries: u64,
    /// When each donor sent its last part.
    last_part_at: BTreeMap<Member, Micros>,
    /// When to report the progress again.
    next_report: Micros,
}

impl Bootstrap {
    pub(crate) fn new(started: Micros, awaits_restore: bool) -> Self {
        Self {
            started,
            waiting_since: started,
            finished: None,
            blocked: None,
            lost_donors: false,
            has_gossip: false,
            awaits_restore,
            peers_before_pause: None,
            stage: BootstrapStage::Discovering,
            shards: None,
            entries: 0,
            last_part_at: BTreeMap::new(),
            next_report: started + PROGRESS_INTERVAL,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self.stage, BootstrapStage::Done)
    }

    pub(crate) fn status(&self, now: Micros) -> BootstrapStatus {
        let shards = match &self.stage {
            BootstrapStage::Discovering
            | BootstrapStage::Subscribing { .. }
            | BootstrapStage::Fetching => self.shards.as_ref().map_or(0, |shards| shards.done),
            BootstrapStage::Comparing { .. } | BootstrapStage::Done => 256,
        };
        let remaining = match (&self.stage, &self.shards) {
            (BootstrapStage::Fetching, Some(ShardProgress { done, since, .. })) if *done > 0 => {
                let elapsed = now.saturating_sub(*since);
                Some(elapsed * (256 - *done as u64) / *done as u64)
            }
            _ => None,
        };
        BootstrapStatus {
            shards,
            entries: self.entries,
            elapsed: self.finished.unwrap_or(now).saturating_sub(self.started),
            remaining,
            done: self.is_done(),
            blocked: self.blocked,
        }
    }
}

impl Engine {
    /// Its configuration names nodes that have never answered: they may be on the far side of a cut.
    pub(crate) fn has_silent_seeds(&self) -> bool {
        self.seeds.silent > 0
    }

    /// The process was stopped for a while, and the other nodes went on. It must have what it missed before
    /// it calls any ticket unknown. The waiting time starts again, because nobody could answer.
    pub(crate) fn bootstrap_after_pause(&mut self) {
        let present = |peer: &&Peer| peer.is_present() && !peer.fenced;
        let present = self.peers.iter().filter(present);
        let mut members: Vec<Member> = present.map(|peer| peer.member.clone()).collect();
        for peer in self.peers.iter_mut() {
            peer.suspect = true;
        }
        match &self.bootstrap.peers_before_pause {
            // It was stopped again before it had met everybody.
            Some(earlier) => members.extend(earlier.iter().cloned()),
            // It serves alone and has missed nothing.
            None if self.bootstrap.is_done() && members.is_empty() => return,
            None => {}
        }
        if self.bootstrap.is_done() || self.bootstrap.peers_before_pause.is_some() {
            self.bootstrap.peers_before_pause = Some(members);
        }
        self.bootstrap.waiting_since = self.now.mono;
        self.bootstrap.finished = None;
        self.bootstrap.stage = BootstrapStage::Discovering;
        if !self.is_draining() && self.phase == Phase::Ready {
            self.set_phase(Phase::Bootstrapping);
        }
        self.timers
            .set(self.now.mono + POLL_INTERVAL, Timer::Bootstrap);
    }

    /// The application brings nothing more.
    pub(crate) fn on_restore_finished(&mut self) {
        self.bootstrap.awaits_restore = false;
        self.recheck_bootstrap();
    }

    pub(crate) fn on_first_gossip(&mut self) {
        self.bootstrap.has_gossip = true;
        self.recheck_bootstrap();
    }

    /// Whether a peer that may be making changes has not been subscribed to yet.
    fn is_missing_stream(&self) -> bool {
        let is_unsubscribed = |peer: &Peer| {
            (peer.link || peer.gossip == GossipLiveness::Alive)
                && !(peer.link && peer.inbound.started)
        };
        self.has_silent_seeds()
            || !self.bootstrap.has_gossip
            || self.peers.iter().any(is_unsubscribed)
    }

    /// Something about the peers has changed, so check the state now.
    pub(crate) fn recheck_bootstrap(&mut self) {
        if !self.bootstrap.is_done() {
            self.advance_bootstrap();
        }
    }

    pub(crate) fn on_bootstrap_timer(&mut self) {
        if !self.bootstrap.is_done() {
            self.advance_bootstrap();
            self.report_progress();
            self.timers
                .set(self.now.mono + POLL_INTERVAL, Timer::Bootstrap);
        }
    }

    /// Reports the progress once a second.
    fn report_progress(&mut self) {
        let is_working = !self.bootstrap.is_done() && self.bootstrap.blocked.is_none();
        if is_working && self.now.mono >= self.bootstrap.next_report {
            self.bootstrap.next_report = self.now.mono + PROGRESS_INTERVAL;
            let status = self.bootstrap.status(self.now.mono);
            self.emit(EngineEvent::BootstrapProgress(status));
        }
    }

    /// Peers that have bootstrapped and can be asked.
    fn donors(&self) -> Vec<Member> {
        let bootstrapped = Peer::may_be_serving;
        self.peers
            .iter()
            .filter(|p| {
                p.is_reachable()
                    && !p.suspect
                    && bootstrapped(p)
                    && self.has_responded_since_pause(p)
            })
            .map(|peer| peer.member.clone())
            .collect()
    }

    /// After a pause, earlier news from links and gossip is out of date. Only peers that have answered since
    /// then count.
    fn has_responded_since_pause(&self, peer: &Peer) -> bool {
        self.bootstrap.peers_before_pause.is_none()
            || (peer.link && peer.last_acked_ping >= self.bootstrap.waiting_since)
    }

    /// Whether a member that was there before the pause has not been met again. While a process is stopped,
    /// its links time out and gossip declares every node dead. If it believed that, it would serve alone.
    fn is_missing_peer_after_pause(&self) -> bool {
        let missing = |member: &Member| {
            let state = self.peers.by_member(member);
            state.is_some_and(|peer| !peer.fenced && !self.has_responded_since_pause(peer))
        };
        self.bootstrap
            .peers_before_pause
            .as_ref()
            .is_some_and(|members| members.iter().any(missing))
    }

    fn is_bootstrap_wait_over(&self) -> bool {
        self.now.mono.saturating_sub(self.bootstrap.waiting_since) >= self.config.bootstrap_wait
    }

    /// Whether a peer had enough time to be met again: its link is up, but it does not answer. If it comes
    /// back, the streams and the next comparison bring what it has.
    fn has_timed_out_after_pause(&self, peer: &Peer) -> bool {
        self.bootstrap.peers_before_pause.is_some() && peer.suspect && self.is_bootstrap_wait_over()
    }

    fn advance_bootstrap(&mut self) {
        match &self.bootstrap.stage {
            BootstrapStage::Discovering => self.find_donors(),
            BootstrapStage::Subscribing { since } => {
                let late = self.now.mono >= since + SUBSCRIBE_WAIT;
                if late || !self.is_missing_stream() {
                    self.fetch_shards();
                }
            }
            BootstrapStage::Fetching => {
                let done = self
                    .bootstrap
                    .shards
                    .as_ref()
                    .map_or(0, |shards| shards.done);
                let donors = self.donors();
                if self.pause_for_memory() {
                    return;
                }
                if done == 256 {
                    self.start_final_comparison(donors);
                } else if donors.is_empty() {
                    // Donors may be back in a moment, however long the bootstrap has taken so far.
                    if self.bootstrap.peers_before_pause.is_none() {
                        self.bootstrap.waiting_since = self.now.mono;
                        self.bootstrap.lost_donors = true;
                    }
                    self.bootstrap.stage = BootstrapStage::Discovering;
                } else {
                    self.request_parts(donors);
                }
            }
            BootstrapStage::Comparing { pending, .. } => {
                for peer in pending.clone() {
                    match self.peers.by_member(&peer) {
                        Some(state) if self.has_timed_out_after_pause(state) => {
                            self.on_compared(&peer)
                        }
                        Some(state) if self.can_skip_comparison(state) => {
                            self.skip_comparison(&peer)
                        }
                        Some(state) if state.is_reachable() => self.compare_with(&peer),
                        // The peer is alive, and its changes are still missing here.
                        Some(state) if state.is_present() && !state.fenced => {
                            self.bootstrap.stage = BootstrapStage::Discovering;
                            return;
                        }
                        _ => self.on_compared(&peer),
                    }
                }
                self.try_finish_bootstrap();
            }
            BootstrapStage::Done => {}
        }
    }

    /// Rule 20: if any peer is ready, bootstraps from the ready ones. If none is, joins what the others
    /// have, when every seed has answered or the waiting time is over.
    fn find_donors(&mut self) {
        if self.is_missing_peer_after_pause() && !self.is_bootstrap_wait_over() {
            return;
        }
        let donors = self.donors();
        if !donors.is_empty() && self.bootstrap.peers_before_pause.is_some() {
            return self.start_final_comparison(donors);
        }
        if !donors.is_empty() {
            // What the donors send is judged by their ticket time.
            let nodes: Vec<_> = donors.iter().map(|donor| donor.node.clone()).collect();
            if !self.acquire_ticket_time(Some(&nodes)) {
                return;
            }
            self.bootstrap.lost_donors = false;
            self.bootstrap.blocked = None;
            self.bootstrap.stage = BootstrapStage::Subscribing {
                since: self.now.mono,
            };
            return self.advance_bootstrap();
        }
        // A peer that is there has said that it is ready, so this node must not start as an empty cluster.
        let has_state = Peer::may_be_serving;
        if self.peers.iter().any(|p| {
            p.is_present() && !p.fenced && has_state(p) && !self.has_timed_out_after_pause(p)
        }) {
            return;
        }
        if self.bootstrap.awaits_restore {
            return;
        }
        let has_offset = |peer: &Peer| self.clock.offset(&peer.member.node).is_some();
        let undetermined = |peer: &Peer| peer.link && (peer.phase.is_none() || !has_offset(peer));
        let undetermined = self.peers.iter().any(undetermined);
        let no_donor_exists =
            !self.has_silent_seeds() && !undetermined && !self.bootstrap.lost_donors;
        let timed_out = self.is_bootstrap_wait_over()
            && (self.bootstrap.peers_before_pause.is_some() || !self.awaits_dns());
        if timed_out || no_donor_exists {
            let blocked =
                self.start_blocked(self.now.mono.saturating_sub(self.bootstrap.waiting_since));
            let changed = std::mem::replace(&mut self.bootstrap.blocked, blocked) != blocked;
            if let Some(reason) = blocked {
                if changed {
                    self.emit(EngineEvent::StartBlocked(reason));
                }
                return;
            }
            if self.is_missing_expected_nodes() {
                self.emit(EngineEvent::StartsWithoutNodes);
            }
            let holders: Vec<Member> = self
                .peers
                .iter()
                .filter(|p| p.is_reachable() && p.phase == Some(Phase::Bootstrapping))
                .map(|p| p.member.clone())
                .collect();
            self.start_final_comparison(holders);
        }
    }

    /// Whether the store has outgrown this node. More shards would get it killed, and if it served, its limit would stop SSO.
    fn pause_for_memory(&mut self) -> bool {
        let is_full = self.store_bytes() / 5 * 4 > self.config.max_bytes;
        let before = std::mem::replace(
            &mut self.bootstrap.blocked,
            is_full.then_some(StartBlocked::Memory),
        );
        if is_full && before.is_none() {
            self.emit(EngineEvent::StartBlocked(StartBlocked::Memory));
        }
        is_full
    }

    /// Starts to fetch shards, or continues.
    fn fetch_shards(&mut self) {
        self.bootstrap.stage = BootstrapStage::Fetching;
        let can_resume = self
            .bootstrap
            .shards
            .as_ref()
            .is_some_and(|shards| !shards.has_gap);
        if !can_resume {
            self.shard_fetches.clear();
            let started = |p: &&Peer| p.is_reachable() && p.inbound.started;
            let started = self.peers.iter().filter(started);
            self.bootstrap.shards = Some(ShardProgress {
                vector: started
                    .map(|p| (p.member.clone(), p.inbound.start))
                    .collect(),
                queue: (0..=255).map(|shard| (shard, None)).collect(),
                done: 0,
                since: self.now.mono,
                has_gap: false,
            });
        }
        self.advance_bootstrap();
    }

    /// A stream has left a gap, so even complete shards may lack something.
    pub(crate) fn on_stream_gap(&mut self) {
        if let Some(shards) = &mut self.bootstrap.shards {
            shards.has_gap = true;
        }
    }

    /// Keeps every donor busy with some parts, the least busy one first. Asks another donor for what a lost
    /// one was asked for.
    fn request_parts(&mut self, donors: Vec<Member>) {
        let mut load: Vec<(usize, Member)> = donors.into_iter().map(|donor| (0, donor)).collect();
        let mut orphaned = Vec::new();
        for (op_id, op) in self.shard_fetches.iter() {
            match load.iter_mut().find(|(_, donor)| *donor == op.donor) {
                Some((in_flight, _)) => *in_flight += 1,
                None => orphaned.push(op_id),
            }
        }
        for op_id in orphaned {
            if let Some(op) = self.shard_fetches.remove(op_id)
                && let Some(shards) = &mut self.bootstrap.shards
            {
                shards.queue.push_front((op.shard, op.after));
            }
        }
        while let Some((in_flight, donor)) = load.iter_mut().min_by_key(|(in_flight, _)| *in_flight)
            && *in_flight < MAX_PARTS_PER_DONOR
            && let Some(shards) = &mut self.bootstrap.shards
            && let Some((shard, after)) = shards.queue.pop_front()
        {
            *in_flight += 1;
            self.request_part(donor.clone(), shard, after);
        }
    }

    fn request_part(&mut self, donor: Member, shard: u8, after: Option<TicketKey>) {
        let Some(ShardProgress { vector, .. }) = &self.bootstrap.shards else {
            return;
        };
        let vector = vector.clone();
        let op_id = self.op_ids.next();
        let request = PeerMessage::ShardRequest {
            rpc: op_id,
            shard,
            after,
            vector,
        };
        self.send(&donor, request);
        let op = ShardFetchOp {
            donor,
            shard,
            after,
            requested_at: self.now.mono,
        };
        self.await_part(op_id, op, self.now.mono);
    }

    fn await_part(&mut self, op_id: u64, op: ShardFetchOp, since: Micros) {
        self.shard_fetches.insert(op_id, op);
        self.timers
            .set(since + PART_TIMEOUT, Timer::ShardPart(op_id));
    }

    pub(crate) fn on_part_timeout(&mut self, op_id: u64) {
        let Some(op) = self.shard_fetches.remove(op_id) else {
            return;
        };
        let last_part_at = self
            .bootstrap
            .last_part_at
            .get(&op.donor)
            .copied()
            .unwrap_or(0);
        let since = last_part_at.max(op.requested_at);
        if self.now.mono < since + PART_TIMEOUT {
            // The donor is still sending what it was asked for earlier.
            return self.await_part(op_id, op, since);
        }
        self.peers.mark_suspect(&op.donor);
        if let Some(shards) = &mut self.bootstrap.shards {
            shards.queue.push_front((op.shard, op.after));
        }
    }

    pub(crate) fn on_shard_part(
        &mut self,
        from: &Member,
        rpc: u64,
        entries: Option<Vec<Entry>>,
        more: bool,
    ) {
        let Some(op) = self.shard_fetches.remove_if(rpc, |op| op.donor == *from) else {
            return;
        };
        let Some(entries) = entries else {
            // The donor has not applied enough yet. Another one may have, or this one a little later.
            if let Some(shards) = &mut self.bootstrap.shards {
                shards.queue.push_back((op.shard, op.after));
            }
            return;
        };
        self.bootstrap
            .last_part_at
            .insert(from.clone(), self.now.mono);
        for entry in &entries {
            if self.apply(entry).newly_destroyed {
                self.record_pending_logout(entry);
            }
        }
        self.bootstrap.entries += entries.len() as u64;
        stats::add(&self.stats.bootstrap_entries, entries.len() as u64);
        if let Some(last) = entries.last().filter(|_| more) {
            self.request_part(op.donor, op.shard, Some(last.key));
        } else if let Some(shards) = &mut self.bootstrap.shards {
            shards.done += 1;
        }
        self.advance_bootstrap();
    }

    // ---- the last step: nothing missing at any ready peer ------------------------------------

    fn start_final_comparison(&mut self, peers: Vec<Member>) {
        if peers.is_empty() {
            return self.finish_bootstrap();
        }
        self.bootstrap.stage = BootstrapStage::Comparing {
            pending: peers,
            compared: Vec::new(),
            waiting_since: None,
        };
        self.advance_bootstrap();
    }

    /// Whether a donor has become silent after the last shard, while another one answers. The link to a killed process lasts
    /// for seconds.
    fn can_skip_comparison(&self, peer: &Peer) -> bool {
        let has_all_shards = self
            .bootstrap
            .shards
            .as_ref()
            .is_some_and(|shards| shards.done == 256);
        peer.is_reachable() && peer.suspect && has_all_shards && !self.donors().is_empty()
    }

    /// Treats a peer as if it had become silent before the last step, which still compares with it if it answers in time.
    fn skip_comparison(&mut self, peer: &Member) {
        if let BootstrapStage::Comparing { pending, .. } = &mut self.bootstrap.stage {
            pending.retain(|member| member != peer);
        }
    }

    /// A comparison has ended, or its peer is gone.
    pub(crate) fn on_compared(&mut self, peer: &Member) {
        let BootstrapStage::Comparing {
            pending, compared, ..
        } = &mut self.bootstrap.stage
        else {
            return;
        };
        pending.retain(|member| member != peer);
        compared.push(peer.clone());
        self.try_finish_bootstrap();
    }

    /// Compares also with peers that became ready meanwhile. A linked peer that has not said yet whether it
    /// serves, or did not answer a question, may be the only one with some ticket, as after a broken link. So this
    /// node waits for a word from it.
    fn try_finish_bootstrap(&mut self) {
        let donors = self.donors();
        let BootstrapStage::Comparing {
            pending,
            compared,
            waiting_since,
        } = &mut self.bootstrap.stage
        else {
            return;
        };
        let undetermined = self.peers.iter().any(|peer| {
            let missed = peer.is_reachable() && peer.suspect && !compared.contains(&peer.member);
            missed || peer.is_phase_unknown() || peer.is_link_unconfirmed()
        });
        if pending.is_empty() {
            pending.extend(donors.into_iter().filter(|donor| !compared.contains(donor)));
        }
        if pending.is_empty() {
            let since = *waiting_since.get_or_insert(self.now.mono);
            if !undetermined || self.now.mono >= since + PEER_PHASE_WAIT {
                self.finish_bootstrap();
            }
        }
    }

    fn finish_bootstrap(&mut self) {
        self.acquire_ticket_time(None);
        self.bootstrap.stage = BootstrapStage::Done;
        self.bootstrap.shards = None;
        self.bootstrap.last_part_at = BTreeMap::new();
        self.bootstrap.peers_before_pause = None;
        self.bootstrap.finished = Some(self.now.mono);
        self.config.may_start_alone = true;
        let status = self.bootstrap.status(self.now.mono);
        self.emit(EngineEvent::Bootstrapped(status));
        if !self.is_draining() {
            self.set_phase(Phase::Ready);
        }
        self.update_reachability();
        // Brings what streams left out before it was clear that any node had tickets.
        self.repair_with_all();
    }
}
