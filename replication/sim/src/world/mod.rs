//! A cluster in one thread, with one queue of events, one seed, and a clock for each node.
//!
//! Messages may be late, repeated, reordered or lost. Links may be cut in one or both directions. Nodes
//! crash, lose their memory and start again as new incarnations. Processes are stopped for a while, and
//! clocks are wrong. Every message is really encoded. The same seed gives the same run.

mod ask;
mod faults;
mod network;
mod node;
mod notices;
mod query;
mod story;
mod voters;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use castor_engine::{Command, Config, Event, Input, Now, Reply, Stats};
use castor_proto::delta::Entry;
use castor_proto::ids::{Member, NodeName, ZoneName};
use castor_proto::limits::VIEW_MAX;
use castor_proto::message::PeerMessage;
use castor_proto::version::{self, WireVersion};
use castor_proto::voters::VoterRecord;

use crate::random::Random;

pub use ask::is_valid;
pub use network::{CALM, STORM, Weather};
pub use node::Node;
pub use story::Story;

/// Key of state digests in every world.
pub const DIGEST_KEY: [u8; 32] = [9; 32];
/// One millisecond in microseconds, the unit of a world's time.
pub const MS: u64 = 1_000;
/// Time in a world starts here, so that nothing needs a time below zero.
pub const BEGINNING: u64 = 3_600_000_000;
/// Wall clock at time zero.
const WALL_START: u64 = 1_800_000_000_000;

/// One process start: no two have the same number.
pub type Life = u64;

/// An event in the queue.
enum Happening {
    Deliver {
        from: (Life, Member),
        to: usize,
        bytes: Vec<u8>,
        life: Life,
    },
    Wake {
        node: usize,
        life: Life,
        /// When the node wants to wake up. If it has chosen an earlier time since, this event is void.
        at: u64,
    },
    Link {
        at: usize,
        to: usize,
        change: Change,
        life: Life,
    },
    Gossip {
        at: usize,
        /// Whether it believes that all others are dead.
        alone: bool,
    },
    /// Gossip brings news about the time of the others and the upgrade.
    Clocks { at: usize },
    /// Gossip brings the notices of the others.
    Notices { at: usize },
    /// A node asks for the vote reports that it wants.
    VoteReports { at: usize, life: Life },
    /// A step of voter reconfiguration.
    Voters {
        at: usize,
        life: Life,
        what: voters::VoterHappening,
    },
    /// A request to a process that was stopped.
    Ask {
        node: usize,
        life: Life,
        number: u64,
        command: Command,
    },
}

/// What happens to a link as one of its ends sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Up,
    /// It goes down if the way is still closed then.
    Down,
    /// It goes down in any case, if the other end is still this process.
    Break(Life),
}

struct Scheduled {
    at: u64,
    serial: u64,
    happening: Happening,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.serial == other.serial
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.serial).cmp(&(other.at, other.serial))
    }
}

/// A delivered message, for invariants that follow the messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    /// `peer` has told `origin` that it has everything up to here.
    Acknowledged { origin: Life, peer: Life, upto: u64 },
    /// `peer` has subscribed to the stream of `origin`, and said what it has.
    Subscribed { origin: Life, peer: Life, have: u64 },
    /// `origin` has answered a subscription of `peer`, and its stream starts here. Without a place, it has
    /// skipped changes that it no longer has.
    Started {
        origin: Life,
        peer: Life,
        next: Option<u64>,
    },
    /// `peer` has answered a question in a comparison by `origin`.
    Compared { origin: Life, peer: Life },
}

type Tune = Box<dyn Fn(&mut Config) + Send>;

