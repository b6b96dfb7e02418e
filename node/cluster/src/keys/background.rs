//! The key manager's background task. It merges the peers' keys, and rotates and removes keys when
//! they are due.

use std::collections::BTreeMap;
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::KeyLineage;
use castor_proto::time::WallMs;
use castor_replication::driver::{GossipNotes, member_state_label};
use castor_replication::engine::UpgradeState;
use tokio::time::interval;

use super::state::ClusterKeyState;
use super::{KeyChangeError, KeyManager, PROPAGATION_TIMEOUT, file, gossip};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(30);

impl KeyManager {
    /// Binds the state folder to this key ring once the node has joined or started a cluster. Until then, a wrong token can be
    /// corrected.
    pub async fn claim_folder(self) {
        if self
            .0
            .handle
            .progress()
            .wait_for(|progress| progress.bootstrapped)
            .await
            .is_err()
        {
            return;
        }
        let _unsaved = self.0.unsaved.lock().await;
        let manager = self.clone();
        // Ignore a write error, because the document store already reports an unwritable folder.
        castor_util::blocking::run(move || {
            manager.0.path.exists()
                || file::write(&manager.0.path, &manager.state(), &manager.0.initial_keys).is_ok()
        })
        .await;
    }

    /// Once all nodes have completed the replacement of a token, rotates the keys that the old one could obtain.
    async fn rotate_after_token_replacement(&self) -> Result<(), KeyChangeError> {
        let round = self
            .0
            .join_keys
            .borrow()
            .as_ref()
            .and_then(|join| join.round);
        let Some((KeyLineage::LAST_ROUND, replaced_at)) = round else {
            return Ok(());
        };
        // With a future date, every maintenance run would rotate.
        if replaced_at >= self.0.handle.wall_now()
            || self.0.handle.board().tokens(self.0.handle.node()).len() > 1
        {
            return Ok(());
        }
        // The first rotation may only promote a key that was installed earlier.
        while self
            .state()
            .current()
            .is_some_and(|current| current.key.created() <= replaced_at)
        {
            let key = self.install_within(PROPAGATION_TIMEOUT).await?;
            self.activate(key, PROPAGATION_TIMEOUT).await?;
            tracing::info!(%key, "rotated the cluster key, because the join token was replaced");
        }
        self.rotate_data_key(replaced_at).await.map(drop)
    }

    /// Merges the peers' announcements, and runs periodic maintenance.
    pub async fn run(self) {
        let mut peer_notes = self.0.handle.board().peer_notes();
        let mut ticker = interval(MAINTENANCE_INTERVAL);
        let mut join_keys = self.0.join_keys.subscribe();
        loop {
            let is_due = tokio::select! {
                result = peer_notes.changed() => match result {
                    Ok(()) => false,
                    Err(_) => return,
                },
                _ = ticker.tick() => true,
                _ = join_keys.changed() => {
                    // Unsaved keys are published once they have been stored.
                    let unsaved = self.0.unsaved.lock().await;
                    if !*unsaved {
                        self.publish(&self.state());
                    }
                    false
                }
            };
            // Also merge on a tick, to retry a failed write.
            let announced: BTreeMap<NodeName, GossipNotes> = peer_notes.borrow_and_update().clone();
            let now = self.0.handle.wall_now();
            // A failure is logged, and is visible to the peers.
            let _ = self
                .update_state(|state| self.merge_from_peers(state, &announced, now))
                .await;
            if is_due {
                self.maintain().await;
            }
        }
    }

    fn merge_from_peers(
        &self,
        state: &mut ClusterKeyState,
        announced: &BTreeMap<NodeName, GossipNotes>,
        now: WallMs,
    ) -> bool {
        let join = self.0.join_keys.borrow().clone();
        let has_joined =
            join.is_some_and(|join| gossip::merge_by_join_key(state, announced, &join.ring, now));
        gossip::merge(state, announced, now) || has_joined
    }

    /// Rotates the current key if it is too old, and removes expired keys. Only the node with the
    /// lowest name does this, and only while all members are ready.
    async fn maintain(&self) {
        // A peer may have wrapped a data key with a key that this node has removed.
        let state = self.state();
        let is_removed = |id| state.get(id).is_none();
        let _ = self.rewrap_data_keys(&state, is_removed).await;
        let Ok(status) = self.0.handle.status().await else {
            return;
        };
        let local = self.0.handle.node();
        let mut peers = status.peers.iter();
        let is_leader = self.0.handle.readiness() == castor_replication::driver::Readiness::Ready
            && peers.all(|peer| {
                local < &peer.node
                    && peer.link
                    && member_state_label(peer.phase, peer.present) == "ready"
            });
        let Ok(_guard) = self.0.command_lock.try_lock() else {
            return;
        };
        if !is_leader
            || status.upgrade == UpgradeState::Open
            || self.require_majority().await.is_err()
        {
            return;
        }
        let max_key_age = self.0.live.load().cluster.rotate_keys_after;
        let created = self.state().current().map(|entry| entry.key.created());
        let age = created.map(|created| self.0.handle.wall_now().millis_since(created));
        let is_due = max_key_age
            .zip(age)
            .is_some_and(|(max_key_age, age)| age > max_key_age.as_millis());
        let work = async {
            if is_due {
                let key = self.install_within(PROPAGATION_TIMEOUT).await?;
                self.activate(key, PROPAGATION_TIMEOUT).await?;
                tracing::info!(%key, "rotated the cluster key, because it reached the age in \
                     cluster.rotate_keys_after");
            }
            self.rotate_after_token_replacement().await?;
            let removed = self.remove_expired().await?;
            for key in removed {
                tracing::info!(%key, "removed a cluster key that is no longer needed");
            }
            Ok::<(), KeyChangeError>(())
        };
        if let Err(error) = work.await {
            tracing::warn!(%error, "the cluster keys were not changed; will retry");
        }
    }
}
