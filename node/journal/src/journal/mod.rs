//! An open journal: a log of blocks, each with the whole state of some entries.
//!
//! A row for each ticket would rewrite a page for every use of a session. So writes only append. A
//! compaction appends a copy of the store, a few shards with each write, and then drops the older
//! blocks.

mod opening;
mod reading;
mod writing;

use castor_proto::ids::Incarnation;
use castor_proto::seal::KeyId;

use crate::JournalError;
use crate::archive::Archive;
use crate::folder::FileId;
use crate::manifest::Manifest;
use crate::records::Records;
use crate::stamp::JournalId;
use writing::Compaction;

pub(crate) use reading::Cursor;
pub(crate) use writing::{Commit, WriteSource};

/// After a failed write it must be dropped.
pub(crate) struct Journal {
    records: Records,
    manifest: Manifest,
    archive: Archive,
    /// Where the current blocks start, for as long as they are inherited.
    inherited_starts: Option<[i64; 2]>,
    /// Whether the current blocks have missed a write. The stamp then stays invalid for as long as
    /// they are inherited, or the header offers them.
    has_gap: bool,
    compaction: Option<Compaction>,
    /// Whether the copy of the latest rewrite is unfinished.
    is_rewriting: bool,
    has_garbage: bool,
    /// Set by the first write.
    files: Option<Vec<FileId>>,
}

/// What is remembered of a journal from a failed write until it is opened again.
#[derive(Clone, Copy)]
pub(crate) struct Interruption {
    journal: JournalId,
    inherited_starts: Option<[i64; 2]>,
}

impl Interruption {
    pub(crate) fn has_inherited_entries(self) -> bool {
        self.inherited_starts.is_some()
    }
}

impl Journal {
    fn new(records: Records, manifest: Manifest) -> Self {
        Self {
            records,
            manifest,
            archive: Archive::default(),
            inherited_starts: None,
            has_gap: false,
            compaction: None,
            is_rewriting: false,
            has_garbage: true,
            files: None,
        }
    }

    fn refers_to_inherited(&self, writer: Incarnation) -> bool {
        self.inherited_starts.is_some() && !self.archive.is_listed(writer)
    }

    /// Returns whether no block needs another key than this one.
    pub(crate) fn uses_only(&self, key: KeyId) -> bool {
        self.manifest.oldest_key == key && self.compaction.is_none() && self.archive.uses_only(key)
    }

    /// Rolls back a failed write, and closes the files.
    pub(crate) fn interrupt(self) -> Interruption {
        Interruption {
            journal: self.records.owner.journal,
            inherited_starts: self.inherited_starts,
        }
    }

    /// Continues after a failed write, in a journal that has just been opened again.
    pub(crate) fn resume(&mut self, interruption: Interruption) -> Result<(), JournalError> {
        if interruption.journal != self.records.owner.journal {
            return Err(JournalError::Unopened);
        }

        // If that write has reached the disk, it may have dropped the inherited blocks.
        if interruption.inherited_starts != self.inherited_starts {
            self.inherited_starts = None;
            self.has_gap = true;
        }
        Ok(())
    }

    /// Leaves all commits in the main file, if this process has written any.
    pub(crate) fn close(self) -> Result<(), JournalError> {
        if self.files.is_some() {
            self.records.database.checkpoint()?;
        }
        Ok(())
    }
}
