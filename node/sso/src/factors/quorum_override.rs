//! Whether this node accepts TOTP codes and passkeys without the MFA quorum, and the limit on guesses while it does.
//!
//! The cluster's count of wrong codes is a document that only the quorum can change, so each node counts for itself.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use castor_documents::DocumentId;
use prometheus::{IntCounter, PullingGauge, Registry};

use super::record_id;
use castor_cluster::tickets::{AcceptorSet, Tickets};
use castor_user::UserName;

/// What the audit log says about such a login.
pub(crate) const AUDIT_NOTE: &str = "accepted without a majority of factors.voters";

/// Most wrong codes of one user on this node, until a right one or until the quorum is back.
const MAX_ATTEMPTS: u8 = 10;
/// Most users whose guesses are counted. Others wait for the quorum.
const MAX_TRACKED_USERS: usize = 100_000;

/// The state of this node; cheap to clone.
#[derive(Clone, Debug)]
pub struct QuorumOverride {
    tickets: Tickets,
    /// The end of an operator's permission, in ticket time.
    allowed_until: Arc<AtomicU64>,
    attempts: Arc<Mutex<HashMap<String, u8>>>,
    /// The latest step that was accepted of each hardware token, whose document only the quorum can change.
    token_steps: Arc<Mutex<HashMap<String, u64>>>,
    /// The date at which this process started.
    started_at: u64,
    accepted: IntCounter,
}

impl QuorumOverride {
    pub(super) fn register(tickets: Tickets, registry: &Registry) -> prometheus::Result<Self> {
        let accepted = IntCounter::new(
            "castor_factor_without_quorum_total",
            "TOTP codes and passkeys accepted without quorum.",
        )?;
        registry.register(Box::new(accepted.clone()))?;
        let state = Self {
            started_at: tickets.date_now(),
            tickets,
            allowed_until: Arc::default(),
            attempts: Arc::default(),
            token_steps: Arc::default(),
            accepted,
        };
        let gauge_source = state.clone();
        registry.register(Box::new(PullingGauge::new(
            "castor_factor_without_quorum_allowed",
            "1 while the node may accept TOTP codes and passkeys without quorum.",
            Box::new(move || f64::from(gauge_source.is_allowed())),
        )?))?;
        Ok(state)
    }

    /// Allows it on this node for so long, whatever the setting says. Zero ends the permission.
    pub fn allow_for(&self, duration: Duration) {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let until = self.tickets.now().saturating_add(ms);
        self.allowed_until
            .store(if ms == 0 { 0 } else { until }, Relaxed);
    }

    /// How long an operator's permission still lasts.
    pub fn time_left(&self) -> Duration {
        Duration::from_millis(
            self.allowed_until
                .load(Relaxed)
                .saturating_sub(self.tickets.now()),
        )
    }

    /// Whether the setting or an operator allows it.
    pub fn is_allowed(&self) -> bool {
        self.tickets.accepts_without_quorum() || !self.time_left().is_zero()
    }

    /// Who decides about a code now: the nodes on this side if the quorum is lost and that is allowed.
    pub(crate) fn deciders(&self) -> AcceptorSet {
        match self.tickets.available_deciders() {
            AcceptorSet::Voters => {
                lock(&self.attempts).clear();
                AcceptorSet::Voters
            }
            reachable if self.is_allowed() => reachable,
            AcceptorSet::Members(_) => AcceptorSet::Voters,
        }
    }

    /// Who decides about a challenge that was issued for the voters. An earlier process of this node may have accepted
    /// one that is older than this process, and only the voters know.
    pub(crate) fn deciders_for_challenge(&self, issued_at: u64) -> AcceptorSet {
        match issued_at >= self.started_at {
            true => self.deciders(),
            false => AcceptorSet::Voters,
        }
    }

    pub(super) fn last_token_step(&self, serial: &str) -> Option<u64> {
        lock(&self.token_steps).get(serial).copied()
    }

    pub(super) fn record_token_step(&self, serial: &str, step: u64) {
        let mut steps = lock(&self.token_steps);
        let last = steps.entry(serial.to_owned()).or_default();
        *last = step.max(*last);
    }

    /// Counts a guess before it is judged, so that parallel requests gain nothing. False if the user has none left.
    pub(super) fn try_count_attempt(&self, user: &UserName) -> bool {
        let (DocumentId { key, .. }, mut attempts) = (record_id(user), lock(&self.attempts));
        if attempts.len() >= MAX_TRACKED_USERS && !attempts.contains_key(&key) {
            return false;
        }
        let count = attempts.entry(key).or_default();
        *count = count.saturating_add(1);
        *count <= MAX_ATTEMPTS
    }

    /// A code or passkey of this user was accepted.
    pub(crate) fn count_accepted(&self, user: &UserName) {
        lock(&self.attempts).remove(&record_id(user).key);
        self.accepted.inc();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
