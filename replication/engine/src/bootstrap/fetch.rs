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
use crate::membership::peers::{Gossip, Peer};
use crate::timers::Timer;
use crate::{BootstrapStatus, Engine, Event, MS, StartBlocked, stats};

/// How often the state of the bootstrap is checked.
const STEP: Micros = 20 * MS;

/// How long to wait at the end until new peers say whether they serve.
const ANSWER_WAIT: Micros = 1_000 * MS;

/// Time between two reports of progress.
const PROGRESS_INTERVAL: Micros = 1_000 * MS;

/// How long peers have to answer a subscription. After that, the bootstrap goes on without them.
const SUBSCRIBE_WAIT: Micros = 1_000 * MS;

/// How many parts of shards one donor is asked for at once. With this many, the donor makes the next ones
/// while this node processes the last ones; with 4 they took turns. They take at most 2 MiB, a quarter of the
/// donor's queue for one lane.
const PER_DONOR: usize = 8;

/// How long a donor has to send a part.
const PART_TIMEOUT: Micros = 2_000 * MS;

enum Stage {
    /// Finds out which nodes are there.
    Looking,
    /// Waits for the streams to start.
    Subscribing { since: Micros },
    /// Fetches shards.
    Shards,
    /// Compares itself with each of these peers; finished with those that are done.
    Comparing {
        left: Vec<Member>,
        met: Vec<Member>,
        /// Since when the node only waits to hear whether other peers serve.
        settles: Option<Micros>,
    },
    /// Bootstrapped.
    Done,
}

/// A part of a shard that was asked for.
pub(crate) struct PartOp {
    donor: Member,
    shard: u8,
    after: Option<TicketKey>,
    asked_at: Micros,
}

/// The progress of the shards. It survives the loss of every donor: a complete shard was complete up to
/// `vector`, and later changes come with the streams, unless one of them has left a gap.
struct Shards {
    vector: Vec<(Member, u64)>,
    /// Parts that are neither here nor asked for.
    queue: VecDeque<(u8, Option<TicketKey>)>,
    done: usize,
    since: Micros,
    /// Whether a stream has left a gap since then.
    jumped: bool,
}

pub(crate) struct Bootstrap {
    started: Micros,
    /// Since when the node waits for others: the start, the latest pause, or the loss of the last donor.
    since: Micros,
    finished: Option<Micros>,
    blocked: Option<StartBlocked>,
    /// Whether it had a donor and has none any more.
    lost: bool,
    heard_gossip: bool,
    /// Whether the application may still bring entries that were kept.
    held: bool,
    /// Set after a pause. The node was bootstrapped before and its streams go on, so a comparison is enough. But
    /// first it must meet these members again, which were there when it was stopped.
    again: Option<Vec<Member>>,
    stage: Stage,
    shards: Option<Shards>,
    entries: u64,
    /// When each donor sent its last part.
    fed: BTreeMap<Member, Micros>,
    /// When to report the progress again.
    next_report: Micros,
}

