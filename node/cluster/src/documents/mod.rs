//! Replicates the cluster's documents, such as service definitions and settings.
//!
//! Every node has all documents, on disk and in memory. A change is validated by the reachable
//! nodes before any of them stores it, and fails if its author has not seen the latest version.
//! Once acknowledged, it is on the disk of this node and of a live peer, if there is one. Deleted
//! documents never reappear.
//!
//! Versioning and storage are in `castor-documents`. [`mod@completeness`] obtains the documents for
//! a node that lacks them, [`mod@exchange`] synchronizes nodes, [`mod@quorum`] adds majority reads
//! and writes, [`mod@restore`] applies backups, and [`mod@secrets`] seals secret documents.
//! [`saml_key`] and [`name_ids`] define document formats that several crates use.

mod applied;
mod completeness;
mod data_keys;
mod exchange;
mod local;
pub mod name_ids;
pub mod oidc_key;
mod quorum;
mod refill;
mod restore;
mod revocation;
pub mod saml_key;
mod secrets;
mod signing_keys;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use castor_documents::{
    DiskError, DocumentId, DocumentStore, DocumentVersion, InvalidVersionError, SharedVersions,
    VersionStamp, WriteResult,
};
use castor_proto::error::SealedValueError;
use castor_proto::ids::NodeName;
use castor_replication::driver::{PeerQueryError, Readiness, ReplicationHandle};
use prometheus::{IntGauge, Registry};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use zeroize::{Zeroize as _, Zeroizing};

use crate::peer_query::PeerQueries;
use castor_api::documents::DocumentVersionInfo;
use castor_api::status::MissingDocuments;
use castor_config::LiveConfig;
use castor_util::BoxError;
use castor_util::boxed;
use castor_util::clock::{self, Rng};
use completeness::{Completeness, STATE_TOPIC};
use exchange::{DocumentQuery, DocumentReply, TOPIC, batches};
use name_ids::NAME_IDS;
use secrets::{DATA_KEY, DataKeyVault};

pub use applied::StillLoadingError;
pub use completeness::AcceptedLoss;
pub use local::LocalDocuments;
pub(crate) use quorum::VOTERS_TOPIC;
pub use restore::{DocumentDescriber, DocumentRestore, latest_versions};
pub use revocation::{
    ServiceEdit, ServiceTransition, ServiceTransitions, TransitionCheck, list_revocations,
};
pub use secrets::{
    BackupDecryptor, CONSENT, OIDC_KEY, SAML_KEY, SAML_METADATA, SECOND_FACTOR, is_data_key,
    is_secret,
};

/// The document kind for service definitions, keyed by service id.
pub const SERVICE: &str = "service";
/// The document kind for settings, keyed by setting name.
pub const SETTING: &str = "setting";

/// The kind of the single document that records when services were disabled or deleted.
pub const GENERATIONS: &str = "generations";

/// How long a change waits for a peer. A slower peer receives it later.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Extends the timeout by the time that a peer needs to parse a batch.
fn batch_timeout(changes: usize) -> Duration {
    PEER_TIMEOUT + Duration::from_millis(changes as u64)
}

/// Returns the history length for a document kind. It is short for data keys, whose old versions
/// are wrapped by removed keys, and for metadata, which can be fetched again.
pub fn versions_kept(kind: &str) -> usize {
    match kind {
        DATA_KEY | GENERATIONS => 1,
        // Removed personal data must not be restorable.
        SECOND_FACTOR | NAME_IDS | CONSENT => 1,
        SAML_METADATA => 2,
        _ => 50,
    }
}

/// The state that a document must be in for a change to apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Precondition {
    /// No condition.
    Any,
    /// The document does not exist.
    #[serde(rename = "nothing")]
    Absent,
    /// This version is the latest.
    Version(VersionStamp),
}

/// A requested change to one document.
#[derive(Clone, Serialize, Deserialize)]
pub struct DocumentChange {
    /// The document.
    pub id: DocumentId,
    /// The new content in plaintext, or `None` to delete the document.
    pub content: Option<String>,
    /// The state on which the author based the change.
    #[serde(rename = "seen")]
    pub precondition: Precondition,
}

/// Omits the content, which may be secret.
impl std::fmt::Debug for DocumentChange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DocumentChange({}, {:?})", self.id, self.precondition)
    }
}

