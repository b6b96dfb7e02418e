//! The mutable state of a ticket, which converges on all nodes regardless of the order of changes.
//!
//! An [`Entry`] is a join-semilattice (rule 13). Its body is immutable but may be absent. The last
//! use is a maximum. Visited services are a bounded map that keeps the latest use of each.
//! `destroyed` and `decided` are never unset. A delta is an entry with most fields empty, so
//! [`Entry::join`] handles deltas, snapshots and repairs alike. Any of them may be lost, repeated
//! or reordered.

use std::sync::Arc;

use crate::codec::{self, SchemaRead, SchemaWrite};
use crate::ids::ClaimId;
use crate::limits;
use crate::ticket::{TicketKey, TicketKind};
use crate::time::TicketTime;

/// Identifies a visited service within a session. It is a hash of the registered service and the
/// URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct ServiceKey(pub u64);

impl ServiceKey {
    /// Hashes a registered service's id and a service URL, ignoring query and fragment.
    pub fn new(registered_service: i64, url: &str) -> Self {
        let url = url.as_bytes();
        let path = &url[..memchr::memchr2(b'?', b'#', url).unwrap_or(url.len())];
        let mut hasher = blake3::Hasher::new();
        hasher
            .update(&registered_service.to_le_bytes())
            .update(path);
        let digest = hasher.finalize();
        let [a, b, c, d, e, f, g, h, ..] = *digest.as_bytes();
        Self(u64::from_le_bytes([a, b, c, d, e, f, g, h]))
    }
}

/// The latest ticket that a service received within a session.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub struct ServiceUse {
    /// When the ticket was issued, by the issuer's clock.
    pub stamp: TicketTime,
    /// The id of the service ticket as it was delivered: the `SessionIndex` of single logout.
    pub ticket: String,
    /// The service URL.
    pub url: String,
}

impl ServiceUse {
    /// Returns the key of this visit. A proxied call gets a separate key, so that it does not
    /// overwrite the user's own login to the same service.
    pub fn key(&self, registered_service: i64) -> ServiceKey {
        let ServiceKey(key) = ServiceKey::new(registered_service, &self.url);
        let is_proxied = self.ticket.starts_with(TicketKind::Pt.prefix());
        ServiceKey(if is_proxied { !key } else { key })
    }
}

impl std::fmt::Debug for ServiceUse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ServiceUse({})", self.stamp)
    }
}

/// Why a ticket was destroyed. If two nodes give different reasons, the first in this order wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, SchemaRead, SchemaWrite)]
pub enum DestroyReason {
    /// The user logged out.
    Logout,
    /// An operator ended the session.
    Operator,
    /// A newer session replaced it.
    Replaced,
}

/// One node's state of a ticket. The same type represents a delta.
#[derive(Clone, PartialEq, Eq, SchemaRead, SchemaWrite)]
pub struct Entry {
    /// The ticket's key.
    pub key: TicketKey,
    /// Stored separately from the body, because a tombstone may arrive first.
    pub kind: TicketKind,
    /// The latest possible expiry of the ticket, after which its tombstone is dropped too.
    pub hard_expiry: TicketTime,
    /// The encoded [`crate::ticket::TicketBody`], when known.
    pub body: Option<Arc<[u8]>>,
    /// Last use; 0 when unknown.
    pub last_used: TicketTime,
    /// Visited services, sorted by key, at most [`limits::MAX_VISITED_SERVICES`].
    pub services: Vec<(ServiceKey, ServiceUse)>,
    /// A map whose values only grow, sorted by key, with at most [`limits::MAX_VISITED_SERVICES`]
    /// items. Access it through [`Entry::pending_logouts`] for a session, and
    /// [`Entry::refresh_state`] for an OAuth grant.
    pub watermarks: Vec<(ServiceKey, TicketTime)>,
    /// Never changes once it is set.
    pub destroyed: Option<DestroyReason>,
    /// The claim that consumed a service or proxy ticket (rule 9). Never changes once it is set.
    pub decided: Option<ClaimId>,
}

