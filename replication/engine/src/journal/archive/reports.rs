//! Exchanges [`ArchiveReport`]s. They go only to peers that keep an archive, because an older
//! release cannot decode them.

use castor_proto::archive::{ArchiveReport, ArchiveState, ArchivedJournal, JournalArchive};
use castor_proto::ids::{Incarnation, Member};
use castor_proto::journal::JournalHealth;
use castor_proto::message::PeerMessage;

use super::closed_set::{ArchiveGaps, PresentArchive, find_archive_gaps};
use crate::Engine;
use crate::config::{MS, Micros};
use crate::membership::peers::Peer;

/// How long a late restore waits for a linked peer that is starting. It may have a later journal.
const STARTING_PEER_WAIT: Micros = 30_000 * MS;

impl Engine {
    pub(crate) fn on_archive_report(&mut self, from: &Member, report: ArchiveReport) {
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        let journal = &mut peer.journal;
        journal.has_archive = Some(true);
        journal.is_pending_outdated = false;
        let known = journal.archive_report.as_ref();
        if known.is_some_and(|known| known.version >= report.version) {
            return;
        }

        let has_finished = known.is_some_and(|known| has_finished(known, &report));
        if known.is_none_or(|it| it.archive != report.archive || it.shifts != report.shifts) {
            journal.archive_version = report.version;
        }
        journal.archive_report = Some(report);

        // The peer may have restored the sessions that are pending here.
        if has_finished {
            self.outdate_pending_reports();
            for progress in self.journal.archive.progress.values_mut() {
                progress.survey.take_if(|survey| survey.missing > 0);
            }
        }
        self.poll_journal();
    }

    pub(in crate::journal) fn send_archive_report(&mut self, to: &Member) {
        let peer = self.peers.by_member(to);
        if peer.is_some_and(|peer| peer.journal.has_archive == Some(true)) {
            let report = self.journal.archive.report.clone();
            self.send(to, PeerMessage::Archive(Box::new(report)));
        }
    }

    pub(super) fn update_archive_report(&mut self) {
        let writer = &self.journal.writer;
        let mut report = ArchiveReport {
            version: self.journal.archive.report.version,
            archive: self.has_all_revocations().then(|| writer.archive.clone()),
            is_durable: writer.finished_writes > 0,
            shifts: self.list_shifts(),
            never_served: writer.inherited.never_served.clone(),
            pending: self.describe_own_pending(),
            orders: self.journal.archive.orders.clone(),
            stopped_at: self.journal.shutdown.head(),
        };

        if has_finished(&self.journal.archive.report, &report) {
            self.outdate_pending_reports();
        }
        if report != self.journal.archive.report {
            report.version += 1;
            self.journal.archive.report = report;
        }
    }

    /// A dead peer cannot report that the sessions which it holds are no longer pending.
    pub(super) fn outdate_pending_reports(&mut self) {
        for peer in self.peers.iter_mut() {
            peer.journal.is_pending_outdated = true;
        }
    }

    fn list_shifts(&self) -> Vec<(Incarnation, u64)> {
        let progress = self.journal.archive.progress.iter();
        progress
            .filter_map(|(writer, progress)| Some((*writer, progress.revocations?)))
            .filter(|(_, shift_ms)| *shift_ms > 0)
            .collect()
    }

    /// Checks the set of one of this node's journals against the archives of the reached peers.
    pub(super) fn find_gaps(&self, journal: &ArchivedJournal) -> ArchiveGaps {
        if journal.state == ArchiveState::Approved {
            return ArchiveGaps::default();
        }

        let writer = &self.journal.writer;
        let shifts = self.list_shifts();
        let own = PresentArchive {
            process: &self.config.me,
            archive: &writer.archive,
            is_offered: true,
            never_served: &writer.inherited.never_served,
            shifts: &shifts,
            is_durable: writer.finished_writes > 0,
        };

        let empty = JournalArchive::default();
        let peers = self.reached_peers();
        let peers = peers.filter_map(|peer| self.read_peer_archive(peer, &empty));
        let archives: Vec<PresentArchive<'_>> = peers.chain([own]).collect();
        find_archive_gaps(journal, self.compute_shift(journal).forward_ms(), &archives)
    }

    /// A peer that keeps no archive can only stand for its running process.
    fn read_peer_archive<'a>(
        &self,
        peer: &'a Peer,
        empty: &'a JournalArchive,
    ) -> Option<PresentArchive<'a>> {
        // With another ticket time, either node may drop tombstones that the other needs.
        let offset = self.clock.offset(&peer.member.node)?;
        if !peer.is_serving() || offset.unsigned_abs() > self.config.tolerance_ms {
            return None;
        }

        let mut present = PresentArchive {
            process: &peer.member,
            archive: empty,
            is_offered: peer.journal.has_archive == Some(false),
            never_served: &[],
            shifts: &[],
            is_durable: false,
        };
        if let Some(report) = &peer.journal.archive_report
            && let Some(archive) = &report.archive
        {
            present.archive = archive;
            present.is_offered = true;
            present.never_served = &report.never_served;
            present.shifts = &report.shifts;
            present.is_durable = report.is_durable;
        }
        Some(present)
    }

    /// Returns whether a reached peer is expected to offer its archive soon.
    pub(super) fn is_archive_awaited(&self, peer: &Peer) -> bool {
        let is_stuck =
            peer.is_serving() && peer.journal.health().is_some_and(JournalHealth::is_faulty);
        let is_offered = self
            .read_peer_archive(peer, &JournalArchive::default())
            .is_some_and(|present| present.is_offered);

        !is_offered && !is_stuck && self.now.mono < peer.linked_at + STARTING_PEER_WAIT
    }
}

/// Returns whether sessions were pending on a node, and no longer are.
fn has_finished(before: &ArchiveReport, after: &ArchiveReport) -> bool {
    before.pending.as_ref().is_some_and(|it| it.tickets > 0) && after.pending.is_none()
}
