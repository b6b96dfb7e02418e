//! Causes faults at random moments, and ends each of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use castor_engine::Command;
use castor_proto::voters::{VoterHistory, VoterRecord};

use crate::plan::{Flavour, Plan};
use crate::random::Random;
use crate::world::{CALM, Life, MS, Node, STORM, Weather, World};

/// The longest delay of a message after all faults have ended, microseconds.
const NEAR: u64 = 10 * MS;

/// A kind of fault. The summary shows these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A process dies, loses its memory, and starts again later.
    Crash,
    /// A process drains, dies, and starts again.
    Drain,
    /// Two nodes cannot reach each other.
    Cut,
    /// One node cannot send to another.
    OneWayCut,
    /// The nodes are split into two groups.
    Partition,
    /// A process is stopped and continues later.
    Stop,
    /// Messages are lost, repeated and delayed everywhere.
    Storm,
    /// The same in one direction between two nodes.
    RoughWay,
    /// A link breaks for one of its ends.
    Blink,
    /// The clock of a host steps.
    ClockStep,
    /// Only votes on service and proxy tickets are lost, repeated and late.
    VoteStorm,
    /// The line between two sites is cut.
    LineCut,
    /// All processes of a site die at once.
    SiteLoss,
    /// Another list of voters on one-time codes is configured, and the nodes start again one after the other.
    NewVoters,
    /// A voter restarts, and then forms a quorum with those that have missed the latest decisions.
    ForgetfulQuorum,
}

impl Fault {
    /// All kinds of faults.
    pub const ALL: [Self; 15] = [
        Self::Crash,
        Self::Drain,
        Self::Cut,
        Self::OneWayCut,
        Self::Partition,
        Self::Stop,
        Self::Storm,
        Self::RoughWay,
        Self::Blink,
        Self::ClockStep,
        Self::VoteStorm,
        Self::LineCut,
        Self::SiteLoss,
        Self::NewVoters,
        Self::ForgetfulQuorum,
    ];

    /// How often runs of this flavour choose it.
    fn weight(self, flavour: Flavour) -> u64 {
        use Flavour::{
            Clocks, Codes, Contention, Cuts, Filling, Refresh, Restarts, Sites, Stops, Storms,
            Thirty,
        };
        match (self, flavour) {
            (Self::LineCut | Self::SiteLoss, Sites) => 8,
            (Self::LineCut | Self::SiteLoss, _) => 0,
            (Self::Crash, Thirty) => 30,
            (Self::Crash, Restarts) => 12,
            (Self::Drain, Restarts) => 3,
            (Self::Cut | Self::OneWayCut | Self::Partition, Cuts) => 6,
            (Self::Storm | Self::RoughWay, Storms) => 8,
            (Self::Stop, Stops) => 12,
            (Self::ClockStep, Clocks) => 8,
            (Self::NewVoters, Codes) => 10,
            (Self::Crash | Self::Cut | Self::Partition | Self::VoteStorm, Codes) => 6,
            (Self::ClockStep, Codes) => 3,
            (Self::NewVoters | Self::ForgetfulQuorum, _) => 0,
            (Self::Crash | Self::Cut | Self::Partition | Self::Stop, Refresh) => 6,
            (Self::VoteStorm, Contention) => 20,
            (_, Contention) => 1,
            (Self::VoteStorm, _) => 0,
            (Self::Crash, Filling) => 12,
            (Self::RoughWay, Filling) => 8,
            (Self::Crash, _) => 3,
            (Self::ClockStep | Self::Drain, _) => 1,
            _ => 2,
        }
    }
}

/// Ends a fault.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Relief {
    Start(usize),
    Mend(Vec<(usize, usize)>),
    Cut(usize, usize),
    Calm,
    VotesCalm,
    Smooth(usize, usize),
    KillDrained(usize, u64),
    SetClock(usize, i64),
    Restart(usize),
    /// A restart with an empty state folder.
    LoseDisk(usize),
}

