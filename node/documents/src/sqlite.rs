//! The store on a real disk: one SQLite file.
//!
//! SQLite is the one embedded store whose format is promised to stay readable, and a store that a later release could not
//! open would be lost on all nodes at once. Promises: a commit is on the disk when it returns, also after a power cut; a
//! file of another program, another cluster or a later release is left as it is; a damaged store is set aside, never
//! deleted; a store that can only be read is read.

use std::fs::{File, TryLockError};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use rusqlite::{Connection, ErrorCode, OpenFlags, params};

use crate::disk::{Disk, DiskError, Loaded};
use crate::version::Version;

/// The format that this release writes. A later one reads it, or changes it to its own.
pub const FORMAT: u32 = 1;
/// Marks the file as ours: "CsDo".
const APPLICATION: u32 = 0x4373_446f;
/// The files of SQLite, by what follows the name.
const PARTS: [&str; 2] = ["", "-wal"];

/// The file `documents` in a folder.
#[derive(Debug)]
pub struct Sqlite {
    path: PathBuf,
    cluster: String,
    /// Names what is set aside.
    now_ms: u64,
    /// Limits the size of the file, for tests of a full disk.
    pages_max: Option<u32>,
    connection: Option<Connection>,
    /// Keeps other processes out. SQLite's own lock ends when anything in this process closes the file.
    lock: Option<File>,
}

impl Sqlite {
    /// The documents of this cluster in a folder, which is made if it is missing.
    pub fn new(folder: &Path, cluster: &str, now_ms: u64) -> Self {
        Self {
            path: folder.join("documents"),
            cluster: cluster.to_owned(),
            now_ms,
            pages_max: None,
            connection: None,
            lock: None,
        }
    }

    /// Limits the file to so many pages of 4 KiB.
    #[must_use]
    pub fn with_pages(mut self, pages: u32) -> Self {
        self.pages_max = Some(pages);
        self
    }

