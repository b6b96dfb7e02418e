//! Writes tombstones by ticket key, and chooses whether the caller waits for the journal.

use castor_proto::delta::DestroyReason;
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_replication::engine::Durability;

use super::{Replica, TicketError};

impl Replica {
    /// Revokes a grant or an offline session, which need not be stored.
    pub(super) async fn end_by_key(
        &self,
        key: TicketKey,
        kind: TicketKind,
    ) -> Result<(), TicketError> {
        let reason = match kind {
            // With `Operator` it would look like a marker, and be left out of the journal.
            TicketKind::Pgt => DestroyReason::Logout,
            _ => DestroyReason::Operator,
        };
        self.handle.destroy_key(key, kind, reason).await?;
        Ok(())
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

    /// With a journal, repeats an existing tombstone, because it may not be on disk yet. Returns the
    /// number of nodes that have not confirmed it.
    pub(super) async fn confirm_tombstone(&self, key: TicketKey) -> Result<usize, TicketError> {
        if !self.handle.has_journal() {
            return Ok(0);
        }
        let entry = self.handle.store().entry(&key);
        let Some((reason, entry)) = entry.and_then(|entry| Some((entry.destroyed?, entry))) else {
            return Ok(0);
        };
        let written = self.handle.write_tombstone(
            key,
            entry.kind,
            entry.hard_expiry,
            reason,
            Durability::Journaled,
        );
        Ok(written.await?.missing)
    }
}
