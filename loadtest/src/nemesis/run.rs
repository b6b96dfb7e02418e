//! Runs one nemesis against a new cluster and evaluates the result.
//!
//! The verdict combines the history, the load, node readiness and a final session check. All
//! processes are stopped afterwards, even after an error.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use super::expectation::ImpactExpectation;
use super::inject::{FaultInjector, prepare};
use super::readiness::ReadinessWatcher;
use super::report::{NemesisOutcome, NemesisReport};
use super::two_sites::{self, LinkDelaySample, ProxyLoads};
use super::upgrade::wait_for_equal_ticket_counts;
use super::{Nemesis, NemesisOptions};
use crate::check::{self, CheckLimits};
use crate::clock;
use crate::faults::load::LoadWindow;
use crate::faults::races::{RaceCounts, RaceLoad};
use crate::faults::report::millis;
use crate::faults::timeline::FaultTimeline;
use crate::faults::{self, sessions};
use crate::harness::Harness;
use crate::history::{FaultPhase, HistoryHeader, HistoryRecorder};
use crate::impact::{ImpactEvent, UserImpact};
use crate::lock::lock;
use crate::logins::LoginPlan;
use crate::progress::print_status;
use crate::site::cluster::READY_TIMEOUT;
use crate::site::files::node_name;
use crate::site::{TestSite, VirtualHosts};
use crate::verify::FailureKind;

/// Longest time after a fault until all nodes form one cluster again.
pub const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time in which a connected group may have no ready node.
pub const MAX_READINESS_GAP: Duration = Duration::from_secs(1);
const BASELINE_TIME: Duration = Duration::from_secs(3);
/// Longer than the checker's grace period after a fault, so that lasting errors are detected.
const RECOVERY_TIME: Duration = Duration::from_secs(7);
/// How long to wait for the first successful pair after all sessions were lost.
const RELOGIN_TIMEOUT: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The share of races between unaffected nodes that may have no winner, in addition to
/// [`IN_FLIGHT_RACES`].
const MAX_UNDECIDED_PERCENT: u64 = 2;
/// Allows for races that are in flight when the fault starts or ends, or that use a connection it
/// closed.
const IN_FLIGHT_RACES: u64 = 3;
const SERVICE_PATTERN: &str = "http://127.0.0.1/castor-loadtest/app{n}";
const TICKET_LIFETIME_MS: u64 = 10_000;
const SESSION_LIFETIME_MS: u64 = 8 * 3_600_000;

/// Runs each fault of `plan`. Results are added to `report` as they arrive, so an interrupt does
/// not lose them.
///
/// # Errors
/// Fails if a cluster cannot be created. Failures during a fault go into the report.
pub async fn run_all(
    hosts: &VirtualHosts,
    plan: &NemesisOptions,
    dir: &Path,
    report: &Mutex<NemesisReport>,
) -> anyhow::Result<()> {
    for nemesis in &plan.names {
        let (name, help) = nemesis.name_and_help();
        if plan.nodes < nemesis.min_nodes() {
            print_status(&format!("{name} needs {} nodes", nemesis.min_nodes()));
            continue;
        }
        if *nemesis == Nemesis::RollingUpgrade && plan.before.is_none() {
            print_status(&format!(
                "{name} needs --before, the binary of another release"
            ));
            continue;
        }
        print_status(&format!("{name}: {help}"));
        let outcome = run_one(hosts, plan, *nemesis, &dir.join(&name)).await;
        let outcome = outcome.context(name)?;
        print_status(outcome.to_text().trim_end());
        lock(report).push(outcome);
    }
    Ok(())
}

async fn run_one(
    hosts: &VirtualHosts,
    plan: &NemesisOptions,
    nemesis: Nemesis,
    dir: &Path,
) -> anyhow::Result<NemesisOutcome> {
    hosts.switch().heal();
    let spare = usize::from(nemesis.needs_spare_host());
    let counts = [plan.nodes + spare, plan.nodes];
    let mut site = TestSite::create(
        hosts,
        dir,
        &plan.castor,
        counts,
        plan.seed.unwrap_or_default(),
    )?;
    let outcome = match start_cluster(&mut site, plan, nemesis).await {
        Ok(()) => run_on_site(&mut site, plan, nemesis, dir).await,
        Err(error) => Err(error),
    };
    save_logs(plan, nemesis, dir, counts[0]);
    site.stop().await;
    outcome
}

