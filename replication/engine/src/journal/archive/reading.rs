//! Reads archived journals into the store of a serving node.
//!
//! Revocations can only end access, so they are merged from a journal of any age (rule J10). So is
//! the state of a session that the cluster has anyway. Other sessions are only counted, until they
//! may be restored.

use castor_proto::archive::{ArchiveState, ArchivedJournal};
use castor_proto::delta::{DestroyReason, Entry};
use castor_proto::ids::Incarnation;
use castor_proto::ticket::TicketKind;

use super::times::{TimeShift, shift_entry};
use super::{ArchiveProgress, Survey};
use crate::config::{MS, Micros};
use crate::journal::archive::status::SessionLoss;
use crate::store::apply::MAX_TICKET_LIFETIME_MS;
use crate::{
    Engine, EngineEvent, JournalRequest, JournalResponse, JournalSection, REVOCATION_KIND,
};

/// The delay after a read has failed, or has found no room for the sessions.
const RETRY_DELAY: Micros = 10_000 * MS;

/// Pending sessions are counted again after this long, because they expire.
const SURVEY_INTERVAL: Micros = 3_600_000 * MS;

/// One pass over a section of an archived journal.
pub(super) struct ArchiveRead {
    writer: Incarnation,
    section: JournalSection,
    shift: TimeShift,
    /// Whether the sessions that the cluster lacks may join it.
    is_restoring: bool,
    restored: u64,
    missing: u64,
    refused_kind: Option<TicketKind>,
}

impl Engine {
    /// Starts or continues a read, if the disk is free.
    pub(in crate::journal) fn read_archive(&mut self) {
        if !self.journal.is_active() || !self.journal.writer.is_idle() {
            return;
        }

        let request = if self.journal.archive.read.is_some() {
            JournalRequest::ContinueLoad
        } else if let Some(read) = self.find_due_read() {
            let request = JournalRequest::LoadArchived(read.writer, read.section);
            self.journal.archive.read = Some(read);
            request
        } else {
            return;
        };
        self.journal.writer.start_archive_read(self.now.mono);
        self.request_io(request);
    }

    /// Returns whether revocations are still to be read. Those of a failing disk do not count.
    pub(in crate::journal) fn has_unread_revocations(&self) -> bool {
        let mut journals = self.journal.writer.archive.journals.iter();
        journals.any(|journal| {
            !self.has_revocations_of(journal) && !self.progress_of(journal).has_failed
        })
    }

    pub(super) fn has_revocations_of(&self, journal: &ArchivedJournal) -> bool {
        let wanted_ms = self.compute_shift(journal).forward_ms();
        let is_near = |read_ms: u64| read_ms.abs_diff(wanted_ms) <= self.config.tolerance_ms;

        let progress = self.progress_of(journal);

        !journal.has_entries
            || (journal.state == ArchiveState::Restored && wanted_ms == 0)
            || (journal.state == ArchiveState::Discarded && progress.has_failed)
            || progress.revocations.is_some_and(is_near)
    }

    /// Returns the number of its sessions that the cluster lacks, if that is known.
    pub(super) fn count_missing(&self, journal: &ArchivedJournal) -> Option<u64> {
        let shift = self.effective_shift(journal);
        let is_settled = match journal.state {
            ArchiveState::Discarded => true,
            ArchiveState::Restored => shift.forward_ms() == 0,
            ArchiveState::Pending | ArchiveState::Approved => false,
        };
        if is_settled || !journal.has_entries {
            return Some(0);
        }

        let survey = self.progress_of(journal).survey?;
        (survey.shift_ms.abs_diff(shift.by_ms) <= self.config.tolerance_ms)
            .then_some(survey.missing)
    }

    /// An implausible shift is not applied, so that a wrong clock makes no session seem expired.
    fn effective_shift(&self, journal: &ArchivedJournal) -> TimeShift {
        let shift = self.compute_shift(journal);
        if shift.is_plausible || journal.state == ArchiveState::Approved {
            shift
        } else {
            TimeShift::default()
        }
    }

