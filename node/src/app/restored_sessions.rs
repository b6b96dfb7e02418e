//! Tells the checks of accounts and services when sessions come from a journal. No node has watched
//! their users in the meantime.

use castor_replication::driver::ReplicationHandle;
use castor_replication::engine::{LateRestoreStatus, RestoreStatus, SkipReason};
use tokio::sync::watch;

/// What has become of this node's journal at its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JournalStart {
    /// No peer was serving, and the node has restored it.
    Restored,
    /// No peer was serving, and the node has set it aside.
    SetAside,
    /// There was none, or the node has joined a running cluster.
    NotNeeded,
}

impl JournalStart {
    /// Call this after the bootstrap.
    pub(super) async fn determine(handle: &ReplicationHandle) -> Self {
        let status = handle.status().await.ok();

        match status.and_then(|status| status.journal?.restore) {
            Some(RestoreStatus::Restored { .. }) => Self::Restored,
            Some(RestoreStatus::Skipped(SkipReason::PeerIsServing | SkipReason::Discarded)) => {
                Self::NotNeeded
            }
            Some(RestoreStatus::Skipped(_)) => Self::SetAside,
            _ => Self::NotNeeded,
        }
    }

    /// Returns whether the cluster has, or may get, sessions from before an outage of all nodes.
    pub(super) fn follows_outage(self) -> bool {
        self != Self::NotNeeded
    }
}

/// The late restores of this process.
pub(super) struct LateRestores {
    status: watch::Receiver<LateRestoreStatus>,
    seen_tickets: u64,
}

impl LateRestores {
    pub(super) fn new(handle: &ReplicationHandle) -> Self {
        Self {
            status: handle.late_restore(),
            seen_tickets: 0,
        }
    }

    /// Waits until the node has restored sessions since the last call, or since its start.
    ///
    /// *Cancel safety*: no restore is missed.
    pub(super) async fn wait_for_next(&mut self) {
        let seen = self.seen_tickets;
        let restored = self.status.wait_for(|status| status.restored > seen);
        let restored = restored.await.map(|status| status.restored).ok();

        match restored {
            Some(tickets) => self.seen_tickets = tickets,
            // Replication has stopped, which ends the process.
            None => std::future::pending().await,
        }
    }
}
