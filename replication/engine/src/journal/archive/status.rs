//! Tells operators which sessions are set aside or lost, and why.

use castor_proto::archive::{ArchiveState, ArchivedJournal, PendingRestore, RestoreObstacle};
use castor_proto::ids::NodeName;
use castor_proto::limits::MAX_MEMBERS;

use crate::config::{MS, Micros};
use crate::membership::peers::Peer;
use crate::{Engine, EngineEvent};

/// How long a loss is reported, unless an operator acknowledges it.
const LOSS_NOTICE: Micros = 24 * 3_600_000 * MS;

/// The sessions that are on a disk but not in the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LateRestoreStatus {
    /// What is pending on any node. It is also in progress for a moment after an ordinary restart.
    pub pending: Option<PendingRestore>,
    /// The nodes whose journals have the pending sessions.
    pub holders: Vec<NodeName>,
    /// The sessions and grants that this process has restored while it served.
    pub restored: u64,
    /// Why this node has lost sessions within the last day.
    pub loss: Option<SessionLoss>,
    /// Whether this node keeps sessions that would return if the clocks turned out to be ahead.
    pub is_downtime_in_doubt: bool,
    /// Whether this node cannot write its journal, which the next start may still restore.
    pub is_journal_outdated: bool,
}

/// Why sessions can no longer be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionLoss {
    /// No other node had a journal.
    #[error("the only journal was damaged")]
    Damaged,
    /// The restore was pending for too long.
    #[error("they expired while they were set aside")]
    Expired,
    /// The archive was full.
    #[error("too many journals were set aside")]
    Displaced,
}

impl Engine {
    pub(in crate::journal) fn record_damage(&mut self) {
        self.record_loss(SessionLoss::Damaged);
    }

    pub(super) fn record_loss(&mut self, loss: SessionLoss) {
        self.journal.archive.loss = Some((loss, self.now.mono));
    }

    /// Updates the report for the peers, and emits the status if it has changed.
    pub(in crate::journal) fn publish_late_restore(&mut self) {
        self.update_archive_report();
        self.update_loss();

        let peers = self.peers.iter();
        let peers = peers.filter_map(|peer| Some((&peer.member.node, find_pending(peer)?)));
        let own = self.journal.archive.report.pending.as_ref();
        let all = peers.chain(own.map(|pending| (&self.config.me.node, pending)));
        let pending = all.map(|(node, pending)| (node.clone(), pending.clone()));
        let (mut holders, pending): (Vec<_>, Vec<_>) = pending.unzip();
        holders.sort();

        let loss = self.journal.archive.loss.filter(|_| self.in_service());
        let mut journals = self.journal.writer.archive.journals.iter();
        let is_in_doubt = |it: &ArchivedJournal| it.has_entries && self.is_downtime_in_doubt(it);
        let status = LateRestoreStatus {
            pending: pending
                .into_iter()
                .reduce(combine)
                .or_else(|| self.describe_awaited()),
            holders,
            restored: self.journal.archive.restored,
            loss: loss.map(|(loss, _)| loss),
            is_downtime_in_doubt: journals.any(is_in_doubt),
            is_journal_outdated: self.journal.writer.is_outdated_on_disk(),
        };
        if status != self.journal.archive.status {
            self.journal.archive.status = status.clone();
            self.emit(EngineEvent::LateRestore(status));
        }
    }

    /// A peer that is starting may still turn out to have sessions.
    fn describe_awaited(&self) -> Option<PendingRestore> {
        let may_have_archive =
            |peer: &Peer| peer.journal.has_archive != Some(false) && self.is_archive_awaited(peer);
        if !self.journal.is_active() || !self.reached_peers().any(may_have_archive) {
            return None;
        }

        let known = self.journal.archive.status.pending.as_ref();
        let known = known.filter(|known| known.written_wall.is_none());
        Some(PendingRestore {
            tickets: 0,
            written_wall: None,
            since: known.map_or(self.ticket_time(), |known| known.since),
            obstacle: RestoreObstacle::InProgress,
        })
    }

