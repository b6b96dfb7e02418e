//! Runs one fault, from a new cluster to the verdict.
//!
//! Promises: all started processes are stopped, even after an error; the history, the load, the
//! readiness and the sessions at the end decide whether the run passed. Does not: create hosts.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};

use super::expectation::Expectation;
use super::inject::{Injection, prepare};
use super::ready::Watch;
use super::report::{Outcome, Report};
use super::sites::{self, Line, Loads};
use super::upgrade::until_equal;
use super::{Nemesis, Plan};
use crate::check::{self, Limits};
use crate::clock;
use crate::faults::course::Course;
use crate::faults::load::Window;
use crate::faults::races::{Ended, Races};
use crate::faults::report::millis;
use crate::faults::{self, sessions};
use crate::history::{Header, Phase, Recorder};
use crate::impact::{Event, Impact};
use crate::judge::Mistake;
use crate::lab::Lab;
use crate::lock::lock;
use crate::logins::LoginPlan;
use crate::progress::say;
use crate::site::cluster::READY_WITHIN;
use crate::site::files::node_name;
use crate::site::{Hosts, Site};

/// Longest time after a fault until all nodes form one cluster again.
pub const CONVERGED_WITHIN: Duration = Duration::from_secs(10);
/// Longest time in which a connected group may have no ready node.
pub const NOT_READY_MAX: Duration = Duration::from_secs(1);
const BEFORE: Duration = Duration::from_secs(3);
/// Longer than the checker's tolerance after a fault, so that lasting mistakes show.
const AFTER: Duration = Duration::from_secs(7);
/// Longest time until somebody uses an application again after all sessions were lost.
const AGAIN_WITHIN: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// Of a hundred races without an excuse, this many may end without an accepted request, and
/// [`LEFT_OVER`] more.
const UNWON_PERCENT_MAX: u64 = 2;
/// Races that are under way when the fault begins or ends, or use a connection that it has closed.
const LEFT_OVER: u64 = 3;
const SERVICE: &str = "http://127.0.0.1/castor-loadtest/app{n}";
const TICKET_LIFE_MS: u64 = 10_000;
const SESSION_LIFE_MS: u64 = 8 * 3_600_000;

/// Runs all of `plan` in `hosts`, with files in `dir`; each result goes into `report` at once, so that
/// it is not lost when the run is stopped.
///
/// # Errors
/// When a cluster cannot be created at all; mistakes during a fault are in the report.
pub async fn all(
    hosts: &Hosts,
    plan: &Plan,
    dir: &Path,
    report: &Mutex<Report>,
) -> anyhow::Result<()> {
    for nemesis in &plan.names {
        let (name, does) = nemesis.name_and_help();
        if plan.nodes < nemesis.nodes_min() {
            say(&format!("{name} needs {} nodes", nemesis.nodes_min()));
            continue;
        }
        if *nemesis == Nemesis::RollingUpgrade && plan.before.is_none() {
            say(&format!(
                "{name} needs --before, the binary of another release"
            ));
            continue;
        }
        say(&format!("{name}: {does}"));
        let outcome = one(hosts, plan, *nemesis, &dir.join(&name)).await;
        let outcome = outcome.context(name)?;
        say(outcome.text().trim_end());
        lock(report).push(outcome);
    }
    Ok(())
}

async fn one(hosts: &Hosts, plan: &Plan, nemesis: Nemesis, dir: &Path) -> anyhow::Result<Outcome> {
    hosts.switch().heal();
    let spare = usize::from(nemesis.needs_spare_host());
    let counts = [plan.nodes + spare, plan.nodes];
    let mut site = Site::make(
        hosts,
        dir,
        &plan.castor,
        counts,
        plan.seed.unwrap_or_default(),
    )?;
    let outcome = match bring_up(&mut site, plan, nemesis).await {
        Ok(()) => in_site(&mut site, plan, nemesis, dir).await,
        Err(error) => Err(error),
    };
    keep_logs(plan, nemesis, dir, counts[0]);
    site.stop().await;
    outcome
}

