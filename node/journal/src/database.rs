//! The SQLite database of a journal: three tables of numbered, encrypted records.

use std::path::Path;

use castor_proto::limits::MAX_FRAME_BYTES;
use castor_replication::engine::JournalSection;
use rusqlite::{Connection, OpenFlags, OptionalExtension as _, params};

use crate::JournalError;

/// SQLite's `application_id`: "CsJo".
const APPLICATION_ID: u32 = 0x4373_4a6f;
const FORMAT_VERSION: u32 = 1;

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

/// After an error it must be dropped, which rolls back an open transaction.
pub(crate) struct Database(Connection);

impl Database {
    pub(crate) fn open(path: &Path) -> Result<Self, JournalError> {
        let database = Self::connect(path)?;
        let format = (
            database.read_pragma("application_id")?,
            database.read_pragma("user_version")?,
        );
        if format != (APPLICATION_ID, FORMAT_VERSION) {
            return Err(JournalError::UnknownFormat);
        }
        Ok(database)
    }

    /// Initializes an empty file. Only the last step is synced, since the file has no stamp yet.
    pub(crate) fn create(path: &Path) -> Result<Self, JournalError> {
        let database = Self::connect(path)?;
        database.0.execute_batch(&format!(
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
        Ok(database)
    }

    fn connect(path: &Path) -> rusqlite::Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let connection = Connection::open_with_flags(path, flags)?;
        let log_pages = MAX_LOG_BYTES / PAGE_BYTES;
        // With exclusive locking, WAL mode needs no shared memory.
        connection.execute_batch(&format!(
            "PRAGMA locking_mode = EXCLUSIVE;
             PRAGMA synchronous = FULL;
             PRAGMA temp_store = MEMORY;
             PRAGMA wal_autocheckpoint = {log_pages};
             PRAGMA journal_size_limit = {MAX_LOG_BYTES};"
        ))?;
        Ok(Self(connection))
    }

    pub(crate) fn begin(&self) -> rusqlite::Result<()> {
        self.0.execute_batch("BEGIN")
    }

    pub(crate) fn commit(&self) -> rusqlite::Result<()> {
        self.0.execute_batch("COMMIT")
    }

    pub(crate) fn get(&self, table: Table, number: i64) -> Result<Vec<u8>, JournalError> {
        let sql = format!(
            "SELECT record FROM {} WHERE number = ?1 AND length(record) <= {MAX_FRAME_BYTES}",
            table.name()
        );
        let record = self.0.query_row(&sql, [number], |row| row.get(0));
        record.optional()?.ok_or(JournalError::Damaged)
    }

    pub(crate) fn put(&self, table: Table, number: i64, record: &[u8]) -> rusqlite::Result<()> {
        let sql = format!("INSERT OR REPLACE INTO {} VALUES (?1, ?2)", table.name());
        self.0.execute(&sql, params![number, record]).map(drop)
    }

    /// Deletes some of the records before `first`, and returns whether more are left.
    pub(crate) fn delete_before(&self, table: Table, first: i64) -> rusqlite::Result<bool> {
        let table = table.name();
        let mut select = self.0.prepare(&format!(
            "SELECT number, length(record) FROM {table} WHERE number < ?1 ORDER BY number"
        ))?;
        let mut rows = select.query([first])?;
        let (mut last, mut bytes) = (None::<i64>, 0);
        while bytes < MAX_CLEANUP_BYTES
            && let Some(row) = rows.next()?
        {
            last = Some(row.get(0)?);
            bytes += row.get::<_, u32>(1)?;
        }
        drop(rows);
        if let Some(last) = last {
            self.0
                .execute(&format!("DELETE FROM {table} WHERE number <= ?1"), [last])?;
        }
        Ok(bytes >= MAX_CLEANUP_BYTES)
    }

    /// Shrinks the file by a step if it has more free pages than the next compaction will need.
    /// Returns whether it did.
    pub(crate) fn shrink(&self) -> rusqlite::Result<bool> {
        let (free, total) = (
            self.read_pragma("freelist_count")?,
            self.read_pragma("page_count")?,
        );
        let step = MAX_CLEANUP_BYTES / PAGE_BYTES;
        let is_oversized = free > total / 4 * 3 && free > step / 2;
        if is_oversized {
            self.0
                .pragma(None, "incremental_vacuum", step, |_| Ok(()))?;
        }
        Ok(is_oversized)
    }

    fn read_pragma(&self, name: &str) -> rusqlite::Result<u32> {
        self.0.pragma_query_value(None, name, |row| row.get(0))
    }
}
