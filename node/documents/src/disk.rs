//! Where a node keeps its documents.

use std::path::PathBuf;

use crate::version::DocumentVersion;

/// Why the disk did not take something, or cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// There is no space left.
    // Log reference: documents/disk-full | The disk that holds `node.state_folder` is full | Free some space. The node then catches up by
    // itself
    #[error("the disk is full: free some space, then try again")]
    Full,
    /// It can be read, but not written.
    // Log reference: documents/read-only | The disk is read-only, or the folder has another owner | Follow the message. Until then, the
    // node uses what it has loaded, and you can make changes on other nodes
    #[error("{0} cannot be written: make it writable for the service, then restart the node")]
    ReadOnly(PathBuf),
    /// Another process has it open.
    #[error("{0} is in use by another process: give each node of a host its own node.state_folder")]
    InUse(PathBuf),
    /// The file is something else.
    #[error("{path} {reason}: move it away, or set node.state_folder to another folder")]
    Foreign {
        /// The file.
        path: PathBuf,
        /// What it is.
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
    /// Anything else.
    #[error("the disk failed: {0}")]
    Failed(String),
}

impl DiskError {
    /// Whether the next attempt may succeed without a restart.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Full)
    }
}

/// What a disk had.
#[derive(Debug, Default)]
pub struct DiskContents {
    /// The versions.
    pub versions: Vec<DocumentVersion>,
    /// How many records were unreadable. They are still on the disk.
    pub unreadable: usize,
    /// Where the whole store went, because it was damaged.
    pub quarantined: Option<PathBuf>,
    /// Why nothing can be written.
    pub read_only: Option<DiskError>,
}

/// Keeps versions. What [`Disk::commit`] has taken, a later [`Disk::load`] gives back, whatever happened between.
pub trait Disk: Send {
    /// Opens the disk, or opens it anew, and reads everything.
    ///
    /// # Errors
    /// [`DiskError`].
    fn load(&mut self) -> Result<DiskContents, DiskError>;

    /// Adds and removes versions, all or none, and returns when the disk has them.
    ///
    /// # Errors
    /// [`DiskError`]. Unless it is [passing](DiskError::is_transient), it is not known whether the disk has them.
    fn commit(
        &mut self,
        add: &[DocumentVersion],
        remove: &[DocumentVersion],
    ) -> Result<(), DiskError>;
}
