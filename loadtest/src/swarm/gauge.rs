//! Samples the CPU time and memory of the nodes.
//!
//! Local processes are read from `/proc`, and others from their Prometheus metrics. A node with
//! neither is skipped. The load generator and the proxy are not measured.

use super::slices::largest_lag;
use crate::cluster::NodeInfo;
use crate::harness::Harness;
use crate::http::HttpClient;
use crate::metrics;
use crate::process::{self, ProcessUsage};

/// CPU seconds of password hashes, as Castor reports them.
const HASHING_METRIC: &str = "castor_authn_hash_cpu_seconds_total ";

/// The nodes that can be measured.
pub struct NodeGauges {
    nodes: Vec<GaugeSource>,
    /// Pairs of node name and metrics URL.
    metrics_urls: Vec<(String, String)>,
    /// Whether there is a metrics URL for every measured node.
    covers_all_nodes: bool,
    client: HttpClient,
}

struct GaugeSource {
    name: String,
    /// The process id; 0 when unknown.
    pid: u32,
    /// The fallback if the process is remote or was restarted.
    metrics_url: String,
}

impl NodeGauges {
    /// Measures the given processes and metrics URLs, or the cluster's nodes if none are given.
    pub fn new(harness: &Harness, pids: &[u32], urls: &[String]) -> Self {
        let mut nodes = Vec::new();
        for (number, pid) in (1..).zip(pids) {
            nodes.push(GaugeSource {
                name: format!("process {number}"),
                pid: *pid,
                metrics_url: String::new(),
            });
        }
        let name = |(number, url): (usize, &String)| (format!("node {number}"), url.clone());
        let mut endpoints: Vec<_> = (1..).zip(urls).map(name).collect();
        nodes.extend(endpoints.iter().map(|(name, url)| GaugeSource {
            name: name.clone(),
            pid: 0,
            metrics_url: url.clone(),
        }));
        let cluster_nodes = &harness.cluster.nodes;
        let url = |node: &NodeInfo| format!("{}/metrics", node.ops_url);
        if endpoints.is_empty() {
            let with_metrics = cluster_nodes.iter().filter(|node| !node.ops_url.is_empty());
            endpoints.extend(with_metrics.map(|node| (node.name.clone(), url(node))));
        }
        let covers_all_nodes =
            !urls.is_empty() || (pids.is_empty() && endpoints.len() == cluster_nodes.len());
        if nodes.is_empty() {
            nodes.extend(cluster_nodes.iter().map(|node| GaugeSource {
                name: node.name.clone(),
                pid: node.pid,
                metrics_url: url(node),
            }));
        }
        Self {
            nodes,
            metrics_urls: endpoints,
            covers_all_nodes,
            client: harness.client.with_new_pool(None),
        }
    }

    /// Names of the nodes, in the order of the readings.
    pub fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.clone()).collect()
    }

    /// CPU seconds that each node has spent on password hashes; `None` when one of them does not report
    /// it.
    pub async fn hashing_cpu(&self) -> Option<Vec<f64>> {
        let mut nodes = Vec::with_capacity(self.metrics_urls.len());
        for (_, url) in self.metrics_urls.iter().filter(|_| self.covers_all_nodes) {
            nodes.push(metric_value(
                &self.client.fetch_ok(url).await?.text(),
                HASHING_METRIC,
            )?);
        }
        (!nodes.is_empty()).then_some(nodes)
    }

    /// The lag of each node that reports it, in seconds.
    pub async fn lags(&self) -> Vec<(String, f64)> {
        let mut lags = Vec::with_capacity(self.metrics_urls.len());
        for (name, url) in &self.metrics_urls {
            let page = self.client.fetch_ok(url).await;
            let lag = page.and_then(|page| largest_lag(&page.text()));
            lags.extend(lag.map(|lag| (name.clone(), lag)));
        }
        lags
    }

    /// One reading of each node.
    pub async fn read(&self) -> Vec<Option<ProcessUsage>> {
        let mut readings = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            readings.push(match process::read_usage(node.pid) {
                Some(reading) => Some(reading),
                None => {
                    let response = self.client.fetch_ok(&node.metrics_url).await;
                    response.and_then(|response| parse_usage(&response.text()))
                }
            });
        }
        readings
    }
}

/// Returns the CPU seconds used by the nodes that have both readings.
pub fn cpu_between(before: &[Option<ProcessUsage>], after: &[Option<ProcessUsage>]) -> Option<f64> {
    let deltas: Vec<f64> = before
        .iter()
        .zip(after)
        .filter_map(|(before, after)| Some(counter_increase((*before)?.cpu_s, (*after)?.cpu_s)))
        .collect();
    (!deltas.is_empty()).then(|| deltas.iter().sum())
}

/// Sums the increases of per-node counters.
pub fn total_increase(before: &[f64], after: &[f64]) -> f64 {
    let nodes = before.iter().zip(after);
    nodes
        .map(|(before, after)| counter_increase(*before, *after))
        .sum()
}

/// The increase of one counter. A counter that is lower than before belongs to a restarted process, so
/// its whole value is the increase.
fn counter_increase(before: f64, after: f64) -> f64 {
    if after < before {
        after
    } else {
        after - before
    }
}

fn parse_usage(text: &str) -> Option<ProcessUsage> {
    Some(ProcessUsage {
        cpu_s: metric_value(text, "process_cpu_seconds_total ")?,
        resident: metric_value(text, "process_resident_memory_bytes ").unwrap_or(0.0),
    })
}

fn metric_value(text: &str, name: &str) -> Option<f64> {
    metrics::values(text, name, "").next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_process_metrics() {
        let text = "# HELP x\nprocess_cpu_seconds_total 12.5\nprocess_resident_memory_bytes 4e6\n";
        let reading = parse_usage(text).unwrap();
        assert_eq!((reading.cpu_s, reading.resident), (12.5, 4e6));
        assert_eq!(parse_usage("process_open_fds 3"), None);
    }

    #[test]
    fn node_without_readings_is_skipped() {
        let reading = |cpu_s| {
            Some(ProcessUsage {
                cpu_s,
                resident: 1.0,
            })
        };
        let before = [reading(1.0), None, reading(2.0)];
        assert_eq!(
            cpu_between(&before, &[reading(2.5), reading(9.0), None]),
            Some(1.5)
        );
        assert_eq!(cpu_between(&before, &[None, None, None]), None);
    }

    #[test]
    fn restarted_node_does_not_reduce_the_total() {
        let (before, after) = ([100.0, 40.0, 7.0], [110.0, 3.0, 7.0]);
        assert_eq!(total_increase(&before, &after), 13.0);
        let readings = |seconds: [f64; 3]| {
            seconds.map(|cpu_s| {
                Some(ProcessUsage {
                    cpu_s,
                    resident: 1.0,
                })
            })
        };
        let cpu_seconds = cpu_between(&readings(before), &readings(after));
        assert_eq!(cpu_seconds, Some(13.0));
    }
}
