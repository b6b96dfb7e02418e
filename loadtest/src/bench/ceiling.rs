//! `bench ceiling`: compares a cluster with bare servers that return the same bytes. The same
//! generator sends the same load in turn to the cluster and to the bare servers: through the same
//! nginx, or, for a single node, directly.
//!
//! Promises: rounds alternate, so that other load on the machine affects both sides; ratios are those
//! of the sums; measurements from before an error are kept. Does not: know how the measured server
//! works.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, value_parser};

use super::constant::Answers;
use super::load::target::{Target, Way};
use super::load::{Effort, Measured, Operation, Plan};
use super::saturate::{Step, report_overload, round, step, table};
use super::stand_in::StandIns;
use super::usage::{self, Group};
use super::{Bed, Goal, share, want};
use crate::clock;
use crate::progress::Progress;
use crate::run::{Kind, Run};
use crate::stop::Stop;

const WARM: Duration = Duration::from_secs(1);
/// Issue and validation through nginx: share of the ceiling, requests per second, and the 99th
/// percentile of validations at half that load, in ms.
const SHARE: f64 = 0.5;
const REQUESTS: f64 = 10_000.0;
const P99_MS: f64 = 10.0;
/// Share of a bare server's rate that one node reaches without nginx.
const SHARE_DIRECT: f64 = 0.7;

/// What to do.
#[derive(Debug, Args)]
pub struct Settings {
    /// The cluster's nginx configuration, also used in front of an equal number of bare servers.
    /// Without it, the load goes directly to the first node
    #[arg(long, value_name = "FILE")]
    pub nginx: Option<PathBuf>,
    /// Alternating rounds of --time seconds per side
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// Parent of the temporary directory
    #[arg(long, value_name = "DIR", default_value = "castor-ceiling")]
    pub folder: PathBuf,
}

/// Both sides of a comparison.
struct Sides {
    cluster: Arc<Target>,
    cluster_groups: Vec<Group>,
    constant: Arc<Target>,
    constant_groups: Vec<Group>,
}

/// The results of both sides.
#[derive(Default)]
struct Both {
    cluster: Measured,
    constant: Measured,
    steps: Vec<Step>,
    /// The error that ended the rounds early.
    broke: Option<anyhow::Error>,
}

/// Compares.
///
/// # Errors
/// When the cluster is not healthy, or the stand-ins cannot be started.
pub async fn run(bed: &Bed, settings: &Settings, effort: Effort) -> anyhow::Result<Run> {
    let began = clock::monotonic();
    let (lab, stop) = (&bed.lab, &bed.lab.stop);
    let way = match settings.nginx {
        Some(_) => Way::Front,
        None => Way::Nodes,
    };
    let cluster = Target::cluster(lab, way, effort.connections).await?;
    let answers = Answers::of(&cluster).await?;
    let stand_ins = StandIns::start(
        &std::path::absolute(&settings.folder)?,
        &answers,
        &lab.cluster,
        settings.nginx.as_deref(),
    )
    .await?;
    let doors = match &stand_ins.front {
        Some(front) => vec![front.clone()],
        None => stand_ins.urls.clone(),
    };
    let mut constant_groups = vec![usage::own()];
    constant_groups.extend(stand_ins.groups());
    let sides = Sides {
        constant: Target::constant(&cluster, doors),
        cluster,
        cluster_groups: bed.groups.clone(),
        constant_groups,
    };
    let title = match way {
        Way::Front => "Issue and validation against the ceiling of nginx",
        Way::Nodes => "One node against a bare handler",
    };
    let mut run = Run::new(Kind::Bench, title, bed.environment.clone());
    let rounds = settings.rounds.max(1);
    let progress = Arc::new(match way {
        Way::Front => {
            let half = WARM + effort.time * 2;
            Progress::timed("ceiling", (WARM + effort.time) * 2 * rounds + half)
        }
        Way::Nodes => Progress::timed("bare server", (WARM + effort.time) * 4 * rounds),
    });
    match way {
        Way::Front => through_nginx(&mut run, &sides, (rounds, effort), &progress, stop).await,
        Way::Nodes => straight(&mut run, &sides, (rounds, effort), &progress, stop).await,
    }
    stand_ins.stop().await;
    progress.finish();
    run.lasted_s = clock::since(began).as_secs_f64();
    Ok(run)
}

