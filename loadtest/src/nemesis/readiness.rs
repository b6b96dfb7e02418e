//! Measures the longest time for which a connected group of nodes had no ready node.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::clock;
use crate::cluster::ClusterInfo;
use crate::http::HttpClient;
use crate::lock::lock;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A node that responds more slowly is considered not ready.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);

/// Polls `/ready` on all nodes until dropped.
pub struct ReadinessWatcher {
    shared: Arc<ReadinessState>,
    _workers: JoinSet<()>,
}

#[derive(Default)]
struct ReadinessState {
    ready: Mutex<BTreeSet<usize>>,
    groups: Mutex<Vec<NodeGroup>>,
    longest_gap: Mutex<Duration>,
}

struct NodeGroup {
    nodes: Vec<usize>,
    unready_since: Option<Instant>,
}

impl ReadinessWatcher {
    /// Starts polling the nodes of `cluster`.
    ///
    /// # Errors
    /// Fails if the HTTP client cannot be created.
    pub fn start(cluster: &ClusterInfo) -> anyhow::Result<Self> {
        let shared = Arc::<ReadinessState>::default();
        let mut workers = JoinSet::new();
        let client = HttpClient::new(None, POLL_TIMEOUT)?;
        for (index, node) in cluster.nodes.iter().enumerate() {
            let (shared, client) = (Arc::clone(&shared), client.clone());
            let url = format!("{}/ready", node.ops_url);
            workers.spawn(async move {
                loop {
                    if client.fetch_ok(&url).await.is_some() {
                        lock(&shared.ready).insert(index);
                    } else {
                        lock(&shared.ready).remove(&index);
                    }
                    shared.update_gaps();
                    clock::sleep(POLL_INTERVAL).await;
                }
            });
        }
        Ok(Self {
            shared,
            _workers: workers,
        })
    }

    /// From now on, requires one ready node in each of `groups`.
    pub fn set_groups(&self, groups: &[Vec<usize>]) {
        self.shared.update_gaps();
        *lock(&self.shared.groups) = groups
            .iter()
            .map(|nodes| NodeGroup {
                nodes: nodes.clone(),
                unready_since: None,
            })
            .collect();
        self.shared.update_gaps();
    }

    /// Longest time in which a group had no ready node.
    pub fn longest_gap(&self) -> Duration {
        self.shared.update_gaps();
        *lock(&self.shared.longest_gap)
    }
}

impl ReadinessState {
    fn update_gaps(&self) {
        let now = clock::monotonic();
        let ready = lock(&self.ready).clone();
        for group in lock(&self.groups).iter_mut() {
            if group.nodes.iter().any(|node| ready.contains(node)) {
                group.unready_since = None;
                continue;
            }
            let since = *group.unready_since.get_or_insert(now);
            let mut longest = lock(&self.longest_gap);
            *longest = longest.max(now.saturating_duration_since(since));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_group_needs_a_ready_node() {
        let watcher = ReadinessWatcher {
            shared: Arc::default(),
            _workers: JoinSet::new(),
        };
        lock(&watcher.shared.ready).extend([0, 1]);
        watcher.set_groups(&[vec![0, 1]]);
        clock::sleep(Duration::from_millis(20)).await;
        assert_eq!(watcher.longest_gap(), Duration::ZERO);
        // Node 2 is now a group of its own, and it is not ready.
        watcher.set_groups(&[vec![0, 1], vec![2]]);
        clock::sleep(Duration::from_millis(20)).await;
        let gap = watcher.longest_gap();
        assert!(gap >= Duration::from_millis(20), "{gap:?}");
        // A node is ready again: the gap does not grow any more.
        lock(&watcher.shared.ready).insert(2);
        watcher.shared.update_gaps();
        let before = watcher.longest_gap();
        clock::sleep(Duration::from_millis(20)).await;
        assert_eq!(watcher.longest_gap(), before);
    }
}