async fn in_site(
    site: &mut Site<'_>,
    plan: &Plan,
    nemesis: Nemesis,
    dir: &Path,
) -> anyhow::Result<Outcome> {
    let members: Vec<usize> = (0..plan.nodes).collect();
    let mut lab = Lab::of(site.cluster(plan.nodes), CALL_TIMEOUT, SERVICE, 3)?;
    let (logins, formed) = form_cluster(site, plan, nemesis, &lab).await?;
    let file = history_file(plan, nemesis, dir);
    let recorder = record_history(&mut lab, &file)?;
    let (load, people) = Loads::start(&lab, plan, nemesis, &load_plan(plan), logins).await?;
    let race = |per_second| Races::start(&lab, per_second, people, nemesis.touches(plan.nodes));
    let races = plan.races.map(race);
    let faulty = |is: bool| races.iter().for_each(|races| races.faulty(is));
    let watch = Watch::start(&lab.cluster)?;
    clock::pause(BEFORE).await;
    let calm = load.window();

    let began = clock::monotonic();
    load.begin(&lab.history, &nemesis.name());
    faulty(true);
    let mut injection = Injection {
        site: &mut *site,
        watch: &watch,
        plan,
        lab: &lab,
        lines: Vec::new(),
    };
    let injected = injection.inject(nemesis).await;
    let lines = injection.lines;
    let ended = clock::monotonic();
    let converged = until_converged(site, &members).await;
    let converged_ms = converged.is_ok().then(|| millis(clock::since(ended)));
    faulty(converged.is_err() || !nemesis.restores());
    let not_ready = watch.longest_gap();
    load.mark(&lab.history, &nemesis.name(), Phase::End);
    let during = load.window();

    let mut after = calm_again(nemesis, &load).await;
    let recovered = clock::monotonic();
    let primary = check_primary_ports(site, &members).await;
    let checked = still_there(nemesis, &lab, &load).await;
    let races = stopped(races).await;
    let course = load.course();
    after.merge(load.stop().await);
    drop(watch);
    recorder.close()?;
    let equal = match nemesis {
        Nemesis::RollingUpgrade => until_equal(site, &members).await,
        _ => Ok(()),
    };

    let seen = Seen {
        results: vec![formed, injected, converged, primary, equal],
        observed: began..recovered,
        calm,
        during,
        after,
        checked,
        not_ready,
        converged_ms,
        races,
        course,
        lines,
    };
    let expectation = Expectation::new(nemesis, plan, logins);
    Judged::new(nemesis, plan.nodes).outcome(&seen, &expectation, &file)
}

/// Waits until the nodes are one cluster, and sets it up for the logins. Nodes that do not find each other fail the run, but
/// get the CAS load, which shows what that does to users.
async fn form_cluster(
    site: &Site<'_>,
    plan: &Plan,
    nemesis: Nemesis,
    lab: &Lab,
) -> anyhow::Result<(Option<LoginPlan>, anyhow::Result<()>)> {
    let members: Vec<usize> = (0..plan.nodes).collect();
    let formed = until_converged(site, &members).await;
    let logins = plan.login_plan(nemesis).filter(|_| formed.is_ok());
    if let Some(logins) = logins {
        logins.register(site, lab).await?;
    }
    Ok((logins, formed.context("before the fault")))
}

fn record_history(lab: &mut Lab, file: &Path) -> anyhow::Result<Recorder> {
    let lives = Header {
        ticket_life_ms: Some(TICKET_LIFE_MS),
        session_life_ms: Some(SESSION_LIFE_MS),
        ..Header::default()
    };
    let recorder = Recorder::create(file, &lab.cluster, lives)?;
    lab.history = recorder.history();
    Ok(recorder)
}

