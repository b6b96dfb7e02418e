//! Single sign-on sessions: ticket-granting tickets.

use std::sync::Arc;

use castor_proto::delta::DestroyReason;
use castor_proto::fields::Fields;
use castor_proto::ids::WallMs;
use castor_proto::ticket::{Payload, St, TicketBody, TicketId, TicketKey};
use castor_replication::driver::{ReplicationError, TicketLookup};
use castor_replication::engine::{
    Created, Destroyed, NewReusableTicket, StoredTicket, TicketLiveness,
};
use castor_user::{SessionData, User, UserName};

use super::{OfflineAccess, RetryMode, TicketError, Tickets, VisitedServices};

/// A valid session.
#[derive(Clone, PartialEq, Eq)]
pub struct Session {
    /// Its ticket id, a credential that only the cookie may contain.
    pub id: TicketId,
    /// Its content.
    pub tgt: SessionData,
    /// When it started.
    pub created: WallMs,
    /// When it ends at the latest.
    pub hard_expiry: WallMs,
    /// Its last use, as far as this node knows.
    pub last_used: WallMs,
    /// After this time without a use it ends; 0 for never.
    pub idle_ms: u64,
    /// Set if no browser has it, but an application with `offline_access`.
    pub offline: Option<OfflineAccess>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Session({})", self.id.masked())
    }
}

/// The result of looking up a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionLookup<S = Box<Session>> {
    /// The session is valid.
    Live(S),
    /// Its browser has been idle for too long, but token refreshes keep it. Its cookie stays, for a logout or a new login.
    Idle(S),
    /// The session is known to have ended. Only then may its cookie be removed.
    Ended,
    /// No node that answers has it in use, but a missing member may. Keep the cookie.
    NotFound,
    /// Nodes that may know it do not answer. Treat this request as one without a session, but keep the cookie.
    Undecided,
}

impl<S> SessionLookup<S> {
    /// Converts the session.
    pub fn map<T>(self, convert: impl FnOnce(S) -> T) -> SessionLookup<T> {
        match self {
            Self::Live(session) => SessionLookup::Live(convert(session)),
            Self::Idle(session) => SessionLookup::Idle(convert(session)),
            Self::Ended => SessionLookup::Ended,
            Self::NotFound => SessionLookup::NotFound,
            Self::Undecided => SessionLookup::Undecided,
        }
    }

    /// Leaves a session that this node cannot place to another node, if there is a retry.
    #[must_use]
    pub fn resolve(self, retry: RetryMode) -> Self {
        match (self, retry) {
            (Self::NotFound, RetryMode::ByProxy) => Self::Undecided,
            (lookup, _) => lookup,
        }
    }
}

/// What a new session needs.
#[derive(Debug, Clone)]
pub struct SessionStart {
    /// The person.
    pub principal: User,
    /// The handler that accepted the credential.
    pub handler: &'static str,
    /// Whether the person chose a remembered session.
    pub remember_me: bool,
    /// Address of the browser.
    pub client_address: String,
    /// Longest lifetime that the application allows, in seconds.
    pub max_lifetime_secs: Option<u32>,
    /// Longest idle time that the application allows, in seconds.
    pub max_idle_secs: Option<u32>,
    /// The session that this one goes on with, because only a second factor was added. Its password is as old as that
    /// one's, and it ends no later.
    pub previous: Option<PreviousSession>,
}

/// What a session hands on to the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PreviousSession {
    /// When the password was typed.
    pub authenticated_at: WallMs,
    /// When it ends at the latest.
    pub hard_expiry: WallMs,
}

/// The result of ending a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndedSession {
    /// Whether the session existed.
    pub existed: bool,
    /// Number of peers that have not acknowledged the end yet.
    pub unacknowledged: usize,
    /// Applications to tell; empty if the session had already been ended.
    pub visited: VisitedServices,
}

impl Session {
    pub(super) fn from_body(body: TicketBody, last_used: WallMs) -> Option<Self> {
        let Payload::Tgt(tgt) = body.payload else {
            return None;
        };
        Some(Self {
            id: body.id,
            tgt: SessionData::decode(tgt),
            created: body.created,
            hard_expiry: body.hard_expiry,
            last_used,
            idle_ms: body.idle_ms,
            offline: OfflineAccess::from_fields(&body.fields),
        })
    }

    /// The key of the session in the replicas.
    pub fn key(&self) -> TicketKey {
        self.id.key()
    }

    /// The session of the browser, of which applications hear.
    pub fn browser_session_key(&self) -> TicketKey {
        let offline = self.offline.as_ref();
        offline.map_or_else(|| self.key(), |offline| offline.browser_session)
    }

    /// What a session after a further factor takes over.
    pub fn to_previous(&self) -> PreviousSession {
        PreviousSession {
            authenticated_at: self.tgt.authenticated_at,
            hard_expiry: self.hard_expiry,
        }
    }

