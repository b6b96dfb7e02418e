//! `bench pairs`: requests a ticket from one node and immediately validates it at another.
//!
//! Every Nth ticket is replayed and must be rejected. Behind the reverse proxy, round robin sends
//! consecutive requests to different nodes as long as there is no other traffic. With `--nodes`,
//! the benchmark chooses the nodes. At a fixed rate, latency is measured from the scheduled start.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::builder::TypedValueParser as _;
use clap::{Args, value_parser};
use serde::Serialize;

use super::BenchOutcome;
use super::load::target::RequestRoute;
use super::saturate::round;
use crate::cas;
use crate::clock;
use crate::environment::RunEnvironment;
use crate::harness::Harness;
use crate::histogram::LatencyHistogram;
use crate::issued::IssuedTickets;
use crate::progress::ProgressReporter;
use crate::run::build::{as_f64, rate_over};
use crate::run::rates::PerSecondCounter;
use crate::run::{ReportTable, RunRecord};
use crate::schedule::{RequestSchedule, ScheduleSlot, SlotWorker, WorkerPool};
use crate::verify::{self, ExpectedAttributes, ResponseTally};
use crate::virtual_user::{VirtualUser, validate};

/// The share of the scheduled rate that must be reached, and the time allowed for the last
/// responses.
const MIN_COMPLETED_SHARE: f64 = 0.98;
const GRACE_SECS: f64 = 0.25;

/// The options of `bench pairs`.
#[derive(Debug, Clone, Args)]
pub struct PairsOptions {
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

impl PairsOptions {
    fn route(&self) -> RequestRoute {
        if self.nodes {
            RequestRoute::Nodes
        } else {
            RequestRoute::Proxy
        }
    }
}

/// Results of `bench pairs`.
#[derive(Debug, Default, Serialize)]
pub struct PairsDetails {
    route: RequestRoute,
    pairs: u64,
    pairs_per_second: f64,
    concurrency: usize,
    rate: Option<f64>,
    replayed: u64,
    issue: LatencyHistogram,
    validate: LatencyHistogram,
    pair: LatencyHistogram,
    issuers: BTreeMap<String, u64>,
    #[serde(skip)]
    per_second: PerSecondCounter,
    #[serde(skip)]
    seconds: f64,
}

/// The state that all workers share.
struct PairsBench {
    harness: Harness,
    plan: PairsOptions,
    issued: IssuedTickets,
    attributes: ExpectedAttributes,
    progress: ProgressReporter,
    started: Instant,
}

struct PairsWorker {
    bench: Arc<PairsBench>,
    user: VirtualUser,
    tally: ResponseTally,
    details: PairsDetails,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster is unhealthy at the start. Incorrect responses go into the outcome.
pub async fn run(
    harness: &Harness,
    options: &PairsOptions,
    environment: RunEnvironment,
) -> anyhow::Result<BenchOutcome<PairsDetails>> {
    harness.preflight().await?;
    let users = harness.create_sessions(options.concurrency.max(1)).await?;
    let bench = Arc::new(PairsBench {
        harness: harness.clone(),
        plan: options.clone(),
        issued: IssuedTickets::default(),
        attributes: ExpectedAttributes::default(),
        progress: ProgressReporter::new("pairs", options.count),
        started: clock::monotonic(),
    });
    let workers = users.into_iter().map(|user| PairsWorker {
        bench: Arc::clone(&bench),
        user,
        tally: ResponseTally::default(),
        details: PairsDetails::default(),
    });
    let schedule = RequestSchedule::new(options.rate).with_limit(options.count);
    let pool = WorkerPool::start(schedule.with_stop(harness.stop.clone()), workers);
    let (mut tally, mut details) = (ResponseTally::default(), PairsDetails::default());
    for worker in pool.join().await? {
        tally.merge(worker.tally);
        details.merge(worker.details);
    }
    let seconds = clock::since(bench.started).as_secs_f64();
    bench.progress.finish();
    Ok(BenchOutcome {
        bench: "pairs",
        passed: tally.failure_count() == 0
            && (details.pairs == options.count || harness.stop.is_set()),
        ended: harness.stop.completion(),
        seconds,
        details: PairsDetails {
            route: options.route(),
            pairs_per_second: round(rate_over(details.pairs, seconds), 1),
            concurrency: options.concurrency,
            rate: options.rate,
            seconds,
            ..details
        },
        tally,
        environment,
    })
}

/// Returns the base URLs at which ticket `index` is issued, validated and replayed.
fn select_base_urls(harness: &Harness, route: RequestRoute, index: u64) -> [&str; 3] {
    let nodes = u64::try_from(harness.cluster.nodes.len()).unwrap_or(1);
    let url_at = |step: u64| match route {
        RequestRoute::Proxy => harness.cluster.proxy_url.as_str(),
        RequestRoute::Nodes => {
            // Every ordered pair of different nodes is used in turn.
            let offset = if nodes > 1 {
                step * (1 + index / nodes % (nodes - 1))
            } else {
                0
            };
            let number = usize::try_from((index + offset) % nodes).unwrap_or(0);
            harness.cluster.node(number).url.as_str()
        }
    };
    [url_at(0), url_at(1), url_at(2)]
}

impl SlotWorker for PairsWorker {
    async fn run(&mut self, slot: ScheduleSlot) {
        let before = self.tally.failure_count();
        self.run_pair(slot.index, slot.due).await;
        let progress = &self.bench.progress;
        progress.add_failures(self.tally.failure_count() - before);
        progress.tick();
    }
}

impl PairsWorker {
    async fn run_pair(&mut self, index: u64, due: Instant) {
        let (bench, tally) = (&self.bench, &mut self.tally);
        let (harness, options) = (&bench.harness, &bench.plan);
        let [issue_url, validate_url, replay_url] =
            select_base_urls(harness, options.route(), index);
        let service = harness.service(index);
        let response = self.user.request_ticket(issue_url, &service).await;
        let issued_at = clock::monotonic();
        self.details.issue.record(issued_at.duration_since(due));
        let Some(ticket) = verify::unique_ticket(tally, response, &bench.issued) else {
            return;
        };
        if let Some(tag) = cas::issuer_tag(&ticket) {
            *self.details.issuers.entry(tag.to_owned()).or_default() += 1;
        }
        let response = validate(harness, validate_url, &service, &ticket).await;
        let now = clock::monotonic();
        self.details.validate.record(now.duration_since(issued_at));
        self.details.pair.record(now.duration_since(due));
        if !verify::validation(tally, &response, &ticket, harness.cluster.principal())
            || !bench.attributes.verify(tally, &response, &ticket)
        {
            return;
        }
        self.details.pairs += 1;
        if options.replay_every > 0 && index.is_multiple_of(options.replay_every) {
            let replay = validate(harness, replay_url, &service, &ticket).await;
            verify::replay(tally, &replay, &ticket);
            self.details.replayed += 1;
        }
        self.details.per_second.record(clock::since(bench.started));
    }
}

impl PairsDetails {
    fn merge(&mut self, other: Self) {
        self.issue.merge(&other.issue);
        self.validate.merge(&other.validate);
        self.pair.merge(&other.pair);
        self.pairs += other.pairs;
        self.replayed += other.replayed;
        self.per_second.merge(&other.per_second);
        for (tag, count) in other.issuers {
            *self.issuers.entry(tag).or_default() += count;
        }
    }
}

impl super::BenchDetails for PairsDetails {
    fn title(&self) -> String {
        format!("Tickets issued and validated, {}", self.route.description())
    }

