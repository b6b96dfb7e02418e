//! The rolling upgrade: from the previous release to this one, back, and forward again until it is finished.
//!
//! Promises: the seed decides the order of the nodes; every mixture of the two releases runs for a while; after the end of the
//! upgrade, a node of the previous release is refused and the others go on. Does not: judge requests.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Signal;
use serde_json::Value;

use super::inject::Injection;
use super::run::{CONVERGED_WITHIN, until_converged};
use crate::clock;
use crate::progress::say;
use crate::rng::Rng;
use crate::site::Site;
use crate::site::cluster::READY_WITHIN;
use crate::site::files::node_name;

/// Used tickets are forgotten after their life of ten seconds, at each node at its own time.
const EQUAL_WITHIN: Duration = Duration::from_secs(30);
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// What a node logs about one whose release it does not take.
const REMEDY: &str = "upgrade the cluster one release at a time";

impl Injection<'_, '_> {
    /// All nodes run the previous release before, and this one afterwards.
    pub(super) async fn rolling_upgrade(&mut self) -> anyhow::Result<()> {
        let seed = self.plan.seed.unwrap_or_default();
        let mut rng = Rng::new(seed);
        let before = self.plan.before.clone();
        let old_wire = said(self.site, 0, "wire").await?;
        let passes = [
            ("this release", None),
            ("the previous release", before.clone()),
            ("this release again", None),
        ];
        let steps = u32::try_from(passes.len() * self.plan.nodes)?;
        for (name, program) in passes {
            let order = shuffled(self.all(), &mut rng);
            let nodes: Vec<String> = order.iter().map(|index| node_name(*index)).collect();
            say(&format!(
                "to {name}: {} (seed {seed})",
                nodes.join(", then ")
            ));
            for index in order {
                self.site.node(index)?.program.clone_from(&program);
                self.restart(index).await?;
                clock::pause(self.plan.duration / steps).await;
            }
        }
        let all = self.all();
        until_converged(self.site, &all).await?;
        self.site
            .ask(rng.below(all.len()), &["upgrade", "finish"])?;
        until_same(self.site, &all, "upgrade", CONVERGED_WITHIN).await?;
        let upgrade = said(self.site, 0, "upgrade").await?;
        if upgrade != "finished" {
            bail!("the upgrade is {upgrade} after its end");
        }
        if said(self.site, 0, "wire").await? == old_wire {
            say("both releases have the same wire version, so neither refuses the other");
            return Ok(());
        }
        self.go_back_too_late(rng.below(all.len()), before).await
    }

    /// Starts a node with the previous release, which must end; the others must not notice.
    async fn go_back_too_late(
        &mut self,
        victim: usize,
        before: Option<PathBuf>,
    ) -> anyhow::Result<()> {
        let others = self.all_but(&[victim]);
        let name = node_name(victim);
        self.watch.expect(std::slice::from_ref(&others));
        let processes = self.incarnations(&others).await?;
        self.end(&[victim], Signal::TERM).await?;
        self.site.node(victim)?.program = before;
        self.site.start(victim)?;
        let status = self.site.process(victim)?.ended(READY_WITHIN).await;
        let status = status.context("the previous release is not refused after the upgrade")?;
        if status.success() {
            bail!("{name} was refused, but exited successfully");
        }
        let mut told = false;
        for index in &others {
            let log = std::fs::read_to_string(self.site.process(*index)?.log())?;
            told |= log.contains(REMEDY);
        }
        if !told {
            bail!("{name} was refused, and no other node logged {REMEDY:?}");
        }
        if self.incarnations(&others).await? != processes {
            bail!("{name} was refused, and another node started again");
        }
        self.site.node(victim)?.program = None;
        self.start_and_wait(&[victim]).await
    }

    async fn incarnations(&self, nodes: &[usize]) -> anyhow::Result<Vec<Value>> {
        let mut all = Vec::new();
        for index in nodes {
            all.push(said(self.site, *index, "incarnation").await?);
        }
        Ok(all)
    }
}

fn shuffled(mut nodes: Vec<usize>, rng: &mut Rng) -> Vec<usize> {
    for last in (1..nodes.len()).rev() {
        nodes.swap(last, rng.below(last + 1));
    }
    nodes
}

/// Waits until all of `nodes` hold as many tickets of each kind. There must be no load.
///
/// # Errors
/// When they still differ after a while, with the numbers.
pub(super) async fn until_equal(site: &Site<'_>, nodes: &[usize]) -> anyhow::Result<()> {
    until_same(site, nodes, "tickets", EQUAL_WITHIN).await
}

/// Waits until a field of the status is the same at all of `nodes`.
async fn until_same(
    site: &Site<'_>,
    nodes: &[usize],
    field: &str,
    bound: Duration,
) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + bound;
    loop {
        let mut values = Vec::new();
        for index in nodes {
            values.push(said(site, *index, field).await?);
        }
        if values.windows(2).all(|pair| pair[0] == pair[1]) {
            return Ok(());
        }
        if clock::monotonic() > deadline {
            bail!("after {bound:?} the nodes differ in {field}: {values:?}");
        }
        clock::pause(PROBE_EVERY).await;
    }
}

/// A field of the status of node `index`, which may be busy for a while.
async fn said(site: &Site<'_>, index: usize, field: &str) -> anyhow::Result<Value> {
    let deadline = clock::monotonic() + CONVERGED_WITHIN;
    loop {
        match site.status(index).await {
            Ok(mut status) => return Ok(status[field].take()),
            Err(error) if clock::monotonic() > deadline => return Err(error),
            Err(_) => clock::pause(PROBE_EVERY).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_decides_the_order_and_no_node_is_left_out() {
        let order = |seed| shuffled((0..5).collect(), &mut Rng::new(seed));
        assert_eq!(order(7), order(7));
        let orders: std::collections::BTreeSet<_> = (0..50).map(order).collect();
        assert!(orders.len() > 20, "{orders:?}");
        for mut nodes in orders {
            nodes.sort_unstable();
            assert_eq!(nodes, [0, 1, 2, 3, 4]);
        }
    }
}
