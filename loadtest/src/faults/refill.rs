//! `faults refill`: kills a node under load and starts it again; it must then hold every session in
//! time. The node fills itself from all other nodes, from a single one, and while one of its sources
//! dies.
//!
//! Promises: the time runs from just before the process is started until `/ready` answers 200, asked every 5 ms. A step
//! fails when the node is ready before it holds the sessions that the others held at its start, or when `/status` and
//! `castor status` did not show its progress. When every step was possible, all nodes run at the end; a run that stops
//! with an error leaves the killed nodes dead. Does not: create the sessions (`castor demo --fill`).

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use serde_json::Value;

use super::Plan;
use super::ground::Ground;
use super::report::{Report, Step, millis};
use crate::clock;
use crate::cluster::Node;
use crate::environment::Environment;
use crate::history::Phase;
use crate::http::HttpRequest;
use crate::lab::Lab;
use crate::progress::say;

/// Pause between two requests to `/ready`.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Pause between two requests to `/status`.
const STATUS_EVERY: Duration = Duration::from_millis(100);
/// A source is killed when the filling node has this many of its 256 shards.
const KILL_AT: u64 = 64;
/// A fill that takes this long must have shown its progress.
const TELLS_AFTER: Duration = Duration::from_secs(1);

/// The requirements for every fill.
#[derive(Debug, Clone, Copy)]
pub struct FillLimits {
    /// Longest time from the start of the process until it is ready.
    pub within: Duration,
    /// Fills from all other nodes.
    pub times: u32,
}

/// The observations during a start.
#[derive(Default)]
struct Filled {
    took: Duration,
    /// Sessions that the node held when it became ready.
    held: u64,
    /// Different values of the progress in `/status`.
    told: usize,
    /// Some of the output of `castor status` in that time.
    said: Option<String>,
    /// Whether a source was killed in that time.
    donor_died: bool,
}

struct Run<'a> {
    ground: Ground<'a>,
    wanted: FillLimits,
}

/// Runs the plan.
///
/// # Errors
/// When the cluster is not healthy before the run, or a node cannot be killed or started.
pub async fn run(
    lab: &Lab,
    plan: &Plan,
    wanted: FillLimits,
    environment: Environment,
) -> anyhow::Result<Report> {
    let few = "this test needs at least three nodes (castor demo)";
    let mut ground = Ground::open(lab, plan, 3, few).await?;
    ground.which = |_| "of users".to_owned();
    let mut run = Run { ground, wanted };
    let done = run.all_steps().await;
    run.ground.close("faults refill", done, environment).await
}

