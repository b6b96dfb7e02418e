//! `faults stop`: pauses each node in turn with SIGSTOP.
//!
//! A paused peer must not take healthy nodes out of service, so `/ready` of all other nodes is
//! polled throughout and must always return 200. The paused node is resumed even if the run fails.

use std::time::Duration;

use anyhow::Context;
use tokio::task::JoinSet;

use super::report::{ErrorBudget, FaultReport, FaultStep, millis};
use super::runner::FaultRunner;
use super::{FaultOptions, PROBE_INTERVAL, time_to_first_login, wait_until_ready};
use crate::clock;
use crate::cluster::NodeInfo;
use crate::environment::RunEnvironment;
use crate::harness::Harness;
use crate::history::FaultPhase;
use crate::progress::print_status;
use crate::stop::StopSignal;

/// Runs the test.
///
/// # Errors
/// Fails if the cluster is unhealthy at the start or a node does not recover.
pub async fn run(
    harness: &Harness,
    plan: &FaultOptions,
    pause: Duration,
    environment: RunEnvironment,
) -> anyhow::Result<FaultReport> {
    let too_few_message = "this test needs at least two nodes (castor demo --nodes 3)";
    let mut runner = FaultRunner::start(harness, plan, 2, too_few_message).await?;
    let result = run_steps(&mut runner, pause).await;
    runner.finish("faults stop", result, environment).await
}

async fn run_steps(runner: &mut FaultRunner<'_>, pause: Duration) -> anyhow::Result<()> {
    for index in 0..runner.processes.len() {
        if runner.harness.stop.is_set() {
            break;
        }
        let step = pause_node(runner, index, pause).await?;
        print_status(&format!(
            "{}: {} of {} readiness probes failed, {} sessions lost; seen by clients: {}",
            step.name,
            step.ready_failures,
            step.ready_probes,
            step.session_check.missing(),
            step.window.tally.failure_summary()
        ));
        runner.steps.push(step);
    }
    Ok(())
}

async fn pause_node(
    runner: &FaultRunner<'_>,
    index: usize,
    pause: Duration,
) -> anyhow::Result<FaultStep> {
    let (harness, load, process) = (runner.harness, &runner.load, &runner.processes[index]);
    let name = &process.node.name;
    let others = harness
        .cluster
        .nodes
        .iter()
        .filter(|node| node.name != *name);
    let monitor = ReadinessMonitor::start(harness, others);
    load.take_window();
    let nemesis = format!("stop {name}");
    load.mark_fault(&nemesis, FaultPhase::Begin);
    let guard = process.pause()?;
    let paused_at = clock::monotonic();
    let first_login = time_to_first_login(harness, paused_at, pause).await;
    clock::sleep_until(paused_at + pause).await;
    drop(guard);
    let ready = wait_until_ready(harness, &process.node.ops_url, runner.plan.ready_within)
        .await
        .with_context(|| format!("{name} did not become ready again"))?;
    load.mark_fault(&nemesis, FaultPhase::End);
    runner.observe(clock::monotonic()).await;
    let (probes, failures) = monitor.stop().await;
    let check = runner.check_sessions(&[]).await;
    let name = format!("{name} stopped for {} s", pause.as_secs());
    let mut step = FaultStep::new(name, load.take_window(), check);
    step.budget = ErrorBudget::Minority;
    step.probed = true;
    step.ready_probes = probes;
    step.ready_failures = failures;
    step.ready_after_ms = Some(millis(ready));
    step.record_login_recovery(paused_at, first_login);
    Ok(step.evaluate())
}

/// Polls `/ready` on a set of nodes.
struct ReadinessMonitor {
    done: StopSignal,
    workers: JoinSet<(u64, u64)>,
}

impl ReadinessMonitor {
    fn start<'a>(harness: &Harness, nodes: impl Iterator<Item = &'a NodeInfo>) -> Self {
        let done = StopSignal::new();
        let mut workers = JoinSet::new();
        for node in nodes {
            let url = format!("{}/ready", node.ops_url);
            let (client, done) = (harness.client.clone(), done.clone());
            workers.spawn(async move {
                let (mut probes, mut failures) = (0, 0);
                while !done.is_set() {
                    failures += u64::from(client.fetch_ok(&url).await.is_none());
                    probes += 1;
                    clock::sleep(PROBE_INTERVAL).await;
                }
                (probes, failures)
            });
        }
        Self { done, workers }
    }

    /// Returns the numbers of probes and of failed probes.
    async fn stop(self) -> (u64, u64) {
        self.done.set();
        let counts = self.workers.join_all().await.into_iter();
        counts.fold((0, 0), |(a, b), (probes, failures)| {
            (a + probes, b + failures)
        })
    }
}
