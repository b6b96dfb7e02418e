//! Changes the keys of a running cluster, and bans nodes.
//!
//! A new key is first installed on all nodes and used only when each of them has it, so what one node seals every other
//! one opens. An old key is removed when no session is left that began under it. Promises: every step can be repeated, and
//! a change that was cut off half way leaves a cluster that works with both keys; a node keeps what it has learnt in a file
//! before it tells the others that it has it; a node that was away finds the keys that it missed.
//!
//! [`state`] has the rules, [`mod@file`] and [`notes`] carry them to the disk and to other nodes.

mod file;
mod follow;
mod notes;
pub mod state;
mod stored;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use castor_proto::ids::NodeName;
use castor_proto::seal::{ClusterKey, KeyId, Lineage};
use castor_proto::ticket::{TicketBody, TicketKind};
use castor_replication::driver::{Handle, RequestError};
use castor_replication::engine::Upgrade;
use prometheus::{GaugeVec, Opts, Registry};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

use crate::documents::Documents;
use castor_config::Live;
use castor_util::boxed;
use castor_util::clock::{Rng, timer_now};
use state::{Ban, Fact, Held, State};

pub use file::ForeignState;
use stored::JoinKeys;
pub use stored::Stored;

/// How long the other nodes may take to store a change: gossip needs half a second.
const PATIENCE: Duration = Duration::from_secs(8);
/// How long a ban waits for nodes that may be gone.
const SHORT_PATIENCE: Duration = Duration::from_secs(3);

/// A key stays this much longer than the sessions that it sealed: the clocks of nodes differ.
const MARGIN_MS: u64 = 600_000;

/// Why a change of keys or members was refused, or not finished.
#[derive(Debug, thiserror::Error)]
pub enum KeyChangeError {
    /// Replication cannot answer.
    #[error(transparent)]
    NotNow(#[from] RequestError),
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
    Upgrade,
    /// These nodes have not stored the change.
    #[error("{} not applied the change yet. Start {}, or run castor members remove for a node that is \
         gone for good. If the node is running, its log gives the cause. Then run the same \
         command again", has(.0), names(.0))]
    Missing(Vec<NodeName>),
    /// There are too many keys.
    #[error("the key ring is full: its old keys are needed until {}; raise cluster.rotate_keys_after, \
         or shorten the session lifetime", .0)]
    Full(String),
    /// The key is unknown.
    #[error("there is no such key; castor keys list shows all")]
    Unknown,
    /// The key seals.
    #[error("this is the current key: run castor keys rotate first")]
    Current,
    /// No key is installed that could be used.
    #[error("no key is installed that could be used: run castor keys install first")]
    NoNext,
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
    Own(NodeName),
    /// Secrets among the documents of the cluster depend on the key.
    #[error(
        "secrets of the cluster still need the old key, because they cannot be stored under the new one: {0}"
    )]
    Secrets(String),
    /// The file cannot be written.
    #[error("{0}; the service must be able to write there: see node.state_folder")]
    Store(String),
}

fn has(nodes: &[NodeName]) -> String {
    format!(
        "{} {}",
        names(nodes),
        if nodes.len() == 1 { "has" } else { "have" }
    )
}

fn names(nodes: &[NodeName]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    names.join(", ")
}

/// What a [`Keeper`] works with.
#[derive(Clone, Debug)]
pub struct Parts {
    /// The replica.
    pub handle: Handle,
    /// The configuration in force.
    pub live: Live,
    /// The source of new keys.
    pub rng: Rng,
    /// Their secrets depend on the keys of the cluster.
    pub documents: Option<Documents>,
}

struct Inner {
    handle: Handle,
    live: Live,
    rng: Rng,
    documents: Option<Documents>,
    path: PathBuf,
    origin: Vec<KeyId>,
    state: Mutex<State>,
    join: watch::Sender<Option<JoinKeys>>,
    lineage: Lineage,
    /// Held while the state changes, until it is stored and told. True if an earlier change was not.
    unsaved: tokio::sync::Mutex<bool>,
    /// Held during a command.
    command: tokio::sync::Mutex<()>,
    created: GaugeVec,
}

