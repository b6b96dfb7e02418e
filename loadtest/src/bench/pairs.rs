//! `bench pairs`: a ticket is issued on one node and validated at once on another.
//!
//! Promises: each ticket is validated at once; every `replay_every`th is tried again and must be refused.
//! Through the front door the balancer chooses the nodes (round robin, so two successive requests go to
//! two nodes while there are no others); otherwise they are chosen here. Does not: hide waiting times;
//! latencies of a run with a rate count from the moment an operation was due.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::builder::TypedValueParser as _;
use clap::{Args, value_parser};
use serde::Serialize;

use super::Outcome;
use super::load::target::Way;
use super::saturate::round;
use crate::cas;
use crate::clock;
use crate::environment::Environment;
use crate::histogram::Latencies;
use crate::issued::Issued;
use crate::judge::{self, Mistake, Released, Tally};
use crate::lab::Lab;
use crate::person::{Person, validate};
use crate::progress::Progress;
use crate::run::build::{as_f64, per};
use crate::run::rates::PerSecond;
use crate::run::{Run, Table};
use crate::schedule::Schedule;

/// Share of a rate that must be completed, and the extra time for the last answers.
const KEPT: f64 = 0.98;
const PATIENCE_S: f64 = 0.25;

/// What to do.
#[derive(Debug, Clone, Args)]
pub struct Plan {
    /// Number of pairs of a ticket and its validation
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u64).range(1..))]
    pub count: u64,
    /// Workers, each with a session
    #[arg(long, value_name = "N", default_value = "16", value_parser = value_parser!(u16).range(1..=4096).map(usize::from))]
    pub concurrency: usize,
    /// Send requests through the reverse proxy (the default)
    #[arg(long, conflicts_with = "nodes")]
    pub front: bool,
    /// Send requests directly, cycling through every combination of two nodes
    #[arg(long)]
    pub nodes: bool,
    /// Pairs per second (open loop). Without it, as fast as possible
    #[arg(long, value_name = "N")]
    pub rate: Option<f64>,
    /// Replay every Nth ticket, which must fail; 0 disables
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub replay_every: u64,
}

impl Plan {
    fn route(&self) -> Way {
        match self.nodes {
            true => Way::Nodes,
            false => Way::Front,
        }
    }
}

/// What was measured.
#[derive(Debug, Default, Serialize)]
pub struct Details {
    route: Way,
    pairs: u64,
    pairs_per_second: f64,
    concurrency: usize,
    rate: Option<f64>,
    replayed: u64,
    issue: Latencies,
    validate: Latencies,
    pair: Latencies,
    issuers: BTreeMap<String, u64>,
    #[serde(skip)]
    per_second: PerSecond,
    #[serde(skip)]
    seconds: f64,
}

/// The shared state of all workers.
#[derive(Clone, Default)]
struct SharedByWorkers {
    issued: Issued,
    released: Arc<Released>,
}

#[derive(Default)]
struct Worker {
    tally: Tally,
    done: Details,
}

/// Runs the plan.
///
/// # Errors
/// When the cluster is not healthy before the run; wrong answers are in the outcome.
pub async fn run(
    lab: &Lab,
    plan: &Plan,
    environment: Environment,
) -> anyhow::Result<Outcome<Details>> {
    lab.preflight().await?;
    let people = lab.sign_in_many(plan.concurrency.max(1)).await?;
    let progress = Arc::new(Progress::new("pairs", plan.count));
    let schedule = Arc::new(Schedule::new(plan.count, plan.rate).until(&lab.stop));
    let known = SharedByWorkers::default();
    let started = clock::monotonic();
    let mut workers = tokio::task::JoinSet::new();
    for mut person in people {
        let (lab, plan, known) = (lab.clone(), plan.clone(), known.clone());
        let (schedule, progress) = (Arc::clone(&schedule), Arc::clone(&progress));
        workers.spawn(async move {
            let mut worker = Worker::default();
            while let Some(turn) = schedule.turn().await {
                let (pairs, wrong) = (worker.done.pairs, worker.tally.wrong());
                worker
                    .pair(&lab, &plan, &mut person, turn.index, turn.due, &known)
                    .await;
                if worker.done.pairs > pairs {
                    let after = clock::since(started);
                    worker.done.per_second.hit(after);
                }
                progress.wrong(worker.tally.wrong() - wrong);
                progress.tick();
            }
            worker
        });
    }
    let mut all = Worker::default();
    while let Some(worker) = workers.join_next().await {
        all.merge(worker.context("a worker ended")?);
    }
    let seconds = clock::since(started).as_secs_f64();
    progress.finish();
    Ok(all.outcome(lab, plan, seconds, environment))
}

/// The base URLs for issue, validation and replay number `index`.
fn bases(lab: &Lab, route: Way, index: u64) -> [&str; 3] {
    let nodes = u64::try_from(lab.cluster.nodes.len()).unwrap_or(1);
    let at = |step: u64| match route {
        Way::Front => lab.cluster.front.as_str(),
        Way::Nodes => {
            // Every ordered pair of different nodes is used in turn.
            let other = if nodes > 1 {
                step * (1 + index / nodes % (nodes - 1))
            } else {
                0
            };
            let number = usize::try_from((index + other) % nodes).unwrap_or(0);
            lab.cluster.node(number).url.as_str()
        }
    };
    [at(0), at(1), at(2)]
}

