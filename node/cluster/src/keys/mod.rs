//! Rotates the keys of a running cluster, and bans nodes.
//!
//! A new key is installed on all nodes before it becomes current, so every node can open what any
//! other seals. An old key is removed once all sessions that began under it have ended.
//!
//! Every step can be repeated, and an interrupted rotation leaves a cluster that works with both
//! keys. A node persists a change before announcing it, and a node that was down recovers the keys
//! that it missed.
//!
//! [`state`] has the merge rules, [`mod@file`] the disk format, and [`gossip`] the exchange with
//! peers.

mod background;
mod error;
mod file;
mod gossip;
pub mod state;
mod stored;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::{ClusterKey, KeyId, KeyLineage};
use castor_proto::ticket::{TicketBody, TicketKind};
use castor_proto::time::WallMs;
use castor_replication::driver::ReplicationHandle;
use castor_replication::engine::{Connectivity, UpgradeState};
use prometheus::{GaugeVec, Opts, Registry};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

use crate::documents::Documents;
use castor_config::LiveConfig;
use castor_util::boxed;
use castor_util::clock::{Rng, timer_now};
use state::{BanEntry, ClusterKeyState, KeyRecord, ManagedKey};

pub use error::KeyChangeError;
pub use file::ForeignStateError;
use stored::JoinKeys;
pub use stored::StoredClusterKeys;

/// How long to wait for peers to store a change. Gossip takes about half a second.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a ban waits for nodes that may be gone.
const BAN_TIMEOUT: Duration = Duration::from_secs(3);

/// A key is kept this much longer than its sessions, to allow for clock skew.
const RETENTION_MARGIN_MS: u64 = 600_000;

/// The dependencies of a [`KeyManager`].
#[derive(Clone, Debug)]
pub struct KeyManagerDeps {
    /// The replica.
    pub handle: ReplicationHandle,
    /// The current configuration.
    pub live: LiveConfig,
    /// The source of new keys.
    pub rng: Rng,
    /// The documents, whose data keys are wrapped by the cluster's keys.
    pub documents: Documents,
    /// Whether an earlier process on this state folder has had peers.
    pub has_had_peers: bool,
}

struct KeyManagerInner {
    handle: ReplicationHandle,
    live: LiveConfig,
    rng: Rng,
    documents: Documents,
    has_had_peers: bool,
    path: PathBuf,
    initial_keys: Vec<KeyId>,
    state: Mutex<ClusterKeyState>,
    join_keys: watch::Sender<Option<JoinKeys>>,
    lineage: KeyLineage,
    /// Held until a state change is stored and announced. True if the last one was not stored.
    unsaved: tokio::sync::Mutex<bool>,
    command_lock: tokio::sync::Mutex<()>,
    created_gauge: GaugeVec,
}

/// Keeps this node's keys and bans in sync with the cluster. Cheap to clone.
#[derive(Clone)]
pub struct KeyManager(Arc<KeyManagerInner>);

impl std::fmt::Debug for KeyManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyManager")
    }
}

/// The result of a key rotation.
#[derive(Clone, Debug)]
pub struct KeyRotation {
    /// The new current key.
    pub key: KeyId,
    /// The expired keys that were removed.
    pub removed: Vec<KeyId>,
}

impl KeyManager {
    /// Announces this node's state. Following the peers needs a task for [`Self::run`].
    ///
    /// # Errors
    /// Fails if the metric is already registered.
    pub fn new(
        stored: StoredClusterKeys,
        deps: KeyManagerDeps,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let KeyManagerDeps {
            handle,
            live,
            rng,
            documents,
            has_had_peers,
        } = deps;
        let created_gauge = GaugeVec::new(
            Opts::new(
                "castor_cluster_key_created_timestamp_seconds",
                "Creation time of each key in the key ring, by public id.",
            ),
            &["key"],
        )?;
        registry.register(Box::new(created_gauge.clone()))?;
        let unsaved = tokio::sync::Mutex::new(stored.is_being_replaced());
        let manager = Self(Arc::new(KeyManagerInner {
            handle,
            live,
            rng,
            documents,
            has_had_peers,
            path: stored.path,
            initial_keys: stored.initial_keys,
            lineage: stored.lineage,
            state: Mutex::new(stored.state),
            join_keys: watch::Sender::new(stored.join_keys),
            unsaved,
            command_lock: tokio::sync::Mutex::default(),
            created_gauge,
        }));
        let state = manager.state();
        manager.enforce_bans(&state);
        manager.publish(&state);
        Ok(manager)
    }

