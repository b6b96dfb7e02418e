//! Limits the number of sessions for each person.
//!
//! Every node knows every session, so each one decides for itself. It counts after a sign-in, when every peer has
//! acknowledged the new session, and again before each service ticket. If one person signs in on two nodes at once, at
//! least one of the two counts includes both sessions.
//!
//! The excess is the same on all nodes, because they sort the sessions in the same way: by start, then by key. It does
//! no harm if two nodes end the same session.
//!
//! During a partition, each side sees only its own sessions. The first count after it ends the excess.

use std::ops::ControlFlow;

use castor_proto::delta::DestroyReason;
use castor_proto::ids::WallMs;
use castor_proto::ticket::TicketKey;
use castor_replication::engine::TicketLiveness;
use prometheus::{IntCounterVec, Opts, Registry};

use super::session::services_to_notify;
use super::{Session, SessionLimit, TicketError, Tickets, VisitedServices};
use castor_config::types::SessionLimitPolicy;

/// Most sessions that one count ends; the next count continues.
const MAX_EVICTIONS: usize = 32;

/// Age in milliseconds below which a count before a service ticket ignores a session. The sign-in that started it does
/// its own count, and may be about to end the session that the new one replaces. This is longer than the
/// acknowledgements of all peers take, plus the difference between two clocks.
const GRACE_PERIOD_MS: u64 = 5_000;

/// Counts what happened to people at their limit. Clones share their counters.
#[derive(Clone, Debug)]
pub struct SessionLimitMetrics(Option<IntCounterVec>);

impl Default for SessionLimitMetrics {
    /// Counts nothing.
    fn default() -> Self {
        Self(None)
    }
}

impl SessionLimitMetrics {
    /// Registers the metric.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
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
        Ok(Self(Some(counter)))
    }

    fn increment(&self, outcome: &str) {
        if let Some(counter) = &self.0 {
            counter.with_label_values(&[outcome]).inc();
        }
    }
}

/// The occasion of a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionLimitTrigger {
    /// A sign-in has started a session, and is about to end the previous one of the same browser.
    AfterLogin {
        /// The session that is about to end.
        replaces: Option<TicketKey>,
    },
    /// A session is about to be used.
    BeforeUse,
}

impl Tickets {
    /// Whether a person may start another session, which replaces `replaces`. Always true with
    /// [`SessionLimitPolicy::EndOldest`]. Counts a refusal.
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
        let mut live = 0;
        let flow = self.visit_sessions(principal, false, |session| {
            live += usize::from(Some(session.key()) != replaces);
            if live < limit.max_sessions {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        if flow.is_break() {
            self.record_refusal();
        }
        flow.is_continue()
    }

    /// Counts a refused sign-in.
    pub fn record_refusal(&self) {
        self.limit_metrics.increment("refused");
    }

    /// The sessions of a person that exceed the limit and have to end. At most 32; the next count finds the rest.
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
        let SessionLimit {
            max_sessions,
            on_excess,
        } = limit;
        // The sessions that may stay come first, and all others exceed the limit.
        let newest_first = on_excess == SessionLimitPolicy::EndOldest;
        let mut kept = 0;
        let mut excess = Vec::new();
        let _ = self.visit_sessions(principal, newest_first, |session| {
            if is_counted(&session) {
                if kept < max_sessions {
                    kept += 1;
                } else {
                    excess.push(session);
                }
            }
            if excess.len() < MAX_EVICTIONS {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        excess
    }

    /// Ends one of the sessions from [`Tickets::excess_sessions`]. Returns its applications, and the number of peers that have
    /// not acknowledged the end yet. `None` if it has already ended.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: the next count tries again.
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
        let missing = destroyed.missing;
        Ok(Some((services_to_notify(destroyed), missing)))
    }

    /// Visits the sessions that a person has in browsers, as far as this node knows.
    fn visit_sessions(
        &self,
        principal: &str,
        newest_first: bool,
        mut visit: impl FnMut(Session) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let store = self.handle.store();
        let now = self.now();
        let mut keys = store.sessions_of(principal);
        if newest_first {
            keys.reverse();
        }
        for key in keys {
            let ticket = store.find(&key);
            let live = ticket.filter(|ticket| ticket.liveness(now) == TicketLiveness::Live);
            let session = live.and_then(|t| Session::from_body(t.body, t.last_used));
            if let Some(session) = session
                .filter(|session| session.offline.is_none() && !self.is_browser_idle(session))
            {
                visit(session)?;
            }
        }
        ControlFlow::Continue(())
    }
}

fn is_past_grace_period(session: &Session, now: WallMs) -> bool {
    session.created.saturating_add(GRACE_PERIOD_MS) <= now
}