    fn part(&self, part: &str) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(part);
        path.into()
    }

    fn lock(&mut self) -> Result<(), DiskError> {
        if self.lock.is_some() {
            return Ok(());
        }
        let made = self.path.parent().map_or(Ok(()), std::fs::create_dir_all);
        made.map_err(|error| self.cannot_write(&error))?;
        // Private, because documents may have secrets. SQLite takes an empty file for a new store, and gives its log the
        // same mode.
        let mut options = File::options();
        options.append(true).create(true).mode(0o600);
        let open = |part| {
            options
                .open(self.part(part))
                .map_err(|error| self.cannot_write(&error))
        };
        let file = open(".lock")?;
        open("")?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(DiskError::InUse(self.path.clone())),
            Err(TryLockError::Error(error)) => return Err(DiskError::Failed(error.to_string())),
        }
        self.lock = Some(file);
        Ok(())
    }

    fn cannot_write(&self, error: &std::io::Error) -> DiskError {
        use std::io::ErrorKind;
        match error.kind() {
            ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied => {
                DiskError::ReadOnly(self.path.clone())
            }
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskError::Full,
            _ => DiskError::Failed(format!("{}: {error}", self.path.display())),
        }
    }

    fn failed(&self, error: &rusqlite::Error) -> DiskError {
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

    fn foreign(&self, why: &str) -> DiskError {
        DiskError::Foreign {
            path: self.path.clone(),
            why: why.to_owned(),
        }
    }

    /// Opens the file; `Ok(None)` when it is damaged.
    fn open(&self, path: &Path) -> Result<Option<Connection>, DiskError> {
        let connection = match self.try_open(path) {
            Ok(connection) => connection,
            Err(error) if is_damage(&error) => return Ok(None),
            Err(error) => return Err(self.failed(&error)),
        };
        let number = |pragma: &str| connection.pragma_query_value(None, pragma, |row| row.get(0));
        let (application, format): (u32, u32) =
            match (number("application_id"), number("user_version")) {
                (Ok(application), Ok(format)) => (application, format),
                (Err(error), _) | (_, Err(error)) if is_damage(&error) => return Ok(None),
                (Err(error), _) | (_, Err(error)) => return Err(self.failed(&error)),
            };
        if application != APPLICATION {
            return Err(self.foreign("belongs to another program"));
        }
        if format > FORMAT {
            return Err(DiskError::Newer {
                path: self.path.clone(),
                found: format,
                known: FORMAT,
            });
        }
        let cluster = connection.query_row(
            "SELECT value FROM about WHERE name = 'cluster'",
            [],
            |row| row.get::<_, String>(0),
        );
        match cluster {
            Ok(cluster) if cluster == self.cluster => Ok(Some(connection)),
            Ok(cluster) => Err(self.foreign(&format!("belongs to the cluster {cluster:?}"))),
            Err(error) if is_damage(&error) => Ok(None),
            Err(error) => Err(self.failed(&error)),
        }
    }

    fn try_open(&self, path: &Path) -> rusqlite::Result<Connection> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE
            | OpenFlags::SQLITE_OPEN_CREATE
            | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection = Connection::open_with_flags(path, flags)?;
        // Before the first read: so it needs no shared memory.
        connection.pragma_update(None, "locking_mode", "EXCLUSIVE")?;
        let number = |pragma: &str| connection.pragma_query_value(None, pragma, |row| row.get(0));
        let (application, format): (u32, u32) =
            (number("application_id")?, number("user_version")?);
        let tables: u32 =
            connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
        if tables > 0 && (application != APPLICATION || format > FORMAT) {
            // The caller refuses it, and it stays as it is.
            return Ok(connection);
        }
        let journal: String =
            connection.pragma_update_and_check(None, "journal_mode", "WAL", |row| row.get(0))?;
        if journal != "wal" {
            tracing::warn!(
                journal,
                "the file system does not support SQLite's write-ahead log, so document writes \
                 are slower"
            );
        }
        // One flush for each commit.
        connection.pragma_update(None, "synchronous", "FULL")?;
        if let Some(pages) = self.pages_max {
            connection.pragma_update_and_check(None, "max_page_count", pages, |_| Ok(()))?;
        }
        if tables == 0 {
            let begun = connection.transaction()?;
            begun.pragma_update(None, "application_id", APPLICATION)?;
            begun.pragma_update(None, "user_version", FORMAT)?;
            begun.execute_batch(
                "CREATE TABLE about (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
                 CREATE TABLE version (digest BLOB PRIMARY KEY, text TEXT NOT NULL) WITHOUT ROWID;",
            )?;
            begun.execute("INSERT INTO about VALUES ('cluster', ?1)", [&self.cluster])?;
            begun.commit()?;
        }
        let sound: String = connection.query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
        if sound != "ok" {
            return Err(rusqlite::Error::SqliteFailure(
                rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_CORRUPT),
                Some(sound),
            ));
        }
        Ok(connection)
    }

    /// Moves a damaged store away, the file and its log together.
    fn set_aside(&self) -> Result<PathBuf, DiskError> {
        let mut moment = self.now_ms;
        while self.part(&format!(".damaged-{moment}")).exists() {
            moment += 1;
        }
        let name = |part: &str| self.part(&format!(".damaged-{moment}{part}"));
        for part in PARTS {
            match std::fs::rename(self.part(part), name(part)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(self.cannot_write(&error));
                }
                _ => {}
            }
        }
        Ok(name(""))
    }

    /// Reads a store that cannot be written: a copy of it, because its log has the newest changes.
    /// If that is impossible, too, the node serves with what the others have.
    fn read_only(&self, why: DiskError) -> Loaded {
        let copy = std::env::temp_dir().join(format!("castor-documents-{}", std::process::id()));
        let read = || -> Result<Loaded, DiskError> {
            let failed = |error: std::io::Error| DiskError::Failed(error.to_string());
            // Left by a process with the same number that was killed.
            drop(std::fs::remove_dir_all(&copy));
            let mut private = std::fs::DirBuilder::new();
            private.mode(0o700).create(&copy).map_err(failed)?;
            for part in PARTS {
                match std::fs::copy(self.part(part), copy.join(format!("documents{part}"))) {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                    copied => drop(copied.map_err(failed)?),
                }
            }
            let connection = self.open(&copy.join("documents"))?;
            let connection = connection.ok_or_else(|| self.foreign("is damaged"))?;
            self.read(&connection)
        };
        let loaded = read();
        drop(std::fs::remove_dir_all(&copy));
        let loaded = loaded.unwrap_or_else(|error| {
            tracing::error!(%error, "the documents on the disk cannot be read");
            Loaded::default()
        });
        Loaded {
            read_only: Some(why),
            ..loaded
        }
    }

    fn read(&self, connection: &Connection) -> Result<Loaded, DiskError> {
        let mut loaded = Loaded::default();
        let mut add = |digest: &[u8], text: &str| match Version::parse(text) {
            Ok(version) if version.digest() == digest => loaded.versions.push(version),
            _ => loaded.unreadable += 1,
        };
        let mut read = || -> rusqlite::Result<()> {
            let mut select = connection.prepare("SELECT digest, text FROM version")?;
            let mut rows = select.query([])?;
            while let Some(row) = rows.next()? {
                let (digest, text) = (row.get_ref(0)?, row.get_ref(1)?);
                add(
                    digest.as_blob().unwrap_or_default(),
                    text.as_str().unwrap_or_default(),
                );
            }
            Ok(())
        };
        read().map_err(|error| self.failed(&error))?;
        Ok(loaded)
    }
}

