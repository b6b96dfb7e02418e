//! Limits the number of requests that go on after their client has disconnected.

use std::sync::Arc;
use std::time::Duration;

use prometheus::{IntCounter, IntGauge, Registry};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Most of these requests at the same time. Each takes a few seconds at most, because its own steps have time limits.
const MOST: u32 = 4096;

/// The permits for these requests.
#[derive(Debug)]
pub struct UnderWay {
    places: Arc<Semaphore>,
    taken: IntGauge,
    full: IntCounter,
}

/// A permit; returned when it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    _permit: OwnedSemaphorePermit,
    taken: IntGauge,
}

impl UnderWay {
    /// Creates the permits, and registers their metrics.
    ///
    /// # Errors
    /// A metric is registered already.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let taken = IntGauge::new(
            "castor_http_requests_under_way",
            "Running requests that will complete even if the client disconnects; at most 4,096.",
        )?;
        let full = IntCounter::new(
            "castor_http_requests_unkept_total",
            "Requests above the limit of `castor_http_requests_under_way`, which a disconnect \
             cancels.",
        )?;
        registry.register(Box::new(taken.clone()))?;
        registry.register(Box::new(full.clone()))?;
        Ok(Self {
            places: Arc::new(Semaphore::new(MOST as usize)),
            taken,
            full,
        })
    }

    /// A permit. Without one, a request ends with its connection.
    pub(super) fn place(&self) -> Option<Permit> {
        let Ok(permit) = Arc::clone(&self.places).try_acquire_owned() else {
            self.full.inc();
            return None;
        };
        self.taken.inc();
        Some(Permit {
            _permit: permit,
            taken: self.taken.clone(),
        })
    }

    /// Waits at most `limit` until no such request is running; false if that was too short.
    pub(super) async fn finish(&self, limit: Duration) -> bool {
        let all = self.places.acquire_many(MOST);
        tokio::time::timeout(limit, all).await.is_ok()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.taken.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn places_are_bounded_and_come_back() {
        let under_way = UnderWay::register(&Registry::new()).unwrap();
        let mut places: Vec<Permit> = (0..MOST).map(|_| under_way.place().unwrap()).collect();
        assert_eq!(under_way.taken.get(), i64::from(MOST));
        assert!(under_way.place().is_none());
        assert_eq!(under_way.full.get(), 1);
        assert!(!under_way.finish(Duration::from_secs(1)).await);
        places.clear();
        assert_eq!(under_way.taken.get(), 0);
        assert!(under_way.finish(Duration::ZERO).await);
    }
}