    /// Returns a copy of the current state.
    pub fn state(&self) -> ClusterKeyState {
        let state = self.0.state.lock();
        state.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Renders a key file for another node.
    pub fn export(&self) -> String {
        let mut lineage = self.0.lineage.clone();
        lineage.former_keys.extend(&self.0.initial_keys);
        lineage
            .former_keys
            .extend(self.state().records().filter_map(|record| match record {
                KeyRecord::Key(entry) => Some(entry.key.id()),
                KeyRecord::Removed(id, _) => Some(id),
                KeyRecord::Ban(..) => None,
            }));
        let ring = self.0.handle.keyring();
        // The file format has no slot for keys older than the previous one.
        lineage.former_keys.retain(|id| {
            ring.get(*id)
                .is_none_or(|entry| entry.role() == castor_proto::seal::KeyRole::Old)
        });
        format!("{}{lineage}", *ring.format())
    }

    /// Rotates the data key, unless it was created after `exposed_until`.
    ///
    /// # Errors
    /// Returns [`KeyChangeError::Secrets`] if the new key cannot be stored.
    pub async fn rotate_data_key(
        &self,
        exposed_until: WallMs,
    ) -> Result<Option<KeyId>, KeyChangeError> {
        let Some(ring) = self.state().ring() else {
            return Ok(None);
        };
        self.0
            .documents
            .rotate_data_key(&ring, exposed_until)
            .await
            .map_err(|error| KeyChangeError::Secrets(error.to_string()))
    }

    /// Returns whether a ban applies to the certificate that `node` was last seen with.
    pub fn is_banned(&self, node: &NodeName) -> bool {
        let bans = self.state().bans_except(self.0.handle.node());
        bans.refuses(node, self.0.handle.board().joined_at(node))
    }

    /// Reloads the join keys.
    ///
    /// # Errors
    /// Fails if their file cannot be read. The previous keys then stay in use.
    pub fn reload_join_keys(&self) -> anyhow::Result<()> {
        let keys = stored::read_join_keys(&self.0.live.load())?;
        stored::announce(self.0.handle.board(), keys.as_ref());
        let label = keys.as_ref().map(JoinKeys::label);
        self.0.join_keys.send_if_modified(|join| {
            std::mem::replace(join, keys).as_ref().map(JoinKeys::label) != label
        });
        Ok(())
    }

    /// Installs the next key on all nodes, and generates it if there is none. Nothing is sealed
    /// with it yet.
    ///
    /// # Errors
    /// See [`KeyChangeError`]. The key stays installed, so the command can be repeated.
    #[boxed]
    pub async fn install(&self) -> Result<KeyId, KeyChangeError> {
        let _guard = self
            .0
            .command_lock
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        self.install_within(PROPAGATION_TIMEOUT).await
    }

    fn require_documents(&self) -> Result<(), KeyChangeError> {
        if self.0.documents.is_complete() {
            Ok(())
        } else {
            Err(KeyChangeError::MissingDocuments)
        }
    }

    /// Checks that this node is not on the small side of a partition that it cannot see. A node
    /// that has restarted alone knows no members, and would take itself for the whole cluster.
    async fn require_majority(&self) -> Result<(), KeyChangeError> {
        let status = self.0.handle.status().await?;
        let has_banned_member = status.peers.iter().any(|peer| self.is_banned(&peer.node));

        match self.0.handle.reachability().connectivity {
            Connectivity::Minority | Connectivity::Isolated
                if self.0.has_had_peers && !has_banned_member =>
            {
                Err(KeyChangeError::UnknownPeers)
            }
            _ => Ok(()),
        }
    }

    async fn install_within(&self, timeout: Duration) -> Result<KeyId, KeyChangeError> {
        self.require_documents()?;
        let status = self.0.handle.status().await?;
        if status.upgrade == UpgradeState::Open {
            return Err(KeyChangeError::UpgradePending);
        }

        let peers = status.peers.into_iter().map(|peer| peer.node);
        let peers = peers.filter(|node| !self.is_banned(node)).collect();
        let down = self.0.documents.find_unresponsive(peers).await;
        if !down.is_empty() {
            return Err(KeyChangeError::Unreachable(down));
        }
        self.require_majority().await?;

        let state = self.state();
        let id = match state.next_key() {
            Some(next) => next.key.id(),
            None if state.is_full() => {
                let oldest = state.sorted_keys().first().map(|entry| entry.key.id());
                return Err(KeyChangeError::RingFull(self.format_expiry(&state, oldest)));
            }
            None => self.generate_key().await?,
        };
        let is_new_key =
            |record: &KeyRecord| matches!(record, KeyRecord::Key(entry) if entry.key.id() == id);
        self.wait_for_peers(timeout, is_new_key).await?;
        Ok(id)
    }

    /// Generates a key, and announces it to the peers.
    async fn generate_key(&self) -> Result<KeyId, KeyChangeError> {
        let id = KeyId(u32::from_le_bytes(self.0.rng.bytes()));
        let secret = Zeroizing::new(self.0.rng.bytes());
        let key = ClusterKey::new(id, secret, self.0.handle.wall_now());
        let entry = ManagedKey {
            key,
            active_since: None,
        };
        self.update_state(|state| state.merge(KeyRecord::Key(entry)))
            .await?;
        Ok(id)
    }

    /// Makes the installed key the current one on all nodes.
    ///
    /// # Errors
    /// See [`KeyChangeError`].
    #[boxed]
    pub async fn promote(&self) -> Result<KeyId, KeyChangeError> {
        let _guard = self
            .0
            .command_lock
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        if self.state().next_key().is_none() {
            return Err(KeyChangeError::NoNextKey);
        }
        let id = self.install_within(PROPAGATION_TIMEOUT).await?;
        self.activate(id, PROPAGATION_TIMEOUT).await?;
        Ok(id)
    }

    async fn activate(&self, id: KeyId, timeout: Duration) -> Result<(), KeyChangeError> {
        let state = self.state();
        let newest = state
            .current()
            .and_then(|entry| entry.active_since)
            .unwrap_or_default();
        let active_since = Some(self.0.handle.wall_now().max(newest + 1));
        let mut entry = state.get(id).ok_or(KeyChangeError::UnknownKey)?.clone();
        entry.active_since = active_since;
        self.update_state(|state| state.merge(KeyRecord::Key(entry.clone())))
            .await?;
        let in_use = |record: &KeyRecord| matches!(record, KeyRecord::Key(entry) if entry.key.id() == id && entry.active_since >= active_since);
        let result = self.wait_for_peers(timeout, in_use).await;
        // If rewrapping fails, the old key is kept until it succeeds.
        let _ = self
            .rewrap_data_keys(&self.state(), |wrapping_key| wrapping_key != id)
            .await;
        result
    }

    /// Rewraps the data keys whose wrapping key `is_retiring`.
    async fn rewrap_data_keys(
        &self,
        state: &ClusterKeyState,
        is_retiring: impl Fn(KeyId) -> bool,
    ) -> Result<(), KeyChangeError> {
        if let Some(ring) = state.ring() {
            let wrapped = self.0.documents.rewrap_data_keys(&ring, is_retiring).await;
            if let Err(error) = wrapped {
                // Log reference: documents/old-key | The disk accepts no writes, so a key cannot be removed from the key ring | Free some
                // space, or make the disk writable
                tracing::error!(%error, "secrets of the cluster still need an old key");
                return Err(KeyChangeError::Secrets(error.to_string()));
            }
        }
        Ok(())
    }

    /// Installs and promotes a new key, and removes the expired ones.
    ///
    /// # Errors
    /// See [`KeyChangeError`]. The command can be repeated.
    #[boxed]
    pub async fn rotate(&self) -> Result<KeyRotation, KeyChangeError> {
        let _guard = self
            .0
            .command_lock
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        let key = self.install_within(PROPAGATION_TIMEOUT).await?;
        self.activate(key, PROPAGATION_TIMEOUT).await?;
        let removed = self.remove_expired().await?;
        Ok(KeyRotation { key, removed })
    }

    /// Removes a key on all nodes.
    ///
    /// # Errors
    /// Fails for the current key and, without `force`, for a key that sessions may still need, or on
    /// a node that lacks a majority.
    #[boxed]
    pub async fn remove(&self, id: KeyId, force: bool) -> Result<(), KeyChangeError> {
        self.require_documents()?;
        if !force {
            self.require_majority().await?;
        }
        let _guard = self
            .0
            .command_lock
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;

        let state = self.state();
        match state.get(id).map(|entry| entry.active_since) {
            // Already removed here, but perhaps not on all peers.
            None if state.has_seen(id) => {}
            None => return Err(KeyChangeError::UnknownKey),
            Some(_) if state.current().is_some_and(|entry| entry.key.id() == id) => {
                return Err(KeyChangeError::CurrentKey);
            }
            Some(Some(_)) if !force && !self.is_expired(&state, id) => {
                return Err(KeyChangeError::InUse(self.format_expiry(&state, Some(id))));
            }
            Some(Some(_)) if !force && self.may_restore_sessions() => {
                return Err(KeyChangeError::RestorePending);
            }
            Some(_) => {
                // A stolen key exposes every data key that it ever wrapped.
                if let Some(until) = state.retired_at(id).filter(|_| force) {
                    self.rotate_data_key(until).await?;
                }
                self.remove_key(id).await?;
            }
        }
        let is_removed =
            |record: &KeyRecord| matches!(record, KeyRecord::Removed(removed, _) if *removed == id);
        self.wait_for_peers(PROPAGATION_TIMEOUT, is_removed).await
    }

    async fn remove_key(&self, id: KeyId) -> Result<(), KeyChangeError> {
        let now = self.0.handle.wall_now();
        self.update_state(|state| state.merge(KeyRecord::Removed(id, now)))
            .await
    }

    /// Removes the keys that no session needs any more.
    async fn remove_expired(&self) -> Result<Vec<KeyId>, KeyChangeError> {
        if self.may_restore_sessions() {
            return Ok(Vec::new());
        }

        let state = self.state();
        let keys = state.sorted_keys().into_iter().map(|entry| entry.key.id());
        let mut expired: Vec<KeyId> = keys.filter(|id| self.is_expired(&state, *id)).collect();
        if !expired.is_empty() {
            // A session may have begun when the configured lifetime was longer.
            let (oldest, in_use) = self.scan_sessions().await;
            // Dates move when the hosts' clocks step, so the key ids of the sessions are checked too.
            let keys = state.sorted_keys().into_iter().map(|entry| entry.key.id());
            let unused: Vec<KeyId> = keys.take_while(|id| !in_use.contains(id)).collect();
            expired.retain(|id| unused.contains(id) && state.retired_at(*id) < Some(oldest));
        }
        for id in &expired {
            self.remove_key(*id).await?;
        }
        Ok(expired)
    }

    /// Returns when the oldest session began, or the current time if there is none, and the keys
    /// under which the sessions began.
    async fn scan_sessions(&self) -> (WallMs, BTreeSet<KeyId>) {
        let handle = self.0.handle.clone();
        let task = castor_util::blocking::run(move || {
            let mut oldest = handle.now();
            let mut in_use = BTreeSet::new();
            handle.store().visit(TicketKind::Tgt, &mut |entry| {
                let body = entry
                    .body
                    .as_ref()
                    .and_then(|body| TicketBody::decode(body).ok());
                if let Some(body) = body {
                    oldest = oldest.min(body.created);
                    in_use.insert(KeyId(body.key_id));
                }
                true
            });
            (handle.to_wall_time(oldest), in_use)
        });
        task.await
    }

    fn may_restore_sessions(&self) -> bool {
        let status = self.0.handle.late_restore();
        let status = status.borrow();

        status.pending.is_some() || status.is_downtime_in_doubt
    }

    fn is_expired(&self, state: &ClusterKeyState, id: KeyId) -> bool {
        let until = self.expires_at(state, id);
        until.is_some_and(|until| until < self.0.handle.wall_now())
    }

    /// Returns when the last session under a key ends, or `None` for the current key and pending
    /// ones.
    fn expires_at(&self, state: &ClusterKeyState, id: KeyId) -> Option<WallMs> {
        let sealed_until = state.retired_at(id)?;
        Some(sealed_until + self.0.handle.max_lifetime_ms() + RETENTION_MARGIN_MS)
    }

    fn format_expiry(&self, state: &ClusterKeyState, id: Option<KeyId>) -> String {
        let expiry = id.and_then(|id| self.expires_at(state, id));
        expiry.map_or_else(
            || "another key is current".to_owned(),
            castor_util::clock::format_timestamp,
        )
    }

    /// Bans a node permanently on all nodes, and rotates to a key that it does not have. Returns
    /// the new key, or `None` while a rollback is possible. If `banned` is false, lifts the ban
    /// instead.
    ///
    /// # Errors
    /// Returns [`KeyChangeError::NotPropagated`] if some nodes lack the new key. The ban still
    /// applies.
    #[boxed]
    pub async fn set_ban(
        &self,
        node: &NodeName,
        banned: bool,
    ) -> Result<Option<KeyId>, KeyChangeError> {
        if node == self.0.handle.node() {
            return Err(KeyChangeError::OwnNode(node.clone()));
        }
        let _guard = self.0.command_lock.lock().await;
        let previous = self.state().ban(node);
        if !banned && !previous.is_some_and(|ban| ban.banned) {
            return Err(KeyChangeError::NotBanned(node.clone()));
        }
        let previous = previous.map_or(WallMs::ZERO, |ban| ban.since);
        // The certificate in use may come from a host whose clock is ahead.
        let joined_at = self.0.handle.board().joined_at(node).unwrap_or_default();
        let since = self.0.handle.wall_now().max(previous + 1).max(joined_at);
        let ban = BanEntry { since, banned };
        self.update_state(|state| state.merge(KeyRecord::Ban(node.clone(), ban)))
            .await?;
        let has_ban = |record: &KeyRecord| matches!(record, KeyRecord::Ban(other, applied) if other == node && *applied >= ban);
        let applied = self.wait_for_peers(BAN_TIMEOUT, has_ban).await;
        if !banned {
            return applied.map(|()| None);
        }
        if self.0.handle.status().await?.upgrade == UpgradeState::Open {
            return Ok(None);
        }
        // The banned node may have the pending keys, so discard them. Peers that know of the ban do
        // not send it the new one. Do not wait long for unreachable peers: they get the key when
        // they return.
        for entry in self
            .state()
            .sorted_keys()
            .into_iter()
            .filter(|entry| entry.active_since.is_none())
        {
            self.remove_key(entry.key.id()).await?;
        }
        let key = self.generate_key().await?;
        let is_new_key =
            |record: &KeyRecord| matches!(record, KeyRecord::Key(entry) if entry.key.id() == key);
        let _ = self.wait_for_peers(BAN_TIMEOUT, is_new_key).await;
        let result = self.activate(key, BAN_TIMEOUT).await;
        if matches!(result, Ok(()) | Err(KeyChangeError::NotPropagated(_))) {
            self.rotate_data_key(WallMs::MAX).await?;
        }
        result.map(|()| Some(key))
    }

    /// Applies a state change, persists it, and only then announces it.
    async fn update_state(
        &self,
        change: impl FnOnce(&mut ClusterKeyState) -> bool,
    ) -> Result<(), KeyChangeError> {
        let mut unsaved = self.0.unsaved.lock().await;
        let previous = self.state();
        let mut state = previous.clone();
        if !change(&mut state) && !*unsaved {
            return Ok(());
        }
        // Rewrap first, so that a key is never removed while a secret depends on it.
        let is_removed = |id| state.get(id).is_none();
        self.rewrap_data_keys(&state, is_removed).await?;
        *unsaved = true;
        *self.0.state.lock().unwrap_or_else(PoisonError::into_inner) = state.clone();
        if let Some(ring) = state.ring() {
            self.0.handle.set_keyring(Arc::new(ring)).await?;
        }
        self.enforce_bans(&state);
        let (manager, stored) = (self.clone(), state.clone());
        let write = move || file::write(&manager.0.path, &stored, &manager.0.initial_keys);
        let written = castor_util::blocking::spawn(write).await;
        let written = written.unwrap_or_else(|error| Err(error.into()));
        if let Err(error) = written {
            let message = format!("{error:#}");
            tracing::error!(
                error = message,
                "the new cluster keys are in use here but cannot be stored, and the other nodes \
                 are waiting for that. Make node.state_folder writable for the service"
            );
            // Announce the bans anyway, but not the keys, which peers would assume to be stored.
            let mut announced = previous;
            let bans = state
                .records()
                .filter(|record| matches!(record, KeyRecord::Ban(..)));
            for ban in bans {
                announced.merge(ban);
            }
            self.publish(&announced);
            return Err(KeyChangeError::Store(message));
        }
        self.publish(&state);
        *unsaved = false;
        Ok(())
    }

    fn enforce_bans(&self, state: &ClusterKeyState) {
        let bans = state.bans_except(self.0.handle.node());
        self.0.handle.board().set_banned(bans);
    }

    fn publish(&self, state: &ClusterKeyState) {
        self.0.created_gauge.reset();
        for entry in state.sorted_keys() {
            let created = self
                .0
                .created_gauge
                .with_label_values(&[&entry.key.id().to_string()]);
            created.set(entry.key.created().as_millis() as f64 / 1_000.0);
        }
        let (board, rng) = (self.0.handle.board(), &self.0.rng);
        let for_joining = gossip::encode_for_joining(
            state,
            self.0.join_keys.borrow().as_ref().map(|join| &*join.ring),
            rng,
        );
        let published = board.publish(gossip::RING_PREFIX, &gossip::encode(state, rng));
        if let Err(error) =
            published.and_then(|()| board.publish(gossip::JOIN_PREFIX, &for_joining))
        {
            tracing::error!(%error, "cannot announce the keys to the other nodes");
        }
    }

    /// Waits until every peer that is not banned announces a matching record.
    async fn wait_for_peers(
        &self,
        timeout: Duration,
        matches: impl Fn(&KeyRecord) -> bool,
    ) -> Result<(), KeyChangeError> {
        let status = self.0.handle.status().await?;
        let members: Vec<NodeName> = status.peers.iter().map(|peer| peer.node.clone()).collect();
        let mut peer_notes = self.0.handle.board().peer_notes();
        let deadline: Instant = timer_now() + timeout;
        loop {
            let missing = {
                let gossip = peer_notes.borrow_and_update();
                let ring = self.0.handle.keyring();
                let lacks_record = |node: &&NodeName| {
                    let records = gossip.get(*node).map(|notes| gossip::decode(notes, &ring));
                    !self.is_banned(node)
                        && !records.is_some_and(|records| records.iter().any(&matches))
                };
                members
                    .iter()
                    .filter(lacks_record)
                    .cloned()
                    .collect::<Vec<_>>()
            };
            if missing.is_empty() {
                return Ok(());
            }
            if !matches!(timeout_at(deadline, peer_notes.changed()).await, Ok(Ok(()))) {
                return Err(KeyChangeError::NotPropagated(missing));
            }
        }
    }
}

#[cfg(test)]
mod tests;