fn is_damage(error: &rusqlite::Error) -> bool {
    let code = error.sqlite_error_code();
    matches!(
        code,
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)
    )
}

impl Disk for Sqlite {
    fn load(&mut self) -> Result<Loaded, DiskError> {
        self.connection = None;
        let opened = self.lock().and_then(|()| self.open(&self.path));
        let opened = match opened {
            Err(why @ (DiskError::ReadOnly(_) | DiskError::Full | DiskError::InUse(_))) => {
                return Ok(self.read_only(why));
            }
            opened => opened?,
        };
        let (connection, damaged) = match opened {
            Some(connection) => (connection, None),
            None => {
                let damaged = self.set_aside()?;
                let new = self.open(&self.path)?;
                let new = new
                    .ok_or_else(|| DiskError::Failed("the newly created file is corrupt".into()))?;
                (new, Some(damaged))
            }
        };
        let loaded = self.read(&connection)?;
        self.connection = Some(connection);
        Ok(Loaded { damaged, ..loaded })
    }

    fn commit(&mut self, add: &[Version], remove: &[Version]) -> Result<(), DiskError> {
        let Some(connection) = &mut self.connection else {
            return Err(DiskError::ReadOnly(self.path.clone()));
        };
        let change = |connection: &mut Connection| -> rusqlite::Result<()> {
            let change = connection.transaction()?;
            let mut insert = change.prepare("INSERT OR REPLACE INTO version VALUES (?1, ?2)")?;
            for version in add {
                insert.execute(params![version.digest(), version.text()])?;
            }
            let mut delete = change.prepare("DELETE FROM version WHERE digest = ?1")?;
            for version in remove {
                delete.execute([version.digest()])?;
            }
            drop((insert, delete));
            change.commit()
        };
        change(connection).map_err(|error| self.failed(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Store;
    use crate::versions::tests::version;

    fn open(disk: Sqlite) -> Result<(Store, Loaded), DiskError> {
        Store::open(Box::new(disk), |_| 50)
    }

    fn disk(folder: &Path) -> Sqlite {
        Sqlite::new(folder, "blue", 7)
    }

    #[test]
    fn what_is_written_is_there_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let all: Vec<Version> = (1..=9)
            .map(|ms| version(1, ms, 1, Some("ä'\"\n")))
            .collect();
        let (mut store, loaded) = open(disk(folder.path())).unwrap();
        assert!(loaded.damaged.is_none());
        for version in &all {
            store.write(vec![version.clone()]).unwrap();
        }
        let (second, loaded) = open(disk(folder.path())).unwrap();
        let in_use = DiskError::InUse(folder.path().join("documents"));
        assert_eq!(
            loaded.read_only,
            Some(in_use),
            "two processes never write one file"
        );
        assert_eq!(
            second.versions().read().len(),
            1,
            "but the second one reads it"
        );
        drop(store);
        let (store, _) = open(disk(folder.path())).unwrap();
        assert_eq!(
            store.versions().read().iter().cloned().collect::<Vec<_>>(),
            all
        );
    }

    #[test]
    fn a_full_disk_refuses_and_keeps_what_it_has() {
        let folder = tempfile::tempdir().unwrap();
        let (mut store, _) = open(disk(folder.path()).with_pages(20)).unwrap();
        let text = "x".repeat(3_000);
        let mut taken = 0;
        let error = loop {
            match store.write(vec![version(1, taken, 1, Some(&text))]) {
                Ok(_) => taken += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(error, DiskError::Full);
        assert!(taken > 5);
        assert_eq!(store.closed(), None);
        drop(store);
        let (store, _) = open(disk(folder.path())).unwrap();
        assert_eq!(store.versions().read().iter().count() as u64, taken);
    }

    #[test]
    fn files_of_others_are_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        drop(open(disk(folder.path())).unwrap());
        let file = folder.path().join("documents");
        let before = std::fs::read(&file).unwrap();
        let refused = |disk: Sqlite| open(disk).unwrap_err().to_string();
        assert!(refused(Sqlite::new(folder.path(), "green", 7)).contains("the cluster \"blue\""));
        assert_eq!(std::fs::read(&file).unwrap(), before);
        let change = |pragma: &str| {
            Connection::open(&file)
                .unwrap()
                .execute_batch(pragma)
                .unwrap()
        };
        change("PRAGMA user_version = 9");
        assert!(refused(disk(folder.path())).contains("has format 9"));
        change("PRAGMA application_id = 9");
        assert!(refused(disk(folder.path())).contains("another program"));
    }

    #[test]
    fn a_database_of_another_program_keeps_every_byte() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("documents");
        let other = Connection::open(&file).unwrap();
        other.execute_batch("CREATE TABLE a (b)").unwrap();
        drop(other);
        let before = std::fs::read(&file).unwrap();
        open(disk(folder.path())).unwrap_err();
        assert_eq!(std::fs::read(&file).unwrap(), before);
    }

    #[test]
    fn a_damaged_store_is_set_aside_whole() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("documents");
        std::fs::write(&file, [b'x'; 9_000]).unwrap();
        let (mut store, loaded) = open(disk(folder.path())).unwrap();
        let aside = loaded.damaged.unwrap();
        assert_eq!(std::fs::read(aside).unwrap(), [b'x'; 9_000]);
        store.write(vec![version(1, 1, 1, None)]).unwrap();
    }

    #[test]
    fn a_changed_record_is_not_believed_and_the_others_are() {
        let folder = tempfile::tempdir().unwrap();
        let (mut store, _) = open(disk(folder.path())).unwrap();
        store
            .write(vec![
                version(1, 1, 1, Some("a")),
                version(2, 1, 1, Some("b")),
            ])
            .unwrap();
        drop(store);
        let connection = Connection::open(folder.path().join("documents")).unwrap();
        let changed = connection.execute(
            "UPDATE version SET text = replace(text, '\"a\"', '\"c\"')",
            [],
        );
        assert_eq!(changed.unwrap(), 2);
        drop(connection);
        let (store, loaded) = open(disk(folder.path())).unwrap();
        assert_eq!((store.versions().read().len(), loaded.unreadable), (1, 1));
    }
}
