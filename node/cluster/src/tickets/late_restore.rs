//! Tells a ticket that has ended from one that a late restore may still bring back. See
//! `docs/internals/revocation.md`.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use castor_proto::archive::{PendingRestore, RestoreObstacle};
use castor_proto::delta::DestroyReason;
use castor_proto::ticket::{TicketId, TicketKey};
use castor_proto::time::TicketTime;
use castor_replication::engine::Destroyed;

use super::{Replica, Tickets};

/// How long clients are told to keep the tokens of a missing browser session.
const MAX_WAIT_MS: u64 = 3_600_000;
/// The same for an offline session, whose user may not be there to log in again.
const MAX_OFFLINE_WAIT_MS: u64 = 24 * 3_600_000;

impl Replica {
    /// Returns whether a journal may have sessions that the cluster lacks.
    pub fn is_restore_pending(&self) -> bool {
        self.find_pending_since().is_some()
    }

    /// Returns whether this node keeps sessions that would return if the clocks turned out to be
    /// ahead.
    pub fn is_downtime_in_doubt(&self) -> bool {
        self.handle.late_restore().borrow().is_downtime_in_doubt
    }

    /// Returns whether a disk failure has left a journal that lacks the latest revocations.
    pub fn is_journal_outdated(&self) -> bool {
        self.handle.late_restore().borrow().is_journal_outdated
    }

    /// Notes when the node serves with a majority, and no journal is unaccounted for. Call this
    /// regularly.
    pub fn observe_cluster(&self) {
        if self.has_cluster_time()
            && self.is_serving()
            && self.handle.late_restore().borrow().pending.is_none()
        {
            self.has_settled.store(true, Relaxed);
        }
    }

    /// Waits up to `limit` for a late restore that nothing obstructs, as long as it `is_relevant`.
    pub async fn wait_for_late_restore(
        &self,
        limit: Duration,
        is_relevant: impl Fn(&PendingRestore) -> bool,
    ) {
        let is_awaited = |pending: &PendingRestore| {
            pending.obstacle == RestoreObstacle::InProgress
                && !self.is_ordinary_restart(pending)
                && is_relevant(pending)
        };

        let mut status = self.handle.late_restore();
        let finished = status.wait_for(|status| !status.pending.as_ref().is_some_and(is_awaited));
        drop(tokio::time::timeout(limit, finished).await);
    }

    /// Returns whether a restore is possible at all, however unlikely. Revocations must allow for it.
    pub fn may_restore_tickets(&self) -> bool {
        let status = self.handle.late_restore();
        let status = status.borrow();

        status.pending.is_some() || status.is_downtime_in_doubt
    }

    /// Returns whether tickets may exist that no reachable node has.
    pub fn may_lack_tickets(&self) -> bool {
        !self.is_fully_connected() || self.may_restore_tickets()
    }

    /// Returns whether a revocation is not safely on disk, while a journal may have what it ends.
    pub(super) fn may_be_undone(&self, destroyed: &Destroyed) -> bool {
        let status = self.handle.late_restore();
        let status = status.borrow();

        let obstacle = status.pending.as_ref().map(|pending| &pending.obstacle);
        let is_waiting = obstacle.is_some_and(|obstacle| *obstacle != RestoreObstacle::InProgress);
        let has_only_outdated_disk = status.is_journal_outdated && destroyed.acked == 0;
        destroyed.is_volatile && (is_waiting || has_only_outdated_disk)
    }

    /// Returns when the cluster began to serve without sessions that may be in a journal.
    pub(super) fn find_outage_end(&self) -> Option<TicketTime> {
        // A lone node cannot know what the journals of its peers contain.
        let is_alone = self.handle.has_journal() && !self.has_cluster_time();
        let alone_since = is_alone.then(|| {
            let uptime_ms = u64::try_from(self.started.elapsed().as_millis());
            self.now().saturating_sub(uptime_ms.unwrap_or(u64::MAX))
        });
        self.find_pending_since().max(alone_since)
    }

    fn find_pending_since(&self) -> Option<TicketTime> {
        let status = self.handle.late_restore();
        let status = status.borrow();

        let pending = status.pending.as_ref()?;
        (!self.is_ordinary_restart(pending)).then_some(pending.since)
    }

    /// A peer that joins a settled cluster reads its journal too, but hardly ever finds anything.
    fn is_ordinary_restart(&self, pending: &PendingRestore) -> bool {
        pending.obstacle == RestoreObstacle::InProgress
            && pending.tickets == 0
            && self.has_settled.load(Relaxed)
    }
}

impl Tickets {
    /// Returns whether a client should keep the tokens of a session that cannot be used now. The key
    /// must come from an authenticated value.
    pub fn is_session_awaited(&self, session: TicketKey, is_offline: bool) -> bool {
        let max_wait_ms = if is_offline {
            MAX_OFFLINE_WAIT_MS
        } else {
            MAX_WAIT_MS
        };

        // An offline session rarely expires in an outage, so the clocks are more likely to be wrong.
        let doubted_since = self.now().saturating_sub(MAX_OFFLINE_WAIT_MS);
        let is_doubted = is_offline
            && self.is_downtime_in_doubt()
            && self.find_general_revocation() < Some(doubted_since);

        self.find_awaited_outage(max_wait_ms)
            .or(is_doubted.then_some(doubted_since))
            .is_some_and(|outage_end| self.may_be_restored(session, outage_end))
    }

    /// Returns whether a service should keep a proxy-granting ticket that cannot be used now.
    pub fn is_pgt_awaited(&self, id: &TicketId) -> bool {
        self.find_awaited_outage(MAX_WAIT_MS)
            .is_some_and(|outage_end| {
                let pgt = self.handle.store().find(&id.key());
                let session = pgt.map(|pgt| pgt.body.root());

                self.handle.is_authentic(id)
                    && self.may_be_restored(id.key(), outage_end)
                    && session.is_none_or(|session| self.may_be_restored(session, outage_end))
            })
    }

    fn find_awaited_outage(&self, max_wait_ms: u64) -> Option<TicketTime> {
        self.find_outage_end().filter(|outage_end| {
            self.now().millis_since(*outage_end) < max_wait_ms
                && self.find_general_revocation() < Some(*outage_end)
        })
    }

    /// A ticket from before the outage counts even if this node has it, because its grant or its
    /// successor may still be missing.
    fn may_be_restored(&self, key: TicketKey, outage_end: TicketTime) -> bool {
        let store = self.handle.store();
        let reason = store.entry(&key).and_then(|entry| entry.destroyed);
        // The tokens of a replaced session last as long as its successor.
        if reason.is_some_and(|reason| reason != DestroyReason::Replaced) {
            return false;
        }

        store.find(&key).is_none_or(|ticket| {
            let session = self.stored_session(key);

            ticket.body.created < outage_end
                && self.now() < ticket.body.hard_expiry
                && !session.is_some_and(|session| self.is_revoked(&session))
        })
    }
}
