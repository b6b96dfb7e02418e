//! State and steps that the fault commands for a running cluster share.

use std::time::{Duration, Instant};

use anyhow::bail;

use super::load::BackgroundLoad;
use super::nodes::NodeProcess;
use super::report::{ErrorBudget, FaultReport, FaultStep};
use super::sessions::{self, SessionCheck};
use super::{FaultOptions, time_to_first_login};
use crate::clock;
use crate::cluster::NodeInfo;
use crate::environment::RunEnvironment;
use crate::harness::Harness;
use crate::history::FaultPhase;
use crate::progress::print_status;

/// The load, node processes and completed steps of a fault run.
pub(super) struct FaultRunner<'a> {
    pub(super) harness: &'a Harness,
    pub(super) plan: &'a FaultOptions,
    pub(super) load: BackgroundLoad,
    pub(super) processes: Vec<NodeProcess>,
    pub(super) steps: Vec<FaultStep>,
    /// Describes a session check in progress messages.
    pub(super) describe_scope: fn(&SessionCheck) -> String,
}

impl<'a> FaultRunner<'a> {
    /// Finds the node processes, creates sessions and starts the load.
    pub(super) async fn start(
        harness: &'a Harness,
        plan: &'a FaultOptions,
        min_nodes: usize,
        too_few_message: &'static str,
    ) -> anyhow::Result<Self> {
        harness.preflight().await?;
        let nodes = &harness.cluster.nodes;
        if nodes.len() < min_nodes {
            bail!(too_few_message);
        }
        let processes = nodes.iter().map(NodeProcess::find);
        let processes = processes.collect::<Result<_, _>>()?;
        let users = harness.create_sessions(plan.sessions).await?;
        Ok(Self {
            harness,
            plan,
            load: BackgroundLoad::start(harness, plan, users),
            processes,
            steps: Vec::new(),
            describe_scope: |check| format!("on {}", check.nodes.join(", ")),
        })
    }

    /// Stops the load and returns the report, or the error in `result`.
    pub(super) async fn finish(
        self,
        run: &'static str,
        result: anyhow::Result<()>,
        environment: RunEnvironment,
    ) -> anyhow::Result<FaultReport> {
        let timeline = self.load.timeline();
        self.load.stop().await;
        result?;
        let ended = (timeline, self.harness.stop.completion());
        Ok(FaultReport::new(
            run,
            self.plan,
            self.steps,
            environment,
            ended,
        ))
    }

    /// Measures one step without a fault.
    pub(super) async fn run_baseline(&mut self) {
        self.observe(clock::monotonic()).await;
        let check = self.check_sessions(&[]).await;
        self.record_step(
            FaultStep::new("before any fault", self.load.take_window(), check).evaluate(),
        );
    }

    /// Sends SIGKILL to `victims` and records the step. Returns the name of the fault. With
    /// `keep_open`, the caller must mark its end.
    pub(super) async fn kill(
        &mut self,
        victims: &[usize],
        login_timeout: Duration,
        keep_open: bool,
    ) -> anyhow::Result<String> {
        self.load.take_window();
        let nemesis = format!("kill -9 {}", self.node_names(victims));
        self.load.mark_fault(&nemesis, FaultPhase::Begin);
        for index in victims {
            self.processes[*index].kill()?;
        }
        let killed_at = clock::monotonic();
        let first_login = time_to_first_login(self.harness, killed_at, login_timeout).await;
        self.observe(killed_at).await;
        if !keep_open {
            self.load.mark_fault(&nemesis, FaultPhase::End);
        }
        let check = self.check_sessions(victims).await;
        let mut step = FaultStep::new(nemesis.clone(), self.load.take_window(), check);
        step.budget = self.error_budget(victims.len());
        step.record_login_recovery(killed_at, first_login);
        self.record_step(step.evaluate());
        Ok(nemesis)
    }

    /// Valid tickets may be refused once half of the nodes or more are dead.
    pub(super) fn error_budget(&self, dead: usize) -> ErrorBudget {
        if dead * 2 >= self.processes.len() {
            ErrorBudget::Majority
        } else {
            ErrorBudget::Minority
        }
    }

    pub(super) fn node_names(&self, index: &[usize]) -> String {
        let name = |index: &usize| self.processes[*index].node.name.as_str();
        index.iter().map(name).collect::<Vec<_>>().join(" and ")
    }

    /// Lets the load run until the observation time after `since` has passed.
    pub(super) async fn observe(&self, since: Instant) {
        clock::sleep_until(since + self.plan.observe).await;
    }

    /// Checks all sessions at the nodes that are not among `dead`.
    pub(super) async fn check_sessions(&self, dead: &[usize]) -> SessionCheck {
        let alive = self.processes.iter().enumerate();
        let alive = alive.filter(|(index, _)| !dead.contains(index));
        let alive: Vec<&NodeInfo> = alive.map(|(_, process)| &process.node).collect();
        sessions::check(self.harness, self.load.sessions(), &alive).await
    }

    pub(super) fn record_step(&mut self, step: FaultStep) {
        print_status(&format!(
            "{}: {} sessions {}, {} lost; seen by clients: {}{}",
            step.name,
            step.session_check.sessions,
            (self.describe_scope)(&step.session_check),
            step.session_check.missing(),
            step.window.tally.failure_summary(),
            match step.failures.is_empty() {
                true => "",
                false => " -- FAILED",
            },
        ));
        self.steps.push(step);
    }
}
