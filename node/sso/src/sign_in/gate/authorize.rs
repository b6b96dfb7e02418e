//! Decides what a session is worth at a service now.

use std::borrow::Cow;
use std::sync::Arc;

use castor_proto::ids::WallMs;
use castor_proto::ticket::TicketKey;

use super::Denial;
use super::hook::has_missed_hook;
use super::mfa::expire_factors;
use crate::sign_in::request::RequestContext;
use castor_cluster::tickets::Session;
use castor_services::RegisteredService;
use castor_services::access::AccessDecision;
use castor_services::dry_run::describe_denial;
use castor_services::participation::{SessionFacts, SsoParticipation};
use castor_services::user_view::UserView;
use castor_user::User;

/// What a session is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AuthorizationPurpose {
    /// The user's browser or program wants a ticket, an assertion, a code or a page.
    User,
    /// A service validates the service ticket that was issued at this time.
    Validation(WallMs),
    /// A service acts for the user, with a proxy ticket or a token.
    Delegation,
}

/// A user may use a service now. Its factors are those that have not expired.
pub struct Authorized<'a> {
    session: Cow<'a, Session>,
    service: Arc<RegisteredService>,
}

impl Authorized<'_> {
    /// The user, as the service sees them.
    pub fn user(&self) -> UserView<'_> {
        UserView::new(&self.service, &self.session.tgt.principal)
    }

    /// The key of the browser's session, from which a protocol derives its own session ids.
    pub fn session_key(&self) -> TicketKey {
        self.session.browser_session_key()
    }

    /// The ticket time of the authentication; `None` if the IdP did not say it.
    pub fn authenticated_at(&self) -> Option<WallMs> {
        self.session.tgt.authentication_time()
    }

    /// The same for formats that must have a time. If it is unknown, this is the time of the login at Castor.
    pub fn logged_in_at(&self) -> WallMs {
        self.session.tgt.authenticated_at
    }

    /// When the session ends at the latest.
    pub fn expires_at(&self) -> WallMs {
        self.session.hard_expiry
    }

    /// Whether it is a remember-me session.
    pub fn is_remembered(&self) -> bool {
        self.session.tgt.remember_me
    }

    pub(super) fn session(&self) -> &Session {
        &self.session
    }
}

/// Checks the access rules and the MFA demands of a service for a session.
pub(super) fn authorize<'a>(
    context: &RequestContext<'_>,
    mut session: Cow<'a, Session>,
    service: Arc<RegisteredService>,
    purpose: AuthorizationPurpose,
) -> Result<Authorized<'a>, Denial> {
    let now = context.client.arrived_at;
    let check = |session: &Session, user: &User| {
        check_access(context, &service, user, &session.tgt.handler)
    };
    match purpose {
        AuthorizationPurpose::User if has_missed_hook(context, &session.tgt.principal) => {
            return Err(Denial::LoginRequired);
        }
        AuthorizationPurpose::User => {
            expire_factors(context, &mut session, now);
            check(
                &session,
                &context.principal_for_request(&session.tgt.principal),
            )?;
        }
        // The request has the address of the service, so exemptions count as they did for the ticket.
        AuthorizationPurpose::Validation(issued_at) => {
            expire_factors(context, &mut session, issued_at);
            check(&session, &session.tgt.principal)?;
        }
        // Nobody is there who could present a factor again. So an expired one still admits, but is not reported.
        AuthorizationPurpose::Delegation => {
            check(&session, &session.tgt.principal)?;
            expire_factors(context, &mut session, now);
        }
    }
    Ok(Authorized { session, service })
}

/// The same decision for a user who has no session yet.
pub(super) fn check_access(
    context: &RequestContext<'_>,
    service: &RegisteredService,
    user: &User,
    handler: &str,
) -> Result<(), Denial> {
    let refused = || Denial::AccessRefused(describe_denial(service, user, handler));
    match service.check_access(user, handler, &context.access_request()) {
        AccessDecision::Granted => {}
        AccessDecision::Closed => return Err(Denial::ServiceClosed),
        AccessDecision::Denied => return Err(refused()),
        AccessDecision::Unknown => {
            let (attribute, cause) = service.access.find_unknown(user).ok_or_else(refused)?;
            return Err(Denial::UnknownAttribute {
                attribute: attribute.to_owned(),
                cause,
            });
        }
    }
    let missing = context.missing_factors(Some(service), user);
    if missing.is_empty() {
        Ok(())
    } else {
        Err(Denial::FactorMissing(missing))
    }
}

/// Whether a service accepts a session without a new login.
pub(in crate::sign_in) fn accepts_session(
    context: &RequestContext<'_>,
    session: &Session,
    service: &RegisteredService,
) -> bool {
    let tickets = &context.sso.tickets;
    !has_missed_hook(context, &session.tgt.principal)
        && service.accepts_session(&SessionFacts {
            principal: &session.tgt.principal,
            authenticated_at: session.tgt.authentication_time().unwrap_or(0),
            last_used: match service.participation {
                SsoParticipation::Always => session.last_used,
                _ => tickets.last_ticket_time(session),
            },
            now: context.client.arrived_at,
        })
}
