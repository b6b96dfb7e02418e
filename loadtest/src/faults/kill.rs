//! `faults kill`: kills and restarts each node in turn, and then all nodes but one.
//!
//! Each step waits until the restarted nodes are ready, so all nodes are running at the end.

use std::time::Duration;

use anyhow::Context;

use super::FaultOptions;
use super::report::{FaultReport, FaultStep, millis};
use super::runner::FaultRunner;
use crate::clock;
use crate::environment::RunEnvironment;
use crate::harness::Harness;
use crate::history::FaultPhase;

/// How long a step waits for the first successful login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the test.
///
/// # Errors
/// Fails if the cluster is unhealthy at the start, or a node cannot be killed or restarted.
pub async fn run(
    harness: &Harness,
    plan: &FaultOptions,
    environment: RunEnvironment,
) -> anyhow::Result<FaultReport> {
    let too_few_message = "this test needs at least two nodes (castor demo --nodes 3)";
    let mut runner = FaultRunner::start(harness, plan, 2, too_few_message).await?;
    let result = run_steps(&mut runner).await;
    runner.finish("faults kill", result, environment).await
}

async fn run_steps(runner: &mut FaultRunner<'_>) -> anyhow::Result<()> {
    runner.run_baseline().await;
    let count = runner.processes.len();
    let single_nodes = (0..count).map(|victim| vec![victim]);
    let all_but_one = (count > 2).then(|| (0..count - 1).collect());
    for victims in single_nodes.chain(all_but_one) {
        if runner.harness.stop.is_set() {
            break;
        }
        kill_and_restart(runner, &victims).await?;
    }
    Ok(())
}

async fn kill_and_restart(runner: &mut FaultRunner<'_>, victims: &[usize]) -> anyhow::Result<()> {
    let nemesis = runner.kill(victims, LOGIN_TIMEOUT, true).await?;
    let (harness, plan) = (runner.harness, runner.plan);
    let mut slowest = Duration::ZERO;
    for index in victims {
        let process = &mut runner.processes[*index];
        let ready = process.restart(harness, &plan.castor, plan.ready_within);
        slowest = slowest.max(ready.await.with_context(|| format!("after {nemesis}"))?);
    }
    runner.load.mark_fault(&nemesis, FaultPhase::End);
    runner.observe(clock::monotonic()).await;
    let check = runner.check_sessions(&[]).await;
    let name = format!("{} started again", runner.node_names(victims));
    let mut step = FaultStep::new(name, runner.load.take_window(), check);
    step.ready_after_ms = Some(millis(slowest));
    runner.record_step(step.evaluate());
    Ok(())
}
