//! Dates for users and services (rule 10). They follow the clocks of most hosts, from the moment that a node knows
//! what these show.
//!
//! Tickets do not depend on them, so they may follow any step. TOTP codes do (rule 23). So a voter waits until enough
//! hosts have confirmed its dates.

use castor_proto::ids::TicketTime;

use crate::config::{MS, Micros};

/// Smaller changes are not reported to the other nodes, milliseconds.
const SMALL_MS: u64 = 250;

/// If a host's clock differs for this long, it is wrong, and not just the first or the last that was set.
const LASTING: Micros = 10_000 * MS;

/// What a node tells the others about its ticket time and its host's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostClock {
    /// When its ticket time started, in ticket time.
    pub since: TicketTime,
    /// Its host's clock minus its ticket time, milliseconds.
    pub ahead_ms: i64,
    /// How it computes dates.
    pub dating: Dating,
}

impl HostClock {
    /// Whether the other nodes, which know `told`, should be told this.
    pub fn differs(&self, told: &Self) -> bool {
        let apart = self.ahead_ms.abs_diff(told.ahead_ms);
        self.since != told.since || self.dating != told.dating || apart > SMALL_MS
    }
}

/// Converts ticket time into dates. It is the same on every node to the millisecond, so that a request that
/// is sent again to another node gets the same answer (rule 12). The latest choice wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dating {
    /// When it was chosen, in ticket time. 0 if never; dates are then ticket time itself.
    pub chosen: TicketTime,
    /// Date minus ticket time, milliseconds.
    pub ahead_ms: i64,
}

/// What the clocks of the hosts show, as one node knows it.
pub(crate) struct HostClocks {
    /// This host's clock minus ticket time, milliseconds.
    pub(crate) host: i64,
    /// Whether this node is a voter on TOTP codes.
    pub(crate) votes: bool,
    /// What the peers tell, each with whether it is a voter.
    pub(crate) peers: Vec<(HostClock, bool)>,
    /// How many peers are there that have not told it yet.
    pub(crate) silent: usize,
    /// How many voters there are, whether they run or not.
    pub(crate) voters: usize,
}

impl HostClocks {
    fn all(&self) -> impl Iterator<Item = (i64, bool)> {
        let peers = self.peers.iter();
        let peers = peers.map(|(clock, votes)| (clock.ahead_ms, *votes));
        std::iter::once((self.host, self.votes)).chain(peers)
    }

    /// Those that show this time.
    fn showing(&self, time: i64, tolerance_ms: u64) -> impl Iterator<Item = (i64, bool)> {
        let shows = move |(shown, _): &(i64, bool)| shown.abs_diff(time) <= tolerance_ms;
        self.all().filter(shows)
    }

    /// What most hosts show, if most of them agree.
    fn of_most(&self, tolerance_ms: u64) -> Option<i64> {
        let hosts = self.peers.len() + 1;
        let mut all = self.all().map(|(shown, _)| shown);
        all.find(|shown| 2 * self.showing(*shown, tolerance_ms).count() > hosts)
    }

    /// What the hosts of most voters show.
    fn of_most_voters(&self, tolerance_ms: u64) -> Option<i64> {
        let mut all = self.all().map(|(shown, _)| shown);
        all.find(|shown| {
            let showing = self.showing(*shown, tolerance_ms);
            2 * showing.filter(|(_, votes)| *votes).count() > self.voters
        })
    }

    /// The dates that most peers use, or at least one of them.
    fn used(&self, tolerance_ms: u64) -> Option<i64> {
        let used = || self.peers.iter().map(|(peer, _)| peer.dating);
        let alike = |one: &Dating| {
            let near = |other: &Dating| other.ahead_ms.abs_diff(one.ahead_ms) <= tolerance_ms;
            used().filter(near).count()
        };
        let most = used().max_by_key(|one| (alike(one), *one));
        most.map(|dating| dating.ahead_ms)
    }
}

/// What has changed.
pub(crate) enum News {
    /// Dates are later by this many milliseconds than before.
    Follows(i64),
    /// The host's clock has differed from most others for a while, by this many milliseconds.
    IsWrong(i64),
}

pub(crate) struct Dates {
    tolerance_ms: u64,
    /// The host's clock minus ticket time, milliseconds.
    host: i64,
    /// The same for the hosts that this one is compared with: most of them, or at least the others.
    most: i64,
    dating: Dating,
    /// What this host showed when its node took another date than that.
    overruled: Option<i64>,
    /// Whether the node has joined others that served.
    joined: bool,
    /// Whether it has known since then what others show.
    has_met: bool,
    /// Since when these dates wait to be confirmed; `None` when they are.
    waits_since: Option<Micros>,
    wrong_since: Option<Micros>,
    /// Whether the wrong clock has been reported.
    warned: bool,
}

impl Dates {
    pub(crate) fn new(tolerance_ms: u64, host: i64) -> Self {
        let mut dates = Self {
            tolerance_ms,
            host,
            most: host,
            dating: Dating::default(),
            overruled: None,
            joined: false,
            has_met: false,
            waits_since: Some(Micros::MAX),
            wrong_since: None,
            warned: false,
        };
        dates.advance(0, false);
        dates
    }