impl Run<'_> {
    async fn all_steps(&mut self) -> anyhow::Result<()> {
        let last = self.ground.processes.len() - 1;
        let stop = self.ground.lab.stop.clone();
        self.ground.calm().await;
        for _ in 0..self.wanted.times {
            if stop.is_set() {
                return Ok(());
            }
            self.kill(&[last]).await?;
            let filled = self.start(last, None).await?;
            self.filled(last, &[], &filled).await;
        }
        if stop.is_set() {
            return Ok(());
        }
        // All except the first: the next one has a single source, the others have more and more.
        let others: Vec<usize> = (1..=last).rev().collect();
        self.kill(&others).await?;
        for (started, at) in others.iter().enumerate() {
            let filled = self.start(*at, None).await?;
            let still_dead = others.get(started + 1..).unwrap_or_default();
            self.filled(*at, still_dead, &filled).await;
        }
        if stop.is_set() {
            return Ok(());
        }
        self.kill(&[last]).await?;
        let filled = self.start(last, Some(1)).await?;
        self.filled(last, &[1], &filled).await;
        let again = self.start(1, None).await?;
        self.filled(1, &[], &again).await;
        Ok(())
    }

    async fn kill(&mut self, victims: &[usize]) -> anyhow::Result<()> {
        let within = self.ground.plan.ready_within;
        self.ground.kill(victims, within, false).await.map(|_| ())
    }

    /// Starts a node and watches it until it is ready; `donor` is killed meanwhile.
    async fn start(&mut self, at: usize, donor: Option<usize>) -> anyhow::Result<Filled> {
        let expected = self
            .held(0)
            .await
            .context("the first node does not report its number of sessions")?;
        let node = self.ground.processes[at].node.clone();
        let ready = format!("{}/ready", node.ops_url);
        let nemesis = format!("start {}", node.name);
        self.ground.load.nemesis(&nemesis, Phase::Begin);
        let began = clock::monotonic();
        self.ground.processes[at].spawn(&self.ground.plan.castor)?;
        let mut seen = Filled::default();
        let (mut next_status, mut last) = (began, 0);
        loop {
            if self.ground.lab.client.page(&ready).await.is_some() {
                seen.took = clock::since(began);
                break;
            }
            let now = clock::monotonic();
            if now.duration_since(began) > self.ground.plan.ready_within {
                bail!(
                    "{} is not ready after {:?}",
                    node.name,
                    self.ground.plan.ready_within
                );
            }
            if now >= next_status {
                next_status = now + STATUS_EVERY;
                let (shards, entries) = self.progress(&node).await;
                seen.told += usize::from(entries > last);
                last = last.max(entries);
                if entries > 0 && seen.said.is_none() {
                    seen.said = said(&self.ground.plan.castor, &node).await;
                }
                if let Some(donor) = donor.filter(|_| !seen.donor_died && shards >= KILL_AT) {
                    self.ground.processes[donor].kill()?;
                    seen.donor_died = true;
                    say(&format!(
                        "{} killed at {shards} of 256 shards",
                        self.ground.names(&[donor])
                    ));
                }
            }
            clock::pause(LOOK_EVERY).await;
        }
        self.ground.load.nemesis(&nemesis, Phase::End);
        seen.held = self
            .held(at)
            .await
            .context("a ready node does not report its number of sessions")?;
        // Sessions that were signed out meanwhile are missing in both.
        let expected = expected.min(self.held(0).await.unwrap_or(expected));
        say(&format!(
            "{} ready after {} ms with {} of {expected} sessions; {}",
            node.name,
            millis(seen.took),
            seen.held,
            seen.said
                .as_deref()
                .unwrap_or("castor status was not asked in time"),
        ));
        if seen.held < expected {
            bail!("{} reported ready too early", node.name);
        }
        if donor.is_some() && !seen.donor_died {
            bail!(
                "{} finished its initial sync before a source could be killed",
                node.name
            );
        }
        Ok(seen)
    }

    /// Shards and entries, as the filling node reports them.
    async fn progress(&self, node: &Node) -> (u64, u64) {
        let status = status(self.ground.lab, node).await.unwrap_or_default();
        let number = |key: &str| status["bootstrap"][key].as_u64().unwrap_or(0);
        (number("shards"), number("entries"))
    }

    /// Sessions at a node.
    async fn held(&self, at: usize) -> Option<u64> {
        let status = status(self.ground.lab, &self.ground.processes[at].node).await?;
        status["tickets"]["tgt"].as_u64()
    }

    async fn filled(&mut self, at: usize, dead: &[usize], filled: &Filled) {
        self.ground.observe(clock::monotonic()).await;
        let checked = self.ground.check(dead).await;
        let donors = self.ground.processes.len() - 1 - dead.len();
        let name = format!(
            "{} synced {} sessions from {donors}{}",
            self.ground.processes[at].node.name,
            filled.held,
            if filled.donor_died {
                " after a source died"
            } else {
                ""
            },
        );
        let mut step = Step::new(name, self.ground.load.window(), checked);
        step.ready_after_ms = Some(millis(filled.took));
        if filled.donor_died {
            step.allowed = self.ground.allowed(self.ground.processes.len());
        }
        let mut step = step.judge();
        if filled.took > self.wanted.within {
            let (took, within) = (millis(filled.took), millis(self.wanted.within));
            let says = format!("ready after {took} ms instead of {within} ms");
            step.failures.push(says);
        }
        if filled.took > TELLS_AFTER && (filled.told < 2 || filled.said.is_none()) {
            let says = "/status or castor status did not show the progress";
            step.failures.push(says.to_owned());
        }
        self.ground.push(step);
    }
}

async fn status(lab: &Lab, node: &Node) -> Option<Value> {
    let call = HttpRequest::get(format!("{}/status", node.ops_url));
    let answer = lab.client.call(call).await.ok()?;
    serde_json::from_slice(&answer.body).ok()
}

/// The line of `castor status` about a node that fills itself.
async fn said(castor: &Path, node: &Node) -> Option<String> {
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
