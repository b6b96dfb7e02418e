//! `bench growth`: compares what the same load costs clusters of different sizes on one machine.
//!
//! For each size it measures an idle cluster; then tickets and validations at one rate, the same for
//! all sizes or for each node; then the highest rate; on request also sign-ins and the death of a node. The cost is processor time and bytes between nodes per ticket,
//! without the use of an idle cluster in the same time, which is shown next to it.
//!
//! Promises: sizes are measured one after the other, in several rounds of all of them, each with a new
//! cluster; every answer is judged. Does not: predict the effect of more machines; all nodes share this one.

mod death;
mod namespaces;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::TypedValueParser as _;
use clap::{Args, value_parser};

use super::ceiling::nginx_pid;
use super::demo::Demo;
use super::ended;
use super::folder::Own;
use super::load::target::{Target, Way};
use super::load::{self, Measured, Operation, Plan};
use super::saturate::{DONE, round};
use super::usage::Group;
use crate::cli::time::seconds;
use crate::clock;
use crate::environment::Environment;
use crate::judge::Tally;
use crate::lab::Lab;
use crate::metrics;
use crate::progress::say;
use crate::run::{Cell, Kind, Plot, Run, Style, Table};
use crate::site::{Hosts, NODES_MAX};
use crate::stop::Stop;
use crate::swarm::gauge::Gauges;
use death::Death;

const WARM: Duration = Duration::from_secs(1);
const MIB: f64 = 1024.0 * 1024.0;

/// What to do.
#[derive(Debug, Args)]
pub struct Settings {
    /// Binary for castor demo
    #[arg(long, value_name = "FILE", default_value = "target/release/castor")]
    pub castor: PathBuf,
    /// Cluster sizes, each at most 30
    #[arg(long, value_name = "N,N", value_delimiter = ',', default_value = "1,3,5,9", value_parser = value_parser!(u8).range(1..=NODES_MAX).map(usize::from))]
    pub nodes: Vec<usize>,
    /// Pairs per second, for every size
    #[arg(long, value_name = "N", default_value_t = 300.0)]
    pub rate: f64,
    /// Pairs per second and node, instead of --rate
    #[arg(long, value_name = "N")]
    pub rate_per_node: Option<f64>,
    /// Also measure logins, at this rate per second and node
    #[arg(long, value_name = "N")]
    pub sign_ins_per_node: Option<f64>,
    /// Use one network namespace per node; needs root
    #[arg(long, conflicts_with = "folder")]
    pub namespaces: bool,
    /// With --namespaces: finally create N sessions and kill a node at --rate
    #[arg(long, value_name = "N", requires = "namespaces", value_parser = value_parser!(u64).range(1..=5_000_000))]
    pub sessions: Option<u64>,
    /// Number of connections, each with one request at a time
    #[arg(long, value_name = "N", default_value = "32", value_parser = value_parser!(u16).range(1..=4096).map(usize::from))]
    pub connections: usize,
    /// Duration of each measurement
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = seconds(1..=3600))]
    pub time: Duration,
    /// Number of rounds over all sizes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub rounds: u32,
    /// Parent of the temporary directory
    #[arg(long, value_name = "DIR", default_value = "castor-growth")]
    pub folder: PathBuf,
}

impl Settings {
    /// Tickets per second for a cluster of this size.
    fn rate_of(&self, nodes: usize) -> f64 {
        let each = self.rate_per_node;
        each.map_or(self.rate, |each| each * place(nodes))
    }

    fn plan(&self, operation: Operation, rate: f64) -> Plan {
        Plan {
            operation,
            connections: self.connections,
            rate: Some(rate),
            warm: Duration::ZERO,
            time: self.time,
            replay_every: 0,
            progress: None,
        }
    }
}

/// What the nodes and nginx have used so far.
struct Used {
    nodes: Duration,
    nginx: Duration,
    bytes: f64,
}

/// One size in one round.
struct Size {
    nodes: usize,
    /// Resident MiB of the largest node before any load.
    resident: f64,
    /// Processors in use, and bytes per second between nodes, without load.
    idle: (f64, f64),
    /// Per ticket at the common rate: microseconds of the nodes and of nginx, and bytes.
    cost: (f64, f64, f64),
    paced: Measured,
    most: Measured,
    /// Microseconds of the nodes for a sign-in, and its load.
    sign_in: Option<(f64, Measured)>,
    death: Option<Death>,
}

