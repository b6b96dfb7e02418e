//! Stores documents in one SQLite file.
//!
//! SQLite is used because its file format is guaranteed to stay readable. A store that a later
//! release could not open would be lost on all nodes at once.
//!
//! Commits survive a power failure. A database is created only with complete contents, and
//! [`last_commit`] reveals if it later loses any. A file that is faulty, or that belongs to another
//! program, another cluster or a later release, is not modified. A faulty one is moved aside when
//! there is a replacement, and a read-only one is still loaded.

mod database;
mod last_commit;

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use castor_proto::time::WallMs;
use castor_util::files;
use rusqlite::ErrorCode;

use crate::disk::{Disk, DiskContents, DiskError, StoreGap};
use crate::version::DocumentVersion;
use database::{Database, DatabaseContents, ReadError};
use last_commit::LastCommit;

pub use database::FORMAT_VERSION;

const FILE_NAME: &str = "documents";
/// The database and its write-ahead log.
const FILE_SUFFIXES: [&str; 2] = ["", "-wal"];

/// The SQLite database `documents` in a folder.
#[derive(Debug)]
pub struct SqliteDisk {
    folder: PathBuf,
    path: PathBuf,
    cluster: String,
    /// Used in the name of a quarantined store.
    now_ms: WallMs,
    /// Limits the size of the file, for tests of a full disk.
    max_pages: Option<u32>,
    /// Whether an absent database is a loss even if the node has never committed.
    expects_documents: bool,
    /// Absent while the store has a gap or is read-only.
    database: Option<Database>,
    /// The number of the last commit, by the database or by [`last_commit`], whichever is higher.
    commits: u64,
    /// Whether [`Self::begin_writing`] has succeeded for this connection.
    is_writing: bool,
    /// Locks out other processes. SQLite's own lock is released when any code in this process
    /// closes the file.
    lock: Option<File>,
}

impl SqliteDisk {
    /// Creates a handle for a cluster's store in `folder`. The folder is created on first load.
    pub fn new(folder: &Path, cluster: &str, now_ms: WallMs) -> Self {
        Self {
            folder: folder.to_owned(),
            path: folder.join(FILE_NAME),
            cluster: cluster.to_owned(),
            now_ms,
            max_pages: None,
            expects_documents: false,
            database: None,
            commits: 0,
            is_writing: false,
            lock: None,
        }
    }

    /// Returns whether a node has recorded its commits in `folder`. Releases before 0.4 do not.
    pub fn records_commits(folder: &Path) -> bool {
        last_commit::exists(folder)
    }

    /// Returns whether a node has the store in `folder` open. It changes no file.
    pub fn is_in_use(folder: &Path) -> bool {
        let file = File::open(folder.join(format!("{FILE_NAME}.lock")));
        file.is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
    }

    /// Sets whether the caller knows that there were documents. An absent database is then
    /// [`StoreGap::Missing`] instead of [`StoreGap::New`], also at later starts.
    #[must_use]
    pub fn expecting_documents(mut self, expects_documents: bool) -> Self {
        self.expects_documents = expects_documents;
        self
    }

    /// Limits the file to a number of 4 KiB pages.
    #[must_use]
    pub fn with_max_pages(mut self, pages: u32) -> Self {
        self.max_pages = Some(pages);
        self
    }

    fn path_with_suffix(&self, suffix: &str) -> PathBuf {
        self.folder.join(format!("{FILE_NAME}{suffix}"))
    }

