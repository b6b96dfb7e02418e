//! Crashes all nodes, and lets them return late or in a bad order.
//!
//! Logins must resume soon after a majority is back. Once all nodes are back, the sessions must
//! return, and no logout may be undone.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::inject::{FaultInjector, VICTIM};
use super::run::wait_until_converged;
use crate::clock;
use crate::crashes::MAX_JOURNAL_LAG;
use crate::faults::sessions::{self, SessionCheck};
use crate::progress::print_status;
use crate::site::TestSite;
use crate::site::files::node_name;
use crate::virtual_user::{LoginResponse, LogoutResponse, VirtualUser};

/// Longest time from the return of a majority until a login succeeds.
const LOGIN_DEADLINE: Duration = Duration::from_secs(15);
/// Longest time from the return of the last node until all nodes have the sessions.
const RESTORE_DEADLINE: Duration = Duration::from_secs(15);
/// A node without a majority serves after `tickets.snapshot_wait`, which is a minute.
const LONE_START_DEADLINE: Duration = Duration::from_secs(90);
/// After this time, the journal of a node that is cut off no longer names its peers.
const ISOLATION_TIME: Duration = Duration::from_secs(10);
const USERS_PER_GROUP: usize = 4;

/// The users whose sessions are checked.
struct Witnesses {
    staying: Vec<VirtualUser>,
    /// They log out before the crash.
    leaving_early: Vec<VirtualUser>,
    /// They log out after the crash, before all nodes are back.
    leaving_late: Vec<VirtualUser>,
}

impl FaultInjector<'_, '_> {
    /// One host boots only after the others have served for a while.
    pub(super) async fn boot_one_host_late(&mut self) -> anyhow::Result<()> {
        let users = self.create_witnesses().await?;
        self.log_out(&users.leaving_early, VICTIM).await?;
        self.crash(&self.all_nodes()).await?;

        let others = self.all_nodes_except(&[VICTIM]);
        let started = self.start(&others)?;
        self.wait_for_login(started).await?;
        self.wait_until_serving(&others).await?;
        self.ensure_set_aside(&users).await?;
        self.log_out(&users.leaving_late, 0).await?;
        self.hold_fault().await;

        self.site.start_and_wait(&[VICTIM]).await?;
        self.check_restore(users).await
    }

    /// The hosts reach each other only after each has given up waiting and serves alone.
    pub(super) async fn connect_hosts_late(&mut self) -> anyhow::Result<()> {
        let nodes = self.all_nodes();
        let users = self.create_witnesses().await?;
        self.log_out(&users.leaving_early, VICTIM).await?;
        self.crash(&nodes).await?;

        let ports = TestSite::ports(&nodes);
        self.cut_between(&ports, &ports, true);
        self.start(&nodes)?;
        self.wait_until_serving(&nodes).await?;
        self.ensure_set_aside(&users).await?;
        self.log_out(&users.leaving_late, VICTIM).await?;
        self.hold_fault().await;

        self.cut_between(&ports, &ports, false);
        self.wait_for_login(clock::monotonic()).await?;
        self.check_restore(users).await
    }

    /// A host that took itself for the last survivor boots first, and restores outdated sessions.
    pub(super) async fn boot_stale_host_first(&mut self) -> anyhow::Result<()> {
        let mut users = self.create_witnesses().await?;
        self.cut(&[VICTIM], true, true);
        clock::sleep(ISOLATION_TIME).await;
        self.terminate(&[VICTIM], Signal::KILL).await?;
        self.cut(&[VICTIM], true, false);

        let others = self.all_nodes_except(&[VICTIM]);
        let newer = self.harness.create_sessions(USERS_PER_GROUP).await?;
        users.staying.extend(newer);
        self.log_out(&users.leaving_early, 0).await?;
        self.crash(&others).await?;

        self.start(&[VICTIM])?;
        self.wait_until_serving(&[VICTIM]).await?;
        let outdated = self.probe(&users.leaving_early, &[VICTIM]).await;
        ensure!(
            outdated.alive > 0,
            "the host has restored no outdated session: nothing was tested"
        );
        self.log_out(&users.leaving_late, VICTIM).await?;

        let started = self.start(&others)?;
        self.wait_until_serving(&others).await?;
        self.ensure_logged_out(&users.leaving_early, &others)
            .await?;
        self.wait_for_login(started).await?;
        self.check_restore(users).await
    }

