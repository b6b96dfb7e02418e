//! Crashes all nodes at once, and lets them restore their journals.
//!
//! The loads stop using the sessions that a crash may have lost. All other sessions are checked as
//! strictly as after any fault.

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde::Serialize;
use tokio::task::JoinSet;

use super::inject::FaultInjector;
use super::run::wait_until_converged;
use crate::clock;
use crate::crashes::MAX_JOURNAL_LAG;
use crate::faults::runner::FaultRunner;
use crate::faults::sessions;
use crate::site::files::node_name;
use crate::virtual_user::{LogoutResponse, VirtualUser};

/// The nodes crash when half of these logouts are answered.
const LOGOUTS_PER_CRASH: usize = 12;

/// What the crashes of a run have lost.
#[derive(Debug, Clone, Serialize)]
pub struct CrashLosses {
    /// Logins that were less than a second old at a crash.
    pub recent_logins: usize,
    /// Those of them whose session is gone, which is allowed.
    pub recent_logins_lost: usize,
    /// The files that lost writes in the last power failure.
    pub unsynced_files: Vec<String>,
}

/// What the crashes leave for the check after the recovery.
#[derive(Default)]
pub(super) struct CrashRecord {
    /// The users who asked for a logout, whether or not it was answered.
    pub(super) logged_out: Vec<VirtualUser>,
    unsynced_files: Vec<String>,
}

impl FaultInjector<'_, '_> {
    /// Repeatedly kills and restarts all nodes. Nodes with a loop disk also lose their unsynced
    /// writes.
    pub(super) async fn crash_all_nodes(&mut self) -> anyhow::Result<()> {
        self.readiness.set_groups(&[]);
        // A logout also writes the earlier logins, so every other crash comes without logouts.
        let rounds = usize::try_from(self.options.starts)?;
        let count = rounds.div_ceil(2) * LOGOUTS_PER_CRASH;
        let mut users = self.harness.create_sessions(count).await?;
        for round in 1..=rounds {
            let leaving = users.split_off(users.len() - round % 2 * LOGOUTS_PER_CRASH);
            self.crash_and_restart(leaving)
                .await
                .with_context(|| format!("crash {round} of all nodes"))?;
        }
        Ok(())
    }

    async fn crash_and_restart(&mut self, leaving: Vec<VirtualUser>) -> anyhow::Result<()> {
        // Only a session that is on disk can come back. The loads also need logins of this age.
        clock::sleep(2 * MAX_JOURNAL_LAG).await;
        let nodes = self.all_nodes();
        let in_flight = self.start_logouts(leaving).await?;
        self.kill_together(&nodes).await?;
        in_flight.join_all().await;
        self.crashes.unsynced_files.clear();
        for index in &nodes {
            if let Some(disk) = &self.site.node(*index)?.state_disk {
                let files = disk.cut_power().await?.into_iter();
                let files = files.map(|file| format!("{}/{file}", node_name(*index)));
                self.crashes.unsynced_files.extend(files);
            }
        }
        self.site.start_and_wait(&nodes).await?;
        wait_until_converged(self.site, &nodes).await
    }

    /// Kills these nodes, which must be all that run.
    pub(super) async fn kill_together(&mut self, nodes: &[usize]) -> anyhow::Result<()> {
        let signaled = clock::monotonic();
        self.terminate(nodes, Signal::KILL).await?;
        self.harness.crashes.record(signaled..clock::monotonic());
        Ok(())
    }

    /// Sends logouts to all nodes. Returns those in flight as soon as half of them are answered.
    async fn start_logouts(
        &mut self,
        users: Vec<VirtualUser>,
    ) -> anyhow::Result<JoinSet<LogoutResponse>> {
        let mut needed = users.len() / 2;
        self.crashes.logged_out.extend(users.iter().cloned());
        let mut logouts = JoinSet::new();
        for (index, user) in users.into_iter().enumerate() {
            let url = self.harness.cluster.node(index).url.clone();
            logouts.spawn(async move { user.logout(&url).await });
        }
        while needed > 0 {
            let response = logouts.join_next().await.context("most logouts failed")??;
            needed -= usize::from(matches!(response, LogoutResponse::Success));
        }
        Ok(logouts)
    }
}

impl CrashRecord {
    /// Tries the logged-out cookies at every node, so that the history checker sees a session that
    /// came back. Call this after the checker's grace period.
    pub(super) async fn replay_cookies(&self, runner: &FaultRunner<'_>) -> anyhow::Result<()> {
        let nodes = runner.nodes_except(&[]);
        let check = sessions::check(runner.harness, self.logged_out.clone(), &nodes).await;
        ensure!(
            check.alive + check.lost == check.sessions * nodes.len(),
            "not every request with a logged-out cookie was answered"
        );
        Ok(())
    }

    pub(super) async fn count_losses(self, runner: &FaultRunner<'_>) -> CrashLosses {
        let mut users = runner.sessions();
        users.retain(VirtualUser::may_have_lost_session);
        // The history checker allows no lost session.
        users.iter_mut().for_each(VirtualUser::stop_recording);
        let node = runner.harness.cluster.node(0);
        let check = sessions::check(runner.harness, users, &[node]).await;
        CrashLosses {
            recent_logins: check.sessions,
            recent_logins_lost: check.sessions - check.alive,
            unsynced_files: self.unsynced_files,
        }
    }
}