/// The result of a successful commit.
#[derive(Clone, Debug, Default)]
pub struct SavedChanges {
    /// The new versions. Unchanged documents get none.
    pub versions: Vec<DocumentVersion>,
    /// The peers that have stored them.
    pub stored_on: Vec<NodeName>,
    /// The peers that will receive them once they are reachable.
    pub pending_on: Vec<NodeName>,
    /// Warnings for the author, for example about a file that overrides the change.
    pub notes: Vec<String>,
}

/// Why a change was rejected. No node has stored any part of it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DocumentChangeError {
    /// This node has not caught up with its peers, or has no quorum.
    #[error(
        "this node has not synchronized with its peers yet, or has no MFA quorum for a change of factors: try again in a moment, or on another \
         node"
    )]
    NotReady,
    /// These nodes run a release that does not store documents.
    #[error("{} of a release that cannot store definitions and settings: upgrade {} first", list_with_verb(.0), pronoun(.0))]
    OutdatedPeers(Vec<NodeName>),
    /// Another author has changed the document in the meantime.
    #[error("{} has changed this in the meantime: review that version, then try again", .0.author())]
    Conflict(Box<DocumentVersion>),
    /// The document was deleted, or never existed.
    #[error("not saved: it has been deleted in the meantime")]
    NotFound,
    /// The change failed validation on this node.
    #[error("{0}")]
    Rejected(String),
    /// The change failed validation on a peer.
    #[error("{0} rejects this (if it runs an older release, upgrade it first): {1}")]
    RejectedByPeer(NodeName, String),
    /// The document's name or size is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidVersionError),
    /// The write to disk failed.
    #[error("not saved: {0}")]
    Disk(#[from] DiskError),
}

impl DocumentChangeError {
    fn rejected(cause: impl std::error::Error) -> Self {
        Self::Rejected(cause.to_string())
    }
}

/// Why this node rejects changes.
#[derive(Debug, thiserror::Error)]
enum ValidationError {
    #[error("{0}: {1}")]
    Undecryptable(DocumentId, SealedValueError),
    #[error("this release cannot store data of the kind {0:?}")]
    UnknownKind(String),
    #[error(transparent)]
    Invalid(BoxError),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}

fn list_with_verb(nodes: &[NodeName]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    format!(
        "{} {}",
        names.join(", "),
        if nodes.len() == 1 { "is" } else { "are" }
    )
}

fn pronoun(nodes: &[NodeName]) -> &'static str {
    if nodes.len() == 1 { "it" } else { "them" }
}

/// Validates the changes to one kind of document on this node. Returns warnings, or the reason for
/// rejecting them.
pub type ChangeValidator =
    Arc<dyn Fn(&[DocumentChange]) -> Result<Vec<String>, BoxError> + Send + Sync>;

struct DocumentsInner {
    versions: SharedVersions,
    store: Arc<Mutex<DocumentStore>>,
    vault: DataKeyVault,
    rng: Rng,
    config: LiveConfig,
    handle: ReplicationHandle,
    queries: PeerQueries,
    validators: RwLock<BTreeMap<&'static str, ChangeValidator>>,
    transition_check: TransitionCheck,
    /// Serializes changes, so that concurrent authors at one node see each other's versions.
    write_lock: tokio::sync::Mutex<()>,
    /// The digest of the current versions.
    changed: watch::Sender<u128>,
    /// See [`Documents::mark_applied`].
    applied: watch::Sender<Option<u128>>,
    completeness: watch::Sender<Completeness>,
    /// See [`Documents::watch_missing`].
    missing: watch::Sender<Option<MissingDocuments>>,
    missing_gauge: IntGauge,
    /// See [`Documents::accept_loss`].
    accepted_loss: watch::Sender<Option<AcceptedLoss>>,
    /// Whether the store is complete, and the initial sync with the peers is done.
    caught_up: watch::Sender<bool>,
    /// The peers whose documents have differed for several seconds.
    diverged_peers: Mutex<Vec<NodeName>>,
    diverged_gauge: IntGauge,
}

/// The dependencies of [`Documents`].
pub struct DocumentsDeps {
    /// The documents loaded from disk.
    pub stored: LocalDocuments,
    /// The configuration, which names the nodes that may have documents.
    pub config: LiveConfig,
    /// The replica.
    pub handle: ReplicationHandle,
    /// Sends queries to peers.
    pub queries: PeerQueries,
    /// The source of keys for secrets.
    pub rng: Rng,
    /// Finds the changes that revoke the tokens of a service.
    pub transition_check: TransitionCheck,
}

/// The documents of the cluster; cheap to clone.
#[derive(Clone)]
pub struct Documents(Arc<DocumentsInner>);

