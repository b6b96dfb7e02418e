//! Writes tombstones by ticket key, and chooses whether the caller waits for the journal.

use castor_proto::delta::DestroyReason;
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_proto::time::TicketTime;
use castor_replication::engine::{Destroyed, Durability};

use super::{Replica, TicketError};

/// Nodes refuse entries that expire in more than 400 days.
pub(super) const MAX_TOMBSTONE_LIFETIME_MS: u64 = 398 * 86_400_000;

impl Replica {
    /// Revokes a grant or an offline session, which need not be stored. It lasts at most
    /// `lifetime_ms`, or as long as a browser session.
    pub(super) async fn end_by_key(
        &self,
        key: TicketKey,
        kind: TicketKind,
        lifetime_ms: u64,
    ) -> Result<Destroyed, TicketError> {
        let reason = match kind {
            // With `Operator` it would look like a marker, and be left out of the journal.
            TicketKind::Pgt => DestroyReason::Logout,
            _ => DestroyReason::Operator,
        };
        if !self.may_be_missing(key) {
            return Ok(self.handle.destroy_key(key, kind, reason).await?);
        }

        let expiry = self.estimate_expiry(lifetime_ms);
        let written = self
            .handle
            .write_tombstone(key, kind, expiry, reason, Durability::Journaled);
        Ok(written.await?)
    }

    /// Logs out a browser session that this node lacks. The key must come from an authentic id.
    pub(super) async fn log_out_missing(
        &self,
        key: TicketKey,
        durability: Durability,
    ) -> Result<Destroyed, TicketError> {
        let expiry = self.estimate_expiry(0);
        let written = self.handle.write_tombstone(
            key,
            TicketKind::Tgt,
            expiry,
            DestroyReason::Logout,
            durability,
        );
        Ok(written.await?)
    }

    /// Returns whether this node lacks a ticket that an absent node or a journal may have.
    pub fn may_be_missing(&self, key: TicketKey) -> bool {
        !self.handle.store().has_body(&key) && self.may_lack_tickets()
    }

    /// Returns a time by which a missing ticket has expired.
    fn estimate_expiry(&self, lifetime_ms: u64) -> TicketTime {
        let now = self.now();
        let mut lifetime_ms = lifetime_ms.max(self.max_session_lifetime_ms());

        // The journal's sessions may have begun when the configured lifetime was longer.
        if self.may_restore_tickets() {
            let latest = self.handle.store().revocations().latest_session_expiry();
            lifetime_ms = lifetime_ms.max(latest.millis_since(now));
        }
        now + lifetime_ms.min(MAX_TOMBSTONE_LIFETIME_MS)
    }

    /// Ends a stored ticket during a login or validation, which must not wait for a disk.
    pub(super) async fn evict(&self, key: TicketKey) -> Result<(), TicketError> {
        if let Some(entry) = self.handle.store().entry(&key) {
            let (reason, durability) = (DestroyReason::Operator, Durability::Replicated);
            self.handle
                .write_tombstone(key, entry.kind, entry.hard_expiry, reason, durability)
                .await?;
        }
        Ok(())
    }

    /// With a journal, repeats an existing tombstone, because it may not be on disk yet.
    pub(super) async fn confirm_tombstone(&self, key: TicketKey) -> Result<Destroyed, TicketError> {
        if !self.handle.has_journal() {
            return Ok(Destroyed::default());
        }
        let entry = self.handle.store().entry(&key);
        let Some((reason, entry)) = entry.and_then(|entry| Some((entry.destroyed?, entry))) else {
            return Ok(Destroyed::default());
        };
        let written = self.handle.write_tombstone(
            key,
            entry.kind,
            entry.hard_expiry,
            reason,
            Durability::Journaled,
        );
        Ok(written.await?)
    }
}
