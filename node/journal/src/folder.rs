//! The journal's files in the state folder.

use std::fs::{self, File, Metadata, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use castor_util::files::PRIVATE;

use crate::JournalError;
use crate::stamp::Stamp;

const DATABASE: &str = "journal";
const WRITE_AHEAD_LOG: &str = "journal-wal";
const SIDE_FILE: &str = "journal.revocations";
const DISCARD_ORDER: &str = "journal.discard";

/// A journal is valid only together with its stamp. Releases that have no journal delete the file
/// of this name at every start, which reveals that one of them has served since.
const STAMP: &str = "sessions.taken";

/// Exclusive access to a state folder, until the last clone is dropped.
#[derive(Debug, Clone)]
pub struct JournalFolder {
    path: PathBuf,
    /// Holds the lock, and syncs the names of the files.
    handle: Arc<File>,
}

/// Identifies a file for as long as it is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileId {
    device: u64,
    inode: u64,
}

impl From<&Metadata> for FileId {
    fn from(metadata: &Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
        }
    }
}

impl JournalFolder {
    /// Locks an existing state folder.
    ///
    /// # Errors
    /// Returns [`JournalError::InUse`] if a node runs on it.
    pub fn lock(path: &Path) -> Result<Self, JournalError> {
        let handle =
            File::open(path).map_err(|error| JournalError::from_open_error(path, &error))?;

        // Some network file systems cannot lock a folder. SQLite still locks its own file.
        if let Err(TryLockError::WouldBlock) = handle.try_lock() {
            return Err(JournalError::InUse);
        }
        Ok(Self {
            path: path.to_owned(),
            handle: Arc::new(handle),
        })
    }

    /// Returns whether a state folder has any file of a journal.
    pub fn has_files(path: &Path) -> bool {
        [STAMP, DATABASE, DISCARD_ORDER]
            .iter()
            .any(|name| path.join(name).exists())
    }

    /// Durably deletes the journal.
    ///
    /// # Errors
    /// Fails if the journal may still be valid.
    pub fn delete_journal(&self) -> io::Result<()> {
        if let Err(error) = self.remove(STAMP) {
            // The file may be writable although the folder is not.
            let emptied = File::options()
                .write(true)
                .truncate(true)
                .open(self.path.join(STAMP));
            return emptied.map_err(|_| error)?.sync_all();
        }

        // Without the stamp, these only take up space.
        let _ = self.remove(DATABASE);
        let _ = self.remove(WRITE_AHEAD_LOG);
        let _ = self.remove_side_file();
        self.handle.sync_all()
    }

    /// Deletes the journal, and makes this node tell its peers to discard theirs when it starts.
    ///
    /// # Errors
    /// Fails if the folder is not writable.
    pub fn order_discard(&self) -> io::Result<()> {
        self.delete_journal()?;
        self.create(DISCARD_ORDER)?;
        self.handle.sync_all()
    }

    /// Removes the order of [`Self::order_discard`], if there is one.
    ///
    /// # Errors
    /// Fails if the folder is not writable.
    pub fn clear_discard_order(&self) -> io::Result<()> {
        if self.has_discard_order() {
            self.remove(DISCARD_ORDER)?;
            self.handle.sync_all()?;
        }
        Ok(())
    }

    pub(crate) fn has_discard_order(&self) -> bool {
        self.path.join(DISCARD_ORDER).exists()
    }

    /// Returns false if the folder was moved, or if a file system was mounted over it.
    pub(crate) fn is_in_place(&self) -> bool {
        match (self.handle.metadata(), fs::metadata(&self.path)) {
            (Ok(locked), Ok(current)) => FileId::from(&locked) == FileId::from(&current),
            _ => false,
        }
    }

    pub(crate) fn database_path(&self) -> PathBuf {
        self.path.join(DATABASE)
    }

    pub(crate) fn side_file_path(&self) -> PathBuf {
        self.path.join(SIDE_FILE)
    }

    pub(crate) fn remove_side_file(&self) -> io::Result<()> {
        self.remove(SIDE_FILE)
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.path.join(WRITE_AHEAD_LOG)
    }

    /// Creates an empty database file and an empty stamp. SQLite gives its log the same mode.
    pub(crate) fn create_files(&self) -> io::Result<Stamp> {
        self.delete_journal()?;
        self.remove(WRITE_AHEAD_LOG)?;

        self.create(DATABASE)?;
        let stamp = Stamp::new(self.create(STAMP)?);
        self.handle.sync_all()?;
        Ok(stamp)
    }

    /// Returns `None` if the stamp is missing or empty.
    pub(crate) fn open_stamp(&self) -> Result<Option<Stamp>, JournalError> {
        let path = self.path.join(STAMP);
        if find_file(&path)?.is_none_or(|metadata| metadata.len() == 0) {
            return Ok(None);
        }
        Ok(Some(Stamp::new(open_file(&path)?)))
    }

    /// Returns the identities of the files, and their total size.
    ///
    /// # Errors
    /// Returns [`JournalError::Removed`] if one is missing, or if the stamp is another file.
    pub(crate) fn inspect(&self, stamp: &Stamp) -> Result<(Vec<FileId>, u64), JournalError> {
        let mut files = Vec::new();
        let mut bytes = 0;
        for name in [STAMP, DATABASE, WRITE_AHEAD_LOG] {
            let metadata = find_file(&self.path.join(name))?.ok_or(JournalError::Removed)?;
            files.push(FileId::from(&metadata));
            bytes += metadata.len();
        }

        if !files.contains(&FileId::from(&stamp.metadata()?)) {
            return Err(JournalError::Removed);
        }
        Ok((files, bytes))
    }

    fn create(&self, name: &str) -> io::Result<File> {
        self.remove(name)?;
        File::options()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(PRIVATE)
            .open(self.path.join(name))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        // A read-only file system refuses even to remove a file that does not exist.
        match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            _ => fs::remove_file(path),
        }
    }
}

/// Returns whether the state folder at `path` has a journal with another stamp than `own`.
pub(crate) fn has_other_journal(path: &Path, own: Option<&Stamp>) -> Result<bool, JournalError> {
    let Some(found) = find_file(&path.join(STAMP))? else {
        return Ok(false);
    };

    let own = own.map(Stamp::metadata).transpose()?;
    Ok(found.len() > 0 && own.as_ref().map(FileId::from) != Some(FileId::from(&found)))
}

/// Returns `None` only if the file is known not to exist. The target of a symbolic link may be on a
/// file system that is not mounted yet.
pub(crate) fn find_file(path: &Path) -> Result<Option<Metadata>, JournalError> {
    match fs::metadata(path) {
        Ok(metadata) => Ok(Some(metadata)),
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
                && !path.is_symlink() =>
        {
            Ok(None)
        }
        Err(error) => Err(JournalError::from_open_error(path, &error)),
    }
}

/// Opens an existing file for reading and writing.
pub(crate) fn open_file(path: &Path) -> Result<File, JournalError> {
    let file = File::options().read(true).write(true).open(path);
    file.map_err(|error| JournalError::from_open_error(path, &error))
}
