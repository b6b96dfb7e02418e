//! An entry in the form in which the store keeps it: 64 bytes, the body, and the services in one piece.
//!
//! The memory for one session limits the size of a cluster, so nothing is stored twice: the table has the
//! key, and the lists are packed. [`Record::entry`] makes an [`Entry`] from it. Guarantees: joining gives the
//! same as [`Entry::join`], and the digest is that of the entry.

use std::sync::Arc;

use castor_proto::delta::{DestroyReason, Entry, EntryRef, Joined, ServiceKey, ServiceUse, UseRef};
use castor_proto::ids::{ClaimId, TicketTime};
use castor_proto::ticket::BodyFacts;
use castor_proto::ticket::{TicketKey, TicketKind};

use crate::store::urls::Urls;
use crate::store::visits::PackedVisits;

/// The memory of an entry beside its record, body and lists, in bytes: its place in the table (25 bytes, of
/// which a half to seven eighths are in use) and in the index of expiries.
const PLACES: usize = 72;

/// What an allocation takes in addition to the requested size, in bytes, as estimated.
const ROUNDING: usize = 24;

/// A time in six bytes, which is enough for 8,900 years.
#[derive(Clone, Copy)]
struct Moment([u8; 6]);

impl Moment {
    fn new(at: TicketTime) -> Self {
        let [a, b, c, d, e, f, ..] = at.min((1 << 48) - 1).to_le_bytes();
        Self([a, b, c, d, e, f])
    }

    fn get(self) -> TicketTime {
        let [a, b, c, d, e, f] = self.0;
        u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
    }
}

/// An entry with its digest.
pub(crate) struct Record {
    digest: [u8; 16],
    body: Option<Arc<[u8]>>,
    lists: PackedVisits,
    hard_expiry: Moment,
    last_used: Moment,
    kind: TicketKind,
    destroyed: Option<DestroyReason>,
}

const _: () = assert!(
    size_of::<Record>() <= 64,
    "the memory of a session is promised"
);

/// An entry without its services.
pub(crate) struct Outline {
    pub(crate) kind: TicketKind,
    pub(crate) hard_expiry: TicketTime,
    pub(crate) last_used: TicketTime,
    pub(crate) body: Option<Arc<[u8]>>,
    pub(crate) destroyed: Option<DestroyReason>,
    pub(crate) digest: u128,
}

impl Outline {
    /// Whether it has been idle for so long that it is deleted (rule 17).
    pub(crate) fn has_idled_away(&self, grace_ms: u64, ticket_time: TicketTime) -> bool {
        self.destroyed.is_none()
            && self
                .body
                .as_ref()
                .and_then(|bytes| BodyFacts::of(bytes).ok())
                .is_some_and(|body| {
                    body.idle_ms > 0
                        && is_idle(body.idle_ms + grace_ms, self.last_used, ticket_time)
                })
    }
}

pub(crate) fn is_idle(idle_ms: u64, last_used: TicketTime, now: TicketTime) -> bool {
    idle_ms > 0 && now.saturating_sub(last_used.min(now)) > idle_ms
}