/// nginx hides a node that never opens its primary port again, so no request would show it.
async fn check_primary_ports(site: &mut Site<'_>, members: &[usize]) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + CONVERGED_WITHIN;
    for index in members {
        let is_open = |status: serde_json::Value| status["primary"] == true;
        while site.has_primary_port(*index)? && !site.status(*index).await.is_ok_and(is_open) {
            if clock::monotonic() > deadline {
                bail!("{} keeps its primary port closed", node_name(*index));
            }
            clock::pause(Duration::from_millis(50)).await;
        }
    }
    Ok(())
}

/// The first results after a fault. If it has ended all sessions, somebody has signed in again by then. Only the CAS load
/// goes on afterwards.
async fn calm_again(nemesis: Nemesis, load: &Loads) -> Window {
    clock::pause(AFTER).await;
    let mut after = load.window();
    let limit = clock::monotonic() + AGAIN_WITHIN;
    while nemesis.forgets() && after.pairs == 0 && clock::monotonic() < limit {
        clock::pause(Duration::from_secs(1)).await;
        after.merge(load.window());
    }
    load.end_logins();
    after
}

async fn stopped(races: Option<Races>) -> Option<Ended> {
    Some(races?.stop().await)
}

/// Looks for the sessions on every node, unless the fault has ended them.
async fn still_there(nemesis: Nemesis, lab: &Lab, load: &Loads) -> sessions::Checked {
    if nemesis.forgets() {
        return sessions::Checked::default();
    }
    let nodes: Vec<_> = lab.cluster.nodes.iter().collect();
    sessions::check(lab, load.sessions(), &nodes).await
}

/// The results of a run besides its history.
struct Seen {
    results: Vec<anyhow::Result<()>>,
    /// From the beginning of the fault until the check of all sessions, which is a heavy load of its own.
    observed: Range<Instant>,
    calm: Window,
    during: Window,
    after: Window,
    checked: sessions::Checked,
    not_ready: Duration,
    converged_ms: Option<u64>,
    races: Option<Ended>,
    course: Arc<Course>,
    lines: Vec<Line>,
}

async fn bring_up(site: &mut Site<'_>, plan: &Plan, nemesis: Nemesis) -> anyhow::Result<()> {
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
        site.until_ready(*index, READY_WITHIN).await?;
    }
    if nemesis.has_sites() {
        sites::until_known(site, plan.nodes).await?;
        return sites::fronts(site, plan.nodes).await;
    }
    match nemesis {
        // nginx has the new node from the start, because a reload would close the connections of clients.
        Nemesis::NewNodeFirewall => site.front(&(0..hosts).collect::<Vec<_>>())?,
        _ => site.front(members)?,
    }
    site.until_front(Site::FRONT).await
}

struct Judged {
    nemesis: Nemesis,
    nodes: usize,
    failures: Vec<String>,
}

impl Judged {
    fn new(nemesis: Nemesis, nodes: usize) -> Self {
        Self {
            nemesis,
            nodes,
            failures: Vec::new(),
        }
    }

    fn outcome(
        mut self,
        seen: &Seen,
        expectation: &Expectation,
        file: &Path,
    ) -> anyhow::Result<Outcome> {
        let errors = seen.results.iter().filter_map(|step| step.as_ref().err());
        self.failures
            .extend(errors.map(|error| format!("{error:#}")));
        self.load(seen);
        let impact = self.judge_impact(seen, expectation);
        self.lost(&seen.checked);
        self.races(seen.races.as_ref());
        self.visits(&seen.lines);
        let verdict = self.history(file)?;
        if seen.not_ready > NOT_READY_MAX {
            self.fail("a connected group of nodes had none that was ready");
        }
        let windows = [&seen.calm, &seen.during, &seen.after];
        let lost = verdict.b3.beyond;
        Ok(Outcome {
            nemesis: self.nemesis.name(),
            nodes: self.nodes,
            lost: if self.nemesis.forgets() { 0 } else { lost },
            passed: self.failures.is_empty(),
            failures: self.failures,
            answers: seen.during.tally.right + seen.during.tally.wrong(),
            clients: seen.during.tally.mistakes_text(),
            clients_after: seen.after.tally.mistakes_text(),
            pair_time: seen.during.pair_time.clone(),
            right: windows.iter().map(|window| window.tally.right).sum(),
            not_ready_ms: millis(seen.not_ready),
            converged_ms: seen.converged_ms,
            races: seen.races.clone(),
            lines: seen.lines.clone(),
            impact,
            verdict,
            course: Arc::clone(&seen.course),
        })
    }