/// Runs it: with `castor demo`, or on these hosts with files in this folder.
///
/// # Errors
/// When the first cluster does not start or is not healthy; later errors and wrong answers are in the
/// record.
pub async fn run(
    settings: &Settings,
    stop: &Stop,
    environment: Environment,
    site: Option<(&Hosts, &Path)>,
) -> anyhow::Result<Run> {
    let began = clock::monotonic();
    let mut sizes = Vec::new();
    let done = match site {
        Some((hosts, folder)) => rounds(&mut sizes, settings, Some(hosts), folder, stop).await,
        None => {
            let folder = Own::make(&std::path::absolute(&settings.folder)?, "growth")?;
            rounds(&mut sizes, settings, None, folder.path(), stop).await
        }
    };
    if sizes.is_empty() {
        done?;
        anyhow::bail!("interrupted before anything was measured");
    }
    let mut run = Run::new(Kind::Growth, "The cost of growth", environment);
    ended(&mut run, began, stop);
    describe(&mut run, settings, &sizes);
    if let Err(error) = done {
        run.broke_off(&error);
    }
    Ok(run)
}

async fn rounds(
    sizes: &mut Vec<Size>,
    settings: &Settings,
    hosts: Option<&Hosts>,
    folder: &Path,
    stop: &Stop,
) -> anyhow::Result<()> {
    for number in 0..settings.rounds.max(1) {
        for nodes in &settings.nodes {
            if stop.is_set() {
                break;
            }
            let place = folder.join(format!("{nodes}-{number}"));
            let size = match hosts {
                Some(hosts) => namespaces::size(hosts, &place, *nodes, settings, stop).await?,
                None => with_demo(place, *nodes, settings, stop).await?,
            };
            say(&format!(
                "{nodes} nodes: {:.0} µs and {:.0} bytes a ticket at {:.0}/s; at most {:.0}/s",
                size.cost.0,
                size.cost.2,
                settings.rate_of(*nodes),
                size.most.rate()
            ));
            sizes.push(size);
        }
    }
    Ok(())
}

async fn with_demo(
    folder: PathBuf,
    nodes: usize,
    settings: &Settings,
    stop: &Stop,
) -> anyhow::Result<Size> {
    let castor = std::path::absolute(&settings.castor)?;
    let demo = Demo::start(&castor, folder, nodes, &[]).await?;
    let size = async {
        let nginx = Group::tree("nginx", nginx_pid(&demo.nginx())?);
        measure(&demo.lab(stop)?, nginx, settings, stop).await
    };
    let size = size.await;
    demo.stop().await;
    size
}

async fn measure(
    lab: &Lab,
    nginx: Group,
    settings: &Settings,
    stop: &Stop,
) -> anyhow::Result<Size> {
    let nodes = Group::new("nodes", lab.cluster.nodes.iter().map(|node| node.pid));
    let readings = Gauges::new(lab, &[], &[]).read().await;
    let resident = readings
        .into_iter()
        .flatten()
        .map(|reading| reading.resident);
    let resident = resident.fold(0.0, f64::max) / MIB;
    let used = async || Used {
        nodes: nodes.spent(),
        nginx: nginx.spent(),
        bytes: sent(lab).await,
    };
    // Links are still being made, and gossip still has news.
    clock::pause(2 * WARM).await;
    let (before, start) = (used().await, clock::monotonic());
    tokio::select! {
        () = clock::pause(settings.time) => {}
        () = stop.wait() => {}
    }
    let (after, seconds) = (used().await, clock::since(start).as_secs_f64());
    let spent = after.nodes.saturating_sub(before.nodes).as_secs_f64();
    let idle = (spent / seconds, (after.bytes - before.bytes) / seconds);
    let target = Target::cluster(lab, Way::Front, settings.connections).await?;
    let count = lab.cluster.nodes.len();
    let mut plan = settings.plan(Operation::Pair, settings.rate_of(count));
    // Warms up connections, code and tables, so that the measurement begins with the load.
    load::run(
        &target,
        &Plan {
            time: WARM,
            ..plan.clone()
        },
        stop,
    )
    .await?;
    let costed = async |plan: &Plan| {
        let (before, start) = (used().await, clock::monotonic());
        let done = load::run(&target, plan, stop).await?;
        let (after, seconds) = (used().await, clock::since(start).as_secs_f64());
        anyhow::Ok((cost(&before, &after, idle, seconds, &done), done))
    };
    let (cost, paced) = costed(&plan).await?;
    let mut sign_in = None;
    if let Some(each) = settings.sign_ins_per_node {
        let (cost, done) = costed(&settings.plan(Operation::Login, each * place(count))).await?;
        sign_in = Some((cost.0, done));
    }
    plan.rate = None;
    plan.warm = WARM;
    let most = load::run(&target, &plan, stop).await?;
    Ok(Size {
        nodes: count,
        resident,
        idle,
        cost,
        paced,
        most,
        sign_in,
        death: None,
    })
}

