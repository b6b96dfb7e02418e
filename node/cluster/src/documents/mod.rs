//! The documents that the cluster keeps itself: service definitions and settings.
//!
//! Every node has all of them, on its disk and in memory. Promises: a change that was answered is on the disks of this node
//! and of another one that is alive, if there is one; a change that one of the nodes cannot take is refused before any of
//! them has it; an author who has not seen the latest version is told so; nothing that was deleted comes back.
//!
//! `castor-documents` has the versions, their order and the disk, [`mod@exchange`] what nodes tell each other, [`mod@quorum`]
//! what needs a majority, [`mod@restore`] puts a backup in force, [`mod@secrets`] seals what must not lie open on a disk. [`saml_key`] and
//! [`name_ids`] have the form of documents that several modules read.

mod applied;
mod data_keys;
mod exchange;
pub mod name_ids;
pub mod oidc_key;
mod quorum;
mod restore;
mod revocation;
pub mod saml_key;
mod secrets;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use castor_documents::{
    DiskError, Id, Invalid, Loaded, SharedVersions, Sqlite, Stamp, Store, Version, Written,
};
use castor_proto::error::ValueError;
use castor_proto::ids::NodeName;

use castor_replication::driver::{Handle, Readiness, Unanswered};
use prometheus::{IntGauge, Registry};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use zeroize::{Zeroize as _, Zeroizing};

use crate::questions::Questions;
use castor_api::documents::Shown;
use castor_util::boxed;
use castor_util::clock::{self, Rng};
use exchange::{ABOUT, Question, Reply, batches};
use name_ids::NAME_IDS;
use secrets::{DATA_KEY, Vault};

pub use applied::StillLoading;
pub(crate) use quorum::VOTERS;
pub use restore::{Naming, Restore};
pub use revocation::{
    ServiceEdit, ServiceTransition, TransitionCheck, Transitions, list_revocations,
};
pub use secrets::{
    CONSENT, OIDC_KEY, SAML_KEY, SAML_METADATA, SECOND_FACTOR, is_data_key, is_secret, unopened,
};

/// The kind of service definitions; the key is the id.
pub const SERVICE: &str = "service";
/// The kind of settings; the key is that of the configuration.
pub const SETTING: &str = "setting";

/// The kind of the one document that says when services were disabled or deleted.
pub const GENERATIONS: &str = "generations";

/// How long a change waits for the other nodes. A node that is slower gets it later.
const PATIENCE: Duration = Duration::from_secs(2);

/// The same for so many changes at once, which the others have to read.
fn patience(changes: usize) -> Duration {
    PATIENCE + Duration::from_millis(changes as u64)
}

/// How many versions of a document are kept. Of a data key only the latest: keys that the ring has removed wrap the others.
/// What was fetched can be fetched again.
fn versions_kept(kind: &str) -> usize {
    match kind {
        DATA_KEY | GENERATIONS => 1,
        // What somebody removed must not come back.
        SECOND_FACTOR | NAME_IDS | CONSENT => 1,
        SAML_METADATA => 2,
        _ => 50,
    }
}

/// What an author saw before the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Seen {
    /// It does not matter.
    Any,
    /// There was no such document.
    Nothing,
    /// This version.
    Version(Stamp),
}

/// A wanted change.
#[derive(Clone, Serialize, Deserialize)]
pub struct Change {
    /// The document.
    pub id: Id,
    /// What it is to say, plain; `None` deletes it.
    pub content: Option<String>,
    /// What the author saw.
    pub seen: Seen,
}

/// Without the content: it may be a secret.
impl std::fmt::Debug for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Change({}, {:?})", self.id, self.seen)
    }
}

/// A change that was made.
#[derive(Clone, Debug, Default)]
pub struct Saved {
    /// The new versions; none for what said the same before.
    pub versions: Vec<Version>,
    /// The other nodes that have them on their disks.
    pub nodes: Vec<NodeName>,
    /// The other nodes that get them as soon as they can be reached.
    pub missing: Vec<NodeName>,
    /// What the author should know, such as a file of a node that counts more.
    pub notes: Vec<String>,
}

