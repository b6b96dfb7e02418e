//! What has happened to the machines, and when the nodes have met.
//!
//! An *episode* begins with a fault. It ends when the nodes have *met*: all faults have ended, and
//! all nodes have been ready and linked for ten seconds. The time until the next episode is *calm*.
//! A change is *settled* once every node must have it.

use std::time::Duration;

/// The time since the start of the run.
pub type Time = Duration;

/// A node that stopped this long before the others has been recorded as gone in their journals.
const RECORDED_AS_GONE_AFTER: Duration = Duration::from_secs(10);
/// Nodes that start within this time of each other wait for each other's journals.
const BOOTS_TOGETHER_WITHIN: Duration = Duration::from_secs(45);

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
    /// The node's disk was replaced or damaged.
    DiskLost(usize),
    /// The node's disk was reset to the snapshot of this time.
    DiskReverted(usize, Time),
    /// The node's disk fails, but keeps its contents.
    DiskError(usize),
    WrongClock,
    /// Nodes cannot reach each other, because of a partition or a pause.
    Separation,
}

/// The faults between two meetings.
#[derive(Debug, Default)]
pub struct Episode {
    began: Time,
    met_at: Option<Time>,
    incidents: Vec<(Time, Incident)>,
}

/// All episodes. The first is the formation of the cluster.
#[derive(Debug)]
pub struct Timeline(Vec<Episode>);

impl Default for Timeline {
    fn default() -> Self {
        Self(vec![Episode::default()])
    }
}

impl Timeline {
    /// Records a fault.
    pub fn record(&mut self, now: Time, incident: Incident) {
        if self.current_episode().is_none() {
            self.0.push(Episode {
                began: now,
                ..Episode::default()
            });
        }
        let episode = self.0.last_mut().expect("there is an episode");
        episode.incidents.push((now, incident));
    }

    /// Records that the nodes have met.
    pub fn meet(&mut self, now: Time) {
        let episode = self.0.last_mut().expect("there is an episode");
        episode.met_at.get_or_insert(now);
    }

    /// Returns the episode that is under way, or `None` if it is calm.
    pub fn current_episode(&self) -> Option<&Episode> {
        self.0.last().filter(|episode| episode.met_at.is_none())
    }

    /// Returns the episodes that overlap the time from `from` to `to`.
    pub fn episodes(&self, from: Time, to: Time) -> impl Iterator<Item = &Episode> {
        self.0.iter().filter(move |episode| {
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
        self.0.iter().enumerate().find_map(|(index, episode)| {
            let settled_at = episode.met_at?.max(time) + delay;
            let next = self.0.get(index + 1);
            next.is_none_or(|next| settled_at < next.began)
                .then_some(settled_at)
        })
    }

    /// Returns whether the call may have been answered from a snapshot that is older than `time`.
    /// A node without a sound disk may have copied from the reverted one.
    pub fn may_use_old_disk(&self, call: &Call, time: Time) -> bool {
        self.episodes(call.started, call.ended).any(|episode| {
            let is_unsound = |node: &usize| episode.has_unsound_disk(*node);
            episode.has_snapshot_before(time) && call.nodes.iter().any(is_unsound)
        })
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

    /// Returns whether the node has lost its memory.
    pub fn has_restarted(&self, node: usize) -> bool {
        self.has(|incident| incident == Incident::Down(node))
    }

    /// Returns whether all nodes have lost their memory, though perhaps not at the same time.
    pub fn have_all_restarted(&self) -> bool {
        (0..super::NODES).all(|node| self.has_restarted(node))
    }

    /// Returns whether the node has lost something that was on its disk.
    pub fn has_lost_disk(&self, node: usize) -> bool {
        self.has(|incident| {
            matches!(incident, Incident::DiskLost(n) | Incident::DiskReverted(n, _) if n == node)
        })
    }

    /// Returns whether the node's disk was lost, or could not be used.
    pub fn has_unsound_disk(&self, node: usize) -> bool {
        self.has_lost_disk(node) || self.has(|incident| incident == Incident::DiskError(node))
    }

    /// Returns whether a disk was reverted to a snapshot from before `time`.
    pub fn has_snapshot_before(&self, time: Time) -> bool {
        self.has(|incident| matches!(incident, Incident::DiskReverted(_, taken) if taken < time))
    }

    pub fn has_wrong_clock(&self) -> bool {
        self.has(|incident| incident == Incident::WrongClock)
    }

    /// Returns whether the node stopped well before both others, and stayed down until they had
    /// stopped too. Their journals are then complete without its own.
    pub fn was_gone_before_the_others(&self, node: usize) -> bool {
        let Some(&down_at) = self.times_of(Incident::Down(node)).first() else {
            return false;
        };
        let up_at = self.times_of(Incident::Up(node)).first().copied();

        let mut others = (0..super::NODES).filter(|other| *other != node);
        others.all(|other| {
            let times = self.times_of(Incident::Down(other));
            times.first().is_some_and(|&time| {
                time >= down_at + RECORDED_AS_GONE_AFTER && up_at.is_none_or(|up_at| time < up_at)
            })
        })
    }

    /// Returns whether all nodes stopped once, and then started together, with no other fault.
    pub fn is_simple_outage(&self) -> bool {
        let Some((downs, ups)) = self.incidents.split_at_checked(super::NODES) else {
            return false;
        };
        let is_down = |(_, incident): &(Time, Incident)| matches!(incident, Incident::Down(_));
        let is_timely_up = |(time, incident): &(Time, Incident)| {
            matches!(incident, Incident::Up(_)) && *time <= ups[0].0 + BOOTS_TOGETHER_WITHIN
        };

        downs.iter().all(is_down) && ups.iter().all(is_timely_up)
    }
}
