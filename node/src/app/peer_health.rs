//! Lets a node whose tasks fail find out whether its peers can do its work.

use std::time::Duration;

use castor_cluster::peer_query::PeerQueries;
use castor_ops::health::Health;
use castor_ops::tasks::Supervisor;
use castor_replication::driver::Readiness;
use castor_util::clock;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const TOPIC: &str = "task-health";
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The answer of a node.
#[derive(Serialize, Deserialize)]
struct HealthReport {
    /// Whether the reverse proxy sends requests to the node.
    is_ready: bool,
    has_failing_essential: bool,
    uptime: Duration,
}

/// Asks the peers about their health. Cheap to clone.
#[derive(Clone)]
pub(super) struct PeerHealth {
    queries: PeerQueries,
    started_at: Instant,
}

impl PeerHealth {
    /// Registers the handler that answers for this node.
    pub(super) fn register(queries: &PeerQueries, health: Health, tasks: Supervisor) -> Self {
        let started_at = clock::timer_now();
        queries.register(TOPIC, move |_, (): ()| {
            std::future::ready(HealthReport {
                is_ready: health.readiness() == Readiness::Ready,
                has_failing_essential: tasks.find_failing_essential().is_some(),
                uptime: started_at.elapsed(),
            })
        });

        Self {
            queries: queries.clone(),
            started_at,
        }
    }

    /// Returns whether a peer is ready. A peer of an older release cannot say, and is taken to be.
    pub(super) async fn has_ready_peer(&self) -> bool {
        let has_older_release = !self.queries.peers_lacking(TOPIC).await.is_empty();
        let reports = self.collect_reports().await;
        has_older_release || reports.iter().any(|peer| peer.is_ready)
    }

    /// Returns whether a peer is ready, has no failing essential task, and has run for longer than
    /// this node.
    ///
    /// A younger peer may just not have reached the work that fails, or may get it only when this
    /// node is gone. If it counted, the nodes would exit in turn forever.
    pub(super) async fn has_healthy_peer(&self) -> bool {
        let reports = self.collect_reports().await;

        // Measured after the answers, so that two nodes cannot each take the other for the older.
        let uptime = self.started_at.elapsed();
        reports
            .iter()
            .any(|peer| peer.is_ready && !peer.has_failing_essential && peer.uptime > uptime)
    }

    async fn collect_reports(&self) -> Vec<HealthReport> {
        let answers = self.queries.query_all(TOPIC, &(), QUERY_TIMEOUT).await;
        answers.into_values().flatten().collect()
    }
}