    fn fail(&mut self, says: impl Into<String>) {
        self.failures.push(says.into());
    }

    fn load(&mut self, seen: &Seen) {
        let (calm, during, after) = (&seen.calm, &seen.during, &seen.after);
        if calm.tally.wrong() > 0 {
            self.fail(format!("before the fault: {}", calm.tally.mistakes_text()));
        }
        let forgiven = match self.nemesis.reloads_front() {
            true => during.tally.count(Mistake::Unanswered),
            false => 0,
        };
        let answers = during.tally.right + during.tally.wrong();
        let may_fail = self.nemesis.failed_percent_max();
        let may_fail = may_fail.map(|percent| answers * percent / 100 + forgiven);
        if may_fail.is_some_and(|most| during.tally.wrong() > most) {
            self.fail(format!(
                "of {answers} requests failed: {}",
                during.tally.mistakes_text()
            ));
            self.failures.extend(during.tally.examples.iter().cloned());
        }
        for window in [calm, after] {
            if window.pairs == 0 {
                self.fail("no pair succeeded before or after the fault");
            }
        }
        if during.pairs == 0 && !self.nemesis.forgets() {
            self.fail("no pair succeeded during the fault");
        }
    }

    fn judge_impact(&mut self, seen: &Seen, expectation: &Expectation) -> Impact {
        let since_fault = seen.during.events.iter().chain(&seen.after.events);
        let applies = |event: &&Event| expectation.applies_to(event, seen.observed.end);
        let events: Vec<Event> = since_fault.filter(applies).copied().collect();
        let violations = expectation.check(&seen.calm.events, &events, seen.observed.start);
        self.failures.extend(violations);
        Impact::count(&events, seen.observed.start)
    }

    fn races(&mut self, races: Option<&Ended>) {
        let Some(races) = races else {
            return;
        };
        if races.won == 0 {
            self.fail("no race was won");
        }
        if races.twice > 0 {
            self.fail(format!("{} races were won twice", races.twice));
        }
        if races.refused > 0 && !self.nemesis.may_refuse(self.nodes) {
            self.fail(format!("in {} races both were refused", races.refused));
        }
        if races.unexcused > unwon_max(races.due) {
            self.fail(format!(
                "of {} races that the fault does not touch {} were undecided or not begun",
                races.due, races.unexcused
            ));
        }
    }

    fn visits(&mut self, lines: &[Line]) {
        for line in lines {
            let tally = &line.visits.tally;
            if tally.wrong() > 0 || tally.right == 0 {
                let (right, wrong) = (tally.right, tally.mistakes_text());
                let delay = line.delay_ms;
                self.fail(format!(
                    "visits with a line of {delay} ms: {right} answers right, wrong: {wrong}"
                ));
            }
        }
    }

    fn lost(&mut self, checked: &sessions::Checked) {
        if !checked.all_alive() {
            let (lost, unsettled) = (checked.lost, checked.unsettled);
            self.fail(format!(
                "at the end {lost} sessions lost, {unsettled} not settled"
            ));
        }
    }