/// Causes the faults of one run.
pub struct Nemesis {
    random: Random,
    flavour: Flavour,
    keeps_voters: bool,
    weather: Weather,
    every: u64,
    next_fault: u64,
    reliefs: BinaryHeap<Reverse<(u64, Relief)>>,
    skew_ms: Vec<i64>,
    /// Processes that are draining.
    leaving: BTreeSet<Life>,
    /// Number of faults so far, by kind.
    pub done: BTreeMap<Fault, u64>,
}

impl Nemesis {
    /// The nemesis for a plan. The first fault comes after the mean pause.
    pub fn new(plan: &Plan, now: u64) -> Self {
        Self {
            random: Random::new(plan.seed, "faults"),
            flavour: plan.flavour,
            keeps_voters: plan.keeps_voters(),
            weather: plan.weather,
            every: plan.fault_every,
            next_fault: now + plan.fault_every,
            reliefs: BinaryHeap::new(),
            skew_ms: plan.skew_ms.clone(),
            leaving: BTreeSet::new(),
            done: BTreeMap::new(),
        }
    }

    /// The time of the next action.
    pub fn next_at(&self) -> u64 {
        let relief = self.reliefs.peek().map(|Reverse((at, _))| *at);
        self.next_fault.min(relief.unwrap_or(u64::MAX))
    }

    /// Does everything that is due.
    pub fn act(&mut self, world: &mut World) {
        while self
            .reliefs
            .peek()
            .is_some_and(|Reverse((at, _))| *at <= world.now)
        {
            if let Some(Reverse((_, relief))) = self.reliefs.pop() {
                self.relieve(world, relief);
            }
        }
        if self.next_fault <= world.now {
            let fault = match self.choose() {
                Fault::NewVoters if self.keeps_voters => Fault::ForgetfulQuorum,
                fault => fault,
            };
            if self.strike(world, fault) {
                *self.done.entry(fault).or_default() += 1;
                // Some faults follow each other quickly, because this is harder for the cluster.
                let pause = if self.random.once_in(5) {
                    300 * MS
                } else {
                    self.every
                };
                self.next_fault = world.now + self.random.around(pause);
            } else {
                self.next_fault = world.now + 100 * MS;
            }
        }
    }

    fn choose(&mut self) -> Fault {
        let total: u64 = Fault::ALL.iter().map(|f| f.weight(self.flavour)).sum();
        let mut at = self.random.below(total);
        for fault in Fault::ALL {
            let weight = fault.weight(self.flavour);
            if at < weight {
                return fault;
            }
            at -= weight;
        }
        Fault::Crash
    }

    fn later(&mut self, at: u64, relief: Relief) {
        self.reliefs.push(Reverse((at, relief)));
    }

    /// How long a fault lasts: mostly short, sometimes long enough for every node to notice.
    fn duration(&mut self) -> u64 {
        match self.random.below(4) {
            0 => self.random.between(100, 900) * MS,
            1 | 2 => self.random.between(900, 6_000) * MS,
            _ => self.random.between(6_000, 25_000) * MS,
        }
    }