    /// Whether its idle timeout has passed since a use.
    pub fn is_idle_since(&self, last_use: WallMs, now: WallMs) -> bool {
        self.idle_ms > 0 && now.saturating_sub(last_use) > self.idle_ms
    }

    /// Whether at least half of its lifetime is left.
    pub fn has_half_lifetime_left(&self, now: WallMs) -> bool {
        let age = now.saturating_sub(self.created);
        let remaining = self.hard_expiry.saturating_sub(now);
        age <= remaining
    }
}

impl Tickets {
    /// Looks up the session for a ticket id from a cookie.
    pub async fn find_session(&self, id: &TicketId) -> SessionLookup {
        self.to_session_lookup(self.handle.look_up(id).await)
    }

    /// Looks up the session that a sealed token or another ticket names.
    pub async fn find_session_by_key(&self, key: TicketKey) -> SessionLookup {
        self.to_session_lookup(self.handle.look_up_key(key).await)
    }

    fn to_session_lookup(&self, lookup: TicketLookup) -> SessionLookup {
        match lookup {
            TicketLookup::Live(ticket) => match Session::from_body(ticket.body, ticket.last_used) {
                Some(session) if self.is_browser_idle(&session) => {
                    SessionLookup::Idle(Box::new(session))
                }
                Some(session) => SessionLookup::Live(Box::new(session)),
                None => SessionLookup::Ended,
            },
            TicketLookup::Unknown
            | TicketLookup::Destroyed
            | TicketLookup::Expired
            | TicketLookup::Idle => SessionLookup::Ended,
            TicketLookup::Inconclusive => SessionLookup::NotFound,
            TicketLookup::Unreachable => SessionLookup::Undecided,
        }
    }

    pub(super) fn is_browser_idle(&self, session: &Session) -> bool {
        let now = self.now();
        // Its start first: that saves most requests the list of visits.
        session.is_idle_since(session.created, now)
            && session.is_idle_since(self.last_ticket_time(session), now)
    }

    /// When a session last got a ticket. A token refresh moves [`Session::last_used`], but not this.
    pub fn last_ticket_time(&self, session: &Session) -> WallMs {
        self.handle
            .store()
            .last_visit(&session.key())
            .max(session.created)
    }

    /// The user of a session as it was stored, with factors that have expired since.
    pub fn stored_principal(&self, key: TicketKey) -> Option<User> {
        match self.handle.store().find(&key)?.body.payload {
            Payload::Tgt(tgt) => Some(User::decode(tgt.principal)),
            _ => None,
        }
    }

    /// The user name of a session, also of one that has ended a short while ago.
    pub fn session_owner(&self, key: TicketKey) -> Option<String> {
        match self.handle.store().find(&key)?.body.payload {
            Payload::Tgt(tgt) => Some(tgt.principal.id),
            _ => None,
        }
    }

    /// A session that a newer one has replaced, as long as it would have lasted.
    pub fn replaced_session(&self, key: TicketKey) -> Option<Session> {
        let ticket = self.handle.store().find(&key)?;
        let is_replaced = ticket.destroyed == Some(DestroyReason::Replaced)
            && self.now() < ticket.body.hard_expiry;
        Session::from_body(ticket.body, ticket.last_used)
            .filter(|_| is_replaced && ticket.is_understood)
    }

    /// The sessions under a user name that this node has, newest first. There are none if the user has more than a
    /// thousand, so that a request does not become slow.
    pub fn user_sessions_bounded(&self, user: &UserName) -> impl Iterator<Item = Session> {
        let store = self.handle.store();
        let keys = (!store.may_have_more_sessions(user.as_str(), 1_000))
            .then(|| store.sessions_of(user.as_str()));
        let tickets = keys
            .into_iter()
            .flatten()
            .rev()
            .filter_map(|key| store.find(&key));
        tickets.filter_map(|ticket| Session::from_body(ticket.body, ticket.last_used))
    }

    /// Looks up a grant or a proxy-granting ticket. It is still found after its session was replaced: the caller decides
    /// whether the session has a successor.
    pub(super) async fn find_descendant(
        &self,
        key: TicketKey,
        retry: RetryMode,
    ) -> Result<Option<StoredTicket>, TicketError> {
        let (store, now) = (self.handle.store(), self.now());
        let find_live = |key: &TicketKey| {
            store
                .find(key)
                .filter(|ticket| ticket.liveness(now) == TicketLiveness::Live)
        };
        match retry.resolve(self.handle.look_up_key(key).await) {
            TicketLookup::Live(ticket) => Ok(Some(*ticket)),
            TicketLookup::Destroyed => Ok(find_live(&key).filter(|ticket| {
                ticket
                    .body
                    .ancestors
                    .iter()
                    .skip(1)
                    .all(|key| find_live(key).is_some())
            })),
            TicketLookup::Unknown
            | TicketLookup::Inconclusive
            | TicketLookup::Expired
            | TicketLookup::Idle => Ok(None),
            TicketLookup::Unreachable => Err(TicketError::Unavailable),
        }
    }

