//! `/v1/tickets/{id}`: grants a service ticket within a session, tells whether the session is alive, and ends it.

use axum::body::Body;
use axum::extract::Path;
use axum::response::Response;
use castor_proto::fields::Fields;
use castor_proto::ticket::{TicketId, TicketKind};
use http::StatusCode;

use crate::rest::rest_answer;
use crate::rest::rest_busy;
use crate::rest::rest_form;
use crate::rest::rest_person;
use crate::rest::rest_refused;
use crate::rest::rest_ticket_error;
use crate::rest::rest_unknown;
use castor_cluster::tickets::{Found, Session};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::access::Access;
use castor_services::factors::Factor;
use castor_services::service_url::ServiceUrl;
use castor_sso::sign_in::logout::Way;
use castor_sso::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use castor_sso::sign_in::service_ticket::{Destination, NotGranted, ServiceTicketRequest};
use castor_web::cookies::Presented;
use castor_web::form::Form;

const TEXT: &str = "text/plain;charset=UTF-8";

/// Answers `POST /v1/tickets/{id}`.
pub(crate) async fn post(Path(id): Path<String>, mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    let form = match rest_form(&context, body).await {
        Ok(form) => form,
        Err(refused) => return refused,
    };
    match rest_session(&context, &id).await {
        Ok((_, session)) => rest_service_ticket(&context, &session, &form).await,
        Err(refused) => refused,
    }
}

/// Answers `GET /v1/tickets/{id}`. Works only for sessions, because the id of a service ticket does not entitle an
/// service to look at it.
pub(crate) async fn get(Path(id): Path<String>, request: HttpRequest) -> Response {
    let context = request.context();
    if let Err(refused) = rest_form(&context, Body::empty()).await {
        return refused;
    }
    match rest_session(&context, &id).await {
        Ok((id, _)) => rest_answer(&context, StatusCode::OK, TEXT, id.as_str().to_owned()),
        Err(refused) => refused,
    }
}

/// Answers `DELETE /v1/tickets/{id}` and ends the session like logout. Services that only a browser can tell
/// get no logout request. The answer is the same if the session has already ended.
pub(crate) async fn delete(Path(id): Path<String>, request: HttpRequest) -> Response {
    let context = request.context();
    if let Err(refused) = rest_form(&context, Body::empty()).await {
        return refused;
    }
    let Some(id) = session_id(&id) else {
        return rest_unknown(&context);
    };
    log_ticket(&id.masked());
    let presented = Presented::Session {
        id: id.clone(),
        stale_key: false,
        fields: Fields::default(),
    };
    match context.end(&presented, Way::Program, None).await {
        Ok(_) => rest_answer(&context, StatusCode::OK, TEXT, id.as_str().to_owned()),
        Err(error) => rest_ticket_error(&context, error),
    }
}

fn session_id(text: &str) -> Option<TicketId> {
    let id = TicketId::parse(text).ok()?;
    (id.kind() == Some(TicketKind::Tgt)).then_some(id)
}

async fn rest_session(
    context: &RequestContext<'_>,
    id: &str,
) -> Result<(TicketId, Session), Response> {
    let id = session_id(id).ok_or_else(|| rest_unknown(context))?;
    log_ticket(&id.masked());
    match context
        .sso
        .tickets
        .session(&id)
        .await
        .settle(context.retry())
    {
        Found::Live(session) => Ok((id, *session)),
        Found::Gone | Found::Unplaced => Err(rest_unknown(context)),
        Found::Undecided => Err(rest_busy(context)),
    }
}

async fn rest_service_ticket(
    context: &RequestContext<'_>,
    session: &Session,
    form: &Form,
) -> Response {
    let bad = |says: String| rest_refused(context, (StatusCode::BAD_REQUEST, says));
    let service = match form.one("service") {
        Ok(Some(service)) => service,
        Ok(None) => return bad("'service' is required".to_owned()),
        Err(error) => return bad(error.to_string()),
    };
    let url = match ServiceUrl::parse(service) {
        Ok(url) => url,
        Err(error) => return bad(error.to_string()),
    };
    let found = context.sso.services.cas_service(&url);
    let (why, reason) = match &found {
        Some(_) => ("closed", Reason::Closed),
        None => ("not registered", Reason::NotRegistered),
    };
    let Some(registered) = found.filter(|registered| registered.is_open(&context.access_request()))
    else {
        let what = format!("{why}: {service}");
        let action = Action::ServiceAccessEnforcementTriggered;
        let (who, why) = (&session.tgt.principal.id, Why::new(reason, Some(service)));
        context.audit_refusal(action, Some(who), what, why);
        return rest_forbidden(context, "the service is not authorized to use CAS");
    };
    let renewed = form.has("username") || form.has("password");
    if renewed {
        match rest_person(context, form).await {
            Ok(person) if person.principal.id == session.tgt.principal.id => {}
            Ok(_) => return rest_forbidden(context, "the session is another person's"),
            Err(refused) => return refused,
        }
    } else if form.says_yes("renew") || !context.is_enough(session, &registered) {
        return bad("this ticket needs 'username' and 'password'".to_owned());
    }
    let request = ServiceTicketRequest {
        to: Destination {
            address: url.as_str(),
            registered: &registered,
        },
        session,
        from_new_login: renewed,
    };
    match context.grant(&request).await {
        Ok(ticket) => rest_answer(context, StatusCode::OK, TEXT, ticket.as_str().to_owned()),
        Err(NotGranted::Access) => rest_forbidden(context, why_not_admitted(context, &request)),
        Err(NotGranted::Ticket(error)) => rest_ticket_error(context, error),
    }
}

/// Why the user gets no ticket, for whoever runs the program.
fn why_not_admitted(
    context: &RequestContext<'_>,
    ServiceTicketRequest { to, session, .. }: &ServiceTicketRequest<'_>,
) -> &'static str {
    let principal = context.principal_for_request(&session.tgt.principal);
    if context.access(to.registered, &principal, &session.tgt.handler) != Access::Factor {
        return "the service is not for this person";
    }
    let lacking = context.missing_factors(Some(to.registered), &principal);
    match lacking.contains(&Factor::Code) {
        true => {
            "the service needs a second factor: start a session with 'username', 'password' and a code as 'gauthotp'"
        }
        false if lacking == [Factor::Duo] => {
            "the service needs Duo as second factor, which only a browser can use"
        }
        false => "the service needs a security key as second factor, which only a browser can use",
    }
}

fn rest_forbidden(context: &RequestContext<'_>, says: &str) -> Response {
    rest_refused(context, (StatusCode::FORBIDDEN, says.to_owned()))
}
