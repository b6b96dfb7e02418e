//! Creates sessions, for browsers, programs and `offline_access`, and enforces the limit on sessions for each user.

use castor_proto::ids::WallMs;
use castor_proto::ticket::TicketId;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::account::{OPTIONAL_CHECK, check_account};
use super::authorize::check_access;
use super::mfa::factor_time;
use super::{Denial, Destination, LoginStart, next_hook_event};
use crate::sign_in::request::RequestContext;
use crate::slo::{Reason, SessionEnd, Slo};
use castor_cluster::tickets::{Earlier, Look, Session, SessionStart, TicketError, Tickets};
use castor_ops::audit::{Action, Audit, Event};
use castor_services::definition::Lifetimes;
use castor_user::{User, UserName};

/// A user who has passed every step of a login.
pub(in crate::sign_in) struct NewSession {
    pub(in crate::sign_in) principal: User,
    pub(in crate::sign_in) handler: &'static str,
    pub(in crate::sign_in) start: LoginStart,
    /// Whether this very request has asked the source of the account. After a page it has not.
    pub(in crate::sign_in) is_account_checked: bool,
    pub(in crate::sign_in) remember_me: bool,
    /// Those of the service for which the user logs in.
    pub(in crate::sign_in) lifetimes: Lifetimes,
    /// The authentication that the session goes on with.
    pub(in crate::sign_in) earlier: Option<Earlier>,
}

/// A new session.
pub(in crate::sign_in) struct CreatedSession {
    pub(in crate::sign_in) session: Session,
    /// Its first service ticket, for [`take_first_ticket`](super::take_first_ticket).
    pub(in crate::sign_in) ticket: Option<Result<TicketId, TicketError>>,
}

/// Ends sessions, and goes on after the client of the request has disconnected.
struct Ender {
    tickets: Tickets,
    slo: Slo,
    audit: Audit,
}

/// Creates a session, and records the result. The caller ends the session that it `replaces`. If the user may use the
/// service `at`, its first ticket is created in the same round.
pub(in crate::sign_in) async fn create_session(
    context: &RequestContext<'_>,
    new: NewSession,
    replaces: Option<&Session>,
    at: Option<Destination<'_>>,
) -> Result<CreatedSession, Denial> {
    let who = new.principal.name.clone();
    // Only a session of the same user counts for the limit.
    let replaces = replaces.filter(|old| old.tgt.principal.is_same_account(&new.principal));
    let start = new.start;
    if new.is_account_checked {
        check_revocation(context, &who, start)?;
    } else {
        recheck_account(
            context,
            &new.principal,
            new.handler,
            start,
            replaces.is_some() && new.earlier.is_some(),
        )
        .await?;
    }
    end_previous_owner(context, &new.principal).await;
    let created = create_within_limit(context, new, replaces, at)
        .await
        .map_err(Denial::from);
    let created = created
        .inspect_err(|denial| audit_denial(context, &who, at.map(|at| at.address), denial))?;
    // A concurrent revocation may have searched for sessions before this one existed.
    if let Err(denial) = check_revocation(context, &who, start) {
        Box::pin(end_other_session(
            context,
            created.session,
            Reason::Operator,
            "ended with its login",
        ))
        .await;
        return Err(denial);
    }
    Ok(created)
}

/// Checks that a login has not been revoked, and records a refusal.
pub(in crate::sign_in) fn check_revocation(
    context: &RequestContext<'_>,
    user: &UserName,
    start: LoginStart,
) -> Result<(), Denial> {
    start
        .check(&context.sso.replica, user)
        .inspect_err(|denial| audit_denial(context, user, None, denial))
}

/// Checks a login after a page, and records a refusal: the account may be disabled, its password changed, or the login revoked.
/// A step-up goes on during an outage, as its session does.
pub(in crate::sign_in) async fn recheck_account(
    context: &RequestContext<'_>,
    user: &User,
    handler: &str,
    start: LoginStart,
    is_step_up: bool,
) -> Result<(), Denial> {
    let check = check_account(context, user, handler);
    let result = match is_step_up {
        true => match timeout(OPTIONAL_CHECK, check).await {
            Ok(Err(Denial::SourceDown)) | Err(_) => Ok(None),
            Ok(checked) => checked,
        },
        false => check.await,
    };
    result
        .and_then(|account| {
            if account.is_some_and(|account| {
                start.has_other_password(&context.sso.replica, &account.details)
            }) {
                return Err(Denial::LoginRevoked);
            }
            start.check(&context.sso.replica, &user.name)
        })
        .inspect_err(|denial| audit_denial(context, &user.name, None, denial))
}

fn audit_denial(
    context: &RequestContext<'_>,
    user: &UserName,
    service: Option<&str>,
    denial: &Denial,
) {
    context.audit_refusal(
        Action::TicketGrantingTicketNotCreated,
        Some(user.as_str()),
        denial.to_string(),
        denial.why(service),
    );
}

/// Ends the sessions and tokens of the user who had this name before.
async fn end_previous_owner(context: &RequestContext<'_>, user: &User) {
    let Some(id) = user.login.account_id.id() else {
        return;
    };
    let is_foreign = |session: &Session| session.tgt.principal.login.account_id.conflicts_with(id);
    let has_id = |session: &Session| session.tgt.principal.login.account_id.id().is_some();
    let mut sessions = context
        .sso
        .tickets
        .few_sessions_of(&user.name)
        .filter(has_id)
        .peekable();
    // If the newest one is the user's own, its login has done this.
    if sessions.peek().is_some_and(is_foreign) {
        for session in sessions.filter(is_foreign).collect::<Vec<_>>() {
            end_other_session(
                context,
                session,
                Reason::Operator,
                "ended, because its user name has another owner",
            )
            .await;
        }
    }
}

