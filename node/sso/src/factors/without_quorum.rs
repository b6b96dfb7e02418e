//! Whether this node accepts TOTP codes and passkeys without the MFA quorum, and the limit on guesses while it does.
//!
//! The cluster's count of wrong codes is a document that only the quorum can change, so each node counts for itself.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use castor_documents::Id;
use prometheus::{IntCounter, PullingGauge, Registry};

use super::place;
use castor_cluster::tickets::{Deciders, Tickets};
use castor_user::UserName;

/// What the audit log says about such a login.
pub(crate) const NOTE: &str = "accepted without a majority of factors.voters";

/// Most wrong codes of one user on this node, until a right one or until the quorum is back.
const GUESSES_MAX: u8 = 10;
/// Most users whose guesses are counted. Others wait for the quorum.
const USERS_MAX: usize = 100_000;

/// The state of this node; cheap to clone.
#[derive(Clone, Debug)]
pub struct WithoutQuorum {
    tickets: Tickets,
    /// The end of an operator's permission, in ticket time.
    until: Arc<AtomicU64>,
    guesses: Arc<Mutex<HashMap<String, u8>>>,
    /// The latest step that was accepted of each hardware token, whose document only the quorum can change.
    token_steps: Arc<Mutex<HashMap<String, u64>>>,
    /// The date at which this process started.
    started: u64,
    accepted: IntCounter,
}

impl WithoutQuorum {
    pub(super) fn register(tickets: Tickets, registry: &Registry) -> prometheus::Result<Self> {
        let accepted = IntCounter::new(
            "castor_factor_without_quorum_total",
            "TOTP codes and passkeys accepted without quorum.",
        )?;
        registry.register(Box::new(accepted.clone()))?;
        let this = Self {
            started: tickets.date_now(),
            tickets,
            until: Arc::default(),
            guesses: Arc::default(),
            token_steps: Arc::default(),
            accepted,
        };
        let shown = this.clone();
        registry.register(Box::new(PullingGauge::new(
            "castor_factor_without_quorum_allowed",
            "1 while the node may accept TOTP codes and passkeys without quorum.",
            Box::new(move || f64::from(shown.is_allowed())),
        )?))?;
        Ok(this)
    }

    /// Allows it on this node for so long, whatever the setting says. Zero ends the permission.
    pub fn allow_for(&self, time: Duration) {
        let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let until = self.tickets.now().saturating_add(ms);
        self.until.store(if ms == 0 { 0 } else { until }, Relaxed);
    }

    /// How long an operator's permission still lasts.
    pub fn time_left(&self) -> Duration {
        Duration::from_millis(self.until.load(Relaxed).saturating_sub(self.tickets.now()))
    }

    /// Whether the setting or an operator allows it.
    pub fn is_allowed(&self) -> bool {
        self.tickets.accepts_without_quorum() || !self.time_left().is_zero()
    }

    /// Who decides about a code now: the nodes on this side if the quorum is lost and that is allowed.
    pub(crate) fn deciders(&self) -> Deciders {
        match self.tickets.available_deciders() {
            Deciders::Voters => {
                lock(&self.guesses).clear();
                Deciders::Voters
            }
            side if self.is_allowed() => side,
            Deciders::Members(_) => Deciders::Voters,
        }
    }

    /// Who decides about a challenge that was issued for the voters. An earlier process of this node may have accepted
    /// one that is older than this process, and only the voters know.
    pub(crate) fn deciders_of_challenge(&self, issued: u64) -> Deciders {
        match issued >= self.started {
            true => self.deciders(),
            false => Deciders::Voters,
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
    pub(super) fn take_guess(&self, user: &UserName) -> bool {
        let (Id { key, .. }, mut guesses) = (place(user), lock(&self.guesses));
        if guesses.len() >= USERS_MAX && !guesses.contains_key(&key) {
            return false;
        }
        let taken = guesses.entry(key).or_default();
        *taken = taken.saturating_add(1);
        *taken <= GUESSES_MAX
    }

    /// A code or passkey of this user was accepted.
    pub(crate) fn count_accepted(&self, user: &UserName) {
        lock(&self.guesses).remove(&place(user).key);
        self.accepted.inc();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
