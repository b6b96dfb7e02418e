//! Runs one seed: first a phase full of faults, then all faults end and the cluster must heal.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use castor_engine::EngineEvent;

use crate::invariants::{self, Invariant, InvariantResult};
use crate::nemesis::Nemesis;
use crate::outages;
use crate::plan::{FaultScenario, SimPlan};
use crate::workload::Workload;
use crate::world::{MS, START_TIME, SimTrace, World};

/// After the end of all faults, every node must be ready and agree within this simulated time.
pub const MAX_HEAL_TIME: u64 = 10_000 * MS;

/// Longer than any operation, and than the lifetime of any service ticket.
const SETTLE_TIME: u64 = 20_000 * MS;

const SECOND: u64 = 1_000 * MS;

/// The result of one seed.
#[derive(Debug, Clone, Default)]
pub struct SeedOutcome {
    /// The seed.
    pub seed: u64,
    /// Simulated time, microseconds.
    pub time: u64,
    /// Number of nodes.
    pub size: usize,
    /// Number of requests.
    pub operations: u64,
    /// Number of requests that succeeded.
    pub successes: u64,
    /// Number of faults by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Time from the end of all faults until all nodes agreed, microseconds.
    pub healed_after: u64,
    /// Comparisons that nodes began.
    pub comparisons: u64,
    /// Tickets that digest rounds had to repair.
    pub round_repairs: u64,
    /// The violation that ended the run.
    pub violation: Option<InvariantViolation>,
    /// The first violation of each invariant, in the order in which they were broken.
    pub all_violations: Vec<InvariantViolation>,
    /// Hash of everything that happened, if it was requested.
    pub hash: Option<String>,
}

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvariantViolation {
    /// The invariant.
    pub invariant: &'static str,
    /// When it happened, in simulated microseconds since the start.
    pub at: u64,
    /// What happened.
    pub message: String,
}

/// Which violation ends a run early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StopOn {
    /// Any violation.
    #[default]
    Any,
    /// A violation of this invariant. Others are only recorded.
    Invariant(&'static str),
    /// None. All violations are recorded.
    Never,
}

struct Simulation {
    world: World,
    nemesis: Nemesis,
    workload: Workload,
    invariants: Vec<Box<dyn Invariant>>,
    next_check: u64,
    stop_on: StopOn,
    violation: Option<InvariantViolation>,
    all_violations: Vec<InvariantViolation>,
}

/// Runs a seed.
pub fn run(seed: u64, trace: SimTrace) -> SeedOutcome {
    run_seed(seed, trace, StopOn::Any)
}

/// Runs a seed in the profile that it belongs to.
pub(crate) fn run_seed(seed: u64, trace: SimTrace, stop_on: StopOn) -> SeedOutcome {
    if outages::SEEDS.contains(&seed) {
        return outages::run(seed, trace, stop_on);
    }
    run_plan(&SimPlan::from_seed(seed), trace, stop_on)
}

/// Runs a plan.
pub fn run_plan(plan: &SimPlan, trace: SimTrace, stop_on: StopOn) -> SeedOutcome {
    let mut sim = Simulation::new(plan, trace);
    sim.stop_on = stop_on;
    let mut outcome = SeedOutcome {
        seed: plan.seed,
        size: plan.size,
        ..SeedOutcome::default()
    };
    sim.start();
    sim.run_fault_phase(plan.length);
    if sim.violation.is_none() {
        outcome.healed_after = sim.heal();
    }
    outcome.time = sim.world.now - START_TIME;
    outcome.operations = sim.workload.ledger.operations;
    outcome.successes = sim.workload.ledger.successes;
    let injected = sim.nemesis.injected.iter();
    outcome.faults = injected.map(|(fault, n)| (fault.name(), *n)).collect();
    for stats in &sim.world.stats {
        outcome.comparisons += stats.comparisons.load(Relaxed);
        outcome.round_repairs += stats.round_repairs.load(Relaxed);
    }
    outcome.hash = sim.world.trace.hash();
    outcome.violation = sim.violation;
    outcome.all_violations = sim.all_violations;
    outcome
}

impl Simulation {
    fn new(plan: &SimPlan, trace: SimTrace) -> Self {
        let limits = plan.limits;
        let mut world = World::empty(plan.size, plan.seed, move |config| limits.apply(config));
        world.trace = trace;
        world.recording = true;
        world.network = plan.network;
        world.bulk_network = plan.bulk;
        world.stream_network = plan.stream;
        world.skew_ms.clone_from(&plan.skew_ms);
        world.drift_ppm.clone_from(&plan.drift_ppm);
        if plan.scenario == FaultScenario::Codes {
            // Short steps let a restarted node vote after seconds rather than a minute.
            world.step_ms = 4_000;
            world.recovers_votes = true;
            world
                .voter_disks
                .fill(Some(castor_proto::voters::VoterRecord::default()));
            // Long rounds let faults strike in the middle of a change.
            world.max_voter_round = [10_000, 150_000, 900_000][(plan.seed % 3) as usize];
        }
        if plan.scenario == FaultScenario::Refresh {
            // Rotate tokens after seconds rather than a minute.
            world.refresh_grace_ms = 3_000;
        }
        world.expects_all = plan.expects_all();
        world.silent_seeds_refuse = plan.silent_seeds_refuse();
        if plan.first_site_size > 0 {
            world.two_sites(plan.first_site_size);
        }
        world.trace.log(world.now, || format!("{plan:?}"));
        Self {
            nemesis: Nemesis::new(plan, world.now),
            workload: Workload::new(plan, world.now),
            invariants: invariants::all(plan),
            next_check: world.now + SECOND,
            stop_on: StopOn::Any,
            violation: None,
            all_violations: Vec::new(),
            world,
        }
    }

