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

/// The result of loading a store.
#[derive(Debug, Default)]
pub struct DiskContents {
    /// The versions.
    pub versions: Vec<DocumentVersion>,
    /// How many records were unreadable. They are still on the disk.
    pub unreadable: usize,
    /// Where the old store was moved to, if it was corrupt.
    pub quarantined: Option<PathBuf>,
    /// Why the store cannot be written, if so.
    pub read_only: Option<DiskError>,
}

/// Durable storage for versions. [`Disk::load`] returns everything that [`Disk::commit`] has
/// acknowledged, even after a crash.
pub trait Disk: Send {
    /// Opens or reopens the store, and reads all versions.
    ///
    /// # Errors
    /// See [`DiskError`].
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
}
