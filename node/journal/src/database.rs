//! The SQLite database of a journal: three tables of numbered records.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use castor_proto::limits::MAX_FRAME_BYTES;
use castor_replication::engine::JournalSection;
use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags, OptionalExtension as _, params};

use crate::folder::{find_file, open_file};
use crate::{JournalError, JournalFolder};

/// SQLite's `application_id`: "CsJo".
const APPLICATION_ID: i32 = 0x4373_4a6f;
const FORMAT_VERSION: i32 = 1;

/// Records are large, so large pages save system calls.
const PAGE_BYTES: u32 = 16 << 10;
/// The size at which the write-ahead log is copied to the database.
const MAX_LOG_BYTES: u32 = 4 << 20;
/// How much one commit deletes or returns to the file system. More would delay a logout.
const MAX_CLEANUP_BYTES: u32 = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table {
    Manifest,
    Blocks(JournalSection),
}

impl Table {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Manifest => "manifest",
            Self::Blocks(JournalSection::Revocations) => "revocations",
            Self::Blocks(JournalSection::Sessions) => "sessions",
        }
    }
}

/// Opening, reading and dropping a database changes no file. After a failed write it must be
/// dropped, which rolls back the transaction.
pub(crate) struct Database {
    connection: Connection,
    /// Outlives the connection, because closing any descriptor of the file releases SQLite's lock.
    file: File,
    log_path: PathBuf,
    is_known_corrupt: Cell<bool>,
}

impl Database {
    pub(crate) fn open(folder: &JournalFolder) -> Result<Self, JournalError> {
        let database = Self::connect(folder)?;
        database.check_format()?;
        database.configure()?;
        Ok(database)
    }

    /// Initializes an empty file. Only the last step is synced, since the stamp is still empty.
    pub(crate) fn create(folder: &JournalFolder) -> Result<Self, JournalError> {
        let database = Self::connect(folder)?;
        database.configure()?;
        database.connection.execute_batch(&format!(
            "PRAGMA synchronous = OFF;
             PRAGMA page_size = {PAGE_BYTES};
             PRAGMA journal_mode = MEMORY;
             PRAGMA auto_vacuum = INCREMENTAL;
             PRAGMA application_id = {APPLICATION_ID};
             PRAGMA user_version = {FORMAT_VERSION};
             CREATE TABLE manifest (number INTEGER PRIMARY KEY, record BLOB NOT NULL);
             CREATE TABLE revocations (number INTEGER PRIMARY KEY, record BLOB NOT NULL);
             CREATE TABLE sessions (number INTEGER PRIMARY KEY, record BLOB NOT NULL);
             PRAGMA synchronous = FULL;
             PRAGMA journal_mode = WAL;"
        ))?;
        database.keep_log()?;
        Ok(database)
    }

    fn connect(folder: &JournalFolder) -> Result<Self, JournalError> {
        // SQLite would fall back to reading, and its errors name neither the file nor the cause.
        let file = open_file(&folder.database_path())?;
        let log_path = folder.log_path();
        let has_log = find_file(&log_path)?.is_some();
        if has_log {
            open_file(&log_path)?;
        }

        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let database = Self {
            connection: Connection::open_with_flags(folder.database_path(), flags)?,
            file,
            log_path,
            is_known_corrupt: Cell::new(false),
        };
        // Otherwise reading creates an empty log, which closing removes again.
        if has_log {
            database.keep_log()?;
        }

        // Waiting for another program's lock would make the disk count as stalled.
        database.connection.busy_timeout(Duration::ZERO)?;
        // With exclusive locking, WAL mode needs no shared memory.
        database.execute("PRAGMA locking_mode = EXCLUSIVE")?;
        Ok(database)
    }

    /// Keeps SQLite from copying the log to the database and deleting it when the connection closes.
    /// By then, the path may be that of another journal's log.
    pub(crate) fn keep_log(&self) -> Result<(), JournalError> {
        let option = DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE;
        self.connection.set_db_config(option, true)?;
        Ok(())
    }

    fn check_format(&self) -> Result<(), JournalError> {
        let application: i32 = self.read_pragma("application_id")?;
        let version: i32 = self.read_pragma("user_version")?;
        if application == APPLICATION_ID && version == FORMAT_VERSION {
            return Ok(());
        }

        // The file was truncated, or its creation was interrupted.
        let has_no_schema = self.read_pragma::<i32>("schema_version")? == 0;
        if has_no_schema && version <= FORMAT_VERSION {
            return Err(JournalError::Damaged);
        }
        Err(JournalError::UnknownFormat)
    }

    fn configure(&self) -> Result<(), JournalError> {
        let log_pages = MAX_LOG_BYTES / PAGE_BYTES;
        self.execute(&format!(
            "PRAGMA synchronous = FULL;
             PRAGMA temp_store = MEMORY;
             PRAGMA wal_autocheckpoint = {log_pages};
             PRAGMA journal_size_limit = {MAX_LOG_BYTES};"
        ))
    }

