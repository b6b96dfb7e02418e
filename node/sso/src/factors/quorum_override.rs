//! Lets a node accept TOTP codes and passkeys without the MFA quorum, and limits failed attempts
//! meanwhile.
//!
//! The cluster-wide failure count cannot be updated without a quorum, so each node keeps its own.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use castor_documents::DocumentId;
use prometheus::{IntCounter, PullingGauge, Registry};

use super::record_id;
use castor_cluster::tickets::{AcceptorSet, Tickets};
use castor_proto::time::{TicketTime, WallMs};
use castor_user::UserName;

/// The audit text for a login that was accepted without the quorum.
pub(crate) const AUDIT_NOTE: &str = "accepted without a majority of factors.voters";

/// The number of attempts that each node allows a user. The count is reset by a valid code, or when
/// the quorum returns.
const MAX_ATTEMPTS: u8 = 10;
/// Users beyond this limit are refused until the quorum returns.
const MAX_TRACKED_USERS: usize = 100_000;

/// The state of the override on this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct QuorumOverride {
    tickets: Tickets,
    /// When an operator's override expires, in ticket time.
    allowed_until: Arc<AtomicU64>,
    attempts: Arc<Mutex<HashMap<String, u8>>>,
    /// The last accepted step of each hardware token, because its document cannot be updated
    /// without a quorum.
    token_steps: Arc<Mutex<HashMap<String, u64>>>,
    /// The wall-clock time at which this process started.
    started_at: WallMs,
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
            started_at: tickets.wall_now(),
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

    /// Enables the override on this node for `duration`, regardless of the setting. Zero cancels
    /// it.
    pub fn allow_for(&self, duration: Duration) {
        let ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let until = self.tickets.now().saturating_add(ms);
        self.allowed_until
            .store(if ms == 0 { 0 } else { until.as_millis() }, Relaxed);
    }

    /// Returns the remaining duration of an operator's override.
    pub fn time_left(&self) -> Duration {
        let until = TicketTime::from_millis(self.allowed_until.load(Relaxed));
        Duration::from_millis(until.millis_since(self.tickets.now()))
    }

    /// Returns whether the setting or an operator has enabled the override.
    pub fn is_allowed(&self) -> bool {
        self.tickets.accepts_without_quorum() || !self.time_left().is_zero()
    }

    /// Returns the nodes that decide whether a code or challenge was already used: the voters, or
    /// the reachable members if the quorum is lost and the override is enabled.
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

    /// Returns the nodes that decide on a challenge that was issued for the voters. If it predates
    /// this process, this node may have accepted it before the restart, which only the voters know.
    pub(crate) fn deciders_for_challenge(&self, issued_at: WallMs) -> AcceptorSet {
        if issued_at >= self.started_at {
            self.deciders()
        } else {
            AcceptorSet::Voters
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

    /// Counts an attempt before verification, so that parallel requests cannot exceed the limit.
    /// Returns false if no attempts are left.
    pub(super) fn try_count_attempt(&self, user: &UserName) -> bool {
        let (DocumentId { key, .. }, mut attempts) = (record_id(user), lock(&self.attempts));
        if attempts.len() >= MAX_TRACKED_USERS && !attempts.contains_key(&key) {
            return false;
        }
        let count = attempts.entry(key).or_default();
        *count = count.saturating_add(1);
        *count <= MAX_ATTEMPTS
    }

    /// Counts an accepted code or passkey, and resets the user's attempts.
    pub(crate) fn count_accepted(&self, user: &UserName) {
        lock(&self.attempts).remove(&record_id(user).key);
        self.accepted.inc();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