#[expect(clippy::cast_precision_loss, reason = "counts far below 2^52")]
fn cost(
    before: &Used,
    after: &Used,
    idle: (f64, f64),
    seconds: f64,
    paced: &Measured,
) -> (f64, f64, f64) {
    let tickets = (paced.operations as f64).max(1.0);
    let nodes = after.nodes.saturating_sub(before.nodes).as_secs_f64() - idle.0 * seconds;
    let nginx = after.nginx.saturating_sub(before.nginx).as_secs_f64();
    let bytes = after.bytes - before.bytes - idle.1 * seconds;
    (
        nodes / tickets * 1e6,
        nginx / tickets * 1e6,
        (bytes / tickets).max(0.0),
    )
}

/// Bytes that all nodes have sent to each other.
async fn sent(lab: &Lab) -> f64 {
    let mut all = 0.0;
    for node in &lab.cluster.nodes {
        let page = lab.client.page(&format!("{}/metrics", node.ops_url)).await;
        all += page.map_or(0.0, |page| sent_by(&page.text()));
    }
    all
}

fn sent_by(page: &str) -> f64 {
    let name = "castor_replication_bytes_total{";
    metrics::values(page, name, "direction=\"sent\"").sum()
}

fn describe(run: &mut Run, settings: &Settings, sizes: &[Size]) {
    let mut tally = Tally::default();
    for size in sizes {
        tally.merge(size.paced.tally.clone());
        tally.merge(size.most.tally.clone());
        let sign_ins = size.sign_in.iter().map(|(_, done)| done);
        for done in sign_ins.chain(size.death.iter().map(|death| &death.before)) {
            tally.merge(done.tally.clone());
        }
    }
    run.verdict = (&tally).into();
    run.tables.push(table(settings, sizes));
    let deaths = sizes
        .iter()
        .filter_map(|size| Some((size.nodes, size.death.as_ref()?)));
    let deaths: Vec<_> = deaths.collect();
    if !deaths.is_empty() {
        run.tables.push(death::table(&deaths));
    }
    for size in sizes {
        let (rate, due) = (size.paced.rate(), settings.rate_of(size.nodes));
        if rate < DONE * due {
            let nodes = size.nodes;
            run.short(format!(
                "{nodes} nodes: completed {rate:.1}/s of the scheduled {due}/s"
            ));
        }
    }
    figures(run, settings, sizes);
    plots(run, settings, sizes);
}

fn figures(run: &mut Run, settings: &Settings, sizes: &[Size]) {
    for nodes in &settings.nodes {
        let of: Vec<&Size> = sizes.iter().filter(|size| size.nodes == *nodes).collect();
        if of.is_empty() {
            continue;
        }
        let median = |value: &dyn Fn(&Size) -> f64| middle(of.iter().map(|size| value(size)));
        let mut figure = |name: &str, value: f64, unit: &str| {
            run.figure(&format!("{name}_{nodes}"), round(value, 1), unit);
        };
        figure("ticket_cost", median(&|size| size.cost.0), "µs");
        figure("ticket_bytes", median(&|size| size.cost.2), "bytes");
        figure("most_tickets", median(&|size| size.most.rate()), "1/s");
        figure("idle_resident", median(&|size| size.resident), "MiB");
        figure(
            "idle_processor",
            median(&|size| size.idle.0) * 100.0 / place(*nodes),
            "%",
        );
        if settings.sign_ins_per_node.is_some() {
            let costs = of.iter().filter_map(|size| Some(size.sign_in.as_ref()?.0));
            figure("sign_in_cost", middle(costs), "µs");
        }
        let deaths = of.iter().filter_map(|size| size.death.as_ref());
        if deaths.clone().next().is_some() {
            figure(
                "death_cost",
                middle(deaths.clone().map(|death| death.busiest * 1e3)),
                "ms",
            );
            figure(
                "full_bytes",
                middle(deaths.map(|death| death.bytes)),
                "bytes/s",
            );
        }
    }
}

