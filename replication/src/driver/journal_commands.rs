//! The handle's operations on the journal.

use std::sync::PoisonError;

use tokio::sync::{mpsc, watch};

use super::handle::{ReplicationError, ReplicationHandle, unexpected_reply};
use super::journal::JournalJob;
use crate::engine::{Command, LateRestoreStatus, Reply};

impl ReplicationHandle {
    /// Returns whether this node keeps a journal.
    pub fn has_journal(&self) -> bool {
        self.shared.has_journal
    }

    /// Takes the queue of the journal's I/O. Returns `None` after the first call.
    pub fn take_journal_jobs(&self) -> Option<mpsc::Receiver<JournalJob>> {
        let jobs = self.shared.journal_jobs.lock();
        jobs.unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Waits until the journal has the whole store. Returns false if the disk is faulty, or if the
    /// node has not served.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn sync_journal(&self) -> Result<bool, ReplicationError> {
        self.execute_on_journal(Command::SyncJournal).await
    }

    /// Like [`Self::sync_journal`], but also waits up to five seconds for the peers to do the same.
    /// A majority of their journals is then enough for a restore.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn sync_journal_for_shutdown(&self) -> Result<bool, ReplicationError> {
        self.execute_on_journal(Command::SyncJournalForShutdown)
            .await
    }

    /// Returns the state of the sessions that are set aside on any node.
    pub fn late_restore(&self) -> watch::Receiver<LateRestoreStatus> {
        self.shared.late_restore.subscribe()
    }

    /// Lets all linked nodes restore the sessions that they have set aside, although revocations may
    /// be missing. Returns false if no sessions wait for that.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn approve_restore(&self) -> Result<bool, ReplicationError> {
        self.execute_on_journal(Command::ApproveRestore).await
    }

    /// Makes all starting nodes discard their journals. On a serving node, it gives up what is
    /// pending, lost or unreadable. Returns false if there is nothing of that kind, or if sessions
    /// are being loaded.
    ///
    /// # Errors
    /// Fails if the node is overloaded or replication has stopped.
    pub async fn discard_journals(&self) -> Result<bool, ReplicationError> {
        self.execute_on_journal(Command::DiscardJournals).await
    }

    async fn execute_on_journal(&self, command: Command) -> Result<bool, ReplicationError> {
        match self.execute(command).await? {
            Reply::Journal { succeeded } => Ok(succeeded),
            other => Err(unexpected_reply(&other)),
        }
    }
}
