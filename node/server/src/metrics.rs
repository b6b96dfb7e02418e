//! Metrics of the listeners.

use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};

/// Connections, by listener.
#[derive(Clone, Debug)]
pub struct ServerMetrics {
    open: IntGaugeVec,
    /// The same gauge under its older name, which in OpenMetrics conflicts with [`Self::accepted`].
    legacy_open: IntGaugeVec,
    pub(super) accepted: IntCounterVec,
    pub(super) ended: IntCounterVec,
}

impl ServerMetrics {
    /// Registers the metrics.
    ///
    /// # Errors
    ///
    /// Fails if a metric is already registered.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let open = IntGaugeVec::new(
            Opts::new(
                "castor_http_open_connections",
                "Open connections; `listener` is `http`, `ops`, `admin` or `help_desk`.",
            ),
            &["listener"],
        )?;
        let legacy_open = IntGaugeVec::new(
            Opts::new(
                "castor_http_connections",
                "Older name of `castor_http_open_connections`. In OpenMetrics it conflicts with \
                 `castor_http_connections_total`.",
            ),
            &["listener"],
        )?;
        let accepted = IntCounterVec::new(
            Opts::new("castor_http_connections_total", "Accepted connections."),
            &["listener"],
        )?;
        let ended = IntCounterVec::new(
            Opts::new(
                "castor_http_connections_ended_total",
                "Connections that Castor closed early.",
            ),
            &["listener", "reason"],
        )?;
        registry.register(Box::new(open.clone()))?;
        registry.register(Box::new(legacy_open.clone()))?;
        registry.register(Box::new(accepted.clone()))?;
        registry.register(Box::new(ended.clone()))?;
        Ok(Self {
            open,
            legacy_open,
            accepted,
            ended,
        })
    }
    /// Returns the gauges of open connections for `listener`.
    pub(super) fn open_gauges(&self, listener: &str) -> [IntGauge; 2] {
        [&self.open, &self.legacy_open].map(|gauge| gauge.with_label_values(&[listener]))
    }
}
