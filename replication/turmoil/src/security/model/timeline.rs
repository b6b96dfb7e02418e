//! What has happened to the machines, and when the nodes have met.
//!
//! An *episode* begins with a fault. It ends when the nodes have *met*: all faults have ended, and
//! all nodes have been ready and linked for ten seconds. The time until the next episode is *calm*.
//! A change is *settled* once every node must have it.

use std::time::Duration;

use super::NODES;
use super::links::Links;

/// The time since the start of the run.
pub type Time = Duration;

/// A node that stopped this long before the others has been recorded as gone in their journals.
const RECORDED_AS_GONE_AFTER: Duration = Duration::from_secs(10);

const DAY: Duration = Duration::from_secs(86_400);

/// One request, or a sequence of them, as the client saw it.
#[derive(Clone, Debug)]
pub struct Call {
    pub started: Time,
    pub ended: Time,
    /// The nodes that received the requests.
    pub nodes: Vec<usize>,
}

/// A fault, as far as the rules depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// The node's process has ended, or has been told to.
    Down(usize),
    Up(usize),
    /// The node's disk was replaced.
    DiskLost(usize),
    /// The files of one store on the node's disk were damaged or deleted.
    StoreLost(usize, Store),
    /// The node's disk was reset to the snapshot of this time.
    DiskReverted(usize, Time),
    /// The node's disk fails, but keeps its contents.
    DiskError(usize),
    /// The same, and the error concerns the journal.
    JournalError(usize),
    /// The node has started with such an error while a peer was ready to be its donor.
    UnrecordedBootstrap(usize),
    /// A host's clock is set, and is then wrong by this much.
    WrongClock(Duration),
    /// The links between the nodes change, or a node resumes.
    Separation,
    /// A node is paused, and records nothing until it resumes.
    Pause,
}

/// What a node keeps on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    Documents,
    Journal,
}

impl Incident {
    /// Returns whether the node loses something of this store.
    pub fn destroys(self, node: usize, store: Store) -> bool {
        matches!(self, Self::DiskLost(n) | Self::DiskReverted(n, _) if n == node)
            || self == Self::StoreLost(node, store)
    }
}

/// The faults between two meetings.
#[derive(Debug, Default)]
pub struct Episode {
    began: Time,
    met_at: Option<Time>,
    incidents: Vec<(Time, Incident)>,
    /// Whether at some moment no node had the sessions of before the episode in its memory.
    pub has_lost_all_memory: bool,
}

/// The history of the machines.
#[derive(Debug)]
pub struct Timeline {
    /// The first episode is the formation of the cluster.
    episodes: Vec<Episode>,
    pub links: Links,
}

impl Default for Timeline {
    fn default() -> Self {
        Self {
            episodes: vec![Episode::default()],
            links: Links::default(),
        }
    }
}

impl Timeline {
    /// Records a fault.
    pub fn record(&mut self, now: Time, incident: Incident) {
        if self.current_episode().is_none() {
            self.episodes.push(Episode {
                began: now,
                ..Episode::default()
            });
        }
        let episode = self.episodes.last_mut().expect("there is an episode");
        episode.incidents.push((now, incident));

        if !(0..NODES).any(|node| self.has_sessions(node, now)) {
            let episode = self.episodes.last_mut().expect("there is an episode");
            episode.has_lost_all_memory = true;
        }
    }

    /// Records that the nodes have met.
    pub fn meet(&mut self, now: Time) {
        let episode = self.episodes.last_mut().expect("there is an episode");
        episode.met_at.get_or_insert(now);
    }

    /// Returns the episode that is under way, or `None` if it is calm.
    pub fn current_episode(&self) -> Option<&Episode> {
        self.episodes
            .last()
            .filter(|episode| episode.met_at.is_none())
    }

    /// Returns the episodes that overlap the time from `from` to `to`.
    pub fn episodes(&self, from: Time, to: Time) -> impl Iterator<Item = &Episode> {
        self.episodes.iter().filter(move |episode| {
            episode.began <= to && episode.met_at.is_none_or(|met_at| met_at > from)
        })
    }

    /// Returns whether it was calm during the whole call.
    pub fn is_calm(&self, call: &Call) -> bool {
        self.episodes(call.started, call.ended).next().is_none()
    }

    /// Returns when a change that was made at `time` is settled, if it needs `delay` of calm to
    /// take effect everywhere.
    pub fn settled_at(&self, time: Time, delay: Duration) -> Option<Time> {
        self.episodes
            .iter()
            .enumerate()
            .find_map(|(index, episode)| {
                let settled_at = episode.met_at?.max(time) + delay;
                let next = self.episodes.get(index + 1);
                next.is_none_or(|next| settled_at < next.began)
                    .then_some(settled_at)
            })
    }

    /// Returns whether an incident between `from` and `to` satisfies the predicate.
    pub fn has_incident(&self, from: Time, to: Time, predicate: impl Fn(Incident) -> bool) -> bool {
        let mut incidents = self.episodes.iter().flat_map(|episode| &episode.incidents);
        incidents.any(|(time, incident)| (from..=to).contains(time) && predicate(*incident))
    }

