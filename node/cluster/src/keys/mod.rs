//! Changes the keys of a running cluster, and bans nodes.
//!
//! A new key is first installed on all nodes and used only when each of them has it, so what one node seals every other
//! one opens. An old key is removed when no session is left that began under it. Promises: every step can be repeated, and
//! a change that was cut off half way leaves a cluster that works with both keys; a node keeps what it has learnt in a file
//! before it tells the others that it has it; a node that was away finds the keys that it missed.
//!
//! [`state`] has the rules, [`mod@file`] and [`gossip`] carry them to the disk and to other nodes.

mod background;
mod file;
mod gossip;
pub mod state;
mod stored;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::{ClusterKey, KeyId, KeyLineage};
use castor_proto::ticket::{TicketBody, TicketKind};
use castor_replication::driver::{ReplicationError, ReplicationHandle};
use castor_replication::engine::UpgradeState;
use prometheus::{GaugeVec, Opts, Registry};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

use crate::documents::Documents;
use castor_config::LiveConfig;
use castor_util::boxed;
use castor_util::clock::{Rng, timer_now};
use state::{BanEntry, ClusterKeyState, KeyRecord, ManagedKey};

pub use file::ForeignStateError;
use stored::JoinKeys;
pub use stored::StoredClusterKeys;

/// How long the other nodes may take to store a change: gossip needs half a second.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a ban waits for nodes that may be gone.
const BAN_TIMEOUT: Duration = Duration::from_secs(3);

/// A key stays this much longer than the sessions that it sealed: the clocks of nodes differ.
const RETENTION_MARGIN_MS: u64 = 600_000;

/// Why a change of keys or members was refused, or not finished.
#[derive(Debug, thiserror::Error)]
pub enum KeyChangeError {
    /// Replication cannot answer.
    #[error(transparent)]
    Unavailable(#[from] ReplicationError),
    /// Another change is under way.
    #[error(
        "another change of keys is under way on this node; wait for it, then look at castor keys list"
    )]
    Busy,
    /// A node may still go back to a release that cannot take new keys.
    #[error(
        "a rollback is still possible, and the older release does not support new keys: run \
         castor upgrade finish first"
    )]
    UpgradePending,
    /// These nodes have not stored the change.
    #[error("{} not applied the change yet. Start {}, or run castor members remove for a node that is \
         gone for good. If the node is running, its log gives the cause. Then run the same \
         command again", list_with_verb(.0), join_names(.0))]
    NotPropagated(Vec<NodeName>),
    /// There are too many keys.
    #[error("the key ring is full: its old keys are needed until {}; raise cluster.rotate_keys_after, \
         or shorten the session lifetime", .0)]
    RingFull(String),
    /// The key is unknown.
    #[error("there is no such key; castor keys list shows all")]
    UnknownKey,
    /// The key seals.
    #[error("this is the current key: run castor keys rotate first")]
    CurrentKey,
    /// No key is installed that could be used.
    #[error("no key is installed that could be used: run castor keys install first")]
    NoNextKey,
    /// Sessions that began under the key may still be there.
    #[error(
        "sessions that use this key may last until {0}, and would end; use --force to remove it \
         anyway"
    )]
    InUse(String),
    /// The node can join already.
    #[error("{0} is not banned; castor members list shows the banned nodes")]
    NotBanned(NodeName),
    /// The node that is asked.
    #[error("{0} is this node: run the command on another one")]
    OwnNode(NodeName),
    /// Secrets among the documents of the cluster depend on the key.
    #[error(
        "secrets of the cluster still need the old key, because they cannot be stored under the new one: {0}"
    )]
    Secrets(String),
    /// The file cannot be written.
    #[error("{0}; the service must be able to write there: see node.state_folder")]
    Store(String),
}

fn list_with_verb(nodes: &[NodeName]) -> String {
    format!(
        "{} {}",
        join_names(nodes),
        if nodes.len() == 1 { "has" } else { "have" }
    )
}

fn join_names(nodes: &[NodeName]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    names.join(", ")
}

/// What a [`KeyManager`] works with.
#[derive(Clone, Debug)]
pub struct KeyManagerDeps {
    /// The replica.
    pub handle: ReplicationHandle,
    /// The configuration in force.
    pub live: LiveConfig,
    /// The source of new keys.
    pub rng: Rng,
    /// Their secrets depend on the keys of the cluster.
    pub documents: Option<Documents>,
}

struct KeyManagerInner {
    handle: ReplicationHandle,
    live: LiveConfig,
    rng: Rng,
    documents: Option<Documents>,
    path: PathBuf,
    initial_keys: Vec<KeyId>,
    state: Mutex<ClusterKeyState>,
    join: watch::Sender<Option<JoinKeys>>,
    lineage: KeyLineage,
    /// Held while the state changes, until it is stored and told. True if an earlier change was not.
    unsaved: tokio::sync::Mutex<bool>,
    /// Held during a command.
    command_lock: tokio::sync::Mutex<()>,
    created: GaugeVec,
}

/// Keeps the keys of this node in step with the cluster's; cheap to clone.
#[derive(Clone)]
pub struct KeyManager(Arc<KeyManagerInner>);

