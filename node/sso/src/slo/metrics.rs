//! Metrics of single logout.

use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

/// Counters of sessions and requests.
#[derive(Clone, Debug)]
pub struct SloMetrics {
    pub(super) sessions: IntCounterVec,
    pub(super) requests: IntCounterVec,
    pub(super) waiting: IntGauge,
    pub(super) dropped: IntCounter,
}

impl SloMetrics {
    /// Registers the metrics.
    ///
    /// # Errors
    /// Fails if a metric is already registered.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let sessions = IntCounterVec::new(
            Opts::new(
                "castor_slo_sessions_total",
                "Ended sessions for which this node performs SLO.",
            ),
            &["reason"],
        )?;
        let requests = IntCounterVec::new(
            Opts::new("castor_slo_requests_total", "Logout requests to services."),
            &["channel", "outcome"],
        )?;
        let waiting = IntGauge::new(
            "castor_slo_sessions_waiting",
            "Sessions queued for SLO; at most 4,096.",
        )?;
        let dropped = IntCounter::new(
            "castor_slo_sessions_dropped_total",
            "Sessions without SLO because the queue was full.",
        )?;
        registry.register(Box::new(sessions.clone()))?;
        registry.register(Box::new(requests.clone()))?;
        registry.register(Box::new(waiting.clone()))?;
        registry.register(Box::new(dropped.clone()))?;
        // Starts each counter at 0, so that a rate can be computed from the first event on.
        for outcome in ["told", "refused", "retried", "failed"] {
            requests.with_label_values(&["back", outcome]);
        }
        Ok(Self {
            sessions,
            requests,
            waiting,
            dropped,
        })
    }

    pub(super) fn count(&self, channel: &str, outcome: &str) {
        self.requests.with_label_values(&[channel, outcome]).inc();
    }
}
