//! Authorizes every request to the console and the account page.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;

use castor_proto::ticket::{Payload, TicketId};

use super::account::{may_share_record, owns_mfa_record};
use super::authorize::{AuthorizationPurpose, Authorized, authorize};
use super::{Denial, SsoSession};
use crate::sign_in::request::RequestContext;
use crate::sign_in::sites::{ACCOUNT, BuiltInSite};
use castor_audit::AuditAction;
use castor_cluster::tickets::{ClaimRequest, ConsumeOutcome, Session, SessionLookup};
use castor_services::definition::DefinitionReport;
use castor_web::cookies::SessionCookie;

/// A session that is authorized for one of Castor's own sites.
pub struct SiteSession(Authorized<'static>);

impl Deref for SiteSession {
    type Target = Session;

    fn deref(&self) -> &Session {
        self.0.session()
    }
}

/// Authorizes a session for a site.
///
/// # Errors
/// Fails if the session may not access the site. Unless the denial is temporary, the user must be
/// sent to the login page, which audits the cause.
pub async fn authorize_site(
    context: &RequestContext<'_>,
    site: &BuiltInSite,
    id: &TicketId,
) -> Result<SiteSession, Denial> {
    let session = match context
        .sso
        .tickets
        .find_session(id)
        .await
        .resolve(context.retry_mode())
    {
        SessionLookup::Live(session) => *session,
        SessionLookup::Idle(_) | SessionLookup::Ended | SessionLookup::NotFound => {
            return Err(Denial::SESSION_ENDED);
        }
        SessionLookup::Undecided => return Err(Denial::UNDECIDED),
    };
    // A user whose name differs only in case may have enrolled since this session entered the site.
    if site.id == ACCOUNT.id
        && may_share_record(context.sso, &session.tgt.principal)
        && !owns_mfa_record(context.sso, &session).await
    {
        return Err(Denial::LoginRequired);
    }
    let mut service = site
        .definition(site.service, &mut DefinitionReport::default())
        .ok_or(Denial::ServiceClosed)?;
    // The session that enrolled the user's first factor may continue without verifying it.
    if site.id == ACCOUNT.id {
        let record = context.sso.factors.load_record(&session.tgt.principal.name);
        service.factors.require_if_enrolled =
            !record.is_ok_and(|record| record.is_editable_without_mfa(&session.key()));
    }
    authorize(
        context,
        Cow::Owned(session),
        Arc::new(service),
        AuthorizationPurpose::User,
    )
    .map(SiteSession)
}

/// Consumes the ticket with which a browser arrives at a site, and audits the result. The ticket
/// must belong to the browser's own session, so that a link with another user's ticket has no
/// effect.
///
/// # Errors
/// Fails if the ticket is invalid or belongs to another session, or if this node cannot decide.
pub async fn consume_site_ticket(
    context: &RequestContext<'_>,
    site: &BuiltInSite,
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
    let message = format!("{} for {}", ticket.masked(), site.service);
    let claimed = match context.sso.tickets.consume(&claim).await {
        ConsumeOutcome::Accepted(claimed) => claimed,
        ConsumeOutcome::Rejected(rejection) => {
            context.audit(
                AuditAction::ServiceTicketValidateFailed,
                None,
                format!("{message}: {}", rejection.as_str()),
            );
            return Err(Denial::Ticket(rejection));
        }
        ConsumeOutcome::Undecided => return Err(Denial::UNDECIDED),
    };
    let user = Some(claimed.session.tgt.principal.name.as_str());
    let is_for_site =
        matches!(&claimed.body.payload, Payload::St(st) if st.registered_service == site.id);
    if is_for_site
        && matches!(context.read_session_cookie(), SessionCookie::Session { id, .. } if id == claimed.session.id)
    {
        context.audit(AuditAction::ServiceTicketValidated, user, message);
        return Ok(SsoSession(Box::new(claimed.session)));
    }
    context.audit(
        AuditAction::ServiceTicketValidateFailed,
        user,
        format!("{message}: not of this browser's session"),
    );
    Err(Denial::OtherUser)
}
