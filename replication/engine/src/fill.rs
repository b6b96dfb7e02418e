//! Fills an empty node from its peers (rule 20), and finds out when there is nothing to fill it from.
//!
//! The node first subscribes to every peer. Then it fetches shards from several peers, each of which has at
//! least what was streamed before the subscription. Then it compares itself with each ready peer, and is
//! ready only after that.

use std::collections::{BTreeMap, VecDeque};

use castor_proto::delta::Entry;
use castor_proto::ids::Member;
use castor_proto::message::{PeerMessage, Phase};
use castor_proto::ticket::TicketKey;

use super::config::Micros;
use super::peers::{Gossip, Peer};
use super::timers::Timer;
use super::{BootstrapStatus, Engine, Event, MS, StartBlocked, donate, stats};

/// How often the state of filling is checked.
const STEP: Micros = 20 * MS;

/// How long to wait at the end until new peers say whether they serve.
const ANSWER_WAIT: Micros = 1_000 * MS;

/// Time between two reports of progress.
const WORD: Micros = 1_000 * MS;

/// How long peers have to answer a subscription. After that, filling goes on without them.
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
    /// Filled.
    Done,
}

/// A part of a shard that was asked for.
pub(super) struct PartOp {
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

pub(super) struct Fill {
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
    /// Set after a pause. The node was filled before and its streams go on, so a comparison is enough. But
    /// first it must meet these members again, which were there when it was stopped.
    again: Option<Vec<Member>>,
    stage: Stage,
    shards: Option<Shards>,
    entries: u64,
    /// When each donor sent its last part.
    fed: BTreeMap<Member, Micros>,
    /// When to report the progress again.
    next_word: Micros,
    /// Shards that this node sends to others.
    pub(super) served: donate::Served,
}

impl Fill {
    pub(super) fn new(started: Micros, held: bool) -> Self {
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
            next_word: started + WORD,
            served: donate::Served::default(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    pub(super) fn status(&self, now: Micros) -> BootstrapStatus {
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
    pub(super) fn is_cut_off(&self) -> bool {
        self.seeds.silent > 0
    }

    /// The process was stopped for a while, and the other nodes went on. It must have what it missed before
    /// it calls any ticket unknown. The waiting time starts again, because nobody could answer.
    pub(super) fn fill_after_pause(&mut self) {
        let there = |peer: &&Peer| peer.is_present() && !peer.fenced;
        let there = self.peers.iter().filter(there);
        let mut before: Vec<Member> = there.map(|peer| peer.member.clone()).collect();
        for peer in self.peers.iter_mut() {
            peer.suspect = true;
        }
        match &self.fill.again {
            // It was stopped again before it had met everybody.
            Some(earlier) => before.extend(earlier.iter().cloned()),
            // It serves alone and has missed nothing.
            None if self.fill.is_done() && before.is_empty() => return,
            None => {}
        }
        if self.fill.is_done() || self.fill.again.is_some() {
            self.fill.again = Some(before);
        }
        self.fill.since = self.now.mono;
        self.fill.finished = None;
        self.fill.stage = Stage::Looking;
        if !self.is_draining() && self.phase == Phase::Ready {
            self.set_phase(Phase::Bootstrapping);
        }
        self.timers.set(self.now.mono + STEP, Timer::Bootstrap);
    }

    /// The application brings nothing more.
    pub(super) fn fill_release(&mut self) {
        self.fill.held = false;
        self.fill_changed();
    }

    pub(super) fn fill_heard_gossip(&mut self) {
        self.fill.heard_gossip = true;
        self.fill_changed();
    }

    /// Whether a peer that may be making changes has not been subscribed to yet.
    fn lacks_a_stream(&self) -> bool {
        let unheard = |peer: &Peer| {
            (peer.link || peer.gossip == Gossip::Alive) && !(peer.link && peer.inbound.started)
        };
        self.is_cut_off() || !self.fill.heard_gossip || self.peers.iter().any(unheard)
    }

    /// Something about the peers has changed, so check the state now.
    pub(super) fn fill_changed(&mut self) {
        if !self.fill.is_done() {
            self.fill_advance();
        }
    }

    pub(super) fn fill_step(&mut self) {
        if !self.fill.is_done() {
            self.fill_advance();
            self.fill_tells();
            self.timers.set(self.now.mono + STEP, Timer::Bootstrap);
        }
    }

    /// Reports the progress once a second.
    fn fill_tells(&mut self) {
        let is_working = !self.fill.is_done() && self.fill.blocked.is_none();
        if is_working && self.now.mono >= self.fill.next_word {
            self.fill.next_word = self.now.mono + WORD;
            let status = self.fill.status(self.now.mono);
            self.event(Event::Filling(status));
        }
    }

    /// Peers that are full and can be asked.
    fn donors(&self) -> Vec<Member> {
        let filled = Peer::may_serve;
        self.peers
            .iter()
            .filter(|p| p.is_reachable() && !p.suspect && filled(p) && self.met_again(p))
            .map(|peer| peer.member.clone())
            .collect()
    }

    /// After a pause, earlier news from links and gossip is out of date. Only peers that have answered since
    /// then count.
    fn met_again(&self, peer: &Peer) -> bool {
        self.fill.again.is_none() || (peer.link && peer.answered_at >= self.fill.since)
    }

    /// Whether a member that was there before the pause has not been met again. While a process is stopped,
    /// its links time out and gossip declares every node dead. If it believed that, it would serve alone.
    fn misses_somebody(&self) -> bool {
        let missing = |member: &Member| {
            let known = self.peers.exact(member);
            known.is_some_and(|peer| !peer.fenced && !self.met_again(peer))
        };
        self.fill
            .again
            .as_ref()
            .is_some_and(|before| before.iter().any(missing))
    }

    fn has_waited(&self) -> bool {
        self.now.mono.saturating_sub(self.fill.since) >= self.config.bootstrap_wait
    }

    /// Whether a peer had enough time to be met again: its link is up, but it does not answer. If it comes
    /// back, the streams and the next comparison bring what it has.
    fn is_given_up(&self, peer: &Peer) -> bool {
        self.fill.again.is_some() && peer.suspect && self.has_waited()
    }

    fn fill_advance(&mut self) {
        match &self.fill.stage {
            Stage::Looking => self.fill_look(),
            Stage::Subscribing { since } => {
                let late = self.now.mono >= since + SUBSCRIBE_WAIT;
                if late || !self.lacks_a_stream() {
                    self.fill_fetch();
                }
            }
            Stage::Shards => {
                let done = self.fill.shards.as_ref().map_or(0, |shards| shards.done);
                let donors = self.donors();
                if done == 256 {
                    self.fill_compare(donors);
                } else if donors.is_empty() {
                    // Donors may be back in a moment, however long filling has taken so far.
                    if self.fill.again.is_none() {
                        self.fill.since = self.now.mono;
                        self.fill.lost = true;
                    }
                    self.fill.stage = Stage::Looking;
                } else {
                    self.fill_ask(donors);
                }
            }
            Stage::Comparing { left, .. } => {
                for peer in left.clone() {
                    match self.peers.exact(&peer) {
                        Some(known) if self.is_given_up(known) => self.fill_compared(&peer),
                        Some(known) if known.is_reachable() => self.compare_with(&peer),
                        // The peer is alive, and its changes are still missing here.
                        Some(known) if known.is_present() && !known.fenced => {
                            self.fill.stage = Stage::Looking;
                            return;
                        }
                        _ => self.fill_compared(&peer),
                    }
                }
                self.fill_settle();
            }
            Stage::Done => {}
        }
    }

    /// Rule 20: if any peer is ready, fills the node from the ready ones. If none is, joins what the others
    /// have, when every seed has answered or the waiting time is over.
    fn fill_look(&mut self) {
        if self.misses_somebody() && !self.has_waited() {
            return;
        }
        let donors = self.donors();
        if !donors.is_empty() && self.fill.again.is_some() {
            return self.fill_compare(donors);
        }
        if !donors.is_empty() {
            // What the donors send is judged by their ticket time.
            let nodes: Vec<_> = donors.iter().map(|donor| donor.node.clone()).collect();
            if !self.take_time(Some(&nodes)) {
                return;
            }
            self.fill.lost = false;
            self.fill.blocked = None;
            self.fill.stage = Stage::Subscribing {
                since: self.now.mono,
            };
            return self.fill_advance();
        }
        // A peer that is there has said that it is full, so this node must not start as an empty cluster.
        let full = Peer::may_serve;
        if self
            .peers
            .iter()
            .any(|p| p.is_present() && !p.fenced && full(p) && !self.is_given_up(p))
        {
            return;
        }
        if self.fill.held {
            return;
        }
        let timed = |peer: &Peer| self.clock.offset(&peer.member.node).is_some();
        let unclear = |peer: &Peer| peer.link && (peer.phase.is_none() || !timed(peer));
        let unclear = self.peers.iter().any(unclear);
        let nobody = !self.is_cut_off() && !unclear && !self.fill.lost;
        let is_late = self.has_waited() && (self.fill.again.is_some() || !self.awaits_dns());
        if is_late || nobody {
            let blocked = self.start_blocked();
            let is_news = std::mem::replace(&mut self.fill.blocked, blocked) != blocked;
            if let Some(why) = blocked {
                if is_news {
                    self.event(Event::StartBlocked(why));
                }
                return;
            }
            let holders: Vec<Member> = self
                .peers
                .iter()
                .filter(|p| p.is_reachable() && p.phase == Some(Phase::Bootstrapping))
                .map(|p| p.member.clone())
                .collect();
            self.fill_compare(holders);
        }
    }

    /// Starts to fetch shards, or continues.
    fn fill_fetch(&mut self) {
        self.fill.stage = Stage::Shards;
        let goes_on = self
            .fill
            .shards
            .as_ref()
            .is_some_and(|shards| !shards.jumped);
        if !goes_on {
            self.parts.clear();
            let started = |p: &&Peer| p.is_reachable() && p.inbound.started;
            let started = self.peers.iter().filter(started);
            self.fill.shards = Some(Shards {
                vector: started
                    .map(|p| (p.member.clone(), p.inbound.start))
                    .collect(),
                queue: (0..=255).map(|shard| (shard, None)).collect(),
                done: 0,
                since: self.now.mono,
                jumped: false,
            });
        }
        self.fill_advance();
    }

    /// A stream has left a gap, so even complete shards may lack something.
    pub(super) fn fill_jumped(&mut self) {
        if let Some(shards) = &mut self.fill.shards {
            shards.jumped = true;
        }
    }

    /// Keeps every donor busy with some parts, the least busy one first. Asks another donor for what a lost
    /// one was asked for.
    fn fill_ask(&mut self, donors: Vec<Member>) {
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
                && let Some(shards) = &mut self.fill.shards
            {
                shards.queue.push_front((op.shard, op.after));
            }
        }
        while let Some((asked, donor)) = busy.iter_mut().min_by_key(|(asked, _)| *asked)
            && *asked < PER_DONOR
            && let Some(shards) = &mut self.fill.shards
            && let Some((shard, after)) = shards.queue.pop_front()
        {
            *asked += 1;
            self.fill_request(donor.clone(), shard, after);
        }
    }

    fn fill_request(&mut self, donor: Member, shard: u8, after: Option<TicketKey>) {
        let Some(Shards { vector, .. }) = &self.fill.shards else {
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
        self.fill_wait(number, op, self.now.mono);
    }

    fn fill_wait(&mut self, number: u64, op: PartOp, since: Micros) {
        self.parts.put(number, op);
        self.timers.set(since + PART_TIMEOUT, Timer::Part(number));
    }

    pub(super) fn part_timeout(&mut self, number: u64) {
        let Some(op) = self.parts.remove(number) else {
            return;
        };
        let fed = self.fill.fed.get(&op.donor).copied().unwrap_or(0);
        let since = fed.max(op.asked_at);
        if self.now.mono < since + PART_TIMEOUT {
            // The donor is still sending what it was asked for earlier.
            return self.fill_wait(number, op, since);
        }
        self.suspect(&op.donor);
        if let Some(shards) = &mut self.fill.shards {
            shards.queue.push_front((op.shard, op.after));
        }
    }

    pub(super) fn shard_part(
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
            if let Some(shards) = &mut self.fill.shards {
                shards.queue.push_back((op.shard, op.after));
            }
            return;
        };
        self.fill.fed.insert(from.clone(), self.now.mono);
        for entry in &entries {
            if self.apply(entry).newly_destroyed {
                self.remember_untold(entry);
            }
        }
        self.fill.entries += entries.len() as u64;
        stats::add(&self.stats.bootstrap_entries, entries.len() as u64);
        if let Some(last) = entries.last().filter(|_| more) {
            self.fill_request(op.donor, op.shard, Some(last.key));
        } else if let Some(shards) = &mut self.fill.shards {
            shards.done += 1;
        }
        self.fill_advance();
    }

    // ---- the last step: nothing missing at any ready peer ------------------------------------

    fn fill_compare(&mut self, with: Vec<Member>) {
        if with.is_empty() {
            return self.fill_finish();
        }
        self.fill.stage = Stage::Comparing {
            left: with,
            met: Vec::new(),
            settles: None,
        };
        self.fill_advance();
    }

    /// A comparison has ended, or its peer is gone.
    pub(super) fn fill_compared(&mut self, peer: &Member) {
        let Stage::Comparing { left, met, .. } = &mut self.fill.stage else {
            return;
        };
        left.retain(|member| member != peer);
        met.push(peer.clone());
        self.fill_settle();
    }

    /// Compares also with peers that became ready meanwhile. A linked peer that has not said yet whether it
    /// serves, or did not answer a question, may be the only one with some ticket, as after a broken link. So this
    /// node waits for a word from it.
    fn fill_settle(&mut self) {
        let donors = self.donors();
        let Stage::Comparing { left, met, settles } = &mut self.fill.stage else {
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
                self.fill_finish();
            }
        }
    }

    fn fill_finish(&mut self) {
        self.take_time(None);
        self.fill.stage = Stage::Done;
        self.fill.shards = None;
        self.fill.fed = BTreeMap::new();
        self.fill.again = None;
        self.fill.finished = Some(self.now.mono);
        self.config.may_start_alone = true;
        let status = self.fill.status(self.now.mono);
        self.event(Event::Bootstrapped(status));
        if !self.is_draining() {
            self.set_phase(Phase::Ready);
        }
        self.watch_reachability();
        // Brings what streams left out before it was clear that any node had tickets.
        self.repair_after_break();
    }
}
