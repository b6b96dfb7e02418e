//! The profile for the session journal: clusters with disks, in which all nodes crash again and again.
//!
//! The other profiles assume that a session ends with the last process that has it, so this one has
//! its own clients and invariants. A run is a random sequence of faults. Each seed enables only some
//! kinds, because one kind often hides the effects of another.

mod clients;
mod faults;
mod handover;
mod invariants;
mod recovery;

use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering::Relaxed;

use crate::plan::FIRST_THIRTY_NODE_SEED;
use crate::random::SimRng;
use crate::run::{InvariantViolation, SeedOutcome, StopOn};
use crate::world::{MS, NetworkProfile, ProcessId, RELIABLE_NETWORK, START_TIME, SimTrace, World};
use clients::Clients;
use faults::OutageFault;
use invariants::Exposure;
pub(crate) use invariants::NAMES as INVARIANTS;

/// The seeds of this profile.
pub const SEEDS: Range<u64> = 20_000_000_000..FIRST_THIRTY_NODE_SEED;

const SECOND: u64 = 1_000 * MS;
const LENGTH: u64 = 120 * SECOND;
const CHECK_INTERVAL: u64 = 500 * MS;

/// `tickets.snapshot_wait`.
const RESTORE_WAIT: u64 = 8 * SECOND;

/// Breaks when a violation ends the run.
type Flow = ControlFlow<()>;

struct OutageRun {
    world: World,
    random: SimRng,
    faults: Vec<OutageFault>,
    clients: Clients,
    exposure: Exposure,
    /// The process that serves on each node.
    serving: Vec<Option<ProcessId>>,
    next_check: u64,
    stop_on: StopOn,
    outcome: SeedOutcome,
}

pub(crate) fn run(seed: u64, trace: SimTrace, stop_on: StopOn) -> SeedOutcome {
    let mut random = SimRng::new(seed, "outages");
    let mut world = draw_world(seed, &mut random);
    world.trace = trace;
    let mut run = OutageRun {
        faults: OutageFault::draw_kinds(&mut random),
        random,
        clients: Clients::default(),
        exposure: Exposure::default(),
        serving: vec![None; world.size()],
        next_check: 0,
        stop_on,
        outcome: SeedOutcome::default(),
        world,
    };
    if run.inject_faults().is_break() {
        run.outcome.violation = run.outcome.all_violations.last().cloned();
    }
    let stats = || run.world.stats.iter();
    SeedOutcome {
        seed,
        size: run.world.size(),
        time: run.world.now - START_TIME,
        comparisons: stats().map(|stats| stats.comparisons.load(Relaxed)).sum(),
        round_repairs: stats().map(|stats| stats.round_repairs.load(Relaxed)).sum(),
        hash: run.world.trace.hash(),
        ..run.outcome
    }
}

fn draw_world(seed: u64, random: &mut SimRng) -> World {
    let size = random
        .pick(&[1, 2, 2, 2, 2, 3, 3, 3, 3, 3, 4, 5])
        .unwrap_or(3);
    let mut world = World::empty(size, seed, |config| {
        config.restore_wait = RESTORE_WAIT;
        config.majority_restore_wait = RESTORE_WAIT / 2;
    });
    world.refresh_grace_ms = 1_000;
    world.expects_all = random.once_in(5);
    let loss = if random.once_in(6) { 5 } else { 0 };
    world.network = NetworkProfile {
        delay: (100, random.pick(&[300, 3_000, 10_000]).unwrap_or(300)),
        loss,
        duplicated: 2 * loss,
        ..RELIABLE_NETWORK
    };
    for (disk, skew_ms) in world.disks.iter_mut().zip(&mut world.skew_ms) {
        disk.keeps_journal = true;

        disk.shards_per_write = random.pick(&[16, 64, 256]).unwrap_or(256);
        *skew_ms = random.below(201) as i64 - 100;
    }
    world
}

impl OutageRun {
    fn inject_faults(&mut self) -> Flow {
        self.repair_disks();
        self.recover()?;
        while self.world.now < START_TIME + LENGTH {
            self.run_to_random_step()?;
            self.inject_fault()?;
        }
        self.recover()
    }

    /// Stops after some time, after some steps of the disks, or just after a node begins to serve.
    fn run_to_random_step(&mut self) -> Flow {
        let count_steps = |run: &Self| run.world.disks.iter().map(|disk| disk.steps).sum::<u64>();
        match self.random.below(4) {
            _ if self.world.running().next().is_none() => self.run_up_to(SECOND),
            0 => self.run_up_to(6 * SECOND),
            1 if self.find_unready().is_some() => {
                let before = self.serving.clone();
                self.run_until(2 * RESTORE_WAIT, |run| run.serving != before)?;
                self.run_up_to(50 * MS)
            }
            _ => {
                let mean = 8 * self.world.size() as u64;
                let last = count_steps(self) + self.random.exponential(mean);
                self.run_until(RESTORE_WAIT, |run| count_steps(run) >= last)
            }
        }
    }

    fn run_up_to(&mut self, micros: u64) -> Flow {
        let micros = self.random.below(micros);
        self.run_until(micros, |_| false)
    }

    /// Runs the world and the clients, for at most `micros`.
    fn run_until(&mut self, micros: u64, is_done: impl Fn(&Self) -> bool) -> Flow {
        let end = self.world.now + micros;
        self.observe()?;
        while self.world.now < end && !is_done(self) {
            let next = self.clients.next_at.min(end);
            if self.world.next_at().is_some_and(|at| at <= next) {
                self.world.step();
            } else {
                self.world.now = self.world.now.max(next);
                self.send_request();
            }
            self.observe()?;
        }
        Flow::Continue(())
    }

    fn observe(&mut self) -> Flow {
        let mut is_changed = false;
        for (i, serving) in self.serving.iter_mut().enumerate() {
            let node = self.world.nodes[i].as_ref().filter(|node| {
                let silence = self.world.mono(i) - node.last_input_at;
                node.engine.is_ready()
                    && !self.world.is_frozen(i)
                    && silence < castor_engine::PAUSE_THRESHOLD
            });
            let process = node.map(|node| node.process);
            is_changed |= std::mem::replace(serving, process) != process;
        }
        self.update_exposure();
        while let Some((id, reply)) = self.world.replies.pop_first() {
            self.on_reply(id, reply)?;
        }
        if is_changed || self.world.now >= self.next_check {
            self.next_check = self.world.now + CHECK_INTERVAL;
            self.check_sessions()?;
            self.check_open_requests()?;
        }
        Flow::Continue(())
    }

    fn serving_nodes(&self) -> Vec<usize> {
        let nodes = 0..self.world.size();
        nodes.filter(|i| self.serving[*i].is_some()).collect()
    }

    fn count_fault(&mut self, name: &'static str) {
        self.world
            .trace
            .log(self.world.now, || format!("FAULT {name}"));
        *self.outcome.faults.entry(name).or_default() += 1;
    }

    fn report(&mut self, invariant: &'static str, message: String) -> Flow {
        let known = &mut self.outcome.all_violations;
        if known.iter().all(|known| known.invariant != invariant) {
            let at = self.world.now - START_TIME;
            known.push(InvariantViolation {
                invariant,
                at,
                message,
            });
        }
        if [StopOn::Any, StopOn::Invariant(invariant)].contains(&self.stop_on) {
            return Flow::Break(());
        }
        Flow::Continue(())
    }
}
