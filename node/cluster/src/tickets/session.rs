//! Single sign-on sessions: ticket-granting tickets.

use std::sync::Arc;

use castor_proto::delta::DestroyReason;
use castor_proto::fields::Fields;
use castor_proto::ids::WallMs;
use castor_proto::ticket::{Payload, St, TicketBody, TicketId, TicketKey};
use castor_replication::driver::{LookUp, RequestError};
use castor_replication::engine::{Created, Destroyed, Liveness, NewReusable, Ticket};
use castor_user::{SessionData, User, UserName};

use super::{Offline, Retry, TicketError, Tickets, Visited};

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
    pub offline: Option<Offline>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Session({})", self.id.masked())
    }
}

/// The result of looking up a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found<S = Box<Session>> {
    /// The session is valid.
    Live(S),
    /// Its browser has been idle for too long, but token refreshes keep it. Its cookie stays, for a logout or a new login.
    Idle(S),
    /// The session is known to have ended. Only then may its cookie be removed.
    Gone,
    /// No node that answers has it in use, but a missing member may. Keep the cookie.
    Unplaced,
    /// Nodes that may know it do not answer. Treat this request as one without a session, but keep the cookie.
    Undecided,
}

impl<S> Found<S> {
    /// Converts the session.
    pub fn map<T>(self, convert: impl FnOnce(S) -> T) -> Found<T> {
        match self {
            Self::Live(session) => Found::Live(convert(session)),
            Self::Idle(session) => Found::Idle(convert(session)),
            Self::Gone => Found::Gone,
            Self::Unplaced => Found::Unplaced,
            Self::Undecided => Found::Undecided,
        }
    }

    /// Leaves a session that this node cannot place to another node, if there is a retry.
    #[must_use]
    pub fn settle(self, retry: Retry) -> Self {
        match (self, retry) {
            (Self::Unplaced, Retry::ByProxy) => Self::Undecided,
            (found, _) => found,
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
    pub max_life: Option<u32>,
    /// Longest idle time that the application allows, in seconds.
    pub max_idle: Option<u32>,
    /// The session that this one goes on with, because only a second factor was added. Its password is as old as that
    /// one's, and it ends no later.
    pub earlier: Option<Earlier>,
}

/// What a session hands on to the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Earlier {
    /// When the password was typed.
    pub authenticated_at: WallMs,
    /// When it ends at the latest.
    pub hard_expiry: WallMs,
}

/// The result of ending a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    /// Whether the session existed.
    pub existed: bool,
    /// Number of peers that have not acknowledged the end yet.
    pub missing: usize,
    /// Applications to tell; empty if the session had already been ended.
    pub visited: Visited,
}

impl Session {
    pub(super) fn of_body(body: TicketBody, last_used: WallMs) -> Option<Self> {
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
            offline: Offline::of(&body.fields),
        })
    }

    /// The key of the session in the replicas.
    pub fn key(&self) -> TicketKey {
        self.id.key()
    }

    /// The session of the browser, of which applications hear.
    pub fn in_browser(&self) -> TicketKey {
        let offline = self.offline.as_ref();
        offline.map_or_else(|| self.key(), |offline| offline.from)
    }

    /// What a session after a further factor takes over.
    pub fn handed_on(&self) -> Earlier {
        Earlier {
            authenticated_at: self.tgt.authenticated_at,
            hard_expiry: self.hard_expiry,
        }
    }

    /// Whether its idle timeout has passed since a use.
    pub fn is_idle_since(&self, used: WallMs, now: WallMs) -> bool {
        self.idle_ms > 0 && now.saturating_sub(used) > self.idle_ms
    }

    /// Whether at least half of its lifetime is left.
    pub fn is_young(&self, now: WallMs) -> bool {
        let age = now.saturating_sub(self.created);
        let left = self.hard_expiry.saturating_sub(now);
        age <= left
    }
}

impl Tickets {
    /// Looks up the session for a ticket id from a cookie.
    pub async fn session(&self, id: &TicketId) -> Found {
        self.to_found(self.handle.look_up(id).await)
    }

    /// Looks up the session that a sealed token or another ticket names.
    pub async fn session_by_key(&self, key: TicketKey) -> Found {
        self.to_found(self.handle.look_up_key(key).await)
    }

    fn to_found(&self, found: LookUp) -> Found {
        match found {
            LookUp::Live(ticket) => match Session::of_body(ticket.body, ticket.last_used) {
                Some(session) if self.is_browser_idle(&session) => Found::Idle(Box::new(session)),
                Some(session) => Found::Live(Box::new(session)),
                None => Found::Gone,
            },
            LookUp::Unknown | LookUp::Destroyed | LookUp::Expired | LookUp::Idle => Found::Gone,
            LookUp::Unplaced => Found::Unplaced,
            LookUp::Unreachable => Found::Undecided,
        }
    }

    pub(super) fn is_browser_idle(&self, session: &Session) -> bool {
        let now = self.now();
        // Its start first: that saves most requests the list of visits.
        session.is_idle_since(session.created, now)
            && session.is_idle_since(self.last_ticket(session), now)
    }