impl Bootstrap {
    pub(crate) fn new(started: Micros, held: bool) -> Self {
        Self {
            started,
            since: started,
            finished: None,
            blocked: None,
            lost: false,
            heard_gossip: false,
            held,
            again: None,
            stage: Stage::Looking,
            shards: None,
            entries: 0,
            fed: BTreeMap::new(),
            next_report: started + PROGRESS_INTERVAL,
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    pub(crate) fn status(&self, now: Micros) -> BootstrapStatus {
        let shards = match &self.stage {
            Stage::Looking | Stage::Subscribing { .. } | Stage::Shards => {
                self.shards.as_ref().map_or(0, |shards| shards.done)
            }
            Stage::Comparing { .. } | Stage::Done => 256,
        };
        let left = match (&self.stage, &self.shards) {
            (Stage::Shards, Some(Shards { done, since, .. })) if *done > 0 => {
                let so_far = now.saturating_sub(*since);
                Some(so_far * (256 - *done as u64) / *done as u64)
            }
            _ => None,
        };
        BootstrapStatus {
            shards,
            entries: self.entries,
            elapsed: self.finished.unwrap_or(now).saturating_sub(self.started),
            left,
            done: self.is_done(),
            blocked: self.blocked,
        }
    }
}

impl Engine {
    /// Its configuration names nodes that have never answered: they may be on the far side of a cut.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.seeds.silent > 0
    }

    /// The process was stopped for a while, and the other nodes went on. It must have what it missed before
    /// it calls any ticket unknown. The waiting time starts again, because nobody could answer.
    pub(crate) fn bootstrap_after_pause(&mut self) {
        let there = |peer: &&Peer| peer.is_present() && !peer.fenced;
        let there = self.peers.iter().filter(there);
        let mut before: Vec<Member> = there.map(|peer| peer.member.clone()).collect();
        for peer in self.peers.iter_mut() {
            peer.suspect = true;
        }
        match &self.bootstrap.again {
            // It was stopped again before it had met everybody.
            Some(earlier) => before.extend(earlier.iter().cloned()),
            // It serves alone and has missed nothing.
            None if self.bootstrap.is_done() && before.is_empty() => return,
            None => {}
        }
        if self.bootstrap.is_done() || self.bootstrap.again.is_some() {
            self.bootstrap.again = Some(before);
        }
        self.bootstrap.since = self.now.mono;
        self.bootstrap.finished = None;
        self.bootstrap.stage = Stage::Looking;
        if !self.is_draining() && self.phase == Phase::Ready {
            self.set_phase(Phase::Bootstrapping);
        }
        self.timers.set(self.now.mono + STEP, Timer::Bootstrap);
    }

    /// The application brings nothing more.
    pub(crate) fn release_bootstrap(&mut self) {
        self.bootstrap.held = false;
        self.recheck_bootstrap();
    }

    pub(crate) fn on_first_gossip(&mut self) {
        self.bootstrap.heard_gossip = true;
        self.recheck_bootstrap();
    }

    /// Whether a peer that may be making changes has not been subscribed to yet.
    fn lacks_a_stream(&self) -> bool {
        let unheard = |peer: &Peer| {
            (peer.link || peer.gossip == Gossip::Alive) && !(peer.link && peer.inbound.started)
        };
        self.is_cut_off() || !self.bootstrap.heard_gossip || self.peers.iter().any(unheard)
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
            self.timers.set(self.now.mono + STEP, Timer::Bootstrap);
        }
    }

    /// Reports the progress once a second.
    fn report_progress(&mut self) {
        let is_working = !self.bootstrap.is_done() && self.bootstrap.blocked.is_none();
        if is_working && self.now.mono >= self.bootstrap.next_report {
            self.bootstrap.next_report = self.now.mono + PROGRESS_INTERVAL;
            let status = self.bootstrap.status(self.now.mono);
            self.event(Event::BootstrapProgress(status));
        }
    }

    /// Peers that have bootstrapped and can be asked.
    fn donors(&self) -> Vec<Member> {
        let bootstrapped = Peer::may_serve;
        self.peers
            .iter()
            .filter(|p| p.is_reachable() && !p.suspect && bootstrapped(p) && self.met_again(p))
            .map(|peer| peer.member.clone())
            .collect()
    }

    /// After a pause, earlier news from links and gossip is out of date. Only peers that have answered since
    /// then count.
    fn met_again(&self, peer: &Peer) -> bool {
        self.bootstrap.again.is_none() || (peer.link && peer.answered_at >= self.bootstrap.since)
    }

    /// Whether a member that was there before the pause has not been met again. While a process is stopped,
    /// its links time out and gossip declares every node dead. If it believed that, it would serve alone.
    fn misses_somebody(&self) -> bool {
        let missing = |member: &Member| {
            let known = self.peers.exact(member);
            known.is_some_and(|peer| !peer.fenced && !self.met_again(peer))
        };
        self.bootstrap
            .again
            .as_ref()
            .is_some_and(|before| before.iter().any(missing))
    }

    fn has_waited(&self) -> bool {
        self.now.mono.saturating_sub(self.bootstrap.since) >= self.config.bootstrap_wait
    }

    /// Whether a peer had enough time to be met again: its link is up, but it does not answer. If it comes
    /// back, the streams and the next comparison bring what it has.
    fn is_given_up(&self, peer: &Peer) -> bool {
        self.bootstrap.again.is_some() && peer.suspect && self.has_waited()
    }

