//! Exchanges [`JournalReport`]s. They go only to peers that have a journal, because an older
//! release cannot decode them.

use castor_proto::ids::Member;
use castor_proto::journal::{JournalHealth, JournalReport, RestoreStage};
use castor_proto::message::PeerMessage;

use super::peer_state::ReportSummary;
use crate::Engine;
use crate::config::{MS, Micros};
use crate::membership::peers::Peer;

/// How often an unchanged report is repeated, while both nodes are active and otherwise.
const ACTIVE_INTERVAL: Micros = 5_000 * MS;
const STARTING_INTERVAL: Micros = 200 * MS;

/// Limits the repeated reports of a starting node in a large cluster.
const STARTING_INTERVAL_PER_PEER: Micros = 50 * MS;

impl Engine {
    pub(crate) fn on_journal_report(&mut self, from: &Member, report: JournalReport) {
        let Some(peer) = self.peers.by_member_mut(from) else {
            return;
        };
        let journal = &mut peer.journal;
        let had_time = journal.ticket_time().is_some();
        journal.exists = Some(true);
        journal.confirmed = journal.confirmed.max(report.confirmed);
        let is_newer = |known: &JournalReport| known.sequence < report.sequence;
        if journal.report.as_ref().is_none_or(is_newer) {
            journal.report = Some(report);
            journal.received_at = self.now.mono;
        }
        let peer_is_opening =
            journal.stage() == Some(RestoreStage::Opening) && !peer.outbound.has_subscribed;

        // The peer's ticket time has jumped. With the old offset, its host's clock would be misread.
        if let Some(time) = journal.ticket_time().filter(|_| !had_time) {
            self.clock
                .record_offset(&from.node, time, false, peer.srtt, self.now);
            self.check_clocks();
        }

        // It subscribes only after a write, and no login may wait for that.
        if peer_is_opening && let Some(peer) = self.peers.by_member_mut(from) {
            peer.lagging = true;
            self.release_waits(from);
        }
        self.finish_journal_waits();
        self.recheck_bootstrap();
    }

    pub(super) fn send_journal_reports(&mut self) {
        let health = self.journal_health();
        let is_due = |peer: &&Peer| {
            let are_active = self.journal.is_active()
                && peer.journal.stage() == Some(RestoreStage::Active)
                && !self.journal.shutdown.is_announced();
            let interval = if are_active {
                ACTIVE_INTERVAL
            } else {
                STARTING_INTERVAL.max(STARTING_INTERVAL_PER_PEER * self.peers.len() as u64)
            };
            peer.journal.sent != Some(self.summarize_report(&peer.member, health))
                || peer.journal.sent_at < peer.linked_at
                || self.now.mono >= peer.journal.sent_at + interval
        };
        let due = self.peers.iter().filter(is_due);
        for member in due.map(|peer| peer.member.clone()).collect::<Vec<_>>() {
            self.send_journal_report(&member);
        }
    }

    pub(crate) fn send_journal_report(&mut self, to: &Member) {
        let understands = |peer: &Peer| peer.is_reachable() && peer.journal.exists == Some(true);
        if !self.config.has_journal || !self.peers.by_member(to).is_some_and(understands) {
            return;
        }
        let summary = self.summarize_report(to, self.journal_health());
        let offer = self.restore_offer();
        let Some(peer) = self.peers.by_member_mut(to) else {
            return;
        };
        peer.journal.sent = Some(summary);
        peer.journal.sent_at = self.now.mono;
        self.journal.report_sequence += 1;
        let report = JournalReport {
            sequence: self.journal.report_sequence,
            stage: summary.stage,
            health: summary.health,
            confirmed: summary.is_confirming.then_some(peer.inbound.applied),
            offer,
        };
        self.send(to, PeerMessage::Journal(Box::new(report)));
        self.send_archive_report(to);
    }

    fn summarize_report(&self, to: &Member, health: JournalHealth) -> ReportSummary {
        ReportSummary {
            stage: self.journal.restore.stage,
            health,
            is_confirming: self.journal_depends_on(to),
            archive_version: self.journal.archive.report.version,
        }
    }
}
