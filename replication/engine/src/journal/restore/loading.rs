//! Reads the journal's header and sections, and handles a disk that fails meanwhile.

use castor_proto::delta::Entry;
use castor_proto::journal::{JournalHeader, RestorePolicy, RestoreStage};

use crate::config::{MS, Micros};
use crate::{
    Engine, FoundJournal, JournalOpenError, JournalSection, RestoreStatus, SkipReason,
    StoredJournal,
};

/// A restore gives up on a disk that is stalled for this long.
const READ_TIMEOUT: Micros = 30_000 * MS;

impl Engine {
    pub(in crate::journal) fn on_journal_opened(&mut self, found: FoundJournal) {
        let mut stored = StoredJournal {
            header: JournalHeader::default(),
            archive: None,
            has_lost_archive: false,
            has_entries: false,
            is_complete: true,
        };
        match found {
            FoundJournal::Journal(found) => stored = *found,
            FoundJournal::Nothing => {}
            FoundJournal::Damaged => self.record_damage(),
            FoundJournal::Unreadable(error) => {
                let error = JournalOpenError::Unreadable(error);
                self.journal.writer.on_open_failed(error, self.now.mono);
                return self.on_journal_unreadable();
            }
            FoundJournal::DiscardOrder => {
                self.raise_restore_policy(RestorePolicy::Discard);
                self.journal.restore.status = Some(RestoreStatus::Skipped(SkipReason::Discarded));
                self.report_restore();
            }
        }

        let has_lost_header = !stored.is_complete && stored.header == JournalHeader::default();
        if has_lost_header || stored.has_lost_archive {
            self.record_damage();
        }

        // A rewrite was interrupted. Its entries are better than none, if an operator wants them.
        if stored.has_entries && stored.header.contents.is_none() {
            stored.header.contents = Some(self.describe_anonymous(stored.header.serving_since));
            stored.is_complete = false;
        }

        self.journal.writer.on_opened(stored);
        self.journal.restore.header = self.journal.writer.inherited.clone();
        if self.journal.restore.policy == RestorePolicy::Discard {
            self.journal.writer.archive.discard_all();
        }
    }

    /// Offers the journal once it records this process's start. The peers then add the process to
    /// their rosters, and without that record a crash would leave no set closed.
    pub(in crate::journal) fn on_header_written(&mut self) {
        if self.journal.restore.stage == RestoreStage::Opening {
            self.set_restore_stage(RestoreStage::Waiting);
        }
    }

    /// Requests the section that the current stage needs.
    pub(in crate::journal) fn load_journal(&mut self) {
        let (restore, writer) = (&mut self.journal.restore, &mut self.journal.writer);
        let section = restore.wanted_section();
        let is_timed_out = writer.stalled_for(self.now.mono) >= Some(READ_TIMEOUT);
        if (is_timed_out && restore.stage == RestoreStage::Opening)
            || (section.is_some() && (is_timed_out || writer.inherited.contents.is_none()))
        {
            writer.invalidate();
            return self.on_journal_unreadable();
        }
        if let Some(request) = section.and_then(|section| writer.load(section, self.now.mono)) {
            restore.loading = section;
            self.request_io(request);
        }
    }

    pub(in crate::journal) fn on_journal_entries(&mut self, entries: &[Entry], percent: u8) {
        let Some(section) = self.journal.restore.loading else {
            return;
        };
        // Anti-entropy may skip the tombstones of tickets that are about to expire.
        let min_expiry = self.ticket_time() + 3 * self.config.tolerance_ms;
        for entry in entries {
            let is_wanted = entry.destroyed.is_some()
                || (entry.hard_expiry > min_expiry && !self.store.is_destroyed(&entry.key));
            if is_wanted && let Some(body) = self.validate_delta(entry) {
                // This bypasses `apply`, because the entry need not be written again.
                if self
                    .indexed
                    .join(entry, body, self.now.mono)
                    .newly_destroyed
                {
                    self.record_pending_logout(entry);
                }
                self.journal.restore.tickets += u64::from(entry.destroyed.is_none());
            }
        }
        if section == JournalSection::Sessions {
            let tickets = self.journal.restore.tickets;
            self.journal.restore.status = Some(RestoreStatus::Loading { tickets, percent });
        }
        match section {
            _ if !self.exceeds_own_memory() => {}
            // Keep the journal for a start with more memory. The peers need not wait for that.
            JournalSection::Sessions => {
                self.journal.restore.is_out_of_memory = true;
                self.journal.restore.status = None;
                self.set_restore_stage(RestoreStage::Skipped);
            }
            // The peers must not take a part of the revocations for all of them.
            JournalSection::Revocations => {
                self.journal.writer.invalidate();
                self.on_journal_unreadable();
            }
        }
    }

    pub(in crate::journal) fn on_journal_loaded(&mut self) {
        match self.journal.restore.loading.take() {
            Some(JournalSection::Revocations) => self.set_restore_stage(RestoreStage::Merging),
            Some(JournalSection::Sessions) => self.finish_loading(),
            None => {}
        }
    }

    pub(in crate::journal) fn on_journal_damaged(&mut self) {
        match self.journal.restore.loading.take() {
            Some(JournalSection::Revocations) => self.journal.writer.set_aside(false),
            Some(JournalSection::Sessions) => self.record_damage(),
            None => return,
        }
        self.journal.writer.invalidate();
        self.on_journal_unreadable();
    }

    pub(in crate::journal) fn on_journal_unreadable(&mut self) {
        match self.journal.restore.stage {
            RestoreStage::Opening | RestoreStage::Waiting | RestoreStage::LoadingRevocations => {
                self.withdraw_journal(SkipReason::Unreadable);
                self.set_restore_stage(RestoreStage::Waiting);
            }
            RestoreStage::LoadingSessions => self.finish_loading(),
            _ => {}
        }
    }

    fn finish_loading(&mut self) {
        self.set_restore_stage(RestoreStage::Loaded);
        self.journal.restore.has_loaded = true;
        self.journal.restore.status = Some(RestoreStatus::Restored {
            tickets: self.journal.restore.tickets,
            is_complete: self.journal.writer.inherited.contents.is_some(),
        });
        self.report_restore();
    }
}
