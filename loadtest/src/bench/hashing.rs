//! `bench logins`: compares the rate of password logins with the machine's raw Argon2id rate.
//!
//! The raw rate is measured with the same cost parameters, on all CPUs, with reused memory. Logins
//! and a fixed rate of validations run first separately and then together. Measurements taken
//! before an error are kept.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use argon2::{Algorithm, Argon2, Block, Params, Version};
use clap::builder::TypedValueParser as _;
use clap::{Args, value_parser};

use super::load::target::{LoadTarget, RequestRoute};
use super::load::{LoadOperation, LoadPlan};
use super::saturate::{LoadStep, report_overload, round, run_step, steps_table};
use super::{
    BenchContext, Threshold, check_baseline_share, check_threshold, record_end, record_ratio,
};
use crate::clock;
use crate::progress::ProgressReporter;
use crate::run::{RunKind, RunRecord};
use crate::verify::ResponseTally;

const WARMUP: Duration = Duration::from_secs(1);
const VALIDATION_CONNECTIONS: usize = 16;
/// Targets for the login rate as a share of the raw hash rate, and for the slowdown of validations.
const MIN_SHARE_ALONE: f64 = 0.75;
const MIN_SHARE_MIXED: f64 = 0.5;
const MAX_VALIDATION_SLOWDOWN: f64 = 5.0;

/// The options of `bench logins`.
#[derive(Debug, Args)]
pub struct LoginBenchOptions {
    /// Cost of the user's Argon2id hash: KiB of memory, passes, lanes
    #[arg(long, value_name = "M,T,P", default_value = "19456,2,1", value_parser = parse_cost)]
    pub cost: Argon2Cost,
    /// Pairs (ticket issue and validation) per second, alongside the logins
    #[arg(long, value_name = "N", default_value_t = 500.0)]
    pub validations: f64,
    /// Concurrent logins
    #[arg(long, value_name = "N", default_value = "8", value_parser = value_parser!(u16).range(1..=256).map(usize::from))]
    pub logins: usize,
}