/// The newest refresh token of an OAuth grant (rule 37). Both values are 0 before the first rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefreshState {
    /// The token's sequence number.
    pub number: u64,
    /// When it became the newest.
    pub since: TicketTime,
}

impl RefreshState {
    /// The keys in [`Entry::watermarks`].
    const NUMBER: ServiceKey = ServiceKey(0);
    const SINCE: ServiceKey = ServiceKey(1);
}

/// A [`ServiceUse`] with borrowed strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, SchemaWrite)]
pub struct ServiceUseRef<'a> {
    pub stamp: TicketTime,
    pub ticket: &'a str,
    pub url: &'a str,
}

/// An [`Entry`] with borrowed data and the same encoding. It lets a store with its own
/// representation compute digests.
#[derive(Clone, PartialEq, Eq, SchemaWrite)]
pub struct EntryRef<'a> {
    pub key: TicketKey,
    pub kind: TicketKind,
    pub hard_expiry: TicketTime,
    pub body: Option<&'a [u8]>,
    pub last_used: TicketTime,
    pub services: Vec<(ServiceKey, ServiceUseRef<'a>)>,
    pub watermarks: Vec<(ServiceKey, TicketTime)>,
    pub destroyed: Option<DestroyReason>,
    pub decided: Option<ClaimId>,
}

impl std::fmt::Debug for EntryRef<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EntryRef({:?})", self.key)
    }
}

impl EntryRef<'_> {
    /// See [`Entry::state_digest`].
    pub fn state_digest(&self, digest_key: &[u8; 32]) -> u128 {
        keyed_digest(&codec::encode(self), digest_key)
    }
}

fn keyed_digest(state: &[u8], digest_key: &[u8; 32]) -> u128 {
    let digest = blake3::keyed_hash(digest_key, state);
    let mut half = [0u8; 16];
    half.copy_from_slice(&digest.as_bytes()[..16]);
    u128::from_le_bytes(half)
}

/// The result of joining one value into a bounded map.
#[derive(PartialEq, Eq)]
enum SlotUpdate {
    /// The map already had this value or a greater one.
    Unchanged,
    /// The value was inserted or updated.
    Stored,
    /// The value was inserted, and the oldest one was evicted.
    Displaced,
    /// The map is full, and everything in it is newer.
    Refused,
}

/// Joins one value into a sorted map that keeps the [`limits::MAX_VISITED_SERVICES`] greatest values. The result does
/// not depend on the order of joining.
fn join_slot<V: Ord + Clone>(
    map: &mut Vec<(ServiceKey, V)>,
    key: ServiceKey,
    value: &V,
) -> SlotUpdate {
    match map.binary_search_by_key(&key, |(key, _)| *key) {
        Ok(index) => match map.get_mut(index) {
            Some((_, ours)) if *value > *ours => {
                *ours = value.clone();
                SlotUpdate::Stored
            }
            _ => SlotUpdate::Unchanged,
        },
        Err(index) if map.len() < limits::MAX_VISITED_SERVICES => {
            // There are many tickets with few services each, and normal growth would allocate room
            // for four.
            map.reserve_exact(1);
            map.insert(index, (key, value.clone()));
            SlotUpdate::Stored
        }
        Err(index) => {
            let smallest = (0..map.len()).min_by(|a, b| match (map.get(*a), map.get(*b)) {
                (Some(a), Some(b)) => (&a.1, a.0).cmp(&(&b.1, b.0)),
                _ => std::cmp::Ordering::Equal,
            });
            let Some(smallest) = smallest else {
                return SlotUpdate::Refused;
            };
            if map
                .get(smallest)
                .is_some_and(|(k, v)| (v, *k) < (value, key))
            {
                map.insert(index, (key, value.clone()));
                map.remove(if smallest < index {
                    smallest
                } else {
                    smallest + 1
                });
                SlotUpdate::Displaced
            } else {
                SlotUpdate::Refused
            }
        }
    }
}

