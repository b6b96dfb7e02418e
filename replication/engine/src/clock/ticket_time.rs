//! Ticket time, by which all nodes judge tickets, whatever the clocks of their hosts show (rule 10).
//!
//! It continues with monotonic time, which includes sleep, and never follows the clock of a host. So a step
//! of that clock neither ends nor revives a ticket. A node that starts takes ticket time from the nodes that
//! serve. When two clusters with different times meet, the time of more nodes wins, or with equal numbers the
//! one that has lasted longer. The nodes with the other time start again. [`crate::clock::wall_time`] has what the
//! clocks of the hosts are for: dates for users and services.

use std::collections::BTreeMap;

use castor_proto::ids::{NodeName, TicketTime};

use crate::clock::wall_time;
use crate::clock::wall_time::HostClockSurvey;
use crate::config::{MS, Micros};
use crate::input::Now;
use crate::membership::peers::{MAX_RTT, Peer};
use crate::{Engine, EngineEvent, HostClock, stats};

/// If a peer with the same time is ahead by more than this, it is no error of measurement. [`SLEW_STEP_MS`] of it
/// are made up for with each heartbeat.
const MIN_CORRECTION_MS: i64 = 600;
const SLEW_STEP_MS: i64 = 5;

/// No machine stands still for longer than this without a restart. If a peer is further ahead, its clock is
/// broken.
const MAX_FREEZE_MS: i64 = 7 * 24 * 3_600_000;

/// A disagreement that lasts this long is no error of measurement.
const DISAGREEMENT_GRACE: Micros = 2_000 * MS;

/// Two times whose ages differ by at most this many milliseconds started together.
const SAME_AGE_MS: u64 = 1_000;

/// The ticket time of a peer minus that of this node, and when the peer's time started.
type PeerTime = (i64, Option<TicketTime>);

/// What happens to this node's ticket time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClockVerdict {
    Keep,
    /// This machine had stood still for this many milliseconds. They are added now.
    WasFrozen(i64),
    /// For a while another time has had the right to win. This node must start again with it.
    Yield,
}

pub(crate) struct TicketClock {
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
    losing_since: Option<Micros>,
}

