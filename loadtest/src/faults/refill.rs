//! `faults refill`: kills and restarts nodes under load, and times their bootstrap.
//!
//! A node bootstraps from all other nodes, from a single one, and while one of its donors is
//! killed. The time runs from just before the process starts until `/ready` returns 200. The test
//! fails if the node is ready before it has all sessions, or if `/status` and `castor status` show
//! no progress.
//!
//! Create the sessions beforehand with `castor demo --fill`. If the test aborts with an error,
//! killed nodes stay down.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::Value;

use super::FaultOptions;
use super::report::{FaultReport, FaultStep, millis};
use super::runner::FaultRunner;
use crate::clock;
use crate::cluster::NodeInfo;
use crate::environment::RunEnvironment;
use crate::harness::Harness;
use crate::history::FaultPhase;
use crate::http::HttpRequest;
use crate::progress::print_status;

const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The donor is killed once the bootstrapping node has this many of its 256 shards.
const KILL_DONOR_AT_SHARDS: u64 = 64;
/// A bootstrap that takes longer must have reported progress.
const PROGRESS_REQUIRED_AFTER: Duration = Duration::from_secs(1);

/// The parameters of the bootstrap test.
#[derive(Debug, Clone, Copy)]
pub struct BootstrapLimits {
    /// Longest time from the start of the process until it is ready.
    pub max_duration: Duration,
    /// How often a node bootstraps from all other nodes.
    pub repetitions: u32,
}

#[derive(Default)]
struct BootstrapResult {
    duration: Duration,
    /// Sessions that the node held when it became ready.
    sessions: u64,
    /// How often the progress in `/status` advanced.
    progress_updates: usize,
    /// The progress line of `castor status`.
    status_line: Option<String>,
    donor_died: bool,
}

struct RefillTest<'a> {
    runner: FaultRunner<'a>,
    limits: BootstrapLimits,
}

/// Runs the test.
///
/// # Errors
/// Fails if the cluster is unhealthy at the start, or a node cannot be killed or restarted.
pub async fn run(
    harness: &Harness,
    plan: &FaultOptions,
    limits: BootstrapLimits,
    environment: RunEnvironment,
) -> anyhow::Result<FaultReport> {
    let too_few_message = "this test needs at least three nodes (castor demo)";
    let mut runner = FaultRunner::start(harness, plan, 3, too_few_message).await?;
    runner.describe_scope = |_| "of users".to_owned();
    let mut run = RefillTest { runner, limits };
    let result = run.run_steps().await;
    run.runner
        .finish("faults refill", result, environment)
        .await
}

