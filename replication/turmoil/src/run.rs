//! One run: a cluster, load, faults, a quiet phase, and the check. Everything in it follows from
//! the seed.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use castor_loadtest::history::FaultPhase;
use turmoil::Sim;

use crate::files::ConfigFiles;
use crate::node::{BoxError, NODES, TurmoilNode, name, sleep_ms};
use crate::workload::{self, CONCURRENT_USERS, SharedRunState, SimUser};
use crate::{clock, random, socket, trace};

/// Load and faults end at this simulated time.
const LOAD_END: Duration = Duration::from_secs(25);
/// By this time the cluster has healed, and every session is verified on every node.
const VERIFY_START: Duration = Duration::from_secs(35);
/// This long after the last answer all nodes must have the same state.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// How often a node reports its state, in simulated milliseconds.
const STATUS_INTERVAL_MS: u64 = 5;
/// The longest duration of a run.
const MAX_DURATION: Duration = Duration::from_secs(60);

/// The result of a run.
pub struct RunResult {
    pub events_digest: String,
    pub datagrams_digest: String,
    pub counts: trace::TraceCounts,
    /// Duration in simulated milliseconds.
    pub simulated_ms: u64,
    pub calls: u64,
    pub valid: u64,
    pub refused: u64,
    pub unanswered: u64,
    pub violations: Vec<String>,
}

/// A fault, or its end, at a moment of simulated time.
#[derive(Clone, Copy, Debug)]
enum FaultAction {
    /// Partitions a node from the others. With the flag, only messages to the node are dropped.
    Cut(usize, bool),
    Heal(usize),
    /// Power off.
    Crash(usize),
    Bounce(usize),
}

/// Returns two consecutive faults, each followed by the action that reverts it.
fn fault_schedule() -> Vec<(Duration, FaultAction)> {
    let at = |milliseconds: u64| Duration::from_millis(milliseconds);
    let mut schedule = Vec::new();
    let mut time = 5_000 + random::below(1_500);
    for _ in 0..2 {
        let victim = random::below(NODES as u64) as usize;
        let duration_ms = 1_000 + random::below(6_000);
        let (action, revert) = match random::below(4) {
            0 => (FaultAction::Cut(victim, false), FaultAction::Heal(victim)),
            1 => (FaultAction::Cut(victim, true), FaultAction::Heal(victim)),
            _ => (FaultAction::Crash(victim), FaultAction::Bounce(victim)),
        };
        schedule.push((at(time), action));
        schedule.push((at(time + duration_ms), revert));
        time += duration_ms + 1_000 + random::below(2_000);
    }
    schedule
}

/// Returns how many service tickets may be refused. While a node is down or partitioned, issuers
/// have too few peers to replicate a ticket. A node that crashes within a ticket lifetime after
/// that loses its own tickets, at most as many as it issues in 10 s.
fn allowed_refusals(schedule: &[(Duration, FaultAction)]) -> u64 {
    let actions: Vec<FaultAction> = schedule.iter().map(|(_, action)| *action).collect();
    match actions.as_slice() {
        [FaultAction::Crash(first), _, FaultAction::Crash(second), _] if first == second => 0,
        [_, _, FaultAction::Crash(_), _] => 500,
        _ => 0,
    }
}

fn apply_fault(sim: &mut Sim<'_>, action: FaultAction, state: &SharedRunState) {
    trace_event(sim, &format!("{action:?}"));
    let others = |victim: usize| (0..NODES).filter(move |other| *other != victim);
    match action {
        FaultAction::Cut(victim, one_way) => {
            for other in others(victim) {
                if one_way {
                    sim.partition_oneway(name(other), name(victim));
                } else {
                    sim.partition(name(other), name(victim));
                }
            }
        }
        FaultAction::Heal(victim) => {
            for other in others(victim) {
                sim.repair(name(other), name(victim));
            }
        }
        FaultAction::Crash(victim) => {
            state.borrow_mut().nodes[victim] = None;
            state.borrow_mut().health[victim] = None;
            sim.crash(name(victim));
        }
        FaultAction::Bounce(victim) => sim.bounce(name(victim)),
    }
}

/// Writes the faults into the history: a fault ends when, after its removal, all nodes are ready
/// and linked.
#[derive(Default)]
struct FaultLog {
    count: u64,
    open: Vec<String>,
    /// No fault is active at the moment.
    all_reverted: bool,
}

impl FaultLog {
    fn record(&mut self, action: FaultAction, at: u64, state: &SharedRunState) {
        self.all_reverted = matches!(action, FaultAction::Heal(_) | FaultAction::Bounce(_));
        if self.all_reverted {
            return;
        }
        self.count += 1;
        let name = format!("{} {action:?}", self.count);
        state
            .borrow_mut()
            .history
            .nemesis(&name, FaultPhase::Begin, at);
        self.open.push(name);
    }