    fn find_due_read(&self) -> Option<ArchiveRead> {
        let start = |journal: &ArchivedJournal, section| ArchiveRead {
            writer: journal.contents.writer,
            section,
            shift: self.effective_shift(journal),
            is_restoring: section == JournalSection::Sessions && self.may_restore(journal),
            restored: 0,
            missing: 0,
            refused_kind: None,
        };
        let journals = self.journal.writer.archive.journals.iter();
        let mut due = journals.filter(|it| self.now.mono >= self.progress_of(it).retry_at);

        if let Some(journal) = due.clone().find(|it| !self.has_revocations_of(it)) {
            return Some(start(journal, JournalSection::Revocations));
        }

        let needs_read = |journal: &&ArchivedJournal| match self.count_missing(journal) {
            None => true,
            Some(0) => false,
            Some(_) => {
                let survey = self.progress_of(journal).survey;
                self.may_restore(journal)
                    || survey.is_some_and(|it| self.now.mono >= it.valid_until)
            }
        };
        let can_read = self.is_serving() && self.has_all_revocations();
        let journal = due.rfind(|journal| can_read && needs_read(journal))?;
        Some(start(journal, JournalSection::Sessions))
    }

    pub(in crate::journal) fn on_archived_entries(&mut self, entries: Vec<Entry>) {
        let Some(mut read) = self.journal.archive.read.take() else {
            return;
        };

        if read.section == JournalSection::Revocations {
            for entry in entries {
                if entry.destroyed == Some(DestroyReason::Replaced)
                    && entry.body.is_some()
                    && !self.store.has_body(&entry.key)
                {
                    let replaced = self.journal.archive.replaced.entry(read.writer);
                    replaced.or_default().push(entry.clone());
                }
                self.merge_tombstone(entry, read.shift.forward_ms());
            }
        } else {
            // A peer may have joined, or an operator may have discarded the journal.
            let journal = self.journal.writer.archive.find(read.writer);
            read.is_restoring &= journal.is_some_and(|it| it.state != ArchiveState::Discarded)
                && self.may_share_sessions();
            if read.is_restoring {
                let replaced = self.journal.archive.replaced.remove(&read.writer);
                for entry in replaced.into_iter().flatten() {
                    self.merge_ended_session(entry, &read);
                }
            }
            for entry in entries {
                self.merge_session(entry, &mut read);
            }
        }
        self.journal.archive.read = Some(read);
    }

    fn merge_tombstone(&mut self, mut tombstone: Entry, shift_ms: u64) {
        // A node that has the session has its body. The others would only fill their memory.
        if tombstone.kind != REVOCATION_KIND {
            tombstone.body = None;
            tombstone.services.clear();
        }
        if shift_ms > 0 {
            let latest = self.ticket_time() + MAX_TICKET_LIFETIME_MS;
            tombstone.hard_expiry = (tombstone.hard_expiry + shift_ms).min(latest);
        }

        if tombstone.destroyed.is_some() {
            self.publish_if_new(tombstone);
        }
    }

    fn merge_session(&mut self, entry: Entry, read: &mut ArchiveRead) {
        if self.store.has_body(&entry.key) {
            return self.merge_known_session(entry);
        }
        if self.store.is_destroyed(&entry.key) {
            return self.merge_ended_session(entry, read);
        }
        let Some(entry) = self.translate_session(entry, read) else {
            return;
        };

        let has_room = self.has_room_to_restore(entry.kind);
        if !has_room {
            read.refused_kind = Some(entry.kind);
        }

        if read.is_restoring && has_room {
            read.restored += 1;
            self.publish(entry);
        } else {
            read.missing += 1;
            let revocations = self.store.revocations();
            revocations.record_pending_session(entry.hard_expiry);
        }
    }

    /// Adds later uses, visits and refresh tokens. The lifetime stays as the cluster has it.
    fn merge_known_session(&mut self, mut entry: Entry) {
        if let Some(stored) = self.store.outline(&entry.key) {
            entry.hard_expiry = stored.hard_expiry;
            entry.body = None;
            entry.last_used = entry.last_used.min(self.ticket_time());
            self.publish_if_new(entry);
        }
    }

