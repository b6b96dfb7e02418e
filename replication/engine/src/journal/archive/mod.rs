//! The late restore: sessions from journals that were set aside join a serving cluster (rules J10
//! to J14).
//!
//! As at the start, each node decides about its own journals. It needs the archives of its peers to
//! tell that the set is closed, and then a comparison with each peer to have their revocations.

pub(crate) mod closed_set;
pub(super) mod list;
mod orders;
mod reading;
mod reports;
pub(crate) mod status;
pub(super) mod times;

use std::collections::BTreeMap;

use castor_proto::archive::{ArchiveOrder, ArchiveReport, ArchiveState, ArchivedJournal};
use castor_proto::delta::Entry;
use castor_proto::ids::{Incarnation, Member};
use castor_proto::journal::{JournalContents, RestorePolicy, RestoreStage};
use castor_proto::ticket::TicketKind;
use castor_proto::time::{TicketTime, WallMs};

use crate::Engine;
use crate::config::Micros;
use crate::membership::peers::Peer;
use closed_set::ArchiveGaps;
use reading::ArchiveRead;
use status::{LateRestoreStatus, SessionLoss};
use times::LONG_DOWNTIME_MS;

/// The state of the late restore that is not stored.
#[derive(Default)]
pub(super) struct LateRestore {
    progress: BTreeMap<Incarnation, ArchiveProgress>,
    read: Option<ArchiveRead>,
    /// The replaced sessions of each journal. Their bodies keep tokens valid, so they wait with the
    /// live sessions.
    replaced: BTreeMap<Incarnation, Vec<Entry>>,
    /// Whether a closed set waits for comparisons with the peers.
    awaits_comparisons: bool,
    orders: Vec<ArchiveOrder>,
    restored: u64,
    loss: Option<(SessionLoss, Micros)>,
    /// What the peers and the operator were told last.
    pub(super) report: ArchiveReport,
    pub(super) status: LateRestoreStatus,
}

/// What this process has done with an archived journal.
#[derive(Debug, Clone, Copy, Default)]
struct ArchiveProgress {
    /// The shift with which its revocations were merged.
    revocations: Option<u64>,
    survey: Option<Survey>,
    /// The count of the last survey, which is reported until the next one has finished.
    last_missing: u64,
    /// Whether the store has all that is needed of it, and the revocations of its whole set.
    is_closed: bool,
    /// The write that stores what was merged last.
    write: Option<u64>,
    has_failed: bool,
    /// The kind of ticket for which there was no room.
    refused_kind: Option<TicketKind>,
    retry_at: Micros,
}

/// The result of reading the sessions of a journal.
#[derive(Debug, Clone, Copy)]
struct Survey {
    shift_ms: i64,
    /// How many of them the cluster lacks.
    missing: u64,
    valid_until: Micros,
}

impl Engine {
    /// Decides about the predecessor's journal when this process begins to serve.
    pub(super) fn archive_inherited_journal(&mut self) {
        let now = self.ticket_time();
        let is_loaded = self.journal.restore.stage == RestoreStage::Loaded;
        let writer = &mut self.journal.writer;

        // After a long downtime, sessions may have been left out only because the clocks are ahead.
        let is_whole =
            |it: &mut JournalContents| is_loaded && now <= it.written_at + LONG_DOWNTIME_MS;
        match writer.inherited.contents.take_if(is_whole) {
            Some(contents) => writer.archive.mark_merged(contents.writer),
            None => writer.discard(),
        }
        writer.archive.stop.clear();

        if self.journal.restore.policy == RestorePolicy::Discard {
            self.record_discard();
        }
    }

    /// Describes entries whose writer is unknown, or a moment without any entries.
    pub(super) fn describe_anonymous(&mut self, written_at: TicketTime) -> JournalContents {
        let id = u128::from(self.random.u64()) << 64 | u128::from(self.random.u64());
        JournalContents {
            writer: Incarnation(id.to_le_bytes()),
            roster: Vec::new(),
            written_at,
            written_wall: WallMs::ZERO,
        }
    }

