//! How changes enter the store, and how tickets leave it at the end of their life (rules 13 and 17).

use crate::store::indexed::NewBody;
use crate::store::record::is_idle;
use castor_proto::delta::{Entry, Joined, ServiceKey, ServiceUse};
use castor_proto::ids::Member;
use castor_proto::ticket::{BodyFacts, TicketKey};

use crate::store::record::Outline;
use crate::{Engine, Event, stats};

/// Longest life that any ticket may have, milliseconds: 400 days.
pub(crate) const LIFE_MAX_MS: u64 = 400 * 24 * 3_600_000;

impl Engine {
    /// Joins a change and updates every index. Refuses and counts a change that is too late, or whose body
    /// does not match it.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Joined {
        let Some(body) = self.accept(entry) else {
            stats::count(&self.stats.refused_entries);
            return Joined::default();
        };
        self.apply_accepted(entry, body)
    }

    /// Joins a change that [`Self::accept`] has accepted.
    pub(crate) fn apply_accepted(&mut self, entry: &Entry, body: NewBody) -> Joined {
        let joined = self.indexed.join(entry, body, self.now.mono);
        stats::add(&self.stats.services_dropped, joined.services_dropped as u64);
        if joined.decided_conflict {
            self.decided_conflict(entry.key);
        }
        joined
    }

    /// Joins a change from the stream of a peer.
    pub(crate) fn apply_from(&mut self, origin: &Member, entry: &Entry) {
        self.apply(entry);
        if entry.destroyed.is_some() {
            self.record_logout_owner(entry.key, origin);
        }
    }

    /// Checks a change; `None` if it is refused. The body is decoded only here.
    pub(crate) fn accept(&self, entry: &Entry) -> Option<NewBody> {
        if entry.kind.is_single_use() || !entry.check() {
            return None;
        }
        let ticket_time = self.ticket_time();
        let tolerance = self.config.tolerance_ms;
        // A node with a wrong clock does not refuse changes because of their time (rule 10).
        let judges = || self.clock.is_synchronised();
        let untimely = entry.hard_expiry + tolerance < ticket_time
            || entry.hard_expiry > ticket_time + LIFE_MAX_MS;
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
            && is_idle(
                body.idle_ms.saturating_add(grace),
                entry.last_used,
                ticket_time,
            )
            && !self.store.has_body(&entry.key);
        let fits = body.key == entry.key
            && body.kind == entry.kind
            && body.hard_expiry <= entry.hard_expiry
            && !(long_idle && entry.destroyed.is_none() && judges());
        fits.then_some(NewBody::Read {
            idle_ms: body.idle_ms,
        })
    }

    /// Stores the services that a peer knows for a session, and passes on new ones.
    pub(crate) fn merge_services(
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

    pub(crate) fn forget_expired(&mut self) {
        if !self.clock.is_synchronised() {
            return;
        }
        let ticket_time = self.ticket_time();
        let tolerance = self.config.tolerance_ms;
        for key in self.indexed.take_due(ticket_time) {
            let over = |entry: &Outline| {
                entry.hard_expiry + 2 * tolerance <= ticket_time
                    || entry.has_idled_away(self.config.idle_grace_ms, ticket_time)
            };
            let ended = self.logout_on_expiry(&key);
            if self.indexed.remove_if(key, over, self.now.mono) {
                self.logout_owners.forget(&key);
                if let Some(entry) = ended {
                    self.event(Event::DeliverLogout { entry });
                }
            }
        }
        self.single_use
            .remove_expired(ticket_time, self.store.gauges());
    }

    pub(crate) fn expiry_is_due(&self) -> bool {
        let ticket_time = self.ticket_time();
        self.clock.is_synchronised()
            && (self.indexed.is_expiry_due(ticket_time)
                || self.single_use.is_expiry_due(ticket_time))
    }
}