/// Ends a session that is not that of this request, and tells its services.
pub(in crate::sign_in) async fn end_other_session(
    context: &RequestContext<'_>,
    session: Session,
    reason: Reason,
    says: &str,
) {
    match context.sso.tickets.end_session(&session.id).await {
        Ok(ended) => {
            let what = format!("{} {says}", session.id.masked());
            context.audit(
                Action::TicketGrantingTicketDestroyed,
                Some(session.tgt.principal.name.as_str()),
                what,
            );
            context.sso.slo.tell(SessionEnd {
                principal: Some(session.tgt.principal),
                visited: ended.visited,
                partial: ended.missing > 0,
                ..context.session_end(&session.id, reason)
            });
        }
        Err(error) => tracing::warn!(%error, "a session could not be ended"),
    }
}

/// How many milliseconds the bypass code of a login has left. Nothing that the login opens may last longer.
fn bypass_code_left(context: &RequestContext<'_>, user: &User) -> Option<WallMs> {
    Some(
        user.login
            .bypass_code_end()?
            .saturating_sub(context.sso.tickets.date_now())
            .max(1),
    )
}

/// Gives a client a session of its own, which outlasts a logout.
pub(super) async fn create_offline_session(
    context: &RequestContext<'_>,
    code: &TicketId,
    parent: &Session,
    client_id: &str,
    life_ms: u64,
) -> Result<Session, TicketError> {
    let mut user = parent.tgt.principal.clone();
    user.login.set_factor_time(factor_time(parent));
    let life_ms = life_ms.min(bypass_code_left(context, &user).unwrap_or(u64::MAX));
    let tickets = &context.sso.tickets;
    let session = tickets
        .go_offline(code, parent, user, client_id, life_ms)
        .await?;
    let user = &session.tgt.principal.name;
    for _ in 0..tickets.end_oldest_offline(user, client_id).await {
        context.audit(
            Action::TokensRevoked,
            Some(user.as_str()),
            format!("{client_id}: one offline session too many"),
        );
    }
    Ok(session)
}

async fn create_within_limit(
    context: &RequestContext<'_>,
    new: NewSession,
    replaces: Option<&Session>,
    at: Option<Destination<'_>>,
) -> Result<CreatedSession, TicketError> {
    let (tickets, replaces) = (&context.sso.tickets, replaces.map(Session::key));
    if !tickets.has_room_for(new.principal.name.as_str(), replaces) {
        return Err(TicketError::TooMany);
    }
    let at = at.filter(|at| {
        next_hook_event(context, &new.principal, Some(at.service)).is_none()
            && check_access(context, at.service, &new.principal, new.handler).is_ok()
    });
    let left = bypass_code_left(context, &new.principal)
        .map(|left| u32::try_from(left / 1000).unwrap_or(u32::MAX).max(1));
    let start = SessionStart {
        principal: new.principal,
        handler: new.handler,
        remember_me: new.remember_me,
        client_address: context.client.client.address_text(),
        max_life: new.lifetimes.session.into_iter().chain(left).min(),
        max_idle: new.lifetimes.session_idle,
        earlier: new.earlier,
    };
    let (session, ticket) = match at {
        Some(at) => {
            let ticket = at.to_ticket(start.earlier.is_none());
            let (session, ticket) = tickets
                .start_session_at(start, ticket, at.service.lifetimes.service_ticket)
                .await?;
            (session, Some(ticket))
        }
        None => (tickets.start_session(start).await?, None),
    };
    context.audit(
        Action::TicketGrantingTicketCreated,
        Some(session.tgt.principal.name.as_str()),
        session.id.masked(),
    );
    if end_too_many(context, &session, Look::AfterSignIn { replaces }).await {
        tickets.count_refused();
        return Err(TicketError::TooMany);
    }
    Ok(CreatedSession { session, ticket })
}

/// Ends the sessions of a user that exceed the limit. Returns whether `session` was one of them.
pub(super) async fn end_too_many(
    context: &RequestContext<'_>,
    session: &Session,
    look: Look,
) -> bool {
    let person = &session.tgt.principal.name;
    let excess = context.sso.tickets.too_many(person.as_str(), look);
    if excess.is_empty() {
        return false;
    }
    let is_one = excess.iter().any(|one| one.id == session.id);
    let ends = excess.into_iter().map(|one| {
        let end = SessionEnd {
            principal: Some(one.tgt.principal.clone()),
            ..context.session_end(&one.id, Reason::Limit)
        };
        (one, end)
    });
    let ender = Ender {
        tickets: context.sso.tickets.clone(),
        slo: context.sso.slo.clone(),
        audit: context.sso.audit.clone(),
    };
    // Only this task sends the logout requests, so it must not end when the browser disconnects.
    let all = tokio::spawn(ender.end(ends.collect()));
    if let Err(error) = all.await {
        // Log reference: tickets/session-limit
        tracing::error!(%error, "not all sessions over a person's limit could be ended");
    }
    is_one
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
                    // Log reference: tickets/session-limit
                    tracing::warn!(%error, "a session over a person's limit could not be ended");
                }
                // Log reference: tickets/session-end
                Err(error) => tracing::error!(%error, "ending a session failed"),
            }
        }
    }

    fn record(&self, session: &Session, end: &SessionEnd) {
        self.audit.record(&Event {
            action: Action::TicketGrantingTicketDestroyed,
            who: Some(session.tgt.principal.name.to_string()),
            what: format!("{} was one session too many", session.id.masked()),
            client: end.by.client,
            request: end.by.request.clone(),
        });
    }
}
