//! A cluster in one thread, with one queue of events, one seed, and a clock for each node.
//!
//! Messages may be late, repeated, reordered or lost. Links may be cut in one or both directions. Nodes
//! crash, lose their memory and start again as new incarnations. Processes are stopped for a while, and
//! clocks are wrong. Every message is really encoded. The same seed gives the same run.

mod commands;
mod disk;
mod faults;
mod network;
mod node;
mod notices;
mod query;
mod trace;
mod voters;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;

use castor_engine::{Command, Config, EngineEvent, Input, Now, Reply, Stats};
use castor_proto::delta::Entry;
use castor_proto::ids::{Member, NodeName, ZoneName};
use castor_proto::limits::MAX_VIEW_SIZE;
use castor_proto::message::PeerMessage;
use castor_proto::time::{TicketTime, WallMs};
use castor_proto::version::{self, WireVersion};
use castor_proto::voters::VoterRecord;

use crate::random::SimRng;

pub use commands::is_valid;
pub use disk::{DiskState, SimDisk};
pub use network::{LOSSY_NETWORK, NetworkProfile, RELIABLE_NETWORK};
pub use node::SimNode;
pub use trace::SimTrace;

/// Key of state digests in every world.
pub const DIGEST_KEY: [u8; 32] = [9; 32];
/// One millisecond in microseconds, the unit of a world's time.
pub const MS: u64 = 1_000;
/// Time in a world starts here, so that nothing needs a time below zero.
pub const START_TIME: u64 = 3_600_000_000;
/// Wall clock at time zero.
const WALL_START: WallMs = WallMs::from_millis(1_800_000_000_000);

/// A unique number for each process start.
pub type ProcessId = u64;

/// An event in the queue.
enum SimEvent {
    Deliver {
        from: network::Sender,
        to: usize,
        bytes: Vec<u8>,
        process: ProcessId,
    },
    Wake {
        node: usize,
        process: ProcessId,
        /// When the node wants to wake up. If it has chosen an earlier time since, this event is void.
        at: u64,
    },
    Link {
        node: usize,
        to: usize,
        change: LinkChange,
        process: ProcessId,
    },
    Gossip {
        node: usize,
        /// Whether gossip reports all other nodes as dead.
        alone: bool,
    },
    /// Gossip delivers the peers' clock and upgrade states.
    Clocks { node: usize },
    /// Gossip delivers the peers' notices.
    Notices { node: usize },
    /// A node asks for the vote reports that it wants.
    VoteReports { node: usize, process: ProcessId },
    /// A disk performs a step of a request by this process.
    Disk { node: usize, process: ProcessId },
    /// A step of voter reconfiguration.
    Voters {
        node: usize,
        process: ProcessId,
        event: voters::VoterRoundEvent,
    },
    /// A request to a process that was stopped.
    Command {
        node: usize,
        process: ProcessId,
        id: u64,
        command: Command,
    },
}

/// What happens to a link as one of its ends sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LinkChange {
    Up,
    /// The link goes down if the path is still cut.
    Down,
    /// It goes down in any case, if the other end is still this process.
    Break(ProcessId),
}

struct ScheduledEvent {
    at: u64,
    serial: u64,
    event: SimEvent,
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        self.serial == other.serial
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.serial).cmp(&(other.at, other.serial))
    }
}

/// A delivered message, for invariants that follow the messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObservedMessage {
    /// `peer` has acknowledged the stream of `origin` up to `upto`.
    Acknowledged {
        origin: ProcessId,
        peer: ProcessId,
        upto: u64,
    },
    /// `peer` has subscribed to the stream of `origin` from position `have`.
    Subscribed {
        origin: ProcessId,
        peer: ProcessId,
        have: u64,
    },
    /// `origin` has confirmed a subscription of `peer`, starting at `next`. With `None`, it has
    /// announced a gap.
    Started {
        origin: ProcessId,
        peer: ProcessId,
        next: Option<u64>,
    },
    /// `peer` has responded to a request in a comparison by `origin`.
    Compared { origin: ProcessId, peer: ProcessId },
}

type ConfigTuner = Box<dyn Fn(&mut Config) + Send>;

