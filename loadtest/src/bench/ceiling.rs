//! `bench ceiling`: compares a cluster with baseline servers that return canned responses.
//!
//! Both get the same load, through nginx or, for a single node, directly. Rounds alternate so that
//! background load affects both sides, and ratios are computed over the totals. Measurements taken
//! before an error are kept.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, value_parser};

use super::baseline::BaselineServers;
use super::constant::CannedResponses;
use super::load::target::{LoadTarget, RequestRoute};
use super::load::{LoadOperation, LoadOptions, LoadPlan, LoadResult};
use super::saturate::{LoadStep, report_overload, round, run_step, steps_table};
use super::usage::{self, ProcessGroup};
use super::{BenchContext, Threshold, check_baseline_share, check_threshold};
use crate::clock;
use crate::progress::ProgressReporter;
use crate::run::{RunKind, RunRecord};
use crate::stop::StopSignal;

const WARMUP: Duration = Duration::from_secs(1);
/// Targets for issue and validation through nginx: the share of the baseline rate, requests per
/// second, and the validation p99 at half load.
const MIN_SHARE: f64 = 0.5;
const MIN_REQUEST_RATE: f64 = 10_000.0;
const MAX_P99_MS: f64 = 10.0;
/// The share of the baseline rate that one node should reach without nginx.
const MIN_DIRECT_SHARE: f64 = 0.7;