async fn through_nginx(
    run: &mut Run,
    sides: &Sides,
    (count, effort): (u32, Effort),
    progress: &Arc<Progress>,
    stop: &Stop,
) {
    let mut plan = effort.plan(Operation::Pair, WARM, progress);
    let mut both = rounds(sides, &plan, count, stop).await;
    plan.rate = Some((both.cluster.rate() / 2.0).max(1.0));
    plan.time = effort.time * 2;
    let mut half = None;
    if both.broke.is_none() && !stop.is_set() {
        match step(&sides.cluster, &plan, &sides.cluster_groups, stop).await {
            Ok(done) => half = Some(done),
            Err(error) => both.broke = Some(error),
        }
    }
    ended(run, &both, stop);
    let requests = both.cluster.rate() * 2.0;
    run.figure("issue_validate_requests", round(requests, 1), "1/s");
    let ceiling = both.constant.rate() * 2.0;
    run.figure("ceiling_requests", round(ceiling, 1), "1/s");
    share(run, "issue_validate_of_ceiling", requests, ceiling, SHARE);
    let least = Goal::AtLeast(REQUESTS);
    want(run, "issue_validate_requests", requests, least);
    judged(run, &both, half.as_ref().map(|half| &half.measured));
    run.latency("pair, at most", &both.cluster.whole);
    if let Some(half) = &half {
        at_half_load(run, half);
    }
    let mut steps = both.steps;
    steps.extend(half);
    run.tables.push(table("Rounds", &steps, Operation::Pair));
}

fn at_half_load(run: &mut Run, half: &Step) {
    let p99 = half.measured.validate.percentile_ms(99.0);
    if p99.is_finite() {
        run.figure("validate_p99_at_half_load", p99, "ms");
    }
    let most = Goal::AtMost(P99_MS);
    want(run, "validate_p99_at_half_load", p99, most);
    let asked = half.measured.asked.percentile_ms(99.0);
    run.figure("validate_p99_from_its_ticket_at_half_load", asked, "ms");
    report_overload(run, half);
    run.latency("issue, half load", &half.measured.issue);
    run.latency("validate, half load", &half.measured.validate);
    run.latency("validate from its ticket, half load", &half.measured.asked);
}

async fn straight(
    run: &mut Run,
    sides: &Sides,
    (count, effort): (u32, Effort),
    progress: &Arc<Progress>,
    stop: &Stop,
) {
    for operation in [Operation::Issue, Operation::Validate] {
        let plan = effort.plan(operation, WARM, progress);
        let both = rounds(sides, &plan, count, stop).await;
        ended(run, &both, stop);
        let name = operation.name();
        let rate = both.cluster.rate();
        run.figure(&format!("{name}_requests"), round(rate, 1), "1/s");
        let bare = both.constant.rate();
        run.figure(&format!("{name}_bare_axum_requests"), round(bare, 1), "1/s");
        let of = format!("{name}_of_bare_axum");
        share(run, &of, rate, bare, SHARE_DIRECT);
        judged(run, &both, None);
        run.latency(name, &both.cluster.whole);
        run.latency(&format!("{name}, bare axum"), &both.constant.whole);
        run.tables.push(table(name, &both.steps, operation));
        if both.broke.is_some() {
            return;
        }
    }
}

fn ended(run: &mut Run, both: &Both, stop: &Stop) {
    run.ended = stop.ended();
    if let Some(error) = &both.broke {
        run.broke_off(error);
    }
}

async fn rounds(sides: &Sides, plan: &Plan, count: u32, stop: &Stop) -> Both {
    let mut both = Both::default();
    for _ in 0..count.max(1) {
        if stop.is_set() {
            break;
        }
        if let Err(error) = one_round(&mut both, sides, plan, stop).await {
            both.broke = Some(error);
            break;
        }
    }
    both
}

async fn one_round(both: &mut Both, sides: &Sides, plan: &Plan, stop: &Stop) -> anyhow::Result<()> {
    let cluster = step(&sides.cluster, plan, &sides.cluster_groups, stop).await?;
    let rate = cluster.measured.rate();
    both.cluster.append(&cluster.measured);
    both.steps.push(cluster);
    if stop.is_set() {
        return Ok(());
    }
    let constant = step(&sides.constant, plan, &sides.constant_groups, stop).await?;
    if let Some(progress) = &plan.progress {
        progress.say(&format!(
            "{}: {rate:.0}/s, constant answers {:.0}/s",
            plan.operation.name(),
            constant.measured.rate()
        ));
    }
    both.constant.append(&constant.measured);
    both.steps.push(constant);
    Ok(())
}

fn judged(run: &mut Run, both: &Both, also: Option<&Measured>) {
    let mut tally = both.cluster.tally.clone();
    tally.merge(both.constant.tally.clone());
    if let Some(also) = also {
        tally.merge(also.tally.clone());
    }
    let verdict: crate::run::Verdict = (&tally).into();
    run.verdict.judged += verdict.judged;
    run.verdict.wrong += verdict.wrong;
    run.verdict.kinds.extend(verdict.kinds);
    run.verdict.examples.extend(verdict.examples);
}

/// The folder of the nginx process in front of a cluster, from its configuration.
///
/// # Errors
/// When nginx does not run there.
pub fn nginx_pid(configuration: &std::path::Path) -> anyhow::Result<u32> {
    let file = configuration.with_file_name("nginx.pid");
    let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    text.trim().parse().context("nginx.pid")
}
