//! Tests a rolling upgrade, a rollback and a final upgrade.
//!
//! The seed determines the order of the nodes, and each mix of releases runs for a while. Once the
//! upgrade is finished, a node with the previous release must be refused without disturbing the
//! others.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Signal;
use serde_json::Value;

use super::inject::FaultInjector;
use super::run::{CONVERGENCE_TIMEOUT, wait_until_converged};
use crate::clock;
use crate::progress::print_status;
use crate::rng::SplitMix64;
use crate::site::TestSite;
use crate::site::cluster::READY_TIMEOUT;
use crate::site::files::node_name;

/// Each node removes used tickets on its own schedule after their lifetime of ten seconds.
const TICKET_COUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// A finished upgrade refuses only the wire versions before this one.
const MIN_UNRESTRICTED_WIRE: u64 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// What a node logs when it refuses a peer's release.
const VERSION_MISMATCH_HINT: &str = "upgrade the cluster one release at a time";

impl FaultInjector<'_, '_> {
    /// Upgrades all nodes from the previous release, rolls them back, and upgrades them again.
    pub(super) async fn rolling_upgrade(&mut self) -> anyhow::Result<()> {
        let seed = self.options.seed.unwrap_or_default();
        let mut rng = SplitMix64::new(seed);
        let previous_binary = self.options.before.clone();
        let old_wire = fetch_status_field(self.site, 0, "wire").await?;
        let passes = [
            ("this release", None),
            ("the previous release", previous_binary.clone()),
            ("this release again", None),
        ];
        let steps = u32::try_from(passes.len() * self.options.nodes)?;
        for (name, program) in passes {
            let order = shuffle(self.all_nodes(), &mut rng);
            let nodes: Vec<String> = order.iter().map(|index| node_name(*index)).collect();
            print_status(&format!(
                "to {name}: {} (seed {seed})",
                nodes.join(", then ")
            ));
            for index in order {
                self.site.node(index)?.program.clone_from(&program);
                self.restart(index).await?;
                clock::sleep(self.options.duration / steps).await;
            }
        }
        let members = self.all_nodes();
        wait_until_converged(self.site, &members).await?;
        self.site
            .run_admin_command(rng.below(members.len()), &["upgrade", "finish"])?;
        wait_for_equal_status(self.site, &members, "upgrade", CONVERGENCE_TIMEOUT).await?;
        let upgrade = fetch_status_field(self.site, 0, "upgrade").await?;
        if upgrade != "finished" {
            bail!("the upgrade is {upgrade} after its end");
        }
        if old_wire.as_u64() >= Some(MIN_UNRESTRICTED_WIRE) {
            print_status("the previous release can read all tickets, so it is not refused");
            return Ok(());
        }
        self.check_rollback_is_refused(rng.below(members.len()), previous_binary)
            .await
    }

    /// Starts a node with the previous release. It must exit with an error, and the other nodes
    /// must keep running.
    async fn check_rollback_is_refused(
        &mut self,
        victim: usize,
        previous_binary: Option<PathBuf>,
    ) -> anyhow::Result<()> {
        let others = self.all_nodes_except(&[victim]);
        let name = node_name(victim);
        self.readiness.set_groups(std::slice::from_ref(&others));
        let incarnations = self.incarnations(&others).await?;
        self.terminate(&[victim], Signal::TERM).await?;
        self.site.node(victim)?.program = previous_binary;
        self.site.start(victim)?;
        let status = self
            .site
            .process(victim)?
            .wait_for_exit(READY_TIMEOUT)
            .await;
        let status = status.context("the previous release is not refused after the upgrade")?;
        if status.success() {
            bail!("{name} was refused, but exited successfully");
        }
        let mut is_logged = false;
        for index in &others {
            let log = std::fs::read_to_string(self.site.process(*index)?.log())?;
            is_logged |= log.contains(VERSION_MISMATCH_HINT);
        }
        if !is_logged {
            bail!("{name} was refused, and no other node logged {VERSION_MISMATCH_HINT:?}");
        }
        if self.incarnations(&others).await? != incarnations {
            bail!("{name} was refused, and another node started again");
        }
        self.site.node(victim)?.program = None;
        self.site.start_and_wait(&[victim]).await
    }

    async fn incarnations(&self, nodes: &[usize]) -> anyhow::Result<Vec<Value>> {
        let mut incarnations = Vec::new();
        for index in nodes {
            incarnations.push(fetch_status_field(self.site, *index, "incarnation").await?);
        }
        Ok(incarnations)
    }
}

fn shuffle(mut nodes: Vec<usize>, rng: &mut SplitMix64) -> Vec<usize> {
    for last in (1..nodes.len()).rev() {
        nodes.swap(last, rng.below(last + 1));
    }
    nodes
}

/// Waits until all `nodes` hold the same number of tickets of each kind. The load must have
/// stopped.
///
/// # Errors
/// Fails on timeout, with the counts.
pub(super) async fn wait_for_equal_ticket_counts(
    site: &TestSite<'_>,
    nodes: &[usize],
) -> anyhow::Result<()> {
    wait_for_equal_status(site, nodes, "tickets", TICKET_COUNT_TIMEOUT).await
}

/// Waits until a field of the status is the same at all of `nodes`.
async fn wait_for_equal_status(
    site: &TestSite<'_>,
    nodes: &[usize],
    field: &str,
    timeout: Duration,
) -> anyhow::Result<()> {
    let deadline = clock::monotonic() + timeout;
    loop {
        let mut values = Vec::new();
        for index in nodes {
            values.push(fetch_status_field(site, *index, field).await?);
        }
        if values.windows(2).all(|pair| pair[0] == pair[1]) {
            return Ok(());
        }
        if clock::monotonic() > deadline {
            bail!("after {timeout:?} the nodes differ in {field}: {values:?}");
        }
        clock::sleep(PROBE_INTERVAL).await;
    }
}

/// Fetches one field of `/status`, with retries because the node may be busy.
async fn fetch_status_field(
    site: &TestSite<'_>,
    index: usize,
    field: &str,
) -> anyhow::Result<Value> {
    let deadline = clock::monotonic() + CONVERGENCE_TIMEOUT;
    let mut status = clock::retry_until(deadline, || site.status(index)).await?;
    Ok(status[field].take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shuffle_is_a_seeded_permutation() {
        let order = |seed| shuffle((0..5).collect(), &mut SplitMix64::new(seed));
        assert_eq!(order(7), order(7));
        let orders: std::collections::BTreeSet<_> = (0..50).map(order).collect();
        assert!(orders.len() > 20, "{orders:?}");
        for mut nodes in orders {
            nodes.sort_unstable();
            assert_eq!(nodes, [0, 1, 2, 3, 4]);
        }
    }
}