/// Nodes, network and time.
pub struct World {
    /// The nodes by number; `None` if a node does not run.
    pub nodes: Vec<Option<SimNode>>,
    /// The current time, microseconds.
    pub now: u64,
    /// How the network behaves.
    pub network: NetworkProfile,
    /// Paths with their own, worse profile.
    pub degraded_paths: BTreeMap<(usize, usize), NetworkProfile>,
    /// How messages with votes on service and proxy tickets travel, if different.
    pub vote_network: Option<NetworkProfile>,
    /// How messages of the bulk lane travel, if different.
    pub bulk_network: Option<NetworkProfile>,
    /// How messages of the stream lane travel, if different.
    pub stream_network: Option<NetworkProfile>,
    /// The clock of each host minus true time, milliseconds.
    pub skew_ms: Vec<i64>,
    /// How long each machine was frozen without its clocks advancing.
    pub frozen_micros: Vec<u64>,
    /// How much faster each node's clock runs, in parts per million.
    pub drift_ppm: Vec<i64>,
    /// The newest wire version of each node from its next start on.
    pub wire: Vec<WireVersion>,
    /// The zone of each node from its next start on.
    pub zones: Vec<Option<ZoneName>>,
    /// Each node's `factors.voters`.
    pub voters: Vec<Vec<NodeName>>,
    /// Each node's stored record. A node without one votes with the list that it had at its start, as release 0.2 does.
    pub voter_disks: Vec<Option<VoterRecord>>,
    /// The disk for each node's journal.
    pub disks: Vec<SimDisk>,
    /// The longest round of voter reconfiguration, microseconds.
    pub max_voter_round: u64,
    /// The length of a TOTP time step, milliseconds.
    pub step_ms: u64,
    /// Whether nodes expect the whole cluster from their next start on.
    pub expects_all: bool,
    /// Whether silent seed nodes are reported to the engine as refusing.
    pub silent_seeds_refuse: bool,
    /// Whether voters ask for vote reports from their next start on. An older release does not.
    pub recovers_votes: bool,
    /// How long a refresh token that was replaced still gets its successor, milliseconds.
    pub refresh_grace_ms: u64,
    /// A node that is linked but unknown to gossip.
    pub hidden_from_gossip: Option<usize>,
    /// Answers that have not been read yet.
    pub replies: BTreeMap<u64, Reply>,
    /// The nonces of all subscriptions in order, while `recording`.
    pub subscriptions: Vec<u64>,
    /// How many messages have been delivered.
    pub delivered: u64,
    /// Delivered messages, while `recording`.
    pub observed: Vec<ObservedMessage>,
    /// The deltas that each process has sent, by sequence number, while `recording`.
    pub streams: BTreeMap<ProcessId, BTreeMap<u64, Entry>>,
    /// The counters of every process so far.
    pub stats: Vec<Arc<Stats>>,
    /// Whether `observed`, `streams` and `subscriptions` are recorded.
    pub recording: bool,
    /// What to record about the run.
    pub trace: SimTrace,
    tune: ConfigTuner,
    heap: BinaryHeap<Reverse<ScheduledEvent>>,
    serial: u64,
    last_process: ProcessId,
    /// All process starts so far.
    process_ids: BTreeMap<Member, ProcessId>,
    seed: u64,
    random: SimRng,
    cut: BTreeSet<(usize, usize)>,
    /// Links that are up, with the process that made them.
    links_up: BTreeSet<(usize, usize, ProcessId)>,
    next_command: u64,
    /// The start and end of each process's suspension. Its events are delayed until the end.
    frozen: BTreeMap<usize, (u64, u64)>,
    /// When the link between two nodes was last disturbed.
    disturbed: Vec<Vec<u64>>,
}

impl World {
    /// A cluster with default limits, started and ready.
    pub fn new(size: usize, seed: u64) -> Self {
        Self::with_config(size, seed, |_| {})
    }

    /// A cluster with other limits, started and ready.
    pub fn with_config(
        size: usize,
        seed: u64,
        tune: impl Fn(&mut Config) + Send + 'static,
    ) -> Self {
        let mut world = Self::empty(size, seed, tune);
        (0..size).for_each(|i| world.start(i));
        world.run_until("every node is ready", |w| (0..size).all(|i| w.is_ready(i)));
        world.run_for(600 * MS);
        world
    }

