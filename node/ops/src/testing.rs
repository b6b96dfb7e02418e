//! A real replica for tests: the engine and its driver, on a network without other nodes.
//!
//! The module is always compiled, because a test feature would make every build compile this crate
//! twice.

#![expect(clippy::expect_used, clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;

use castor_proto::ids::NodeName;
use castor_proto::seal::keyring::{ClusterKey, KeyId, KeyRing};
use castor_proto::time::WallMs;
use castor_replication::driver::memory::MemoryNet;
use castor_replication::driver::{
    self, Cluster, EventLoopParts, NetworkHandle, Readiness, ReplicationHandle,
};
use zeroize::Zeroizing;

use super::metrics::Metrics;

/// A replica that runs until it is dropped.
pub struct TestReplica {
    pub handle: ReplicationHandle,
    pub network: Arc<NetworkHandle>,
    pub metrics: Metrics,
    _cluster: Cluster,
}

impl TestReplica {
    /// Waits until the replica reports `readiness`.
    pub async fn wait_for(&self, readiness: Readiness) {
        let reached = async {
            while self.handle.readiness() != readiness {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(30), reached)
            .await
            .expect("timed out waiting for the expected readiness");
    }
}

/// Starts `cas1`. It waits for `silent_seeds` seeds that never respond.
pub fn start_replica(silent_seeds: usize) -> TestReplica {
    let metrics = Metrics::new(1).unwrap();
    let key = ClusterKey::new(
        KeyId(7),
        Zeroizing::new([9; 32]),
        WallMs::from_millis(1_700_000_000_000),
    );
    let parts = EventLoopParts {
        node: NodeName::parse("cas1").unwrap(),
        incarnation: driver::fresh_incarnation().unwrap(),
        keyring: Arc::new(KeyRing::new(None, key, None).unwrap()),
        silent_seeds,
        registry: metrics.registry().clone(),
        tune: Box::new(|_| {}),
        digest_key: [3; 32],
        board: Arc::default(),
    };

    let cluster =
        Cluster::run_in_memory(&MemoryNet::default(), parts, driver::Clock::new()).unwrap();
    TestReplica {
        handle: cluster.handle().clone(),
        network: Arc::clone(cluster.network()),
        metrics,
        _cluster: cluster,
    }
}
