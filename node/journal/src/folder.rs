//! The journal's files in the state folder.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use castor_util::files::{self, PRIVATE};

use crate::JournalError;

const DATABASE: &str = "journal";
const WRITE_AHEAD_LOG: &str = "journal-wal";
const DISCARD_ORDER: &str = "journal.discard";

/// A journal is valid only together with its stamp. Releases that have no journal delete the file
/// of this name at every start, which reveals that one of them has served since.
const STAMP: &str = "sessions.taken";
const STAMP_PREFIX: &str = "castor-journal-v1";
const MAX_STAMP_BYTES: u64 = 128;

/// Identifies one commit of one journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitId {
    pub(crate) journal: [u8; 16],
    pub(crate) number: u64,
}

/// Exclusive access to the journal's files.
#[derive(Debug)]
pub struct JournalFolder {
    path: PathBuf,
    /// Holds the lock, and syncs the names of the files.
    handle: File,
}

impl JournalFolder {
    /// Locks an existing state folder.
    ///
    /// # Errors
    /// Returns [`JournalError::InUse`] if a running node keeps its journal there.
    pub fn lock(path: &Path) -> Result<Self, JournalError> {
        let handle = File::open(path)?;
        // Some network file systems cannot lock a folder. SQLite still locks its own file.
        if let Err(TryLockError::WouldBlock) = handle.try_lock() {
            return Err(JournalError::InUse);
        }
        let path = path.to_owned();
        Ok(Self { path, handle })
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

    pub(crate) fn database_path(&self) -> PathBuf {
        self.path.join(DATABASE)
    }

    /// Creates an empty database file. SQLite gives its log the same mode.
    pub(crate) fn create_database(&self) -> io::Result<()> {
        self.remove(WRITE_AHEAD_LOG)?;
        self.create(DATABASE).map(drop)
    }

    /// Returns the inodes of the files, and their total size.
    pub(crate) fn inspect(&self) -> Result<(Vec<u64>, u64), JournalError> {
        let (mut inodes, mut bytes) = (Vec::new(), 0);
        for name in [STAMP, DATABASE, WRITE_AHEAD_LOG] {
            let metadata = fs::metadata(self.path.join(name)).map_err(|_| JournalError::Removed)?;
            inodes.push(metadata.ino());
            bytes += metadata.len();
        }
        Ok((inodes, bytes))
    }

    pub(crate) fn read_stamp(&self) -> Result<CommitId, JournalError> {
        let bytes = match files::read_up_to(&self.path.join(STAMP), MAX_STAMP_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read?,
        };
        parse_stamp(&bytes).ok_or(JournalError::Outdated)
    }

    pub(crate) fn create_stamp(&self, commit: CommitId) -> io::Result<Stamp> {
        let stamp = Stamp(self.create(STAMP)?);
        stamp.update(commit)?;
        stamp.0.sync_all()?;
        self.handle.sync_all()?;
        Ok(stamp)
    }

    pub(crate) fn open_stamp(&self) -> io::Result<Stamp> {
        File::options()
            .write(true)
            .open(self.path.join(STAMP))
            .map(Stamp)
    }

    fn create(&self, name: &str) -> io::Result<File> {
        self.remove(name)?;
        File::options()
            .write(true)
            .create_new(true)
            .mode(PRIVATE)
            .open(self.path.join(name))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path.join(name);
        // A read-only file system refuses even to remove a file that does not exist.
        match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            _ => fs::remove_file(path),
        }
    }
}

/// The stamp stays open, so that writes continue when the process is out of file descriptors.
pub(crate) struct Stamp(File);

impl Stamp {
    /// Records a durable commit. SQLite takes a damaged log for an unwritten one, and the stamp
    /// tells them apart. It needs no sync, because it may lag.
    pub(crate) fn update(&self, commit: CommitId) -> io::Result<()> {
        let (journal, number) = (hex::encode(commit.journal), commit.number);
        let text = format!("{STAMP_PREFIX} {journal} {number:020}\n");
        self.0.write_all_at(text.as_bytes(), 0)
    }
}

fn parse_stamp(bytes: &[u8]) -> Option<CommitId> {
    let text = str::from_utf8(bytes).ok()?.strip_prefix(STAMP_PREFIX)?;
    let (journal, number) = text.trim().split_once(' ')?;
    Some(CommitId {
        journal: hex::decode(journal).ok()?.try_into().ok()?,
        number: number.parse().ok()?,
    })
}
