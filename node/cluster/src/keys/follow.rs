//! The background work on the key ring: takes the keys of peers, and rotates and removes keys when they are due.

use std::collections::BTreeMap;
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::Lineage;
use castor_replication::driver::{Notes, state_of};
use castor_replication::engine::Upgrade;
use tokio::time::interval;

use super::state::State;
use super::{Keeper, KeyChangeError, PATIENCE, file, notes};

/// How often a node checks whether a key has to be made or removed.
const REVIEW: Duration = Duration::from_secs(30);

impl Keeper {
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
        let keeper = self.clone();
        // The documents report a folder that cannot be written.
        let _ = tokio::task::spawn_blocking(move || {
            keeper.0.path.exists()
                || file::write(&keeper.0.path, &keeper.state(), &keeper.0.origin).is_ok()
        })
        .await;
    }

    /// Once all nodes have completed the replacement of a token, rotates the keys that the old one could obtain.
    async fn rotate_after_token_replacement(&self) -> Result<(), KeyChangeError> {
        let round = self.0.join.borrow().as_ref().and_then(|join| join.round);
        let Some((Lineage::LAST_ROUND, replaced_at)) = round else {
            return Ok(());
        };
        // With a date from the future, every review would rotate.
        if replaced_at >= self.0.handle.date_now()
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
            let key = self.install_within(PATIENCE).await?;
            self.use_key(key, PATIENCE).await?;
            tracing::info!(%key, "rotated the cluster key, because the join token was replaced");
        }
        self.rotate_data_key(replaced_at).await.map(drop)
    }

    /// Takes in what the others tell, and looks after the age of the keys.
    pub(super) async fn follow(self) {
        let mut others = self.0.handle.board().others();
        let mut review = interval(REVIEW);
        let mut join_keys = self.0.join.subscribe();
        loop {
            let is_due = tokio::select! {
                heard = others.changed() => match heard {
                    Ok(()) => false,
                    Err(_) => return,
                },
                _ = review.tick() => true,
                _ = join_keys.changed() => {
                    // Keys that are not stored yet are published when they are.
                    let unsaved = self.0.unsaved.lock().await;
                    if !*unsaved {
                        self.publish(&self.state());
                    }
                    false
                }
            };
            // Also at a review: the disk may have refused it before.
            let told: BTreeMap<NodeName, Notes> = others.borrow_and_update().clone();
            let now = self.0.handle.date_now();
            // A failure is logged, and the others notice it.
            let _ = self.change(|state| self.learn(state, &told, now)).await;
            if is_due {
                self.review().await;
            }
        }
    }

    fn learn(&self, state: &mut State, told: &BTreeMap<NodeName, Notes>, now: u64) -> bool {
        let join = self.0.join.borrow().clone();
        let has_joined =
            join.is_some_and(|join| notes::learn_by_join_key(state, told, &join.ring, now));
        notes::learn(state, told, now) || has_joined
    }

    /// Makes a new key when the present one is too old, and removes those that are not needed. One node does it for all:
    /// the ready one whose name comes first, while all members are ready.
    async fn review(&self) {
        // Another node may have wrapped them with a key that is gone here.
        let state = self.state();
        let is_gone = |id| state.get(id).is_none();
        let _ = self.wrap_secrets(&state, is_gone).await;
        let Ok(status) = self.0.handle.status().await else {
            return;
        };
        let own = self.0.handle.node();
        let mut peers = status.peers.iter();
        let is_first = self.0.handle.readiness() == castor_replication::driver::Readiness::Ready
            && peers.all(|peer| {
                own < &peer.node && peer.link && state_of(peer.phase, peer.there) == "ready"
            });
        let Ok(_command) = self.0.command.try_lock() else {
            return;
        };
        if !is_first || status.upgrade == Upgrade::Open {
            return;
        }
        let limit = self.0.live.load().cluster.rotate_keys_after;
        let made = self.state().current().map(|held| held.key.created());
        let age = made.map(|made| self.0.handle.date_now().saturating_sub(made));
        let is_due = limit
            .zip(age)
            .is_some_and(|(limit, age)| age > limit.as_millis());
        let done = async {
            if is_due {
                let key = self.install_within(PATIENCE).await?;
                self.use_key(key, PATIENCE).await?;
                tracing::info!(%key, "rotated the cluster key, because it reached the age in \
                     cluster.rotate_keys_after");
            }
            self.rotate_after_token_replacement().await?;
            let removed = self.tidy().await?;
            for key in removed {
                tracing::info!(%key, "removed a cluster key that is no longer needed");
            }
            Ok::<(), KeyChangeError>(())
        };
        if let Err(error) = done.await {
            tracing::warn!(%error, "the cluster keys were not changed; will retry");
        }
    }
}