impl Worker {
    async fn pair(
        &mut self,
        lab: &Lab,
        plan: &Plan,
        person: &mut Person,
        index: u64,
        due: Instant,
        known: &SharedByWorkers,
    ) {
        let [issue_at, validate_at, replay_at] = bases(lab, plan.route(), index);
        let service = lab.service(index);
        let answer = person.ticket(issue_at, &service).await;
        let answered = clock::monotonic();
        self.done.issue.record(answered.duration_since(due));
        let Some(ticket) = judge::ticket(&mut self.tally, answer) else {
            return;
        };
        if !known.issued.is_new(&ticket) {
            self.tally
                .mistake(Mistake::IssuedTwice, || cas::mask(&ticket));
        }
        if let Some(tag) = cas::issuer_tag(&ticket) {
            *self.done.issuers.entry(tag.to_owned()).or_default() += 1;
        }
        let answer = validate(lab, validate_at, &service, &ticket).await;
        let now = clock::monotonic();
        self.done.validate.record(now.duration_since(answered));
        self.done.pair.record(now.duration_since(due));
        if !judge::validation(&mut self.tally, &answer, &ticket, lab.cluster.principal())
            || !known.released.are_right(&mut self.tally, &answer, &ticket)
        {
            return;
        }
        self.done.pairs += 1;
        if plan.replay_every > 0 && index.is_multiple_of(plan.replay_every) {
            let again = validate(lab, replay_at, &service, &ticket).await;
            judge::replay(&mut self.tally, &again, &ticket);
            self.done.replayed += 1;
        }
    }

    fn merge(&mut self, other: Self) {
        self.tally.merge(other.tally);
        let (all, other) = (&mut self.done, other.done);
        all.issue.merge(&other.issue);
        all.validate.merge(&other.validate);
        all.pair.merge(&other.pair);
        all.pairs += other.pairs;
        all.replayed += other.replayed;
        all.per_second.merge(&other.per_second);
        for (tag, count) in other.issuers {
            *all.issuers.entry(tag).or_default() += count;
        }
    }

    fn outcome(
        self,
        lab: &Lab,
        plan: &Plan,
        seconds: f64,
        environment: Environment,
    ) -> Outcome<Details> {
        let pairs = self.done.pairs;
        let whole = pairs == plan.count || lab.stop.is_set();
        Outcome {
            bench: "pairs",
            passed: self.tally.wrong() == 0 && whole,
            ended: lab.stop.ended(),
            seconds,
            details: Details {
                route: plan.route(),
                pairs_per_second: round(per(pairs, seconds), 1),
                concurrency: plan.concurrency,
                rate: plan.rate,
                seconds,
                ..self.done
            },
            tally: self.tally,
            environment,
        }
    }
}

impl super::Details for Details {
    fn title(&self) -> String {
        format!("Tickets issued and validated, {}", self.route.description())
    }

    fn fill(&self, run: &mut Run) {
        run.figure("pairs_per_second", self.pairs_per_second, "1/s")
            .count("pairs", self.pairs)
            .count("tried_twice", self.replayed)
            .figure("issue_p99", self.issue.percentile_ms(99.0), "ms")
            .figure("validate_p99", self.validate.percentile_ms(99.0), "ms")
            .latency("issue", &self.issue)
            .latency("validate", &self.validate)
            .latency("pair", &self.pair);
        let lasted = Duration::try_from_secs_f64(self.seconds).unwrap_or_default();
        run.sampled("pairs", "1/s", self.per_second.points(lasted));
        let mut issuers = Table::new("Tickets by node", &["issuer", "tickets"]);
        for (tag, count) in &self.issuers {
            issuers.row([tag.as_str().into(), (*count).into()]);
        }
        run.tables.push(issuers);
        if let Some(rate) = self.rate
            && self.seconds > as_f64(self.issue.count()) / (KEPT * rate) + PATIENCE_S
        {
            run.short(format!(
                "completed {}/s of the scheduled {rate}/s: the server or this machine is too slow for {} workers",
                self.pairs_per_second, self.concurrency
            ));
        }
        run.note(match self.rate {
            Some(rate) => format!("Open loop: {rate} pairs a second were due; a latency counts from the moment a pair was due."),
            None => format!("Closed loop: {} workers, each with one request at a time.", self.concurrency),
        });
    }
}

impl fmt::Display for Details {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = self.route.description();
        writeln!(
            f,
            "{} pairs {way}, {} at a time: {} pairs/s; {} tickets tried twice",
            self.pairs, self.concurrency, self.pairs_per_second, self.replayed
        )?;
        writeln!(f, "  issue     {}", self.issue)?;
        writeln!(f, "  validate  {}", self.validate)?;
        writeln!(f, "  pair      {}", self.pair)?;
        let issuers: Vec<String> = self
            .issuers
            .iter()
            .map(|(tag, count)| format!("{tag} {count}"))
            .collect();
        writeln!(f, "  issuers   {}", issuers.join(", "))
    }
}
