//! The session journal: a write-behind copy of the store, which is restored after all nodes have
//! stopped. The nodes determine the last processes to fail, as in Skeen (1985).
//!
//! The engine decides what to write and what to load. The host performs the I/O; see [`io`]. The
//! rules J1 to J14 are in `docs/internals/journal.md`.
//!
//! **Invariant.** A journal that lacks a complete revocation names a process whose journal has it,
//! directly or through other journals. No node loads a session before it has the revocations of
//! all these journals.
//!
//! **Differences.** Failure detection is unreliable here. A node that is cut off takes itself for
//! the last survivor, so a revocation is complete only if every peer has confirmed it.

pub(crate) mod archive;
pub(crate) mod io;
pub(crate) mod peer_state;
mod reports;
mod restore;
pub(crate) mod revocation;
mod shutdown;
pub(crate) mod status;
mod writer;

use castor_proto::journal::RestoreStage;
use castor_proto::ticket::TicketKey;

use crate::config::Micros;
use crate::timers::Timer;
use crate::{Engine, Output};
use archive::LateRestore;
use io::{JournalRequest, JournalResponse};
use restore::Restore;
use revocation::JournalWaits;
use shutdown::Shutdown;
use status::JournalOpenError;
use writer::{COMPACTION_PAUSE, JournalWriter};

/// Unused unless [`Config::has_journal`](crate::Config::has_journal) is set.
pub(crate) struct Journal {
    writer: JournalWriter,
    restore: Restore,
    archive: LateRestore,
    shutdown: Shutdown,
    waits: JournalWaits,
    report_sequence: u64,
}

impl Journal {
    pub(crate) fn new(now: Micros) -> Self {
        Self {
            writer: JournalWriter::default(),
            restore: Restore::new(now),
            archive: LateRestore::default(),
            shutdown: Shutdown::default(),
            waits: JournalWaits::default(),
            report_sequence: 0,
        }
    }

    pub(crate) fn record_change(&mut self, key: TicketKey, now: Micros) {
        self.writer.mark_dirty(key, now);
    }

    /// Restarts the timeouts, because neither the disk nor a peer could respond during a pause.
    pub(crate) fn on_pause(&mut self, now: Micros) {
        self.writer.record_progress(now);
        self.restore.waiting_since = now;
    }

    fn is_active(&self) -> bool {
        self.restore.stage == RestoreStage::Active
    }
}

impl Engine {
    pub(crate) fn open_journal(&mut self) {
        if !self.config.has_journal {
            return;
        }
        let request = self.journal.writer.open_first(self.now.mono);
        self.request_io(request);
        if self.config.may_start_alone {
            // An earlier engine in this process has served, so the store is newer than any journal.
            self.journal.writer.invalidate();
            self.journal.restore.has_donors = true;
            self.set_restore_stage(RestoreStage::Active);
        } else if !self.store.is_empty() {
            for key in (0..=u8::MAX).flat_map(|shard| self.store.keys_in(shard)) {
                self.journal.record_change(key, self.now.mono);
            }
        }
    }

    pub(crate) fn on_journal_response(&mut self, response: JournalResponse) {
        let now = self.now.mono;
        match response {
            JournalResponse::Opened(found) => self.on_journal_opened(found),
            JournalResponse::Entries { entries, percent } => {
                self.journal.writer.record_progress(now);
                if self.journal.writer.is_reading_archive() {
                    return self.on_archived_entries(entries);
                }
                return self.on_journal_entries(&entries, percent);
            }
            _ if self.journal.writer.is_reading_archive() => {
                self.journal.writer.on_loaded();
                self.on_archive_read(&response);
            }
            JournalResponse::Loaded | JournalResponse::Paused => {
                self.journal.writer.on_loaded();
                self.on_journal_loaded();
            }
            JournalResponse::Damaged => {
                self.journal.writer.on_loaded();
                self.on_journal_damaged();
            }
            JournalResponse::Written(outcome) => {
                self.journal.writer.on_written(outcome, now);
                self.on_header_written();
                if outcome.has_more_work {
                    self.timers.set(now + COMPACTION_PAUSE, Timer::Journal);
                }
            }
            JournalResponse::Failed { is_invalidated } => {
                self.journal.writer.on_failed(is_invalidated, now);
                self.on_journal_unreadable();
            }
            JournalResponse::Replaced => {
                self.journal
                    .writer
                    .on_open_failed(JournalOpenError::Replaced, now);
                self.on_journal_unreadable();
            }
        }
        self.poll_journal();
        self.recheck_bootstrap();
    }

    /// Starts the I/O that is due, and tells peers and waiting commands about any progress.
    pub(crate) fn poll_journal(&mut self) {
        if self.config.has_journal {
            self.track_restore_majority();
            self.advance_late_restore();
            self.advance_shutdown();

            self.write_journal();
            self.load_journal();
            self.read_archive();

            self.publish_late_restore();
            self.send_journal_reports();
            self.finish_journal_waits();
        }
    }

    fn request_io(&mut self, request: JournalRequest) {
        self.outputs.push_back(Output::Journal(Box::new(request)));
    }
}