/// Joins one sorted, bounded list into another, and returns the number of evicted values. It is
/// generic so that stores can apply it to their own representation of [`Entry::services`] and
/// [`Entry::watermarks`].
pub fn join_list<V: Ord + Clone>(
    ours: &mut Vec<(ServiceKey, V)>,
    theirs: &[(ServiceKey, V)],
    effects: &mut JoinEffects,
) -> usize {
    let mut displaced = 0;
    for (key, value) in theirs {
        let outcome = join_slot(ours, *key, value);
        effects.changed |= outcome == SlotUpdate::Stored || outcome == SlotUpdate::Displaced;
        displaced += usize::from(outcome == SlotUpdate::Displaced);
    }
    displaced
}

/// What a join changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JoinEffects {
    /// The entry changed.
    pub changed: bool,
    /// The join destroyed the ticket.
    pub newly_destroyed: bool,
    /// Two different claims were reported as decided. This must never happen and needs an alarm.
    pub decided_conflict: bool,
    /// How many visited services were dropped because the map was full.
    pub services_dropped: usize,
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The body contains the ticket id, which is a credential.
        f.debug_struct("Entry")
            .field("key", &self.key)
            .field("kind", &self.kind)
            .field("hard_expiry", &self.hard_expiry)
            .field("body", &self.body.as_ref().map(|body| body.len()))
            .field("last_used", &self.last_used)
            .field("services", &self.services)
            .field("told", &self.watermarks)
            .field("destroyed", &self.destroyed)
            .field("decided", &self.decided)
            .finish()
    }
}

impl Entry {
    /// Returns the bottom element of the lattice: an entry with no state besides the ticket's
    /// identity.
    pub fn bottom(key: TicketKey, kind: TicketKind, hard_expiry: TicketTime) -> Self {
        Self {
            key,
            kind,
            hard_expiry,
            body: None,
            last_used: TicketTime::ZERO,
            services: Vec::new(),
            watermarks: Vec::new(),
            destroyed: None,
            decided: None,
        }
    }

    /// Returns the visits for which no logout request has been sent (rule 15b).
    pub fn pending_logouts(&self) -> impl Iterator<Item = &(ServiceKey, ServiceUse)> {
        let is_sent = |key, stamp| self.watermark(key).is_some_and(|sent| sent >= stamp);
        self.services
            .iter()
            .filter(move |(key, visit)| !is_sent(*key, visit.stamp))
    }

    /// Records logout requests, each with the stamp of the visit that it was for.
    pub fn set_logouts_sent(&mut self, mut sent: Vec<(ServiceKey, TicketTime)>) {
        sent.sort_unstable();
        sent.dedup_by_key(|(key, _)| *key);
        self.watermarks = sent;
    }

    /// Returns the state of an OAuth grant's newest refresh token.
    pub fn refresh_state(&self) -> RefreshState {
        RefreshState {
            number: self
                .watermark(RefreshState::NUMBER)
                .map_or(0, TicketTime::as_millis),
            since: self
                .watermark(RefreshState::SINCE)
                .unwrap_or(TicketTime::ZERO),
        }
    }

    /// Records a rotation of the refresh token.
    pub fn set_refresh_state(&mut self, state: RefreshState) {
        self.watermarks = vec![
            // The number is not a time, but is joined in the same way.
            (RefreshState::NUMBER, TicketTime::from_millis(state.number)),
            (RefreshState::SINCE, state.since),
        ];
    }

    fn watermark(&self, key: ServiceKey) -> Option<TicketTime> {
        let index = self
            .watermarks
            .binary_search_by_key(&key, |(key, _)| *key)
            .ok()?;
        self.watermarks.get(index).map(|(_, value)| *value)
    }