impl std::fmt::Debug for Documents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Documents")
    }
}

impl Documents {
    /// Answers the peers' queries from now on. Replication also needs tasks for
    /// [`Self::run_anti_entropy`] and [`Self::finish_refill`].
    ///
    /// # Errors
    /// Fails if the metric is already registered.
    pub fn new(deps: DocumentsDeps, registry: &Registry) -> prometheus::Result<Self> {
        let DocumentsDeps {
            stored,
            config,
            handle,
            queries,
            rng,
            transition_check,
        } = deps;

        let diverged_gauge = IntGauge::new(
            "castor_documents_differing_nodes",
            "Nodes whose stored definitions or settings have differed from this node's for \
             several seconds.",
        )?;
        registry.register(Box::new(diverged_gauge.clone()))?;
        let missing_gauge = IntGauge::new(
            "castor_documents_missing",
            "1 while this node is not ready because it lacks the cluster's stored settings, \
             definitions, keys and second factors.",
        )?;
        registry.register(Box::new(missing_gauge.clone()))?;

        let versions = stored.versions().clone();
        let digest = versions.read().digest();
        let this = Self(Arc::new(DocumentsInner {
            versions,
            completeness: watch::channel(Completeness::from_store(&stored.store)).0,
            missing: watch::channel(None).0,
            missing_gauge,
            accepted_loss: watch::channel(None).0,
            store: Arc::new(Mutex::new(stored.store)),
            vault: DataKeyVault::default(),
            rng,
            config,
            handle,
            queries,
            validators: RwLock::default(),
            transition_check,
            write_lock: tokio::sync::Mutex::default(),
            changed: watch::channel(digest).0,
            applied: watch::channel(None).0,
            caught_up: watch::channel(false).0,
            diverged_peers: Mutex::default(),
            diverged_gauge,
        }));
        this.load_data_keys();

        // Peers take a node that announces the other topic without this one for an older release.
        let responder = this.clone();
        this.0.queries.register(STATE_TOPIC, move |_, (): ()| {
            let this = responder.clone();
            async move { this.store_state().await }
        });
        let responder = this.clone();
        this.0.queries.register(TOPIC, move |from, query| {
            let this = responder.clone();
            async move { this.handle_query(from, query).await }
        });

        this.publish_digest();
        Ok(this)
    }

    /// Registers the validator for a document kind.
    pub fn set_validator(&self, kind: &'static str, validator: ChangeValidator) {
        let mut validators = self
            .0
            .validators
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        validators.insert(kind, validator);
    }

    pub(crate) fn transport(&self) -> (ReplicationHandle, PeerQueries) {
        (self.0.handle.clone(), self.0.queries.clone())
    }

    /// Returns all documents.
    pub fn versions(&self) -> &SharedVersions {
        &self.0.versions
    }

    /// Returns a version's content, decrypted if it is secret. Never put the result in a page, a
    /// log or a response.
    ///
    /// # Errors
    /// Fails if this node lacks the data key, or the ciphertext is corrupt.
    pub fn plaintext(
        &self,
        version: &DocumentVersion,
    ) -> Result<Option<Zeroizing<String>>, SealedValueError> {
        let opened = version
            .content()
            .map(|content| self.unseal(version.id(), content));
        opened.transpose()
    }

    fn unseal(
        &self,
        id: &DocumentId,
        content: &str,
    ) -> Result<Zeroizing<String>, SealedValueError> {
        if is_secret(&id.kind) {
            self.0.vault.open(id, content)
        } else {
            Ok(Zeroizing::new(content.to_owned()))
        }
    }

    /// Waits until the initial sync with the peers is complete.
    pub async fn wait_until_caught_up(&self) {
        let mut caught_up = self.0.caught_up.subscribe();
        // Cannot fail, because `self` owns the sender.
        let _ = caught_up.wait_for(|caught_up| *caught_up).await;
    }

    /// Returns whether the initial sync with the peers is complete.
    pub fn is_caught_up(&self) -> bool {
        *self.0.caught_up.borrow()
    }

    /// Returns a receiver that is notified of every change.
    pub fn subscribe(&self) -> watch::Receiver<u128> {
        self.0.changed.subscribe()
    }