impl std::fmt::Debug for KeyManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyManager")
    }
}

/// What a rotation has done.
#[derive(Clone, Debug)]
pub struct KeyRotation {
    /// The key that seals now.
    pub key: KeyId,
    /// The keys that nothing needed any more.
    pub removed: Vec<KeyId>,
}

impl KeyManager {
    /// Tells the other nodes what this one knows, and follows what they tell.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn start(
        stored: StoredClusterKeys,
        parts: KeyManagerDeps,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let KeyManagerDeps {
            handle,
            live,
            rng,
            documents,
        } = parts;
        let created = GaugeVec::new(
            Opts::new(
                "castor_cluster_key_created_timestamp_seconds",
                "Creation time of each key in the key ring, by public id.",
            ),
            &["key"],
        )?;
        registry.register(Box::new(created.clone()))?;
        let unsaved = tokio::sync::Mutex::new(stored.is_being_replaced());
        let manager = Self(Arc::new(KeyManagerInner {
            handle,
            live,
            rng,
            documents,
            path: stored.path,
            initial_keys: stored.initial_keys,
            lineage: stored.lineage,
            state: Mutex::new(stored.state),
            join: watch::Sender::new(stored.join),
            unsaved,
            command_lock: tokio::sync::Mutex::default(),
            created,
        }));
        let state = manager.state();
        manager.enforce_bans(&state);
        manager.publish(&state);
        tokio::spawn(manager.clone().run());
        Ok(manager)
    }

    /// What this node knows.
    pub fn state(&self) -> ClusterKeyState {
        let state = self.0.state.lock();
        state.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The key file for another node.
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
        // The file has no place for older keys than the previous one.
        lineage.former_keys.retain(|id| {
            ring.get(*id)
                .is_none_or(|entry| entry.role() == castor_proto::seal::KeyRole::Old)
        });
        format!("{}{lineage}", *ring.format())
    }

    /// Encrypts secrets with a new data key from now on, unless the current one is younger than `exposed_until`.
    ///
    /// # Errors
    /// [`KeyChangeError::Secrets`]
    pub async fn rotate_data_key(
        &self,
        exposed_until: u64,
    ) -> Result<Option<KeyId>, KeyChangeError> {
        let (Some(documents), Some(ring)) = (&self.0.documents, self.state().ring()) else {
            return Ok(None);
        };
        documents
            .rotate_data_key(&ring, exposed_until)
            .await
            .map_err(|error| KeyChangeError::Secrets(error.to_string()))
    }

    /// Whether a ban refuses the certificate with which this node was last seen.
    pub fn is_banned(&self, node: &NodeName) -> bool {
        let bans = self.state().bans_except(self.0.handle.node());
        bans.refuses(node, self.0.handle.board().joined_at(node))
    }

    /// Reads the join keys again.
    ///
    /// # Errors
    /// Their file cannot be read. The earlier keys stay in force.
    pub fn reload_join_keys(&self) -> anyhow::Result<()> {
        let keys = stored::read_join_keys(&self.0.live.load())?;
        stored::announce(self.0.handle.board(), keys.as_ref());
        let label = keys.as_ref().map(JoinKeys::label);
        self.0.join.send_if_modified(|join| {
            std::mem::replace(join, keys).as_ref().map(JoinKeys::label) != label
        });
        Ok(())
    }

    /// Makes a key, if none waits already, and gives it to all nodes. Nothing is sealed with it yet.
    ///
    /// # Errors
    /// [`KeyChangeError`]. The key stays installed, so the command can be repeated.
    #[boxed]
    pub async fn install(&self) -> Result<KeyId, KeyChangeError> {
        let _guard = self
            .0
            .command_lock
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        self.install_within(PROPAGATION_TIMEOUT).await
    }

    async fn install_within(&self, timeout: Duration) -> Result<KeyId, KeyChangeError> {
        if self.0.handle.status().await?.upgrade == UpgradeState::Open {
            return Err(KeyChangeError::UpgradePending);
        }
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

    /// Makes a key and tells the others of it.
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

    /// Seals with the installed key from now on, on all nodes.
    ///
    /// # Errors
    /// [`KeyChangeError`].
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
        // If the disk does not take it, the key before it stays until it does.
        let _ = self
            .rewrap_data_keys(&self.state(), |wrapping_key| wrapping_key != id)
            .await;
        result
    }

    /// Lets the current key protect the secrets among the documents, where a key does that which `is_leaving`.
    async fn rewrap_data_keys(
        &self,
        state: &ClusterKeyState,
        is_retiring: impl Fn(KeyId) -> bool,
    ) -> Result<(), KeyChangeError> {
        if let (Some(documents), Some(ring)) = (&self.0.documents, state.ring()) {
            let wrapped = documents.rewrap_data_keys(&ring, is_retiring).await;
            if let Err(error) = wrapped {
                // Log reference: documents/old-key | The disk accepts no writes, so a key cannot be removed from the key ring | Free some
                // space, or make the disk writable
                tracing::error!(%error, "secrets of the cluster still need an old key");
                return Err(KeyChangeError::Secrets(error.to_string()));
            }
        }
        Ok(())
    }

    /// Changes to a new key, and removes those that nothing needs any more.
    ///
    /// # Errors
    /// [`KeyChangeError`]. The command can be repeated.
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
    /// It seals, or, unless `force` is given, sessions may still need it.
    #[boxed]
    pub async fn remove(&self, id: KeyId, force: bool) -> Result<(), KeyChangeError> {
        let _guard = self
            .0
            .command_lock
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        let state = self.state();
        match state.get(id).map(|entry| entry.active_since) {
            // Removed here, but perhaps not by all.
            None if state.has_seen(id) => {}
            None => return Err(KeyChangeError::UnknownKey),
            Some(_) if state.current().is_some_and(|entry| entry.key.id() == id) => {
                return Err(KeyChangeError::CurrentKey);
            }
            Some(Some(_)) if !force && !self.is_expired(&state, id) => {
                return Err(KeyChangeError::InUse(self.format_expiry(&state, Some(id))));
            }
            Some(_) => {
                // Whoever has this key could open every data key that it ever wrapped.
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

    /// Removes the keys of which no session can be left.
    async fn remove_expired(&self) -> Result<Vec<KeyId>, KeyChangeError> {
        let state = self.state();
        let keys = state.sorted_keys().into_iter().map(|entry| entry.key.id());
        let mut expired: Vec<KeyId> = keys.filter(|id| self.is_expired(&state, *id)).collect();
        if !expired.is_empty() {
            // Sessions may have been allowed to live longer when they began.
            let oldest = self.oldest_session_start().await;
            expired.retain(|id| state.retired_at(*id) < oldest);
        }
        for id in &expired {
            self.remove_key(*id).await?;
        }
        Ok(expired)
    }

    /// When the oldest session began that is still there, or now.
    async fn oldest_session_start(&self) -> Option<u64> {
        let handle = self.0.handle.clone();
        let task = tokio::task::spawn_blocking(move || {
            let mut oldest = handle.now();
            handle.store().visit(TicketKind::Tgt, &mut |entry| {
                let body = entry
                    .body
                    .as_ref()
                    .and_then(|body| TicketBody::decode(body).ok());
                oldest = body.map_or(oldest, |body| oldest.min(body.created));
                true
            });
            handle.to_wall_time(oldest)
        });
        task.await.ok()
    }

    fn is_expired(&self, state: &ClusterKeyState, id: KeyId) -> bool {
        let until = self.expires_at(state, id);
        until.is_some_and(|until| until < self.0.handle.wall_now())
    }

    /// When the last session ends that began under this key; `None` while it seals or has yet to.
    fn expires_at(&self, state: &ClusterKeyState, id: KeyId) -> Option<u64> {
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

    /// Refuses a node from now on, on all nodes and after every restart, and changes to a key that it does not have. Returns
    /// that key, or `None` while the way back to an older release is open. With `banned` false it lets the node in again.
    ///
    /// # Errors
    /// [`KeyChangeError::NotPropagated`]: the node is banned, but these nodes do not have the new key yet.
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
        let previous = previous.map_or(0, |ban| ban.since);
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
        // Nobody who knows of the ban tells the node the new key. It may have those that only were installed. Who is away now
        // finds the key when it is back; the banned node must not wait for that.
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
            self.rotate_data_key(u64::MAX).await?;
        }
        result.map(|()| Some(key))
    }

    /// Changes the state: stores it, and only then tells the others.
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
        // A key that alone protects a secret stays, here and after a restart.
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
        let written = tokio::task::spawn_blocking(write).await;
        let written = written.unwrap_or_else(|error| Err(error.into()));
        if let Err(error) = written {
            let message = format!("{error:#}");
            tracing::error!(
                error = message,
                "the new cluster keys are in use here but cannot be stored, and the other nodes \
                 are waiting for that. Make node.state_folder writable for the service"
            );
            // A ban counts on the others all the same. They do not take this node for one that has the new keys.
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
        self.0.created.reset();
        for entry in state.sorted_keys() {
            let created = self
                .0
                .created
                .with_label_values(&[&entry.key.id().to_string()]);
            created.set(entry.key.created() as f64 / 1_000.0);
        }
        let (board, rng) = (self.0.handle.board(), &self.0.rng);
        let for_joining = gossip::encode_for_joining(
            state,
            self.0.join.borrow().as_ref().map(|join| &*join.ring),
            rng,
        );
        let published = board.publish(gossip::RING_PREFIX, &gossip::encode(state, rng));
        if let Err(error) =
            published.and_then(|()| board.publish(gossip::JOIN_PREFIX, &for_joining))
        {
            tracing::error!(%error, "cannot announce the keys to the other nodes");
        }
    }

    /// Waits until every other member has such a fact.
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
                let lacks = |node: &&NodeName| {
                    let records = gossip.get(*node).map(|notes| gossip::decode(notes, &ring));
                    !self.is_banned(node)
                        && !records.is_some_and(|records| records.iter().any(&matches))
                };
                members.iter().filter(lacks).cloned().collect::<Vec<_>>()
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