impl RefillTest<'_> {
    async fn run_steps(&mut self) -> anyhow::Result<()> {
        let last = self.runner.processes.len() - 1;
        let stop = self.runner.harness.stop.clone();
        self.runner.run_baseline().await;
        for _ in 0..self.limits.repetitions {
            if stop.is_set() {
                return Ok(());
            }
            self.kill(&[last]).await?;
            let bootstrap = self.start(last, None).await?;
            self.record_bootstrap(last, &[], &bootstrap).await;
        }
        if stop.is_set() {
            return Ok(());
        }
        // Kill all nodes but the first, so that each restart has one more donor than the previous
        // one.
        let others: Vec<usize> = (1..=last).rev().collect();
        self.kill(&others).await?;
        for (started, index) in others.iter().enumerate() {
            let bootstrap = self.start(*index, None).await?;
            let still_dead = others.get(started + 1..).unwrap_or_default();
            self.record_bootstrap(*index, still_dead, &bootstrap).await;
        }
        if stop.is_set() {
            return Ok(());
        }
        self.kill(&[last]).await?;
        let bootstrap = self.start(last, Some(1)).await?;
        self.record_bootstrap(last, &[1], &bootstrap).await;
        let donor_bootstrap = self.start(1, None).await?;
        self.record_bootstrap(1, &[], &donor_bootstrap).await;
        Ok(())
    }

    async fn kill(&mut self, victims: &[usize]) -> anyhow::Result<()> {
        let limit = self.runner.plan.ready_within;
        self.runner.kill(victims, limit, false).await.map(|_| ())
    }

    /// Starts a node and watches it until it is ready; `donor` is killed meanwhile.
    async fn start(
        &mut self,
        index: usize,
        donor: Option<usize>,
    ) -> anyhow::Result<BootstrapResult> {
        let expected = self
            .session_count(0)
            .await
            .context("the first node does not report its number of sessions")?;
        let node = self.runner.processes[index].node.clone();
        let ready = format!("{}/ready", node.ops_url);
        let nemesis = format!("start {}", node.name);
        self.runner.load.mark_fault(&nemesis, FaultPhase::Begin);
        let started = clock::monotonic();
        self.runner.processes[index].spawn(&self.runner.plan.castor)?;
        let mut result = BootstrapResult::default();
        let (mut next_status, mut last) = (started, 0);
        loop {
            if self.runner.harness.client.fetch_ok(&ready).await.is_some() {
                result.duration = clock::since(started);
                break;
            }
            let now = clock::monotonic();
            if now.duration_since(started) > self.runner.plan.ready_within {
                bail!(
                    "{} is not ready after {:?}",
                    node.name,
                    self.runner.plan.ready_within
                );
            }
            if now >= next_status {
                next_status = now + STATUS_POLL_INTERVAL;
                let (shards, entries) = self.progress(&node).await;
                result.progress_updates += usize::from(entries > last);
                last = last.max(entries);
                if entries > 0 && result.status_line.is_none() {
                    result.status_line = read_status_line(&self.runner.plan.castor, &node).await;
                }
                if let Some(donor) =
                    donor.filter(|_| !result.donor_died && shards >= KILL_DONOR_AT_SHARDS)
                {
                    self.runner.processes[donor].kill()?;
                    result.donor_died = true;
                    print_status(&format!(
                        "{} killed at {shards} of 256 shards",
                        self.runner.node_names(&[donor])
                    ));
                }
            }
            clock::sleep(READY_POLL_INTERVAL).await;
        }
        self.runner.load.mark_fault(&nemesis, FaultPhase::End);
        result.sessions = self
            .session_count(index)
            .await
            .context("a ready node does not report its number of sessions")?;
        // Allow for sessions that were logged out in the meantime.
        let expected = expected.min(self.session_count(0).await.unwrap_or(expected));
        print_status(&format!(
            "{} ready after {} ms with {} of {expected} sessions; {}",
            node.name,
            millis(result.duration),
            result.sessions,
            result
                .status_line
                .as_deref()
                .unwrap_or("castor status was not asked in time"),
        ));
        if result.sessions < expected {
            bail!("{} reported ready too early", node.name);
        }
        if donor.is_some() && !result.donor_died {
            bail!(
                "{} finished its initial sync before a source could be killed",
                node.name
            );
        }
        Ok(result)
    }

    /// Returns the shards and entries that a bootstrapping node has received.
    async fn progress(&self, node: &NodeInfo) -> (u64, u64) {
        let status = fetch_status(self.runner.harness, node)
            .await
            .unwrap_or_default();
        let number = |key: &str| status["bootstrap"][key].as_u64().unwrap_or(0);
        (number("shards"), number("entries"))
    }

    async fn session_count(&self, index: usize) -> Option<u64> {
        let status = fetch_status(self.runner.harness, &self.runner.processes[index].node).await?;
        status["tickets"]["tgt"].as_u64()
    }

    async fn record_bootstrap(
        &mut self,
        index: usize,
        dead: &[usize],
        bootstrap: &BootstrapResult,
    ) {
        self.runner.observe(clock::monotonic()).await;
        let check = self.runner.check_sessions(dead).await;
        let donors = self.runner.processes.len() - 1 - dead.len();
        let name = format!(
            "{} synced {} sessions from {donors}{}",
            self.runner.processes[index].node.name,
            bootstrap.sessions,
            if bootstrap.donor_died {
                " after a source died"
            } else {
                ""
            },
        );
        let mut step = FaultStep::new(name, self.runner.load.take_window(), check);
        step.ready_after_ms = Some(millis(bootstrap.duration));
        if bootstrap.donor_died {
            step.budget = self.runner.error_budget(self.runner.processes.len());
        }
        let mut step = step.evaluate();
        if bootstrap.duration > self.limits.max_duration {
            let (elapsed, limit) = (millis(bootstrap.duration), millis(self.limits.max_duration));
            let message = format!("ready after {elapsed} ms instead of {limit} ms");
            step.failures.push(message);
        }
        if bootstrap.duration > PROGRESS_REQUIRED_AFTER
            && (bootstrap.progress_updates < 2 || bootstrap.status_line.is_none())
        {
            let message = "/status or castor status did not show the progress";
            step.failures.push(message.to_owned());
        }
        self.runner.record_step(step);
    }
}

async fn fetch_status(harness: &Harness, node: &NodeInfo) -> Option<Value> {
    let call = HttpRequest::get(format!("{}/status", node.ops_url));
    let response = harness.client.call(call).await.ok()?;
    serde_json::from_slice(&response.body).ok()
}

/// Returns the bootstrap progress line of `castor status`.
async fn read_status_line(castor: &Path, node: &NodeInfo) -> Option<String> {
    let mut command = tokio::process::Command::new(castor);
    command
        .arg("status")
        .arg("--config")
        .arg(node.config.as_ref()?);
    let output = command.output().await.ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let line = text.lines().find(|line| line.contains("shards"));
    line.map(|line| line.trim().to_owned())
}