/// Why a change was not made. Nothing has changed then, on any node.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ChangeRefusal {
    /// This node has yet to learn what the others have.
    #[error(
        "this node has not synchronized with its peers yet, or has no MFA quorum for a change of factors: try again in a moment, or on another \
         node"
    )]
    NotReady,
    /// Nodes of an older release would not have it.
    #[error("{} of a release that keeps no documents: upgrade {} first", are(.0), them(.0))]
    Older(Vec<NodeName>),
    /// Somebody else was faster.
    #[error("{} has changed this in the meantime: review that version, then try again", .0.by())]
    Overtaken(Box<Version>),
    /// The document was deleted, or never there.
    #[error("this document no longer exists: it has been deleted")]
    Gone,
    /// It is wrong.
    #[error("{0}")]
    Wrong(String),
    /// Another node cannot take it.
    #[error("{0} rejects this (if it runs an older release, upgrade it first): {1}")]
    WrongThere(NodeName, String),
    /// It is no document.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The disk does not take it.
    #[error("not saved: {0}")]
    Disk(#[from] DiskError),
}

fn are(nodes: &[NodeName]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    format!(
        "{} {}",
        names.join(", "),
        if nodes.len() == 1 { "is" } else { "are" }
    )
}

fn them(nodes: &[NodeName]) -> &'static str {
    if nodes.len() == 1 { "it" } else { "them" }
}

/// Says what is wrong with changes of one kind, for this node; or else what their author should know.
pub type Judge = Arc<dyn Fn(&[Change]) -> Result<Vec<String>, String> + Send + Sync>;

/// The documents on the disk of this node, before it has joined the others.
pub struct Stored {
    store: Store,
    loaded: Loaded,
}

impl std::fmt::Debug for Stored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.store.fmt(f)
    }
}

impl Stored {
    /// Reads them.
    ///
    /// # Errors
    /// The disk cannot be read, or has something else.
    pub fn open(folder: &Path, cluster: &str, now_ms: u64) -> Result<Self, DiskError> {
        let disk = Sqlite::new(folder, cluster, now_ms);
        let (store, loaded) = Store::open(Box::new(disk), versions_kept)?;
        Ok(Self { store, loaded })
    }

    /// The documents.
    pub fn versions(&self) -> &SharedVersions {
        self.store.versions()
    }

    /// What an operator has to mend, one line for each problem.
    pub fn problems(&self) -> Option<String> {
        let Loaded {
            unreadable,
            damaged,
            read_only,
            ..
        } = &self.loaded;
        let mut lines = Vec::new();
        if let Some(aside) = damaged {
            let aside = aside.display();
            lines.push(format!(
                // Log reference: documents/damaged | A disk fault | The node recovers the data from its peers. A single node needs a
                // [restore from backup](../operating/keys.md). Check the disk, and delete the old file later
                "the store was damaged and is now {aside}: this node copies the documents from \
                 its peers; if there are none, run castor backup restore"
            ));
        }
        if *unreadable > 0 {
            lines.push(format!(
                "{unreadable} versions were unreadable: this node copies them from its peers"
            ));
        }
        lines.extend(read_only.as_ref().map(ToString::to_string));
        (!lines.is_empty()).then(|| lines.join("\n"))
    }
}

struct Inner {
    versions: SharedVersions,
    store: Arc<Mutex<Store>>,
    vault: Vault,
    rng: Rng,
    handle: Handle,
    questions: Questions,
    judges: RwLock<BTreeMap<&'static str, Judge>>,
    transition_check: TransitionCheck,
    /// Held during a change, so that two authors at one node see each other.
    writing: tokio::sync::Mutex<()>,
    /// The digest of the present versions.
    changed: watch::Sender<u128>,
    /// See [`Documents::mark_applied`].
    applied: watch::Sender<Option<u128>>,
    /// Whether this node has what the others had when it started.
    caught_up: watch::Sender<bool>,
    /// The nodes that have had other documents for a while, and their number for Prometheus.
    differing: Mutex<Vec<NodeName>>,
    differing_nodes: IntGauge,
}

