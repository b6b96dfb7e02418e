//! Ticket time, by which all nodes judge tickets, whatever the clocks of their hosts show (rule 10).
//!
//! It continues with monotonic time, which includes sleep, and never follows the clock of a host. So a step
//! of that clock neither ends nor revives a ticket. A node that starts takes ticket time from the nodes that
//! serve. When two clusters with different times meet, the time of more nodes wins, or with equal numbers the
//! one that has lasted longer. The nodes with the other time start again. [`crate::clock::dates`] has what the
//! clocks of the hosts are for: dates for users and services.

use std::collections::BTreeMap;

use castor_proto::ids::{NodeName, TicketTime};

use crate::clock::dates;
use crate::clock::dates::HostClocks;
use crate::config::{MS, Micros};
use crate::input::Now;
use crate::membership::peers::{Peer, RTT_MAX};
use crate::{Engine, Event, HostClock, stats};

/// If a peer with the same time is ahead by more than this, it is no error of measurement. [`CREEP_MS`] of it
/// are made up for with each heartbeat.
const SMALL_MS: i64 = 600;
const CREEP_MS: i64 = 5;

/// No machine stands still for longer than this without a restart. If a peer is further ahead, its clock is
/// broken.
const STILL_MAX_MS: i64 = 7 * 24 * 3_600_000;

/// A disagreement that lasts this long is no error of measurement.
const LASTING: Micros = 2_000 * MS;

/// Two times whose ages differ by at most this many milliseconds started together.
const TOGETHER_MS: u64 = 1_000;

/// The ticket time of a peer minus that of this node, and when the peer's time started.
type Time = (i64, Option<TicketTime>);

/// What happens to this node's ticket time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClockVerdict {
    Keep,
    /// This machine had stood still for this many milliseconds. They are added now.
    StoodStill(i64),
    /// For a while another time has had the right to win. This node must start again with it.
    Yield,
}

pub(crate) struct Clock {
    /// Ticket time minus monotonic time, milliseconds.
    base: i64,
    tolerance_ms: u64,
    /// Whether this is the time of the cluster, and not just what the host's clock showed at the start.
    agreed: bool,
    /// When this time started, as far as this node knows.
    since: TicketTime,
    /// For each peer its ticket time minus that of this node, and whether the peer is bootstrapped.
    offsets: BTreeMap<NodeName, (i64, bool)>,
    /// More nodes have another time.
    outvoted: bool,
    /// Since when another time has had the right to win.
    wrong_since: Option<Micros>,
}

impl Clock {
    /// `kept` is the base of an earlier engine in this process.
    pub(crate) fn new(now: Now, tolerance_ms: u64, kept: Option<i64>) -> Self {
        let base = kept.unwrap_or(now.wall as i64 - (now.mono / 1_000) as i64);
        let mut clock = Self {
            base,
            tolerance_ms,
            agreed: false,
            since: 0,
            offsets: BTreeMap::new(),
            outvoted: false,
            wrong_since: None,
        };
        clock.since = clock.ticket_time(now);
        clock
    }

    /// Ticket time.
    pub(crate) fn ticket_time(&self, now: Now) -> TicketTime {
        (now.mono / 1_000).saturating_add_signed(self.base)
    }

    /// Ticket time minus monotonic time, milliseconds. With it readers compute ticket time themselves.
    pub(crate) fn base(&self) -> i64 {
        self.base
    }

    /// When this time started, as far as this node knows.
    pub(crate) fn since(&self) -> TicketTime {
        self.since
    }

    pub(crate) fn is_agreed(&self) -> bool {
        self.agreed
    }

    /// Records a measurement: within the last round trip the peer's time was `theirs`. If the round trip was
    /// short, this is taken as the time half a round trip ago. A long one says little, for example when a
    /// process was stopped and answered later. Then only that part counts as a difference which cannot be
    /// explained by the round trip.
    pub(crate) fn record_offset(
        &mut self,
        peer: &NodeName,
        theirs: TicketTime,
        bootstrapped: bool,
        rtt: u64,
        now: Now,
    ) {
        let least = theirs as i64 - self.ticket_time(now) as i64;
        let trip = (rtt / 1_000) as i64;
        let offset = if rtt <= RTT_MAX {
            least + trip / 2
        } else {
            0.clamp(least, least + trip)
        };
        self.offsets.insert(peer.clone(), (offset, bootstrapped));
    }

    pub(crate) fn forget(&mut self, peer: &NodeName) {
        self.offsets.remove(peer);
    }

    pub(crate) fn offset(&self, peer: &NodeName) -> Option<i64> {
        self.offsets.get(peer).map(|(offset, _)| *offset)
    }

    /// The measured difference to a peer that is bootstrapped.
    fn bootstrapped(&self, peer: &NodeName) -> Option<i64> {
        let told = self
            .offsets
            .get(peer)
            .filter(|(_, bootstrapped)| *bootstrapped);
        told.map(|(offset, _)| *offset)
    }

