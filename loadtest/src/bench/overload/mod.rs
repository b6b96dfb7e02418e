//! `bench overload`: offers three nodes with a CPU quota several times their capacity.
//!
//! The quota makes the nodes the bottleneck, although nginx and the generator share their machine.
//! [`scale_out`] uses the same setup to compare cluster sizes.

mod cluster;
mod figures;
pub mod generator;
mod health;
mod phase;
mod pool;
pub mod samples;
pub mod scale_out;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};

use super::record_end;
use crate::cli::parsers::{decimal, seconds};
use crate::clock;
use crate::environment::RunEnvironment;
use crate::run::build::as_u64;
use crate::run::{RunKind, RunRecord};
use crate::stop::StopSignal;
use cluster::{CATCH_UP_TIME, LimitedCluster, Peak, QuotaOptions, WARMUP};
use figures::OverloadPhases;
use health::HealthWatcher;
use samples::Operation;

const NODES: usize = 3;
/// The pairs that go on beside a burst or logins, as a share of their peak.
const LIGHT_LOAD: f64 = 0.2;
/// One second's worth of the peak arrives within this time.
const BURST_TIME: Duration = Duration::from_millis(100);
const BURST_PHASE_TIME: Duration = Duration::from_secs(4);
/// Connections are opened in advance for the arrivals of this many seconds.
const PRECONNECT_SECS: f64 = 3.0;

/// The options of `bench overload`.
#[derive(Debug, Args)]
pub struct OverloadOptions {
    #[command(flatten)]
    quota: QuotaOptions,
    /// What to measure after the peak
    #[arg(
        long,
        value_name = "NAME,NAME",
        value_delimiter = ',',
        default_value = "below,tickets,logins"
    )]
    parts: Vec<OverloadPart>,
    /// The overloads, as multiples of the peak. Logins get only the highest
    #[arg(long, value_name = "N,N", value_delimiter = ',', default_value = "2,5", value_parser = decimal(1.0..=100.0))]
    factor: Vec<f64>,
    /// The load below capacity and after an overload, as a share of the peak
    #[arg(long, value_name = "SHARE", default_value = "0.7", value_parser = decimal(0.01..=1.0))]
    load: f64,
    /// Duration of each overload, and of the load below capacity
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds(4..=600))]
    time: Duration,
    /// Duration of the load after each overload
    #[arg(long, value_name = "SECONDS", default_value = "15", value_parser = seconds(3..=600))]
    recovery: Duration,
}