    /// Completes a tombstone that was written without the session. Its services get their logout
    /// requests, unless a later login has only replaced it.
    fn merge_ended_session(&mut self, entry: Entry, read: &ArchiveRead) {
        let Some(mut ended) = self.store.entry(&entry.key) else {
            return;
        };
        if ended.destroyed == Some(DestroyReason::Replaced) {
            if read.is_restoring
                && let Some(entry) = self.translate_session(entry, read)
            {
                ended.join(&entry);
                self.publish_if_new(ended);
            }
            return;
        }

        ended.join(&entry);
        if ended.pending_logouts().next().is_some() && self.validate_delta(&ended).is_some() {
            self.publish(ended.clone());
            let me = self.config.me.clone();
            self.record_logout_owner(ended.key, &me);
            self.emit(EngineEvent::DeliverLogout {
                entry: Box::new(ended),
            });
        }
    }

    /// Returns the session in the cluster's ticket time, unless it has expired.
    fn translate_session(&self, entry: Entry, read: &ArchiveRead) -> Option<Entry> {
        // Anti-entropy may skip the tombstones of tickets that are about to expire.
        let min_expiry = self.ticket_time() + 3 * self.config.tolerance_ms;

        // The cluster may have served such a session, ended it, and dropped its tombstone.
        let resumed_at = self.resumed_at(self.journal.writer.archive.find(read.writer)?);
        if read.shift.by_ms > 0 && (resumed_at..=min_expiry).contains(&entry.hard_expiry) {
            return None;
        }

        let entry = shift_entry(entry, read.shift.by_ms)?;
        let is_live = entry.body.is_some()
            && entry.hard_expiry > min_expiry
            && self.validate_delta(&entry).is_some();
        is_live.then_some(entry)
    }

    fn publish_if_new(&mut self, entry: Entry) {
        let stored = self.store.entry(&entry.key);
        let is_new = stored.is_none_or(|mut stored| stored.join(&entry).changed);
        if is_new && self.validate_delta(&entry).is_some() {
            self.publish(entry);
        }
    }

    /// Handles the last response to a request that reads the archive.
    pub(in crate::journal) fn on_archive_read(&mut self, response: &JournalResponse) {
        if matches!(response, JournalResponse::Paused) {
            return;
        }
        let Some(read) = self.journal.archive.read.take() else {
            return;
        };
        self.journal.archive.restored += read.restored;

        let now = self.now.mono;
        let progress = self
            .journal
            .archive
            .progress
            .entry(read.writer)
            .or_default();
        progress.has_failed = matches!(response, JournalResponse::Failed { .. });
        progress.refused_kind = read.refused_kind;
        progress.write = None;
        if progress.has_failed || read.refused_kind.is_some() {
            progress.retry_at = now + RETRY_DELAY;
        }
        if progress.has_failed {
            return;
        }

        let is_damaged = matches!(response, JournalResponse::Damaged);
        if read.section == JournalSection::Revocations {
            progress.revocations = Some(read.shift.forward_ms());
            if let Some(journal) = self.journal.writer.archive.find_mut(read.writer) {
                journal.is_complete &= !is_damaged;
            }
            return;
        }

        if record_survey(progress, &read, now) {
            self.record_loss(SessionLoss::Expired);
        }
        if is_damaged {
            self.record_damage();
        }
    }
}

/// Returns whether the last pending sessions have expired.
fn record_survey(progress: &mut ArchiveProgress, read: &ArchiveRead, now: Micros) -> bool {
    progress.last_missing = read.missing;
    let before = progress.survey.replace(Survey {
        shift_ms: read.shift.by_ms,
        missing: read.missing,
        valid_until: now + SURVEY_INTERVAL,
    });

    let was_pending = before.is_some_and(|before| before.missing > 0 && now >= before.valid_until);
    was_pending && read.missing == 0 && !read.is_restoring
}
