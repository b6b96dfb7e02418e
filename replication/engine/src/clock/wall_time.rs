//! The wall time that users and services see (rule 10). It follows the majority of the host clocks
//! as soon as a node knows them.
//!
//! Tickets do not depend on wall time, so it may follow any clock step. TOTP codes do (rule 23), so
//! a voter does not vote until enough hosts have confirmed its wall time.

use castor_proto::time::TicketTime;

use crate::config::{MS, Micros};

/// Smaller changes are not published to the other nodes.
const MIN_REPORTED_CHANGE_MS: u64 = 250;

/// A host clock that differs for this long is wrong, not merely the first or last to be adjusted.
const SKEW_GRACE: Micros = 10_000 * MS;

/// What a node publishes about its ticket time and its host's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostClock {
    /// When its ticket time started, in ticket time.
    pub since: TicketTime,
    /// Its host's clock minus its ticket time, milliseconds.
    pub ahead_ms: i64,
    /// The offset from which it derives wall time.
    pub wall_offset: WallOffset,
}

impl HostClock {
    /// Returns whether this differs enough from `published` to be published again.
    pub fn differs_from(&self, published: &Self) -> bool {
        let drift = self.ahead_ms.abs_diff(published.ahead_ms);
        self.since != published.since
            || self.wall_offset != published.wall_offset
            || drift > MIN_REPORTED_CHANGE_MS
    }
}

/// The offset from ticket time to wall time. It is identical on all nodes, so that a request
/// retried at another node gets the same response (rule 12). The most recently chosen offset wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WallOffset {
    /// When the offset was chosen, or 0 for the initial offset.
    pub chosen_at: TicketTime,
    /// Wall time minus ticket time.
    pub ahead_ms: i64,
}

/// The host clocks of the cluster, as known to one node.
pub(crate) struct HostClockSurvey {
    /// This host's clock minus ticket time, milliseconds.
    pub(crate) host: i64,
    /// Whether this node is a voter on TOTP codes.
    pub(crate) is_voter: bool,
    /// The clock of each peer, and whether the peer is a voter.
    pub(crate) peers: Vec<(HostClock, bool)>,
    /// The number of present peers that have not published their clock yet.
    pub(crate) silent: usize,
    /// The number of voters, including those that are down.
    pub(crate) voters: usize,
}

impl HostClockSurvey {
    fn offsets(&self) -> impl Iterator<Item = (i64, bool)> {
        let peers = self.peers.iter();
        let peers = peers.map(|(clock, is_voter)| (clock.ahead_ms, *is_voter));
        std::iter::once((self.host, self.is_voter)).chain(peers)
    }

    fn agreeing_with(&self, target: i64, tolerance_ms: u64) -> impl Iterator<Item = (i64, bool)> {
        let agrees = move |(offset, _): &(i64, bool)| offset.abs_diff(target) <= tolerance_ms;
        self.offsets().filter(agrees)
    }

    /// Returns the offset on which a majority of the hosts agree, if any.
    fn majority_offset(&self, tolerance_ms: u64) -> Option<i64> {
        let hosts = self.peers.len() + 1;
        let mut all = self.offsets().map(|(offset, _)| offset);
        all.find(|offset| 2 * self.agreeing_with(*offset, tolerance_ms).count() > hosts)
    }

    /// Returns the offset on which the hosts of a majority of the voters agree, if any.
    fn voter_majority_offset(&self, tolerance_ms: u64) -> Option<i64> {
        let mut all = self.offsets().map(|(offset, _)| offset);
        all.find(|offset| {
            let agreeing = self.agreeing_with(*offset, tolerance_ms);
            2 * agreeing.filter(|(_, is_voter)| *is_voter).count() > self.voters
        })
    }

    /// Returns the wall offset that is most common among the peers.
    fn most_used_offset(&self, tolerance_ms: u64) -> Option<i64> {
        let offsets = || self.peers.iter().map(|(peer, _)| peer.wall_offset);
        let support = |candidate: &WallOffset| {
            let near =
                |other: &WallOffset| other.ahead_ms.abs_diff(candidate.ahead_ms) <= tolerance_ms;
            offsets().filter(near).count()
        };
        let best = offsets().max_by_key(|candidate| (support(candidate), *candidate));
        best.map(|offset| offset.ahead_ms)
    }
}

