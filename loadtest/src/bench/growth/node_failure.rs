//! Measures the CPU time that a node failure costs the surviving nodes.
//!
//! The nodes hold many new sessions. This is the worst case for anti-entropy, because all of them
//! fall into one bucket. The same load runs before and after `kill -9`, and the cost is the
//! difference. Incorrect responses after the kill do not fail the run; `faults kill-one` covers
//! those.

use std::sync::Arc;
use std::time::Duration;

use super::fetch_bytes_sent;
use crate::bench::load::target::LoadTarget;
use crate::bench::load::{self, LoadPlan, LoadResult};
use crate::bench::saturate::round;
use crate::bench::usage::ProcessGroup;
use crate::clock;
use crate::run::{ReportTable, TableCell};
use crate::site::TestSite;
use crate::stop::StopSignal;

/// Long enough for gossip and the peer connections to detect a failure.
const OBSERVATION_TIME: Duration = Duration::from_secs(6);

pub(super) struct NodeFailureCost {
    /// Replication traffic of all nodes before the failure.
    pub(super) bytes_per_second: f64,
    /// The largest increase in CPU seconds on a surviving node.
    pub(super) max_extra_cpu: f64,
    /// The mean increase in CPU seconds on the surviving nodes.
    mean_extra_cpu: f64,
    pub(super) before: LoadResult,
    after: LoadResult,
}

/// Kills the last node under the load of `plan`.
pub(super) async fn measure(
    site: &mut TestSite<'_>,
    target: &Arc<LoadTarget>,
    plan: LoadPlan,
    stop: &StopSignal,
) -> anyhow::Result<NodeFailureCost> {
    let plan = LoadPlan {
        duration: OBSERVATION_TIME,
        ..plan
    };
    let harness = &target.harness;
    let last = harness.cluster.nodes.len().saturating_sub(1);
    let survivors = harness.cluster.nodes.iter().take(last);
    let survivors: Vec<ProcessGroup> = survivors
        .map(|n| ProcessGroup::new(&n.name, [n.pid]))
        .collect();
    let cpu_times = || survivors.iter().map(|node| node.cpu_time().as_secs_f64());
    let observe = async || -> anyhow::Result<(LoadResult, Vec<f64>)> {
        let initial: Vec<f64> = cpu_times().collect();
        let measured = load::run(target, &plan, stop).await?;
        let cpu = cpu_times().zip(initial).map(|(now, initial)| now - initial);
        Ok((measured, cpu.collect()))
    };
    // Let the nodes finish processing the new sessions.
    observe().await?;
    let (initial, start) = (fetch_bytes_sent(harness).await, clock::monotonic());
    let (before, baseline) = observe().await?;
    let bytes_per_second =
        (fetch_bytes_sent(harness).await - initial) / clock::since(start).as_secs_f64();
    site.process(last)?.kill().await?;
    let (after, cpu) = observe().await?;
    let extra_cpu = cpu
        .iter()
        .zip(baseline)
        .map(|(cpu, baseline)| cpu - baseline);
    Ok(NodeFailureCost {
        bytes_per_second,
        max_extra_cpu: extra_cpu.clone().fold(0.0, f64::max),
        mean_extra_cpu: extra_cpu.sum::<f64>() / super::count_as_f64(last.max(1)),
        before,
        after,
    })
}

/// Builds one row for each pair of cluster size and failure cost.
pub(super) fn build_table(failures: &[(usize, &NodeFailureCost)]) -> ReportTable {
    ReportTable::from_items("Failure of a node", failures, |(nodes, failure)| {
        [
            ("nodes", TableCell::from(*nodes)),
            ("before: done/s", round(failure.before.rate(), 1).into()),
            ("before: bytes/s", round(failure.bytes_per_second, 0).into()),
            ("after: done/s", round(failure.after.rate(), 1).into()),
            ("after: wrong", failure.after.tally.failure_count().into()),
            (
                "busiest node: s more",
                round(failure.max_extra_cpu, 2).into(),
            ),
            ("mean: s more", round(failure.mean_extra_cpu, 2).into()),
        ]
    })
}
