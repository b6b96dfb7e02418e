//! How changes enter the store, and how tickets leave it at the end of their life (rules 13 and 17).

use std::sync::Arc;

use castor_proto::delta::{Entry, Joined, ServiceKey, ServiceUse};
use castor_proto::ids::{Member, WallMs};
use castor_proto::ticket::{BodyFacts, TicketKey};

use super::record::Outline;
use super::store::is_idle;
use super::{Engine, Event, recent, stats};

/// Longest life that any ticket may have, milliseconds: 400 days.
const LIFE_MAX_MS: u64 = 400 * 24 * 3_600_000;

/// The body in a change.
pub(super) enum NewBody {
    /// There is none, or the store has it already.
    Nothing,
    /// A new body, which was decoded and is valid.
    Read {
        /// Its idle limit, milliseconds; 0 for none.
        idle_ms: u64,
    },
}

impl Engine {
    /// Joins a change and updates every index. Refuses and counts a change that is too late, or whose body
    /// does not match it.
    pub(super) fn apply(&mut self, entry: &Entry) -> Joined {
        let Some(body) = self.accept(entry) else {
            stats::count(&self.stats.refused_entries);
            return Joined::default();
        };
        self.apply_accepted(entry, body)
    }

    /// Joins a change that [`Self::accept`] has accepted.
    pub(super) fn apply_accepted(&mut self, entry: &Entry, body: NewBody) -> Joined {
        let change = self.store.join(entry);
        let shard = entry.key.shard();
        self.recent.note(recent::Change {
            at: self.now.mono,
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
        stats::add(
            &self.stats.services_dropped,
            change.joined.services_dropped as u64,
        );
        if change.joined.decided_conflict {
            self.decided_conflict(entry.key);
        }
        change.joined
    }

    /// Builds every index from what an earlier incarnation in this process left in the store.
    pub(super) fn index_held(&mut self) {
        for shard in 0..=u8::MAX {
            for (key, hard_expiry, digest) in self.store.shard_keys(shard) {
                self.digests.flip(shard, hard_expiry, digest, 1);
                self.watch_entry(key);
            }
        }
    }

    /// Joins a change from the stream of a peer.
    pub(super) fn apply_from(&mut self, origin: &Member, entry: &Entry) {
        self.apply(entry);
        if entry.destroyed.is_some() {
            self.remember_duty(entry.key, origin);
        }
    }

    /// Checks a change; `None` if it is refused. The body is decoded only here.
    pub(super) fn accept(&self, entry: &Entry) -> Option<NewBody> {
        if entry.kind.is_single_use() || !entry.check() {
            return None;
        }
        let own = self.own();
        let tolerance = self.config.tolerance_ms;
        // A node with a wrong clock does not refuse changes because of their time (rule 10).
        let judges = || self.clock.is_sound();
        let untimely = entry.hard_expiry + tolerance < own || entry.hard_expiry > own + LIFE_MAX_MS;
        if untimely && judges() {
            return None;
        }
        let Some(bytes) = &entry.body else {
            return Some(NewBody::Nothing);
        };
        if self.store.is_body(&entry.key, bytes) {
            return Some(NewBody::Nothing);
        }
        let body = BodyFacts::of(bytes).ok()?;
        let grace = self.config.idle_grace_ms;
        let long_idle = body.idle_ms > 0
            && is_idle(body.idle_ms.saturating_add(grace), entry.last_used, own)
            && !self.store.has_body(&entry.key);
        let fits = body.key == entry.key
            && body.kind == entry.kind
            && body.hard_expiry <= entry.hard_expiry
            && !(long_idle && entry.destroyed.is_none() && judges());
        fits.then_some(NewBody::Read {
            idle_ms: body.idle_ms,
        })
    }

    /// Stores the applications that a peer knows for a session, and passes on new ones.
    pub(super) fn learn_services(
        &mut self,
        key: TicketKey,
        services: Vec<(ServiceKey, ServiceUse)>,
    ) {
        let Some(known) = self.store.entry(&key) else {
            return;
        };
        let mut news = Entry::bottom(key, known.kind, known.hard_expiry);
        news.services = services;
        news.services.sort_by_key(|(key, _)| *key);
        news.services.dedup_by_key(|(key, _)| *key);
        let mut joined = known;
        if joined.join(&news).changed {
            self.publish(news);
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
        hard_expiry: WallMs,
        destroyed: bool,
        (last_used, idle_ms): (WallMs, u64),
    ) {
        let end = hard_expiry + 2 * self.config.tolerance_ms;
        let idles = idle_ms > 0 && !destroyed;
        let idle = last_used + idle_ms + self.config.idle_grace_ms;
        let at = if idles { idle.min(end) } else { end };
        self.entry_expiry.watch(key, at);
    }

    pub(super) fn forget_expired(&mut self) {
        if !self.clock.is_sound() {
            return;
        }
        let own = self.own();
        let tolerance = self.config.tolerance_ms;
        for key in self.entry_expiry.take_due(own) {
            let over = |entry: &Outline| {
                entry.hard_expiry + 2 * tolerance <= own || self.has_idled_away(entry, own)
            };
            let ended = self.expired_duty(&key);
            if let Some((hard_expiry, digest)) = self.store.remove_if(&key, over) {
                self.digests.flip(key.shard(), hard_expiry, digest, -1);
                self.recent.note(recent::Change {
                    at: self.now.mono,
                    key,
                    value: digest,
                    is_update: false,
                });
                self.duties.forget(&key);
                if let Some(entry) = ended {
                    self.event(Event::LogoutDuty { entry });
                }
            } else {
                self.watch_entry(key);
            }
        }
        for key in self.single_expiry.take_due(own) {
            let end = self.singles.get(&key).map(|single| single.hard_expiry);
            match end {
                Some(end) if self.single_end(end) <= own => self.forget_single(&key),
                Some(end) => self.watch_single(key, end),
                None => {}
            }
        }
    }

    pub(super) fn expiry_is_due(&self) -> bool {
        let own = self.own();
        self.clock.is_sound() && (self.entry_expiry.is_due(own) || self.single_expiry.is_due(own))
    }

    pub(super) fn has_idled_away(&self, entry: &Outline, own: u64) -> bool {
        entry.destroyed.is_none()
            && entry
                .body
                .as_ref()
                .and_then(|bytes| BodyFacts::of(bytes).ok())
                .is_some_and(|body| {
                    body.idle_ms > 0
                        && is_idle(
                            body.idle_ms + self.config.idle_grace_ms,
                            entry.last_used,
                            own,
                        )
                })
    }

    pub(super) fn watch_single(&mut self, key: TicketKey, hard_expiry: u64) {
        let end = self.single_end(hard_expiry);
        self.single_expiry.watch(key, end);
    }

    /// When a service or proxy ticket may be deleted: later than any member may vote on it (rule 10).
    fn single_end(&self, hard_expiry: u64) -> u64 {
        hard_expiry + 2 * self.config.tolerance_ms
    }

    fn forget_single(&mut self, key: &TicketKey) {
        if let Some(single) = self.singles.forget(key) {
            let size = single
                .body
                .as_ref()
                .map_or(0, |held| held.bytes.len() as i64);
            let counted = i64::from(single.body.is_some());
            self.store.gauges().add(single.kind, -counted, -size);
        }
    }

    /// Stores a service or proxy ticket. Returns false if nobody may vote on it any more, or if it does not
    /// fit.
    pub(super) fn hold(&mut self, held: &super::singles::Held) -> bool {
        let known = self.singles.get(&held.key).is_some();
        let absurd = held.body.hard_expiry > self.own() + LIFE_MAX_MS && self.clock.is_sound();
        if absurd || (!known && self.singles.len() >= self.config.singles_max) {
            return false;
        }
        let had_body = self
            .singles
            .get(&held.key)
            .is_some_and(|single| single.body.is_some());
        let Some(news) = self.singles.hold(held) else {
            return false;
        };
        if news {
            self.watch_single(held.key, held.body.hard_expiry);
        }
        if !had_body {
            self.store
                .gauges()
                .add(held.body.kind(), 1, held.bytes.len() as i64);
        }
        true
    }

    pub(super) fn decided_conflict(&mut self, key: TicketKey) {
        stats::count(&self.stats.decided_conflict);
        self.event(Event::DecidedConflict(key));
    }

    /// The encoded body of a service or proxy ticket in the store.
    pub(super) fn single_bytes(&self, key: &TicketKey) -> Option<Arc<[u8]>> {
        self.singles
            .get(key)
            .and_then(|s| s.body.as_ref())
            .map(|held| Arc::clone(&held.bytes))
    }
}