async fn run_on_site(
    site: &mut TestSite<'_>,
    plan: &NemesisOptions,
    nemesis: Nemesis,
    dir: &Path,
) -> anyhow::Result<NemesisOutcome> {
    let members: Vec<usize> = (0..plan.nodes).collect();
    let mut harness = Harness::new(site.cluster(plan.nodes), CALL_TIMEOUT, SERVICE_PATTERN, 3)?;
    let (logins, formed) = form_cluster(site, plan, nemesis, &harness).await?;
    let file = history_file(plan, nemesis, dir);
    let recorder = record_history(&mut harness, &file)?;
    let (load, users) =
        ProxyLoads::start(&harness, plan, nemesis, &load_plan(plan), logins).await?;
    let race = |per_second| {
        RaceLoad::start(
            &harness,
            per_second,
            users,
            nemesis.affected_nodes(plan.nodes),
        )
    };
    let races = plan.races.map(race);
    let set_fault = |active: bool| {
        races
            .iter()
            .for_each(|races| races.set_fault_active(active))
    };
    let readiness = ReadinessWatcher::start(&harness.cluster)?;
    clock::sleep(BASELINE_TIME).await;
    let before = load.take_window();

    let started = clock::monotonic();
    load.begin_fault(&harness.history, &nemesis.name());
    set_fault(true);
    let mut injector = FaultInjector {
        site: &mut *site,
        readiness: &readiness,
        plan,
        harness: &harness,
        link_samples: Vec::new(),
    };
    let injected = injector.inject(nemesis).await;
    let link_samples = injector.link_samples;
    let ended = clock::monotonic();
    let converged = wait_until_converged(site, &members).await;
    let converged_ms = converged.is_ok().then(|| millis(clock::since(ended)));
    set_fault(converged.is_err() || !nemesis.restores_nodes());
    let readiness_gap = readiness.longest_gap();
    load.mark_fault(&harness.history, &nemesis.name(), FaultPhase::End);
    let during = load.take_window();

    let mut after = observe_recovery(nemesis, &load).await;
    let recovered = clock::monotonic();
    let primary = check_primary_ports(site, &members).await;
    let sessions = check_surviving_sessions(nemesis, &harness, &load).await;
    let races = stop_races(races).await;
    let timeline = load.timeline();
    after.merge(load.stop().await);
    drop(readiness);
    recorder.close()?;
    let equal = match nemesis {
        Nemesis::RollingUpgrade => wait_for_equal_ticket_counts(site, &members).await,
        _ => Ok(()),
    };

    let observed = Observations {
        results: vec![formed, injected, converged, primary, equal],
        period: started..recovered,
        before,
        during,
        after,
        sessions,
        readiness_gap,
        converged_ms,
        races,
        timeline,
        link_samples,
    };
    let expectation = ImpactExpectation::new(nemesis, plan, logins);
    OutcomeEvaluator::new(nemesis, plan.nodes).evaluate(&observed, &expectation, &file)
}

/// Waits until the nodes are one cluster, and sets it up for the logins. Nodes that do not find each other fail the run, but
/// get the CAS load, which shows what that does to users.
async fn form_cluster(
    site: &TestSite<'_>,
    plan: &NemesisOptions,
    nemesis: Nemesis,
    harness: &Harness,
) -> anyhow::Result<(Option<LoginPlan>, anyhow::Result<()>)> {
    let members: Vec<usize> = (0..plan.nodes).collect();
    let formed = wait_until_converged(site, &members).await;
    let logins = plan.login_plan(nemesis).filter(|_| formed.is_ok());
    if let Some(logins) = logins {
        logins.register(site, harness).await?;
    }
    Ok((logins, formed.context("before the fault")))
}

fn record_history(harness: &mut Harness, file: &Path) -> anyhow::Result<HistoryRecorder> {
    let lifetimes = HistoryHeader {
        ticket_life_ms: Some(TICKET_LIFETIME_MS),
        session_life_ms: Some(SESSION_LIFETIME_MS),
        ..HistoryHeader::default()
    };
    let recorder = HistoryRecorder::create(file, &harness.cluster, lifetimes)?;
    harness.history = recorder.history();
    Ok(recorder)
}