    /// Returns whether a node certainly has all sessions of before the episode in its memory:
    /// either it has kept running, or it has copied them from a node that had them.
    pub fn has_sessions(&self, node: usize, time: Time) -> bool {
        let Some(episode) = self.episodes(time, time).last() else {
            return true;
        };
        let downs = episode.times_of(Incident::Down(node));
        let Some(down_at) = downs.into_iter().rfind(|down_at| *down_at <= time) else {
            return true;
        };

        (0..NODES).filter(|peer| *peer != node).any(|peer| {
            // The peer's state counts as of its first restart after this node's.
            let downs = episode.times_of(Incident::Down(peer));
            let until = downs.into_iter().find(|other| *other > down_at);
            let until = until.map_or(time, |until| until.min(time));

            self.links.have_synced(node, peer, down_at, until)
                && self.has_sessions(peer, down_at - Duration::from_nanos(1))
                && !episode.times_of(Incident::Down(peer)).contains(&down_at)
        })
    }

    /// Returns whether the call may have been answered from a snapshot that is older than `time`.
    /// A node without a sound disk may have copied from the reverted one. That ends when it has met
    /// a sound peer.
    pub fn may_use_old_disk(&self, call: &Call, time: Time, store: Store) -> bool {
        self.episodes(call.started, call.ended).any(|episode| {
            let is_stale = |node: &usize| {
                let boots = episode.times_of(Incident::Up(*node));
                let booted_at = boots.last().copied().unwrap_or_default();
                let has_met = |peer: usize| {
                    !episode.has_unsound_disk(peer, store)
                        && self.links.have_synced(*node, peer, booted_at, call.started)
                };
                episode.has_unsound_disk(*node, store) && !(0..NODES).any(has_met)
            };
            episode.has_snapshot_before(time) && call.nodes.iter().any(is_stale)
        })
    }

    /// Returns whether every node of `call` has stayed in sync with the node that made `change`.
    /// They must then know of the change after `delay`, whatever has happened to other nodes.
    pub fn is_connected_to(&self, call: &Call, change: &Call, delay: Duration) -> bool {
        let Some(&author) = change.nodes.last() else {
            return false;
        };
        let has_stayed = |node: &usize| {
            self.links
                .stayed_in_sync(author, *node, change.started, call.ended)
        };

        change.ended + delay <= call.started && call.nodes.iter().all(has_stayed)
    }
}

impl Episode {
    fn has(&self, predicate: impl Fn(Incident) -> bool) -> bool {
        self.incidents
            .iter()
            .any(|(_, incident)| predicate(*incident))
    }

    fn times_of(&self, wanted: Incident) -> Vec<Time> {
        let matching = self.incidents.iter().filter(|(_, other)| *other == wanted);
        matching.map(|(time, _)| *time).collect()
    }

    /// Returns whether the node has lost something of this store.
    pub fn has_lost(&self, node: usize, store: Store) -> bool {
        self.has(|incident| incident.destroys(node, store))
    }

    /// Returns whether the node's store was lost, or could not be used.
    pub fn has_unsound_disk(&self, node: usize, store: Store) -> bool {
        self.has_lost(node, store) || self.has_disk_error(node)
    }

    pub fn has_disk_error(&self, node: usize) -> bool {
        self.has(|incident| incident == Incident::DiskError(node))
    }

    /// Returns whether a disk was reverted to a snapshot from before `time`.
    pub fn has_snapshot_before(&self, time: Time) -> bool {
        self.has(|incident| matches!(incident, Incident::DiskReverted(_, taken) if taken < time))
    }

    pub fn has_wrong_clock(&self) -> bool {
        self.has(|incident| matches!(incident, Incident::WrongClock(_)))
    }

    pub fn has_clock_off_by_days(&self) -> bool {
        self.has(|incident| matches!(incident, Incident::WrongClock(error) if error > DAY))
    }

    /// Returns whether the node has lost a journal that may have had the only copy of a logout.
    pub fn has_lost_needed_journal(&self, node: usize) -> bool {
        let first_up_at = self.times_of(Incident::Up(node)).first().copied();
        let is_needed =
            |time: Time| Some(time) != first_up_at || !self.was_gone_before_the_others(node);

        let mut incidents = self.incidents.iter();
        incidents
            .any(|(time, incident)| incident.destroys(node, Store::Journal) && is_needed(*time))
    }

    /// Returns whether the node has served in a process that could not write its journal. If a donor
    /// of such a process fails, no disk shows whether the process went on to serve.
    pub fn may_have_served_without_journal(&self, node: usize, links: &Links) -> bool {
        let boots = self.times_of(Incident::Up(node));
        let has_served = |booted_at: &Time| {
            let next_boot = boots.iter().copied().find(|time| time > booted_at);
            links.has_begun_to_serve(node, *booted_at, next_boot.unwrap_or(Time::MAX))
        };

        let errors = self.times_of(Incident::JournalError(node));
        errors.iter().any(has_served) || self.has(|it| it == Incident::UnrecordedBootstrap(node))
    }

    /// Returns whether the node stopped well before both others, and stayed down until they had
    /// stopped too. Their journals are then complete without its own.
    fn was_gone_before_the_others(&self, node: usize) -> bool {
        let Some(&down_at) = self.times_of(Incident::Down(node)).first() else {
            return false;
        };
        let up_at = self.times_of(Incident::Up(node)).first().copied();

        let mut others = (0..NODES).filter(|other| *other != node);
        !self.has(|incident| incident == Incident::Pause)
            && others.all(|other| {
                let times = self.times_of(Incident::Down(other));
                times.first().is_some_and(|&time| {
                    time >= down_at + RECORDED_AS_GONE_AFTER
                        && up_at.is_none_or(|up_at| time < up_at)
                })
            })
    }
}