/// Nodes, network and time.
pub struct World {
    /// The nodes by number; `None` if a node does not run.
    pub nodes: Vec<Option<Node>>,
    /// The present time, microseconds.
    pub now: u64,
    /// How the network behaves.
    pub weather: Weather,
    /// Ways that are worse than the rest.
    pub rough: BTreeMap<(usize, usize), Weather>,
    /// How messages with votes on service and proxy tickets travel, if different.
    pub votes: Option<Weather>,
    /// How messages of the bulk lane travel, if different.
    pub bulk: Option<Weather>,
    /// How messages of the stream lane travel, if different.
    pub stream: Option<Weather>,
    /// The clock of each host minus true time, milliseconds.
    pub skew_ms: Vec<i64>,
    /// How long each machine has stood still without noticing, microseconds.
    pub still: Vec<u64>,
    /// How much faster each node's clock runs, millionths.
    pub drift_ppm: Vec<i64>,
    /// The newest wire version of each node from its next start on.
    pub wire: Vec<WireVersion>,
    /// The zone of each node from its next start on.
    pub zones: Vec<Option<ZoneName>>,
    /// Each node's `factors.voters`.
    pub voters: Vec<Vec<NodeName>>,
    /// Each node's stored record. A node without one votes with the list that it had at its start, as release 0.2 does.
    pub voter_disks: Vec<Option<VoterRecord>>,
    /// The longest round of voter reconfiguration, microseconds.
    pub voter_round_max: u64,
    /// Length of a step of one-time codes, milliseconds.
    pub step_ms: u64,
    /// Whether nodes expect the whole cluster from their next start on.
    pub expects_all: bool,
    /// Whether a seed that has not answered counts as one that has refused.
    pub silent_seeds_refuse: bool,
    /// Whether voters ask for vote reports from their next start on. An older release does not.
    pub recovers_votes: bool,
    /// How long a refresh token that was replaced still gets its successor, milliseconds.
    pub repeated_ms: u64,
    /// A node that is linked but that gossip has not met.
    pub unmet: Option<usize>,
    /// Answers that have not been read yet.
    pub replies: BTreeMap<u64, Reply>,
    /// Numbers of subscriptions in order, while `watched`.
    pub subscriptions: Vec<u64>,
    /// How many messages have been delivered.
    pub delivered: u64,
    /// Delivered messages, while `watched`.
    pub seen: Vec<Seen>,
    /// The changes that each process has sent in its stream, by their number, while `watched`.
    pub streams: BTreeMap<Life, BTreeMap<u64, Entry>>,
    /// The counters of every process so far.
    pub stats: Vec<Arc<Stats>>,
    /// Whether `seen`, `streams` and `subscriptions` are filled.
    pub watched: bool,
    /// What to record about the run.
    pub story: Story,
    tune: Tune,
    heap: BinaryHeap<Reverse<Scheduled>>,
    serial: u64,
    lives: Life,
    /// All process starts so far.
    known: BTreeMap<Member, Life>,
    seed: u64,
    random: Random,
    cut: BTreeSet<(usize, usize)>,
    /// Links that are up, with the process that made them.
    up: BTreeSet<(usize, usize, Life)>,
    next_command: u64,
    /// Stopped processes, from when until when. All their events wait.
    frozen: BTreeMap<usize, (u64, u64)>,
    /// When the link between two nodes was last disturbed.
    disturbed: Vec<Vec<u64>>,
}

impl World {
    /// A cluster with default limits, started and ready.
    pub fn new(size: usize, seed: u64) -> Self {
        Self::with(size, seed, |_| {})
    }

    /// A cluster with other limits, started and ready.
    pub fn with(size: usize, seed: u64, tune: impl Fn(&mut Config) + Send + 'static) -> Self {
        let mut world = Self::empty(size, seed, tune);
        (0..size).for_each(|i| world.start(i));
        world.until("every node is ready", |w| (0..size).all(|i| w.is_ready(i)));
        world.run_for(600 * MS);
        world
    }

    /// A cluster in which no node runs yet.
    pub fn empty(size: usize, seed: u64, tune: impl Fn(&mut Config) + Send + 'static) -> Self {
        Self {
            nodes: (0..size).map(|_| None).collect(),
            now: BEGINNING,
            weather: CALM,
            rough: BTreeMap::new(),
            votes: None,
            bulk: None,
            stream: None,
            skew_ms: vec![0; size],
            still: vec![0; size],
            drift_ppm: vec![0; size],
            wire: vec![version::CURRENT; size],
            zones: vec![None; size],
            voters: vec![(0..size.min(VIEW_MAX)).map(Self::name).collect(); size],
            voter_disks: vec![None; size],
            voter_round_max: 10 * MS,
            step_ms: 30_000,
            expects_all: false,
            silent_seeds_refuse: false,
            recovers_votes: false,
            repeated_ms: 60_000,
            unmet: None,
            replies: BTreeMap::new(),
            subscriptions: Vec::new(),
            delivered: 0,
            seen: Vec::new(),
            streams: BTreeMap::new(),
            stats: Vec::new(),
            watched: false,
            story: Story::default(),
            tune: Box::new(tune),
            heap: BinaryHeap::new(),
            serial: 0,
            lives: 0,
            known: BTreeMap::new(),
            seed,
            random: Random::new(seed, "world"),
            cut: BTreeSet::new(),
            up: BTreeSet::new(),
            next_command: 0,
            frozen: BTreeMap::new(),
            disturbed: vec![vec![0; size]; size],
        }
    }

