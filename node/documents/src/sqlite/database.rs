//! The tables of the document database, and the statements that read and write them.
//!
//! The table `version` has the versions. The table `about` has the name of the cluster, the number
//! of commits, and whether a node has the file open. Releases before 0.4 know only the name, and
//! leave the other rows as they are.

use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _, params};

use crate::disk::DiskError;
use crate::version::DocumentVersion;

/// The format that this release writes. Later releases must read or migrate it.
pub const FORMAT_VERSION: u32 = 1;
/// SQLite's `application_id`: "CsDo".
const APPLICATION_ID: u32 = 0x4373_446f;

/// Why a database cannot be read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// Its contents are corrupt.
    Damaged,
    /// It belongs to another program, cluster or release.
    Refused(DiskError),
    /// Access to it failed.
    Sqlite(rusqlite::Error),
}

impl From<rusqlite::Error> for ReadError {
    fn from(error: rusqlite::Error) -> Self {
        // A damaged schema makes a statement fail with SQLite's generic code, and a damaged value
        // fails to convert.
        match error.sqlite_error_code() {
            Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase | ErrorCode::Unknown)
            | None => Self::Damaged,
            Some(_) => Self::Sqlite(error),
        }
    }
}

/// The contents of a database.
#[derive(Debug)]
pub(super) struct DatabaseContents {
    pub(super) versions: Vec<DocumentVersion>,
    /// Whether a record does not match its digest.
    pub(super) has_damaged_records: bool,
    pub(super) commits: u64,
    /// Whether the last node that wrote it did not close it, so that a log belongs to it.
    pub(super) was_left_open: bool,
}

/// An open database.
#[derive(Debug)]
pub(super) struct Database(Connection);

