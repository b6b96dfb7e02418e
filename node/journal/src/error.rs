//! The errors of the journal.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use castor_proto::ids::NodeName;
use castor_proto::seal::KeyId;
use castor_util::files;
use rusqlite::ErrorCode;

/// Why the journal cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// Another process has locked the folder.
    #[error("another process uses this state folder")]
    InUse,
    /// The stamp is missing or empty.
    #[error("this node has run without it since it was written")]
    Outdated,
    /// A record is missing, or fails authentication.
    #[error("it is damaged")]
    Damaged,
    /// The file can be read, and is not a consistent SQLite database.
    #[error("it is damaged: {0}")]
    Corrupt(rusqlite::Error),
    /// The file is not a journal of this format.
    #[error("another program or a later release has written it")]
    UnknownFormat,
    /// A record is encrypted with a key that is not in the ring.
    #[error("this node does not have the key {0}")]
    UnknownKey(KeyId),
    /// The journal has the name of another node.
    #[error("it belongs to the node {0}")]
    OtherNode(NodeName),
    /// No record authenticates, and the journal does not say which node has written it.
    #[error("it belongs to a node with another name, or is damaged")]
    UnknownNode,
    /// A file was deleted or replaced while it was open.
    #[error("its files were deleted or replaced")]
    Removed,
    /// Writing would overwrite a journal that this process has not opened.
    #[error("the state folder now has another journal; restart the node to use it")]
    Unopened,
    /// A bug has interrupted the request.
    #[error("its thread has panicked")]
    Panicked,
    /// SQLite has failed.
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
    /// The file system has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl JournalError {
    /// Adds the path to the error of opening it, and the owner if permission was denied.
    pub(crate) fn from_open_error(path: &Path, error: &io::Error) -> Self {
        let reason = match path.metadata() {
            Ok(metadata) if error.kind() == ErrorKind::PermissionDenied => {
                let uid = metadata.uid();
                let owner = files::find_user_name(uid).unwrap_or_else(|| format!("uid {uid}"));
                let mode = metadata.mode() & 0o7777;
                format!("permission denied; it belongs to {owner} and has mode {mode:04o}")
            }
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("{}: {reason}", path.display())).into()
    }

    /// Returns whether the error proves that stored data is lost.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged | Self::Corrupt(_))
    }

    /// Returns what an operator can do about a journal that cannot be opened.
    pub(crate) fn remedy(&self) -> &'static str {
        const FREE_SPACE: &str = "Free some space on the disk of node.state_folder";
        const REPAIR: &str = "Repair the disk of node.state_folder, or the node's access to it";

        match self {
            Self::InUse => "Stop that process",
            Self::UnknownFormat => "Install the release that wrote it",
            Self::UnknownKey(_) => {
                "Start a peer that has the key, or put back the file `keys` and restart the node"
            }
            Self::OtherNode(_) | Self::UnknownNode => "Start the node with its former name",
            Self::Database(error) => match error.sqlite_error_code() {
                Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => {
                    "Close the program that has the file `journal` open"
                }
                Some(ErrorCode::DiskFull) => FREE_SPACE,
                _ => REPAIR,
            },
            Self::Io(error) => match error.kind() {
                ErrorKind::PermissionDenied => {
                    "Give the service user access to node.state_folder and all of its files"
                }
                ErrorKind::ReadOnlyFilesystem => "Make the file system writable",
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => FREE_SPACE,
                _ => REPAIR,
            },
            _ => REPAIR,
        }
    }
}