    /// Number of nodes, running or not.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// A random number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    /// A node's name.
    pub fn name(i: usize) -> NodeName {
        #[expect(clippy::unwrap_used, reason = "a number makes a name")]
        NodeName::parse(&format!("node-{i}")).unwrap()
    }

    /// Puts the first `near` nodes into one zone and the others into another.
    pub fn two_sites(&mut self, near: usize) {
        for (i, zone) in self.zones.iter_mut().enumerate() {
            let name = if i < near { "near" } else { "far" };
            *zone = ZoneName::parse(name).ok();
        }
    }

    fn schedule(&mut self, at: u64, happening: Happening) {
        self.serial += 1;
        self.heap.push(Reverse(Scheduled {
            at,
            serial: self.serial,
            happening,
        }));
    }

    // ---- time ---------------------------------------------------------------------------------

    /// A node's two clocks at this moment.
    pub fn clock(&self, i: usize) -> Now {
        let wall = WALL_START + self.now / 1_000;
        Now {
            mono: self.mono(i),
            wall: wall.saturating_add_signed(self.skew_ms[i]),
        }
    }

    /// The true time at this moment, milliseconds.
    pub fn true_time(&self) -> u64 {
        WALL_START + self.now / 1_000
    }

    /// The present ticket time.
    pub fn ticket_time(&self) -> u64 {
        let times = self
            .running()
            .map(|(i, node)| node.store.ticket_time(self.mono(i)));
        times.max().unwrap_or_else(|| self.true_time())
    }

    /// A node's monotonic clock at this moment.
    pub fn mono(&self, i: usize) -> u64 {
        let elapsed = self.now.saturating_sub(BEGINNING) as i64;
        let mono = self
            .now
            .saturating_add_signed(elapsed * self.drift_ppm[i] / 1_000_000)
            .saturating_sub(self.still[i]);
        // Its clock does not move while the machine stands still.
        mono.max(self.nodes[i].as_ref().map_or(0, |node| node.handled))
    }

    /// The first time of the world at which a node's clock shows this.
    fn when_mono(&self, i: usize, mono: u64) -> u64 {
        let left = mono.saturating_sub(self.mono(i));
        let ppm = self.drift_ppm[i];
        self.now + left.saturating_add_signed(-(left as i64) * ppm / (1_000_000 + ppm)) + 1
    }

    // ---- running ------------------------------------------------------------------------------

    /// Gives a node one input, and does what the engine asks for.
    pub fn input(&mut self, i: usize, input: Input) {
        let clock = self.clock(i);
        let Some(node) = self.nodes[i].as_mut() else {
            return;
        };
        node.handle(clock, input);
        let mail = std::mem::take(&mut node.mail);
        for (number, reply) in node.answers.drain(..) {
            self.story
                .line(self.now, || format!("node {i} answers {number}: {reply:?}"));
            self.story
                .note(&[number, i as u64], || format!("{reply:?}"));
            self.replies.insert(number, reply);
        }
        let life = node.life;
        let (mut outlasted, mut says, notice) = (false, false, node.notice);
        while node.told < node.events.len() {
            let event = &node.events[node.told];
            outlasted |= matches!(event, Event::ClockOverruled);
            says |= matches!(event, Event::Upgrade(_));
            if let Event::Notice(notice) = event {
                node.notice = Some(*notice);
            }
            node.told += 1;
            self.story.line(self.now, || format!("node {i}: {event:?}"));
        }
        let clock = node.engine.host_clock();
        if clock.is_some_and(|now| node.clock.is_none_or(|told| now.differs(&told))) {
            node.clock = clock;
            says = true;
        }
        let wanted = node.engine.next_wake();
        if node.notice != notice {
            self.spread_notice();
        }
        self.wake_at(i, life, wanted);
        for (to, message) in mail {
            if let (true, PeerMessage::Subscribe { nonce, .. }) = (self.watched, &message) {
                self.subscriptions.push(*nonce);
            }
            self.post(i, &to, message);
        }
        if says {
            for at in 0..self.nodes.len() {
                let after = 250 * MS + self.below(500 * MS);
                self.schedule(self.now + after, Happening::Clocks { at });
            }
        }
        if outlasted {
            self.begin_anew(i);
        }
    }