    /// Takes the next step for each archived journal, except for reading it.
    pub(super) fn advance_late_restore(&mut self) {
        if !self.journal.is_active() {
            return;
        }
        self.record_serving_without_archive();
        self.follow_orders();

        self.journal.archive.awaits_comparisons = false;
        if self.is_serving() {
            for journal in self.journal.writer.archive.journals.clone() {
                self.advance_archived(&journal);
            }
        }

        let archive = &self.journal.writer.archive;
        let LateRestore {
            progress, replaced, ..
        } = &mut self.journal.archive;
        progress.retain(|writer, _| archive.find(*writer).is_some());
        replaced.retain(|writer, _| archive.kept_writers().any(|kept| kept == *writer));
    }

    /// Notes when, and under which risks, this node serves without the archived sessions.
    fn record_serving_without_archive(&mut self) {
        let now = self.ticket_time();
        let is_legacy = |peer: &Peer| peer.journal.has_archive == Some(false) && peer.is_serving();
        let has_legacy_peer = self.reached_peers().any(is_legacy);

        let archive = &mut self.journal.writer.archive;
        archive.restore_found_roster();
        archive.legacy_serving_since = archive.legacy_serving_since.min(now);

        for journal in &mut archive.journals {
            let contents = &mut journal.contents;
            if journal.set_aside_at == TicketTime::ZERO {
                journal.set_aside_at = now;
            }
            if contents.written_wall == WallMs::ZERO {
                contents.written_wall = self.store.to_wall_time(contents.written_at);
            }
            // With a time from a clock that was ahead, it would discard later journals too.
            if journal.state == ArchiveState::Discarded {
                contents.written_at = contents.written_at.min(now);
                contents.written_wall = contents.written_wall.min(self.store.to_wall_time(now));
            }

            // A revocation record from an earlier time would not apply to the journal's sessions.
            let is_behind = now + self.config.tolerance_ms < contents.written_at;
            let progress = self.journal.archive.progress.get(&contents.writer);
            let survey = progress.and_then(|progress| progress.survey);
            match survey.map(|survey| survey.missing) {
                _ if !journal.has_entries || journal.state != ArchiveState::Pending => {}
                Some(0) => journal.is_exposed = false,
                _ => journal.is_exposed |= is_behind || has_legacy_peer,
            }
        }
    }

    fn advance_archived(&mut self, journal: &ArchivedJournal) {
        let writer = journal.contents.writer;
        let missing = self.count_missing(journal);
        let gaps = self.find_gaps(journal);

        if gaps.is_discarded && journal.state == ArchiveState::Pending {
            return self.set_archive_state(writer, ArchiveState::Discarded);
        }
        if journal.state == ArchiveState::Restored && missing > Some(0) {
            return self.set_archive_state(writer, ArchiveState::Pending);
        }

        let progress = self.progress_of(journal);
        let is_open = matches!(
            journal.state,
            ArchiveState::Pending | ArchiveState::Approved
        );
        let wants_revocations = is_open
            && gaps == ArchiveGaps::default()
            && (missing != Some(0) || !progress.is_closed);
        if wants_revocations && self.compare_archives() && missing == Some(0) {
            let progress = self.journal.archive.progress.entry(writer).or_default();
            progress.is_closed = true;
            progress.write = None;
        }

        if missing == Some(0) && self.has_revocations_of(journal) {
            self.release_archived(journal);
        }
    }

    fn set_archive_state(&mut self, writer: Incarnation, state: ArchiveState) {
        if let Some(journal) = self.journal.writer.archive.find_mut(writer) {
            journal.state = state;
        }
        if let Some(progress) = self.journal.archive.progress.get_mut(&writer) {
            progress.is_closed = false;
            progress.retry_at = 0;
        }
    }

