//! The handle's operations on the journal.

use std::sync::PoisonError;

use tokio::sync::mpsc;

use super::handle::{ReplicationError, ReplicationHandle, unexpected_reply};
use super::journal::JournalJob;
use crate::engine::{Command, Reply};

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

    /// Makes all starting nodes discard their journals. Returns false if this node keeps no
    /// journal, or if sessions are already being restored or served.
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
