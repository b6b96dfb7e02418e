//! This node's hash tree at one moment. Expired tickets are left out of it, so reading it needs the clock.

use castor_proto::ids::Member;
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;

use crate::anti_entropy::digests::{CandidateCutoffs, Cutoff, bucket_of};
use crate::clock::ticket_time::TicketClock;
use crate::store::indexed::IndexedStore;
use crate::{Config, Engine, MS, Micros, Now, TicketStore};

/// How long to wait for a response before abandoning a round.
pub(crate) const RESPONSE_TIMEOUT: Micros = 3_000 * MS;

/// Rechecks skip a ticket this close to its idle timeout, because nodes delete it at different
/// times.
const IDLE_MARGIN_MS: u64 = 60_000;

/// A read-only view of the state that a comparison needs.
pub(crate) struct HashTree<'a> {
    pub(super) store: &'a TicketStore,
    pub(super) indexed: &'a IndexedStore,
    pub(super) clock: &'a TicketClock,
    pub(super) config: &'a Config,
    pub(super) now: Now,
}

impl Engine {
    pub(crate) fn hash_tree(&self) -> HashTree<'_> {
        HashTree {
            store: &self.store,
            indexed: &self.indexed,
            clock: &self.clock,
            config: &self.config,
            now: self.now,
        }
    }
}

impl HashTree<'_> {
    fn ticket_time(&self) -> TicketTime {
        self.clock.ticket_time(self.now)
    }

    /// Returns the cutoff that excludes expired tickets.
    pub(crate) fn cutoff(&self) -> Cutoff {
        Cutoff::at(self.ticket_time())
    }

    /// The first bucket to compare with a peer. If the clocks differ too much, the current bucket
    /// is left out, because each node deletes it at a different time.
    pub(crate) fn first_bucket_for(&self, peer: &Member) -> u32 {
        let (ticket_time, tolerance) = (self.ticket_time(), self.config.tolerance_ms);
        match self.clock.offset(&peer.node) {
            Some(skew) if skew.unsigned_abs() > tolerance => {
                let later = ticket_time.saturating_add_signed(skew.max(0));
                bucket_of(later + tolerance).saturating_add(1)
            }
            _ => bucket_of(ticket_time),
        }
    }

    /// Returns the possible cutoffs of a peer whose clock is `offset` milliseconds ahead.
    pub(crate) fn cutoffs_around(&self, offset: i64, first_bucket: u32) -> CandidateCutoffs {
        let now = self.ticket_time().saturating_add_signed(offset);
        let tolerance = self.config.tolerance_ms;
        let earliest = now.saturating_sub(tolerance + RESPONSE_TIMEOUT / MS);
        CandidateCutoffs::between(earliest, now + tolerance, first_bucket)
    }

    /// Returns the digest of a ticket, or 0 if it is missing or about to expire on some node.
    pub(crate) fn stable_digest(&self, key: &TicketKey) -> u128 {
        let ticket_time = self.ticket_time();
        let Some(entry) = self.store.outline(key) else {
            return 0;
        };
        let expires_soon =
            Cutoff::after(ticket_time + self.config.tolerance_ms).excludes(entry.hard_expiry);
        let idles_out_soon =
            entry.is_past_idle_grace(self.config.idle_grace_ms, ticket_time + IDLE_MARGIN_MS);
        if expires_soon || idles_out_soon {
            0
        } else {
            entry.digest
        }
    }

    /// Returns whether the peer may already consider this locally stored ticket expired.
    pub(crate) fn may_be_expired_at_peer(&self, key: &TicketKey, peer: &Member) -> bool {
        let skew = self.clock.offset(&peer.node).unwrap_or(0).unsigned_abs();
        let cutoff = Cutoff::after(self.ticket_time() + skew + 3 * self.config.tolerance_ms);
        let outline = self.store.outline(key);
        outline.is_some_and(|entry| cutoff.excludes(entry.hard_expiry))
    }
}