/// The options of `bench ceiling`.
#[derive(Debug, Args)]
pub struct CeilingOptions {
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

struct ComparisonTargets {
    cluster: Arc<LoadTarget>,
    cluster_groups: Vec<ProcessGroup>,
    baseline: Arc<LoadTarget>,
    baseline_groups: Vec<ProcessGroup>,
}

#[derive(Default)]
struct ComparisonResults {
    cluster: LoadResult,
    baseline: LoadResult,
    steps: Vec<LoadStep>,
    /// The error that ended the rounds early.
    error: Option<anyhow::Error>,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster is unhealthy or the baseline servers do not start.
pub async fn run(
    context: &BenchContext,
    options: &CeilingOptions,
    load_options: LoadOptions,
) -> anyhow::Result<RunRecord> {
    let started = clock::monotonic();
    let (harness, stop) = (&context.harness, &context.harness.stop);
    let route = match options.nginx {
        Some(_) => RequestRoute::Proxy,
        None => RequestRoute::Nodes,
    };
    let cluster = LoadTarget::for_cluster(harness, route, load_options.connections).await?;
    let responses = CannedResponses::capture(&cluster).await?;
    let servers = BaselineServers::start(
        &std::path::absolute(&options.folder)?,
        &responses,
        &harness.cluster,
        options.nginx.as_deref(),
    )
    .await?;
    let base_urls = match &servers.proxy_url {
        Some(proxy_url) => vec![proxy_url.clone()],
        None => servers.urls.clone(),
    };
    let mut baseline_groups = vec![usage::generator_group()];
    baseline_groups.extend(servers.groups());
    let targets = ComparisonTargets {
        baseline: LoadTarget::for_baseline(&cluster, base_urls),
        cluster,
        cluster_groups: context.groups.clone(),
        baseline_groups,
    };
    let title = match route {
        RequestRoute::Proxy => "Issue and validation against the ceiling of nginx",
        RequestRoute::Nodes => "One node against a bare handler",
    };
    let mut run = RunRecord::new(RunKind::Bench, title, context.environment.clone());
    let rounds = options.rounds.max(1);
    let progress = Arc::new(match route {
        RequestRoute::Proxy => {
            let half_load = WARMUP + load_options.time * 2;
            ProgressReporter::timed(
                "ceiling",
                (WARMUP + load_options.time) * 2 * rounds + half_load,
            )
        }
        RequestRoute::Nodes => {
            ProgressReporter::timed("bare server", (WARMUP + load_options.time) * 4 * rounds)
        }
    });
    match route {
        RequestRoute::Proxy => {
            compare_through_nginx(&mut run, &targets, rounds, load_options, &progress, stop).await
        }
        RequestRoute::Nodes => {
            compare_direct(&mut run, &targets, rounds, load_options, &progress, stop).await
        }
    }
    servers.stop().await;
    progress.finish();
    run.duration_secs = clock::since(started).as_secs_f64();
    Ok(run)
}

async fn compare_through_nginx(
    run: &mut RunRecord,
    targets: &ComparisonTargets,
    rounds: u32,
    load_options: LoadOptions,
    progress: &Arc<ProgressReporter>,
    stop: &StopSignal,
) {
    let mut plan = load_options.plan(LoadOperation::Pair, WARMUP, progress);
    let mut results = run_rounds(targets, &plan, rounds, stop).await;
    plan.rate = Some((results.cluster.rate() / 2.0).max(1.0));
    plan.duration = load_options.time * 2;
    let mut half_load = None;
    if results.error.is_none() && !stop.is_set() {
        match run_step(&targets.cluster, &plan, &targets.cluster_groups, stop).await {
            Ok(result) => half_load = Some(result),
            Err(error) => results.error = Some(error),
        }
    }
    record_completion(run, &results, stop);
    let request_rate = results.cluster.rate() * 2.0;
    run.add_figure("issue_validate_requests", round(request_rate, 1), "1/s");
    let baseline_rate = results.baseline.rate() * 2.0;
    run.add_figure("ceiling_requests", round(baseline_rate, 1), "1/s");
    check_baseline_share(
        run,
        "issue_validate_of_ceiling",
        request_rate,
        baseline_rate,
        MIN_SHARE,
    );
    let threshold = Threshold::AtLeast(MIN_REQUEST_RATE);
    check_threshold(run, "issue_validate_requests", request_rate, threshold);
    record_verdict(
        run,
        &results,
        half_load.as_ref().map(|half_load| &half_load.result),
    );
    run.add_latency("pair, at most", &results.cluster.total);
    if let Some(half_load) = &half_load {
        record_half_load(run, half_load);
    }
    let mut steps = results.steps;
    steps.extend(half_load);
    run.tables
        .push(steps_table("Rounds", &steps, LoadOperation::Pair));
}

fn record_half_load(run: &mut RunRecord, half_load: &LoadStep) {
    let p99 = half_load.result.validate.percentile_ms(99.0);
    if p99.is_finite() {
        run.add_figure("validate_p99_at_half_load", p99, "ms");
    }
    let threshold = Threshold::AtMost(MAX_P99_MS);
    check_threshold(run, "validate_p99_at_half_load", p99, threshold);
    let uncorrected = half_load.result.validate_uncorrected.percentile_ms(99.0);
    run.add_figure(
        "validate_p99_from_its_ticket_at_half_load",
        uncorrected,
        "ms",
    );
    report_overload(run, half_load);
    run.add_latency("issue, half load", &half_load.result.issue);
    run.add_latency("validate, half load", &half_load.result.validate);
    run.add_latency(
        "validate from its ticket, half load",
        &half_load.result.validate_uncorrected,
    );
}

async fn compare_direct(
    run: &mut RunRecord,
    targets: &ComparisonTargets,
    rounds: u32,
    load_options: LoadOptions,
    progress: &Arc<ProgressReporter>,
    stop: &StopSignal,
) {
    for operation in [LoadOperation::Issue, LoadOperation::Validate] {
        let plan = load_options.plan(operation, WARMUP, progress);
        let results = run_rounds(targets, &plan, rounds, stop).await;
        record_completion(run, &results, stop);
        let name = operation.name();
        let rate = results.cluster.rate();
        run.add_figure(&format!("{name}_requests"), round(rate, 1), "1/s");
        let baseline = results.baseline.rate();
        run.add_figure(
            &format!("{name}_bare_axum_requests"),
            round(baseline, 1),
            "1/s",
        );
        let figure = format!("{name}_of_bare_axum");
        check_baseline_share(run, &figure, rate, baseline, MIN_DIRECT_SHARE);
        record_verdict(run, &results, None);
        run.add_latency(name, &results.cluster.total);
        run.add_latency(&format!("{name}, bare axum"), &results.baseline.total);
        run.tables
            .push(steps_table(name, &results.steps, operation));
        if results.error.is_some() {
            return;
        }
    }
}

fn record_completion(run: &mut RunRecord, results: &ComparisonResults, stop: &StopSignal) {
    run.ended = stop.completion();
    if let Some(error) = &results.error {
        run.record_abort(error);
    }
}

async fn run_rounds(
    targets: &ComparisonTargets,
    plan: &LoadPlan,
    rounds: u32,
    stop: &StopSignal,
) -> ComparisonResults {
    let mut results = ComparisonResults::default();
    for _ in 0..rounds.max(1) {
        if stop.is_set() {
            break;
        }
        if let Err(error) = run_round(&mut results, targets, plan, stop).await {
            results.error = Some(error);
            break;
        }
    }
    results
}

async fn run_round(
    results: &mut ComparisonResults,
    targets: &ComparisonTargets,
    plan: &LoadPlan,
    stop: &StopSignal,
) -> anyhow::Result<()> {
    let cluster = run_step(&targets.cluster, plan, &targets.cluster_groups, stop).await?;
    let rate = cluster.result.rate();
    results.cluster.append(&cluster.result);
    results.steps.push(cluster);
    if stop.is_set() {
        return Ok(());
    }
    let baseline = run_step(&targets.baseline, plan, &targets.baseline_groups, stop).await?;
    if let Some(progress) = &plan.progress {
        progress.println(&format!(
            "{}: {rate:.0}/s, constant answers {:.0}/s",
            plan.operation.name(),
            baseline.result.rate()
        ));
    }
    results.baseline.append(&baseline.result);
    results.steps.push(baseline);
    Ok(())
}

fn record_verdict(run: &mut RunRecord, results: &ComparisonResults, extra: Option<&LoadResult>) {
    let mut tally = results.cluster.tally.clone();
    tally.merge(results.baseline.tally.clone());
    if let Some(extra) = extra {
        tally.merge(extra.tally.clone());
    }
    let verdict: crate::run::RunVerdict = (&tally).into();
    run.verdict.verified += verdict.verified;
    run.verdict.wrong += verdict.wrong;
    run.verdict.kinds.extend(verdict.kinds);
    run.verdict.examples.extend(verdict.examples);
}

/// Reads `nginx.pid` from the directory of the configuration file.
///
/// # Errors
/// Fails if the file is missing or invalid.
pub fn read_nginx_pid(config_file: &std::path::Path) -> anyhow::Result<u32> {
    let file = config_file.with_file_name("nginx.pid");
    let text = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    text.trim().parse().context("nginx.pid")
}
