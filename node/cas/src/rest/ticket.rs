//! `/v1/tickets/{id}`: issues service tickets from a session, checks the session, and deletes either.

use axum::body::Body;
use axum::extract::Path;
use axum::response::Response;
use castor_proto::fields::Fields;
use castor_proto::ticket::{TicketId, TicketKind};
use http::StatusCode;

use super::{RestError, TEXT, log_in, read_form, respond};
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::{ClaimRequest, SessionLookup};
use castor_services::service_url::ServiceUrl;
use castor_sso::gate::{self, ConsumeTicketError, Denial, SsoSession, TicketDestination};
use castor_sso::sign_in::logout::{self, LogoutInitiator};
use castor_sso::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use castor_web::cookies::SessionCookie;
use castor_web::paths::REST_TICKET;

/// Handles `POST /v1/tickets/{id}`.
pub(crate) async fn post(Path(id): Path<String>, mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    respond_with_id(&context, issue_service_ticket(&context, &id, body).await)
}

/// Handles `GET /v1/tickets/{id}`. Only sessions can be queried, because holding a service ticket
/// does not entitle a service to inspect it.
pub(crate) async fn get(Path(id): Path<String>, request: HttpRequest) -> Response {
    let context = request.context();
    let found = async {
        read_form(&context, Body::empty()).await?;
        Ok(find_session(&context, &id).await?.id().clone())
    };
    respond_with_id(&context, found.await)
}

/// Handles `DELETE /v1/tickets/{id}`. For a session it is a logout, except that front-channel
/// services are not notified. The response is the same if the ticket is no longer valid.
pub(crate) async fn delete(Path(id): Path<String>, request: HttpRequest) -> Response {
    let context = request.context();
    let result = match TicketId::parse(&id) {
        Ok(ticket) if ticket.kind() == Some(TicketKind::St) => {
            delete_service_ticket(&context, ticket).await
        }
        _ => end_session(&context, &id).await,
    };
    respond_with_id(&context, result)
}

fn respond_with_id(context: &RequestContext<'_>, result: Result<TicketId, RestError>) -> Response {
    match result {
        Ok(id) => respond(context, StatusCode::OK, TEXT, id.as_str().to_owned()),
        Err(error) => error.into_response(context),
    }
}

fn parse_session_id(text: &str) -> Result<TicketId, Denial> {
    let id = TicketId::parse(text)
        .ok()
        .filter(|id| id.kind() == Some(TicketKind::Tgt))
        .ok_or(Denial::SESSION_ENDED)?;
    log_ticket(&id.masked());
    Ok(id)
}

async fn find_session(context: &RequestContext<'_>, id: &str) -> Result<SsoSession, Denial> {
    match gate::find_session(context, &parse_session_id(id)?)
        .await
        .resolve(context.retry_mode())
    {
        SessionLookup::Live(session) => Ok(session),
        SessionLookup::Idle(_) | SessionLookup::Ended | SessionLookup::NotFound => {
            Err(Denial::SESSION_ENDED)
        }
        SessionLookup::Undecided => Err(Denial::UNDECIDED),
    }
}

async fn end_session(context: &RequestContext<'_>, id: &str) -> Result<TicketId, RestError> {
    read_form(context, Body::empty()).await?;
    let id = parse_session_id(id)?;
    let presented = SessionCookie::Session {
        id: id.clone(),
        stale_key: false,
        fields: Fields::default(),
    };

    let outcome = logout::end_session(context, &presented, LogoutInitiator::ApiClient, None)
        .await
        .map_err(Denial::from)?;
    if outcome.may_be_undone {
        return Err(Denial::UNDECIDED.into());
    }
    Ok(id)
}

/// Consumes a service ticket, so that no service can validate it.
async fn delete_service_ticket(
    context: &RequestContext<'_>,
    ticket: TicketId,
) -> Result<TicketId, RestError> {
    read_form(context, Body::empty()).await?;
    let masked = ticket.masked();
    log_ticket(&masked);

    let claim = ClaimRequest {
        request_id: &context.client.request_id,
        endpoint: REST_TICKET,
        ticket: &ticket,
        service: "",
        pgt_url: None,
        renew: false,
        format: None,
    };
    match gate::consume(context, &claim).await {
        Ok(consumed) => context.audit(
            AuditAction::ServiceTicketValidateFailed,
            Some(consumed.user_name()),
            format!("{masked}: deleted by a REST request"),
        ),
        Err(ConsumeTicketError::Refused(..)) => {}
        Err(ConsumeTicketError::Undecided) => return Err(Denial::UNDECIDED.into()),
    }
    Ok(ticket)
}

async fn issue_service_ticket(
    context: &RequestContext<'_>,
    id: &str,
    body: Body,
) -> Result<TicketId, RestError> {
    let form = read_form(context, body).await?;
    let session = find_session(context, id).await?;
    let address = form.single("service")?.ok_or(RestError::NoService)?;
    let url = ServiceUrl::parse(address)?;
    let found = context.sso.services.cas_service(&url);
    let (cause, reason) = match &found {
        Some(_) => ("closed", RefusalReason::Closed),
        None => ("not registered", RefusalReason::NotRegistered),
    };
    let Some(service) = &found.filter(|service| service.allows_request(&context.access_request()))
    else {
        context.audit_refusal(
            AuditAction::ServiceAccessEnforcementTriggered,
            Some(session.user_name()),
            format!("{cause}: {address}"),
            RefusalDetails::new(reason, Some(address)),
        );
        return Err(RestError::NotRegistered);
    };
    let fresh_login = if form.has("username") || form.has("password") {
        Some(log_in(context, &form).await?)
    } else if form.is_truthy("renew") {
        return Err(RestError::Renew);
    } else {
        None
    };
    Ok(gate::issue_to_api_client(
        context,
        &session,
        TicketDestination {
            address: url.as_str(),
            service,
        },
        fresh_login.as_ref(),
    )
    .await?)
}
