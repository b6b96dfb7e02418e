//! The pages of the console and of the account. Every request passes here.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use castor_proto::ticket::{Payload, TicketId};

use super::authorize::{Authorized, Purpose, authorize};
use super::{Denial, SsoSession};
use crate::sign_in::request::RequestContext;
use crate::sign_in::sites::{ACCOUNT, Entry};
use castor_cluster::tickets::{ClaimRequest, Consumed, Found, Session};
use castor_ops::audit::Action;
use castor_services::definition::Report;
use castor_web::cookies::Presented;

/// A session that may open a page of a site now.
pub struct SiteSession(Authorized<'static>);

impl Deref for SiteSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        self.0.session()
    }
}

/// Checks a session for a site.
///
/// # Errors
/// Unless the denial is temporary, the user has to pass the login page, which records what is missing.
pub async fn authorize_site(
    context: &RequestContext<'_>,
    site: &Entry,
    id: &TicketId,
) -> Result<SiteSession, Denial> {
    let session = match context
        .sso
        .tickets
        .session(id)
        .await
        .settle(context.retry())
    {
        Found::Live(session) => *session,
        Found::Idle(_) | Found::Gone | Found::Unplaced => return Err(Denial::SESSION_ENDED),
        Found::Undecided => return Err(Denial::UNDECIDED),
    };
    // A namesake may have enrolled since this session entered the site.
    if site.id == ACCOUNT.id
        && context.may_share_record(&session.tgt.principal)
        && !context.is_owner(&session).await
    {
        return Err(Denial::LoginRequired);
    }
    let mut service = site
        .definition(site.service, &mut Report::default())
        .ok_or(Denial::ServiceClosed)?;
    // The session that has registered the user's first factor may go on without it.
    if site.id == ACCOUNT.id
        && let Some(factors) = &context.sso.factors
    {
        let record = factors.of(&session.tgt.principal.name);
        service.factors.of_owners = !record.is_ok_and(|record| record.is_open_to(&session.key()));
    }
    authorize(
        context,
        Cow::Owned(session),
        Arc::new(service),
        Purpose::User,
    )
    .map(SiteSession)
}

/// Consumes the ticket with which a browser comes to a site, and records the result. It must be of the browser's own
/// session, so that a link with another user's ticket logs nobody in.
///
/// # Errors
/// It is not, or this node cannot tell.
pub async fn consume_site_ticket(
    context: &RequestContext<'_>,
    site: &Entry,
    ticket: &TicketId,
) -> Result<SsoSession, Denial> {
    let claim = ClaimRequest {
        request_id: &context.client.request_id,
        endpoint: site.path,
        ticket,
        service: site.service,
        pgt_url: None,
        renew: false,
        format: None,
    };
    let what = format!("{} for {}", ticket.masked(), site.service);
    let granted = match context.sso.tickets.consume(&claim).await {
        Consumed::Granted(granted) => granted,
        Consumed::Refused(refusal) => {
            context.audit(
                Action::ServiceTicketValidateFailed,
                None,
                format!("{what}: {}", refusal.as_str()),
            );
            return Err(Denial::Ticket(refusal));
        }
        Consumed::Undecided => return Err(Denial::UNDECIDED),
    };
    let user = Some(granted.session.tgt.principal.name.as_str());
    let is_for_site =
        matches!(&granted.payload, Payload::St(st) if st.registered_service == site.id);
    if is_for_site
        && matches!(context.presented(), Presented::Session { id, .. } if id == granted.session.id)
    {
        context.audit(Action::ServiceTicketValidated, user, what);
        return Ok(SsoSession(Box::new(granted.session)));
    }
    context.audit(
        Action::ServiceTicketValidateFailed,
        user,
        format!("{what}: not of this browser's session"),
    );
    Err(Denial::OtherUser)
}
