//! Persistent connections that the arriving clients share, so that few pay for a TLS handshake.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, SemaphorePermit};

use crate::bench::load::endpoint::LoadEndpoint;
use crate::bench::load::target::LoadTarget;
use crate::clock;
use crate::lock::lock;

/// nginx closes a connection after 60 s without a request.
const MAX_IDLE: Duration = Duration::from_secs(50);
/// Without this limit, each client would be about to give up when it gets a connection, and the
/// generator itself would collapse.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// A bounded set of connections to the proxy.
pub(super) struct ConnectionPool {
    target: Arc<LoadTarget>,
    permits: Semaphore,
    /// With the time of the last request, or of the handshake.
    idle: Mutex<Vec<(Instant, LoadEndpoint)>>,
}

/// A connection in use. Dropping it closes the connection, as a client does that gives up.
pub(super) struct PooledConnection<'a> {
    pub(super) endpoint: LoadEndpoint,
    _permit: SemaphorePermit<'a>,
}

impl ConnectionPool {
    pub(super) fn new(target: Arc<LoadTarget>, size: usize) -> Self {
        Self {
            target,
            permits: Semaphore::new(size),
            idle: Mutex::default(),
        }
    }

    /// Opens connections until `count` are idle, or the pool is full. Call this between loads.
    pub(super) async fn fill(&self, count: usize) -> anyhow::Result<()> {
        lock(&self.idle).retain(|(used, _)| clock::since(*used) < MAX_IDLE / 2);
        let idle = lock(&self.idle).len();
        for _ in idle..count.min(self.permits.available_permits()) {
            let mut endpoint = self.create_endpoint()?;
            endpoint.connection.open().await?;
            lock(&self.idle).push((clock::monotonic(), endpoint));
        }
        Ok(())
    }

    pub(super) fn close_idle(&self) {
        lock(&self.idle).clear();
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.permits.available_permits() == 0
    }

    /// Returns `None` if no connection becomes free in time.
    pub(super) async fn acquire(&self) -> Option<PooledConnection<'_>> {
        let permit = tokio::time::timeout(MAX_WAIT, self.permits.acquire());
        let permit = permit.await.ok()?.ok()?;
        let endpoint = match lock(&self.idle).pop() {
            Some((used, endpoint)) if clock::since(used) < MAX_IDLE => endpoint,
            _ => self.create_endpoint().ok()?,
        };
        Some(PooledConnection {
            endpoint,
            _permit: permit,
        })
    }

    pub(super) fn release(&self, connection: PooledConnection<'_>) {
        lock(&self.idle).push((clock::monotonic(), connection.endpoint));
    }

    fn create_endpoint(&self) -> anyhow::Result<LoadEndpoint> {
        LoadEndpoint::new(&self.target, &self.target.harness.cluster.proxy_url)
    }
}