impl Database {
    /// Opens an existing file. Neither this, nor reading, nor dropping the database changes the
    /// file or its log.
    pub(super) fn open(path: &Path) -> rusqlite::Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;

        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
        // Set this before the first read, so that WAL mode needs no shared memory.
        connection.pragma_update(None, "locking_mode", "EXCLUSIVE")?;
        connection.pragma_update(None, "synchronous", "FULL")?;
        Ok(Self(connection))
    }

    /// Fills an empty file with a closed database.
    pub(super) fn create(
        path: &Path,
        cluster: &str,
        versions: &[DocumentVersion],
        commits: u64,
    ) -> rusqlite::Result<()> {
        let mut database = Self::open(path)?;

        // The caller renames the file only when it is complete, so it needs no journal yet.
        database.set_journal_mode("OFF")?;
        database.0.execute_batch(&format!(
            "PRAGMA application_id = {APPLICATION_ID};
             PRAGMA user_version = {FORMAT_VERSION};
             CREATE TABLE about (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
             CREATE TABLE version (digest BLOB PRIMARY KEY, text TEXT NOT NULL) WITHOUT ROWID;"
        ))?;
        database
            .0
            .execute("INSERT INTO about VALUES ('cluster', ?1)", [cluster])?;

        database.commit(versions, &[], commits)
    }

    /// Checks the owner, the format and the integrity of the database, and reads it. Errors name
    /// the file as `path`.
    pub(super) fn read(&self, path: &Path, cluster: &str) -> Result<DatabaseContents, ReadError> {
        self.check_format(path)?;

        let integrity: String = self
            .0
            .query_row("PRAGMA quick_check(1)", [], |row| row.get(0))?;
        if integrity != "ok" {
            return Err(ReadError::Damaged);
        }

        let owner = self.read_about("cluster")?.ok_or(ReadError::Damaged)?;
        if owner != cluster {
            return Err(foreign(path, format!("belongs to the cluster {owner:?}")));
        }

        let commits = self
            .read_about("commits")?
            .map_or(Ok(0), |text| text.parse());
        let mut contents = DatabaseContents {
            versions: Vec::new(),
            has_damaged_records: false,
            commits: commits.map_err(|_| ReadError::Damaged)?,
            was_left_open: self.read_about("open")?.is_some(),
        };
        self.read_versions(&mut contents)?;
        Ok(contents)
    }

    fn check_format(&self, path: &Path) -> Result<(), ReadError> {
        // Older releases created even the tables in the log, so this is what remains without it.
        let tables: u32 = self
            .0
            .query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0))?;
        if tables == 0 {
            return Err(ReadError::Damaged);
        }

        let read_pragma = |name| -> rusqlite::Result<u32> {
            self.0.pragma_query_value(None, name, |row| row.get(0))
        };
        if read_pragma("application_id")? != APPLICATION_ID {
            return Err(foreign(path, "belongs to another program".to_owned()));
        }

        let format = read_pragma("user_version")?;
        if format > FORMAT_VERSION {
            return Err(ReadError::Refused(DiskError::NewerFormat {
                path: path.to_owned(),
                found: format,
                supported: FORMAT_VERSION,
            }));
        }
        Ok(())
    }

    fn read_about(&self, name: &str) -> rusqlite::Result<Option<String>> {
        let query = "SELECT value FROM about WHERE name = ?1";
        self.0.query_row(query, [name], |row| row.get(0)).optional()
    }

    fn read_versions(&self, contents: &mut DatabaseContents) -> rusqlite::Result<()> {
        let mut select = self.0.prepare("SELECT digest, text FROM version")?;
        let mut rows = select.query([])?;

        while let Some(row) = rows.next()? {
            let digest = row.get_ref(0)?.as_blob().unwrap_or_default();
            let text = row.get_ref(1)?.as_str().unwrap_or_default();
            match DocumentVersion::parse(text) {
                Ok(version) if version.digest() == digest => contents.versions.push(version),
                _ => contents.has_damaged_records = true,
            }
        }
        Ok(())
    }

    /// Switches to the write-ahead log, and limits the file to `max_pages`.
    pub(super) fn enable_writes(&self, max_pages: Option<u32>) -> rusqlite::Result<()> {
        let journal = self.set_journal_mode("WAL")?;
        if journal != "wal" {
            tracing::warn!(
                journal,
                "the file system does not support SQLite's write-ahead log, so changes are saved more slowly"
            );
        }

        if let Some(pages) = max_pages {
            self.0
                .pragma_update_and_check(None, "max_page_count", pages, |_| Ok(()))?;
        }
        Ok(())
    }

    fn set_journal_mode(&self, mode: &str) -> rusqlite::Result<String> {
        self.0
            .pragma_update_and_check(None, "journal_mode", mode, |row| row.get(0))
    }

    /// Adds and removes versions, and sets the number of commits, in one transaction.
    pub(super) fn commit(
        &mut self,
        add: &[DocumentVersion],
        remove: &[DocumentVersion],
        commits: u64,
    ) -> rusqlite::Result<()> {
        let transaction = self.0.transaction()?;

        let mut insert = transaction.prepare("INSERT OR REPLACE INTO version VALUES (?1, ?2)")?;
        for version in add {
            insert.execute(params![version.digest(), version.text()])?;
        }
        drop(insert);

        let mut delete = transaction.prepare("DELETE FROM version WHERE digest = ?1")?;
        for version in remove {
            delete.execute([version.digest()])?;
        }
        drop(delete);

        transaction.execute(
            "INSERT OR REPLACE INTO about VALUES ('commits', ?1)",
            [commits.to_string()],
        )?;
        transaction.commit()
    }

    /// Records in the main file that later commits may be only in the log.
    pub(super) fn mark_open(&self) -> rusqlite::Result<()> {
        self.0
            .execute("INSERT OR REPLACE INTO about VALUES ('open', 'yes')", [])?;
        self.checkpoint()
    }

    /// Moves all commits into the main file, and deletes the log.
    pub(super) fn close(self) -> rusqlite::Result<()> {
        // The main file must have every commit before it can say that it needs no log.
        self.checkpoint()?;
        self.0
            .execute("DELETE FROM about WHERE name = 'open'", [])?;
        self.checkpoint()?;

        self.0
            .set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, false)?;
        self.0.close().map_err(|(_, error)| error)
    }

    fn checkpoint(&self) -> rusqlite::Result<()> {
        self.0
            .query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()))
    }
}

fn foreign(path: &Path, reason: String) -> ReadError {
    ReadError::Refused(DiskError::Foreign {
        path: path.to_owned(),
        reason,
    })
}
