//! The compact form in which the store keeps an entry: 64 bytes, the body, and one allocation for
//! the services.
//!
//! Memory per session limits the capacity of a cluster, so nothing is stored twice: the key is only
//! in the table, and the lists are packed. [`PackedEntry::to_entry`] unpacks it into an [`Entry`].
//! Joining gives the same result and digest as [`Entry::join`].

use std::sync::Arc;

use castor_proto::delta::{
    DestroyReason, Entry, EntryRef, JoinEffects, ServiceKey, ServiceUse, ServiceUseRef,
};
use castor_proto::ids::ClaimId;
use castor_proto::ticket::BodySummary;
use castor_proto::ticket::{TicketKey, TicketKind};
use castor_proto::time::TicketTime;

use crate::store::urls::SharedUrls;
use crate::store::visits::PackedVisits;

/// An entry's slots in the table (25 bytes, at a load factor of 1/2 to 7/8) and in the expiry
/// index.
const INDEX_OVERHEAD_BYTES: usize = 72;

/// An estimate of what an allocation takes beyond its requested size.
const ALLOCATION_OVERHEAD_BYTES: usize = 24;

/// A time in six bytes, which is enough for 8,900 years.
#[derive(Clone, Copy)]
struct PackedTime([u8; 6]);

impl PackedTime {
    fn new(at: TicketTime) -> Self {
        let [a, b, c, d, e, f, ..] = at.as_millis().min((1 << 48) - 1).to_le_bytes();
        Self([a, b, c, d, e, f])
    }

    fn get(self) -> TicketTime {
        let [a, b, c, d, e, f] = self.0;
        TicketTime::from_millis(u64::from_le_bytes([a, b, c, d, e, f, 0, 0]))
    }
}

/// An entry with its digest.
pub(crate) struct PackedEntry {
    digest: [u8; 16],
    body: Option<Arc<[u8]>>,
    lists: PackedVisits,
    hard_expiry: PackedTime,
    last_used: PackedTime,
    kind: TicketKind,
    destroyed: Option<DestroyReason>,
}

const _: () = assert!(
    size_of::<PackedEntry>() <= 64,
    "the documented memory per session depends on this size"
);

/// An entry without its services.
pub(crate) struct EntryOutline {
    pub(crate) kind: TicketKind,
    pub(crate) hard_expiry: TicketTime,
    pub(crate) last_used: TicketTime,
    pub(crate) body: Option<Arc<[u8]>>,
    pub(crate) destroyed: Option<DestroyReason>,
    pub(crate) digest: u128,
}

impl EntryOutline {
    /// Whether it has been idle for so long that it is deleted (rule 17).
    pub(crate) fn is_past_idle_grace(&self, grace_ms: u64, ticket_time: TicketTime) -> bool {
        self.destroyed.is_none()
            && self
                .body
                .as_ref()
                .and_then(|bytes| BodySummary::decode(bytes).ok())
                .is_some_and(|body| {
                    body.idle_ms > 0
                        && is_idle(body.idle_ms + grace_ms, self.last_used, ticket_time)
                })
    }
}

pub(crate) fn is_idle(idle_ms: u64, last_used: TicketTime, now: TicketTime) -> bool {
    idle_ms > 0 && now.millis_since(last_used.min(now)) > idle_ms
}

impl PackedEntry {
    /// Creates an entry that has only a kind and an expiry.
    pub(crate) fn new(kind: TicketKind, hard_expiry: TicketTime) -> Self {
        Self {
            digest: [0; 16],
            body: None,
            lists: PackedVisits::default(),
            hard_expiry: PackedTime::new(hard_expiry),
            last_used: PackedTime::new(TicketTime::ZERO),
            kind,
            destroyed: None,
        }
    }

    pub(crate) fn digest(&self) -> u128 {
        u128::from_le_bytes(self.digest)
    }

    pub(crate) fn kind(&self) -> TicketKind {
        self.kind
    }

    pub(crate) fn hard_expiry(&self) -> TicketTime {
        self.hard_expiry.get()
    }

    pub(crate) fn last_used(&self) -> TicketTime {
        self.last_used.get()
    }

    pub(crate) fn body(&self) -> Option<&Arc<[u8]>> {
        self.body.as_ref()
    }

    pub(crate) fn destroyed(&self) -> Option<DestroyReason> {
        self.destroyed
    }

    /// Whether this is a ticket and not a tombstone.
    pub(crate) fn is_live(&self) -> bool {
        self.body.is_some() && self.destroyed.is_none()
    }

