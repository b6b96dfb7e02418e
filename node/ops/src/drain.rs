//! Takes the node out of service and back into it.
//!
//! Health checks report `draining` immediately, and every response closes its connection. Logins
//! are still accepted for `http.drain_delay`, because a proxy that polls every few seconds keeps
//! sending users until it notices. After that the replica drains, and the node refuses new logins.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use castor_replication::driver::{
    Readiness, ReplicationError, ReplicationHandle, member_state_label,
};
use tokio::sync::watch;

use castor_config::LiveConfig;

/// Drains and resumes the node. All clones share one state.
#[derive(Clone, Debug)]
pub struct DrainController {
    replication: ReplicationHandle,
    config: LiveConfig,
    draining: Arc<watch::Sender<bool>>,
    /// Once this is set, the node cannot resume.
    is_shutting_down: Arc<AtomicBool>,
}

impl DrainController {
    /// `http.drain_delay` in `config` is the time from the first failing health check to the first
    /// refused login.
    pub fn new(replication: ReplicationHandle, config: LiveConfig) -> Self {
        Self {
            replication,
            config,
            draining: Arc::new(watch::Sender::new(false)),
            is_shutting_down: Arc::default(),
        }
    }

    /// Returns the readiness that proxies should see.
    pub fn readiness(&self) -> Readiness {
        match self.replication.readiness() {
            Readiness::Ready if *self.draining.borrow() => Readiness::Draining,
            other => other,
        }
    }

    /// Starts to drain. Returns when the node refuses new logins, or when
    /// [`DrainController::resume`] is called during the delay.
    ///
    /// *Cancel safety*: if the future is dropped, health checks keep failing, but the replica does
    /// not drain.
    ///
    /// # Errors
    ///
    /// Fails if the replica cannot accept the command.
    pub async fn begin(&self) -> Result<(), ReplicationError> {
        self.draining.send_replace(true);
        if self.can_fail_over().await {
            let mut draining = self.draining.subscribe();
            let resumed = draining.wait_for(|draining| !draining);
            let delay = self.config.load().http.drain_delay.0;
            if tokio::time::timeout(delay, resumed).await.is_ok() {
                return Ok(());
            }
        }
        self.replication.drain().await
    }

    /// Drains irreversibly, because the process is exiting.
    ///
    /// # Errors
    ///
    /// As for [`DrainController::begin`].
    pub async fn begin_shutdown(&self) -> Result<(), ReplicationError> {
        self.is_shutting_down.store(true, Ordering::Relaxed);
        self.begin().await
    }

    /// Returns the node to service.
    ///
    /// # Errors
    ///
    /// Fails if the process is exiting, or the replica cannot accept the command.
    pub async fn resume(&self) -> Result<(), ReplicationError> {
        if self.is_shutting_down.load(Ordering::Relaxed) {
            return Err(ReplicationError::Stopped);
        }
        self.draining.send_replace(false);
        self.replication.resume().await
    }

    /// Returns whether this node is serving and a peer could take over. Otherwise the delay is
    /// pointless.
    async fn can_fail_over(&self) -> bool {
        self.replication.readiness() == Readiness::Ready
            && self.replication.status().await.is_ok_and(|status| {
                let mut peers = status.peers.iter();
                peers.any(|peer| {
                    peer.link && member_state_label(peer.phase, peer.present) == "ready"
                })
            })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing;
    use castor_config::Config;

    #[tokio::test]
    async fn single_node_drains_without_delay_and_resumes() {
        let node = testing::start_replica(0);
        node.wait_for(Readiness::Ready).await;
        let mut config = Config::defaults().unwrap();
        config.http.drain_delay.0 = Duration::from_secs(3600);
        let drain = DrainController::new(node.handle.clone(), LiveConfig::new(config));
        let draining = tokio::time::timeout(Duration::from_secs(30), drain.begin());
        draining.await.unwrap().unwrap();
        node.wait_for(Readiness::Draining).await;
        drain.resume().await.unwrap();
        node.wait_for(Readiness::Ready).await;
        assert_eq!(drain.readiness(), Readiness::Ready);
    }
}