/// The cost parameters of an Argon2 hash.
#[derive(Debug, Clone, Copy)]
pub struct Argon2Cost {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

fn parse_cost(text: &str) -> anyhow::Result<Argon2Cost> {
    let numbers: Result<Vec<u32>, _> = text.split(',').map(str::parse).collect();
    match numbers.as_deref() {
        Ok(&[memory_kib, passes, lanes]) => Ok(Argon2Cost {
            memory_kib,
            passes,
            lanes,
        }),
        _ => bail!("three numbers, such as 19456,2,1"),
    }
}

/// The benchmark's measurements, which may be incomplete after an error.
#[derive(Default)]
struct LoginBenchResults {
    /// Hashes per second, before and after the logins.
    hash_rates: Vec<f64>,
    /// Logins, alone and with validations.
    logins: Vec<LoadStep>,
    /// Validations, alone and with logins.
    pairs: Vec<LoadStep>,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails before measuring if the cluster is unhealthy or the cost parameters are invalid.
pub async fn run(
    context: &BenchContext,
    options: &LoginBenchOptions,
    time: Duration,
) -> anyhow::Result<RunRecord> {
    let started = clock::monotonic();
    let (harness, stop) = (&context.harness, &context.harness.stop);
    let target =
        LoadTarget::for_cluster(harness, RequestRoute::Proxy, VALIDATION_CONNECTIONS).await?;
    let mut run = RunRecord::new(
        RunKind::Bench,
        "Password logins",
        context.environment.clone(),
    );
    let progress = Arc::new(ProgressReporter::timed("logins", time * 4 + WARMUP * 3));
    let mut results = LoginBenchResults {
        hash_rates: vec![measure_hash_rate(options.cost, time / 2).await?],
        ..LoginBenchResults::default()
    };
    let outcome = measure(&mut results, &target, options, time, context, &progress).await;
    progress.finish();
    record_end(&mut run, started, stop);
    if let Err(error) = outcome {
        run.record_abort(&error);
    }
    record_results(&mut run, &results);
    Ok(run)
}

async fn measure(
    results: &mut LoginBenchResults,
    target: &Arc<LoadTarget>,
    options: &LoginBenchOptions,
    duration: Duration,
    context: &BenchContext,
    progress: &Arc<ProgressReporter>,
) -> anyhow::Result<()> {
    let (groups, stop) = (&context.groups, &context.harness.stop);
    let plan = |operation, connections, rate| LoadPlan {
        operation,
        connections,
        rate,
        warmup: WARMUP,
        duration,
        replay_every: 0,
        progress: Some(Arc::clone(progress)),
    };
    let logins = plan(LoadOperation::Login, options.logins, None);
    let pairs = plan(
        LoadOperation::Pair,
        VALIDATION_CONNECTIONS,
        Some(options.validations),
    );
    let logins_alone = run_step(target, &logins, groups, stop).await?;
    results.logins.push(logins_alone);
    if stop.is_set() {
        return Ok(());
    }
    let pairs_alone = run_step(target, &pairs, groups, stop).await?;
    results.pairs.push(pairs_alone);
    if stop.is_set() {
        return Ok(());
    }
    let (mixed_logins, mixed_pairs) = tokio::join!(
        run_step(target, &logins, groups, stop),
        run_step(target, &pairs, groups, stop)
    );
    results.logins.push(mixed_logins?);
    results.pairs.push(mixed_pairs?);
    if !stop.is_set() {
        let after = measure_hash_rate(options.cost, duration / 2).await?;
        results.hash_rates.push(after);
    }
    Ok(())
}

fn record_results(run: &mut RunRecord, results: &LoginBenchResults) {
    let count = u32::try_from(results.hash_rates.len()).unwrap_or(1);
    let hash_rate = results.hash_rates.iter().sum::<f64>() / f64::from(count.max(1));
    let rate = |index: usize| {
        let step = results.logins.get(index);
        step.map_or(f64::NAN, |step| step.result.rate())
    };
    let p99 = |index: usize| {
        let step = results.pairs.get(index);
        step.map_or(f64::NAN, |step| step.result.validate.percentile_ms(99.0))
    };
    run.add_figure("bare_argon2", round(hash_rate, 1), "1/s");
    check_baseline_share(
        run,
        "logins_of_bare_argon2",
        rate(0),
        hash_rate,
        MIN_SHARE_ALONE,
    );
    let name = "logins_with_validations_of_bare_argon2";
    check_baseline_share(run, name, rate(1), hash_rate, MIN_SHARE_MIXED);
    let (alone, mixed) = (p99(0), p99(1));
    run.add_figure("validate_p99_alone", alone, "ms");
    let name = "validate_p99_with_logins";
    record_ratio(run, name, "ms", mixed, mixed / alone);
    check_threshold(
        run,
        name,
        mixed / alone,
        Threshold::AtMost(MAX_VALIDATION_SLOWDOWN),
    );
    let mut tally = ResponseTally::default();
    for step in results.logins.iter().chain(&results.pairs) {
        tally.merge(step.result.tally.clone());
    }
    let failures = std::mem::take(&mut run.verdict.failures);
    run.verdict = (&tally).into();
    run.verdict.failures = failures;
    for (step, suffix) in results.logins.iter().zip(["", ", with validations"]) {
        run.add_latency(&format!("login{suffix}"), &step.result.total);
    }
    for (step, suffix) in results.pairs.iter().zip(["", ", with logins"]) {
        run.add_latency(&format!("validate{suffix}"), &step.result.validate);
        let name = format!("validate from its ticket{suffix}");
        run.add_latency(&name, &step.result.validate_uncorrected);
        report_overload(run, step);
    }
    let logins = "Logins: alone, with validations";
    run.tables
        .push(steps_table(logins, &results.logins, LoadOperation::Login));
    let pairs = "Pairs: alone, with logins";
    run.tables
        .push(steps_table(pairs, &results.pairs, LoadOperation::Pair));
}

/// Hashes per second on all processors together.
async fn measure_hash_rate(cost: Argon2Cost, time: Duration) -> anyhow::Result<f64> {
    let params = Params::new(cost.memory_kib, cost.passes, cost.lanes, Some(32))
        .map_err(|error| anyhow::anyhow!("--cost: {error}"))?;
    let argon = Arc::new(Argon2::new(Algorithm::Argon2id, Version::V0x13, params));
    let until = clock::monotonic() + time;
    let started = clock::monotonic();
    let threads: Vec<_> = (0..std::thread::available_parallelism().map_or(1, usize::from))
        .map(|_| {
            let argon = Arc::clone(&argon);
            tokio::task::spawn_blocking(move || hash_until(&argon, until))
        })
        .collect();
    let mut count = 0;
    for thread in threads {
        count += thread.await.context("a thread ended")??;
    }
    let seconds = clock::since(started).as_secs_f64();
    Ok(f64::from(count) / seconds)
}

fn hash_until(argon: &Argon2<'_>, until: Instant) -> anyhow::Result<u32> {
    let mut memory = vec![Block::default(); argon.params().block_count()];
    let mut out = [0; 32];
    let mut count = 0;
    while clock::monotonic() < until {
        argon
            .hash_password_into_with_memory(b"Mellon", b"saltsaltsaltsalt", &mut out, &mut memory)
            .map_err(|error| anyhow::anyhow!("argon2: {error}"))?;
        count += 1;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hash_rate_falls_with_cost() {
        let rate = |cost, time| measure_hash_rate(parse_cost(cost).unwrap(), time);
        let mut time = Duration::from_millis(100);
        assert!(rate("1,1,1", time).await.is_err());

        // The costs differ by a factor of 128. On a busy machine, a short measurement may get no
        // processor time at all.
        loop {
            let cheap = rate("64,1,1", time).await.unwrap();
            let expensive = rate("4096,2,1", time).await.unwrap();
            if expensive > 0.0 && cheap > 8.0 * expensive {
                break;
            }

            time *= 2;
            assert!(time.as_secs() < 60, "{cheap} {expensive}");
        }
    }
}