    pub(crate) fn outline(&self) -> EntryOutline {
        EntryOutline {
            kind: self.kind,
            hard_expiry: self.hard_expiry(),
            last_used: self.last_used(),
            body: self.body.clone(),
            destroyed: self.destroyed,
            digest: self.digest(),
        }
    }

    fn to_entry_without_lists(&self, key: TicketKey) -> Entry {
        let mut entry = Entry::bottom(key, self.kind, self.hard_expiry());
        entry.body.clone_from(&self.body);
        entry.last_used = self.last_used();
        entry.destroyed = self.destroyed;
        entry.decided = self.lists.decided();
        entry
    }

    pub(crate) fn to_entry(&self, key: TicketKey, urls: &SharedUrls) -> Entry {
        let mut entry = self.to_entry_without_lists(key);
        if self.lists.len() > 0 {
            (entry.services, entry.watermarks) = urls.read(|table| self.lists.unpack(table));
        }
        entry
    }

    /// The visited services.
    pub(crate) fn services(&self, urls: &SharedUrls) -> Vec<(ServiceKey, ServiceUse)> {
        if self.lists.len() == 0 {
            return Vec::new();
        }
        urls.read(|table| self.lists.unpack(table)).0
    }

    /// When a service was last visited; 0 if never.
    pub(crate) fn last_visit_to(&self, service: ServiceKey, urls: &SharedUrls) -> TicketTime {
        if self.lists.len() == 0 {
            return TicketTime::ZERO;
        }
        urls.read(|table| self.lists.stamp(service, table))
    }

    pub(crate) fn last_visit(&self) -> TicketTime {
        self.lists.last_stamp()
    }

    /// Joins a delta and updates the digest. Also returns the estimated growth of the shared URLs
    /// in bytes.
    pub(crate) fn join(
        &mut self,
        change: &Entry,
        inserted: bool,
        urls: &SharedUrls,
        digest_key: &[u8; 32],
    ) -> (JoinEffects, i64) {
        let mut fields = self.to_entry_without_lists(change.key);
        let was_decided = fields.decided;
        let mut joined = fields.join_fields(change);
        let decided = fields.decided;
        let has_lists = !(change.services.is_empty() && change.watermarks.is_empty());
        let mut url_growth = 0;
        if has_lists || decided != was_decided {
            url_growth = urls.write(|table| self.lists.join(change, decided, table, &mut joined));
        }
        self.hard_expiry = PackedTime::new(fields.hard_expiry);
        self.last_used = PackedTime::new(fields.last_used);
        self.kind = fields.kind;
        self.destroyed = fields.destroyed;
        self.body = fields.body.take();
        if joined.changed || inserted {
            let digest = self.state_digest(change.key, decided, urls, digest_key); // rule 19
            self.digest = digest.to_le_bytes();
        }
        (joined, url_growth)
    }