    fn update_loss(&mut self) {
        if std::mem::take(&mut self.journal.writer.archive.has_displaced) {
            self.record_loss(SessionLoss::Displaced);
        }

        let has_copy = |peer: &Peer| {
            let archive = peer.journal.archive();
            archive.is_some_and(|it| it.kept_writers().next().is_some() || !it.merged.is_empty())
        };
        let is_replaced = self.journal.restore.has_donors || self.peers.iter().any(has_copy);
        let now = self.now.mono;
        self.journal.archive.loss.take_if(|(loss, since)| {
            (*loss == SessionLoss::Damaged && is_replaced) || now >= *since + LOSS_NOTICE
        });
    }

    pub(super) fn describe_own_pending(&self) -> Option<PendingRestore> {
        if !self.journal.is_active() {
            return None;
        }

        // If a peer was serving, it has the sessions, or will report that it needs this journal.
        let writer = &self.journal.writer;
        let unopened =
            (!writer.is_open && !self.journal.restore.has_donors).then(|| PendingRestore {
                tickets: 0,
                written_wall: None,
                since: writer.inherited.serving_since,
                obstacle: RestoreObstacle::AbsentJournals(vec![self.config.me.node.clone()]),
            });

        let journals = writer.archive.journals.iter();
        let archived = journals.filter_map(|journal| self.describe_pending(journal));
        archived.chain(unopened).reduce(combine)
    }

    fn describe_pending(&self, journal: &ArchivedJournal) -> Option<PendingRestore> {
        let missing = self.count_missing(journal);
        if missing == Some(0) {
            return None;
        }

        let progress = self.progress_of(journal);
        let obstacle = if progress.has_failed {
            RestoreObstacle::AbsentJournals(vec![self.config.me.node.clone()])
        } else if missing.is_none() && progress.last_missing == 0 {
            RestoreObstacle::InProgress
        } else {
            self.find_obstacle(journal)
        };
        Some(PendingRestore {
            tickets: missing.unwrap_or(progress.last_missing),
            written_wall: Some(journal.contents.written_wall),
            since: journal.set_aside_at,
            obstacle,
        })
    }

    fn find_obstacle(&self, journal: &ArchivedJournal) -> RestoreObstacle {
        let mut gaps = self.find_gaps(journal);
        for peer in self
            .reached_peers()
            .filter(|it| self.is_archive_awaited(it))
        {
            gaps.absent.remove(&peer.member.node);
        }
        let has_time =
            journal.state == ArchiveState::Approved || self.compute_shift(journal).is_plausible;

        if !gaps.lost.is_empty() {
            RestoreObstacle::LostJournals(gaps.lost.into_iter().take(MAX_MEMBERS).collect())
        } else if gaps.is_exposed {
            RestoreObstacle::Exposed
        } else if !gaps.absent.is_empty() {
            RestoreObstacle::AbsentJournals(gaps.absent.into_iter().take(MAX_MEMBERS).collect())
        } else if !has_time {
            RestoreObstacle::Clock
        } else if self.progress_of(journal).refused_kind.is_some() {
            RestoreObstacle::Memory
        } else {
            RestoreObstacle::InProgress
        }
    }
}

/// The last report of a dead peer counts too, because its sessions may still return.
fn find_pending(peer: &Peer) -> Option<&PendingRestore> {
    let pending = peer.journal.archive_report.as_ref()?.pending.as_ref()?;
    let is_blocked = pending.tickets > 0 || pending.obstacle != RestoreObstacle::InProgress;
    let is_current = peer.is_reachable() || (is_blocked && !peer.journal.is_pending_outdated);
    is_current.then_some(pending)
}

/// The journals of one cluster have mostly the same sessions, so the counts are not added.
fn combine(first: PendingRestore, second: PendingRestore) -> PendingRestore {
    PendingRestore {
        tickets: first.tickets.max(second.tickets),
        written_wall: first
            .written_wall
            .into_iter()
            .chain(second.written_wall)
            .min(),
        since: first.since.max(second.since),
        obstacle: first.obstacle.max(second.obstacle),
    }
}