    /// A cluster in which no node runs yet.
    pub fn empty(size: usize, seed: u64, tune: impl Fn(&mut Config) + Send + 'static) -> Self {
        Self {
            nodes: (0..size).map(|_| None).collect(),
            now: START_TIME,
            network: RELIABLE_NETWORK,
            degraded_paths: BTreeMap::new(),
            vote_network: None,
            bulk_network: None,
            stream_network: None,
            skew_ms: vec![0; size],
            frozen_micros: vec![0; size],
            drift_ppm: vec![0; size],
            wire: vec![version::CURRENT; size],
            zones: vec![None; size],
            voters: vec![(0..size.min(MAX_VIEW_SIZE)).map(Self::name).collect(); size],
            voter_disks: vec![None; size],
            disks: vec![SimDisk::default(); size],
            max_voter_round: 10 * MS,
            step_ms: 30_000,
            expects_all: false,
            silent_seeds_refuse: false,
            recovers_votes: false,
            refresh_grace_ms: 60_000,
            hidden_from_gossip: None,
            replies: BTreeMap::new(),
            subscriptions: Vec::new(),
            delivered: 0,
            observed: Vec::new(),
            streams: BTreeMap::new(),
            stats: Vec::new(),
            recording: false,
            trace: SimTrace::default(),
            tune: Box::new(tune),
            heap: BinaryHeap::new(),
            serial: 0,
            last_process: 0,
            process_ids: BTreeMap::new(),
            seed,
            random: SimRng::new(seed, "world"),
            cut: BTreeSet::new(),
            links_up: BTreeSet::new(),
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
    pub fn random_below(&mut self, bound: u64) -> u64 {
        self.random.below(bound)
    }

    /// A node's name.
    pub fn name(i: usize) -> NodeName {
        #[expect(clippy::unwrap_used, reason = "generated node names are valid")]
        NodeName::parse(&format!("node-{i}")).unwrap()
    }

    /// Puts the first `first_size` nodes into one zone and the rest into another.
    pub fn two_sites(&mut self, first_size: usize) {
        for (i, zone) in self.zones.iter_mut().enumerate() {
            let name = if i < first_size { "near" } else { "far" };
            *zone = ZoneName::parse(name).ok();
        }
    }

    fn schedule(&mut self, at: u64, event: SimEvent) {
        self.serial += 1;
        self.heap.push(Reverse(ScheduledEvent {
            at,
            serial: self.serial,
            event,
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

    /// The true time at this moment.
    pub fn true_time(&self) -> WallMs {
        WALL_START + self.now / 1_000
    }

    /// The current ticket time.
    pub fn ticket_time(&self) -> TicketTime {
        let times = self
            .running()
            .map(|(i, node)| node.store.ticket_time(self.mono(i)));
        times
            .max()
            .unwrap_or_else(|| self.true_time().to_ticket_time(0))
    }

    /// A node's monotonic clock at this moment.
    pub fn mono(&self, i: usize) -> u64 {
        let elapsed = self.now.saturating_sub(START_TIME) as i64;
        let mono = self
            .now
            .saturating_add_signed(elapsed * self.drift_ppm[i] / 1_000_000)
            .saturating_sub(self.frozen_micros[i]);
        // The clock does not advance while the machine is frozen.
        mono.max(self.nodes[i].as_ref().map_or(0, |node| node.last_input_at))
    }

    /// Returns the earliest simulated time at which a node's monotonic clock reaches `mono`.
    fn time_at_mono(&self, i: usize, mono: u64) -> u64 {
        let remaining = mono.saturating_sub(self.mono(i));
        let ppm = self.drift_ppm[i];
        self.now
            + remaining.saturating_add_signed(-(remaining as i64) * ppm / (1_000_000 + ppm))
            + 1
    }

    // ---- running ------------------------------------------------------------------------------

    /// Passes one input to a node, and processes the engine's outputs.
    pub fn input(&mut self, i: usize, input: Input) {
        let clock = self.clock(i);
        let Some(node) = self.nodes[i].as_mut() else {
            return;
        };
        node.handle(clock, input);
        let outbox = std::mem::take(&mut node.outbox);
        let io = std::mem::take(&mut node.io);
        for (id, reply) in node.replies.drain(..) {
            self.trace
                .log(self.now, || format!("node {i} answers {id}: {reply:?}"));
            self.trace
                .hash_event(&[id, i as u64], || format!("{reply:?}"));
            self.replies.insert(id, reply);
        }
        let process = node.process;
        let (mut overruled, mut needs_gossip, notice) = (false, false, node.notice);
        while node.processed_events < node.events.len() {
            let event = &node.events[node.processed_events];
            overruled |= matches!(event, EngineEvent::ClockOverruled);
            needs_gossip |= matches!(event, EngineEvent::Upgrade(_));
            node.has_served |= matches!(event, EngineEvent::Bootstrapped(_));
            if let EngineEvent::Notice(notice) = event {
                node.notice = Some(*notice);
            }
            node.processed_events += 1;
            self.trace.log(self.now, || format!("node {i}: {event:?}"));
        }
        let clock = node.engine.host_clock();
        if clock.is_some_and(|now| {
            node.clock
                .is_none_or(|published| now.differs_from(&published))
        }) {
            node.clock = clock;
            needs_gossip = true;
        }
        let wake = node.engine.next_wake();
        if node.notice != notice {
            self.spread_notice();
        }
        self.wake_at(i, process, wake);
        for request in io {
            self.submit_io(i, process, request);
        }
        for (to, message) in outbox {
            if let (true, PeerMessage::Subscribe { nonce, .. }) = (self.recording, &message) {
                self.subscriptions.push(*nonce);
            }
            self.post(i, &to, message);
        }
        if needs_gossip {
            for node in 0..self.nodes.len() {
                let delay = 250 * MS + self.random_below(500 * MS);
                self.schedule(self.now + delay, SimEvent::Clocks { node });
            }
        }
        if overruled {
            self.restart_engine(i);
        }
    }

    fn wake_at(&mut self, i: usize, process: ProcessId, wake: Option<u64>) {
        let at = wake.map_or(u64::MAX, |mono| {
            if self.drift_ppm[i] == 0 && self.frozen_micros[i] == 0 {
                mono.max(self.now)
            } else if mono <= self.mono(i) {
                self.now
            } else {
                self.time_at_mono(i, mono)
            }
        });
        if let Some(node) = self.nodes[i].as_mut()
            && at < node.wake_at
        {
            node.wake_at = at;
            self.schedule(
                at,
                SimEvent::Wake {
                    node: i,
                    process,
                    at,
                },
            );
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
        let target = match &next.event {
            SimEvent::Wake { node, .. } | SimEvent::Command { node, .. } => *node,
            SimEvent::Deliver { to, .. } => *to,
            SimEvent::Link { node, .. }
            | SimEvent::Gossip { node, .. }
            | SimEvent::Notices { node }
            | SimEvent::Voters { node, .. }
            | SimEvent::Disk { node, .. }
            | SimEvent::VoteReports { node, .. }
            | SimEvent::Clocks { node } => *node,
        };
        match self.frozen.get(&target) {
            Some((_, until)) if *until > self.now => self.schedule(*until, next.event),
            _ => self.dispatch(next.event),
        }
        true
    }

    fn dispatch(&mut self, event: SimEvent) {
        match event {
            SimEvent::Wake { node, process, at } if self.is_running_at(node, process) => {
                match self.nodes[node].as_mut() {
                    Some(node) if node.wake_at == at => node.wake_at = u64::MAX,
                    _ => return,
                }
                self.trace
                    .hash_event(&[self.now, node as u64], || "wake".into());
                self.input(node, Input::Tick);
            }
            SimEvent::Deliver {
                from,
                to,
                bytes,
                process,
            } if self.is_running_at(to, process) => self.deliver(&from, to, &bytes),
            SimEvent::Link {
                node,
                to,
                change,
                process,
            } if self.is_running_at(node, process) => self.change_link(node, to, change),
            SimEvent::Gossip { node, alone } if self.nodes[node].is_some() => {
                self.gossip(node, alone)
            }
            SimEvent::Clocks { node } => self.gossip_clocks(node),
            SimEvent::Disk { node, process } => self.step_disk(node, process),
            SimEvent::Voters {
                node,
                process,
                event: step,
            } if self.is_running_at(node, process) => self.on_voter_event(node, step),
            SimEvent::Notices { node } => self.gossip_notices(node),
            SimEvent::VoteReports { node, process } if self.is_running_at(node, process) => {
                self.fetch_vote_reports(node, process);
            }
            SimEvent::Command {
                node,
                process,
                id,
                command,
            } if self.is_running_at(node, process) => self.input(node, Input::Command(id, command)),
            _ => {}
        }
    }

    fn is_running_at(&self, i: usize, process: ProcessId) -> bool {
        self.nodes[i]
            .as_ref()
            .is_some_and(|node| node.process == process)
    }

    /// Runs the simulation for `micros`.
    pub fn run_for(&mut self, micros: u64) {
        let end = self.now + micros;
        while self.next_at().is_some_and(|at| at <= end) {
            self.step();
        }
        self.now = end;
    }

    /// Runs the simulation until `done` returns true, at most two minutes.
    ///
    /// # Panics
    /// Panics on timeout.
    pub fn run_until(&mut self, description: &str, done: impl FnMut(&Self) -> bool) {
        self.run_until_within(120_000 * MS, description, done);
    }

    /// Runs the simulation until `done` returns true, at most this many microseconds.
    ///
    /// # Panics
    /// Panics on timeout.
    #[expect(clippy::panic, reason = "a test fails by panicking")]
    pub fn run_until_within(
        &mut self,
        micros: u64,
        description: &str,
        mut done: impl FnMut(&Self) -> bool,
    ) {
        let end = self.now + micros;
        while !done(self) {
            if self.now >= end || !self.step() {
                let difference = self.describe_differences();
                let seed = self.seed;
                panic!("seed {seed}: timed out waiting for: {description}\n{difference}");
            }
        }
    }
}
