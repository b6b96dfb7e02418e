//! Injects faults at random times, and later reverts them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use castor_engine::Command;
use castor_proto::voters::{VoterHistory, VoterRecord};

use crate::plan::{FaultScenario, SimPlan};
use crate::random::SimRng;
use crate::world::{
    LOSSY_NETWORK, MS, NetworkProfile, ProcessId, RELIABLE_NETWORK, SimNode, World,
};

/// The longest delay of a message after all faults have ended, microseconds.
const MAX_HEALED_DELAY: u64 = 10 * MS;

/// A kind of fault. The summary shows these names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SimFault {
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
    /// A process is suspended and later resumed.
    Stop,
    /// Messages are lost, repeated and delayed everywhere.
    Storm,
    /// Messages are lost, duplicated and delayed in one direction between two nodes.
    DegradedPath,
    /// A link breaks for one of its ends.
    LinkFlap,
    /// The clock of a host steps.
    ClockStep,
    /// Only votes on service and proxy tickets are lost, repeated and late.
    VoteStorm,
    /// Two sites are partitioned from each other.
    SitePartition,
    /// All processes of a site die at once.
    SiteLoss,
    /// The target list of voters changes.
    NewVoters,
    /// A voter restarts, and then forms a quorum with those that have missed the latest decisions.
    ForgetfulQuorum,
}

impl SimFault {
    /// All kinds of faults.
    pub const ALL: [Self; 15] = [
        Self::Crash,
        Self::Drain,
        Self::Cut,
        Self::OneWayCut,
        Self::Partition,
        Self::Stop,
        Self::Storm,
        Self::DegradedPath,
        Self::LinkFlap,
        Self::ClockStep,
        Self::VoteStorm,
        Self::SitePartition,
        Self::SiteLoss,
        Self::NewVoters,
        Self::ForgetfulQuorum,
    ];

    /// Returns the relative frequency of this fault in a scenario.
    fn weight(self, scenario: FaultScenario) -> u64 {
        use FaultScenario::{
            Clocks, Codes, Contention, Cuts, Refresh, Restarts, Sites, SlowBootstrap, Stops,
            Storms, Thirty,
        };
        match (self, scenario) {
            (Self::SitePartition | Self::SiteLoss, Sites) => 8,
            (Self::SitePartition | Self::SiteLoss, _) => 0,
            (Self::Crash, Thirty) => 30,
            (Self::Crash, Restarts) => 12,
            (Self::Drain, Restarts) => 3,
            (Self::Cut | Self::OneWayCut | Self::Partition, Cuts) => 6,
            (Self::Storm | Self::DegradedPath, Storms) => 8,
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
            (Self::Crash, SlowBootstrap) => 12,
            (Self::DegradedPath, SlowBootstrap) => 8,
            (Self::Crash, _) => 3,
            (Self::ClockStep | Self::Drain, _) => 1,
            _ => 2,
        }
    }
}

/// A scheduled action that continues or reverts a fault.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum FollowUp {
    Start(usize),
    Reconnect(Vec<(usize, usize)>),
    Cut(usize, usize),
    EndStorm,
    EndVoteStorm,
    RestorePath(usize, usize),
    KillDrained(usize, u64),
    SetClock(usize, i64),
    Restart(usize),
    /// A restart with an empty state folder.
    LoseDisk(usize),
}

/// Causes the faults of one run.
pub struct Nemesis {
    random: SimRng,
    scenario: FaultScenario,
    keeps_voters: bool,
    base_network: NetworkProfile,
    mean_interval: u64,
    next_fault: u64,
    follow_ups: BinaryHeap<Reverse<(u64, FollowUp)>>,
    skew_ms: Vec<i64>,
    /// Processes that are draining.
    draining: BTreeSet<ProcessId>,
    /// Number of faults so far, by kind.
    pub injected: BTreeMap<SimFault, u64>,
}

impl Nemesis {
    /// Creates the nemesis for a plan. The first fault is injected after one mean fault interval.
    pub fn new(plan: &SimPlan, now: u64) -> Self {
        Self {
            random: SimRng::new(plan.seed, "faults"),
            scenario: plan.scenario,
            keeps_voters: plan.keeps_voters(),
            base_network: plan.network,
            mean_interval: plan.fault_interval,
            next_fault: now + plan.fault_interval,
            follow_ups: BinaryHeap::new(),
            skew_ms: plan.skew_ms.clone(),
            draining: BTreeSet::new(),
            injected: BTreeMap::new(),
        }
    }