    /// Merges the state in `other` into this entry. The operation is commutative, associative and
    /// idempotent.
    ///
    /// Does nothing if `other` belongs to another ticket.
    pub fn join(&mut self, other: &Self) -> JoinEffects {
        if self.key != other.key {
            return JoinEffects::default();
        }
        let mut effects = self.join_fields(other);
        effects.services_dropped = join_list(&mut self.services, &other.services, &mut effects);
        join_list(&mut self.watermarks, &other.watermarks, &mut effects);
        effects
    }

    /// Like [`Entry::join`], but skips `services` and `watermarks`.
    pub fn join_fields(&mut self, other: &Self) -> JoinEffects {
        let mut effects = JoinEffects::default();
        if self.key != other.key {
            return effects;
        }
        if other.hard_expiry > self.hard_expiry {
            self.hard_expiry = other.hard_expiry;
            effects.changed = true;
        }
        if other.kind < self.kind {
            self.kind = other.kind;
            effects.changed = true;
        }
        // A ticket's body never changes. If two bodies differ anyway, the smaller one wins on every
        // node.
        if let Some(theirs) = &other.body
            && self.body.as_ref().is_none_or(|ours| theirs < ours)
        {
            self.body = Some(Arc::clone(theirs));
            effects.changed = true;
        }
        if other.last_used > self.last_used {
            self.last_used = other.last_used;
            effects.changed = true;
        }
        self.join_sticky(other, &mut effects);
        effects
    }

    fn join_sticky(&mut self, other: &Self, effects: &mut JoinEffects) {
        if let Some(theirs) = other.destroyed
            && self.destroyed.is_none_or(|ours| theirs < ours)
        {
            effects.newly_destroyed = self.destroyed.is_none();
            self.destroyed = Some(theirs);
            effects.changed = true;
        }
        if let Some(theirs) = other.decided {
            match self.decided {
                Some(ours) if ours == theirs => {}
                Some(ours) => {
                    effects.decided_conflict = true;
                    if theirs < ours {
                        self.decided = Some(theirs);
                        effects.changed = true;
                    }
                }
                None => {
                    self.decided = Some(theirs);
                    effects.changed = true;
                }
            }
        }
    }

    /// Returns the digest of the whole state (rule 19). Equal entries have equal digests on every
    /// node, and the digest of a shard is the XOR of those of its entries.
    pub fn state_digest(&self, digest_key: &[u8; 32]) -> u128 {
        keyed_digest(&codec::encode(self), digest_key)
    }

    /// Estimates the size in a message, in bytes. An entry in the store takes less.
    pub fn weight(&self) -> usize {
        let services: usize = self
            .services
            .iter()
            .map(|(_, s)| 96 + s.ticket.len() + s.url.len())
            .sum();
        160 + self.body.as_ref().map_or(0, |body| body.len() + 16)
            + services
            + self.watermarks.len() * 32
    }

    /// Checks the limits and ordering of a decoded entry.
    pub fn is_valid(&self) -> bool {
        let in_range = |time: TicketTime| time <= limits::MAX_TICKET_TIME;
        in_range(self.hard_expiry)
            && in_range(self.last_used)
            && self.services.iter().all(|(_, s)| in_range(s.stamp))
            && self.watermarks.iter().all(|(_, stamp)| in_range(*stamp))
            && self.services.len() <= limits::MAX_VISITED_SERVICES
            && self.watermarks.len() <= limits::MAX_VISITED_SERVICES
            && self
                .body
                .as_ref()
                .is_none_or(|body| body.len() <= limits::MAX_TICKET_BODY_BYTES)
            && is_sorted(&self.services)
            && is_sorted(&self.watermarks)
            && self.services.iter().all(|(_, s)| {
                s.url.len() <= limits::MAX_SERVICE_URL_BYTES
                    && s.ticket.len() <= crate::ticket::TicketId::MAX
            })
    }
}

fn is_sorted<V>(map: &[(ServiceKey, V)]) -> bool {
    map.windows(2).all(|pair| match pair {
        [a, b] => a.0 < b.0,
        _ => true,
    })
}