pub(crate) enum WallClockEvent {
    /// Wall time moved forward by this many milliseconds.
    Stepped(i64),
    /// The host's clock persistently differs from the majority by this many milliseconds.
    HostSkewed(i64),
}

pub(crate) struct WallClock {
    tolerance_ms: u64,
    /// The host's clock minus ticket time, milliseconds.
    host_offset: i64,
    /// The offset that this host is compared with: the majority's, or else the one that all peers
    /// share.
    reference_offset: i64,
    offset: WallOffset,
    /// The host's offset at the time when the node adopted a different one.
    overruled: Option<i64>,
    /// Whether the node joined a cluster that was already serving.
    joined: bool,
    /// Whether the node has seen a peer's clock since then.
    has_seen_peers: bool,
    /// `None` once the wall time is confirmed.
    unconfirmed_since: Option<Micros>,
    skewed_since: Option<Micros>,
    /// Whether the wrong clock has been reported.
    warned: bool,
}

impl WallClock {
    pub(crate) fn new(tolerance_ms: u64, host_offset: i64) -> Self {
        let mut wall = Self {
            tolerance_ms,
            host_offset,
            reference_offset: host_offset,
            offset: WallOffset::default(),
            overruled: None,
            joined: false,
            has_seen_peers: false,
            unconfirmed_since: Some(Micros::MAX),
            skewed_since: None,
            warned: false,
        };
        wall.rebase(0, false);
        wall
    }

    /// Switches to a ticket time that is `by_ms` later. `joined` is true if it was adopted from
    /// serving nodes. Wall time follows the host's clock until the other clocks are known.
    pub(crate) fn rebase(&mut self, by_ms: i64, joined: bool) {
        self.host_offset -= by_ms;
        self.reference_offset = self.host_offset;
        self.joined = joined;
        self.has_seen_peers = false;
        self.overruled = None;
        self.unconfirmed_since = Some(Micros::MAX);
        self.offset = WallOffset::default();
        if !self.is_within_tolerance(self.host_offset, 0) {
            self.offset.ahead_ms = self.host_offset;
        }
    }

    fn update_overruled(&mut self) {
        let is_overruled = !self.is_within_tolerance(self.host_offset, self.offset.ahead_ms);
        self.overruled = is_overruled.then_some(self.host_offset);
    }

    fn is_within_tolerance(&self, a: i64, b: i64) -> bool {
        a.abs_diff(b) <= self.tolerance_ms
    }

    pub(crate) fn offset(&self) -> WallOffset {
        self.offset
    }

    /// The host's clock minus ticket time, milliseconds.
    pub(crate) fn host_offset(&self) -> i64 {
        self.host_offset
    }

    /// Returns how many milliseconds the host's clock is ahead of the majority.
    pub(crate) fn host_skew(&self) -> i64 {
        self.host_offset - self.reference_offset
    }

    pub(crate) fn is_host_in_sync(&self) -> bool {
        self.is_within_tolerance(self.host_offset, self.reference_offset)
    }