/// nginx hides a node that never opens its primary port again, so no request would show it.
async fn check_primary_ports(site: &mut TestSite<'_>, members: &[usize]) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + CONVERGENCE_TIMEOUT;
    for index in members {
        let is_open = |status: serde_json::Value| status["primary"] == true;
        while site.has_primary_port(*index)? && !site.status(*index).await.is_ok_and(is_open) {
            if clock::monotonic() > deadline {
                bail!("{} keeps its primary port closed", node_name(*index));
            }
            clock::sleep(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// Collects the results after a fault, then stops all load but CAS. If the fault destroyed all
/// sessions, also waits for a new one to be used.
async fn observe_recovery(nemesis: Nemesis, load: &ProxyLoads) -> LoadWindow {
    clock::sleep(RECOVERY_TIME).await;
    let mut after = load.take_window();
    let deadline = clock::monotonic() + RELOGIN_TIMEOUT;
    while nemesis.loses_all_sessions() && after.pairs == 0 && clock::monotonic() < deadline {
        clock::sleep(Duration::from_secs(1)).await;
        after.merge(load.take_window());
    }
    load.stop_logins();
    after
}

async fn stop_races(races: Option<RaceLoad>) -> Option<RaceCounts> {
    Some(races?.stop().await)
}

/// Checks all sessions on every node, unless the fault is expected to destroy them.
async fn check_surviving_sessions(
    nemesis: Nemesis,
    harness: &Harness,
    load: &ProxyLoads,
) -> sessions::SessionCheck {
    if nemesis.loses_all_sessions() {
        return sessions::SessionCheck::default();
    }
    let nodes: Vec<_> = harness.cluster.nodes.iter().collect();
    sessions::check(harness, load.sessions(), &nodes).await
}

/// The results of a run besides its history.
struct Observations {
    results: Vec<anyhow::Result<()>>,
    /// From the beginning of the fault until the check of all sessions, which is a heavy load of its own.
    period: Range<Instant>,
    before: LoadWindow,
    during: LoadWindow,
    after: LoadWindow,
    sessions: sessions::SessionCheck,
    readiness_gap: Duration,
    converged_ms: Option<u64>,
    races: Option<RaceCounts>,
    timeline: Arc<FaultTimeline>,
    link_samples: Vec<LinkDelaySample>,
}

async fn start_cluster(
    site: &mut TestSite<'_>,
    plan: &NemesisOptions,
    nemesis: Nemesis,
) -> anyhow::Result<()> {
    let members: &[usize] = &Vec::from_iter(0..plan.nodes);
    prepare(plan, nemesis, site)?;
    let hosts = plan.nodes + usize::from(nemesis.needs_spare_host());
    if let Some(logins) = plan.login_plan(nemesis) {
        logins.configure(site, hosts)?;
    }
    for index in members {
        site.start(*index)?;
    }
    for index in members {
        site.wait_until_ready(*index, READY_TIMEOUT).await?;
    }
    if nemesis.has_sites() {
        two_sites::wait_until_zones_known(site, plan.nodes).await?;
        return two_sites::start_proxies(site, plan.nodes).await;
    }
    match nemesis {
        // nginx has the new node from the start, because a reload would close the connections of clients.
        Nemesis::NewNodeFirewall => site.start_proxy(&(0..hosts).collect::<Vec<_>>())?,
        _ => site.start_proxy(members)?,
    }
    site.wait_for_proxy(TestSite::PROXY_PORT).await
}

struct OutcomeEvaluator {
    nemesis: Nemesis,
    nodes: usize,
    failures: Vec<String>,
}

impl OutcomeEvaluator {
    fn new(nemesis: Nemesis, nodes: usize) -> Self {
        Self {
            nemesis,
            nodes,
            failures: Vec::new(),
        }
    }

    fn evaluate(
        mut self,
        observed: &Observations,
        expectation: &ImpactExpectation,
        file: &Path,
    ) -> anyhow::Result<NemesisOutcome> {
        let errors = observed
            .results
            .iter()
            .filter_map(|step| step.as_ref().err());
        self.failures
            .extend(errors.map(|error| format!("{error:#}")));
        self.check_load(observed);
        let impact = self.check_impact(observed, expectation);
        self.check_sessions(&observed.sessions);
        self.check_races(observed.races.as_ref());
        self.check_visits(&observed.link_samples);
        let verdict = self.check_history(file)?;
        if observed.readiness_gap > MAX_READINESS_GAP {
            self.fail("a connected group of nodes had none that was ready");
        }
        let windows = [&observed.before, &observed.during, &observed.after];
        let lost = verdict.b3.beyond;
        Ok(NemesisOutcome {
            nemesis: self.nemesis.name(),
            nodes: self.nodes,
            lost_sessions: if self.nemesis.loses_all_sessions() {
                0
            } else {
                lost
            },
            passed: self.failures.is_empty(),
            failures: self.failures,
            responses: observed.during.tally.correct + observed.during.tally.failure_count(),
            errors_during: observed.during.tally.failure_summary(),
            errors_after: observed.after.tally.failure_summary(),
            pair_time: observed.during.pair_time.clone(),
            correct: windows.iter().map(|window| window.tally.correct).sum(),
            not_ready_ms: millis(observed.readiness_gap),
            converged_ms: observed.converged_ms,
            races: observed.races.clone(),
            link_samples: observed.link_samples.clone(),
            impact,
            verdict,
            timeline: Arc::clone(&observed.timeline),
        })
    }

    fn fail(&mut self, message: impl Into<String>) {
        self.failures.push(message.into());
    }

    fn check_load(&mut self, observed: &Observations) {
        let (before, during, after) = (&observed.before, &observed.during, &observed.after);
        if before.tally.failure_count() > 0 {
            self.fail(format!(
                "before the fault: {}",
                before.tally.failure_summary()
            ));
        }
        let tolerated = if self.nemesis.reloads_proxy() {
            during.tally.count(FailureKind::NoResponse)
        } else {
            0
        };
        let responses = during.tally.correct + during.tally.failure_count();
        let budget = self.nemesis.max_failed_percent();
        let budget = budget.map(|percent| responses * percent / 100 + tolerated);
        if budget.is_some_and(|max| during.tally.failure_count() > max) {
            self.fail(format!(
                "of {responses} requests failed: {}",
                during.tally.failure_summary()
            ));
            self.failures.extend(during.tally.examples.iter().cloned());
        }
        for window in [before, after] {
            if window.pairs == 0 {
                self.fail("no pair succeeded before or after the fault");
            }
        }
        if during.pairs == 0 && !self.nemesis.loses_all_sessions() {
            self.fail("no pair succeeded during the fault");
        }
    }

    fn check_impact(
        &mut self,
        observed: &Observations,
        expectation: &ImpactExpectation,
    ) -> UserImpact {
        let since_fault = observed.during.events.iter().chain(&observed.after.events);
        let applies = |event: &&ImpactEvent| expectation.applies_to(event, observed.period.end);
        let events: Vec<ImpactEvent> = since_fault.filter(applies).copied().collect();
        let violations = expectation.check(&observed.before.events, &events, observed.period.start);
        self.failures.extend(violations);
        UserImpact::from_events(&events, observed.period.start)
    }

    fn check_races(&mut self, races: Option<&RaceCounts>) {
        let Some(races) = races else {
            return;
        };
        if races.won == 0 {
            self.fail("no race was won");
        }
        if races.accepted_twice > 0 {
            self.fail(format!("{} races were won twice", races.accepted_twice));
        }
        if races.refused > 0 && !self.nemesis.may_refuse_tickets(self.nodes) {
            self.fail(format!("in {} races both were refused", races.refused));
        }
        if races.required_failures > max_undecided_races(races.required) {
            self.fail(format!(
                "of {} races that the fault does not touch {} were undecided or not begun",
                races.required, races.required_failures
            ));
        }
    }

    fn check_visits(&mut self, link_samples: &[LinkDelaySample]) {
        for sample in link_samples {
            let tally = &sample.visits.tally;
            if tally.failure_count() > 0 || tally.correct == 0 {
                let (correct, wrong) = (tally.correct, tally.failure_summary());
                let delay = sample.delay_ms;
                self.fail(format!(
                    "visits with a line of {delay} ms: {correct} answers right, wrong: {wrong}"
                ));
            }
        }
    }

    fn check_sessions(&mut self, result: &sessions::SessionCheck) {
        if !result.all_alive() {
            let (lost, unsettled) = (result.lost, result.unsettled);
            self.fail(format!(
                "at the end {lost} sessions lost, {unsettled} not settled"
            ));
        }
    }

    fn check_history(&mut self, file: &Path) -> anyhow::Result<check::CheckVerdict> {
        let unlimited = u64::MAX;
        let limits = CheckLimits {
            refused_max: if self.nemesis.may_refuse_tickets(self.nodes) {
                unlimited
            } else {
                0
            },
            lost_max: if self.nemesis == Nemesis::StartTogether {
                unlimited
            } else {
                0
            },
            ..CheckLimits::default()
        };
        let verdict = check::run(file, &limits)?;
        if !verdict.passed {
            self.failures.extend(verdict.failures.iter().cloned());
            let examples = verdict.examples.values().flatten();
            let bounded = verdict.b1.examples.iter().chain(&verdict.b3.examples);
            let examples = examples.chain(bounded).chain(&verdict.refused_examples);
            self.failures.extend(examples.take(8).cloned());
        }
        Ok(verdict)
    }
}

/// Returns how many of the races that needed a winner may lack one. See docs/internals/claims.md.
fn max_undecided_races(required: u64) -> u64 {
    required * MAX_UNDECIDED_PERCENT / 100 + IN_FLIGHT_RACES
}

/// Waits until each member reports itself and all other members as ready.
///
/// # Errors
/// Fails on timeout, with the membership that each node reported.
pub(crate) async fn wait_until_converged(
    site: &TestSite<'_>,
    members: &[usize],
) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + CONVERGENCE_TIMEOUT;
    loop {
        let mut problems = Vec::new();
        for index in members {
            match site.status(*index).await {
                Ok(status) if sees_all_members(&status, members.len()) => {}
                Ok(status) => problems.push(status["members"].to_string()),
                Err(error) => problems.push(format!("{error:#}")),
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        if clock::monotonic() > deadline {
            bail!(
                "not one cluster after {CONVERGENCE_TIMEOUT:?}: {}",
                problems.join("; ")
            );
        }
        clock::sleep(Duration::from_millis(50)).await;
    }
}

/// The status lists only the other nodes, and may still include one that has left.
fn sees_all_members(status: &serde_json::Value, members: usize) -> bool {
    let others = status["members"].as_array().into_iter().flatten();
    let is_connected =
        |other: &&serde_json::Value| other["state"] == "ready" && other["link"] == true;
    status["state"] == "ready" && others.filter(is_connected).count() + 1 == members
}

fn load_plan(plan: &NemesisOptions) -> faults::FaultOptions {
    faults::FaultOptions {
        castor: plan.castor.clone(),
        sessions: plan.sessions,
        pairs_per_second: plan.rate,
        sign_ins_per_second: 2.0,
        observe: RECOVERY_TIME,
        ready_within: READY_TIMEOUT,
        seed: plan.seed.unwrap_or_default(),
    }
}

fn history_file(plan: &NemesisOptions, nemesis: Nemesis, dir: &Path) -> PathBuf {
    let folder = plan.history.as_deref().unwrap_or(dir);
    folder.join(format!("{}.jsonl", nemesis.name()))
}

/// Copies the logs of the nodes and of nginx next to the histories, if there is a folder for them.
fn save_logs(plan: &NemesisOptions, nemesis: Nemesis, dir: &Path, count: usize) {
    let Some(folder) = &plan.history else {
        return;
    };
    for index in 0..count {
        let node = node_name(index);
        let log = dir.join(&node).join("castor.log");
        let destination = folder.join(format!("{}-{node}.log", nemesis.name()));
        // A node that was never started has no log.
        let _ = std::fs::copy(log, destination);
    }
    for log in ["access", "error"] {
        let destination = folder.join(format!("{}-nginx-{log}.log", nemesis.name()));
        let _ = std::fs::copy(dir.join(format!("nginx/logs/{log}.log")), destination);
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    fn race_failures(nemesis: Nemesis, races: &RaceCounts) -> Vec<String> {
        let mut evaluator = OutcomeEvaluator::new(nemesis, 3);
        evaluator.check_races(Some(races));
        evaluator.failures
    }

    #[test]
    fn races_without_a_winner_are_bounded() {
        let mut races = RaceCounts {
            won: 1_000,
            not_started: 900,
            required: 1_000,
            required_failures: 23,
            ..RaceCounts::default()
        };
        assert!(race_failures(Nemesis::KillOne, &races).is_empty());
        races.required_failures += 1;
        assert_eq!(race_failures(Nemesis::KillOne, &races).len(), 1);
    }

    #[test]
    fn no_fault_exempts_every_race() {
        for nemesis in Nemesis::value_variants() {
            for nodes in nemesis.min_nodes()..=5 {
                let affected = nemesis.affected_nodes(nodes);
                assert!(affected.iter().all(|node| *node < nodes), "{nemesis:?}");
                let recovers = nemesis.restores_nodes() || nemesis.loses_all_sessions();
                assert!(recovers || affected.len() < nodes, "{nemesis:?}");
            }
        }
    }
}