/// Keeps the keys of this node in step with the cluster's; cheap to clone.
#[derive(Clone)]
pub struct Keeper(Arc<Inner>);

impl std::fmt::Debug for Keeper {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Keeper")
    }
}

/// What a rotation has done.
#[derive(Clone, Debug)]
pub struct Rotated {
    /// The key that seals now.
    pub key: KeyId,
    /// The keys that nothing needed any more.
    pub removed: Vec<KeyId>,
}

impl Keeper {
    /// Tells the other nodes what this one knows, and follows what they tell.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn start(stored: Stored, parts: Parts, registry: &Registry) -> prometheus::Result<Self> {
        let Parts {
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
        let keeper = Self(Arc::new(Inner {
            handle,
            live,
            rng,
            documents,
            path: stored.path,
            origin: stored.origin,
            lineage: stored.lineage,
            state: Mutex::new(stored.state),
            join: watch::Sender::new(stored.join),
            unsaved,
            command: tokio::sync::Mutex::default(),
            created,
        }));
        let state = keeper.state();
        keeper.ban_all(&state);
        keeper.publish(&state);
        tokio::spawn(keeper.clone().follow());
        Ok(keeper)
    }

    /// What this node knows.
    pub fn state(&self) -> State {
        let state = self.0.state.lock();
        state.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The key file for another node.
    pub fn export(&self) -> String {
        let mut lineage = self.0.lineage.clone();
        lineage.former_keys.extend(&self.0.origin);
        lineage
            .former_keys
            .extend(self.state().facts().filter_map(|fact| match fact {
                Fact::Key(held) => Some(held.key.id()),
                Fact::Removed(id, _) => Some(id),
                Fact::Ban(..) => None,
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
    pub fn is_refused(&self, node: &NodeName) -> bool {
        let bans = self.state().bans_of_others(self.0.handle.node());
        bans.refuses(node, self.0.handle.board().joined_at(node))
    }

    /// Reads the join keys again.
    ///
    /// # Errors
    /// Their file cannot be read. The earlier keys stay in force.
    pub fn reload_join_keys(&self) -> anyhow::Result<()> {
        let read = stored::read_join_keys(&self.0.live.load())?;
        stored::announce(self.0.handle.board(), read.as_ref());
        let label = read.as_ref().map(JoinKeys::label);
        self.0.join.send_if_modified(|join| {
            std::mem::replace(join, read).as_ref().map(JoinKeys::label) != label
        });
        Ok(())
    }

    /// Makes a key, if none waits already, and gives it to all nodes. Nothing is sealed with it yet.
    ///
    /// # Errors
    /// [`KeyChangeError`]. The key stays installed, so the command can be repeated.
    #[boxed]
    pub async fn install(&self) -> Result<KeyId, KeyChangeError> {
        let _command = self
            .0
            .command
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        self.install_within(PATIENCE).await
    }

    async fn install_within(&self, patience: Duration) -> Result<KeyId, KeyChangeError> {
        if self.0.handle.status().await?.upgrade == Upgrade::Open {
            return Err(KeyChangeError::Upgrade);
        }
        let state = self.state();
        let id = match state.next() {
            Some(next) => next.key.id(),
            None if state.is_full() => {
                let oldest = state.in_order().first().map(|held| held.key.id());
                return Err(KeyChangeError::Full(self.needed_until(&state, oldest)));
            }
            None => self.make().await?,
        };
        let is_it = |fact: &Fact| matches!(fact, Fact::Key(held) if held.key.id() == id);
        self.until_all_have(patience, is_it).await?;
        Ok(id)
    }

    /// Makes a key and tells the others of it.
    async fn make(&self) -> Result<KeyId, KeyChangeError> {
        let id = KeyId(u32::from_le_bytes(self.0.rng.bytes()));
        let secret = Zeroizing::new(self.0.rng.bytes());
        let key = ClusterKey::new(id, secret, self.0.handle.date_now());
        let held = Held { key, used: None };
        self.change(|state| state.learn(Fact::Key(held))).await?;
        Ok(id)
    }

    /// Seals with the installed key from now on, on all nodes.
    ///
    /// # Errors
    /// [`KeyChangeError`].
    #[boxed]
    pub async fn promote(&self) -> Result<KeyId, KeyChangeError> {
        let _command = self
            .0
            .command
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        if self.state().next().is_none() {
            return Err(KeyChangeError::NoNext);
        }
        let id = self.install_within(PATIENCE).await?;
        self.use_key(id, PATIENCE).await?;
        Ok(id)
    }

    async fn use_key(&self, id: KeyId, patience: Duration) -> Result<(), KeyChangeError> {
        let state = self.state();
        let newest = state
            .current()
            .and_then(|held| held.used)
            .unwrap_or_default();
        let used = Some(self.0.handle.date_now().max(newest + 1));
        let mut held = state.get(id).ok_or(KeyChangeError::Unknown)?.clone();
        held.used = used;
        self.change(|state| state.learn(Fact::Key(held.clone())))
            .await?;
        let in_use = |fact: &Fact| matches!(fact, Fact::Key(held) if held.key.id() == id && held.used >= used);
        let told = self.until_all_have(patience, in_use).await;
        // If the disk does not take it, the key before it stays until it does.
        let _ = self.wrap_secrets(&self.state(), |wraps| wraps != id).await;
        told
    }

    /// Lets the current key protect the secrets among the documents, where a key does that which `is_leaving`.
    async fn wrap_secrets(
        &self,
        state: &State,
        is_leaving: impl Fn(KeyId) -> bool,
    ) -> Result<(), KeyChangeError> {
        if let (Some(documents), Some(ring)) = (&self.0.documents, state.ring()) {
            let wrapped = documents.wrap_anew(&ring, is_leaving).await;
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
    pub async fn rotate(&self) -> Result<Rotated, KeyChangeError> {
        let _command = self
            .0
            .command
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        let key = self.install_within(PATIENCE).await?;
        self.use_key(key, PATIENCE).await?;
        let removed = self.tidy().await?;
        Ok(Rotated { key, removed })
    }

    /// Removes a key on all nodes.
    ///
    /// # Errors
    /// It seals, or, unless `force` is given, sessions may still need it.
    #[boxed]
    pub async fn remove(&self, id: KeyId, force: bool) -> Result<(), KeyChangeError> {
        let _command = self
            .0
            .command
            .try_lock()
            .map_err(|_| KeyChangeError::Busy)?;
        let state = self.state();
        match state.get(id).map(|held| held.used) {
            // Removed here, but perhaps not by all.
            None if state.has_met(id) => {}
            None => return Err(KeyChangeError::Unknown),
            Some(_) if state.current().is_some_and(|held| held.key.id() == id) => {
                return Err(KeyChangeError::Current);
            }
            Some(Some(_)) if !force && !self.is_outlived(&state, id) => {
                return Err(KeyChangeError::InUse(self.needed_until(&state, Some(id))));
            }
            Some(_) => {
                // Whoever has this key could open every data key that it ever wrapped.
                if let Some(until) = state.sealed_until(id).filter(|_| force) {
                    self.rotate_data_key(until).await?;
                }
                self.forget(id).await?;
            }
        }
        let is_gone = |fact: &Fact| matches!(fact, Fact::Removed(removed, _) if *removed == id);
        self.until_all_have(PATIENCE, is_gone).await
    }

    async fn forget(&self, id: KeyId) -> Result<(), KeyChangeError> {
        let now = self.0.handle.date_now();
        self.change(|state| state.learn(Fact::Removed(id, now)))
            .await
    }

    /// Removes the keys of which no session can be left.
    async fn tidy(&self) -> Result<Vec<KeyId>, KeyChangeError> {
        let state = self.state();
        let keys = state.in_order().into_iter().map(|held| held.key.id());
        let mut outlived: Vec<KeyId> = keys.filter(|id| self.is_outlived(&state, *id)).collect();
        if !outlived.is_empty() {
            // Sessions may have been allowed to live longer when they began.
            let oldest = self.oldest_session().await;
            outlived.retain(|id| state.sealed_until(*id) < oldest);
        }
        for id in &outlived {
            self.forget(*id).await?;
        }
        Ok(outlived)
    }

    /// When the oldest session began that is still there, or now.
    async fn oldest_session(&self) -> Option<u64> {
        let handle = self.0.handle.clone();
        let looking = tokio::task::spawn_blocking(move || {
            let mut oldest = handle.now();
            handle.store().visit(TicketKind::Tgt, &mut |entry| {
                let body = entry
                    .body
                    .as_ref()
                    .and_then(|body| TicketBody::decode(body).ok());
                oldest = body.map_or(oldest, |body| oldest.min(body.created));
                true
            });
            handle.date(oldest)
        });
        looking.await.ok()
    }

    fn is_outlived(&self, state: &State, id: KeyId) -> bool {
        let until = self.ends(state, id);
        until.is_some_and(|until| until < self.0.handle.date_now())
    }

    /// When the last session ends that began under this key; `None` while it seals or has yet to.
    fn ends(&self, state: &State, id: KeyId) -> Option<u64> {
        let sealed_until = state.sealed_until(id)?;
        Some(sealed_until + self.0.handle.longest_life_ms() + MARGIN_MS)
    }

    fn needed_until(&self, state: &State, id: Option<KeyId>) -> String {
        let ends = id.and_then(|id| self.ends(state, id));
        ends.map_or_else(
            || "another key is current".to_owned(),
            castor_util::clock::stamp,
        )
    }

    /// Refuses a node from now on, on all nodes and after every restart, and changes to a key that it does not have. Returns
    /// that key, or `None` while the way back to an older release is open. With `banned` false it lets the node in again.
    ///
    /// # Errors
    /// [`KeyChangeError::Missing`]: the node is banned, but these nodes do not have the new key yet.
    #[boxed]
    pub async fn ban(
        &self,
        node: &NodeName,
        banned: bool,
    ) -> Result<Option<KeyId>, KeyChangeError> {
        if node == self.0.handle.node() {
            return Err(KeyChangeError::Own(node.clone()));
        }
        let _command = self.0.command.lock().await;
        let known = self.state().ban(node);
        if !banned && !known.is_some_and(|ban| ban.banned) {
            return Err(KeyChangeError::NotBanned(node.clone()));
        }
        let known = known.map_or(0, |ban| ban.since);
        // The certificate in use may come from a host whose clock is ahead.
        let in_use = self.0.handle.board().joined_at(node).unwrap_or_default();
        let since = self.0.handle.date_now().max(known + 1).max(in_use);
        let ban = Ban { since, banned };
        self.change(|state| state.learn(Fact::Ban(node.clone(), ban)))
            .await?;
        let has_it =
            |fact: &Fact| matches!(fact, Fact::Ban(other, told) if other == node && *told >= ban);
        let told = self.until_all_have(SHORT_PATIENCE, has_it).await;
        if !banned {
            return told.map(|()| None);
        }
        if self.0.handle.status().await?.upgrade == Upgrade::Open {
            return Ok(None);
        }
        // Nobody who knows of the ban tells the node the new key. It may have those that only were installed. Who is away now
        // finds the key when it is back; the banned node must not wait for that.
        for held in self
            .state()
            .in_order()
            .into_iter()
            .filter(|held| held.used.is_none())
        {
            self.forget(held.key.id()).await?;
        }
        let key = self.make().await?;
        let is_it = |fact: &Fact| matches!(fact, Fact::Key(held) if held.key.id() == key);
        let _ = self.until_all_have(SHORT_PATIENCE, is_it).await;
        let used = self.use_key(key, SHORT_PATIENCE).await;
        if matches!(used, Ok(()) | Err(KeyChangeError::Missing(_))) {
            self.rotate_data_key(u64::MAX).await?;
        }
        used.map(|()| Some(key))
    }

    /// Changes the state: stores it, and only then tells the others.
    async fn change(&self, change: impl FnOnce(&mut State) -> bool) -> Result<(), KeyChangeError> {
        let mut unsaved = self.0.unsaved.lock().await;
        let before = self.state();
        let mut state = before.clone();
        if !change(&mut state) && !*unsaved {
            return Ok(());
        }
        // A key that alone protects a secret stays, here and after a restart.
        let is_gone = |id| state.get(id).is_none();
        self.wrap_secrets(&state, is_gone).await?;
        *unsaved = true;
        *self.0.state.lock().unwrap_or_else(PoisonError::into_inner) = state.clone();
        if let Some(ring) = state.ring() {
            self.0.handle.set_keyring(Arc::new(ring)).await?;
        }
        self.ban_all(&state);
        let (keeper, stored) = (self.clone(), state.clone());
        let writing = move || file::write(&keeper.0.path, &stored, &keeper.0.origin);
        let written = tokio::task::spawn_blocking(writing).await;
        let written = written.unwrap_or_else(|error| Err(error.into()));
        if let Err(error) = written {
            let says = format!("{error:#}");
            tracing::error!(
                error = says,
                "the new cluster keys are in use here but cannot be stored, and the other nodes \
                 are waiting for that. Make node.state_folder writable for the service"
            );
            // A ban counts on the others all the same. They do not take this node for one that has the new keys.
            let mut told = before;
            let bans = state.facts().filter(|fact| matches!(fact, Fact::Ban(..)));
            for ban in bans {
                told.learn(ban);
            }
            self.publish(&told);
            return Err(KeyChangeError::Store(says));
        }
        self.publish(&state);
        *unsaved = false;
        Ok(())
    }

    fn ban_all(&self, state: &State) {
        let bans = state.bans_of_others(self.0.handle.node());
        self.0.handle.board().set_banned(bans);
    }

    fn publish(&self, state: &State) {
        self.0.created.reset();
        for held in state.in_order() {
            let created = self
                .0
                .created
                .with_label_values(&[&held.key.id().to_string()]);
            created.set(held.key.created() as f64 / 1_000.0);
        }
        let (board, rng) = (self.0.handle.board(), &self.0.rng);
        let for_joining = notes::write_for_joining(
            state,
            self.0.join.borrow().as_ref().map(|join| &*join.ring),
            rng,
        );
        let published = board.publish(notes::PART, &notes::write(state, rng));
        if let Err(error) = published.and_then(|()| board.publish(notes::JOIN_PART, &for_joining)) {
            tracing::error!(%error, "cannot announce the keys to the other nodes");
        }
    }

    /// Waits until every other member has such a fact.
    async fn until_all_have(
        &self,
        patience: Duration,
        has: impl Fn(&Fact) -> bool,
    ) -> Result<(), KeyChangeError> {
        let status = self.0.handle.status().await?;
        let members: Vec<NodeName> = status.peers.iter().map(|peer| peer.node.clone()).collect();
        let mut others = self.0.handle.board().others();
        let end: Instant = timer_now() + patience;
        loop {
            let missing = {
                let told = others.borrow_and_update();
                let ring = self.0.handle.keyring();
                let lacks = |node: &&NodeName| {
                    let facts = told.get(*node).map(|notes| notes::read(notes, &ring));
                    !self.is_refused(node) && !facts.is_some_and(|facts| facts.iter().any(&has))
                };
                members.iter().filter(lacks).cloned().collect::<Vec<_>>()
            };
            if missing.is_empty() {
                return Ok(());
            }
            if !matches!(timeout_at(end, others.changed()).await, Ok(Ok(()))) {
                return Err(KeyChangeError::Missing(missing));
            }
        }
    }
}

#[cfg(test)]
mod tests;