    /// The time of the next action.
    pub fn next_at(&self) -> u64 {
        let action = self.follow_ups.peek().map(|Reverse((at, _))| *at);
        self.next_fault.min(action.unwrap_or(u64::MAX))
    }

    /// Does everything that is due.
    pub fn run_due(&mut self, world: &mut World) {
        while self
            .follow_ups
            .peek()
            .is_some_and(|Reverse((at, _))| *at <= world.now)
        {
            if let Some(Reverse((_, action))) = self.follow_ups.pop() {
                self.run_follow_up(world, action);
            }
        }
        if self.next_fault <= world.now {
            let fault = match self.choose_fault() {
                SimFault::NewVoters if self.keeps_voters => SimFault::ForgetfulQuorum,
                fault => fault,
            };
            if self.inject(world, fault) {
                *self.injected.entry(fault).or_default() += 1;
                // Some faults follow each other quickly, because this is harder for the cluster.
                let pause = if self.random.once_in(5) {
                    300 * MS
                } else {
                    self.mean_interval
                };
                self.next_fault = world.now + self.random.exponential(pause);
            } else {
                self.next_fault = world.now + 100 * MS;
            }
        }
    }

    fn choose_fault(&mut self) -> SimFault {
        let total: u64 = SimFault::ALL.iter().map(|f| f.weight(self.scenario)).sum();
        let mut roll = self.random.below(total);
        for fault in SimFault::ALL {
            let weight = fault.weight(self.scenario);
            if roll < weight {
                return fault;
            }
            roll -= weight;
        }
        SimFault::Crash
    }

    fn schedule(&mut self, at: u64, action: FollowUp) {
        self.follow_ups.push(Reverse((at, action)));
    }

    /// How long a fault lasts: mostly short, sometimes long enough for every node to notice.
    fn random_duration(&mut self) -> u64 {
        match self.random.below(4) {
            0 => self.random.between(100, 900) * MS,
            1 | 2 => self.random.between(900, 6_000) * MS,
            _ => self.random.between(6_000, 25_000) * MS,
        }
    }

    /// Injects a fault, and returns whether that was possible.
    fn inject(&mut self, world: &mut World, fault: SimFault) -> bool {
        let running: Vec<usize> = world.running().map(|(i, _)| i).collect();
        let Some(victim) = self.random.pick(&running) else {
            return false;
        };
        let others: Vec<usize> = (0..world.size()).filter(|i| *i != victim).collect();
        let Some(other) = self.random.pick(&others) else {
            return false;
        };
        let duration = self.random_duration();
        let end = world.now + duration;
        match fault {
            // Rarely crash the last running node, because that leaves nothing to check.
            SimFault::Crash if running.len() == 1 && !self.random.once_in(10) => return false,
            SimFault::Crash => {
                world.crash(victim);
                self.schedule(end, FollowUp::Start(victim));
            }
            SimFault::Drain if running.len() == 1 => return false,
            SimFault::Drain => {
                let process = world.node(victim).process;
                self.draining.insert(process);
                world.command(victim, Command::Drain);
                self.schedule(
                    world.now + 15_100 * MS,
                    FollowUp::KillDrained(victim, process),
                );
            }
            SimFault::Cut => {
                world.cut(victim, other);
                self.schedule(end, FollowUp::Reconnect(vec![(victim, other)]));
            }
            SimFault::OneWayCut => {
                world.cut_one_way(victim, other);
                self.schedule(end, FollowUp::Reconnect(vec![(victim, other)]));
            }
            SimFault::Partition => {
                let links = self.partition(world);
                self.schedule(end, FollowUp::Reconnect(links));
            }
            SimFault::SitePartition => {
                let links = split(world, &site_of(world, victim));
                self.schedule(end, FollowUp::Reconnect(links));
            }
            SimFault::SiteLoss => return self.lose_site(world, victim, end),
            SimFault::Stop if world.is_frozen(victim) => return false,
            SimFault::Stop => world.pause(victim, duration),
            SimFault::Storm => {
                world.network = self.storm();
                self.schedule(end, FollowUp::EndStorm);
            }
            SimFault::VoteStorm => {
                world.vote_network = Some(self.vote_storm());
                self.schedule(end, FollowUp::EndVoteStorm);
            }
            SimFault::DegradedPath => {
                let profile = self.storm();
                world.degraded_paths.insert((victim, other), profile);
                self.schedule(end, FollowUp::RestorePath(victim, other));
            }
            SimFault::LinkFlap => {
                let micros = self.random.between(1, 800) * MS;
                world.schedule_link_flap(victim, other, micros);
            }
            SimFault::ClockStep => return self.step_clock(world, victim, end),
            SimFault::NewVoters => return self.change_voters(world, other),
            SimFault::ForgetfulQuorum => self.form_forgetful_quorum(world, victim),
        }
        true
    }

