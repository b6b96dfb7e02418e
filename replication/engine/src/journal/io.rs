//! The interface between the engine and the journal's storage. The engine sends a request only
//! after the previous one has its final response.
//!
//! The storage has the *current* entries, and those of each archived journal. The current entries
//! are *inherited* from a successful [`JournalRequest::Open`] until a write adds to them, drops them
//! or sets them aside. While they are inherited, an archived journal that the storage does not know
//! refers to them.

use castor_proto::archive::JournalArchive;
use castor_proto::delta::Entry;
use castor_proto::ids::Incarnation;
use castor_proto::journal::JournalHeader;
use castor_proto::ticket::TicketKey;

/// I/O that the host must perform. Any request may end with [`JournalResponse::Failed`].
#[derive(Debug, Clone)]
#[expect(clippy::large_enum_variant, reason = "there is one request at a time")]
pub enum JournalRequest {
    /// Read the header, and respond with [`JournalResponse::Opened`].
    Open,
    /// Delete a journal that cannot be opened, and respond as to [`Self::Open`].
    Delete,
    /// Respond with the newest stored state of each current entry in this section, and then with
    /// [`JournalResponse::Loaded`] or [`JournalResponse::Damaged`].
    Load(JournalSection),
    /// The same for the archived journal of this writer, but respond with
    /// [`JournalResponse::Paused`] after a short while, so that a write need not wait.
    LoadArchived(Incarnation, JournalSection),
    /// Continue the latest [`Self::LoadArchived`].
    ContinueLoad,
    /// Commit atomically and durably, and respond with [`JournalResponse::Written`]. Before the
    /// scope applies, inherited entries are set aside if the archive refers to them, and the entries
    /// of other archived journals than [`JournalArchive::kept_writers`] are dropped.
    Write(JournalHeader, JournalArchive, WriteScope),
}

/// A part of the journal that can be read by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalSection {
    /// The entries that were destroyed when they were written. A damaged block is skipped.
    Revocations,
    /// All other entries. A damaged block ends the read, because older blocks may have an outdated
    /// state of its entries.
    Sessions,
}

/// The entries to write with a header. The host reads their state from the store.
#[derive(Debug, Clone)]
pub enum WriteScope {
    /// Leave the stored entries as they are.
    HeaderOnly,
    /// Add these entries.
    Changes(Vec<TicketKey>),
    /// Drop the current entries, add these, and start to copy the whole store. The copy may continue
    /// during later writes.
    Rewrite(Vec<TicketKey>),
}

/// The result of a [`JournalRequest`].
#[derive(Debug)]
pub enum JournalResponse {
    /// The result of opening the journal.
    Opened(FoundJournal),
    /// One batch of a section.
    Entries {
        /// The entries.
        entries: Vec<Entry>,
        /// How much of the section has been read.
        percent: u8,
    },
    /// The rest of the section needs a [`JournalRequest::ContinueLoad`].
    Paused,
    /// The whole section has been read.
    Loaded,
    /// The rest of the section is corrupt or gone. Reading it again would not help.
    Damaged,
    /// The write is durable.
    Written(WriteOutcome),
    /// The request has failed, but may succeed later. A failed write may or may not be on disk.
    Failed {
        /// Whether the host has made sure that the current entries will never count as complete. It
        /// tries that after a failed write, unless they are inherited.
        is_invalidated: bool,
    },
    /// The write has failed, because the state folder now has a journal that this process has not
    /// opened. That journal is untouched.
    Replaced,
}

/// What a starting node has on its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundJournal {
    /// A journal.
    Journal(Box<StoredJournal>),
    /// No journal, or one that a release without journals has outdated and that is now deleted.
    Nothing,
    /// A journal that was corrupt beyond use, and is now deleted.
    Damaged,
    /// A journal that cannot be opened now, and is untouched. The text says why, and what to do.
    Unreadable(String),
    /// An operator's order to discard the journals of all nodes.
    DiscardOrder,
}

/// The description of a journal on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredJournal {
    /// The header of the last write.
    pub header: JournalHeader,
    /// `None` if the last write was by a release that keeps no archive.
    pub archive: Option<JournalArchive>,
    /// Whether the record of the archive is damaged, so that archived entries are lost.
    pub has_lost_archive: bool,
    /// Whether there are any current entries.
    pub has_entries: bool,
    /// False if a failed write has invalidated the current entries, or if commits are missing.
    pub is_complete: bool,
}

/// The state of the storage after a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteOutcome {
    /// Whether the copy that the latest [`WriteScope::Rewrite`] started has finished.
    pub is_complete: bool,
    /// Whether a copy or a compaction needs more writes to finish.
    pub has_more_work: bool,
    /// The size on disk.
    pub bytes: u64,
}