fn plots(run: &mut Run, settings: &Settings, sizes: &[Size]) {
    let mut time = Plot::new(
        "CPU time of all nodes for a ticket and its validation",
        "nodes",
        "µs",
    );
    let mut bytes = Plot::new(
        "Bytes between nodes for a ticket and its validation",
        "nodes",
        "bytes",
    );
    let mut most = Plot::new(
        "Tickets with validation, all nodes on this machine",
        "nodes",
        "1/s",
    );
    for (plot, value) in [
        (&mut time, (|size| size.cost.0) as fn(&Size) -> f64),
        (&mut bytes, |size| size.cost.2),
        (&mut most, |size| size.most.rate()),
    ] {
        let dots = sizes.iter().map(|size| (place(size.nodes), value(size)));
        plot.line("each round", Style::Dots, dots.collect());
        let medians = settings.nodes.iter().filter_map(|nodes| {
            let of: Vec<&Size> = sizes.iter().filter(|size| size.nodes == *nodes).collect();
            (!of.is_empty()).then(|| (place(*nodes), middle(of.into_iter().map(value))))
        });
        plot.line("median", Style::Line, medians.collect());
    }
    run.plots.extend([time, bytes, most]);
}

#[expect(clippy::cast_precision_loss, reason = "a handful of nodes")]
fn place(nodes: usize) -> f64 {
    nodes as f64
}

fn middle(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let (low, high) = (
        values.get((values.len().max(1) - 1) / 2),
        values.get(values.len() / 2),
    );
    low.zip(high)
        .map_or(0.0, |(low, high)| f64::midpoint(*low, *high))
}

fn table(settings: &Settings, sizes: &[Size]) -> Table {
    let mut table = Table::of("Sizes", sizes, |size| {
        let p99 = size.paced.validate.percentile_ms(99.0);
        [
            ("nodes", Cell::from(size.nodes)),
            ("done/s", round(size.paced.rate(), 1).into()),
            ("nodes, µs a ticket", round(size.cost.0, 0).into()),
            ("nginx, µs a ticket", round(size.cost.1, 0).into()),
            ("bytes a ticket", round(size.cost.2, 0).into()),
            ("validation p99, ms", round(p99, 2).into()),
            ("at most: tickets/s", round(size.most.rate(), 0).into()),
            ("idle: CPUs", round(size.idle.0, 4).into()),
            ("idle: bytes/s", round(size.idle.1, 0).into()),
            ("idle: MiB a node", round(size.resident, 1).into()),
        ]
    });
    if let Some(head) = table.columns.get_mut(1) {
        *head = match settings.rate_per_node {
            Some(each) => format!("at {each}/s a node: {head}"),
            None => format!("at {}/s: {head}", settings.rate),
        };
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_was_sent_counts_so_that_nothing_counts_twice() {
        let page = "# TYPE castor_replication_bytes_total counter\n\
            castor_replication_bytes_total{direction=\"received\",peer=\"a\"} 5\n\
            castor_replication_bytes_total{direction=\"sent\",peer=\"a\"} 70\n\
            castor_replication_bytes_total{direction=\"sent\",peer=\"b\"} 1e2\n";
        assert!((sent_by(page) - 170.0).abs() < 1e-9);
        assert!(sent_by("").abs() < 1e-9);
    }

    #[test]
    fn what_an_idle_cluster_uses_is_no_cost_of_a_ticket() {
        let used = |millis, bytes| Used {
            nodes: Duration::from_millis(millis),
            nginx: Duration::from_millis(millis / 2),
            bytes,
        };
        let paced = Measured {
            operations: 1_000,
            ..Measured::default()
        };
        let (nodes, nginx, bytes) = cost(
            &used(0, 0.0),
            &used(1_000, 52_000.0),
            (0.05, 1_000.0),
            2.0,
            &paced,
        );
        assert!((nodes - 900.0).abs() < 1e-6, "{nodes}");
        assert!((nginx - 500.0).abs() < 1e-6, "{nginx}");
        assert!((bytes - 50.0).abs() < 1e-6, "{bytes}");
    }

    #[test]
    fn the_middle_of_an_even_number_is_between_two() {
        assert!((middle([3.0, 1.0, 2.0].into_iter()) - 2.0).abs() < 1e-9);
        assert!((middle([4.0, 1.0, 2.0, 3.0].into_iter()) - 2.5).abs() < 1e-9);
        assert!(middle(std::iter::empty()).abs() < 1e-9);
    }
}
