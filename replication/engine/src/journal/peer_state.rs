//! The state of the exchange of journal reports with one peer.

use castor_proto::archive::{ArchiveReport, JournalArchive};
use castor_proto::journal::{JournalHealth, JournalReport, RestoreStage};
use castor_proto::time::TicketTime;

use crate::config::Micros;

/// What this node knows about a peer's journal.
#[derive(Debug, Default)]
pub(crate) struct PeerJournal {
    /// `None` until gossip or a report has arrived.
    pub(crate) exists: Option<bool>,
    pub(super) report: Option<JournalReport>,
    pub(super) received_at: Micros,
    /// The highest [`JournalReport::confirmed`] so far.
    pub(super) confirmed: Option<u64>,
    pub(super) sent: Option<ReportSummary>,
    pub(super) sent_at: Micros,
    /// `None` until gossip or a report about its archive has arrived.
    pub(crate) has_archive: Option<bool>,
    pub(super) archive_report: Option<ArchiveReport>,
    /// Whether the cluster has restored or discarded the sessions since that report arrived.
    pub(super) is_pending_outdated: bool,
    /// The version of the report that brought its current archive.
    pub(super) archive_version: u64,
    /// The value that `archive_version` had when the last finished comparison began.
    pub(super) compared_version: Option<u64>,
}

impl PeerJournal {
    /// Returns its archive, once its store has all revocations from there.
    pub(super) fn archive(&self) -> Option<&JournalArchive> {
        self.archive_report.as_ref()?.archive.as_ref()
    }

    pub(super) fn stage(&self) -> Option<RestoreStage> {
        self.report.as_ref().map(|report| report.stage)
    }

    pub(super) fn ticket_time(&self) -> Option<TicketTime> {
        self.report.as_ref()?.offer.as_ref()?.ticket_time
    }

    pub(super) fn health(&self) -> Option<JournalHealth> {
        self.report.as_ref().map(|report| report.health)
    }
}

/// The parts of a report whose change is sent at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReportSummary {
    pub(super) stage: RestoreStage,
    pub(super) health: JournalHealth,
    pub(super) is_confirming: bool,
    pub(super) archive_version: u64,
}
