//! The documents on this node's disk: opening and closing the store, and reporting its faults.

use std::path::Path;
use std::sync::{Arc, PoisonError};

use castor_documents::{DiskError, DocumentStore, SharedVersions, SqliteDisk, StoreGap};
use castor_proto::time::WallMs;
use castor_util::formatting::pluralize;

use super::{Documents, versions_kept};

/// The documents on this node's disk, before replication starts.
#[derive(Debug)]
pub struct LocalDocuments {
    pub(super) store: DocumentStore,
}

impl LocalDocuments {
    /// Opens the store and loads all documents. With `expects_documents`, an absent store is a loss
    /// and not the sign of a new node.
    ///
    /// # Errors
    /// Fails if the store belongs to another program, cluster or release.
    pub fn open(
        folder: &Path,
        cluster: &str,
        now_ms: WallMs,
        expects_documents: bool,
    ) -> Result<Self, DiskError> {
        let disk = SqliteDisk::new(folder, cluster, now_ms).expecting_documents(expects_documents);
        let store = DocumentStore::open(Box::new(disk), versions_kept)?;
        Ok(Self { store })
    }

    /// Returns the documents.
    pub fn versions(&self) -> &SharedVersions {
        self.store.versions()
    }

    /// Describes the faults of the store that need an operator's attention.
    pub fn problems(&self) -> Vec<String> {
        describe_faults(&self.store)
    }
}

impl Documents {
    /// Describes the faults of the store, and the secrets that this node cannot decrypt. Blocking.
    pub fn problems(&self) -> Vec<String> {
        let store = self.0.store.lock().unwrap_or_else(PoisonError::into_inner);
        let mut problems = describe_faults(&store);
        drop(store);

        let undecryptable = self.0.vault.count_undecryptable(&self.0.versions.read());
        if undecryptable > 0 {
            let secrets = pluralize(undecryptable, "stored secret", "stored secrets");
            problems.push(format!(
                // Log reference: documents/undecryptable | The file `keys` in `node.state_folder` is older than the documents | Start
                // a peer, which passes on its keys, or put the current file back. Until then, the affected users cannot pass MFA
                "{secrets} (signing keys, second factors, consents) cannot be decrypted, because the key ring lacks a key: \
                 start a peer, put the current file `keys` back, or run castor backup restore"
            ));
        }
        problems
    }

    /// Closes the store at a clean stop, which leaves one complete file. Later writes fail.
    pub async fn close(&self) {
        let store = Arc::clone(&self.0.store);
        let close = move || store.lock().unwrap_or_else(PoisonError::into_inner).close();

        if let Ok(Err(error)) = castor_util::blocking::spawn(close).await {
            tracing::warn!(%error, "cannot merge documents-wal into documents; keep both files together");
        }
    }
}

fn describe_faults(store: &DocumentStore) -> Vec<String> {
    let mut faults = Vec::new();

    if let Some(moved_to) = store.quarantined() {
        faults.push(format!(
            // Log reference: documents/damaged | A disk fault, or an incomplete copy of `node.state_folder` | The node has replaced the
            // store. Check the disk, and delete the old file later
            "the store was damaged or outdated, and has been replaced; the old one is {}",
            moved_to.display()
        ));
    }

    match store.gap() {
        None | Some(StoreGap::New) => faults.extend(store.write_error().map(ToString::to_string)),
        Some(gap) => faults.push(gap.to_string()),
    }
    faults
}