    fn to_entry_ref<'a>(
        &'a self,
        key: TicketKey,
        decided: Option<ClaimId>,
        services: Vec<(ServiceKey, ServiceUseRef<'a>)>,
        notified: Vec<(ServiceKey, TicketTime)>,
    ) -> EntryRef<'a> {
        EntryRef {
            key,
            kind: self.kind,
            hard_expiry: self.hard_expiry(),
            body: self.body.as_deref(),
            last_used: self.last_used(),
            services,
            watermarks: notified,
            destroyed: self.destroyed,
            decided,
        }
    }

    fn state_digest(
        &self,
        key: TicketKey,
        decided: Option<ClaimId>,
        urls: &SharedUrls,
        digest_key: &[u8; 32],
    ) -> u128 {
        if self.lists.len() == 0 {
            let state = self.to_entry_ref(key, decided, Vec::new(), Vec::new());
            return state.state_digest(digest_key);
        }
        urls.read(|table| {
            self.lists.with_unpacked(table, |services, notified| {
                let state = self.to_entry_ref(key, decided, services, notified);
                state.state_digest(digest_key)
            })
        })
    }

    /// Releases the shared URLs when the record is deleted. Returns the estimated number of bytes
    /// freed.
    pub(crate) fn release_urls(&self, urls: &SharedUrls) -> i64 {
        if self.lists.len() == 0 {
            return 0;
        }
        urls.write(|table| self.lists.release_urls(table))
    }

    /// Estimated memory in bytes, without the shared URLs, which are counted separately.
    pub(crate) fn bytes(&self) -> i64 {
        let body = self
            .body
            .as_ref()
            .map_or(0, |body| body.len() + 16 + ALLOCATION_OVERHEAD_BYTES);
        let lists = match self.lists.len() {
            0 => 0,
            len => len + ALLOCATION_OVERHEAD_BYTES,
        };
        (INDEX_OVERHEAD_BYTES + size_of::<Self>() + body + lists) as i64
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use castor_proto::limits::MAX_VISITED_SERVICES;
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;
    use crate::store::map::TicketStore;

    const DIGEST_KEY: [u8; 32] = [3; 32];

    fn service_use() -> impl Strategy<Value = ServiceUse> {
        let usual = "[A-Za-z0-9]{35}-[A-Za-z0-9]{4}";
        let ticket = prop_oneof![
            (0..40u32, usual).prop_map(|(n, rest)| format!("ST-{n}-{rest}")),
            (0..4u32).prop_map(|n| format!("ST-{n}")),
        ];
        let query = prop_oneof![Just(""), Just("?a=b"), Just("#c"), Just("?x?y#z")];
        (0..50u64, ticket, 0..4u8, query).prop_map(|(stamp, ticket, id, query)| ServiceUse {
            stamp: TicketTime::from_millis(stamp),
            ticket,
            url: format!("https://{id}.example.org/é{query}"),
        })
    }

    prop_compose! {
        /// A delta for one of four tickets, with up to `max_services` services.
        fn change(max_services: usize)(
            id in 0..4u8,
            hard_expiry in 900..1_000u64,
            body in option::of(Just(Arc::from(vec![1, 2, 3]))),
            last_used in 0..100u64,
            services in vec((0..400u64, service_use()), 0..max_services),
            notified in vec((0..400u64, 0..50u64), 0..max_services.min(20)),
            destroyed in option::of(Just(DestroyReason::Logout)),
            decided in option::of(0..2u8),
        ) -> Entry {
            let mut entry = Entry::bottom(TicketKey([id; 16]), TicketKind::Tgt, TicketTime::from_millis(hard_expiry));
            (entry.body, entry.last_used, entry.destroyed) = (body, TicketTime::from_millis(last_used), destroyed);
            entry.decided = decided.map(|claim| ClaimId([claim; 16]));
            entry.services = services.into_iter().map(|(key, s)| (ServiceKey(key), s)).collect();
            entry.services.sort();
            entry.services.dedup_by_key(|(key, _)| *key);
            entry.services.truncate(MAX_VISITED_SERVICES);
            entry.watermarks = notified.into_iter().map(|(key, stamp)| (ServiceKey(key), TicketTime::from_millis(stamp))).collect();
            entry.watermarks.sort();
            entry.watermarks.dedup_by_key(|(key, _)| *key);
            entry
        }
    }

    /// Applies deltas to a store and to plain entries, and compares the results.
    fn assert_matches_model(changes: Vec<(Entry, bool)>) {
        let store = TicketStore::new(DIGEST_KEY);
        let mut model: Vec<Entry> = Vec::new();
        for (change, remove) in changes {
            let key = change.key;
            if remove {
                store.remove_if(&key, |_| true);
                model.retain(|entry| entry.key != key);
            } else {
                let index = model.iter().position(|entry| entry.key == key);
                let index = index.unwrap_or_else(|| {
                    model.push(Entry::bottom(key, change.kind, change.hard_expiry));
                    model.len() - 1
                });
                let expected = model[index].join(&change);
                assert_eq!(store.join(&change).joined, expected);
            }
            for entry in &model {
                assert_eq!(store.entry(&entry.key).as_ref(), Some(entry));
                assert_eq!(store.services(&entry.key), entry.services);
                let digest = store.outline(&entry.key).unwrap().digest;
                assert_eq!(digest, entry.state_digest(&DIGEST_KEY));
                for key in 0..400 {
                    let mut services = entry.services.iter();
                    let used = services.find(|(service, _)| service.0 == key);
                    let stamp = used.map_or(TicketTime::ZERO, |(_, used)| used.stamp);
                    assert_eq!(store.last_visit_to(&entry.key, ServiceKey(key)), stamp);
                }
            }
            assert_eq!(store.gauges().bytes(), store.recount_bytes());
        }
        for id in 0..4 {
            store.remove_if(&TicketKey([id; 16]), |_| true);
        }
        assert_eq!((store.gauges().bytes(), store.recount_bytes()), (0, 0));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(96))]

        #[test]
        fn store_matches_plain_entries(
            changes in vec((change(6), prop::bool::weighted(0.1)), 0..24)
        ) {
            assert_matches_model(changes);
        }

        #[test]
        fn store_matches_plain_entries_beyond_service_limit(
            changes in vec((change(260), prop::bool::weighted(0.05)), 0..8)
        ) {
            assert_matches_model(changes);
        }
    }
}
