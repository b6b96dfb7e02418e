//! `bench scale-out`: compares the capacity of clusters whose nodes have the same CPU quota.
//!
//! With a quota, each node brings its own CPU time, as another machine would.

use clap::builder::TypedValueParser as _;
use clap::{Args, value_parser};

use super::cluster::{LimitedCluster, Peak, QuotaOptions, WARMUP};
use super::figures::record_verdict;
use super::samples::{Operation, Outcome};
use crate::bench::growth::{compute_median, count_as_f64, fetch_bytes_sent};
use crate::bench::saturate::round;
use crate::bench::{Threshold, check_baseline_share, check_threshold, record_end, record_ratio};
use crate::clock;
use crate::environment::RunEnvironment;
use crate::run::{ReportTable, RunKind, RunRecord};
use crate::site::MAX_NODES;
use crate::stop::StopSignal;
use crate::verify::ResponseTally;

/// The options of `bench scale-out`.
#[derive(Debug, Args)]
pub struct ScaleOutOptions {
    #[command(flatten)]
    quota: QuotaOptions,
    /// Cluster sizes, each at most 30. The first is the baseline
    #[arg(long, value_name = "N,N", value_delimiter = ',', default_value = "3,6,9", value_parser = value_parser!(u8).range(1..=MAX_NODES).map(usize::from))]
    nodes: Vec<usize>,
    /// Number of rounds over all sizes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
}

/// A release and a configuration of nginx.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Variant {
    is_before: bool,
    /// Whether nginx picks random nodes. Otherwise it runs as the release has configured it.
    is_unrouted: bool,
}

impl Variant {
    fn figure_name(self, figure: &str, nodes: usize) -> String {
        let release = if self.is_before { "before_" } else { "" };
        let routing = if self.is_unrouted { "unrouted_" } else { "" };
        format!("{release}{routing}{figure}_{nodes}")
    }

    /// The target for `factor` times the nodes: 2.6 for three times, or 2.1 without routing.
    fn min_growth(self, factor: f64) -> f64 {
        let slope = if self.is_unrouted { 0.55 } else { 0.8 };
        round((1.0 + slope * (factor - 1.0)).min(factor), 2)
    }

    /// The target for the first size, as a multiple of the earlier release.
    fn min_gain(self) -> f64 {
        if self.is_unrouted { 1.0 } else { 1.15 }
    }
}