    fn lock(&mut self) -> Result<(), DiskError> {
        if self.lock.is_some() {
            return Ok(());
        }
        std::fs::create_dir_all(&self.folder).map_err(|error| self.map_io_error(&error))?;

        // Opening the database too shows whether it is writable. An empty file counts as none.
        let file = self.open_private(".lock")?;
        self.open_private("")?;

        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DiskError::InUse(self.path.clone())),
            Err(TryLockError::Error(error)) => return Err(DiskError::Failed(error.to_string())),
        }
        self.lock = Some(file);
        Ok(())
    }

    /// Opens or creates a file with mode 0600, because documents may be secret. SQLite gives the
    /// log the mode of the database.
    fn open_private(&self, suffix: &str) -> Result<File, DiskError> {
        File::options()
            .append(true)
            .create(true)
            .mode(files::PRIVATE)
            .open(self.path_with_suffix(suffix))
            .map_err(|error| self.map_io_error(&error))
    }

    /// Returns the gap if there is no database to open. This must precede the opening, because
    /// SQLite deletes the log of an empty database.
    fn check_presence(&self, last_commit: Option<LastCommit>) -> Result<(), StoreGap> {
        if self.file_size("")? > 0 {
            return Ok(());
        }

        let were_documents = match last_commit {
            Some(last_commit) => last_commit != LastCommit::New,
            None => last_commit::exists(&self.folder),
        };
        if were_documents || self.expects_documents || self.file_size("-wal")? > 0 {
            Err(StoreGap::Missing(self.path.clone()))
        } else {
            Err(StoreGap::New)
        }
    }

    fn file_size(&self, suffix: &str) -> Result<u64, StoreGap> {
        let path = self.path_with_suffix(suffix);
        match std::fs::metadata(&path) {
            Ok(metadata) => Ok(metadata.len()),
            Err(error) if is_absent(&error) => Ok(0),
            Err(error) => Err(describe_unreadable(&path, &error)),
        }
    }

    /// Reads the store, which this process has locked.
    fn load_writable(&mut self, recorded: Option<u64>) -> Result<DiskContents, DiskError> {
        let (database, contents) = match self.read_file(&self.path) {
            Ok(opened) => opened,
            Err(ReadError::Damaged) => return Ok(only_gap(StoreGap::Damaged(self.path.clone()))),
            Err(ReadError::Refused(error)) => return Err(error),
            Err(ReadError::Sqlite(error)) => {
                return self.load_read_only(self.map_sqlite_error(&error), recorded);
            }
        };

        self.commits = self.commits.max(contents.commits);
        let loaded = self.check_contents(contents, recorded);
        if loaded.gap.is_none() {
            self.database = Some(database);
            // The first commit tries again, so that a full disk does not prevent the start.
            let _ = self.begin_writing();
        }
        Ok(loaded)
    }

    /// Reads a store that cannot be written from a temporary copy, because SQLite needs write
    /// access to read the log.
    fn load_read_only(
        &self,
        reason: DiskError,
        recorded: Option<u64>,
    ) -> Result<DiskContents, DiskError> {
        let temp_folder =
            std::env::temp_dir().join(format!("castor-documents-{}", std::process::id()));
        let copied = self.copy_to(&temp_folder);
        let read = copied.map(|()| self.read_file(&temp_folder.join(FILE_NAME)));
        let _ = std::fs::remove_dir_all(&temp_folder);

        let loaded = match read {
            Ok(Ok((_, contents))) => self.check_contents(contents, recorded),
            Ok(Err(ReadError::Damaged)) => only_gap(StoreGap::Damaged(self.path.clone())),
            Ok(Err(ReadError::Refused(error))) => return Err(error),
            Ok(Err(ReadError::Sqlite(error))) => only_gap(StoreGap::Unreadable {
                path: self.path.clone(),
                reason: error.to_string(),
            }),
            Err(gap) => only_gap(gap),
        };
        Ok(DiskContents {
            read_only: Some(reason),
            ..loaded
        })
    }

    fn copy_to(&self, temp_folder: &Path) -> Result<(), StoreGap> {
        let copy_failed = |error: io::Error| StoreGap::Unreadable {
            path: self.path.clone(),
            reason: format!(
                "it cannot be written, nor copied to {}: {error}",
                temp_folder.display()
            ),
        };

        // A killed process with the same pid may have left this folder.
        let _ = std::fs::remove_dir_all(temp_folder);
        let mut builder = std::fs::DirBuilder::new();
        builder
            .mode(0o700)
            .create(temp_folder)
            .map_err(copy_failed)?;

        for suffix in FILE_SUFFIXES {
            let path = self.path_with_suffix(suffix);
            let mut original = match File::open(&path) {
                Ok(file) => file,
                Err(error) if is_absent(&error) => continue,
                Err(error) => return Err(describe_unreadable(&path, &error)),
            };
            File::create(temp_folder.join(format!("{FILE_NAME}{suffix}")))
                .and_then(|mut copy| io::copy(&mut original, &mut copy))
                .map_err(copy_failed)?;
        }
        Ok(())
    }

    fn read_file(&self, file: &Path) -> Result<(Database, DatabaseContents), ReadError> {
        let database = Database::open(file)?;
        let contents = database.read(&self.path, &self.cluster)?;
        Ok((database, contents))
    }

    /// Compares a readable database with the `recorded` number of commits.
    fn check_contents(&self, contents: DatabaseContents, recorded: Option<u64>) -> DiskContents {
        let path = self.path.clone();
        let gap = match recorded {
            _ if contents.has_damaged_records => Some(StoreGap::Damaged(path)),
            Some(recorded) if contents.commits < recorded => Some(StoreGap::Outdated(path)),
            None if contents.was_left_open => Some(StoreGap::Unverified(path)),
            _ => None,
        };

        DiskContents {
            versions: contents.versions,
            gap,
            read_only: None,
        }
    }

    /// Prepares the open database for commits.
    fn begin_writing(&mut self) -> Result<(), DiskError> {
        let max_pages = self.max_pages;
        self.with_database(|database| database.enable_writes(max_pages))?;

        // A database that is marked as open is trusted only with the record, so that comes first.
        self.commit_to_database(&[], &[])?;
        self.record_commits(self.commits)?;
        self.with_database(|database| database.mark_open())?;

        self.is_writing = true;
        Ok(())
    }

    fn commit_to_database(
        &mut self,
        add: &[DocumentVersion],
        remove: &[DocumentVersion],
    ) -> Result<(), DiskError> {
        let commits = self.commits.saturating_add(1);
        self.with_database(|database| database.commit(add, remove, commits))?;
        self.commits = commits;
        Ok(())
    }

    fn with_database(
        &mut self,
        operation: impl FnOnce(&mut Database) -> rusqlite::Result<()>,
    ) -> Result<(), DiskError> {
        let Some(database) = &mut self.database else {
            return Err(DiskError::ReadOnly(self.path.clone()));
        };
        operation(database).map_err(|error| self.map_sqlite_error(&error))
    }

    fn record_commits(&self, commits: u64) -> Result<(), DiskError> {
        last_commit::write(&self.folder, LastCommit::Number(commits))
            .map_err(|error| self.map_io_error(&error))
    }

    /// Moves a faulty database and its log aside. Returns the new name, unless both were empty.
    fn quarantine(&self) -> Result<Option<PathBuf>, DiskError> {
        let name = |timestamp: u64, suffix: &str| {
            self.path_with_suffix(&format!(".damaged-{timestamp}{suffix}"))
        };
        let mut timestamp = self.now_ms.as_millis();
        while FILE_SUFFIXES
            .iter()
            .any(|suffix| name(timestamp, suffix).exists())
        {
            timestamp += 1;
        }

        let mut first_moved = None;
        for suffix in FILE_SUFFIXES {
            if self.file_size(suffix) != Ok(0) {
                let target = name(timestamp, suffix);
                files::rename(&self.path_with_suffix(suffix), &target)
                    .map_err(|error| self.map_io_error(&error))?;
                first_moved.get_or_insert(target);
            }
        }
        Ok(first_moved)
    }

    fn map_io_error(&self, error: &io::Error) -> DiskError {
        match error.kind() {
            ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied => {
                DiskError::ReadOnly(self.path.clone())
            }
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskError::Full,
            _ => DiskError::Failed(format!("{}: {error}", self.path.display())),
        }
    }

    fn map_sqlite_error(&self, error: &rusqlite::Error) -> DiskError {
        match error.sqlite_error_code() {
            Some(ErrorCode::DiskFull) => DiskError::Full,
            Some(ErrorCode::ReadOnly | ErrorCode::CannotOpen | ErrorCode::PermissionDenied) => {
                DiskError::ReadOnly(self.path.clone())
            }
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => {
                DiskError::InUse(self.path.clone())
            }
            _ => DiskError::Failed(error.to_string()),
        }
    }
}