impl Record {
    /// A record that knows only its kind and end.
    pub(crate) fn new(kind: TicketKind, hard_expiry: TicketTime) -> Self {
        Self {
            digest: [0; 16],
            body: None,
            lists: PackedVisits::default(),
            hard_expiry: Moment::new(hard_expiry),
            last_used: Moment::new(0),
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

    pub(crate) fn outline(&self) -> Outline {
        Outline {
            kind: self.kind,
            hard_expiry: self.hard_expiry(),
            last_used: self.last_used(),
            body: self.body.clone(),
            destroyed: self.destroyed,
            digest: self.digest(),
        }
    }

    /// The entry without its lists.
    fn fields(&self, key: TicketKey) -> Entry {
        let mut entry = Entry::bottom(key, self.kind, self.hard_expiry());
        entry.body.clone_from(&self.body);
        entry.last_used = self.last_used();
        entry.destroyed = self.destroyed;
        entry.decided = self.lists.decided();
        entry
    }

    /// Makes the whole entry.
    pub(crate) fn entry(&self, key: TicketKey, urls: &Urls) -> Entry {
        let mut entry = self.fields(key);
        if self.lists.len() > 0 {
            (entry.services, entry.told) = urls.read(|known| self.lists.unpack(known));
        }
        entry
    }

    /// The visited services.
    pub(crate) fn services(&self, urls: &Urls) -> Vec<(ServiceKey, ServiceUse)> {
        if self.lists.len() == 0 {
            return Vec::new();
        }
        urls.read(|known| self.lists.unpack(known)).0
    }

    /// When a service was last visited; 0 if never.
    pub(crate) fn visited(&self, service: ServiceKey, urls: &Urls) -> TicketTime {
        if self.lists.len() == 0 {
            return 0;
        }
        urls.read(|known| self.lists.stamp(service, known))
    }

    pub(crate) fn last_visit(&self) -> TicketTime {
        self.lists.last_stamp()
    }

    /// Joins a change and updates the digest. The second number in the result says by how many bytes the
    /// shared URLs grew, as estimated.
    pub(crate) fn join(
        &mut self,
        change: &Entry,
        inserted: bool,
        urls: &Urls,
        digest_key: &[u8; 32],
    ) -> (Joined, i64) {
        let mut fields = self.fields(change.key);
        let was_decided = fields.decided;
        let mut joined = fields.join_fields(change);
        let decided = fields.decided;
        let has_lists = !(change.services.is_empty() && change.told.is_empty());
        let mut grown = 0;
        if has_lists || decided != was_decided {
            grown = urls.write(|known| self.lists.join(change, decided, known, &mut joined));
        }
        self.hard_expiry = Moment::new(fields.hard_expiry);
        self.last_used = Moment::new(fields.last_used);
        self.kind = fields.kind;
        self.destroyed = fields.destroyed;
        self.body = fields.body.take();
        if joined.changed || inserted {
            let digest = self.state_digest(change.key, decided, urls, digest_key); // rule 19
            self.digest = digest.to_le_bytes();
        }
        (joined, grown)
    }

    fn state<'a>(
        &'a self,
        key: TicketKey,
        decided: Option<ClaimId>,
        services: Vec<(ServiceKey, UseRef<'a>)>,
        told: Vec<(ServiceKey, TicketTime)>,
    ) -> EntryRef<'a> {
        EntryRef {
            key,
            kind: self.kind,
            hard_expiry: self.hard_expiry(),
            body: self.body.as_deref(),
            last_used: self.last_used(),
            services,
            told,
            destroyed: self.destroyed,
            decided,
        }
    }

    fn state_digest(
        &self,
        key: TicketKey,
        decided: Option<ClaimId>,
        urls: &Urls,
        digest_key: &[u8; 32],
    ) -> u128 {
        if self.lists.len() == 0 {
            let state = self.state(key, decided, Vec::new(), Vec::new());
            return state.state_digest(digest_key);
        }
        urls.read(|known| {
            self.lists.seen(known, |services, told| {
                let state = self.state(key, decided, services, told);
                state.state_digest(digest_key)
            })
        })
    }

    /// Releases the shared URLs when the record is deleted. Returns how many bytes this freed, as estimated.
    pub(crate) fn give_back(&self, urls: &Urls) -> i64 {
        if self.lists.len() == 0 {
            return 0;
        }
        urls.write(|known| self.lists.give_back(known))
    }

    /// Estimated memory in bytes, without the shared URLs, which are counted separately.
    pub(crate) fn bytes(&self) -> i64 {
        let body = self
            .body
            .as_ref()
            .map_or(0, |body| body.len() + 16 + ROUNDING);
        let lists = match self.lists.len() {
            0 => 0,
            len => len + ROUNDING,
        };
        (PLACES + size_of::<Self>() + body + lists) as i64
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use castor_proto::limits::SERVICES_MAX;
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;
    use crate::store::map::Store;

    const DIGEST_KEY: [u8; 32] = [3; 32];

    fn service_use() -> impl Strategy<Value = ServiceUse> {
        let usual = "[A-Za-z0-9]{35}-[A-Za-z0-9]{4}";
        let ticket = prop_oneof![
            (0..40u32, usual).prop_map(|(n, rest)| format!("ST-{n}-{rest}")),
            (0..4u32).prop_map(|n| format!("ST-{n}")),
        ];
        let query = prop_oneof![Just(""), Just("?a=b"), Just("#c"), Just("?x?y#z")];
        (0..50u64, ticket, 0..4u8, query).prop_map(|(stamp, ticket, which, query)| ServiceUse {
            stamp,
            ticket,
            url: format!("https://{which}.example.org/é{query}"),
        })
    }

    prop_compose! {
        /// A change of one of four tickets, with up to `most` services.
        fn change(most: usize)(
            which in 0..4u8,
            hard_expiry in 900..1_000u64,
            body in option::of(Just(Arc::from(vec![1, 2, 3]))),
            last_used in 0..100u64,
            services in vec((0..400u64, service_use()), 0..most),
            told in vec((0..400u64, 0..50u64), 0..most.min(20)),
            destroyed in option::of(Just(DestroyReason::Logout)),
            decided in option::of(0..2u8),
        ) -> Entry {
            let mut entry = Entry::bottom(TicketKey([which; 16]), TicketKind::Tgt, hard_expiry);
            (entry.body, entry.last_used, entry.destroyed) = (body, last_used, destroyed);
            entry.decided = decided.map(|claim| ClaimId([claim; 16]));
            entry.services = services.into_iter().map(|(key, s)| (ServiceKey(key), s)).collect();
            entry.services.sort();
            entry.services.dedup_by_key(|(key, _)| *key);
            entry.services.truncate(SERVICES_MAX);
            entry.told = told.into_iter().map(|(key, stamp)| (ServiceKey(key), stamp)).collect();
            entry.told.sort();
            entry.told.dedup_by_key(|(key, _)| *key);
            entry
        }
    }

    /// Joins changes into a store, and into plain entries by the rule alone, and compares the two.
    fn holds_what_entries_hold(changes: Vec<(Entry, bool)>) {
        let store = Store::new(DIGEST_KEY);
        let mut beside: Vec<Entry> = Vec::new();
        for (change, forgets) in changes {
            let key = change.key;
            if forgets {
                store.remove_if(&key, |_| true);
                beside.retain(|entry| entry.key != key);
            } else {
                let at = beside.iter().position(|entry| entry.key == key);
                let at = at.unwrap_or_else(|| {
                    beside.push(Entry::bottom(key, change.kind, change.hard_expiry));
                    beside.len() - 1
                });
                let rule = beside[at].join(&change);
                assert_eq!(store.join(&change).joined, rule);
            }
            for entry in &beside {
                assert_eq!(store.entry(&entry.key).as_ref(), Some(entry));
                assert_eq!(store.services(&entry.key), entry.services);
                let digest = store.outline(&entry.key).unwrap().digest;
                assert_eq!(digest, entry.state_digest(&DIGEST_KEY));
                for key in 0..400 {
                    let mut services = entry.services.iter();
                    let used = services.find(|(service, _)| service.0 == key);
                    let stamp = used.map_or(0, |(_, used)| used.stamp);
                    assert_eq!(store.visited(&entry.key, ServiceKey(key)), stamp);
                }
            }
            assert_eq!(store.gauges().bytes(), store.recount_bytes());
        }
        for which in 0..4 {
            store.remove_if(&TicketKey([which; 16]), |_| true);
        }
        assert_eq!((store.gauges().bytes(), store.recount_bytes()), (0, 0));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(96))]

        #[test]
        fn a_store_holds_what_entries_hold(
            changes in vec((change(6), prop::bool::weighted(0.1)), 0..24)
        ) {
            holds_what_entries_hold(changes);
        }

        #[test]
        fn also_when_there_are_too_many_applications(
            changes in vec((change(260), prop::bool::weighted(0.05)), 0..8)
        ) {
            holds_what_entries_hold(changes);
        }
    }
}