    pub(crate) fn begin(&self) -> Result<(), JournalError> {
        self.execute("BEGIN")
    }

    pub(crate) fn commit(&self) -> Result<(), JournalError> {
        self.execute("COMMIT")
    }

    /// Moves all commits into the main file. The empty log stays, because a full disk may not allow
    /// the next process to create one.
    pub(crate) fn checkpoint(&self) -> Result<(), JournalError> {
        self.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    }

    pub(crate) fn get(&self, table: Table, number: i64) -> Result<Option<Vec<u8>>, JournalError> {
        let sql = format!(
            "SELECT record FROM {} WHERE number = ?1 AND length(record) <= {MAX_FRAME_BYTES}",
            table.name()
        );
        self.run(|connection| {
            connection
                .query_row(&sql, [number], |row| row.get(0))
                .optional()
        })
    }

    /// Returns the numbers of a table's records in ascending order, up to the first corrupt page.
    pub(crate) fn list(&self, table: Table) -> Result<Vec<i64>, JournalError> {
        let sql = format!("SELECT number FROM {} ORDER BY number", table.name());
        let mut numbers = Vec::new();
        let listed = self.run(|connection| {
            for number in connection.prepare(&sql)?.query_map([], |row| row.get(0))? {
                numbers.push(number?);
            }
            Ok(())
        });

        match listed {
            Err(error) if !error.is_damage() => Err(error),
            _ => Ok(numbers),
        }
    }

    pub(crate) fn put(&self, table: Table, number: i64, record: &[u8]) -> Result<(), JournalError> {
        let sql = format!("INSERT OR REPLACE INTO {} VALUES (?1, ?2)", table.name());
        self.run(|connection| connection.execute(&sql, params![number, record]).map(drop))
    }

    /// Deletes some of the records in a range, and returns whether more are left.
    pub(crate) fn delete_some(
        &self,
        table: Table,
        range: Range<i64>,
    ) -> Result<bool, JournalError> {
        let table = table.name();
        self.run(|connection| {
            let mut select = connection.prepare(&format!(
                "SELECT number, length(record) FROM {table}
                 WHERE number >= ?1 AND number < ?2 ORDER BY number"
            ))?;
            let mut rows = select.query([range.start, range.end])?;
            let mut last = None::<i64>;
            let mut bytes = 0;
            while bytes < MAX_CLEANUP_BYTES
                && let Some(row) = rows.next()?
            {
                last = Some(row.get(0)?);
                bytes += row.get::<_, u32>(1)?;
            }
            drop(rows);

            if let Some(last) = last {
                let sql = format!("DELETE FROM {table} WHERE number BETWEEN ?1 AND ?2");
                connection.execute(&sql, [range.start, last])?;
            }
            Ok(bytes >= MAX_CLEANUP_BYTES)
        })
    }

    /// Shrinks the file by a step if it has more free pages than the next compaction will need.
    /// Returns whether it did.
    pub(crate) fn shrink(&self) -> Result<bool, JournalError> {
        let free: u32 = self.read_pragma("freelist_count")?;
        let total: u32 = self.read_pragma("page_count")?;
        let step = MAX_CLEANUP_BYTES / PAGE_BYTES;

        let is_oversized = free > total / 4 * 3 && free > step / 2;
        if is_oversized {
            self.run(|connection| connection.pragma(None, "incremental_vacuum", step, |_| Ok(())))?;
        }
        Ok(is_oversized)
    }

    fn read_pragma<T: rusqlite::types::FromSql>(&self, name: &str) -> Result<T, JournalError> {
        self.run(|connection| connection.pragma_query_value(None, name, |row| row.get(0)))
    }

    fn execute(&self, sql: &str) -> Result<(), JournalError> {
        self.run(|connection| connection.execute_batch(sql))
    }

    /// Runs statements, and tells corruption from errors that may pass.
    fn run<T>(
        &self,
        statements: impl FnOnce(&Connection) -> rusqlite::Result<T>,
    ) -> Result<T, JournalError> {
        let error = match statements(&self.connection) {
            Err(error) if indicates_corruption(&error) => error,
            result => return Ok(result?),
        };

        // SQLite also reports corruption when a read fails with EIO.
        if !self.is_known_corrupt.get() {
            self.read_all_bytes()?;
            self.is_known_corrupt.set(true);
        }
        Err(JournalError::Corrupt(error))
    }

    fn read_all_bytes(&self) -> Result<(), JournalError> {
        io::Seek::rewind(&mut &self.file)?;
        io::copy(&mut &self.file, &mut io::sink())?;

        if find_file(&self.log_path)?.is_some() {
            io::copy(&mut File::open(&self.log_path)?, &mut io::sink())?;
        }
        Ok(())
    }
}

/// A damaged schema makes a statement fail with SQLite's generic code, and a damaged value fails to
/// convert.
fn indicates_corruption(error: &rusqlite::Error) -> bool {
    matches!(
        error.sqlite_error_code(),
        Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase | ErrorCode::Unknown) | None
    )
}