    /// Returns whether enough hosts have agreed with this wall time that it is correct whenever a
    /// majority of the voters' hosts is.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.unconfirmed_since.is_none()
    }

    /// Compares the host's clock with those of the peers' hosts, relative to ticket time.
    pub(crate) fn update(
        &mut self,
        clocks: &HostClockSurvey,
        ticket_time: TicketTime,
        mono: Micros,
    ) -> Option<WallClockEvent> {
        self.host_offset = clocks.host;
        let previous_ms = self.offset.ahead_ms;
        let majority = self.majority_offset(clocks);
        let trusted = majority.or_else(|| self.fallback_offset(clocks));
        self.has_seen_peers |= !clocks.peers.is_empty();
        let peer_offsets = clocks.peers.iter().map(|(peer, _)| peer.wall_offset);
        let target = trusted.unwrap_or(previous_ms);
        let candidates = peer_offsets
            .chain([self.offset])
            .filter(|offset| self.is_within_tolerance(target, offset.ahead_ms));
        self.offset = candidates.max().unwrap_or(WallOffset {
            chosen_at: ticket_time,
            ahead_ms: target,
        });
        if trusted.is_some() {
            self.update_overruled();
        }
        let by_ms = self.offset.ahead_ms - previous_ms;
        let stepped = by_ms.unsigned_abs() > self.tolerance_ms;
        if stepped {
            self.unconfirmed_since = Some(Micros::MAX);
        }
        self.confirm(clocks, mono);
        self.reference_offset = majority.unwrap_or_else(|| self.common_peer_offset(clocks));
        if stepped {
            return Some(WallClockEvent::Stepped(by_ms));
        }
        if self.is_host_in_sync() {
            self.skewed_since = None;
            self.warned = false;
            return None;
        }
        let since = *self.skewed_since.get_or_insert(mono);
        let should_warn = !self.warned && mono >= since + SKEW_GRACE;
        self.warned |= should_warn;
        should_warn.then(|| WallClockEvent::HostSkewed(self.host_skew()))
    }

    fn majority_offset(&self, clocks: &HostClockSurvey) -> Option<i64> {
        let is_alone = clocks.peers.is_empty();
        let wrong = self
            .overruled
            .filter(|wrong| self.is_within_tolerance(self.host_offset, *wrong));
        if is_alone && wrong.is_some() {
            // No peer with the correct time is left. Keep distrusting this host's clock until it is
            // adjusted.
            return None;
        }
        clocks.majority_offset(self.tolerance_ms)
    }

    /// Returns the offset that a new node adopts while there is no majority.
    fn fallback_offset(&self, clocks: &HostClockSurvey) -> Option<i64> {
        match (self.joined, self.has_seen_peers, self.is_confirmed()) {
            (true, false, _) => clocks.most_used_offset(self.tolerance_ms),
            (false, _, false) if !clocks.peers.is_empty() => {
                clocks.voter_majority_offset(self.tolerance_ms)
            }
            _ => None,
        }
    }

    /// Returns the offset of the other hosts if they agree, and otherwise this host's.
    fn common_peer_offset(&self, clocks: &HostClockSurvey) -> i64 {
        let mut others = clocks.peers.iter().map(|(peer, _)| peer.ahead_ms);
        let first = others.next().unwrap_or(self.offset.ahead_ms);
        let agree = others.all(|other| self.is_within_tolerance(other, first));
        if agree { first } else { self.host_offset }
    }

    /// Confirms the wall time once enough hosts agree with it. Present peers first get time to
    /// publish their clocks.
    fn confirm(&mut self, clocks: &HostClockSurvey, mono: Micros) {
        let Some(since) = self.unconfirmed_since else {
            return;
        };
        let since = since.min(mono);
        let agreeing = clocks.agreeing_with(self.offset.ahead_ms, self.tolerance_ms);
        let has_quorum = 2 * agreeing.count() > clocks.voters;
        let has_heard_all = clocks.silent == 0 || mono >= since + SKEW_GRACE;
        self.unconfirmed_since = (!(has_quorum && has_heard_all)).then_some(since);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn host_clock(ahead_ms: i64) -> HostClock {
        HostClock {
            since: TicketTime::from_millis(1),
            ahead_ms,
            wall_offset: WallOffset::default(),
        }
    }

    /// Builds a survey in which every node is a voter.
    fn survey(host: i64, peers: &[HostClock]) -> HostClockSurvey {
        HostClockSurvey {
            host,
            is_voter: true,
            peers: peers.iter().map(|peer| (*peer, true)).collect(),
            silent: 0,
            voters: peers.len() + 1,
        }
    }

    #[test]
    fn follows_step_made_by_majority() {
        let mut alone = WallClock::new(2_000, 0);
        assert!(matches!(
            alone.update(&survey(HOUR, &[]), TicketTime::from_millis(7), 1),
            Some(WallClockEvent::Stepped(HOUR))
        ));
        let mut wall = WallClock::new(2_000, 0);
        for peers in [&[0][..], &[0, 0], &[0, HOUR, 0, 0]] {
            let peers: Vec<_> = peers.iter().copied().map(host_clock).collect();
            assert!(
                wall.update(&survey(HOUR, &peers), TicketTime::from_millis(7), 1)
                    .is_none()
            );
            assert_eq!(wall.offset(), WallOffset::default());
        }
        // This host's clock is the last to be set.
        wall.update(
            &survey(0, &[host_clock(HOUR), host_clock(HOUR + 3)]),
            TicketTime::from_millis(7),
            1,
        );
        assert!(wall.offset().ahead_ms == HOUR && !wall.is_host_in_sync());
        wall.update(
            &survey(HOUR, &[host_clock(HOUR)]),
            TicketTime::from_millis(8),
            1,
        );
        assert!(wall.offset().ahead_ms == HOUR && wall.is_host_in_sync());
    }

    #[test]
    fn skewed_host_is_overruled_once_peers_are_known() {
        for skew in [
            -400 * 24 * HOUR,
            -HOUR,
            -3_000,
            3_000,
            HOUR,
            400 * 24 * HOUR,
        ] {
            let mut wall = WallClock::new(2_000, skew);
            wall.update(
                &survey(skew, &[host_clock(0)]),
                TicketTime::from_millis(7),
                1,
            );
            assert_eq!(wall.offset().ahead_ms, skew, "no clock has a majority");
            assert!(!wall.is_confirmed() && !wall.is_host_in_sync());
            let others = [host_clock(0), host_clock(5)];
            let event = wall.update(&survey(skew, &others), TicketTime::from_millis(7), 1);
            assert!(matches!(event, Some(WallClockEvent::Stepped(_))));
            assert!(wall.offset().ahead_ms.abs() <= 5 && wall.is_confirmed());
            // The peers leave one by one, and only then is this host's clock adjusted.
            wall.update(&survey(skew, &others[..1]), TicketTime::from_millis(7), 1);
            wall.update(&survey(skew, &[]), TicketTime::from_millis(7), 1);
            assert!(wall.offset().ahead_ms.abs() <= 5 && !wall.is_host_in_sync());
            wall.update(&survey(HOUR / 2, &[]), TicketTime::from_millis(7), 1);
            assert!(wall.offset().ahead_ms == HOUR / 2 && wall.is_host_in_sync());
        }
    }

    #[test]
    fn tie_goes_to_serving_node_then_to_voter() {
        let pair = |is_voter, host, other| HostClockSurvey {
            is_voter,
            peers: vec![(host_clock(other), !is_voter)],
            voters: 1,
            ..survey(host, &[])
        };
        let chosen_offset = |mut wall: WallClock, clocks: &HostClockSurvey| {
            wall.update(clocks, TicketTime::from_millis(7), 1);
            assert!(wall.is_confirmed() && !wall.is_host_in_sync());
            wall.offset().ahead_ms
        };
        assert_eq!(
            chosen_offset(WallClock::new(2_000, HOUR), &pair(false, HOUR, 0)),
            0
        );
        assert_eq!(
            chosen_offset(WallClock::new(2_000, 0), &pair(true, 0, HOUR)),
            0
        );
        let mut joining = WallClock::new(2_000, HOUR);
        joining.rebase(0, true);
        assert_eq!(chosen_offset(joining, &pair(true, HOUR, 0)), 0);
    }

    #[test]
    fn nodes_converge_on_identical_offset() {
        let mut nodes = [5, -7, 12].map(|skew| (skew, WallClock::new(2_000, skew)));
        for step in [0, HOUR, -HOUR] {
            for round in 0..3 {
                let published = |(skew, wall): &(i64, WallClock)| HostClock {
                    wall_offset: wall.offset(),
                    ..host_clock(step + skew)
                };
                let published: Vec<HostClock> = nodes.iter().map(published).collect();
                for (i, (skew, wall)) in nodes.iter_mut().enumerate() {
                    let mut peers = published.clone();
                    peers.remove(i);
                    let clocks = survey(step + *skew, &peers);
                    wall.update(
                        &clocks,
                        TicketTime::from_millis(1_000 + round + i as u64),
                        1,
                    );
                }
            }
            let [first, others @ ..] = &nodes;
            assert!(others.iter().all(|(_, d)| d.offset() == first.1.offset()));
            assert!(first.1.is_host_in_sync());
        }
    }

    #[test]
    fn persistent_skew_is_reported_once() {
        let mut wall = WallClock::new(2_000, 0);
        let reported = (0..40u64).filter(|second| {
            let clocks = survey(-HOUR, &[host_clock(0), host_clock(0)]);
            let event = wall.update(&clocks, TicketTime::from_millis(7), second * 1_000 * MS);
            matches!(event, Some(WallClockEvent::HostSkewed(_)))
        });
        assert_eq!(reported.collect::<Vec<_>>(), [10]);
    }
}
