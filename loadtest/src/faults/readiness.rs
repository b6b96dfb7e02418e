//! Polls `/ready` during a fault.
//!
//! It counts failed probes, and measures the longest time for which a connected group of nodes had
//! no ready node.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::clock::{self, POLL_INTERVAL};
use crate::cluster::NodeInfo;
use crate::http::HttpClient;
use crate::lock::lock;

/// Polls a set of nodes until it is stopped or dropped.
#[derive(Default)]
pub struct ReadinessWatcher {
    state: Arc<Mutex<ReadinessState>>,
    workers: JoinSet<()>,
}

#[derive(Default)]
struct ReadinessState {
    ready: BTreeSet<usize>,
    groups: Vec<NodeGroup>,
    longest_gap: Duration,
    probes: u64,
    failures: u64,
    is_stopped: bool,
}

struct NodeGroup {
    nodes: Vec<usize>,
    unready_since: Option<Instant>,
}

impl ReadinessWatcher {
    /// Starts polling. A node that exceeds the timeout of `client` is not ready.
    pub fn start(client: &HttpClient, nodes: &[&NodeInfo]) -> Self {
        let mut watcher = Self::default();
        for (index, node) in nodes.iter().enumerate() {
            let (state, client) = (Arc::clone(&watcher.state), client.clone());
            let url = format!("{}/ready", node.ops_url);
            watcher.workers.spawn(async move {
                while !lock(&state).is_stopped {
                    let is_ready = client.fetch_ok(&url).await.is_some();
                    lock(&state).record_probe(index, is_ready);
                    clock::sleep(POLL_INTERVAL).await;
                }
            });
        }
        watcher
    }

    /// From now on, requires one ready node in each of `groups`.
    pub fn set_groups(&self, groups: &[Vec<usize>]) {
        let groups = groups.iter().cloned().map(|nodes| NodeGroup {
            nodes,
            unready_since: None,
        });
        let mut state = lock(&self.state);
        state.update_gaps();
        state.groups = groups.collect();
        state.update_gaps();
    }

    /// Longest time in which a group had no ready node.
    pub fn longest_gap(&self) -> Duration {
        let mut state = lock(&self.state);
        state.update_gaps();
        state.longest_gap
    }

    /// Waits for the probes in flight. Returns the numbers of probes and of failed probes.
    pub async fn stop(self) -> (u64, u64) {
        lock(&self.state).is_stopped = true;
        self.workers.join_all().await;
        let state = lock(&self.state);
        (state.probes, state.failures)
    }
}

impl ReadinessState {
    fn record_probe(&mut self, node: usize, is_ready: bool) {
        self.probes += 1;
        if is_ready {
            self.ready.insert(node);
        } else {
            self.ready.remove(&node);
            self.failures += 1;
        }
        self.update_gaps();
    }

    fn update_gaps(&mut self) {
        let now = clock::monotonic();
        for group in &mut self.groups {
            if group.nodes.iter().any(|node| self.ready.contains(node)) {
                group.unready_since = None;
                continue;
            }
            let since = *group.unready_since.get_or_insert(now);
            self.longest_gap = self.longest_gap.max(now.saturating_duration_since(since));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_group_needs_a_ready_node() {
        let watcher = ReadinessWatcher::default();
        lock(&watcher.state).ready.extend([0, 1]);
        watcher.set_groups(&[vec![0, 1]]);
        clock::sleep(Duration::from_millis(20)).await;
        assert_eq!(watcher.longest_gap(), Duration::ZERO);
        // Node 2 is now a group of its own, and it is not ready.
        watcher.set_groups(&[vec![0, 1], vec![2]]);
        clock::sleep(Duration::from_millis(20)).await;
        let gap = watcher.longest_gap();
        assert!(gap >= Duration::from_millis(20), "{gap:?}");
        // A node is ready again: the gap does not grow any more.
        lock(&watcher.state).record_probe(2, true);
        let before = watcher.longest_gap();
        clock::sleep(Duration::from_millis(20)).await;
        assert_eq!(watcher.longest_gap(), before);
    }
}
