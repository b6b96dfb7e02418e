//! Limits the number of concurrent calls, in total and for each host.
//!
//! A call waits for its host first, so that a slow host delays only its own calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::CallError;

/// The limit on running and waiting calls. Further calls fail immediately. This also bounds the
/// number of host entries.
const MAX_PENDING_CALLS: usize = 4096;

#[derive(Debug)]
pub(super) struct CallLimiter {
    admitted: Arc<Semaphore>,
    global: Arc<Semaphore>,
    /// The number of permits in `global`.
    size: Mutex<usize>,
    hosts: Arc<Mutex<BTreeMap<String, HostLimit>>>,
}

#[derive(Debug)]
struct HostLimit {
    permits: Arc<Semaphore>,
    /// Calls to this host that run or wait; at zero the host is removed.
    calls: usize,
}

/// A permit, returned when it is dropped.
#[derive(Debug)]
pub(super) struct CallPermit {
    _admitted: OwnedSemaphorePermit,
    _host: OwnedSemaphorePermit,
    _global: OwnedSemaphorePermit,
    _entry: HostGuard,
}

#[derive(Debug)]
struct HostGuard {
    host: String,
    hosts: Arc<Mutex<BTreeMap<String, HostLimit>>>,
}

impl Drop for HostGuard {
    fn drop(&mut self) {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(host) = hosts.get_mut(&self.host) {
            host.calls -= 1;
            if host.calls == 0 {
                hosts.remove(&self.host);
            }
        }
    }
}

impl CallLimiter {
    pub(super) fn new() -> Self {
        Self {
            admitted: Arc::new(Semaphore::new(MAX_PENDING_CALLS)),
            global: Arc::new(Semaphore::new(0)),
            size: Mutex::new(0),
            hosts: Arc::default(),
        }
    }

    /// Waits until fewer than `limit` calls are running, and fewer than `per_host` to this host.
    /// Cancel safe. A host with active calls keeps its previous limit.
    pub(super) async fn acquire(
        &self,
        host: &str,
        limit: usize,
        per_host: usize,
    ) -> Result<CallPermit, CallError> {
        self.resize(limit);
        let admitted = Arc::clone(&self.admitted).try_acquire_owned();
        let admitted = admitted.map_err(|_| CallError::Busy)?;
        let (permits, guard) = self.register_host(host, per_host);
        let host_permit = permits.acquire_owned().await.map_err(|_| CallError::Busy)?;
        let global_permit = Arc::clone(&self.global).acquire_owned().await;
        Ok(CallPermit {
            _admitted: admitted,
            _host: host_permit,
            _global: global_permit.map_err(|_| CallError::Busy)?,
            _entry: guard,
        })
    }

    fn resize(&self, limit: usize) {
        let mut size = self.size.lock().unwrap_or_else(PoisonError::into_inner);
        if limit > *size {
            self.global.add_permits(limit - *size);
            *size = limit;
        } else {
            // Permits in use are removed by a later call, when they have been returned.
            *size -= self.global.forget_permits(*size - limit);
        }
    }

    fn register_host(&self, name: &str, limit: usize) -> (Arc<Semaphore>, HostGuard) {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        let host = hosts.entry(name.to_owned()).or_insert_with(|| HostLimit {
            permits: Arc::new(Semaphore::new(limit)),
            calls: 0,
        });
        host.calls += 1;
        let guard = HostGuard {
            host: name.to_owned(),
            hosts: Arc::clone(&self.hosts),
        };
        (Arc::clone(&host.permits), guard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    async fn is_free(limiter: &CallLimiter, host: &str) -> bool {
        let attempt =
            tokio::time::timeout(Duration::from_millis(20), limiter.acquire(host, 3, 2)).await;
        attempt.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn slow_host_delays_only_its_own_calls() {
        let limiter = CallLimiter::new();
        let first = limiter.acquire("slow", 3, 2).await.unwrap();
        let _second = limiter.acquire("slow", 3, 2).await.unwrap();
        assert!(!is_free(&limiter, "slow").await);
        assert!(is_free(&limiter, "other").await);
        let _third = limiter.acquire("other", 3, 2).await.unwrap();
        assert!(
            !is_free(&limiter, "third").await,
            "the total limit is reached"
        );
        drop(first);
        assert!(is_free(&limiter, "slow").await);
    }

    #[tokio::test(start_paused = true)]
    async fn changed_limit_applies_to_next_call() {
        let limiter = CallLimiter::new();
        let held = [
            limiter.acquire("a", 2, 9).await.unwrap(),
            limiter.acquire("a", 2, 9).await.unwrap(),
        ];
        let attempt = |limit| {
            let timeout = Duration::from_millis(20);
            tokio::time::timeout(timeout, limiter.acquire("a", limit, 9))
        };
        assert!(attempt(2).await.is_err());
        let third = attempt(3).await.unwrap().unwrap();
        drop((held, third));
        let only = attempt(1).await.unwrap().unwrap();
        assert!(attempt(1).await.is_err(), "the limit has shrunk to one");
        drop(only);
        assert!(attempt(1).await.is_ok());
    }

    #[tokio::test]
    async fn idle_hosts_are_removed_and_excess_calls_refused() {
        let limiter = CallLimiter::new();
        drop(limiter.acquire("a", 1, 1).await.unwrap());
        assert!(limiter.hosts.lock().unwrap().is_empty());
        let _all = Arc::clone(&limiter.admitted)
            .try_acquire_many_owned(MAX_PENDING_CALLS as u32)
            .unwrap();
        assert_eq!(
            limiter.acquire("a", 1, 1).await.unwrap_err(),
            CallError::Busy
        );
    }
}