impl Disk for SqliteDisk {
    fn load(&mut self) -> Result<DiskContents, DiskError> {
        self.database = None;
        self.is_writing = false;
        let locked = self.lock();

        // Read the record first, because another process may be committing.
        let last_commit = last_commit::read(&self.folder);
        let recorded = last_commit.and_then(LastCommit::number);
        self.commits = self.commits.max(recorded.unwrap_or(0));

        if let Err(gap) = self.check_presence(last_commit) {
            // Remember which gap this is, because the evidence may differ at the next start.
            if locked.is_ok() && recorded.is_none() {
                let state = match gap {
                    StoreGap::New => LastCommit::New,
                    _ => LastCommit::Expected,
                };
                let _ = last_commit::write(&self.folder, state);
            }
            return Ok(DiskContents {
                read_only: locked.err(),
                ..only_gap(gap)
            });
        }

        match locked {
            Ok(()) => self.load_writable(recorded),
            Err(reason) => self.load_read_only(reason, recorded),
        }
    }

    fn commit(
        &mut self,
        add: &[DocumentVersion],
        remove: &[DocumentVersion],
    ) -> Result<(), DiskError> {
        if !self.is_writing {
            self.begin_writing()?;
        }
        self.commit_to_database(add, remove)?;

        // The commit is durable, so it must not be reported as failed.
        if let Err(error) = self.record_commits(self.commits) {
            tracing::warn!(%error, "cannot record the last commit of definitions, settings and keys");
        }
        Ok(())
    }