    /// Another ticket time has started, which is later by this much. `joined` if it is that of nodes that serve. Dates are what
    /// the host shows, until this node knows what the others do.
    pub(crate) fn advance(&mut self, by_ms: i64, joined: bool) {
        self.host -= by_ms;
        self.most = self.host;
        self.joined = joined;
        self.has_met = false;
        self.overruled = None;
        self.waits_since = Some(Micros::MAX);
        self.dating = Dating::default();
        if !self.near(self.host, 0) {
            self.dating.ahead_ms = self.host;
        }
    }

    fn overrule(&mut self) {
        let is_overruled = !self.near(self.host, self.dating.ahead_ms);
        self.overruled = is_overruled.then_some(self.host);
    }

    fn near(&self, a: i64, b: i64) -> bool {
        a.abs_diff(b) <= self.tolerance_ms
    }

    pub(crate) fn dating(&self) -> Dating {
        self.dating
    }

    /// The host's clock minus ticket time, milliseconds.
    pub(crate) fn host(&self) -> i64 {
        self.host
    }

    /// The host's clock minus that of most hosts, milliseconds.
    pub(crate) fn off(&self) -> i64 {
        self.host - self.most
    }

    pub(crate) fn is_right(&self) -> bool {
        self.near(self.host, self.most)
    }

    /// Whether so many hosts have shown these dates that they are right as long as most voters' hosts are.
    pub(crate) fn are_confirmed(&self) -> bool {
        self.waits_since.is_none()
    }

    /// Compares the host's clock with those of the peers' hosts, relative to ticket time.
    pub(crate) fn watch(
        &mut self,
        clocks: &HostClocks,
        ticket_time: TicketTime,
        mono: Micros,
    ) -> Option<News> {
        self.host = clocks.host;
        let before = self.dating.ahead_ms;
        let most = self.of_most(clocks);
        let right = most.or_else(|| self.without_majority(clocks));
        self.has_met |= !clocks.peers.is_empty();
        let known = clocks.peers.iter().map(|(peer, _)| peer.dating);
        let wanted = right.unwrap_or(before);
        let fitting = known
            .chain([self.dating])
            .filter(|dating| self.near(wanted, dating.ahead_ms));
        self.dating = fitting.max().unwrap_or(Dating {
            chosen: ticket_time,
            ahead_ms: wanted,
        });
        if right.is_some() {
            self.overrule();
        }
        let by_ms = self.dating.ahead_ms - before;
        let follows = by_ms.unsigned_abs() > self.tolerance_ms;
        if follows {
            self.waits_since = Some(Micros::MAX);
        }
        self.confirm(clocks, mono);
        self.most = most.unwrap_or_else(|| self.of_others(clocks));
        if follows {
            return Some(News::Follows(by_ms));
        }
        if self.is_right() {
            self.wrong_since = None;
            self.warned = false;
            return None;
        }
        let since = *self.wrong_since.get_or_insert(mono);
        let says = !self.warned && mono >= since + LASTING;
        self.warned |= says;
        says.then(|| News::IsWrong(self.off()))
    }

    /// What most hosts show, if most of them agree.
    fn of_most(&self, clocks: &HostClocks) -> Option<i64> {
        let is_alone = clocks.peers.is_empty();
        let wrong = self.overruled.filter(|wrong| self.near(self.host, *wrong));
        if is_alone && wrong.is_some() {
            // Nobody is left who shows the right time. This host's is wrong until its clock is set.
            return None;
        }
        clocks.of_most(self.tolerance_ms)
    }

    /// What a new node takes for the right time while most hosts do not agree.
    fn without_majority(&self, clocks: &HostClocks) -> Option<i64> {
        match (self.joined, self.has_met, self.are_confirmed()) {
            (true, false, _) => clocks.used(self.tolerance_ms),
            (false, _, false) if !clocks.peers.is_empty() => {
                clocks.of_most_voters(self.tolerance_ms)
            }
            _ => None,
        }
    }

    /// What the other hosts show, if they agree; otherwise what this one does.
    fn of_others(&self, clocks: &HostClocks) -> i64 {
        let mut others = clocks.peers.iter().map(|(peer, _)| peer.ahead_ms);
        let first = others.next().unwrap_or(self.dating.ahead_ms);
        let agree = others.all(|other| self.near(other, first));
        if agree { first } else { self.host }
    }

