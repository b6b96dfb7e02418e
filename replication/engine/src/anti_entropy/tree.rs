//! This node's hash tree at one moment. Expired tickets are left out of it, so reading it needs the clock.

use castor_proto::ids::{Member, TicketTime};
use castor_proto::ticket::TicketKey;

use crate::anti_entropy::digests::{CandidateCutoffs, Cutoff, bucket_of};
use crate::clock::ticket_time::TicketClock;
use crate::store::indexed::IndexedStore;
use crate::{Config, Engine, MS, Micros, Now, TicketStore};

/// How long to wait for an answer before a round is given up.
pub(crate) const RESPONSE_TIMEOUT: Micros = 3_000 * MS;

/// A ticket is left out of rechecks if its idle limit is this near, milliseconds: two clocks delete it at
/// different moments.
const IDLE_MARGIN_MS: u64 = 60_000;

/// Everything that a comparison reads. It can change nothing.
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

    /// The cutoff that ignores what has ended.
    pub(crate) fn cutoff(&self) -> Cutoff {
        Cutoff::at(self.ticket_time())
    }

    /// The first bucket to compare with a peer. If the clocks differ too much, the present bucket is left
    /// out, because each node deletes it at a different time.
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

    /// The possible cutoffs of a clock that differs from this node's by so many milliseconds.
    pub(crate) fn cutoffs_around(&self, offset: i64, first_bucket: u32) -> CandidateCutoffs {
        let now = self.ticket_time().saturating_add_signed(offset);
        let tolerance = self.config.tolerance_ms;
        let earliest = now.saturating_sub(tolerance + RESPONSE_TIMEOUT / MS);
        CandidateCutoffs::between(earliest, now + tolerance, first_bucket)
    }

    /// The digest of a ticket; 0 if there is none, or if some clock will end it soon.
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

    /// Whether a peer may already call this ticket ended, although this node has it.
    pub(crate) fn may_be_expired_at_peer(&self, key: &TicketKey, peer: &Member) -> bool {
        let skew = self.clock.offset(&peer.node).unwrap_or(0).unsigned_abs();
        let cutoff = Cutoff::after(self.ticket_time() + skew + 3 * self.config.tolerance_ms);
        let outline = self.store.outline(key);
        outline.is_some_and(|entry| cutoff.excludes(entry.hard_expiry))
    }
}