    /// Validates, stores and replicates changes atomically.
    ///
    /// # Errors
    /// See [`DocumentChangeError`].
    #[boxed]
    pub async fn commit(
        &self,
        changes: Vec<DocumentChange>,
        author: &str,
    ) -> Result<SavedChanges, DocumentChangeError> {
        self.delay_reenabling(&changes).await?;
        let _guard = self.0.write_lock.lock().await;
        self.check_ready()?;
        let transitions = self.prepare_transitions(&changes).await?;
        let changes = self.effective_changes(changes)?;
        if changes.is_empty() {
            return Ok(SavedChanges::default());
        }
        let changes = self.seal_secrets(changes).await?;
        let notes = self.validate_on_all_nodes(&changes).await?;
        let versions = self.add_revocations(self.new_versions(changes, author)?, &transitions)?;
        let written = self.write(versions).await?;
        let (stored_on, pending_on) = self.replicate(&written.new).await;
        Ok(SavedChanges {
            versions: written.new,
            stored_on,
            pending_on,
            notes,
        })
    }

    /// Validates changes without storing them, and returns the warnings. The changes must not
    /// contain secrets.
    ///
    /// # Errors
    /// Returns the error that [`Self::commit`] would return.
    #[boxed]
    pub async fn dry_run(
        &self,
        changes: Vec<DocumentChange>,
    ) -> Result<Vec<String>, DocumentChangeError> {
        self.check_ready()?;
        self.validate_on_all_nodes(&self.effective_changes(changes)?)
            .await
    }

    /// Collects the warnings of all nodes. Secrets must already be sealed.
    async fn validate_on_all_nodes(
        &self,
        changes: &[DocumentChange],
    ) -> Result<Vec<String>, DocumentChangeError> {
        let mut notes = self
            .validate_locally(changes)
            .await
            .map_err(DocumentChangeError::rejected)?;
        notes.extend(self.validate_on_peers(changes).await?);
        Ok(notes)
    }

    fn check_ready(&self) -> Result<(), DocumentChangeError> {
        if !self.is_complete() {
            return Err(DocumentChangeError::NotReady);
        }

        match self.0.handle.readiness() {
            Readiness::Ready | Readiness::Draining => Ok(()),
            Readiness::Bootstrapping | Readiness::Unready => Err(DocumentChangeError::NotReady),
        }
    }

    /// Drops the changes that have no effect, and checks the preconditions of the others.
    fn effective_changes(
        &self,
        changes: Vec<DocumentChange>,
    ) -> Result<Vec<DocumentChange>, DocumentChangeError> {
        let versions = self.0.versions.read();
        let mut proposed = Vec::new();
        for change in changes {
            let latest = versions.latest(&change.id);
            let current = latest.and_then(DocumentVersion::content_uncached);
            let current = current.as_deref();
            // Submitting the same form twice is not a conflict.
            let is_same = match (current, &change.content) {
                (None, None) => true,
                (Some(current), Some(proposed)) => {
                    let current = self.unseal(&change.id, current);
                    current.is_ok_and(|current| *current == *proposed)
                }
                _ => false,
            };
            if is_same {
                continue;
            }
            let stamp = latest.map(DocumentVersion::stamp);
            match (&change.precondition, latest) {
                (Precondition::Any, _) => {}
                (Precondition::Absent, _) if current.is_none() => {}
                (Precondition::Version(expected), _) if stamp == Some(expected) => {}
                (_, Some(latest)) if current.is_some() => {
                    return Err(DocumentChangeError::Conflict(Box::new(latest.clone())));
                }
                _ => return Err(DocumentChangeError::NotFound),
            }
            proposed.push(change);
        }
        Ok(proposed)
    }

    /// Validates on a blocking thread, because thousands of definitions take a while.
    async fn validate_locally(
        &self,
        changes: &[DocumentChange],
    ) -> Result<Vec<String>, ValidationError> {
        let (this, changes) = (self.clone(), changes.to_vec());
        let task = castor_util::blocking::spawn(move || this.run_validators(&changes));
        task.await?
    }

    /// Unseals the changes, and passes them to the validator for their kind.
    fn run_validators(&self, changes: &[DocumentChange]) -> Result<Vec<String>, ValidationError> {
        let mut notes = Vec::new();
        let validators = self
            .0
            .validators
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        let mut kinds: BTreeMap<String, Vec<DocumentChange>> = BTreeMap::new();
        for change in changes {
            let content = change.content.as_deref();
            let plain = content.map(|content| self.unseal(&change.id, content));
            let plain = plain.transpose();
            let mut plain =
                plain.map_err(|error| ValidationError::Undecryptable(change.id.clone(), error))?;
            let change = DocumentChange {
                content: plain.as_mut().map(|plain| std::mem::take(&mut **plain)),
                ..change.clone()
            };
            kinds
                .entry(change.id.kind.clone())
                .or_default()
                .push(change);
        }
        for (kind, mut changes) in kinds {
            let validator = validators.get(kind.as_str());
            let validator = validator.ok_or_else(|| ValidationError::UnknownKind(kind.clone()))?;
            let result = validator(&changes);
            for change in &mut changes {
                change.content.zeroize();
            }
            notes.extend(result.map_err(ValidationError::Invalid)?);
        }
        Ok(notes)
    }

