//! Announces password writes, and watches them until their revocations are complete.
//!
//! Limits are numbers of polls, so that a node that was suspended catches up before it decides.

use std::sync::{Arc, Weak};
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::time::TicketTime;
use tokio::sync::Semaphore;

use super::record::{PasswordWrite, WriteOutcome};
use crate::sign_in::Sso;
use castor_cluster::peer_query::PeerQueries;
use castor_cluster::tickets::{AcceptorSet, MARKER_LIFETIME_MS};
use castor_util::boxed;

const QUERY_TOPIC: &str = "password-write";
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_WATCHED_WRITES: usize = 10_000;
/// A node takes over after this many polls of about a second, even if the writer is reachable.
const MAX_UNFINISHED_POLLS: u32 = 60;
const MAX_UNREACHABLE_POLLS: u32 = 3;
/// How long anti-entropy may take to deliver a session after a partition.
const SETTLE_POLLS: u32 = 300;
/// How long this node's copy of an MFA record may be stale after the quorum returns.
const BROWSER_POLLS: u32 = 30;
/// A member may never return.
const MAX_SWEEP_POLLS: u32 = 24 * 3_600;

/// Starts a task for each announced write.
#[derive(Debug, Clone)]
pub(in crate::sign_in) struct WriteWatcher {
    sso: Weak<Sso>,
    peers: PeerQueries,
    permits: Arc<Semaphore>,
}

impl PasswordWrite {
    /// Call this before the write, and then either `finish` or `cancel`. Otherwise the outcome is
    /// treated as unknown.
    #[boxed]
    pub(in crate::sign_in) async fn announce(&self, sso: &Sso) {
        let watcher = &sso.write_watcher;
        watcher.spawn(self.clone(), None);

        // A peer that does not answer must not prevent the write.
        watcher
            .peers
            .query_all::<()>(QUERY_TOPIC, self, QUERY_TIMEOUT)
            .await;
    }
}

impl WriteWatcher {
    /// Creates a watcher that also receives the announcements of the peers.
    pub(in crate::sign_in) fn new(sso: Weak<Sso>, peers: PeerQueries) -> Self {
        let owner = Weak::clone(&sso);
        peers.register(QUERY_TOPIC, move |writer, write| {
            if let Some(sso) = owner.upgrade() {
                sso.write_watcher.spawn(write, Some(writer));
            }
            std::future::ready(())
        });

        Self {
            sso,
            peers,
            permits: Arc::new(Semaphore::new(MAX_WATCHED_WRITES)),
        }
    }

    /// `writer` is `None` for this node.
    fn spawn(&self, write: PasswordWrite, writer: Option<NodeName>) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            // Log reference: tickets/session-end
            tracing::warn!(
                "too many password changes are watched; sessions may outlive one if a node fails"
            );
            return;
        };
        let watcher = self.clone();
        tokio::spawn(async move {
            let _permit = permit;
            let (outcome, written_at) = watcher.wait_for_outcome(&write, writer).await?;
            watcher.sweep(&write, outcome, written_at).await
        });
    }

    /// Returns `None` if nothing was written.
    #[boxed]
    async fn wait_for_outcome(
        &self,
        write: &PasswordWrite,
        writer: Option<NodeName>,
    ) -> Option<(WriteOutcome, TicketTime)> {
        let (mut unfinished, mut unreachable) = (0, 0);
        loop {
            let sso = self.pause().await?;
            if write.is_finished(&sso.replica) {
                return write.find_outcome(&sso.replica);
            }
            // A missing marker may have expired.
            if sso.replica.now().millis_since(write.started) >= MARKER_LIFETIME_MS {
                return None;
            }
            unfinished += 1;
            unreachable = match &writer {
                Some(writer) if !self.peers.reachable_peers().await.contains(writer) => {
                    unreachable + 1
                }
                _ => 0,
            };
            if unfinished >= MAX_UNFINISHED_POLLS || unreachable >= MAX_UNREACHABLE_POLLS {
                write.take_over(&sso).await;
            }
        }
    }

    /// Repeats the revocations until all nodes have been connected for some minutes.
    #[boxed]
    async fn sweep(
        &self,
        write: &PasswordWrite,
        mut outcome: WriteOutcome,
        mut until: TicketTime,
    ) -> Option<()> {
        let (mut connected, mut browser_polls) = (0, BROWSER_POLLS);
        for _ in 0..MAX_SWEEP_POLLS {
            let sso = self.pause().await?;
            if let Some((WriteOutcome::Confirmed, time)) = write.find_outcome(&sso.replica) {
                // A later change has the slot. This limits the tasks of one user.
                if outcome == WriteOutcome::Confirmed && time > until {
                    break;
                }
                // This node may have taken over from a writer that was only partitioned.
                (outcome, until) = (WriteOutcome::Confirmed, time);
            }
            let has_quorum = sso.replica.available_deciders() == AcceptorSet::Voters;
            if browser_polls > 0
                && has_quorum
                && (!sso.replica.has_voters() || write.revoke_browsers(&sso, until).await)
            {
                browser_polls -= 1;
            }
            if write.ends_sessions(outcome) {
                write.end_sessions(&sso, until).await;
            } else if browser_polls == 0 {
                break;
            }
            connected = if has_quorum && sso.replica.is_fully_connected() {
                connected + 1
            } else {
                0
            };
            if connected >= SETTLE_POLLS {
                break;
            }
        }
        Some(())
    }

    /// Waits about a second, and until the node serves. Returns `None` if it has stopped.
    async fn pause(&self) -> Option<Arc<Sso>> {
        loop {
            // With jitter, one node usually acts before the others look.
            let [jitter] = self.sso.upgrade()?.rng.bytes();
            tokio::time::sleep(Duration::from_millis(500 + 4 * u64::from(jitter))).await;
            let sso = self.sso.upgrade()?;
            if sso.is_serving() {
                return Some(sso);
            }
        }
    }
}
