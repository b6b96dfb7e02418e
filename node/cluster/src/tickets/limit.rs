//! Limits the number of sessions per user.
//!
//! Every node has every session, so each enforces the limit on its own. It checks after a login,
//! once all peers have acknowledged the new session, and again before each service ticket. If a
//! user logs in at two nodes at once, at least one check sees both sessions.
//!
//! All nodes evict the same sessions, because they sort by start time and then by key. Evicting a
//! session twice is harmless. During a partition each side sees only its own sessions, and the
//! first check afterward evicts the excess. Sessions from a late restore are evicted before those
//! that began while they were missing.

use castor_proto::delta::DestroyReason;
use castor_proto::ticket::TicketKey;
use castor_proto::time::TicketTime;
use castor_replication::engine::TicketLiveness;
use prometheus::{IntCounterVec, Opts, Registry};

use super::session::services_to_notify;
use super::{Session, TicketError, Tickets, VisitedServices};
use castor_config::types::SessionLimitPolicy;

/// The limit for one check. The next check evicts the rest.
const MAX_EVICTIONS: usize = 32;

/// The check before a service ticket ignores sessions younger than this. Their login runs its own
/// check, and may be about to end a replaced session. The period exceeds the acknowledgment timeout
/// plus the clock skew.
const GRACE_PERIOD_MS: u64 = 5_000;

/// Counts evicted sessions and refused logins. Clones share their counters.
#[derive(Clone, Debug)]
pub(super) struct SessionLimitMetrics(IntCounterVec);

impl SessionLimitMetrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let counter = IntCounterVec::new(
            Opts::new(
                "castor_tickets_user_limit_total",
                "Sessions `ended` and logins `refused` by the per-user limit.",
            ),
            &["outcome"],
        )?;
        registry.register(Box::new(counter.clone()))?;
        for outcome in ["ended", "refused"] {
            counter.with_label_values(&[outcome]);
        }
        Ok(Self(counter))
    }

    fn increment(&self, outcome: &str) {
        self.0.with_label_values(&[outcome]).inc();
    }
}

/// The event that triggers a check of the session limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionLimitTrigger {
    /// A login has started a session, and is about to end the browser's previous one.
    AfterLogin {
        /// The session that is about to end.
        replaces: Option<TicketKey>,
    },
    /// A session is about to be used.
    BeforeUse,
}

impl Tickets {
    /// Returns whether a user may start another session, not counting the one that it `replaces`.
    /// Always true with [`SessionLimitPolicy::EndOldest`]. A refusal is recorded in the metrics.
    pub fn may_start_session(&self, principal: &str, replaces: Option<TicketKey>) -> bool {
        let Some(limit) = self.policy().per_user else {
            return true;
        };
        let store = self.handle.store();
        if limit.on_excess == SessionLimitPolicy::EndOldest
            || !store.may_have_more_sessions(principal, limit.max_sessions.saturating_sub(1))
        {
            return true;
        }

        let keys = store.sessions_of(principal);
        let others = self
            .find_browser_sessions(&keys)
            .filter(|session| Some(session.key()) != replaces);
        let is_full = others.take(limit.max_sessions).count() == limit.max_sessions;
        if is_full {
            self.record_refusal();
        }
        !is_full
    }

    /// Records a refused login in the metrics.
    pub fn record_refusal(&self) {
        self.limit_metrics.increment("refused");
    }

    /// Returns up to 32 of a user's sessions that exceed the limit.
    pub fn excess_sessions(&self, principal: &str, trigger: SessionLimitTrigger) -> Vec<Session> {
        let Some(limit) = self.policy().per_user else {
            return Vec::new();
        };
        let store = self.handle.store();
        if !store.may_have_more_sessions(principal, limit.max_sessions) {
            return Vec::new();
        }
        let now = self.now();
        let is_counted = |session: &Session| match trigger {
            SessionLimitTrigger::AfterLogin { replaces } => Some(session.key()) != replaces,
            SessionLimitTrigger::BeforeUse => is_past_grace_period(session, now),
        };

        // The sessions that may stay come first, and all others exceed the limit.
        let prefers_newer = |session: &Session| {
            limit.on_excess == SessionLimitPolicy::EndOldest || session.began_before_restore
        };
        let keys = store.sessions_of(principal);
        let newest_first = self
            .find_browser_sessions(&keys)
            .rev()
            .filter(prefers_newer);
        let oldest_first = self
            .find_browser_sessions(&keys)
            .filter(|session| !prefers_newer(session));

        let counted = newest_first.chain(oldest_first).filter(is_counted);
        counted
            .skip(limit.max_sessions)
            .take(MAX_EVICTIONS)
            .collect()
    }

    /// Ends a session returned by [`Tickets::excess_sessions`]. Returns its visited services and
    /// the number of peers that have not acknowledged, or `None` if it had already ended.
    ///
    /// # Errors
    /// Returns [`TicketError::Unavailable`] if replication is unavailable. The next check tries
    /// again.
    pub async fn evict_session(
        &self,
        session: &Session,
    ) -> Result<Option<(VisitedServices, usize)>, TicketError> {
        let reason = DestroyReason::Replaced;
        let destroyed = self.handle.destroy(&session.id, reason).await?;
        if destroyed.already {
            return Ok(None);
        }
        self.limit_metrics.increment("ended");
        let unacknowledged = destroyed.missing;
        Ok(Some((services_to_notify(destroyed), unacknowledged)))
    }

    /// Returns the live browser sessions among these keys.
    fn find_browser_sessions(
        &self,
        keys: &[TicketKey],
    ) -> impl DoubleEndedIterator<Item = Session> {
        let now = self.now();
        let tickets = keys.iter().filter_map(|key| self.handle.store().find(key));

        tickets
            .filter(move |ticket| ticket.liveness(now) == TicketLiveness::Live)
            .filter_map(|ticket| Session::from_body(ticket.body, ticket.last_used))
            .filter(|session| {
                session.offline.is_none()
                    && !self.is_browser_idle(session)
                    && !self.is_revoked(session)
            })
    }
}

fn is_past_grace_period(session: &Session, now: TicketTime) -> bool {
    session.created.saturating_add(GRACE_PERIOD_MS) <= now
}