impl TicketClock {
    /// `kept` is the base of an earlier engine in this process.
    pub(crate) fn new(now: Now, tolerance_ms: u64, previous_base: Option<i64>) -> Self {
        let base = previous_base.unwrap_or(now.wall as i64 - (now.mono / 1_000) as i64);
        let mut clock = Self {
            base,
            tolerance_ms,
            agreed: false,
            since: 0,
            offsets: BTreeMap::new(),
            outvoted: false,
            losing_since: None,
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
        peer_time: TicketTime,
        bootstrapped: bool,
        rtt: u64,
        now: Now,
    ) {
        let min_offset = peer_time as i64 - self.ticket_time(now) as i64;
        let rtt_ms = (rtt / 1_000) as i64;
        let offset = if rtt <= MAX_RTT {
            min_offset + rtt_ms / 2
        } else {
            0.clamp(min_offset, min_offset + rtt_ms)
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
    fn bootstrapped_offset(&self, peer: &NodeName) -> Option<i64> {
        let measured = self
            .offsets
            .get(peer)
            .filter(|(_, bootstrapped)| *bootstrapped);
        measured.map(|(offset, _)| *offset)
    }

    /// Adopts the middle one of several times, given as differences to this node's time in milliseconds.
    /// Returns the difference; `None` if the list is empty.
    fn adopt_median(&mut self, offsets: Vec<i64>, now: Now) -> Option<i64> {
        let by_ms = upper_median(offsets)?;
        self.advance(by_ms);
        self.agreed = true;
        self.since = self.ticket_time(now);
        Some(by_ms)
    }

    /// Whether this node may judge tickets by its time: the cluster has agreed on it, and it is not outvoted.
    pub(crate) fn is_synchronized(&self) -> bool {
        self.agreed && !self.outvoted
    }

    /// Compares this time with those of the peers. Older releases do not say when theirs started.
    pub(crate) fn reconcile(
        &mut self,
        start_times: &BTreeMap<NodeName, TicketTime>,
        now: Now,
    ) -> ClockVerdict {
        let bootstrapped = self
            .offsets
            .iter()
            .filter(|(_, (_, bootstrapped))| *bootstrapped);
        let times: Vec<PeerTime> = bootstrapped
            .map(|(peer, (offset, _))| (*offset, start_times.get(peer).copied()))
            .collect();
        if !self.agreed {
            return ClockVerdict::Keep;
        }
        for (offset, since) in &times {
            if offset.unsigned_abs() <= self.tolerance_ms {
                self.since = self.since.min(since.unwrap_or(TicketTime::MAX));
            }
        }
        // Among nodes with the same time the latest is right: a machine may stand still without noticing, but
        // never runs ahead.
        let own_start = self.since;
        let has_same_start = |(_, since): &&PeerTime| *since == Some(own_start);
        let behind = times
            .iter()
            .filter(has_same_start)
            .map(|(offset, _)| *offset);
        let behind = behind
            .max()
            .filter(|lag| (MIN_CORRECTION_MS..MAX_FREEZE_MS).contains(lag));
        if let Some(by_ms) = behind {
            let was_frozen = by_ms.unsigned_abs() > self.tolerance_ms;
            self.advance(if was_frozen { by_ms } else { SLEW_STEP_MS });
            if was_frozen {
                return ClockVerdict::WasFrozen(by_ms);
            }
        }
        let other: Vec<PeerTime> = times
            .iter()
            .filter(|time| !has_same_start(time))
            .copied()
            .collect();
        let yields = self.should_yield(&other, times.len() - other.len() + 1, now);
        self.losing_since = yields.then(|| self.losing_since.unwrap_or(now.mono));
        let is_grace_over = |since| now.mono >= since + DISAGREEMENT_GRACE;
        if self.losing_since.is_some_and(is_grace_over) {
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
    fn should_yield(&mut self, times: &[PeerTime], own_nodes: usize, now: Now) -> bool {
        let ticket_time = self.ticket_time(now) as i64;
        let age_of =
            |(offset, since): &PeerTime| since.map(|since| ticket_time + offset - since as i64);
        let near = |a: i64, b: i64| a.abs_diff(b) <= self.tolerance_ms;
        let count_near = |time: i64| {
            times
                .iter()
                .filter(|(offset, _)| near(*offset, time))
                .count()
        };
        let (nodes, age) = (own_nodes + count_near(0), ticket_time - self.since as i64);
        let others = || times.iter().filter(|(offset, _)| !near(*offset, 0));
        let outvoted = others().any(|peer| count_near(peer.0) > nodes);
        let outlasted = others().any(|peer| {
            count_near(peer.0) == nodes
                && age_of(peer).is_some_and(|peer_age| {
                    let same_age = peer_age.abs_diff(age) <= SAME_AGE_MS;
                    if same_age { peer.0 > 0 } else { peer_age > age }
                })
        });
        self.outvoted = outvoted;
        outvoted || outlasted
    }
}

impl Engine {
    /// Adopts the ticket time of these nodes, which are bootstrapped, or starts one together with all others.
    /// Returns whether the time is known.
    pub(crate) fn acquire_ticket_time(&mut self, donors: Option<&[NodeName]>) -> bool {
        if self.clock.is_agreed() {
            return true;
        }
        let offsets = match donors {
            Some(bootstrapped) => bootstrapped
                .iter()
                .filter_map(|p| self.clock.bootstrapped_offset(p))
                .collect(),
            None => self.candidate_offsets(),
        };
        let Some(by_ms) = self.clock.adopt_median(offsets, self.now) else {
            return false;
        };
        self.wall_clock.rebase(by_ms, donors.is_some());
        self.single_use.rebase(by_ms);
        self.store.set_clock_base(self.clock.base());
        if by_ms.unsigned_abs() > self.config.tolerance_ms {
            self.indexed.recompute_all_digests(self.ticket_time());
        }
        self.clock_acquired_at = self.ticket_time();
        self.check_clocks();
        true
    }

    /// The times of nodes that had agreed on one before. If there are none, the times of all nodes, including
    /// this one.
    fn candidate_offsets(&self) -> Vec<i64> {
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
    pub(crate) fn check_clocks(&mut self) {
        let published = |peer: &Peer| Some((peer.member.node.clone(), peer.clock?));
        let published: BTreeMap<NodeName, HostClock> = self
            .peers
            .iter()
            .filter(|peer| peer.is_present())
            .filter_map(published)
            .collect();
        let start_times = published
            .iter()
            .map(|(peer, clock)| (peer.clone(), clock.since));
        match self.clock.reconcile(&start_times.collect(), self.now) {
            ClockVerdict::Keep => {}
            ClockVerdict::WasFrozen(by_ms) => self.on_machine_pause(by_ms),
            // A node that leaves keeps its time until the end.
            ClockVerdict::Yield if self.is_draining() => {}
            ClockVerdict::Yield => self.emit(EngineEvent::ClockOverruled),
        }
        self.store.set_clock_base(self.clock.base());
        let clocks = self.survey_host_clocks(&published);
        let was_confirmed = self.wall_clock.is_confirmed();
        let event = self
            .wall_clock
            .update(&clocks, self.ticket_time(), self.now.mono);
        self.store
            .set_wall_offset(self.wall_clock.offset().ahead_ms);
        let stepped = matches!(event, Some(wall_time::WallClockEvent::Stepped(_)));
        if (stepped || !was_confirmed) && self.wall_clock.is_confirmed() {
            self.reset_vote_horizon();
        }
        let (by_ms, adopted) = match event {
            Some(wall_time::WallClockEvent::Stepped(by_ms)) => (by_ms, true),
            Some(wall_time::WallClockEvent::HostSkewed(by_ms)) => (by_ms, false),
            None => return,
        };
        if !adopted {
            stats::increment(&self.stats.clock_steps_ignored);
        }
        self.emit(EngineEvent::ClockStep { by_ms, adopted });
    }

    /// What the hosts show, as the peers have `told`.
    fn survey_host_clocks(&self, published: &BTreeMap<NodeName, HostClock>) -> HostClockSurvey {
        let is_voter = |node: &NodeName| self.config.voters.contains(node);
        let peers = published.iter().map(|(peer, clock)| {
            let offset = self.clock.offset(peer).unwrap_or(0);
            let ahead_ms = clock.ahead_ms + offset;
            (HostClock { ahead_ms, ..*clock }, is_voter(peer))
        });
        let present = self.peers.iter().filter(|peer| peer.is_present());
        HostClockSurvey {
            host: self.now.wall as i64 - self.ticket_time() as i64,
            is_voter: is_voter(&self.config.me.node),
            peers: peers.collect(),
            silent: present.count() - published.len(),
            voters: self.config.voters.len(),
        }
    }

    /// The machine stood still without noticing. As after any pause, this node must catch up before it
    /// serves.
    fn on_machine_pause(&mut self, by_ms: i64) {
        // Some tickets were decided meanwhile. A repeated request gets its answer again, for a longer time
        // rather than a shorter one.
        self.single_use.rebase(by_ms);
        self.store.set_clock_base(self.clock.base());
        self.indexed.recompute_all_digests(self.ticket_time());
        stats::increment(&self.stats.pauses);
        let silence = by_ms.unsigned_abs() * MS;
        self.emit(EngineEvent::Paused { silence });
        self.bootstrap_after_pause();
    }

    /// What the other nodes should know about this node's time; `None` before the cluster has agreed on one.
    pub fn host_clock(&self) -> Option<HostClock> {
        self.clock.is_agreed().then(|| HostClock {
            since: self.clock.since(),
            ahead_ms: self.wall_clock.host_offset(),
            wall_offset: self.wall_clock.offset(),
        })
    }
}

/// The middle value, or the later of the two middle ones, so that all nodes find the same.
pub(crate) fn upper_median(mut values: Vec<i64>) -> Option<i64> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise the node would seem to be ahead by half of its pause, and all others would follow it.
    #[test]
    fn peer_responding_after_pause_is_not_ahead() {
        let now = Now {
            mono: 100_000 * MS,
            wall: 1_800_000_000_000,
        };
        let mut clock = TicketClock::new(now, 2_000, None);
        let peer = NodeName::parse("n1").unwrap();
        let own = clock.ticket_time(now);
        let mut measure = |peer_time, rtt| {
            clock.record_offset(&peer, peer_time, true, rtt, now);
            clock.offset(&peer)
        };
        assert_eq!(measure(own, 4_500 * MS), Some(0));
        assert_eq!(measure(own - 4_500, 4_500 * MS), Some(0));
        assert_eq!(measure(own + 700, 4_500 * MS), Some(700));
        assert_eq!(measure(own - 5_000, 4_500 * MS), Some(-500));
        assert_eq!(measure(own + 50, 20 * MS), Some(60));
    }
}