    /// Notes whether enough hosts show these dates. Before that, those that are there must tell what theirs show.
    fn confirm(&mut self, clocks: &HostClocks, mono: Micros) {
        let Some(since) = self.waits_since else {
            return;
        };
        let since = since.min(mono);
        let shown = clocks.showing(self.dating.ahead_ms, self.tolerance_ms);
        let is_enough = 2 * shown.count() > clocks.voters;
        let has_heard_all = clocks.silent == 0 || mono >= since + LASTING;
        self.waits_since = (!(is_enough && has_heard_all)).then_some(since);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn showing(ahead_ms: i64) -> HostClock {
        HostClock {
            since: 1,
            ahead_ms,
            dating: Dating::default(),
        }
    }

    /// All nodes vote.
    fn clocks(host: i64, peers: &[HostClock]) -> HostClocks {
        HostClocks {
            host,
            votes: true,
            peers: peers.iter().map(|peer| (*peer, true)).collect(),
            silent: 0,
            voters: peers.len() + 1,
        }
    }

    #[test]
    fn a_step_is_followed_when_most_hosts_make_it() {
        let mut alone = Dates::new(2_000, 0);
        assert!(matches!(
            alone.watch(&clocks(HOUR, &[]), 7, 1),
            Some(News::Follows(HOUR))
        ));
        let mut dates = Dates::new(2_000, 0);
        for peers in [&[0][..], &[0, 0], &[0, HOUR, 0, 0]] {
            let peers: Vec<_> = peers.iter().copied().map(showing).collect();
            assert!(dates.watch(&clocks(HOUR, &peers), 7, 1).is_none());
            assert_eq!(dates.dating(), Dating::default());
        }
        // This host's clock is the last to be set.
        dates.watch(&clocks(0, &[showing(HOUR), showing(HOUR + 3)]), 7, 1);
        assert!(dates.dating().ahead_ms == HOUR && !dates.is_right());
        dates.watch(&clocks(HOUR, &[showing(HOUR)]), 8, 1);
        assert!(dates.dating().ahead_ms == HOUR && dates.is_right());
    }

    #[test]
    fn a_wrong_clock_is_not_believed_from_the_moment_that_others_are_known() {
        for wrong in [
            -400 * 24 * HOUR,
            -HOUR,
            -3_000,
            3_000,
            HOUR,
            400 * 24 * HOUR,
        ] {
            let mut dates = Dates::new(2_000, wrong);
            dates.watch(&clocks(wrong, &[showing(0)]), 7, 1);
            assert_eq!(
                dates.dating().ahead_ms,
                wrong,
                "nobody can say who is right"
            );
            assert!(!dates.are_confirmed() && !dates.is_right());
            let others = [showing(0), showing(5)];
            let news = dates.watch(&clocks(wrong, &others), 7, 1);
            assert!(matches!(news, Some(News::Follows(_))));
            assert!(dates.dating().ahead_ms.abs() <= 5 && dates.are_confirmed());
            // The others leave one after the other. The clock is set only then.
            dates.watch(&clocks(wrong, &others[..1]), 7, 1);
            dates.watch(&clocks(wrong, &[]), 7, 1);
            assert!(dates.dating().ahead_ms.abs() <= 5 && !dates.is_right());
            dates.watch(&clocks(HOUR / 2, &[]), 7, 1);
            assert!(dates.dating().ahead_ms == HOUR / 2 && dates.is_right());
        }
    }

    #[test]
    fn of_two_nodes_that_disagree_the_one_that_serves_counts_and_otherwise_the_voter() {
        let of_two = |votes, host, other| HostClocks {
            votes,
            peers: vec![(showing(other), !votes)],
            voters: 1,
            ..clocks(host, &[])
        };
        let date = |mut dates: Dates, clocks: &HostClocks| {
            dates.watch(clocks, 7, 1);
            assert!(dates.are_confirmed() && !dates.is_right());
            dates.dating().ahead_ms
        };
        assert_eq!(date(Dates::new(2_000, HOUR), &of_two(false, HOUR, 0)), 0);
        assert_eq!(date(Dates::new(2_000, 0), &of_two(true, 0, HOUR)), 0);
        let mut joins = Dates::new(2_000, HOUR);
        joins.advance(0, true);
        assert_eq!(date(joins, &of_two(true, HOUR, 0)), 0);
    }

    #[test]
    fn all_make_the_same_dates_to_the_millisecond() {
        let mut nodes = [5, -7, 12].map(|off| (off, Dates::new(2_000, off)));
        for step in [0, HOUR, -HOUR] {
            for round in 0..3 {
                let told = |(off, dates): &(i64, Dates)| HostClock {
                    dating: dates.dating(),
                    ..showing(step + off)
                };
                let told: Vec<HostClock> = nodes.iter().map(told).collect();
                for (i, (off, dates)) in nodes.iter_mut().enumerate() {
                    let mut peers = told.clone();
                    peers.remove(i);
                    let clocks = clocks(step + *off, &peers);
                    dates.watch(&clocks, 1_000 + round + i as u64, 1);
                }
            }
            let [first, others @ ..] = &nodes;
            assert!(others.iter().all(|(_, d)| d.dating() == first.1.dating()));
            assert!(first.1.is_right());
        }
    }

    #[test]
    fn a_host_whose_clock_stays_wrong_is_told_of_once() {
        let mut dates = Dates::new(2_000, 0);
        let said = (0..40u64).filter(|second| {
            let clocks = clocks(-HOUR, &[showing(0), showing(0)]);
            let news = dates.watch(&clocks, 7, second * 1_000 * MS);
            matches!(news, Some(News::IsWrong(_)))
        });
        assert_eq!(said.collect::<Vec<_>>(), [10]);
    }
}
