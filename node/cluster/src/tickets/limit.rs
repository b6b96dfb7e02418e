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
use castor_replication::engine::Liveness;
use prometheus::{IntCounterVec, Opts, Registry};

use super::session::untold;
use super::{PerUser, Session, TicketError, Tickets, Visited};
use castor_config::types::AtUserLimit;

/// Most sessions that one count ends; the next count continues.
const EXCESS_MAX: usize = 32;

/// Age in milliseconds below which a count before a service ticket ignores a session. The sign-in that started it does
/// its own count, and may be about to end the session that the new one replaces. This is longer than the
/// acknowledgements of all peers take, plus the difference between two clocks.
const SETTLED_MS: u64 = 5_000;

/// Counts what happened to people at their limit. Clones share their counters.
#[derive(Clone, Debug)]
pub struct LimitMetrics(Option<IntCounterVec>);

impl Default for LimitMetrics {
    /// Counts nothing.
    fn default() -> Self {
        Self(None)
    }
}

impl LimitMetrics {
    /// Registers the metric.
    ///
    /// # Errors
    /// The metric is registered already.
    pub fn register(registry: &Registry) -> prometheus::Result<Self> {
        let people = IntCounterVec::new(
            Opts::new(
                "castor_tickets_user_limit_total",
                "Sessions `ended` and logins `refused` by the per-user limit.",
            ),
            &["outcome"],
        )?;
        registry.register(Box::new(people.clone()))?;
        for outcome in ["ended", "refused"] {
            people.with_label_values(&[outcome]);
        }
        Ok(Self(Some(people)))
    }

    fn count(&self, outcome: &str) {
        if let Some(people) = &self.0 {
            people.with_label_values(&[outcome]).inc();
        }
    }
}

/// The occasion of a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Look {
    /// A sign-in has started a session, and is about to end the previous one of the same browser.
    AfterSignIn {
        /// The session that is about to end.
        replaces: Option<TicketKey>,
    },
    /// A session is about to be used.
    BeforeUse,
}

impl Tickets {
    /// Whether a person may start another session, which replaces `replaces`. Always true with
    /// [`AtUserLimit::EndOldest`]. Counts a refusal.
    pub fn has_room_for(&self, principal: &str, replaces: Option<TicketKey>) -> bool {
        let Some(limit) = self.policy().per_user else {
            return true;
        };
        let store = self.handle.store();
        if limit.beyond == AtUserLimit::EndOldest
            || !store.may_have_more_sessions(principal, limit.most.saturating_sub(1))
        {
            return true;
        }
        let mut live = 0;
        let walked = self.walk(principal, false, |session| {
            live += usize::from(Some(session.key()) != replaces);
            if live < limit.most {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        if walked.is_break() {
            self.count_refused();
        }
        walked.is_continue()
    }

    /// Counts a refused sign-in.
    pub fn count_refused(&self) {
        self.limit.count("refused");
    }

    /// The sessions of a person that exceed the limit and have to end. At most 32; the next count finds the rest.
    pub fn too_many(&self, principal: &str, look: Look) -> Vec<Session> {
        let Some(limit) = self.policy().per_user else {
            return Vec::new();
        };
        let store = self.handle.store();
        if !store.may_have_more_sessions(principal, limit.most) {
            return Vec::new();
        }
        let now = self.now();
        let counts = |session: &Session| match look {
            Look::AfterSignIn { replaces } => Some(session.key()) != replaces,
            Look::BeforeUse => is_settled(session, now),
        };
        let PerUser { most, beyond } = limit;
        // The sessions that may stay come first, and all others exceed the limit.
        let newest_first = beyond == AtUserLimit::EndOldest;
        let mut stay = 0;
        let mut excess = Vec::new();
        let _ = self.walk(principal, newest_first, |session| {
            if counts(&session) {
                if stay < most {
                    stay += 1;
                } else {
                    excess.push(session);
                }
            }
            if excess.len() < EXCESS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        excess
    }

    /// Ends one of the sessions from [`Tickets::too_many`]. Returns its applications, and the number of peers that have
    /// not acknowledged the end yet. `None` if it has already ended.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: the next count tries again.
    pub async fn end_one_too_many(
        &self,
        session: &Session,
    ) -> Result<Option<(Visited, usize)>, TicketError> {
        let reason = DestroyReason::Replaced;
        let destroyed = self.handle.destroy(&session.id, reason).await?;
        if destroyed.already {
            return Ok(None);
        }
        self.limit.count("ended");
        let missing = destroyed.missing;
        Ok(Some((untold(destroyed), missing)))
    }

    /// Visits the sessions that a person has in browsers, as far as this node knows.
    fn walk(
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
            let live = ticket.filter(|ticket| ticket.liveness(now) == Liveness::Live);
            let session = live.and_then(|t| Session::of_body(t.body, t.last_used));
            if let Some(session) = session
                .filter(|session| session.offline.is_none() && !self.is_browser_idle(session))
            {
                visit(session)?;
            }
        }
        ControlFlow::Continue(())
    }
}

fn is_settled(session: &Session, now: WallMs) -> bool {
    session.created.saturating_add(SETTLED_MS) <= now
}
