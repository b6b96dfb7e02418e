//! Limits the number of calls at one time, in total and for each host.
//!
//! A call waits for its host first, so that a slow host delays only its own calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::CallError;

/// Most calls that run or wait; further ones fail at once. This also limits the number of hosts kept here.
const CALLS_MAX: usize = 4096;

/// The permits for calls.
#[derive(Debug)]
pub(super) struct Slots {
    admitted: Arc<Semaphore>,
    all: Arc<Semaphore>,
    /// The number of permits in `all`.
    size: Mutex<usize>,
    hosts: Arc<Mutex<BTreeMap<String, Host>>>,
}

#[derive(Debug)]
struct Host {
    turns: Arc<Semaphore>,
    /// Calls to this host that run or wait; at zero the host is removed.
    calls: usize,
}

/// A permit, returned when it is dropped.
#[derive(Debug)]
pub(super) struct Slot {
    _admitted: OwnedSemaphorePermit,
    _own: OwnedSemaphorePermit,
    _all: OwnedSemaphorePermit,
    _known: HostEntry,
}

#[derive(Debug)]
struct HostEntry {
    host: String,
    hosts: Arc<Mutex<BTreeMap<String, Host>>>,
}

impl Drop for HostEntry {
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

impl Slots {
    pub(super) fn new() -> Self {
        Self {
            admitted: Arc::new(Semaphore::new(CALLS_MAX)),
            all: Arc::new(Semaphore::new(0)),
            size: Mutex::new(0),
            hosts: Arc::default(),
        }
    }

    /// Waits until fewer than `most` calls run, and fewer than `per_host` to this host; cancel safe. A host that is being
    /// called keeps the limit that it had.
    pub(super) async fn acquire(
        &self,
        host: &str,
        most: usize,
        per_host: usize,
    ) -> Result<Slot, CallError> {
        self.resize(most);
        let admitted = Arc::clone(&self.admitted).try_acquire_owned();
        let admitted = admitted.map_err(|_| CallError::Busy)?;
        let (turns, known) = self.host(host, per_host);
        let own = turns.acquire_owned().await.map_err(|_| CallError::Busy)?;
        let all = Arc::clone(&self.all).acquire_owned().await;
        Ok(Slot {
            _admitted: admitted,
            _own: own,
            _all: all.map_err(|_| CallError::Busy)?,
            _known: known,
        })
    }

    fn resize(&self, most: usize) {
        let mut size = self.size.lock().unwrap_or_else(PoisonError::into_inner);
        if most > *size {
            self.all.add_permits(most - *size);
            *size = most;
        } else {
            // Permits in use are removed by a later call, when they have been returned.
            *size -= self.all.forget_permits(*size - most);
        }
    }

    fn host(&self, name: &str, most: usize) -> (Arc<Semaphore>, HostEntry) {
        let mut hosts = self.hosts.lock().unwrap_or_else(PoisonError::into_inner);
        let host = hosts.entry(name.to_owned()).or_insert_with(|| Host {
            turns: Arc::new(Semaphore::new(most)),
            calls: 0,
        });
        host.calls += 1;
        let known = HostEntry {
            host: name.to_owned(),
            hosts: Arc::clone(&self.hosts),
        };
        (Arc::clone(&host.turns), known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    async fn is_free(slots: &Slots, host: &str) -> bool {
        let waited =
            tokio::time::timeout(Duration::from_millis(20), slots.acquire(host, 3, 2)).await;
        waited.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_host_keeps_only_its_own_callers_waiting() {
        let slots = Slots::new();
        let first = slots.acquire("slow", 3, 2).await.unwrap();
        let _second = slots.acquire("slow", 3, 2).await.unwrap();
        assert!(!is_free(&slots, "slow").await);
        assert!(is_free(&slots, "other").await);
        let _third = slots.acquire("other", 3, 2).await.unwrap();
        assert!(!is_free(&slots, "third").await, "three in all");
        drop(first);
        assert!(is_free(&slots, "slow").await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_limit_counts_from_the_next_call_on() {
        let slots = Slots::new();
        let held = [
            slots.acquire("a", 2, 9).await.unwrap(),
            slots.acquire("a", 2, 9).await.unwrap(),
        ];
        let waited = |most| {
            let limit = Duration::from_millis(20);
            tokio::time::timeout(limit, slots.acquire("a", most, 9))
        };
        assert!(waited(2).await.is_err());
        let third = waited(3).await.unwrap().unwrap();
        drop((held, third));
        let only = waited(1).await.unwrap().unwrap();
        assert!(waited(1).await.is_err(), "all but one are gone");
        drop(only);
        assert!(waited(1).await.is_ok());
    }

    #[tokio::test]
    async fn hosts_are_forgotten_and_a_flood_is_refused() {
        let slots = Slots::new();
        drop(slots.acquire("a", 1, 1).await.unwrap());
        assert!(slots.hosts.lock().unwrap().is_empty());
        let _all = Arc::clone(&slots.admitted)
            .try_acquire_many_owned(CALLS_MAX as u32)
            .unwrap();
        assert_eq!(slots.acquire("a", 1, 1).await.unwrap_err(), CallError::Busy);
    }
}