    fn close_if_healed(&mut self, at: u64, state: &SharedRunState) {
        if !self.all_reverted || self.open.is_empty() || !state.borrow().is_healthy() {
            return;
        }
        for name in self.open.drain(..) {
            state
                .borrow_mut()
                .history
                .nemesis(&name, FaultPhase::End, at);
        }
    }
}

fn now(sim: &Sim<'_>) -> u64 {
    u64::try_from(sim.elapsed().as_micros()).unwrap_or(u64::MAX)
}

fn trace_event(sim: &Sim<'_>, text: &str) {
    trace::event_at(now(sim), text);
}

/// Runs a seed on this thread, which must be new, because hash keys are drawn once per thread.
pub fn run(seed: u64, print: bool) -> Result<RunResult, BoxError> {
    random::seed(seed);
    clock::freeze();
    trace::begin(print);
    socket::FAULTS_PER_MILLE.store(random::below(3) * 10, Relaxed);
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .simulation_duration(MAX_DURATION + Duration::from_secs(5))
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(2 + random::below(40)))
        .udp_capacity(4_096)
        .tcp_capacity(1_024)
        .build();
    let state = SharedRunState::default();
    state.borrow_mut().load_active = true;
    let addresses: Vec<IpAddr> = (0..NODES).map(|index| sim.lookup(name(index))).collect();
    let files = Rc::new(ConfigFiles::write(&addresses)?);
    for (index, address) in addresses.into_iter().enumerate() {
        let (state, files) = (Rc::clone(&state), Rc::clone(&files));
        sim.host(name(index), move || {
            run_host(index, address, Rc::clone(&state), Rc::clone(&files))
        });
    }
    sim.client("people", run_users(Rc::clone(&state)));
    drive(&mut sim, &state)?;
    let simulated_ms = u64::try_from(sim.elapsed().as_millis())?;
    workload::check_final_state(&state)?;
    let (events_digest, datagrams_digest, counts) = trace::end();
    let state = state.borrow();
    Ok(RunResult {
        events_digest,
        datagrams_digest,
        counts,
        simulated_ms,
        calls: state.history.calls,
        valid: state.history.valid,
        refused: state.history.refused,
        unanswered: state.history.unanswered,
        violations: state.violations.clone(),
    })
}

/// Advances time and applies the faults, until all sessions are verified and the cluster has
/// settled.
fn drive(sim: &mut Sim<'_>, state: &SharedRunState) -> Result<(), BoxError> {
    let schedule = fault_schedule();
    state.borrow_mut().history.allowed_refusals = allowed_refusals(&schedule);
    let mut upcoming = schedule.into_iter().peekable();
    let mut faults = FaultLog::default();
    let mut end_at = None;
    while sim.elapsed() < end_at.unwrap_or(MAX_DURATION) {
        sim.step()?;
        clock::set_elapsed(sim.elapsed());
        while let Some((_, action)) = upcoming.next_if(|(at, _)| *at <= sim.elapsed()) {
            apply_fault(sim, action, state);
            faults.record(action, now(sim), state);
        }
        faults.close_if_healed(now(sim), state);
        if sim.elapsed() >= LOAD_END && state.borrow().load_active {
            trace_event(sim, "peace");
            state.borrow_mut().load_active = false;
            socket::FAULTS_PER_MILLE.store(0, Relaxed);
        }
        if sim.elapsed() >= VERIFY_START && !state.borrow().verifying {
            trace_event(sim, "every session is asked for");
            state.borrow_mut().verifying = true;
        }
        if end_at.is_none() && state.borrow().finished_users == CONCURRENT_USERS {
            end_at = Some(sim.elapsed() + SETTLE_TIME);
        }
    }
    Ok(())
}

async fn run_host(
    index: usize,
    address: IpAddr,
    state: SharedRunState,
    files: Rc<ConfigFiles>,
) -> turmoil::Result {
    let node = Rc::new(TurmoilNode::start(index, address, files).await?);
    trace::event(&format!("n{index} started"));
    state.borrow_mut().nodes[index] = Some(Rc::clone(&node));
    loop {
        // Read inside the host, because outside it the node would compare its timestamps with the
        // real clock.
        let health = (node.handle.readiness(), node.peer_counts());
        state.borrow_mut().health[index] = Some(health);
        sleep_ms(STATUS_INTERVAL_MS).await;
    }
}

/// Runs all simulated users on one host.
async fn run_users(state: SharedRunState) -> turmoil::Result {
    let local = tokio::task::LocalSet::new();
    for _ in 0..CONCURRENT_USERS {
        local.spawn_local(SimUser::new(Rc::clone(&state)).run());
    }
    local.await;
    std::future::pending().await
}
