//! This node's hash tree at one moment. Expired tickets are left out of it, so reading it needs the clock.

use castor_proto::ids::{Member, TicketTime};
use castor_proto::ticket::TicketKey;

use crate::anti_entropy::digests::{Cutoff, Cutoffs, bucket_of};
use crate::clock::ticket_time::Clock;
use crate::store::indexed::IndexedStore;
use crate::{Config, Engine, MS, Micros, Now, Store};

/// How long to wait for an answer before a round is given up.
pub(crate) const ANSWER_TIMEOUT: Micros = 3_000 * MS;

/// A ticket is left out of rechecks if its idle limit is this near, milliseconds: two clocks delete it at
/// different moments.
const NEAR_IDLE_MS: u64 = 60_000;

/// Everything that a comparison reads. It can change nothing.
pub(crate) struct HashTree<'a> {
    pub(super) store: &'a Store,
    pub(super) indexed: &'a IndexedStore,
    pub(super) clock: &'a Clock,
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
    pub(crate) fn first_with(&self, peer: &Member) -> u32 {
        let (ticket_time, tolerance) = (self.ticket_time(), self.config.tolerance_ms);
        match self.clock.offset(&peer.node) {
            Some(by) if by.unsigned_abs() > tolerance => {
                let later = ticket_time.saturating_add_signed(by.max(0));
                bucket_of(later + tolerance).saturating_add(1)
            }
            _ => bucket_of(ticket_time),
        }
    }

    /// The possible cutoffs of a clock that differs from this node's by so many milliseconds.
    pub(crate) fn cutoffs_around(&self, offset: i64, first: u32) -> Cutoffs {
        let now = self.ticket_time().saturating_add_signed(offset);
        let tolerance = self.config.tolerance_ms;
        let earliest = now.saturating_sub(tolerance + ANSWER_TIMEOUT / MS);
        Cutoffs::between(earliest, now + tolerance, first)
    }

    /// The digest of a ticket; 0 if there is none, or if some clock will end it soon.
    pub(crate) fn settled_digest(&self, key: &TicketKey) -> u128 {
        let ticket_time = self.ticket_time();
        let Some(entry) = self.store.outline(key) else {
            return 0;
        };
        let ends =
            Cutoff::after(ticket_time + self.config.tolerance_ms).leaves_out(entry.hard_expiry);
        let idles = entry.has_idled_away(self.config.idle_grace_ms, ticket_time + NEAR_IDLE_MS);
        if ends || idles { 0 } else { entry.digest }
    }

    /// Whether a peer may already call this ticket ended, although this node has it.
    pub(crate) fn is_ending(&self, key: &TicketKey, peer: &Member) -> bool {
        let apart = self.clock.offset(&peer.node).unwrap_or(0).unsigned_abs();
        let near = Cutoff::after(self.ticket_time() + apart + 3 * self.config.tolerance_ms);
        let held = self.store.outline(key);
        held.is_some_and(|entry| near.leaves_out(entry.hard_expiry))
    }
}
