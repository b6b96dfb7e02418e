//! Starts and stops the session journal.

use std::time::Duration;

use castor_config::Config;
use castor_journal::{JournalError, JournalFolder};
use castor_ops::lifecycle;
use castor_ops::tasks::Supervisor;
use castor_replication::driver::ReplicationHandle;
use castor_util::clock::Rng;

use super::AppError;
use super::tasks::watch_threads;

/// How long an exit waits for a journal that is still being copied. A stalled disk ends the wait
/// sooner.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Deletes the journal of an earlier process if this one keeps none. It would miss the logouts from
/// now on.
pub(super) fn delete_if_disabled(config: &Config, lock: Option<&JournalFolder>) {
    let path = &config.node.state_folder;
    if config.tickets.has_journal() || !JournalFolder::has_files(path) {
        return;
    }
    let delete = || -> Result<(), JournalError> {
        let folder = lock
            .cloned()
            .map_or_else(|| JournalFolder::lock(path), Ok)?;
        folder.delete_journal()?;
        Ok(folder.clear_discard_order()?)
    };
    match delete() {
        Ok(()) => tracing::info!("deleted the journal, because tickets.snapshot is not `journal`"),
        // Log reference: files/journal-left | `node.state_folder` is not writable | Run `castor journal discard` before you turn
        // the journal on again
        Err(error) => tracing::error!(%error, "cannot delete the outdated journal"),
    }
}

pub(super) fn start(
    config: &Config,
    lock: Option<JournalFolder>,
    handle: &ReplicationHandle,
    rng: &Rng,
    tasks: &Supervisor,
) -> Result<(), AppError> {
    if !config.tickets.has_journal() {
        return Ok(());
    }
    let spawned = castor_journal::spawn(
        config.node.state_folder.clone(),
        lock,
        handle.clone(),
        rng.clone(),
    );
    let panics = spawned
        .map_err(|error| AppError::failed(format!("cannot start the journal's thread: {error}")))?;

    watch_threads(tasks, "journal_thread", &panics);
    Ok(())
}

/// Writes the last changes. Call this after the listeners are closed.
pub(super) async fn sync(config: &Config, handle: &ReplicationHandle, is_cluster_stopping: bool) {
    if !config.tickets.has_journal() || !handle.progress().borrow().bootstrapped {
        return;
    }
    lifecycle::extend_stop_timeout(2 * SYNC_TIMEOUT);

    let sync = async {
        if is_cluster_stopping {
            handle.sync_journal_for_shutdown().await
        } else {
            handle.sync_journal().await
        }
    };
    if tokio::time::timeout(SYNC_TIMEOUT, sync).await == Ok(Ok(true)) {
        tracing::info!("the journal has all sessions");
    } else {
        // Log reference: files/journal-failed
        tracing::warn!("stopping without a complete journal");
    }
}