/// What [`Documents`] work with.
pub struct Parts {
    /// What was on the disk.
    pub stored: Stored,
    /// The replica.
    pub handle: Handle,
    /// Asks the other nodes.
    pub questions: Questions,
    /// The source of keys for secrets.
    pub rng: Rng,
    /// Finds the changes that revoke the tokens of a service.
    pub transition_check: TransitionCheck,
}

/// The documents of the cluster; cheap to clone.
#[derive(Clone)]
pub struct Documents(Arc<Inner>);

impl std::fmt::Debug for Documents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Documents")
    }
}

impl Documents {
    /// Begins to exchange documents with the other nodes.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn start(parts: Parts, registry: &Registry) -> prometheus::Result<Self> {
        let Parts {
            stored,
            handle,
            questions,
            rng,
            transition_check,
        } = parts;
        let differing_nodes = IntGauge::new(
            "castor_documents_differing_nodes",
            "Nodes whose stored definitions or settings have differed from this node's for \
             several seconds.",
        )?;
        registry.register(Box::new(differing_nodes.clone()))?;
        let versions = stored.versions().clone();
        let digest = versions.read().digest();
        let this = Self(Arc::new(Inner {
            versions,
            store: Arc::new(Mutex::new(stored.store)),
            vault: Vault::default(),
            rng,
            handle,
            questions,
            judges: RwLock::default(),
            transition_check,
            writing: tokio::sync::Mutex::default(),
            changed: watch::channel(digest).0,
            applied: watch::channel(None).0,
            caught_up: watch::channel(false).0,
            differing: Mutex::default(),
            differing_nodes,
        }));
        this.open_data_keys();
        let answering = this.clone();
        this.0.questions.answer(ABOUT, move |from, question| {
            let this = answering.clone();
            async move { this.answer(from, question).await }
        });
        this.publish();
        tokio::spawn(this.clone().follow());
        Ok(this)
    }

    /// What judges changes of this kind from now on.
    pub fn judge_by(&self, kind: &'static str, judge: Judge) {
        let mut judges = self
            .0
            .judges
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        judges.insert(kind, judge);
    }

    pub(crate) fn transport(&self) -> (Handle, Questions) {
        (self.0.handle.clone(), self.0.questions.clone())
    }

    /// All documents.
    pub fn versions(&self) -> &SharedVersions {
        &self.0.versions
    }

    /// What a version says, plain: only for code that uses the document, never for a page, a log or an answer.
    ///
    /// # Errors
    /// It is a secret, and this node does not have its key, or the disk has changed it.
    pub fn plain(&self, version: &Version) -> Result<Option<Zeroizing<String>>, ValueError> {
        let opened = version
            .content()
            .map(|content| self.open(version.id(), content));
        opened.transpose()
    }

    fn open(&self, id: &Id, content: &str) -> Result<Zeroizing<String>, ValueError> {
        if is_secret(&id.kind) {
            self.0.vault.open(id, content)
        } else {
            Ok(Zeroizing::new(content.to_owned()))
        }
    }

    /// Waits until this node has what the others had when it started.
    pub async fn caught_up(&self) {
        let mut caught_up = self.0.caught_up.subscribe();
        // The sender lives as long as this.
        let _ = caught_up.wait_for(|caught_up| *caught_up).await;
    }

    /// Whether this node has what the others had when it started.
    pub fn is_caught_up(&self) -> bool {
        *self.0.caught_up.borrow()
    }

    /// Tells of every change.
    pub fn changes(&self) -> watch::Receiver<u128> {
        self.0.changed.subscribe()
    }

    /// Makes changes, all or none.
    ///
    /// # Errors
    /// [`ChangeRefusal`].
    #[boxed]
    pub async fn change(&self, changes: Vec<Change>, by: &str) -> Result<Saved, ChangeRefusal> {
        self.delay_reenabling(&changes).await?;
        let _writing = self.0.writing.lock().await;
        self.ready()?;
        let transitions = self.prepare_transitions(&changes).await?;
        let changes = self.that_differ(changes)?;
        if changes.is_empty() {
            return Ok(Saved::default());
        }
        let changes = self.seal(changes).await?;
        let notes = self.judged(&changes).await?;
        let versions = self.add_revocations(self.new_versions(changes, by)?, &transitions)?;
        let written = self.write(versions).await?;
        let (nodes, missing) = self.give(&written.new).await;
        Ok(Saved {
            versions: written.new,
            nodes,
            missing,
            notes,
        })
    }

    /// What an author should know of changes without secrets. Changes nothing.
    ///
    /// # Errors
    /// [`ChangeRefusal`]: [`Self::change`] would be refused, too.
    #[boxed]
    pub async fn foresee(&self, changes: Vec<Change>) -> Result<Vec<String>, ChangeRefusal> {
        self.ready()?;
        self.judged(&self.that_differ(changes)?).await
    }

    /// What all nodes note about changes in which secrets are sealed.
    async fn judged(&self, changes: &[Change]) -> Result<Vec<String>, ChangeRefusal> {
        let mut notes = self
            .judge_aside(changes)
            .await
            .map_err(ChangeRefusal::Wrong)?;
        notes.extend(self.ask_judges(changes).await?);
        Ok(notes)
    }

    /// Whether this node knows what it changes.
    fn ready(&self) -> Result<(), ChangeRefusal> {
        match self.0.handle.readiness() {
            Readiness::Ready | Readiness::Draining => Ok(()),
            Readiness::Bootstrapping | Readiness::Unready => Err(ChangeRefusal::NotReady),
        }
    }

    /// The changes that change something.
    fn that_differ(&self, changes: Vec<Change>) -> Result<Vec<Change>, ChangeRefusal> {
        let versions = self.0.versions.read();
        let mut wanted = Vec::new();
        for change in changes {
            let latest = versions.latest(&change.id);
            let present = latest.and_then(Version::content_once);
            let present = present.as_deref();
            // The same form sent twice changes nothing.
            let is_same = match (present, &change.content) {
                (None, None) => true,
                (Some(present), Some(wanted)) => {
                    let present = self.open(&change.id, present);
                    present.is_ok_and(|present| *present == *wanted)
                }
                _ => false,
            };
            if is_same {
                continue;
            }
            let stamp = latest.map(Version::stamp);
            match (&change.seen, latest) {
                (Seen::Any, _) => {}
                (Seen::Nothing, _) if present.is_none() => {}
                (Seen::Version(seen), _) if stamp == Some(seen) => {}
                (_, Some(latest)) if present.is_some() => {
                    return Err(ChangeRefusal::Overtaken(Box::new(latest.clone())));
                }
                _ => return Err(ChangeRefusal::Gone),
            }
            wanted.push(change);
        }
        Ok(wanted)
    }

    /// Judges on a thread that serves no requests: thousands of definitions take a while.
    async fn judge_aside(&self, changes: &[Change]) -> Result<Vec<String>, String> {
        let (this, changes) = (self.clone(), changes.to_vec());
        let judging = tokio::task::spawn_blocking(move || this.judge(&changes));
        judging.await.unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Whether this node could take the changes, in which secrets are sealed.
    fn judge(&self, changes: &[Change]) -> Result<Vec<String>, String> {
        let mut notes = Vec::new();
        let judges = self.0.judges.read().unwrap_or_else(PoisonError::into_inner);
        let mut kinds: BTreeMap<String, Vec<Change>> = BTreeMap::new();
        for change in changes {
            let content = change.content.as_deref();
            let plain = content.map(|content| self.open(&change.id, content));
            let plain = plain.transpose();
            let mut plain = plain.map_err(|error| format!("{}: {error}", change.id))?;
            let change = Change {
                content: plain.as_mut().map(|plain| std::mem::take(&mut **plain)),
                ..change.clone()
            };
            kinds
                .entry(change.id.kind.clone())
                .or_default()
                .push(change);
        }
        for (kind, mut changes) in kinds {
            let judge = judges.get(kind.as_str());
            let judge = judge.ok_or_else(|| {
                format!("this release does not know documents of the kind {kind:?}")
            })?;
            let judged = judge(&changes);
            for change in &mut changes {
                change.content.zeroize();
            }
            notes.extend(judged?);
        }
        Ok(notes)
    }

    /// What the other nodes say.
    async fn ask_judges(&self, changes: &[Change]) -> Result<Vec<String>, ChangeRefusal> {
        let questions = &self.0.questions;
        let nodes = questions.linked().await;
        let (mut notes, mut older, mut judged) = (Vec::new(), Vec::new(), Vec::new());
        let size = |change: &Change| change.content.as_ref().map_or(0, String::len);
        for batch in batches(changes, size) {
            let patience = patience(batch.len());
            let question = Question::Judge(batch.to_vec());
            let asked = questions.ask_each::<Reply>(nodes.clone(), ABOUT, &question, patience);
            judged.extend(asked.await);
        }
        for (node, judged) in judged {
            match judged {
                Ok(Reply::Judged(Err(why))) => return Err(ChangeRefusal::WrongThere(node, why)),
                Ok(Reply::Judged(Ok(said))) => {
                    notes.extend(said.into_iter().map(|note| format!("{node}: {note}")));
                }
                Err(Unanswered::Refused | Unanswered::NoLink)
                    if !questions.nodes(ABOUT).contains(&node) =>
                {
                    older.push(node);
                }
                // A node that cannot be asked learns of the change later, and reports what it cannot take.
                _ => {}
            }
        }
        if older.is_empty() {
            Ok(notes)
        } else {
            Err(ChangeRefusal::Older(older))
        }
    }

    fn new_versions(&self, changes: Vec<Change>, by: &str) -> Result<Vec<Version>, Invalid> {
        let (handle, versions) = (&self.0.handle, self.0.versions.read());
        let now = handle.date_now();
        let make = |change: Change| {
            let stamp = versions.next_stamp(&change.id, now, handle.node());
            let base = versions
                .latest(&change.id)
                .map(|version| version.stamp().clone());
            Version::new(change.id, stamp, base, by, change.content)
        };
        changes.into_iter().map(make).collect()
    }

    /// Writes versions to the disk of this node.
    async fn write(&self, versions: Vec<Version>) -> Result<Written, DiskError> {
        let store = Arc::clone(&self.0.store);
        let writing = tokio::task::spawn_blocking(move || {
            let mut store = store.lock().unwrap_or_else(PoisonError::into_inner);
            store.write(versions)
        });
        let written = writing.await;
        let written = written.map_err(|error| DiskError::Failed(error.to_string()))??;
        if !written.new.is_empty() {
            self.tell();
        }
        Ok(written)
    }

    /// Serves what the others have even if the disk takes nothing.
    fn remember(&self, versions: &[Version]) {
        let mut store = self.0.store.lock().unwrap_or_else(PoisonError::into_inner);
        if store.closed().is_some() {
            store.remember(versions);
            drop(store);
            self.tell();
        }
    }

    fn tell(&self) {
        self.open_data_keys();
        self.publish();
        let digest = self.0.versions.read().digest();
        self.0
            .changed
            .send_if_modified(|told| std::mem::replace(told, digest) != digest);
    }
}

/// A version, for people and programs.
pub fn shown_version(version: &Version) -> Shown {
    let content = version.content();
    let is_secret = is_secret(&version.id().kind);
    let content = content.map(|plain| if is_secret { "(secret)" } else { plain });
    Shown {
        version: version.stamp().to_string(),
        when: clock::stamp(version.stamp().ms),
        by: version.by().to_owned(),
        content: content.map(str::to_owned),
        ..Shown::default()
    }
}

#[cfg(test)]
mod tests;