    /// Adopts the middle one of several times, given as differences to this node's time in milliseconds.
    /// Returns the difference; `None` if the list is empty.
    fn agree(&mut self, offsets: Vec<i64>, now: Now) -> Option<i64> {
        let by_ms = upper_middle(offsets)?;
        self.advance(by_ms);
        self.agreed = true;
        self.since = self.ticket_time(now);
        Some(by_ms)
    }

    /// Whether this node may judge tickets by its time: the cluster has agreed on it, and it is not outvoted.
    pub(crate) fn is_synchronised(&self) -> bool {
        self.agreed && !self.outvoted
    }

    /// Compares this time with those of the peers. Older releases do not say when theirs started.
    pub(crate) fn watch(
        &mut self,
        began: &BTreeMap<NodeName, TicketTime>,
        now: Now,
    ) -> ClockVerdict {
        let bootstrapped = self
            .offsets
            .iter()
            .filter(|(_, (_, bootstrapped))| *bootstrapped);
        let known: Vec<Time> = bootstrapped
            .map(|(peer, (offset, _))| (*offset, began.get(peer).copied()))
            .collect();
        if !self.agreed {
            return ClockVerdict::Keep;
        }
        for (offset, since) in &known {
            if offset.unsigned_abs() <= self.tolerance_ms {
                self.since = self.since.min(since.unwrap_or(TicketTime::MAX));
            }
        }
        // Among nodes with the same time the latest is right: a machine may stand still without noticing, but
        // never runs ahead.
        let ours = self.since;
        let is_ours = |(_, since): &&Time| *since == Some(ours);
        let behind = known.iter().filter(is_ours).map(|(offset, _)| *offset);
        let behind = behind
            .max()
            .filter(|by| (SMALL_MS..STILL_MAX_MS).contains(by));
        if let Some(by_ms) = behind {
            let stood_still = by_ms.unsigned_abs() > self.tolerance_ms;
            self.advance(if stood_still { by_ms } else { CREEP_MS });
            if stood_still {
                return ClockVerdict::StoodStill(by_ms);
            }
        }
        let other: Vec<Time> = known
            .iter()
            .filter(|time| !is_ours(time))
            .copied()
            .collect();
        let yields = self.should_yield(&other, known.len() - other.len() + 1, now);
        self.wrong_since = yields.then(|| self.wrong_since.unwrap_or(now.mono));
        let lasts = |since| now.mono >= since + LASTING;
        if self.wrong_since.is_some_and(lasts) {
            ClockVerdict::Yield
        } else {
            ClockVerdict::Keep
        }
    }

    fn advance(&mut self, by_ms: i64) {
        self.base += by_ms;
        for (offset, _) in self.offsets.values_mut() {
            *offset -= by_ms;
        }
    }

    /// Whether one of the other times should win. `ours` nodes have the same time as this one.
    fn should_yield(&mut self, known: &[Time], ours: usize, now: Now) -> bool {
        let ticket_time = self.ticket_time(now) as i64;
        let lasted =
            |(offset, since): &Time| since.map(|since| ticket_time + offset - since as i64);
        let near = |a: i64, b: i64| a.abs_diff(b) <= self.tolerance_ms;
        let having = |time: i64| {
            known
                .iter()
                .filter(|(offset, _)| near(*offset, time))
                .count()
        };
        let (nodes, age) = (ours + having(0), ticket_time - self.since as i64);
        let others = || known.iter().filter(|(offset, _)| !near(*offset, 0));
        let outvoted = others().any(|peer| having(peer.0) > nodes);
        let outlasted = others().any(|peer| {
            having(peer.0) == nodes
                && lasted(peer).is_some_and(|theirs| {
                    let together = theirs.abs_diff(age) <= TOGETHER_MS;
                    if together { peer.0 > 0 } else { theirs > age }
                })
        });
        self.outvoted = outvoted;
        outvoted || outlasted
    }
}

impl Engine {
    /// Adopts the ticket time of these nodes, which are bootstrapped, or starts one together with all others.
    /// Returns whether the time is known.
    pub(crate) fn take_time(&mut self, of: Option<&[NodeName]>) -> bool {
        if self.clock.is_agreed() {
            return true;
        }
        let known = match of {
            Some(bootstrapped) => bootstrapped
                .iter()
                .filter_map(|p| self.clock.bootstrapped(p))
                .collect(),
            None => self.times_around(),
        };
        let Some(by_ms) = self.clock.agree(known, self.now) else {
            return false;
        };
        self.dates.advance(by_ms, of.is_some());
        self.single_use.advance(by_ms);
        self.store.set_clock_base(self.clock.base());
        if by_ms.unsigned_abs() > self.config.tolerance_ms {
            self.indexed.recount_all(self.ticket_time());
        }
        self.began = self.ticket_time();
        self.watch_clock();
        true
    }

