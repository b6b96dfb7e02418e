//! The errors of the journal.

use castor_proto::seal::KeyId;

/// Why the journal cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// Another process has locked the folder.
    #[error("another process uses this state folder")]
    InUse,
    /// The stamp is missing, or belongs to another journal.
    #[error("this node has run without it since it was written")]
    Outdated,
    /// A record is missing, or fails authentication.
    #[error("it is damaged, or belongs to another node")]
    Damaged,
    /// The file is not a journal of this format.
    #[error("another program or a later release has written it")]
    UnknownFormat,
    /// A record is encrypted with a key that is not in the ring.
    #[error("this node does not have the key {0}")]
    UnknownKey(KeyId),
    /// A file was deleted or replaced while it was open.
    #[error("its files were deleted or replaced")]
    Removed,
    /// A bug has interrupted the request.
    #[error("its thread has panicked")]
    Panicked,
    /// SQLite has failed.
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
    /// The file system has failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}
