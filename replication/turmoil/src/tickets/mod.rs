//! The scenario for CAS tickets: many requests, short faults, and limits on delays and refusals.
//!
//! Users and services call all nodes during packet loss, duplication and two faults. Then the
//! cluster must heal. The rules are those of `castor-loadtest check`.

mod history;
mod workload;

use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use castor_loadtest::history::FaultPhase;
use tokio::time::sleep;

use crate::BoxError;
use crate::chance::Chance;
use crate::cluster::{BootDisk, ClusterHandle, Fault, NODES, SimCluster};
use crate::machine::{clock, socket};
use crate::report::RunReport;
use workload::{CONCURRENT_USERS, SharedRunState, SimUser};

const TICK: Duration = Duration::from_millis(1);
/// Load and faults end at this simulated time.
const LOAD_END: Duration = Duration::from_secs(25);
/// By this time the cluster has healed, and every session is verified on every node.
const VERIFY_START: Duration = Duration::from_secs(35);
/// This long after the last answer all nodes must have the same state.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// A fault of one node, and the time until it is repaired.
#[derive(Clone, Copy, Debug)]
struct Outage {
    starts_at: Duration,
    duration: Duration,
    node: usize,
    kind: OutageKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutageKind {
    Partition,
    /// Only the datagrams to the node are lost.
    OneWayPartition,
    PowerFailure,
}

/// Runs a seed.
pub fn run(seed: u64) -> Result<RunReport, BoxError> {
    let mut chance = Chance::new(seed, "faults");
    socket::FAULTS_PER_MILLE.store(chance.below(3) as u64 * 10, Relaxed);
    let outages = plan_outages(&mut chance);

    let state = SharedRunState::default();
    state.borrow_mut().load_active = true;
    state.borrow_mut().history.allowed_refusals = allowed_refusals(&outages);

    let mut cluster = SimCluster::start(seed, TICK, None)?;
    cluster.run(direct(cluster.handle(), Rc::clone(&state), outages))?;
    check_final_state(&cluster, &state)?;

    let state = state.borrow();
    let mut report = RunReport::default();
    report.count("requests", state.history.calls);
    report.count("unanswered", state.history.unanswered);
    report.count("tickets validated", state.history.valid);
    report.violations.clone_from(&state.violations);
    Ok(report)
}

fn plan_outages(chance: &mut Chance) -> [Outage; 2] {
    let mut starts_at = chance.milliseconds(5_000..6_500);

    std::array::from_fn(|_| {
        let outage = Outage {
            starts_at,
            duration: chance.milliseconds(1_000..7_000),
            node: chance.below(NODES),
            kind: chance.weighted(&[
                (1, OutageKind::Partition),
                (1, OutageKind::OneWayPartition),
                (2, OutageKind::PowerFailure),
            ]),
        };
        starts_at += outage.duration + chance.milliseconds(1_000..3_000);
        outage
    })
}

/// Returns how many service tickets may be refused. While a node is down or partitioned, issuers
/// have too few peers to replicate a ticket. A node that crashes within a ticket lifetime after
/// that loses its own tickets, at most as many as it issues in 10 s.
fn allowed_refusals([first, second]: &[Outage; 2]) -> u64 {
    let is_same_crash = first.kind == OutageKind::PowerFailure && first.node == second.node;
    if second.kind == OutageKind::PowerFailure && !is_same_crash {
        500
    } else {
        0
    }
}

/// Runs the users and the faults, until all sessions are verified and the cluster has settled.
async fn direct(cluster: Rc<ClusterHandle>, state: SharedRunState, outages: [Outage; 2]) {
    let mut users = tokio::task::JoinSet::new();
    for _ in 0..CONCURRENT_USERS {
        users.spawn_local(SimUser::new(Rc::clone(&cluster), Rc::clone(&state)).run());
    }

    let mut open_faults = Vec::new();
    let ends = [outages[1].starts_at, LOAD_END];
    for (outage, end) in outages.into_iter().zip(ends) {
        sleep_until(outage.starts_at).await;
        let name = format!("{outage:?}");
        state.borrow_mut().history.nemesis(&name, FaultPhase::Begin);
        open_faults.push(name);

        inject(&cluster, outage).await;
        close_when_healed(&cluster, &state, &mut open_faults, end).await;
    }

    sleep_until(LOAD_END).await;
    state.borrow_mut().load_active = false;
    socket::FAULTS_PER_MILLE.store(0, Relaxed);
    close_when_healed(&cluster, &state, &mut open_faults, VERIFY_START).await;

    sleep_until(VERIFY_START).await;
    state.borrow_mut().verifying = true;
    users.join_all().await;
    sleep(SETTLE_TIME).await;
}

/// Applies a fault, and repairs it after its duration.
async fn inject(cluster: &ClusterHandle, outage: Outage) {
    let node = outage.node;
    match outage.kind {
        OutageKind::Partition => cluster.inject(Fault::Isolate(node)),
        OutageKind::OneWayPartition => {
            for other in (0..NODES).filter(|other| *other != node) {
                cluster.inject(Fault::CutOneWay(other, node));
            }
        }
        OutageKind::PowerFailure => cluster.inject(Fault::PowerOff(node)),
    }

    sleep(outage.duration).await;
    cluster.inject(match outage.kind {
        OutageKind::PowerFailure => Fault::Boot(node, BootDisk::Intact),
        OutageKind::Partition | OutageKind::OneWayPartition => Fault::Heal,
    });
}

/// Ends the open faults in the history, if all nodes are ready and linked before the deadline.
async fn close_when_healed(
    cluster: &ClusterHandle,
    state: &SharedRunState,
    open_faults: &mut Vec<String>,
    deadline: Duration,
) {
    while !open_faults.is_empty() && clock::elapsed() < deadline {
        sleep(Duration::from_millis(20)).await;
        if cluster.is_connected() {
            for name in open_faults.drain(..) {
                state.borrow_mut().history.nemesis(&name, FaultPhase::End);
            }
        }
    }
}

async fn sleep_until(time: Duration) {
    sleep(time.saturating_sub(clock::elapsed())).await;
}

/// Checks the rules of the history, and that all nodes are ready and have the same state.
fn check_final_state(cluster: &SimCluster, state: &SharedRunState) -> Result<(), BoxError> {
    let mut state = state.borrow_mut();
    for violation in state.history.check()? {
        state.record_violation(violation);
    }
    if !state.has_verified_all() {
        state.record_violation("not every session was verified".to_owned());
    }

    let handle = cluster.handle();
    if !handle.is_connected() {
        state.record_violation(format!("the cluster has not healed: {:?}", handle.health()));
    }

    let stores: Vec<_> = (0..NODES).map(|node| cluster.entries(node)).collect();
    for (node, pair) in stores.windows(2).enumerate() {
        if pair[0] != pair[1] {
            state.record_violation(format!("n{node} and n{} have different entries", node + 1));
        }
    }
    Ok(())
}