    /// Causes a fault. Returns whether this was possible.
    fn strike(&mut self, world: &mut World, fault: Fault) -> bool {
        let running: Vec<usize> = world.running().map(|(i, _)| i).collect();
        let Some(victim) = self.random.pick(&running) else {
            return false;
        };
        let others: Vec<usize> = (0..world.size()).filter(|i| *i != victim).collect();
        let Some(other) = self.random.pick(&others) else {
            return false;
        };
        let lasts = self.duration();
        let end = world.now + lasts;
        match fault {
            // The last running node rarely dies, because then nothing is left to judge.
            Fault::Crash if running.len() == 1 && !self.random.once_in(10) => return false,
            Fault::Crash => {
                world.crash(victim);
                self.later(end, Relief::Start(victim));
            }
            Fault::Drain if running.len() == 1 => return false,
            Fault::Drain => {
                let life = world.node(victim).life;
                self.leaving.insert(life);
                world.command(victim, Command::Drain);
                self.later(world.now + 15_100 * MS, Relief::KillDrained(victim, life));
            }
            Fault::Cut => {
                world.cut(victim, other);
                self.later(end, Relief::Mend(vec![(victim, other)]));
            }
            Fault::OneWayCut => {
                world.cut_one_way(victim, other);
                self.later(end, Relief::Mend(vec![(victim, other)]));
            }
            Fault::Partition => {
                let ways = self.partition(world);
                self.later(end, Relief::Mend(ways));
            }
            Fault::LineCut => {
                let ways = split(world, &site_of(world, victim));
                self.later(end, Relief::Mend(ways));
            }
            Fault::SiteLoss => return self.lose_site(world, victim, end),
            Fault::Stop if world.is_frozen(victim) => return false,
            Fault::Stop => world.pause(victim, lasts),
            Fault::Storm => {
                world.weather = self.storm();
                self.later(end, Relief::Calm);
            }
            Fault::VoteStorm => {
                world.votes = Some(self.vote_storm());
                self.later(end, Relief::VotesCalm);
            }
            Fault::RoughWay => {
                let rough = self.storm();
                world.rough.insert((victim, other), rough);
                self.later(end, Relief::Smooth(victim, other));
            }
            Fault::Blink => {
                let micros = self.random.between(1, 800) * MS;
                world.blink_later(victim, other, micros);
            }
            Fault::ClockStep => return self.step_clock(world, victim, end),
            Fault::NewVoters => return self.change_voters(world, other),
            Fault::ForgetfulQuorum => self.form_forgetful_quorum(world, victim),
        }
        true
    }

    fn storm(&mut self) -> Weather {
        let mut storm = STORM;
        storm.delay.1 = self.random.between(1_000, 100_000);
        storm.loss = self.random.pick(&[0, 20, 50, 200, 500]).unwrap_or(50);
        storm.doubled = self.random.pick(&[0, 50, 300]).unwrap_or(50);
        storm
    }

    /// Attempts for one ticket overlap if each hears of the others late or never.
    fn vote_storm(&mut self) -> Weather {
        Weather {
            delay: (100, self.random.pick(&[1, 3, 60]).unwrap_or(3) * MS),
            loss: self.random.pick(&[200, 400, 600]).unwrap_or(400),
            doubled: 500,
            late: self.random.pick(&[0, 200, 500]).unwrap_or(200),
        }
    }

    fn partition(&mut self, world: &mut World) -> Vec<(usize, usize)> {
        let size = world.size();
        let side: Vec<bool> = (0..size).map(|_| self.random.once_in(2)).collect();
        split(world, &side)
    }

    fn lose_site(&mut self, world: &mut World, victim: usize, end: u64) -> bool {
        let lost = site_of(world, victim);
        let running: Vec<usize> = world.running().map(|(i, _)| i).collect();
        if running.iter().all(|i| lost[*i]) {
            return false;
        }
        for i in running.into_iter().filter(|i| lost[*i]) {
            world.crash(i);
            self.later(end, Relief::Start(i));
        }
        true
    }

    /// Gives any target to all nodes, or to some. One of them may lose its disk, and a partition may interrupt the change.
    fn change_voters(&mut self, world: &mut World, node: usize) -> bool {
        let chosen = (0..world.size()).filter(|i| *i == node || self.random.once_in(2));
        let target: Vec<_> = chosen
            .map(World::name)
            .take(castor_proto::limits::VIEW_MAX)
            .collect();
        world
            .story
            .line(world.now, || format!("voters are to be {target:?}"));
        let is_partial = self.random.once_in(4);
        for own in &mut world.voters {
            if !is_partial || self.random.once_in(2) {
                own.clone_from(&target);
            }
        }
        if self.random.once_in(2) {
            let at = world.now + self.random.below(400 * MS + 3 * world.voter_round_max);
            let cuts: Vec<_> = (0..world.size())
                .filter(|i| *i != node)
                .map(|i| (node, i))
                .collect();
            cuts.iter()
                .for_each(|(a, b)| self.later(at, Relief::Cut(*a, *b)));
            let end = at + self.duration();
            self.later(end, Relief::Mend(cuts));
        } else if self.random.once_in(2) {
            self.form_stale_quorum(world);
        }
        true
    }