/// The measurements for one cluster size in one round.
struct SizeCapacity {
    nodes: usize,
    variant: Variant,
    peak: Peak,
    /// CPU time of all nodes for a pair, including their idle use.
    pair_us: f64,
    pair_bytes: f64,
    /// Of one CPU, for each node.
    idle_percent: Option<f64>,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if no size could be measured. Later errors and incorrect responses go into the record.
pub async fn run(
    options: &ScaleOutOptions,
    stop: &StopSignal,
    environment: RunEnvironment,
) -> anyhow::Result<RunRecord> {
    let title = format!("Scale-out with {} CPUs for each node", options.quota.cpu);
    let mut run = RunRecord::new(RunKind::Growth, title, environment);
    let (started, mut sizes, mut tally) =
        (clock::monotonic(), Vec::new(), ResponseTally::default());

    let quota = &options.quota;
    let mut releases = vec![(&quota.castor, false)];
    releases.extend(quota.before.iter().map(|program| (program, true)));

    let rounds = async {
        for nodes in (0..options.rounds).flat_map(|_| &options.nodes) {
            for &(program, is_before) in &releases {
                let mut cluster = LimitedCluster::start(quota, program, *nodes, stop).await?;
                let size = measure_size(&mut cluster, quota, is_before, &mut run).await;
                tally.merge(cluster.generator.log().tally.clone());
                cluster.stop().await;

                if stop.is_set() {
                    return Ok(());
                }
                sizes.extend(size?);
            }
        }
        anyhow::Ok(())
    };
    let result = rounds.await;

    if sizes.is_empty() {
        result?;
        anyhow::bail!("interrupted before anything was measured");
    }
    record_end(&mut run, started, stop);
    record_verdict(&mut run, &tally);
    let per_round = 2 * releases.len() * options.nodes.len();
    for size in sizes.iter().take(per_round) {
        record_figures(&mut run, size, &sizes);
    }
    run.tables.push(build_table(&sizes));
    if let Err(error) = result {
        run.record_abort(&error);
    }
    Ok(run)
}

/// Measures one cluster with routing and then without.
async fn measure_size(
    cluster: &mut LimitedCluster<'_>,
    options: &QuotaOptions,
    is_before: bool,
    run: &mut RunRecord,
) -> anyhow::Result<[SizeCapacity; 2]> {
    let harness = cluster.harness().clone();
    let nodes = harness.cluster.nodes.len();
    let rest = |time| tokio::time::timeout(time, harness.stop.wait());
    // The sessions are still being written to the journals.
    let _ = rest(2 * WARMUP).await;

    let (clients, idle_cpus) = if let Some(per_node) = options.clients {
        (per_node * nodes, None)
    } else {
        let idle = cluster
            .measure("idle", options.peak_time, rest(options.peak_time))
            .await;
        // The best of several steps is partly luck, so that step is measured again.
        let peak = cluster.find_peak(Operation::Pair, 0.0).await?;
        (peak.clients, Some(idle.node_cpus))
    };

    let variant = |is_unrouted| Variant {
        is_before,
        is_unrouted,
    };
    let mut routed = measure_variant(cluster, variant(false), clients, run).await?;
    routed.idle_percent = idle_cpus.map(|cpus| round(100.0 * cpus / count_as_f64(nodes), 2));

    if !cluster.disable_routing().await? && !is_before {
        run.add_note(format!(
            "{nodes} nodes: nginx.conf does not route by issuer"
        ));
    }
    let unrouted = measure_variant(cluster, variant(true), clients, run).await?;

    Ok([routed, unrouted])
}

async fn measure_variant(
    cluster: &mut LimitedCluster<'_>,
    variant: Variant,
    clients: usize,
    run: &mut RunRecord,
) -> anyhow::Result<SizeCapacity> {
    let harness = cluster.harness().clone();
    let nodes = harness.cluster.nodes.len();

    cluster.generator.log().samples.clear();
    let bytes_before = fetch_bytes_sent(&harness).await;
    let mut peak = cluster
        .measure_closed_loop(Operation::Pair, clients, 0.0)
        .await?;
    let bytes = fetch_bytes_sent(&harness).await - bytes_before;

    let samples = &cluster.generator.log().samples;
    let pairs = samples
        .iter()
        .filter(|sample| sample.outcome == Outcome::Success);
    peak.phase.name = variant.figure_name("capacity", nodes);
    peak.phase
        .note_other_limits(run, samples, &cluster.read_access_log());

    Ok(SizeCapacity {
        nodes,
        variant,
        pair_us: 1e6 * peak.phase.node_cpus / peak.rate,
        pair_bytes: bytes / count_as_f64(pairs.count()),
        idle_percent: None,
        peak,
    })
}

/// Records the medians of all rounds for the size and variant of `size`.
fn record_figures(run: &mut RunRecord, size: &SizeCapacity, sizes: &[SizeCapacity]) {
    let (nodes, variant) = (size.nodes, size.variant);
    let base_nodes = sizes.first().map_or(nodes, |first| first.nodes);
    let select = |nodes, variant| {
        sizes
            .iter()
            .filter(move |size| size.nodes == nodes && size.variant == variant)
    };
    let capacity =
        |nodes, variant| compute_median(select(nodes, variant).map(|size| size.peak.rate));

    let name = variant.figure_name("capacity", nodes);
    let (rate, base_rate) = (capacity(nodes, variant), capacity(base_nodes, variant));
    if variant.is_before {
        record_ratio(run, &name, "1/s", rate, rate / base_rate);

        let current = Variant {
            is_before: false,
            ..variant
        };
        let name = current.figure_name("gain", nodes);
        let gain = capacity(nodes, current) / rate;
        run.add_figure(&name, round(gain, 3), "");
        if nodes == base_nodes {
            check_threshold(run, &name, gain, Threshold::AtLeast(current.min_gain()));
        }
    } else {
        let target = variant.min_growth(count_as_f64(nodes) / count_as_f64(base_nodes));
        check_baseline_share(run, &name, rate, base_rate, target);
    }

    let median =
        |value: fn(&SizeCapacity) -> f64| compute_median(select(nodes, variant).map(value));
    for (name, value, unit) in [
        ("pair_cost", median(|size| size.pair_us).round(), "µs"),
        (
            "pair_bytes",
            median(|size| size.pair_bytes).round(),
            "bytes",
        ),
    ] {
        run.add_figure(&variant.figure_name(name, nodes), value, unit);
    }

    if size.idle_percent.is_some() {
        let idle = compute_median(select(nodes, variant).filter_map(|size| size.idle_percent));
        run.add_figure(
            &variant.figure_name("idle_processor", nodes),
            round(idle, 2),
            "%",
        );
    }
}

fn build_table(sizes: &[SizeCapacity]) -> ReportTable {
    ReportTable::from_items("Sizes", sizes, |size| {
        let phase = &size.peak.phase;
        [
            ("nodes", size.nodes.into()),
            ("clients", size.peak.clients.into()),
            ("pairs/s", round(size.peak.rate, 1).into()),
            ("µs a pair", size.pair_us.round().into()),
            ("bytes a pair", size.pair_bytes.round().into()),
            ("nodes, of quota", round(phase.quota_share, 2).into()),
            ("machine busy", round(phase.machine_share, 2).into()),
            ("idle, % a node", size.idle_percent.into()),
            ("figure", phase.name.as_str().into()),
        ]
    })
}
