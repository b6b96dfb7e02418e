//! The changes that a node makes to its archive.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};

use castor_proto::archive::{
    ArchiveState, ArchivedJournal, JournalArchive, MAX_ARCHIVED_JOURNALS, MAX_MERGED_JOURNALS,
};
use castor_proto::ids::{Incarnation, Member};
use castor_proto::journal::{JournalContents, MAX_ROSTER};
use castor_proto::time::TicketTime;

/// A [`JournalArchive`] that stays within its limits.
#[derive(Debug, Default)]
pub(in crate::journal) struct ArchiveList {
    archive: JournalArchive,
    /// The journal that this process has set aside, with the roster that it found.
    found: Option<JournalContents>,
    /// Whether a journal with pending sessions had to make room.
    pub(super) has_displaced: bool,
}

impl Deref for ArchiveList {
    type Target = JournalArchive;

    fn deref(&self) -> &JournalArchive {
        &self.archive
    }
}

impl DerefMut for ArchiveList {
    fn deref_mut(&mut self) -> &mut JournalArchive {
        &mut self.archive
    }
}

impl ArchiveList {
    /// Takes over the archive from the disk. `None` means that an older release has written last,
    /// in a process that has served since `serving_since`.
    pub(in crate::journal) fn adopt(
        &mut self,
        stored: Option<JournalArchive>,
        serving_since: TicketTime,
    ) {
        let mut stored = stored.unwrap_or_else(|| JournalArchive {
            legacy_serving_since: serving_since,
            ..JournalArchive::default()
        });

        // The operator has not accepted the loss of revocations from after the approval.
        for journal in &mut stored.journals {
            if journal.state == ArchiveState::Approved {
                journal.state = ArchiveState::Pending;
            }
        }

        // This process may have recorded an order before it could open the journal.
        let newer = std::mem::replace(&mut self.archive, stored);
        for journal in newer.journals {
            self.push(journal);
        }
    }

    /// Adds the predecessor's journal. It also names `peers`, because they may serve even if this
    /// process never does (rule J5).
    pub(in crate::journal) fn set_aside(
        &mut self,
        found: JournalContents,
        peers: &BTreeSet<Member>,
        is_complete: bool,
    ) {
        let roster: BTreeSet<&Member> = found.roster.iter().chain(peers).collect();
        let journal = ArchivedJournal {
            contents: JournalContents {
                roster: roster.iter().copied().take(MAX_ROSTER).cloned().collect(),
                ..found.clone()
            },
            stop: std::mem::take(&mut self.archive.stop),
            state: ArchiveState::Pending,
            has_entries: true,
            is_complete: is_complete && roster.len() <= MAX_ROSTER,
            is_exposed: false,
            set_aside_at: TicketTime::ZERO,
        };

        self.found = Some(found);
        self.push(journal);
    }

    /// Removes the peers that [`Self::set_aside`] has added. From now on, this process's own journal
    /// names them for as long as that is needed.
    pub(super) fn restore_found_roster(&mut self) {
        if let Some(found) = self.found.take()
            && let Some(journal) = self.find_mut(found.writer)
        {
            journal.contents.roster = found.roster;
        }
    }

    pub(super) fn push(&mut self, journal: ArchivedJournal) {
        if self.archive.journals.len() >= MAX_ARCHIVED_JOURNALS {
            self.make_room();
        }
        self.archive.journals.push(journal);
    }

    /// Forgets a journal without entries if possible. The older ones then need an operator, because
    /// nothing shows any longer which revocations they depend on.
    fn make_room(&mut self) {
        let journals = &mut self.archive.journals;
        let index = journals.iter().position(|journal| !journal.has_entries);
        let index = index.unwrap_or(0);

        let removed = journals.remove(index);
        for older in journals.iter_mut().take(index) {
            older.is_exposed = true;
        }
        self.has_displaced |= removed.has_entries && removed.state == ArchiveState::Pending;
    }

    pub(super) fn find(&self, writer: Incarnation) -> Option<&ArchivedJournal> {
        let mut journals = self.archive.journals.iter();
        journals.find(|journal| journal.contents.writer == writer)
    }

    pub(super) fn find_mut(&mut self, writer: Incarnation) -> Option<&mut ArchivedJournal> {
        let mut journals = self.archive.journals.iter_mut();
        journals.find(|journal| journal.contents.writer == writer)
    }

    /// Records that the current journal has the revocations of this writer's whole set.
    pub(super) fn mark_merged(&mut self, writer: Incarnation) {
        let archive = &mut self.archive;
        archive
            .journals
            .retain(|journal| journal.contents.writer != writer);

        if archive.merged.len() >= MAX_MERGED_JOURNALS {
            archive.merged.remove(0);
        }
        archive.merged.push(writer);
    }

    pub(in crate::journal) fn discard_all(&mut self) {
        for journal in &mut self.archive.journals {
            journal.state = ArchiveState::Discarded;
        }
    }
}