    /// A minority misses the change. Then another node loses its disk, and reaches only that minority.
    fn form_stale_quorum(&mut self, world: &mut World) {
        let (size, victim) = (world.size(), world.size() / 2);
        let side: Vec<bool> = (0..size).map(|i| i > victim).collect();
        let mut cuts = split(world, &side);
        let at = world.now + self.random.between(3_000, 8_000) * MS;
        self.later(at, Relief::LoseDisk(victim));
        self.later(
            at,
            Relief::Mend((victim + 1..size).map(|i| (victim, i)).collect()),
        );
        for informed in 0..victim {
            self.later(at, Relief::Cut(victim, informed));
            cuts.push((victim, informed));
        }
        self.later(at + 12_000 * MS, Relief::Mend(cuts));
    }

    fn form_forgetful_quorum(&mut self, world: &mut World, victim: usize) {
        let voters = world.voters[victim].len();
        let others = (0..voters).filter(|i| *i != victim);
        let behind: Vec<usize> = others.take((voters - 1) / 2).collect();
        let side: Vec<bool> = (0..world.size()).map(|i| behind.contains(&i)).collect();
        let mut cuts = split(world, &side);
        let restart = world.now + self.random.between(3_000, 8_000) * MS;
        self.later(restart, Relief::Restart(victim));
        let to_behind = behind.iter().map(|i| (victim, *i));
        self.later(restart, Relief::Mend(to_behind.collect()));
        if self.random.once_in(2) {
            for informed in (0..world.size()).filter(|i| *i != victim && !side[*i]) {
                self.later(restart, Relief::Cut(victim, informed));
                cuts.push((victim, informed));
            }
        }
        self.later(restart + 20_000 * MS, Relief::Mend(cuts));
    }

    /// Makes the clock of one host wrong before any node has started. It may also be cut off, with its own target.
    pub fn begin(&mut self, world: &mut World) {
        if self.flavour == Flavour::Codes {
            let victim = self.random.below(world.size() as u64) as usize;
            let end = world.now + self.duration();
            self.step_clock(world, victim, end);
            if !self.keeps_voters && self.random.once_in(4) {
                world.voters[victim] = vec![World::name(victim)];
                let cuts = split(
                    world,
                    &(0..world.size()).map(|i| i == victim).collect::<Vec<_>>(),
                );
                self.later(world.now + 10_000 * MS, Relief::Mend(cuts));
            }
        }
    }

    fn step_clock(&mut self, world: &mut World, victim: usize, end: u64) -> bool {
        let own = &self.skew_ms;
        let is_wrong = |i: usize| i != victim && world.skew_ms[i] != own[i];
        // One-time codes follow the time that most hosts show.
        if self.flavour == Flavour::Codes && (0..world.size()).any(is_wrong) {
            return false;
        }
        // Steps of a few seconds bring back one-time codes that were used.
        let steps = match self.flavour {
            Flavour::Codes => [3, 6, 9, 60, 90_000],
            _ => [1, 3, 60, 3_600, 3 * 86_400],
        };
        let seconds = self.random.pick(&steps).unwrap_or(3);
        let sign = if self.random.once_in(2) { 1 } else { -1 };
        world.skew_ms[victim] = self.skew_ms[victim] + sign * seconds * 1_000;
        world.story.line(world.now, || {
            format!("clock of {victim} by {} s", sign * seconds)
        });
        self.later(end, Relief::SetClock(victim, self.skew_ms[victim]));
        // A process that starts now reads this clock.
        if self.flavour == Flavour::Clocks && self.random.once_in(3) && world.running().count() > 1
        {
            world.crash(victim);
            self.later(world.now + 500 * MS, Relief::Start(victim));
        }
        true
    }

