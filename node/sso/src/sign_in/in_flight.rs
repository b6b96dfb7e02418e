//! Limits the number of requests that continue after their client has disconnected.

use std::sync::Arc;
use std::time::Duration;

use prometheus::{IntCounter, IntGauge, Registry};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each request takes a few seconds at most, because its steps have their own timeouts.
const MAX_IN_FLIGHT: u32 = 4096;

/// Tracks the requests that run to completion after a disconnect.
#[derive(Debug)]
pub(super) struct InFlightRequests {
    permits: Arc<Semaphore>,
    active: IntGauge,
    overflows: IntCounter,
}

/// Lets one request outlive its connection. The permit is released on drop.
#[derive(Debug)]
pub(super) struct InFlightPermit {
    _permit: OwnedSemaphorePermit,
    active: IntGauge,
}

impl InFlightRequests {
    /// Creates the permits, and registers their metrics.
    ///
    /// # Errors
    /// Fails if a metric is already registered.
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let active = IntGauge::new(
            "castor_http_requests_under_way",
            "Running requests that will complete even if the client disconnects; at most 4,096.",
        )?;
        let overflows = IntCounter::new(
            "castor_http_requests_unkept_total",
            "Requests above the limit of `castor_http_requests_under_way`, which a disconnect \
             cancels.",
        )?;
        registry.register(Box::new(active.clone()))?;
        registry.register(Box::new(overflows.clone()))?;
        Ok(Self {
            permits: Arc::new(Semaphore::new(MAX_IN_FLIGHT as usize)),
            active,
            overflows,
        })
    }

    /// Returns a permit if one is available. Without one, a request is canceled when its connection
    /// closes.
    pub(super) fn try_acquire(&self) -> Option<InFlightPermit> {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            self.overflows.inc();
            return None;
        };
        self.active.inc();
        Some(InFlightPermit {
            _permit: permit,
            active: self.active.clone(),
        })
    }

    /// Waits for all requests to finish. Returns false on timeout.
    pub(super) async fn drain(&self, timeout: Duration) -> bool {
        let all = self.permits.acquire_many(MAX_IN_FLIGHT);
        tokio::time::timeout(timeout, all).await.is_ok()
    }
}

impl Drop for InFlightPermit {
    fn drop(&mut self) {
        self.active.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn permits_are_bounded_and_released() {
        let in_flight = InFlightRequests::register(&Registry::new()).unwrap();
        let mut permits: Vec<InFlightPermit> = (0..MAX_IN_FLIGHT)
            .map(|_| in_flight.try_acquire().unwrap())
            .collect();
        assert_eq!(in_flight.active.get(), i64::from(MAX_IN_FLIGHT));
        assert!(in_flight.try_acquire().is_none());
        assert_eq!(in_flight.overflows.get(), 1);
        assert!(!in_flight.drain(Duration::from_secs(1)).await);
        permits.clear();
        assert_eq!(in_flight.active.get(), 0);
        assert!(in_flight.drain(Duration::ZERO).await);
    }
}