    fn add_to_record(&self, run: &mut RunRecord) {
        run.add_figure("pairs_per_second", self.pairs_per_second, "1/s")
            .add_count("pairs", self.pairs)
            .add_count("tried_twice", self.replayed)
            .add_figure("issue_p99", self.issue.percentile_ms(99.0), "ms")
            .add_figure("validate_p99", self.validate.percentile_ms(99.0), "ms")
            .add_latency("issue", &self.issue)
            .add_latency("validate", &self.validate)
            .add_latency("pair", &self.pair);
        let duration = Duration::try_from_secs_f64(self.seconds).unwrap_or_default();
        run.add_series("pairs", "1/s", self.per_second.points(duration));
        let mut issuers = ReportTable::new("Tickets by node", &["issuer", "tickets"]);
        for (tag, count) in &self.issuers {
            issuers.add_row([tag.as_str().into(), (*count).into()]);
        }
        run.tables.push(issuers);
        if let Some(rate) = self.rate
            && self.seconds > as_f64(self.issue.count()) / (MIN_COMPLETED_SHARE * rate) + GRACE_SECS
        {
            run.note_shortfall(format!(
                "completed {}/s of the scheduled {rate}/s: the server or this machine is too slow for {} workers",
                self.pairs_per_second, self.concurrency
            ));
        }
        run.add_note(match self.rate {
            Some(rate) => format!("Open loop: {rate} pairs a second were due; a latency counts from the moment a pair was due."),
            None => format!("Closed loop: {} workers, each with one request at a time.", self.concurrency),
        });
    }
}

impl fmt::Display for PairsDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let route = self.route.description();
        writeln!(
            f,
            "{} pairs {route}, {} at a time: {} pairs/s; {} tickets tried twice",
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