    fn relieve(&mut self, world: &mut World, relief: Relief) {
        match relief {
            Relief::Start(i) if world.nodes[i].is_none() => {
                // Nobody corrects the date of a voter that decides alone.
                let stored = world.voter_disks[i]
                    .as_ref()
                    .and_then(|record| record.list.as_ref());
                if self.flavour == Flavour::Codes
                    && stored.map_or(world.voters[i].len(), |list| list.names.len()) == 1
                {
                    world.skew_ms[i] = self.skew_ms[i];
                }
                world.start(i);
            }
            Relief::Start(_) => {}
            Relief::Mend(ways) => ways.into_iter().for_each(|(a, b)| world.mend(a, b)),
            Relief::Cut(a, b) => world.cut(a, b),
            Relief::Calm => {
                world.disturb_all();
                world.weather = self.weather;
            }
            Relief::VotesCalm => world.votes = None,
            Relief::Smooth(a, b) => {
                world.disturb_pair(a, b);
                world.rough.remove(&(a, b));
            }
            Relief::KillDrained(i, life) => {
                if world.nodes[i]
                    .as_ref()
                    .is_some_and(|node| node.life == life)
                {
                    world.crash(i);
                    self.later(world.now + 500 * MS, Relief::Start(i));
                }
            }
            Relief::SetClock(i, skew) => world.skew_ms[i] = skew,
            Relief::Restart(i) if world.nodes[i].is_some() => {
                world.crash(i);
                self.later(world.now + 500 * MS, Relief::Start(i));
            }
            Relief::LoseDisk(i) if world.running().count() > 1 && may_lose_disk(world, i) => {
                self.relieve(world, Relief::Restart(i));
                world.voter_disks[i] = Some(VoterRecord::default());
            }
            Relief::Restart(_) | Relief::LoseDisk(_) => {}
        }
    }

    /// Ends all faults: whatever is due later happens now.
    pub fn stop(&mut self, world: &mut World) {
        self.reliefs.clear();
        self.next_fault = u64::MAX;
        world.disturb_all();
        // Filling needs hundreds of parts, so long delays would make it slow. They are a fault as well.
        let (low, high) = self.weather.delay;
        world.weather = Weather {
            delay: (low, high.min(NEAR)),
            ..CALM
        };
        world.rough.clear();
        world.votes = None;
        world.bulk = None;
        world.stream = None;
        world.skew_ms.clone_from(&self.skew_ms);
        world.heal();
        for i in 0..world.size() {
            // Nodes that were draining are gone.
            let leaving = |node: &Node| self.leaving.contains(&node.life);
            if world.nodes[i].as_ref().is_some_and(leaving) {
                world.crash(i);
            }
            if world.nodes[i].is_none() {
                world.start(i);
            }
        }
    }
}

/// Rule 44 tolerates lost disks as long as they are a minority of every list that a node still has.
fn may_lose_disk(world: &World, node: usize) -> bool {
    world.voter_disks.iter().flatten().all(|record| {
        let mut lists = record
            .list
            .iter()
            .chain(record.accepted.iter().map(|(_, next)| next));
        record.history == VoterHistory::Complete
            && lists.all(|list| list.names.len() >= 3 || !list.names.contains(&World::name(node)))
    })
}

/// Which nodes are in the zone of this one.
fn site_of(world: &World, node: usize) -> Vec<bool> {
    let zones = world.zones.iter();
    zones.map(|zone| *zone == world.zones[node]).collect()
}

/// Cuts every way between the two sides.
fn split(world: &mut World, side: &[bool]) -> Vec<(usize, usize)> {
    let mut ways = Vec::new();
    for a in 0..side.len() {
        for b in a + 1..side.len() {
            if side[a] != side[b] {
                world.cut(a, b);
                ways.push((a, b));
            }
        }
    }
    ways
}