    fn storm(&mut self) -> NetworkProfile {
        let mut storm = LOSSY_NETWORK;
        storm.delay.1 = self.random.between(1_000, 100_000);
        storm.loss = self.random.pick(&[0, 20, 50, 200, 500]).unwrap_or(50);
        storm.duplicated = self.random.pick(&[0, 50, 300]).unwrap_or(50);
        storm
    }

    /// Returns a profile with late and lost votes, under which ballots for one ticket overlap.
    fn vote_storm(&mut self) -> NetworkProfile {
        NetworkProfile {
            delay: (100, self.random.pick(&[1, 3, 60]).unwrap_or(3) * MS),
            loss: self.random.pick(&[200, 400, 600]).unwrap_or(400),
            duplicated: 500,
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
            self.schedule(end, FollowUp::Start(i));
        }
        true
    }

    /// Gives all or some nodes a random voter target. One node may lose its disk, and a partition
    /// may interrupt the change.
    fn change_voters(&mut self, world: &mut World, node: usize) -> bool {
        let chosen = (0..world.size()).filter(|i| *i == node || self.random.once_in(2));
        let target: Vec<_> = chosen
            .map(World::name)
            .take(castor_proto::limits::MAX_VIEW_SIZE)
            .collect();
        world
            .trace
            .log(world.now, || format!("voters are to be {target:?}"));
        let is_partial = self.random.once_in(4);
        for voters in &mut world.voters {
            if !is_partial || self.random.once_in(2) {
                voters.clone_from(&target);
            }
        }
        if self.random.once_in(2) {
            let at = world.now + self.random.below(400 * MS + 3 * world.max_voter_round);
            let cuts: Vec<_> = (0..world.size())
                .filter(|i| *i != node)
                .map(|i| (node, i))
                .collect();
            cuts.iter()
                .for_each(|(a, b)| self.schedule(at, FollowUp::Cut(*a, *b)));
            let end = at + self.random_duration();
            self.schedule(end, FollowUp::Reconnect(cuts));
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
        self.schedule(at, FollowUp::LoseDisk(victim));
        self.schedule(
            at,
            FollowUp::Reconnect((victim + 1..size).map(|i| (victim, i)).collect()),
        );
        for informed in 0..victim {
            self.schedule(at, FollowUp::Cut(victim, informed));
            cuts.push((victim, informed));
        }
        self.schedule(at + 12_000 * MS, FollowUp::Reconnect(cuts));
    }

    fn form_forgetful_quorum(&mut self, world: &mut World, victim: usize) {
        let voters = world.voters[victim].len();
        let others = (0..voters).filter(|i| *i != victim);
        let behind: Vec<usize> = others.take((voters - 1) / 2).collect();
        let side: Vec<bool> = (0..world.size()).map(|i| behind.contains(&i)).collect();
        let mut cuts = split(world, &side);
        let restart = world.now + self.random.between(3_000, 8_000) * MS;
        self.schedule(restart, FollowUp::Restart(victim));
        let to_behind = behind.iter().map(|i| (victim, *i));
        self.schedule(restart, FollowUp::Reconnect(to_behind.collect()));
        if self.random.once_in(2) {
            for informed in (0..world.size()).filter(|i| *i != victim && !side[*i]) {
                self.schedule(restart, FollowUp::Cut(victim, informed));
                cuts.push((victim, informed));
            }
        }
        self.schedule(restart + 20_000 * MS, FollowUp::Reconnect(cuts));
    }

    /// Makes the clock of one host wrong before any node has started. It may also be cut off, with its own target.
    pub fn inject_initial_faults(&mut self, world: &mut World) {
        if self.scenario == FaultScenario::Codes {
            let victim = self.random.below(world.size() as u64) as usize;
            let end = world.now + self.random_duration();
            self.step_clock(world, victim, end);
            if !self.keeps_voters && self.random.once_in(4) {
                world.voters[victim] = vec![World::name(victim)];
                let cuts = split(
                    world,
                    &(0..world.size()).map(|i| i == victim).collect::<Vec<_>>(),
                );
                self.schedule(world.now + 10_000 * MS, FollowUp::Reconnect(cuts));
            }
        }
    }

    fn step_clock(&mut self, world: &mut World, victim: usize, end: u64) -> bool {
        let base_skew = &self.skew_ms;
        let is_wrong = |i: usize| i != victim && world.skew_ms[i] != base_skew[i];
        // One-time codes follow the majority of the host clocks, so only one may be wrong at a
        // time.
        if self.scenario == FaultScenario::Codes && (0..world.size()).any(is_wrong) {
            return false;
        }
        // A step of a few seconds can make a used one-time code current again.
        let steps = match self.scenario {
            FaultScenario::Codes => [3, 6, 9, 60, 90_000],
            _ => [1, 3, 60, 3_600, 3 * 86_400],
        };
        let seconds = self.random.pick(&steps).unwrap_or(3);
        let sign = if self.random.once_in(2) { 1 } else { -1 };
        world.skew_ms[victim] = self.skew_ms[victim] + sign * seconds * 1_000;
        world.trace.log(world.now, || {
            format!("clock of {victim} by {} s", sign * seconds)
        });
        self.schedule(end, FollowUp::SetClock(victim, self.skew_ms[victim]));
        // A process that starts now reads this clock.
        if self.scenario == FaultScenario::Clocks
            && self.random.once_in(3)
            && world.running().count() > 1
        {
            world.crash(victim);
            self.schedule(world.now + 500 * MS, FollowUp::Start(victim));
        }
        true
    }

    fn run_follow_up(&mut self, world: &mut World, action: FollowUp) {
        match action {
            FollowUp::Start(i) if world.nodes[i].is_none() => {
                // No peer can correct the wall time of a sole voter.
                let stored = world.voter_disks[i]
                    .as_ref()
                    .and_then(|record| record.list.as_ref());
                if self.scenario == FaultScenario::Codes
                    && stored.map_or(world.voters[i].len(), |list| list.names.len()) == 1
                {
                    world.skew_ms[i] = self.skew_ms[i];
                }
                world.start(i);
            }
            FollowUp::Start(_) => {}
            FollowUp::Reconnect(links) => {
                links.into_iter().for_each(|(a, b)| world.reconnect(a, b))
            }
            FollowUp::Cut(a, b) => world.cut(a, b),
            FollowUp::EndStorm => {
                world.disturb_all();
                world.network = self.base_network;
            }
            FollowUp::EndVoteStorm => world.vote_network = None,
            FollowUp::RestorePath(a, b) => {
                world.disturb_pair(a, b);
                world.degraded_paths.remove(&(a, b));
            }
            FollowUp::KillDrained(i, process) => {
                if world.nodes[i]
                    .as_ref()
                    .is_some_and(|node| node.process == process)
                {
                    world.crash(i);
                    self.schedule(world.now + 500 * MS, FollowUp::Start(i));
                }
            }
            FollowUp::SetClock(i, skew) => world.skew_ms[i] = skew,
            FollowUp::Restart(i) if world.nodes[i].is_some() => {
                world.crash(i);
                self.schedule(world.now + 500 * MS, FollowUp::Start(i));
            }
            FollowUp::LoseDisk(i) if world.running().count() > 1 && may_lose_disk(world, i) => {
                self.run_follow_up(world, FollowUp::Restart(i));
                world.voter_disks[i] = Some(VoterRecord::default());
            }
            FollowUp::Restart(_) | FollowUp::LoseDisk(_) => {}
        }
    }

    /// Reverts all faults immediately.
    pub fn stop(&mut self, world: &mut World) {
        self.follow_ups.clear();
        self.next_fault = u64::MAX;
        world.disturb_all();
        // A bootstrap needs hundreds of parts, so long delays would slow it down. They are treated
        // as a fault too.
        let (low, high) = self.base_network.delay;
        world.network = NetworkProfile {
            delay: (low, high.min(MAX_HEALED_DELAY)),
            ..RELIABLE_NETWORK
        };
        world.degraded_paths.clear();
        world.vote_network = None;
        world.bulk_network = None;
        world.stream_network = None;
        world.skew_ms.clone_from(&self.skew_ms);
        world.heal();
        for i in 0..world.size() {
            // Restart the nodes that were draining.
            let is_draining = |node: &SimNode| self.draining.contains(&node.process);
            if world.nodes[i].as_ref().is_some_and(is_draining) {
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

/// Returns, for each node, whether it is in the same zone as `node`.
fn site_of(world: &World, node: usize) -> Vec<bool> {
    let zones = world.zones.iter();
    zones.map(|zone| *zone == world.zones[node]).collect()
}

/// Cuts all links between the two sides, and returns them.
fn split(world: &mut World, side: &[bool]) -> Vec<(usize, usize)> {
    let mut links = Vec::new();
    for a in 0..side.len() {
        for b in a + 1..side.len() {
            if side[a] != side[b] {
                world.cut(a, b);
                links.push((a, b));
            }
        }
    }
    links
}
