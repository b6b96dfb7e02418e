//! Starts a session for the login form and for REST clients, and enforces the limit on sessions for each person.

use castor_proto::ticket::TicketId;
use tokio::task::JoinSet;

use super::request::RequestContext;
use super::service_ticket::{Destination, NotGranted, reason_of};
use crate::slo::{Reason, SessionEnd, Slo};
use castor_cluster::tickets::{Look, Session, SessionStart, TicketError, Tickets};
use castor_ops::audit::{Action, Audit, Event, Why};
use castor_services::access::Access;
use castor_services::factors::day_pass_end;

/// A new session.
pub struct Begun {
    pub session: Session,
    /// Its first service ticket, if the person signed in for an application.
    pub ticket: Option<Result<TicketId, NotGranted>>,
}

/// Ends sessions, and goes on after the client of the request has disconnected.
struct Ender {
    tickets: Tickets,
    slo: Slo,
    audit: Audit,
}

impl RequestContext<'_> {
    /// Starts a session and records the result. The session replaces `replaces`, which the caller ends. If the person may
    /// use the application `at`, a service ticket for it is created together with the session.
    pub async fn begin(
        &self,
        mut start: SessionStart,
        replaces: Option<&Session>,
        at: Option<Destination<'_>>,
    ) -> Result<Begun, TicketError> {
        if let Some(end) = day_pass_end(&start.principal) {
            let left = end.saturating_sub(self.sso.tickets.date_now()) / 1000;
            let left = u32::try_from(left).unwrap_or(u32::MAX).max(1);
            start.max_life = Some(start.max_life.map_or(left, |most| most.min(left)));
        }
        let who = start.principal.id.clone();
        let begun = self.begin_within_limit(start, replaces, at).await;
        if let Err(error) = &begun {
            let action = Action::TicketGrantingTicketNotCreated;
            let why = Why::new(reason_of(*error), at.map(|at| at.address));
            self.audit_refusal(action, Some(&who), error.to_string(), why);
        }
        begun
    }

    async fn begin_within_limit(
        &self,
        start: SessionStart,
        replaces: Option<&Session>,
        at: Option<Destination<'_>>,
    ) -> Result<Begun, TicketError> {
        let tickets = &self.sso.tickets;
        // Only a session of the same user counts for the limit.
        let replaces = replaces.filter(|old| old.tgt.principal.id == start.principal.id);
        let replaces = replaces.map(Session::key);
        if !tickets.has_room_for(&start.principal.id, replaces) {
            return Err(TicketError::TooMany);
        }
        let at = at.filter(|at| {
            let access = self.access(at.registered, &start.principal, start.handler);
            access == Access::Granted
        });
        let (session, ticket) = match at {
            Some(at) => {
                let life = at.registered.lifetimes.service_ticket;
                let service = at.service(start.earlier.is_none());
                let begun = tickets.start_session_at(start, service, life).await?;
                (begun.0, Some((at, begun.1)))
            }
            None => (tickets.start_session(start).await?, None),
        };
        let (who, what) = (&session.tgt.principal.id, session.id.masked());
        self.audit(Action::TicketGrantingTicketCreated, Some(who), what);
        let look = Look::AfterSignIn { replaces };
        if self.end_too_many(&session, look).await {
            tickets.count_refused();
            return Err(TicketError::TooMany);
        }
        let ticket = ticket.map(|(at, issued)| self.granted(at, who, issued));
        Ok(Begun { ticket, session })
    }

    /// Ends the sessions of a person that exceed the limit. Returns whether `session` was one of them.
    pub(crate) async fn end_too_many(&self, session: &Session, look: Look) -> bool {
        let person = &session.tgt.principal.id;
        let excess = self.sso.tickets.too_many(person, look);
        if excess.is_empty() {
            return false;
        }
        let is_one = excess.iter().any(|one| one.id == session.id);
        let ends = excess.into_iter().map(|one| {
            let end = SessionEnd {
                principal: Some(one.tgt.principal.clone()),
                ..self.session_end(&one.id, Reason::Limit)
            };
            (one, end)
        });
        let ender = Ender {
            tickets: self.sso.tickets.clone(),
            slo: self.sso.slo.clone(),
            audit: self.sso.audit.clone(),
        };
        // Only this task sends the logout requests, so it must not end when the browser disconnects.
        let all = tokio::spawn(ender.end(ends.collect()));
        if let Err(error) = all.await {
            tracing::error!(%error, "not all sessions over a person's limit could be ended");
        }
        is_one
    }
}

impl Ender {
    /// Ends these sessions. A new session that exceeds the limit may already have a service ticket, so its application
    /// gets a logout request as well. That is harmless, because the ticket never reached a browser.
    async fn end(self, sessions: Vec<(Session, SessionEnd)>) {
        let mut under_way = JoinSet::new();
        // These are only the few sessions that one look found, so all are ended at the same time.
        for (session, end) in sessions {
            let tickets = self.tickets.clone();
            under_way.spawn(async move {
                let ended = tickets.end_one_too_many(&session).await;
                (session, end, ended)
            });
        }
        while let Some(joined) = under_way.join_next().await {
            match joined {
                Ok((session, end, Ok(Some((visited, missing))))) => {
                    self.record(&session, &end);
                    self.slo.tell(SessionEnd {
                        visited,
                        partial: missing > 0,
                        ..end
                    });
                }
                Ok((_, _, Ok(None))) => {}
                Ok((_, _, Err(error))) => {
                    tracing::warn!(%error, "a session over a person's limit could not be ended");
                }
                Err(error) => tracing::error!(%error, "ending a session failed"),
            }
        }
    }

    fn record(&self, session: &Session, end: &SessionEnd) {
        self.audit.record(&Event {
            action: Action::TicketGrantingTicketDestroyed,
            who: Some(session.tgt.principal.id.clone()),
            what: format!("{} was one session too many", session.id.masked()),
            client: end.by.client,
            request: end.by.request.clone(),
        });
    }
}