    /// Drops what is no longer needed of a journal, once the current one has it.
    fn release_archived(&mut self, journal: &ArchivedJournal) {
        let writer = journal.contents.writer;
        let progress = self.journal.archive.progress.entry(writer).or_default();
        let request_sync = || self.journal.writer.request_sync(None);
        let write = *progress.write.get_or_insert_with(request_sync);
        let is_closed = progress.is_closed || journal.state == ArchiveState::Restored;
        if !self.journal.writer.is_synced(write) || self.journal.archive.read.is_some() {
            return;
        }

        let is_kept = journal.has_entries
            && journal.state != ArchiveState::Discarded
            && self.is_downtime_in_doubt(journal);
        let archive = &mut self.journal.writer.archive;
        if is_closed && !is_kept {
            archive.mark_merged(writer);
        } else if let Some(journal) = archive.find_mut(writer) {
            journal.has_entries = is_kept;
            if is_closed {
                journal.state = ArchiveState::Restored;
            }
        }
    }

    fn progress_of(&self, journal: &ArchivedJournal) -> ArchiveProgress {
        let progress = self.journal.archive.progress.get(&journal.contents.writer);
        progress.copied().unwrap_or_default()
    }

    /// Returns whether the store has the revocations of this node's whole archive.
    fn has_all_revocations(&self) -> bool {
        let writer = &self.journal.writer;
        let mut journals = writer.archive.journals.iter();
        self.journal.is_active()
            && writer.is_open
            && journals.all(|journal| self.has_revocations_of(journal))
    }

    /// Returns whether the sessions of a journal may join the cluster now.
    fn may_restore(&self, journal: &ArchivedJournal) -> bool {
        let is_allowed = match journal.state {
            ArchiveState::Approved => true,
            ArchiveState::Pending => {
                self.compute_shift(journal).is_plausible
                    && self.find_gaps(journal) == ArchiveGaps::default()
            }
            ArchiveState::Discarded | ArchiveState::Restored => false,
        };
        let refused_kind = self.progress_of(journal).refused_kind;
        let has_room = refused_kind.is_none_or(|kind| self.has_room_to_restore(kind));

        has_room && is_allowed && self.has_compared_archives() && self.may_share_sessions()
    }

    /// Returns whether the journal on disk names every peer that would get a restored session, as
    /// rule J8 demands of a donor.
    fn may_share_sessions(&self) -> bool {
        let is_named = self
            .list_roster_peers()
            .all(|peer| self.journal_depends_on(peer));

        self.is_serving()
            && !self.journal.shutdown.is_announced()
            && (is_named || self.journal_health().is_faulty())
    }

    /// Starts the comparisons that are missing, and returns whether all have finished.
    fn compare_archives(&mut self) -> bool {
        self.journal.archive.awaits_comparisons = true;
        let due = self
            .reached_peers()
            .filter(|peer| self.needs_comparison(peer));
        let due: Vec<Member> = due.map(|peer| peer.member.clone()).collect();

        for peer in &due {
            self.compare_with(peer);
        }
        self.has_compared_archives()
    }

    fn has_compared_archives(&self) -> bool {
        let is_missing = |peer: &Peer| self.is_archive_awaited(peer) || self.needs_comparison(peer);
        self.has_all_revocations() && !self.reached_peers().any(is_missing)
    }

    fn needs_comparison(&self, peer: &Peer) -> bool {
        let journal = &peer.journal;
        peer.is_serving() && journal.compared_version != Some(journal.archive_version)
    }

    /// Returns the version of a peer's archive, if a late restore needs a comparison with it.
    pub(crate) fn awaited_archive_version(&self, peer: &Member) -> Option<u64> {
        let peer = self.peers.by_member(peer)?;
        (self.journal.archive.awaits_comparisons && self.needs_comparison(peer))
            .then_some(peer.journal.archive_version)
    }

    pub(crate) fn on_archive_compared(&mut self, peer: &Member, version: u64) {
        if let Some(peer) = self.peers.by_member_mut(peer) {
            peer.journal.compared_version = Some(version);
        }
        self.poll_journal();
    }
}