    fn start(&mut self) {
        self.nemesis.inject_initial_faults(&mut self.world);
        (0..self.world.size()).for_each(|i| self.world.start(i));
    }

    fn run_fault_phase(&mut self, length: u64) {
        let end = self.world.now + length;
        while self.world.now < end && self.violation.is_none() {
            let next = self.workload.next_at().min(self.nemesis.next_at());
            self.advance(next.min(end));
            if self.world.now < end {
                self.nemesis.run_due(&mut self.world);
                self.workload.run_due(&mut self.world);
                self.check_outputs();
            }
        }
    }

    /// Lets the world run until this time, and checks it.
    fn advance(&mut self, until: u64) {
        while self.violation.is_none() {
            match self.world.next_at().filter(|due| *due <= until) {
                Some(due) if due > self.next_check => self.periodic_check(),
                Some(_) => {
                    self.world.step();
                    self.check_outputs();
                }
                None if self.next_check <= until => self.periodic_check(),
                None => break,
            }
        }
        self.world.now = self.world.now.max(until);
    }

    fn periodic_check(&mut self) {
        self.world.now = self.world.now.max(self.next_check);
        self.next_check += SECOND;
        for index in 0..self.invariants.len() {
            let result = self.invariants[index].on_tick(&self.world, &self.workload.ledger);
            self.record_result(index, result);
        }
    }

    fn record_result(&mut self, index: usize, result: InvariantResult) {
        let Err(message) = result else { return };
        let invariant = self.invariants[index].name();
        if self.violation.is_some() || self.all_violations.iter().any(|v| v.invariant == invariant)
        {
            return;
        }
        let violation = InvariantViolation {
            invariant,
            at: self.world.now - START_TIME,
            message,
        };
        self.world
            .trace
            .log(self.world.now, || format!("VIOLATED {violation:?}"));
        self.all_violations.push(violation.clone());
        if self.stop_on == StopOn::Any || self.stop_on == StopOn::Invariant(invariant) {
            self.violation = Some(violation);
        }
    }

    /// Processes the results of the latest event.
    fn check_outputs(&mut self) {
        for message in std::mem::take(&mut self.world.observed) {
            for invariant in &mut self.invariants {
                invariant.on_message(&self.world, message);
            }
        }
        for i in 0..self.world.size() {
            self.check_events(i);
        }
        while !self.world.replies.is_empty() {
            for response in self.workload.collect_responses(&mut self.world) {
                for index in 0..self.invariants.len() {
                    let result = self.invariants[index].on_response(
                        &self.world,
                        &self.workload.ledger,
                        &response,
                    );
                    self.record_result(index, result);
                }
            }
        }
    }

    fn check_events(&mut self, i: usize) {
        let Some(node) = self.world.nodes[i].as_mut() else {
            return;
        };
        if node.events.is_empty() {
            return;
        }
        let events: Vec<EngineEvent> = node.take_events();
        for event in &events {
            for index in 0..self.invariants.len() {
                let result =
                    self.invariants[index].on_event(&self.world, &self.workload.ledger, i, event);
                self.record_result(index, result);
            }
        }
    }

    /// Ends all faults. Returns the time until everything has healed.
    fn heal(&mut self) -> u64 {
        self.workload.stop();
        // Wait for suspended processes to resume.
        let thawed = self.world.frozen_until();
        self.advance(thawed);
        self.nemesis.stop(&mut self.world);
        let start = self.world.now;
        let mut healed = None;
        while healed.is_none() && self.world.now < start + MAX_HEAL_TIME && self.violation.is_none()
        {
            self.advance(self.world.now + 100 * MS);
            let is_healed = invariants::has_healed(&self.world, &self.workload.ledger);
            healed = is_healed.then(|| self.world.now - start);
        }
        if healed.is_some() {
            self.advance(self.world.now + SETTLE_TIME);
        }
        if self.violation.is_none() {
            for index in 0..self.invariants.len() {
                let result = self.invariants[index].on_healed(&self.world, &self.workload.ledger);
                self.record_result(index, result);
            }
        }
        healed.unwrap_or(MAX_HEAL_TIME)
    }
}
