//! The interface between the engine and the journal's storage. The engine sends a request only
//! after the previous one has its final response.

use castor_proto::delta::Entry;
use castor_proto::journal::JournalHeader;
use castor_proto::ticket::TicketKey;

/// I/O that the host must perform. Any request may end with [`JournalResponse::Failed`].
#[derive(Debug, Clone)]
pub enum JournalRequest {
    /// Read the header, and respond with [`JournalResponse::Opened`].
    Open,
    /// Respond with the newest stored state of each entry in this section, and then with
    /// [`JournalResponse::Loaded`].
    Load(JournalSection),
    /// Commit atomically and durably, and respond with [`JournalResponse::Written`].
    Write(JournalHeader, WriteScope),
}

/// A part of the journal that can be read by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalSection {
    /// The entries that were destroyed when they were written.
    Revocations,
    /// All other entries.
    Sessions,
}

/// The entries to write with a header. The host reads their state from the store.
#[derive(Debug, Clone)]
pub enum WriteScope {
    /// Leave the stored entries as they are.
    HeaderOnly,
    /// Add these entries.
    Changes(Vec<TicketKey>),
    /// Drop all stored entries, add these, and start to copy the whole store. The copy may continue
    /// during later writes.
    Rewrite(Vec<TicketKey>),
}

/// The result of a [`JournalRequest`].
#[derive(Debug)]
pub enum JournalResponse {
    /// The journal is open.
    Opened(FoundJournal),
    /// One batch of a section.
    Entries {
        /// The entries.
        entries: Vec<Entry>,
        /// How much of the section has been read.
        percent: u8,
    },
    /// The whole section has been read.
    Loaded,
    /// The write is durable.
    Written(WriteOutcome),
    /// The request has failed. A failed write may or may not be on disk.
    Failed {
        /// Whether the host has made sure that the journal will never be opened again.
        is_deleted: bool,
    },
}

/// What a starting node has on its disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundJournal {
    /// An intact journal.
    Header(JournalHeader),
    /// No journal, or one that was damaged or outdated and is now deleted.
    Nothing,
    /// An operator's order to discard the journals of all nodes.
    DiscardOrder,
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