    fn history(&mut self, file: &Path) -> anyhow::Result<check::Verdict> {
        let many = u64::MAX;
        let limits = Limits {
            refused_max: if self.nemesis.may_refuse(self.nodes) {
                many
            } else {
                0
            },
            lost_max: if self.nemesis == Nemesis::StartTogether {
                many
            } else {
                0
            },
            ..Limits::default()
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

/// How many of this many races without an excuse may end without an accepted request
/// (docs/internals/claims.md).
fn unwon_max(due: u64) -> u64 {
    due * UNWON_PERCENT_MAX / 100 + LEFT_OVER
}

/// Waits until each of `members` reports that it and all others are ready, and knows as many.
///
/// # Errors
/// When that takes too long, with what they say.
pub(crate) async fn until_converged(site: &Site<'_>, members: &[usize]) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + CONVERGED_WITHIN;
    loop {
        let mut says = Vec::new();
        for index in members {
            match site.status(*index).await {
                Ok(status) if is_whole(&status, members.len()) => {}
                Ok(status) => says.push(status["members"].to_string()),
                Err(error) => says.push(format!("{error:#}")),
            }
        }
        if says.is_empty() {
            return Ok(());
        }
        if clock::monotonic() > deadline {
            bail!(
                "not one cluster after {CONVERGED_WITHIN:?}: {}",
                says.join("; ")
            );
        }
        clock::pause(Duration::from_millis(50)).await;
    }
}

/// `members` in the answer has the other nodes; a node that has left may still be among them.
fn is_whole(status: &serde_json::Value, members: usize) -> bool {
    let others = status["members"].as_array().into_iter().flatten();
    let near = |other: &&serde_json::Value| other["state"] == "ready" && other["link"] == true;
    status["state"] == "ready" && others.filter(near).count() + 1 == members
}

fn load_plan(plan: &Plan) -> faults::Plan {
    faults::Plan {
        castor: plan.castor.clone(),
        sessions: plan.sessions,
        pairs_per_second: plan.rate,
        sign_ins_per_second: 2.0,
        observe: AFTER,
        ready_within: READY_WITHIN,
        seed: plan.seed.unwrap_or_default(),
    }
}

fn history_file(plan: &Plan, nemesis: Nemesis, dir: &Path) -> PathBuf {
    let folder = plan.history.as_deref().unwrap_or(dir);
    folder.join(format!("{}.jsonl", nemesis.name()))
}

/// Copies the logs of the nodes and of nginx next to the histories, if there is a folder for them.
fn keep_logs(plan: &Plan, nemesis: Nemesis, dir: &Path, count: usize) {
    let Some(folder) = &plan.history else {
        return;
    };
    for index in 0..count {
        let node = node_name(index);
        let log = dir.join(&node).join("castor.log");
        let kept = folder.join(format!("{}-{node}.log", nemesis.name()));
        // A node that was never started has no log.
        let _ = std::fs::copy(log, kept);
    }
    for log in ["access", "error"] {
        let kept = folder.join(format!("{}-nginx-{log}.log", nemesis.name()));
        let _ = std::fs::copy(dir.join(format!("nginx/logs/{log}.log")), kept);
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum as _;

    use super::*;

    fn judged(nemesis: Nemesis, races: &Ended) -> Vec<String> {
        let mut judged = Judged::new(nemesis, 3);
        judged.races(Some(races));
        judged.failures
    }

    #[test]
    fn races_without_a_winner_are_bounded() {
        let mut races = Ended {
            won: 1_000,
            not_begun: 900,
            due: 1_000,
            unexcused: 23,
            ..Ended::default()
        };
        assert!(judged(Nemesis::KillOne, &races).is_empty());
        races.unexcused += 1;
        assert_eq!(judged(Nemesis::KillOne, &races).len(), 1);
    }

    #[test]
    fn no_fault_excuses_every_race() {
        for nemesis in Nemesis::value_variants() {
            for nodes in nemesis.nodes_min()..=5 {
                let touched = nemesis.touches(nodes);
                assert!(touched.iter().all(|node| *node < nodes), "{nemesis:?}");
                let later = nemesis.restores() || nemesis.forgets();
                assert!(later || touched.len() < nodes, "{nemesis:?}");
            }
        }
    }
}