    fn advance_bootstrap(&mut self) {
        match &self.bootstrap.stage {
            Stage::Looking => self.find_donors(),
            Stage::Subscribing { since } => {
                let late = self.now.mono >= since + SUBSCRIBE_WAIT;
                if late || !self.lacks_a_stream() {
                    self.fetch_shards();
                }
            }
            Stage::Shards => {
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
                    if self.bootstrap.again.is_none() {
                        self.bootstrap.since = self.now.mono;
                        self.bootstrap.lost = true;
                    }
                    self.bootstrap.stage = Stage::Looking;
                } else {
                    self.request_parts(donors);
                }
            }
            Stage::Comparing { left, .. } => {
                for peer in left.clone() {
                    match self.peers.exact(&peer) {
                        Some(known) if self.is_given_up(known) => self.on_compared(&peer),
                        Some(known) if self.can_skip_comparison(known) => {
                            self.skip_comparison(&peer)
                        }
                        Some(known) if known.is_reachable() => self.compare_with(&peer),
                        // The peer is alive, and its changes are still missing here.
                        Some(known) if known.is_present() && !known.fenced => {
                            self.bootstrap.stage = Stage::Looking;
                            return;
                        }
                        _ => self.on_compared(&peer),
                    }
                }
                self.settle_bootstrap();
            }
            Stage::Done => {}
        }
    }

    /// Rule 20: if any peer is ready, bootstraps from the ready ones. If none is, joins what the others
    /// have, when every seed has answered or the waiting time is over.
    fn find_donors(&mut self) {
        if self.misses_somebody() && !self.has_waited() {
            return;
        }
        let donors = self.donors();
        if !donors.is_empty() && self.bootstrap.again.is_some() {
            return self.start_final_comparison(donors);
        }
        if !donors.is_empty() {
            // What the donors send is judged by their ticket time.
            let nodes: Vec<_> = donors.iter().map(|donor| donor.node.clone()).collect();
            if !self.take_time(Some(&nodes)) {
                return;
            }
            self.bootstrap.lost = false;
            self.bootstrap.blocked = None;
            self.bootstrap.stage = Stage::Subscribing {
                since: self.now.mono,
            };
            return self.advance_bootstrap();
        }
        // A peer that is there has said that it is ready, so this node must not start as an empty cluster.
        let full = Peer::may_serve;
        if self
            .peers
            .iter()
            .any(|p| p.is_present() && !p.fenced && full(p) && !self.is_given_up(p))
        {
            return;
        }
        if self.bootstrap.held {
            return;
        }
        let timed = |peer: &Peer| self.clock.offset(&peer.member.node).is_some();
        let unclear = |peer: &Peer| peer.link && (peer.phase.is_none() || !timed(peer));
        let unclear = self.peers.iter().any(unclear);
        let nobody = !self.is_cut_off() && !unclear && !self.bootstrap.lost;
        let is_late = self.has_waited() && (self.bootstrap.again.is_some() || !self.awaits_dns());
        if is_late || nobody {
            let blocked = self.start_blocked(self.now.mono.saturating_sub(self.bootstrap.since));
            let is_news = std::mem::replace(&mut self.bootstrap.blocked, blocked) != blocked;
            if let Some(why) = blocked {
                if is_news {
                    self.event(Event::StartBlocked(why));
                }
                return;
            }
            if self.misses_expected_nodes() {
                self.event(Event::StartsWithoutNodes);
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
        let is_full = self.store_bytes() / 5 * 4 > self.config.bytes_max;
        let before = std::mem::replace(
            &mut self.bootstrap.blocked,
            is_full.then_some(StartBlocked::Memory),
        );
        if is_full && before.is_none() {
            self.event(Event::StartBlocked(StartBlocked::Memory));
        }
        is_full
    }

    /// Starts to fetch shards, or continues.
    fn fetch_shards(&mut self) {
        self.bootstrap.stage = Stage::Shards;
        let goes_on = self
            .bootstrap
            .shards
            .as_ref()
            .is_some_and(|shards| !shards.jumped);
        if !goes_on {
            self.parts.clear();
            let started = |p: &&Peer| p.is_reachable() && p.inbound.started;
            let started = self.peers.iter().filter(started);
            self.bootstrap.shards = Some(Shards {
                vector: started
                    .map(|p| (p.member.clone(), p.inbound.start))
                    .collect(),
                queue: (0..=255).map(|shard| (shard, None)).collect(),
                done: 0,
                since: self.now.mono,
                jumped: false,
            });
        }
        self.advance_bootstrap();
    }

    /// A stream has left a gap, so even complete shards may lack something.
    pub(crate) fn on_stream_gap(&mut self) {
        if let Some(shards) = &mut self.bootstrap.shards {
            shards.jumped = true;
        }
    }

    /// Keeps every donor busy with some parts, the least busy one first. Asks another donor for what a lost
    /// one was asked for.
    fn request_parts(&mut self, donors: Vec<Member>) {
        let mut busy: Vec<(usize, Member)> = donors.into_iter().map(|donor| (0, donor)).collect();
        let mut lost = Vec::new();
        for (number, op) in self.parts.iter() {
            match busy.iter_mut().find(|(_, donor)| *donor == op.donor) {
                Some((asked, _)) => *asked += 1,
                None => lost.push(number),
            }
        }
        for number in lost {
            if let Some(op) = self.parts.remove(number)
                && let Some(shards) = &mut self.bootstrap.shards
            {
                shards.queue.push_front((op.shard, op.after));
            }
        }
        while let Some((asked, donor)) = busy.iter_mut().min_by_key(|(asked, _)| *asked)
            && *asked < PER_DONOR
            && let Some(shards) = &mut self.bootstrap.shards
            && let Some((shard, after)) = shards.queue.pop_front()
        {
            *asked += 1;
            self.request_part(donor.clone(), shard, after);
        }
    }

    fn request_part(&mut self, donor: Member, shard: u8, after: Option<TicketKey>) {
        let Some(Shards { vector, .. }) = &self.bootstrap.shards else {
            return;
        };
        let vector = vector.clone();
        let number = self.numbers.next();
        let request = PeerMessage::ShardRequest {
            rpc: number,
            shard,
            after,
            vector,
        };
        self.send(&donor, request);
        let op = PartOp {
            donor,
            shard,
            after,
            asked_at: self.now.mono,
        };
        self.await_part(number, op, self.now.mono);
    }

    fn await_part(&mut self, number: u64, op: PartOp, since: Micros) {
        self.parts.put(number, op);
        self.timers.set(since + PART_TIMEOUT, Timer::Part(number));
    }

    pub(crate) fn on_part_timeout(&mut self, number: u64) {
        let Some(op) = self.parts.remove(number) else {
            return;
        };
        let fed = self.bootstrap.fed.get(&op.donor).copied().unwrap_or(0);
        let since = fed.max(op.asked_at);
        if self.now.mono < since + PART_TIMEOUT {
            // The donor is still sending what it was asked for earlier.
            return self.await_part(number, op, since);
        }
        self.peers.suspect(&op.donor);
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
        let Some(op) = self.parts.remove_if(rpc, |op| op.donor == *from) else {
            return;
        };
        let Some(entries) = entries else {
            // The donor has not applied enough yet. Another one may have, or this one a little later.
            if let Some(shards) = &mut self.bootstrap.shards {
                shards.queue.push_back((op.shard, op.after));
            }
            return;
        };
        self.bootstrap.fed.insert(from.clone(), self.now.mono);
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

    fn start_final_comparison(&mut self, with: Vec<Member>) {
        if with.is_empty() {
            return self.finish_bootstrap();
        }
        self.bootstrap.stage = Stage::Comparing {
            left: with,
            met: Vec::new(),
            settles: None,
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
        if let Stage::Comparing { left, .. } = &mut self.bootstrap.stage {
            left.retain(|member| member != peer);
        }
    }

    /// A comparison has ended, or its peer is gone.
    pub(crate) fn on_compared(&mut self, peer: &Member) {
        let Stage::Comparing { left, met, .. } = &mut self.bootstrap.stage else {
            return;
        };
        left.retain(|member| member != peer);
        met.push(peer.clone());
        self.settle_bootstrap();
    }

    /// Compares also with peers that became ready meanwhile. A linked peer that has not said yet whether it
    /// serves, or did not answer a question, may be the only one with some ticket, as after a broken link. So this
    /// node waits for a word from it.
    fn settle_bootstrap(&mut self) {
        let donors = self.donors();
        let Stage::Comparing { left, met, settles } = &mut self.bootstrap.stage else {
            return;
        };
        let unclear = self.peers.iter().any(|peer| {
            let missed = peer.is_reachable() && peer.suspect && !met.contains(&peer.member);
            missed || peer.is_unclear() || peer.may_be_deaf()
        });
        if left.is_empty() {
            left.extend(donors.into_iter().filter(|donor| !met.contains(donor)));
        }
        if left.is_empty() {
            let since = *settles.get_or_insert(self.now.mono);
            if !unclear || self.now.mono >= since + ANSWER_WAIT {
                self.finish_bootstrap();
            }
        }
    }

    fn finish_bootstrap(&mut self) {
        self.take_time(None);
        self.bootstrap.stage = Stage::Done;
        self.bootstrap.shards = None;
        self.bootstrap.fed = BTreeMap::new();
        self.bootstrap.again = None;
        self.bootstrap.finished = Some(self.now.mono);
        self.config.may_start_alone = true;
        let status = self.bootstrap.status(self.now.mono);
        self.event(Event::Bootstrapped(status));
        if !self.is_draining() {
            self.set_phase(Phase::Ready);
        }
        self.watch_reachability();
        // Brings what streams left out before it was clear that any node had tickets.
        self.repair_after_break();
    }
}