    fn rebuild(&mut self, versions: &[DocumentVersion]) -> Result<Option<PathBuf>, DiskError> {
        self.database = None;
        self.is_writing = false;
        let commits = self.commits.saturating_add(1);

        let temp_path = self.path_with_suffix(".new");
        let _ = std::fs::remove_file(&temp_path);
        self.open_private(".new")?;
        if let Err(error) = Database::create(&temp_path, &self.cluster, versions, commits) {
            let _ = std::fs::remove_file(&temp_path);
            return Err(self.map_sqlite_error(&error));
        }

        // A crash between the two renames must not leave a folder that looks new.
        if self.file_size("") != Ok(0) {
            self.record_commits(commits)?;
        }
        let quarantined = self.quarantine()?;
        files::rename(&temp_path, &self.path).map_err(|error| self.map_io_error(&error))?;
        self.commits = commits;

        let database = Database::open(&self.path).map_err(|error| self.map_sqlite_error(&error))?;
        self.database = Some(database);
        self.begin_writing()?;
        Ok(quarantined)
    }

    fn close(&mut self) -> Result<(), DiskError> {
        match self.database.take() {
            Some(database) => database
                .close()
                .map_err(|error| self.map_sqlite_error(&error)),
            None => Ok(()),
        }
    }
}

fn only_gap(gap: StoreGap) -> DiskContents {
    DiskContents {
        gap: Some(gap),
        ..DiskContents::default()
    }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Describes an error of access. If permission was denied, this names the owner of the file, or
/// else of the folder that hides it.
fn describe_unreadable(path: &Path, error: &io::Error) -> StoreGap {
    let nearest = path
        .ancestors()
        .find_map(|path| Some((path, path.metadata().ok()?)));
    let Some((path, metadata)) = nearest.filter(|_| error.kind() == ErrorKind::PermissionDenied)
    else {
        return StoreGap::Unreadable {
            path: path.to_owned(),
            reason: error.to_string(),
        };
    };

    let uid = metadata.uid();
    let owner = files::find_user_name(uid).unwrap_or_else(|| format!("uid {uid}"));
    StoreGap::Unreadable {
        path: path.to_owned(),
        reason: format!(
            "it belongs to {owner} and has mode {:04o}",
            metadata.mode() & 0o7777
        ),
    }
}

#[cfg(test)]
mod tests;