    /// When a session last got a ticket. A token refresh moves [`Session::last_used`], but not this.
    pub fn last_ticket(&self, session: &Session) -> WallMs {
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
    pub fn owner_of(&self, key: TicketKey) -> Option<String> {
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
        Session::of_body(ticket.body, ticket.last_used)
            .filter(|_| is_replaced && ticket.is_understood)
    }

    /// The sessions under a user name that this node has, newest first. There are none if the user has more than a
    /// thousand, so that a request does not become slow.
    pub fn few_sessions_of(&self, user: &UserName) -> impl Iterator<Item = Session> {
        let store = self.handle.store();
        let keys = (!store.may_have_more_sessions(user.as_str(), 1_000))
            .then(|| store.sessions_of(user.as_str()));
        let tickets = keys
            .into_iter()
            .flatten()
            .rev()
            .filter_map(|key| store.find(&key));
        tickets.filter_map(|ticket| Session::of_body(ticket.body, ticket.last_used))
    }

    /// Looks up a grant or a proxy-granting ticket. It is still found after its session was replaced: the caller decides
    /// whether the session has a successor.
    pub(super) async fn find_descendant(
        &self,
        key: TicketKey,
        retry: Retry,
    ) -> Result<Option<Ticket>, TicketError> {
        let (store, now) = (self.handle.store(), self.now());
        let find_live = |key: &TicketKey| {
            store
                .find(key)
                .filter(|ticket| ticket.liveness(now) == Liveness::Live)
        };
        match retry.settle(self.handle.look_up_key(key).await) {
            LookUp::Live(ticket) => Ok(Some(*ticket)),
            LookUp::Destroyed => Ok(find_live(&key).filter(|ticket| {
                ticket
                    .body
                    .ancestors
                    .iter()
                    .skip(1)
                    .all(|key| find_live(key).is_some())
            })),
            LookUp::Unknown | LookUp::Unplaced | LookUp::Expired | LookUp::Idle => Ok(None),
            LookUp::Unreachable => Err(TicketError::NotNow),
        }
    }

    /// The sessions of browsers that another provider knows by one of these names, as far as this node has them.
    pub fn sessions_with_aliases(&self, aliases: &[String]) -> Vec<TicketId> {
        let store = self.handle.store();
        let keys = aliases.iter().flat_map(|it| store.sessions_with_alias(it));
        let bodies = keys.filter_map(|key| Some(store.find(&key)?.body));
        let of_browsers = bodies.filter(|body| Offline::of(&body.fields).is_none());
        of_browsers.map(|body| body.id).collect()
    }

    /// Starts a session. Returns when every peer has it, or after one second.
    ///
    /// # Errors
    /// [`TicketError::Full`], [`TicketError::NotNow`] or [`TicketError::TooLarge`].
    pub async fn start_session(&self, start: SessionStart) -> Result<Session, TicketError> {
        let created = self.handle.create(self.new_session(start)).await?;
        begun(created)
    }

    /// Starts a session for an application, and issues its first service ticket at the same time. The ticket can fail
    /// while the session succeeds.
    ///
    /// # Errors
    /// The same as for [`Tickets::start_session`].
    pub async fn start_session_at(
        &self,
        start: SessionStart,
        service: St,
        life_seconds: Option<u32>,
    ) -> Result<(Session, Result<TicketId, TicketError>), TicketError> {
        let ticket = self.new_service_ticket(Vec::new(), service, life_seconds);
        let session = self.new_session(start);
        let (created, issued) = self.handle.sign_in(session, ticket).await?;
        let ticket = issued.map(|issued| issued.body.id.clone());
        let ticket = ticket.map_err(|denied| RequestError::from(denied).into());
        Ok((begun(created)?, ticket))
    }

    fn new_session(&self, start: SessionStart) -> NewReusable {
        let (lifetime, remember_me) = self.policy().of_session(start.remember_me);
        let now = self.now();
        let earlier = start.earlier;
        let tgt = SessionData {
            principal: start.principal,
            authenticated_at: earlier.map_or(now, |earlier| earlier.authenticated_at),
            handler: start.handler.to_owned(),
            remember_me,
            client_address: start.client_address,
        };
        let most = |seconds: Option<u32>| seconds.map_or(u64::MAX, |s| u64::from(s) * 1000);
        let left = earlier.map_or(u64::MAX, |earlier| {
            earlier.hard_expiry.saturating_sub(now).max(1)
        });
        NewReusable {
            id: None,
            life_ms: lifetime.life_ms.min(most(start.max_life)).min(left),
            idle_ms: lifetime.idle_ms.min(most(start.max_idle)),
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
    /// [`TicketError::NotNow`]: the session has not ended.
    pub async fn end_session(&self, id: &TicketId) -> Result<Ended, TicketError> {
        let before = self.handle.look_up(id).await;
        if matches!(before, LookUp::Destroyed | LookUp::Expired) {
            return Ok(Ended {
                existed: false,
                missing: 0,
                visited: Visited::new(),
            });
        }
        let destroyed = self.handle.destroy(id, DestroyReason::Logout).await?;
        Ok(Ended {
            existed: matches!(before, LookUp::Live(_)) && !destroyed.already,
            missing: destroyed.missing,
            visited: untold(destroyed),
        })
    }

    /// Ends a session that a newer one replaces in the browser. Returns its applications, and the number of peers that
    /// have not acknowledged the end yet.
    ///
    /// # Errors
    /// [`TicketError::NotNow`]: the session lives until it expires.
    pub async fn replace_session(&self, id: &TicketId) -> Result<(Visited, usize), TicketError> {
        let destroyed = self.handle.destroy(id, DestroyReason::Replaced).await?;
        let missing = destroyed.missing;
        Ok((untold(destroyed), missing))
    }
}

pub(super) fn begun(created: Created) -> Result<Session, TicketError> {
    let body = Arc::unwrap_or_clone(created.body);
    let began = body.created;
    Session::of_body(body, began).ok_or(TicketError::NotNow)
}

/// The applications to tell. They are empty if the session had already been ended, because the node that ended it tells
/// them.
pub(super) fn untold(destroyed: Destroyed) -> Visited {
    if destroyed.already {
        Visited::new()
    } else {
        destroyed.services
    }
}