    /// The times of nodes that had agreed on one before. If there are none, the times of all nodes, including
    /// this one.
    fn times_around(&self) -> Vec<i64> {
        let linked = self.peers.iter().filter(|peer| peer.link);
        let time = |peer: &Peer| Some((self.clock.offset(&peer.member.node)?, peer.clock));
        let all: Vec<_> = linked.filter_map(time).collect();
        let agreed = all.iter().filter(|(_, clock)| clock.is_some());
        let agreed: Vec<i64> = agreed.map(|(offset, _)| *offset).collect();
        if agreed.is_empty() {
            return all.iter().map(|(offset, _)| *offset).chain([0]).collect();
        }
        agreed
    }

    /// Compares ticket time and the hosts' clocks with those of the other nodes.
    pub(crate) fn watch_clock(&mut self) {
        let told = |peer: &Peer| Some((peer.member.node.clone(), peer.clock?));
        let told: BTreeMap<NodeName, HostClock> = self
            .peers
            .iter()
            .filter(|peer| peer.is_present())
            .filter_map(told)
            .collect();
        let began = told.iter().map(|(peer, clock)| (peer.clone(), clock.since));
        match self.clock.watch(&began.collect(), self.now) {
            ClockVerdict::Keep => {}
            ClockVerdict::StoodStill(by_ms) => self.on_machine_pause(by_ms),
            // A node that leaves keeps its time until the end.
            ClockVerdict::Yield if self.is_draining() => {}
            ClockVerdict::Yield => self.event(Event::ClockOverruled),
        }
        self.store.set_clock_base(self.clock.base());
        let clocks = self.clocks(&told);
        let were_confirmed = self.dates.are_confirmed();
        let news = self.dates.watch(&clocks, self.ticket_time(), self.now.mono);
        self.store.set_dates(self.dates.dating().ahead_ms);
        let follows = matches!(news, Some(dates::News::Follows(_)));
        if (follows || !were_confirmed) && self.dates.are_confirmed() {
            self.forget_codes();
        }
        let (by_ms, adopted) = match news {
            Some(dates::News::Follows(by_ms)) => (by_ms, true),
            Some(dates::News::IsWrong(by_ms)) => (by_ms, false),
            None => return,
        };
        if !adopted {
            stats::count(&self.stats.clock_steps_ignored);
        }
        self.event(Event::ClockStep { by_ms, adopted });
    }

    /// What the hosts show, as the peers have `told`.
    fn clocks(&self, told: &BTreeMap<NodeName, HostClock>) -> HostClocks {
        let votes = |node: &NodeName| self.config.voters.contains(node);
        let peers = told.iter().map(|(peer, clock)| {
            let offset = self.clock.offset(peer).unwrap_or(0);
            let ahead_ms = clock.ahead_ms + offset;
            (HostClock { ahead_ms, ..*clock }, votes(peer))
        });
        let present = self.peers.iter().filter(|peer| peer.is_present());
        HostClocks {
            host: self.now.wall as i64 - self.ticket_time() as i64,
            votes: votes(&self.config.me.node),
            peers: peers.collect(),
            silent: present.count() - told.len(),
            voters: self.config.voters.len(),
        }
    }

    /// The machine stood still without noticing. As after any pause, this node must catch up before it
    /// serves.
    fn on_machine_pause(&mut self, by_ms: i64) {
        // Some tickets were decided meanwhile. A repeated request gets its answer again, for a longer time
        // rather than a shorter one.
        self.single_use.advance(by_ms);
        self.store.set_clock_base(self.clock.base());
        self.indexed.recount_all(self.ticket_time());
        stats::count(&self.stats.pauses);
        let silence = by_ms.unsigned_abs() * MS;
        self.event(Event::Paused { silence });
        self.bootstrap_after_pause();
    }

    /// What the other nodes should know about this node's time; `None` before the cluster has agreed on one.
    pub fn host_clock(&self) -> Option<HostClock> {
        self.clock.is_agreed().then(|| HostClock {
            since: self.clock.since(),
            ahead_ms: self.dates.host(),
            dating: self.dates.dating(),
        })
    }
}

/// The middle value, or the later of the two middle ones, so that all nodes find the same.
pub(crate) fn upper_middle(mut all: Vec<i64>) -> Option<i64> {
    all.sort_unstable();
    all.get(all.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the node would seem to be ahead by half of its pause, and all others would follow it.
    #[test]
    fn who_answers_after_a_pause_is_not_ahead() {
        let now = Now {
            mono: 100_000 * MS,
            wall: 1_800_000_000_000,
        };
        let mut clock = Clock::new(now, 2_000, None);
        let peer = NodeName::parse("n1").unwrap();
        let own = clock.ticket_time(now);
        let mut measure = |theirs, rtt| {
            clock.record_offset(&peer, theirs, true, rtt, now);
            clock.offset(&peer)
        };
        assert_eq!(measure(own, 4_500 * MS), Some(0));
        assert_eq!(measure(own - 4_500, 4_500 * MS), Some(0));
        assert_eq!(measure(own + 700, 4_500 * MS), Some(700));
        assert_eq!(measure(own - 5_000, 4_500 * MS), Some(-500));
        assert_eq!(measure(own + 50, 20 * MS), Some(60));
    }
}
