//! The write side of the store. Every join and every deletion passes here, so the indexes always match the map.

use std::collections::BTreeMap;
use std::sync::Arc;

use castor_proto::delta::{Entry, Joined};
use castor_proto::ids::TicketTime;
use castor_proto::ticket::{BodyFacts, TicketKey};

use crate::anti_entropy::digests::{Cutoff, Digests, bucket_of};
use crate::anti_entropy::recent::{self, Recent};
use crate::store::expiry::ExpiryIndex;
use crate::store::record::Outline;
use crate::{Config, Micros, Store};

/// The body in a change.
pub(crate) enum NewBody {
    /// There is none, or the store has it already.
    Nothing,
    /// A new body, which was decoded and is valid.
    Read {
        /// Its idle limit, milliseconds; 0 for none.
        idle_ms: u64,
    },
}

/// The store with its digests, its latest changes and its index by expiry.
pub(crate) struct IndexedStore {
    store: Arc<Store>,
    digests: Digests,
    recent: Recent,
    expiry: ExpiryIndex,
    tolerance_ms: u64,
    idle_grace_ms: u64,
}

impl IndexedStore {
    /// The indexes are empty until [`Self::rebuild`].
    pub(crate) fn new(store: Arc<Store>, config: &Config, ticket_time: TicketTime) -> Self {
        Self {
            store,
            digests: Digests::new(ticket_time),
            recent: Recent::default(),
            expiry: ExpiryIndex::default(),
            tolerance_ms: config.tolerance_ms,
            idle_grace_ms: config.idle_grace_ms,
        }
    }

    pub(crate) fn digests(&self) -> &Digests {
        &self.digests
    }

    pub(crate) fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Whether [`Self::take_due`] would return any key.
    pub(crate) fn is_expiry_due(&self, ticket_time: TicketTime) -> bool {
        self.expiry.is_due(ticket_time)
    }

    /// Some entries that may have expired. Each must go to [`Self::remove_if`].
    pub(crate) fn take_due(&mut self, ticket_time: TicketTime) -> Vec<TicketKey> {
        self.expiry.take_due(ticket_time)
    }

    /// Deletes an entry if `is_over` accepts it, and returns whether it did. Otherwise it becomes due again later.
    pub(crate) fn remove_if(
        &mut self,
        key: TicketKey,
        is_over: impl FnOnce(&Outline) -> bool,
        now: Micros,
    ) -> bool {
        let Some((hard_expiry, digest)) = self.store.remove_if(&key, is_over) else {
            self.watch_entry(key);
            return false;
        };
        self.digests.flip(key.shard(), hard_expiry, digest, -1);
        self.recent.note(recent::Change {
            at: now,
            key,
            value: digest,
            is_update: false,
        });
        true
    }

    /// Joins a change that the engine has accepted.
    pub(crate) fn join(&mut self, entry: &Entry, body: NewBody, now: Micros) -> Joined {
        let change = self.store.join(entry);
        let shard = entry.key.shard();
        self.recent.note(recent::Change {
            at: now,
            key: entry.key,
            value: change.digest_flip,
            is_update: !change.inserted,
        });
        if let Some(before) = change.moved_from {
            self.digests.flip(shard, before, change.old_digest, -1);
            self.digests
                .flip(shard, change.hard_expiry, change.new_digest, 1);
        } else {
            let came = i64::from(change.inserted);
            self.digests
                .flip(shard, change.hard_expiry, change.digest_flip, came);
        }
        match body {
            // The entry is new, so the change has its whole state.
            NewBody::Read { idle_ms } if change.inserted => {
                let idles = (entry.last_used, idle_ms);
                let over = entry.destroyed.is_some();
                self.watch_state(entry.key, entry.hard_expiry, over, idles);
            }
            _ if change.inserted || change.moved_from.is_some() => {
                self.watch_entry(entry.key);
            }
            _ => {}
        }
        change.joined
    }

    /// Builds every index from what an earlier incarnation in this process left in the store.
    pub(crate) fn rebuild(&mut self) {
        for shard in 0..=u8::MAX {
            for (key, hard_expiry, digest) in self.store.shard_keys(shard) {
                self.digests.flip(shard, hard_expiry, digest, 1);
                self.watch_entry(key);
            }
        }
    }

    /// Sets when to look at an entry again: at its end, or when it has been idle long enough to be deleted.
    fn watch_entry(&mut self, key: TicketKey) {
        let Some(entry) = self.store.outline(&key) else {
            return;
        };
        let body = entry.body.as_ref().filter(|_| entry.destroyed.is_none());
        let body = body.and_then(|bytes| BodyFacts::of(bytes).ok());
        let idles = (entry.last_used, body.map_or(0, |body| body.idle_ms));
        let over = entry.destroyed.is_some();
        self.watch_state(key, entry.hard_expiry, over, idles);
    }

    fn watch_state(
        &mut self,
        key: TicketKey,
        hard_expiry: TicketTime,
        destroyed: bool,
        (last_used, idle_ms): (TicketTime, u64),
    ) {
        let end = hard_expiry + 2 * self.tolerance_ms;
        let idles = idle_ms > 0 && !destroyed;
        let idle = last_used + idle_ms + self.idle_grace_ms;
        let at = if idles { idle.min(end) } else { end };
        self.expiry.watch(key, at);
    }

    /// Computes all digests anew, because another ticket time has started and digests are finer for tickets
    /// that end soon.
    pub(crate) fn recount_all(&mut self, ticket_time: TicketTime) {
        for shard in 0..=u8::MAX {
            self.recount(shard, ticket_time);
        }
    }

    /// Computes the digests of a shard anew. Returns whether they were right.
    pub(crate) fn recount(&mut self, shard: u8, ticket_time: TicketTime) -> bool {
        let held = self.store.shard_keys(shard);
        let held = held.into_iter().map(|(_, end, digest)| (end, digest));
        self.digests.recount(shard, ticket_time, held)
    }

    /// Whether the maintained digests match the store. Searches the whole store, so use it only in tests and
    /// when something looks wrong.
    pub(crate) fn digests_are_true(&self) -> bool {
        (0..=255).all(|shard| {
            let mut counted: BTreeMap<u32, u128> = BTreeMap::new();
            for (_, end, digest) in self.store.shard_keys(shard) {
                *counted.entry(bucket_of(end)).or_default() ^= digest;
            }
            counted.retain(|_, digest| *digest != 0);
            let kept = self.digests.buckets(shard, 0, Cutoff::NONE);
            kept.eq(counted)
        })
    }
}
