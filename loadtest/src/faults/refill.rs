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

use super::report::{ErrorBudget, millis};
use super::steps::RunningCluster;
use crate::clock;
use crate::cluster::NodeInfo;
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

pub(super) async fn run(
    cluster: &mut RunningCluster<'_>,
    limits: BootstrapLimits,
) -> anyhow::Result<()> {
    let last = cluster.processes.len() - 1;
    let (stop, timeout) = (&cluster.runner.harness.stop, cluster.plan.ready_within);
    cluster.run_baseline().await;
    for _ in (0..limits.repetitions).take_while(|_| !stop.is_set()) {
        cluster.kill(&[last], timeout).await?;
        cluster.run_bootstrap(last, &[], None, limits).await?;
    }
    if stop.is_set() {
        return Ok(());
    }
    // Kill all nodes but the first, so that each restart has one more donor than the previous one.
    let others: Vec<usize> = (1..=last).rev().collect();
    cluster.kill(&others, timeout).await?;
    for (started, index) in others.iter().enumerate() {
        let dead = others.get(started + 1..).unwrap_or_default();
        cluster.run_bootstrap(*index, dead, None, limits).await?;
    }
    if stop.is_set() {
        return Ok(());
    }
    cluster.kill(&[last], timeout).await?;
    cluster.run_bootstrap(last, &[1], Some(1), limits).await?;
    cluster.run_bootstrap(1, &[], None, limits).await
}

impl RunningCluster<'_> {
    /// Starts a node and records the step. `dead` are the nodes that are down afterwards.
    async fn run_bootstrap(
        &mut self,
        index: usize,
        dead: &[usize],
        donor: Option<usize>,
        limits: BootstrapLimits,
    ) -> anyhow::Result<()> {
        let bootstrap = self.start(index, donor).await?;
        clock::sleep(self.plan.observe).await;
        let donors = self.processes.len() - 1 - dead.len();
        let name = format!(
            "{} synced {} sessions from {donors}{}",
            self.processes[index].node.name,
            bootstrap.sessions,
            if bootstrap.donor_died {
                " after a source died"
            } else {
                ""
            },
        );
        let mut step = self.end_step(&name, dead).await;
        step.ready_after_ms = Some(millis(bootstrap.duration));
        if bootstrap.donor_died {
            step.budget = ErrorBudget::Majority;
        }
        let mut step = step.evaluate();
        if bootstrap.duration > limits.max_duration {
            let (elapsed, limit) = (millis(bootstrap.duration), millis(limits.max_duration));
            let message = format!("ready after {elapsed} ms instead of {limit} ms");
            step.failures.push(message);
        }
        if bootstrap.duration > PROGRESS_REQUIRED_AFTER
            && (bootstrap.progress_updates < 2 || bootstrap.status_line.is_none())
        {
            let message = "/status or castor status did not show the progress";
            step.failures.push(message.to_owned());
        }
        self.record_step(step);
        Ok(())
    }

    /// Starts a node and checks that it has all sessions when it is ready.
    async fn start(
        &mut self,
        index: usize,
        donor: Option<usize>,
    ) -> anyhow::Result<BootstrapResult> {
        let expected = self
            .session_count(0)
            .await
            .context("the first node does not report its number of sessions")?;
        let node = self.processes[index].node.clone();
        let fault_name = format!("start {}", node.name);
        self.runner.mark_fault(&fault_name, FaultPhase::Begin);
        let mut result = self.watch_bootstrap(index, donor).await?;
        self.runner.mark_fault(&fault_name, FaultPhase::End);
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

    /// Spawns a node and polls it until it is ready. Kills `donor` during the transfer.
    async fn watch_bootstrap(
        &mut self,
        index: usize,
        donor: Option<usize>,
    ) -> anyhow::Result<BootstrapResult> {
        let node = self.processes[index].node.clone();
        let ready = format!("{}/ready", node.ops_url);
        let started = clock::monotonic();
        self.processes[index].spawn(&self.plan.castor)?;
        let mut result = BootstrapResult::default();
        let (mut next_status, mut last) = (started, 0);
        loop {
            if self.runner.harness.client.fetch_ok(&ready).await.is_some() {
                result.duration = clock::since(started);
                return Ok(result);
            }
            let now = clock::monotonic();
            if now.duration_since(started) > self.plan.ready_within {
                bail!(
                    "{} is not ready after {:?}",
                    node.name,
                    self.plan.ready_within
                );
            }
            if now >= next_status {
                next_status = now + STATUS_POLL_INTERVAL;
                let (shards, entries) = self.progress(&node).await;
                result.progress_updates += usize::from(entries > last);
                last = last.max(entries);
                if entries > 0 && result.status_line.is_none() {
                    result.status_line = read_status_line(&self.plan.castor, &node).await;
                }
                if let Some(donor) =
                    donor.filter(|_| !result.donor_died && shards >= KILL_DONOR_AT_SHARDS)
                {
                    self.processes[donor].kill()?;
                    result.donor_died = true;
                    print_status(&format!(
                        "{} killed at {shards} of 256 shards",
                        self.node_names(&[donor])
                    ));
                }
            }
            clock::sleep(READY_POLL_INTERVAL).await;
        }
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
        let status = fetch_status(self.runner.harness, &self.processes[index].node).await?;
        status["tickets"]["tgt"].as_u64()
    }
}

async fn fetch_status(harness: &Harness, node: &NodeInfo) -> Option<Value> {
    let request = HttpRequest::get(format!("{}/status", node.ops_url));
    let response = harness.client.call(request).await.ok()?;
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