    fn wake_at(&mut self, i: usize, life: Life, wanted: Option<u64>) {
        let at = wanted.map_or(u64::MAX, |mono| {
            if self.drift_ppm[i] == 0 && self.still[i] == 0 {
                mono.max(self.now)
            } else if mono <= self.mono(i) {
                self.now
            } else {
                self.when_mono(i, mono)
            }
        });
        if let Some(node) = self.nodes[i].as_mut()
            && at < node.wake
        {
            node.wake = at;
            self.schedule(at, Happening::Wake { node: i, life, at });
        }
    }

    /// The time of the next event.
    pub fn next_at(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse(next)| next.at)
    }

    /// Processes one event. Returns false if there is none left.
    pub fn step(&mut self) -> bool {
        let Some(Reverse(next)) = self.heap.pop() else {
            return false;
        };
        self.now = self.now.max(next.at);
        let target = match &next.happening {
            Happening::Wake { node, .. } | Happening::Ask { node, .. } => *node,
            Happening::Deliver { to, .. } => *to,
            Happening::Link { at, .. }
            | Happening::Gossip { at, .. }
            | Happening::Notices { at }
            | Happening::Voters { at, .. }
            | Happening::VoteReports { at, .. }
            | Happening::Clocks { at } => *at,
        };
        match self.frozen.get(&target) {
            Some((_, until)) if *until > self.now => self.schedule(*until, next.happening),
            _ => self.happen(next.happening),
        }
        true
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Wake { node, life, at } if self.lives_at(node, life) => {
                match self.nodes[node].as_mut() {
                    Some(node) if node.wake == at => node.wake = u64::MAX,
                    _ => return,
                }
                self.story.note(&[self.now, node as u64], || "wake".into());
                self.input(node, Input::Tick);
            }
            Happening::Deliver {
                from,
                to,
                bytes,
                life,
            } if self.lives_at(to, life) => self.deliver(&from, to, &bytes),
            Happening::Link {
                at,
                to,
                change,
                life,
            } if self.lives_at(at, life) => self.change_link(at, to, change),
            Happening::Gossip { at, alone } if self.nodes[at].is_some() => self.gossip(at, alone),
            Happening::Clocks { at } => self.gossip_clocks(at),
            Happening::Voters { at, life, what } if self.lives_at(at, life) => {
                self.on_voter_happening(at, what)
            }
            Happening::Notices { at } => self.gossip_notices(at),
            Happening::VoteReports { at, life } if self.lives_at(at, life) => {
                self.fetch_vote_reports(at, life);
            }
            Happening::Ask {
                node,
                life,
                number,
                command,
            } if self.lives_at(node, life) => self.input(node, Input::Command(number, command)),
            _ => {}
        }
    }

    fn lives_at(&self, i: usize, life: Life) -> bool {
        self.nodes[i].as_ref().is_some_and(|node| node.life == life)
    }

    /// Lets time pass.
    pub fn run_for(&mut self, micros: u64) {
        let end = self.now + micros;
        while self.next_at().is_some_and(|at| at <= end) {
            self.step();
        }
        self.now = end;
    }

    /// Lets time pass until `done` returns true, at most two minutes.
    ///
    /// # Panics
    /// If that time is over, because the test has failed.
    pub fn until(&mut self, what: &str, done: impl FnMut(&Self) -> bool) {
        self.until_within(120_000 * MS, what, done);
    }

    /// Lets time pass until `done` returns true, at most this many microseconds.
    ///
    /// # Panics
    /// If that time is over, because the test has failed.
    #[expect(clippy::panic, reason = "a test fails by panicking")]
    pub fn until_within(&mut self, micros: u64, what: &str, mut done: impl FnMut(&Self) -> bool) {
        let end = self.now + micros;
        while !done(self) {
            if self.now >= end || !self.step() {
                let difference = self.difference();
                let seed = self.seed;
                panic!("seed {seed}: not in time: {what}\n{difference}");
            }
        }
    }
}
