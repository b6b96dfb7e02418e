//! Runs searches on blocking threads, and limits how many run at the same time.

use std::sync::Arc;
use std::time::Duration;

use castor_replication::driver::ReplicationHandle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::AdminError;

/// A scan of all sessions keeps a CPU busy for seconds.
const MAX_CONCURRENT_SCANS: usize = 2;
/// Further lookups wait.
const MAX_CONCURRENT_LOOKUPS: usize = 8;
const SCAN_PERMIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs scans and lookups on the local replica. Clones share the limits.
#[derive(Clone, Debug)]
pub(crate) struct StoreScanner {
    handle: ReplicationHandle,
    pub(super) scan_permits: Arc<Semaphore>,
    lookup_permits: Arc<Semaphore>,
}

impl StoreScanner {
    pub(super) fn new(handle: ReplicationHandle) -> Self {
        Self {
            handle,
            scan_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_SCANS)),
            lookup_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_LOOKUPS)),
        }
    }

    /// Runs a long job, such as a scan of the store, on a blocking thread. Fails if too many are
    /// running.
    pub(crate) async fn run_scan<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ReplicationHandle) -> T + Send + 'static,
    ) -> Result<T, AdminError> {
        let permit = timeout(
            SCAN_PERMIT_TIMEOUT,
            Arc::clone(&self.scan_permits).acquire_owned(),
        );
        let Ok(Ok(permit)) = permit.await else {
            return Err(AdminError::TooManyScans);
        };
        self.run_blocking(permit, work).await
    }

    /// Runs a short job, such as a lookup of a user's sessions, on a blocking thread.
    pub(crate) async fn run_lookup<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ReplicationHandle) -> T + Send + 'static,
    ) -> Result<T, AdminError> {
        let permit = Arc::clone(&self.lookup_permits).acquire_owned().await?;
        self.run_blocking(permit, work).await
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        permit: OwnedSemaphorePermit,
        work: impl FnOnce(&ReplicationHandle) -> T + Send + 'static,
    ) -> Result<T, AdminError> {
        let handle = self.handle.clone();
        let job = castor_util::blocking::spawn(move || {
            let _permit = permit;
            work(&handle)
        });
        Ok(job.await?)
    }
}