    /// The sessions of browsers that another provider knows by one of these names, as far as this node has them.
    pub fn sessions_with_aliases(&self, aliases: &[String]) -> Vec<TicketId> {
        let store = self.handle.store();
        let keys = aliases
            .iter()
            .flat_map(|alias| store.sessions_with_alias(alias));
        let bodies = keys.filter_map(|key| Some(store.find(&key)?.body));
        let in_browsers = bodies.filter(|body| OfflineAccess::from_fields(&body.fields).is_none());
        in_browsers.map(|body| body.id).collect()
    }

    /// Starts a session. Returns when every peer has it, or after one second.
    ///
    /// # Errors
    /// [`TicketError::Full`], [`TicketError::Unavailable`] or [`TicketError::TooLarge`].
    pub async fn start_session(&self, start: SessionStart) -> Result<Session, TicketError> {
        let created = self.handle.create(self.new_session(start)).await?;
        created_session(created)
    }

    /// Starts a session for an application, and issues its first service ticket at the same time. The ticket can fail
    /// while the session succeeds.
    ///
    /// # Errors
    /// The same as for [`Tickets::start_session`].
    pub async fn start_session_with_ticket(
        &self,
        start: SessionStart,
        service: St,
        lifetime_secs: Option<u32>,
    ) -> Result<(Session, Result<TicketId, TicketError>), TicketError> {
        let ticket = self.new_service_ticket(Vec::new(), service, lifetime_secs);
        let session = self.new_session(start);
        let (created, issued) = self.handle.log_in(session, ticket).await?;
        let ticket = issued.map(|issued| issued.body.id.clone());
        let ticket = ticket.map_err(|denied| ReplicationError::from(denied).into());
        Ok((created_session(created)?, ticket))
    }

    fn new_session(&self, start: SessionStart) -> NewReusableTicket {
        let (lifetime, remember_me) = self.policy().session_lifetime(start.remember_me);
        let now = self.now();
        let previous = start.previous;
        let tgt = SessionData {
            principal: start.principal,
            authenticated_at: previous.map_or(now, |previous| previous.authenticated_at),
            handler: start.handler.to_owned(),
            remember_me,
            client_address: start.client_address,
        };
        let limit_ms = |seconds: Option<u32>| seconds.map_or(u64::MAX, |s| u64::from(s) * 1000);
        let remaining = previous.map_or(u64::MAX, |previous| {
            previous.hard_expiry.saturating_sub(now).max(1)
        });
        NewReusableTicket {
            id: None,
            lifetime_ms: lifetime
                .max_ms
                .min(limit_ms(start.max_lifetime_secs))
                .min(remaining),
            idle_ms: lifetime.idle_ms.min(limit_ms(start.max_idle_secs)),
            ancestors: Vec::new(),
            payload: Payload::Tgt(tgt.encode()),
            key_id: None,
            fields: Fields::default(),
        }
    }

    /// Ends a session because its owner signed out. Returns when every peer knows, or after one second. If no reachable
    /// node knows the session, its end is recorded all the same, because another node may know it.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: the session has not ended.
    pub async fn end_session(&self, id: &TicketId) -> Result<EndedSession, TicketError> {
        let lookup = self.handle.look_up(id).await;
        if matches!(lookup, TicketLookup::Destroyed | TicketLookup::Expired) {
            return Ok(EndedSession {
                existed: false,
                unacknowledged: 0,
                visited: VisitedServices::new(),
            });
        }
        let destroyed = self.handle.destroy(id, DestroyReason::Logout).await?;
        Ok(EndedSession {
            existed: matches!(lookup, TicketLookup::Live(_)) && !destroyed.already,
            unacknowledged: destroyed.missing,
            visited: services_to_notify(destroyed),
        })
    }

    /// Ends a session that a newer one replaces in the browser. Returns its applications, and the number of peers that
    /// have not acknowledged the end yet.
    ///
    /// # Errors
    /// [`TicketError::Unavailable`]: the session lives until it expires.
    pub async fn replace_session(
        &self,
        id: &TicketId,
    ) -> Result<(VisitedServices, usize), TicketError> {
        let destroyed = self.handle.destroy(id, DestroyReason::Replaced).await?;
        let unacknowledged = destroyed.missing;
        Ok((services_to_notify(destroyed), unacknowledged))
    }
}

pub(super) fn created_session(created: Created) -> Result<Session, TicketError> {
    let body = Arc::unwrap_or_clone(created.body);
    let started = body.created;
    Session::from_body(body, started).ok_or(TicketError::Unavailable)
}

/// The applications to tell. They are empty if the session had already been ended, because the node that ended it tells
/// them.
pub(super) fn services_to_notify(destroyed: Destroyed) -> VisitedServices {
    if destroyed.already {
        VisitedServices::new()
    } else {
        destroyed.services
    }
}
