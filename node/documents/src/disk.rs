//! The storage interface for documents.

use std::path::PathBuf;

use crate::version::DocumentVersion;

/// Why the document store cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// There is no space left.
    // Log reference: documents/disk-full | The disk that holds `node.state_folder` is full | Free some space. The node then catches up by
    // itself
    #[error("the disk is full: free some space, then try again")]
    Full,
    /// The store can be read, but not written.
    // Log reference: documents/read-only | The disk is read-only, or the folder has another owner | Follow the message. Until then, the
    // node uses what it has loaded, and you can make changes on other nodes
    #[error("{0} cannot be written: make it writable for the service, then restart the node")]
    ReadOnly(PathBuf),
    /// Another process has it open.
    #[error("{0} is in use by another process: give each node of a host its own node.state_folder")]
    InUse(PathBuf),
    /// The file belongs to another program or cluster.
    #[error("{path} {reason}: move it away, or set node.state_folder to another folder")]
    Foreign {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A later release has written it.
    #[error(
        "{path} has format {found}, and this release reads up to {supported}: install the release that wrote it"
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest format that this release reads.
        supported: u32,
    },
    /// The node is stopping.
    #[error("the node is stopping")]
    Closed,
    /// Any other failure.
    #[error("the disk failed: {0}")]
    Failed(String),
}

impl DiskError {
    /// Returns whether a retry may succeed without a restart.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Full)
    }
}

/// Why a store is not known to have the cluster's documents.
///
/// *Security*: such a store must not be taken for an empty one, because an absent MFA rule or
/// factor would then admit a user with the password alone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreGap {
    /// The node has never had them.
    #[error("this node has never had the cluster's documents")]
    New,
    /// The file is gone or empty, although there were documents.
    #[error("{0} is missing or empty")]
    Missing(PathBuf),
    /// The file, or a record in it, is corrupt.
    #[error("{0} is damaged")]
    Damaged(PathBuf),
    /// The file lacks a commit that the node has acknowledged.
    #[error(
        "{0} is older than the last change that this node committed: it is an old copy, or {0}-wal is lost or damaged"
    )]
    Outdated(PathBuf),
    /// The node crashed, and the record of its last commit is gone too.
    #[error(
        "{0} may lack its last changes, because the node did not stop cleanly and the file last-commit beside it is missing or damaged"
    )]
    Unverified(PathBuf),
    /// The file may be intact, but the node has no access to it.
    #[error("{path} cannot be read: {reason}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The error and, if permission was denied, the owner of the file.
        reason: String,
    },
}

/// The result of loading a store.
#[derive(Debug, Default)]
pub struct DiskContents {
    /// The versions that could be read.
    pub versions: Vec<DocumentVersion>,
    /// Why versions may be missing, if so. The files then stay as they are until [`Disk::rebuild`].
    pub gap: Option<StoreGap>,
    /// Why the store cannot be written, if so.
    pub read_only: Option<DiskError>,
}

/// Durable storage for versions. [`Disk::load`] returns everything that [`Disk::commit`] has
/// acknowledged, even after a crash, or else reports a [`StoreGap`].
pub trait Disk: Send {
    /// Opens or reopens the store, and reads all versions.
    ///
    /// # Errors
    /// Fails if the store belongs to another program, cluster or release.
    fn load(&mut self) -> Result<DiskContents, DiskError>;

    /// Adds and removes versions atomically and durably.
    ///
    /// # Errors
    /// Unless the error is [transient](DiskError::is_transient), the commit may or may not have
    /// succeeded.
    fn commit(
        &mut self,
        add: &[DocumentVersion],
        remove: &[DocumentVersion],
    ) -> Result<(), DiskError>;

    /// Replaces a store that has a gap with a complete one. Returns where the old store was moved,
    /// if there was one.
    ///
    /// # Errors
    /// See [`DiskError`]. The next load then finds the new store or a gap.
    fn rebuild(&mut self, versions: &[DocumentVersion]) -> Result<Option<PathBuf>, DiskError>;

    /// Closes the store, so that it is one complete file. Later commits fail.
    ///
    /// # Errors
    /// See [`DiskError`]. Nothing is lost, but the store still consists of several files.
    fn close(&mut self) -> Result<(), DiskError>;
}
