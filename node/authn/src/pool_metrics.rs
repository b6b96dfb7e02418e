//! Metrics of the connections to a directory, read at each scrape.

use castor_ldap::Directory;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, Opts};

const LABELS: [&str; 2] = ["directory", "pool"];

/// Collects the metrics of one directory's connection pools.
pub(super) struct LdapPoolMetrics {
    name: &'static str,
    directory: Directory,
    gauges: [GaugeVec; 5],
}

impl LdapPoolMetrics {
    pub(super) fn new(name: &'static str, directory: Directory) -> Self {
        let gauge = |metric: &str, help: &str| {
            // The name of the directory is a constant label, so that two directories can register two collectors.
            let opts = Opts::new(metric, help).const_label(LABELS[0], name);
            #[expect(clippy::expect_used, reason = "the metric names are valid constants")]
            GaugeVec::new(opts, &LABELS[1..]).expect("the metric name is valid")
        };
        let gauges = [
            gauge("castor_ldap_connections", "Connections to the directory."),
            gauge(
                "castor_ldap_connections_idle",
                "Idle connections to the directory.",
            ),
            gauge(
                "castor_ldap_waiting",
                "Requests waiting for a connection to the directory.",
            ),
            gauge(
                "castor_ldap_timeouts",
                "Connection pool timeouts since startup.",
            ),
            gauge(
                "castor_ldap_failures",
                "Failed connections, and rejected or unanswered searches, since startup.",
            ),
        ];
        Self {
            name,
            directory,
            gauges,
        }
    }
}

impl std::fmt::Debug for LdapPoolMetrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LdapPoolMetrics({})", self.name)
    }
}

impl Collector for LdapPoolMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        for (pool, status) in self.directory.pool_statuses() {
            let values = [
                status.connections as f64,
                status.idle as f64,
                status.waiting as f64,
                status.timeouts as f64,
                status.failures as f64,
            ];
            for (gauge, value) in self.gauges.iter().zip(values) {
                gauge.with_label_values(&[pool]).set(value);
            }
        }
        self.gauges.iter().flat_map(Collector::collect).collect()
    }
}