    /// Returns when their sessions are on all disks.
    async fn create_witnesses(&self) -> anyhow::Result<Witnesses> {
        self.readiness.set_groups(&[]);
        let users = Witnesses {
            staying: self.harness.create_sessions(USERS_PER_GROUP).await?,
            leaving_early: self.harness.create_sessions(USERS_PER_GROUP).await?,
            leaving_late: self.harness.create_sessions(USERS_PER_GROUP).await?,
        };

        clock::sleep(2 * MAX_JOURNAL_LAG).await;
        Ok(users)
    }

    async fn log_out(&mut self, users: &[VirtualUser], node: usize) -> anyhow::Result<()> {
        for user in users {
            let response = user.logout(&self.harness.cluster.node(node).url).await;
            ensure!(
                matches!(response, LogoutResponse::Success),
                "a logout at {} has failed: {response:?}",
                node_name(node)
            );
        }

        self.crashes.logged_out.extend_from_slice(users);
        Ok(())
    }

    async fn crash(&mut self, nodes: &[usize]) -> anyhow::Result<()> {
        clock::sleep(2 * MAX_JOURNAL_LAG).await;
        self.harness.crashes.set_restore_pending(true);
        self.kill_together(nodes).await
    }

    /// Returns the time of the start, without waiting for the nodes.
    fn start(&mut self, nodes: &[usize]) -> anyhow::Result<Instant> {
        let started = clock::monotonic();
        nodes.iter().try_for_each(|index| self.site.start(*index))?;
        Ok(started)
    }

    async fn wait_until_serving(&self, nodes: &[usize]) -> anyhow::Result<()> {
        let check = || async {
            for index in nodes {
                let status = self.site.status(*index).await?;
                ensure!(
                    status["state"] == "ready",
                    "{} does not serve: {}",
                    node_name(*index),
                    status["journal"]
                );
            }
            Ok(())
        };
        clock::retry_until(clock::monotonic() + LONE_START_DEADLINE, check).await
    }

    /// Logs in through the proxy. A majority has been back since `since`.
    async fn wait_for_login(&self, since: Instant) -> anyhow::Result<()> {
        let log_in = || async {
            let mut user = VirtualUser::new(self.harness);
            let response = self.harness.try_login(&mut user).await;
            ensure!(matches!(response, LoginResponse::Success), "{response}");
            Ok(())
        };
        let result = clock::retry_until(since + LOGIN_DEADLINE, log_in).await;
        result.with_context(|| format!("no login within {LOGIN_DEADLINE:?}"))?;

        let elapsed = clock::since(since);
        ensure!(
            elapsed <= LOGIN_DEADLINE,
            "the first login took {elapsed:.1?}"
        );
        print_status(&format!("a majority serves logins after {elapsed:.1?}"));
        Ok(())
    }

    async fn ensure_set_aside(&self, users: &Witnesses) -> anyhow::Result<()> {
        let check = self.probe(&users.staying, &[0]).await;
        ensure!(
            check.alive == 0,
            "sessions were restored although a journal is missing"
        );
        Ok(())
    }

    async fn check_restore(&self, users: Witnesses) -> anyhow::Result<()> {
        let nodes = self.all_nodes();
        let returned = clock::monotonic();
        wait_until_converged(self.site, &nodes).await?;

        let has_restored = || async {
            for index in &nodes {
                let status = self.site.status(*index).await?;
                let pending = &status["journal"]["pending"];
                ensure!(pending.is_null(), "a restore is pending: {pending}");
            }
            let check = self.probe(&users.staying, &nodes).await;
            ensure!(check.all_alive(), "sessions have not returned: {check:?}");
            Ok(())
        };
        clock::retry_until(returned + RESTORE_DEADLINE, has_restored).await?;
        self.harness.crashes.set_restore_pending(false);
        let elapsed = clock::since(returned);
        print_status(&format!("all nodes have the sessions after {elapsed:.1?}"));

        self.ensure_logged_out(&users.leaving_early, &nodes).await?;
        self.ensure_logged_out(&users.leaving_late, &nodes).await
    }

    async fn ensure_logged_out(
        &self,
        users: &[VirtualUser],
        nodes: &[usize],
    ) -> anyhow::Result<()> {
        let check = self.probe(users, nodes).await;
        ensure!(
            check.lost == users.len() * nodes.len(),
            "a logout was undone: {check:?}"
        );
        Ok(())
    }

    async fn probe(&self, users: &[VirtualUser], nodes: &[usize]) -> SessionCheck {
        let cluster = &self.harness.cluster;
        let nodes: Vec<_> = nodes.iter().map(|index| cluster.node(*index)).collect();
        sessions::check(self.harness, users.to_vec(), &nodes).await
    }
}
