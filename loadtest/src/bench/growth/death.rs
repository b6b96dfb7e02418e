//! What the death of one node costs the others, while they hold many sessions that have just begun. That is the worst case for
//! a comparison, because all are in one bucket.
//!
//! Promises: the same load runs for the same time before and after `kill -9`; the cost is the difference. Does not: judge the
//! answers after the death (`faults kill-one` does).

use std::sync::Arc;
use std::time::Duration;

use super::sent;
use crate::bench::load::target::Target;
use crate::bench::load::{self, Measured, Plan};
use crate::bench::saturate::round;
use crate::bench::usage::Group;
use crate::clock;
use crate::run::{Cell, Table};
use crate::site::Site;
use crate::stop::Stop;

/// How long the nodes are watched. Gossip and the links notice a death within it.
const WATCHED: Duration = Duration::from_secs(6);

/// One death.
pub(super) struct Death {
    /// Bytes per second between all nodes before it.
    pub(super) bytes: f64,
    /// Most processor seconds that any other node has used more than before.
    pub(super) busiest: f64,
    /// The same as the mean of the other nodes.
    mean: f64,
    pub(super) before: Measured,
    after: Measured,
}

/// Kills the last node under the load of `plan`.
pub(super) async fn measure(
    site: &mut Site<'_>,
    target: &Arc<Target>,
    plan: Plan,
    stop: &Stop,
) -> anyhow::Result<Death> {
    let plan = Plan {
        time: WATCHED,
        ..plan
    };
    let lab = &target.lab;
    let last = lab.cluster.nodes.len().saturating_sub(1);
    let others = lab.cluster.nodes.iter().take(last);
    let others: Vec<Group> = others.map(|n| Group::new(&n.name, [n.pid])).collect();
    let spent = || others.iter().map(|node| node.spent().as_secs_f64());
    let watch = async || -> anyhow::Result<(Measured, Vec<f64>)> {
        let first: Vec<f64> = spent().collect();
        let measured = load::run(target, &plan, stop).await?;
        let used = spent().zip(first).map(|(now, first)| now - first);
        Ok((measured, used.collect()))
    };
    // The nodes finish what the new sessions have caused.
    watch().await?;
    let (first, start) = (sent(lab).await, clock::monotonic());
    let (before, usual) = watch().await?;
    let bytes = (sent(lab).await - first) / clock::since(start).as_secs_f64();
    site.process(last)?.kill().await?;
    let (after, used) = watch().await?;
    let more = used.iter().zip(usual).map(|(used, usual)| used - usual);
    Ok(Death {
        bytes,
        busiest: more.clone().fold(0.0, f64::max),
        mean: more.sum::<f64>() / super::place(last.max(1)),
        before,
        after,
    })
}

/// A row for each death, after its number of nodes.
pub(super) fn table(deaths: &[(usize, &Death)]) -> Table {
    Table::of("Failure of a node", deaths, |(nodes, death)| {
        [
            ("nodes", Cell::from(*nodes)),
            ("before: done/s", round(death.before.rate(), 1).into()),
            ("before: bytes/s", round(death.bytes, 0).into()),
            ("after: done/s", round(death.after.rate(), 1).into()),
            ("after: wrong", death.after.tally.wrong().into()),
            ("busiest node: s more", round(death.busiest, 2).into()),
            ("mean: s more", round(death.mean, 2).into()),
        ]
    })
}