    async fn validate_on_peers(
        &self,
        changes: &[DocumentChange],
    ) -> Result<Vec<String>, DocumentChangeError> {
        let queries = &self.0.queries;
        let nodes = queries.reachable_peers().await;
        let (mut notes, mut outdated, mut results) = (Vec::new(), Vec::new(), Vec::new());
        let size = |change: &DocumentChange| change.content.as_ref().map_or(0, String::len);
        for batch in batches(changes, size) {
            let timeout = batch_timeout(batch.len());
            let query = DocumentQuery::Validate(batch.to_vec());
            let responses =
                queries.query_each::<DocumentReply>(nodes.clone(), TOPIC, &query, timeout);
            results.extend(responses.await);
        }
        for (node, results) in results {
            match results {
                Ok(DocumentReply::Validated(Err(reason))) => {
                    return Err(DocumentChangeError::RejectedByPeer(node, reason));
                }
                Ok(DocumentReply::Validated(Ok(peer_notes))) => {
                    notes.extend(peer_notes.into_iter().map(|note| format!("{node}: {note}")));
                }
                Err(PeerQueryError::Refused | PeerQueryError::NoLink)
                    if !queries.peers_supporting(TOPIC).contains(&node) =>
                {
                    outdated.push(node);
                }
                // An unreachable peer receives the change later, and reports any problem then.
                _ => {}
            }
        }
        if outdated.is_empty() {
            Ok(notes)
        } else {
            Err(DocumentChangeError::OutdatedPeers(outdated))
        }
    }

    fn new_versions(
        &self,
        changes: Vec<DocumentChange>,
        author: &str,
    ) -> Result<Vec<DocumentVersion>, InvalidVersionError> {
        let (handle, versions) = (&self.0.handle, self.0.versions.read());
        let now = handle.wall_now();
        let to_version = |change: DocumentChange| {
            let stamp = versions.next_stamp(&change.id, now, handle.node());
            let base = versions
                .latest(&change.id)
                .map(|version| version.stamp().clone());
            DocumentVersion::new(change.id, stamp, base, author, change.content)
        };
        changes.into_iter().map(to_version).collect()
    }

    /// Writes versions to the disk of this node.
    async fn write(&self, versions: Vec<DocumentVersion>) -> Result<WriteResult, DiskError> {
        let store = Arc::clone(&self.0.store);
        let task = castor_util::blocking::spawn(move || {
            let mut store = store.lock().unwrap_or_else(PoisonError::into_inner);
            store.write(versions)
        });
        let written = task.await;
        let written = written.map_err(|error| DiskError::Failed(error.to_string()))??;
        if !written.new.is_empty() {
            self.notify_changed();
        }
        Ok(written)
    }

    /// Keeps received versions in memory if the store is read-only, so that the node can still
    /// serve them.
    fn keep_in_memory(&self, versions: &[DocumentVersion]) {
        let mut store = self.0.store.lock().unwrap_or_else(PoisonError::into_inner);
        if store.write_error().is_some() {
            store.keep_in_memory(versions);
            drop(store);
            self.notify_changed();
        }
    }

    fn notify_changed(&self) {
        self.load_data_keys();
        self.publish_digest();
        let digest = self.0.versions.read().digest();
        self.0
            .changed
            .send_if_modified(|current| std::mem::replace(current, digest) != digest);
    }
}

/// Converts a version for the API, with secret content masked.
pub fn describe_version(version: &DocumentVersion) -> DocumentVersionInfo {
    let content = version.content();
    let is_secret = is_secret(&version.id().kind);
    let content = content.map(|plain| if is_secret { "(secret)" } else { plain });
    DocumentVersionInfo {
        version: version.stamp().to_string(),
        created_at: clock::format_timestamp(version.stamp().ms),
        author: version.author().to_owned(),
        content: content.map(str::to_owned),
        ..DocumentVersionInfo::default()
    }
}

#[cfg(test)]
mod tests;