impl OverloadOptions {
    fn max_factor(&self) -> f64 {
        self.factor.iter().copied().fold(1.0, f64::max)
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum OverloadPart {
    /// A load below capacity, and a burst
    Below,
    /// An overload of pairs
    Tickets,
    /// An overload of password logins, while users with a session go on
    Logins,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the cluster does not start. Later errors and incorrect responses go into the record.
pub async fn run(
    options: &OverloadOptions,
    stop: &StopSignal,
    environment: RunEnvironment,
) -> anyhow::Result<RunRecord> {
    let mut run = run_release(options, &options.quota.castor, stop, environment.clone()).await?;

    if let Some(program) = options.quota.before.as_ref().filter(|_| !stop.is_set()) {
        match run_release(options, program, stop, environment).await {
            Ok(before) => figures::record_before(&mut run, before),
            Err(error) => {
                run.record_abort(&error);
            }
        }
    }
    Ok(run)
}

async fn run_release(
    options: &OverloadOptions,
    program: &Path,
    stop: &StopSignal,
    environment: RunEnvironment,
) -> anyhow::Result<RunRecord> {
    let title = format!(
        "Overload of {NODES} nodes with {} CPUs each",
        options.quota.cpu
    );
    let mut run = RunRecord::new(RunKind::Bench, title, environment);
    let mut cluster = LimitedCluster::start(&options.quota, program, NODES, stop).await?;
    let (started, watcher) = (clock::monotonic(), HealthWatcher::start(cluster.harness()));
    let result = run_parts(&mut cluster, options, &mut run).await;
    record_end(&mut run, started, stop);
    watcher.finish(&mut run).await;
    figures::record_details(&mut run, &cluster, started);
    cluster.stop().await;
    if let Err(error) = result {
        run.record_abort(&error);
    }
    Ok(run)
}

async fn run_parts(
    cluster: &mut LimitedCluster<'_>,
    options: &OverloadOptions,
    run: &mut RunRecord,
) -> anyhow::Result<()> {
    let pairs = cluster.find_peak(Operation::Pair, 0.0).await?;
    figures::record_peak(run, cluster, Operation::Pair, &pairs);
    for part in &options.parts {
        if cluster.harness().stop.is_set() {
            break;
        }
        match part {
            OverloadPart::Below => {
                run_below_capacity(cluster, options, pairs.rate, run).await?;
                catch_up(cluster, options).await?;
            }
            OverloadPart::Tickets => {
                for &factor in &options.factor {
                    let phases =
                        run_overload(cluster, options, Operation::Pair, factor, &pairs, 0.0)
                            .await?;
                    phases.record(run, cluster);
                    catch_up(cluster, options).await?;
                }
            }
            OverloadPart::Logins => {
                let light = LIGHT_LOAD * pairs.rate;
                let logins = cluster.find_peak(Operation::Login, light).await?;
                figures::record_peak(run, cluster, Operation::Login, &logins);

                let factor = options.max_factor();
                let phases =
                    run_overload(cluster, options, Operation::Login, factor, &logins, light)
                        .await?;
                phases.record(run, cluster);
                catch_up(cluster, options).await?;
            }
        }
    }
    Ok(())
}

/// Verifies the sessions without the quota, so that the next load inherits no backlog.
async fn catch_up(cluster: &LimitedCluster<'_>, options: &OverloadOptions) -> anyhow::Result<()> {
    cluster.set_quota(None)?;
    cluster.generator.verify_sessions(CATCH_UP_TIME).await?;
    cluster.set_quota(Some(options.quota.cpu))
}

async fn run_below_capacity(
    cluster: &mut LimitedCluster<'_>,
    options: &OverloadOptions,
    peak: f64,
    run: &mut RunRecord,
) -> anyhow::Result<()> {
    let generator = Arc::clone(&cluster.generator);
    let offer = |share: f64, time| generator.offer(Operation::Pair, share * peak, time);
    let steady = cluster
        .measure("steady", options.time, offer(options.load, options.time))
        .await;
    generator.drain().await;
    preconnect(cluster, peak).await?;
    offer(LIGHT_LOAD, WARMUP).await;
    let burst = offer(BURST_TIME.as_secs_f64().recip(), BURST_TIME);
    let load = async { tokio::join!(burst, offer(LIGHT_LOAD, BURST_PHASE_TIME)) };
    let burst = cluster.measure("burst", BURST_PHASE_TIME, load).await;
    generator.drain().await;
    if cluster.harness().stop.is_set() {
        return Ok(());
    }
    for phase in [steady, burst] {
        let failed = phase
            .select(&generator.log().samples, Operation::Pair)
            .count_failures();
        run.add_count(&format!("{}_failures", phase.name), failed);
        if failed > 0 {
            run.fail(format!(
                "{}: {failed} pairs were shed or failed below capacity",
                phase.name
            ));
        }
    }
    Ok(())
}

/// Offers an overload and then a normal load. Meanwhile `background` further pairs arrive each
/// second.
async fn run_overload(
    cluster: &mut LimitedCluster<'_>,
    options: &OverloadOptions,
    operation: Operation,
    factor: f64,
    peak: &Peak,
    background: f64,
) -> anyhow::Result<OverloadPhases> {
    let generator = Arc::clone(&cluster.generator);
    let offer = async |share: f64, time| {
        tokio::join!(
            generator.offer(operation, share * peak.rate, time),
            generator.offer(Operation::Pair, background, time)
        )
    };

    preconnect(cluster, factor * peak.rate + background).await?;
    offer(options.load, WARMUP).await;

    let name = if factor < options.max_factor() {
        format!("{}_{factor}x", operation.name())
    } else {
        operation.name().to_owned()
    };
    let mut measure = async |phase: &str, share, time| {
        let name = format!("{name}, {phase}");
        cluster.measure(&name, time, offer(share, time)).await
    };
    let overload = measure("overload", factor, options.time).await;
    let recovery = measure("recovery", options.load, options.recovery).await;
    generator.drain().await;

    Ok(OverloadPhases {
        name,
        operation,
        factor,
        peak: peak.rate,
        overload,
        recovery,
    })
}

async fn preconnect(cluster: &LimitedCluster<'_>, rate: f64) -> anyhow::Result<()> {
    let count = usize::try_from(as_u64(rate * PRECONNECT_SECS))?;
    cluster.generator.pool.fill(count).await
}
