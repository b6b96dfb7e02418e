//! `/proxy` (section 2.7 of the specification): exchanges a proxy-granting ticket for a proxy ticket for another
//! service.

use std::sync::Arc;

use axum::response::Response;
use castor_proto::ticket::{TicketId, TicketKind};

use crate::outcome::ProxyOutcome;
use crate::response::respond_proxy;
use crate::response::select_format;
use crate::validation::short;
use castor_cluster::tickets::{FoundProxy, ProxySession, TicketError};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::RegisteredService;
use castor_services::access::Access;
use castor_services::participation::SessionFacts;
use castor_services::service_url::ServiceUrl;
use castor_sso::sign_in::request::{HttpRequest, RequestContext, log_ticket};
use castor_sso::sign_in::service_ticket::reason_for;
use castor_web::form::Form;

/// Answers `GET /proxy`.
pub(crate) async fn get(request: HttpRequest) -> Response {
    let context = request.context();
    let query = request.query();
    let format = select_format(&request, &query);
    let outcome = match query {
        Ok(form) => issue_proxy_ticket(&context, &form).await,
        Err(error) => malformed_proxy(&context, ProxyOutcome::bad_request(error)),
    };
    respond_proxy(&outcome, format, context.client.https)
}

async fn issue_proxy_ticket(context: &RequestContext<'_>, form: &Form) -> ProxyOutcome {
    if !context.sso.serves() {
        return ProxyOutcome::undecided();
    }
    let (pgt, target) = match (form.one("pgt"), form.one("targetService")) {
        (Ok(Some(pgt)), Ok(Some(target))) => (pgt, target),
        (Err(error), _) | (_, Err(error)) => {
            return malformed_proxy(context, ProxyOutcome::bad_request(error));
        }
        _ => return malformed_proxy(context, ProxyOutcome::missing_parameters()),
    };
    let id = match TicketId::parse(pgt) {
        Ok(id) if id.kind() == Some(TicketKind::Pgt) => id,
        _ => return no_proxy_ticket(context, None, target, ProxyOutcome::not_recognized()),
    };
    log_ticket(&id.masked());
    let session = match context
        .sso
        .tickets
        .proxy_session(&id, context.retry())
        .await
    {
        FoundProxy::Live(session) => session,
        FoundProxy::Gone => {
            return no_proxy_ticket(context, None, target, ProxyOutcome::not_recognized());
        }
        FoundProxy::Undecided => return ProxyOutcome::undecided(),
    };
    proxy_with(context, &session, target).await
}

async fn proxy_with(
    context: &RequestContext<'_>,
    session: &ProxySession,
    target: &str,
) -> ProxyOutcome {
    let who = Some(session.pgt.principal.id.as_str());
    if !may_still_proxy(context, session) {
        return no_proxy_ticket(context, who, target, ProxyOutcome::may_not_proxy());
    }
    let facts = SessionFacts {
        principal: &session.pgt.principal,
        authenticated_at: session.authenticated_at,
        last_used: session.last_used,
        now: context.sso.tickets.now(),
    };
    let registered = match find_target(context, target, &session.handler, &facts) {
        Ok(registered) => registered,
        Err((class, why)) => {
            let refused = ProxyOutcome::unauthorized(class).because(why);
            return no_proxy_ticket(context, who, target, refused);
        }
    };
    let life = registered.lifetimes.proxy_ticket;
    match context
        .sso
        .tickets
        .proxy_ticket(session, target, registered.id, life)
        .await
    {
        Ok(ticket) => {
            log_ticket(&ticket.masked());
            context.audit(
                Action::ProxyTicketCreated,
                who,
                format!("{} for {target}", ticket.masked()),
            );
            ProxyOutcome::Success(ticket.as_str().to_owned())
        }
        Err(TicketError::SessionEnded) => {
            no_proxy_ticket(context, who, target, ProxyOutcome::not_recognized())
        }
        Err(error) => {
            tracing::warn!(%error, "no proxy ticket");
            ProxyOutcome::undecided()
        }
    }
}

/// The definition of the target service, or why it gets no ticket.
fn find_target(
    context: &RequestContext<'_>,
    url: &str,
    handler: &str,
    facts: &SessionFacts<'_>,
) -> Result<Arc<RegisteredService>, (Reason, String)> {
    let url =
        ServiceUrl::parse(url).map_err(|error| (Reason::MalformedRequest, error.to_string()))?;
    let registered = context.sso.services.cas_service(&url);
    let missing = || (Reason::NotRegistered, "no definition covers it".to_owned());
    let registered = registered.ok_or_else(missing)?;
    let access = context.access(&registered, facts.principal, handler);
    if access != Access::Granted {
        return Err((reason_for(access), access.as_str().to_owned()));
    }
    if !registered.takes_session(facts) {
        let why = "it requires fresh credentials, which a proxy cannot give";
        return Err((Reason::NotFresh, why.to_owned()));
    }
    Ok(registered)
}

/// Whether a service may still proxy under the definitions in force. A proxy-granting ticket does not name its
/// service, only the session. So one of the services visited in that session must allow the callback. If
/// one of them is closed, or its definition is gone, the ticket may belong to it.
fn may_still_proxy(context: &RequestContext<'_>, session: &ProxySession) -> bool {
    let services = &context.sso.services;
    let asking = context.access_request();
    let allows = |service: &RegisteredService| {
        service.is_open(&asking) && service.proxy.allows(&session.pgt.callback)
    };
    let visited = context.sso.tickets.visited(session);
    let mut some_closed = false;
    for (key, used) in &visited {
        match services.of_visit(*key, used) {
            Some(service) if allows(&service) => return true,
            Some(service) => some_closed |= !service.is_open(&asking),
            None => some_closed = true,
        }
    }
    // The visit may reach this node later than the ticket, so all definitions count.
    !some_closed && services.snapshot().iter().any(|service| allows(service))
}

/// Records a malformed request, without its content.
fn malformed_proxy(context: &RequestContext<'_>, outcome: ProxyOutcome) -> ProxyOutcome {
    if let ProxyOutcome::Failure(failure) = &outcome {
        let what = format!("{}: {}", failure.code.as_str(), failure.text);
        let why = Why::new(failure.class, None);
        context.audit_refusal(Action::ProxyTicketNotCreated, None, what, why);
    }
    outcome
}

fn no_proxy_ticket(
    context: &RequestContext<'_>,
    who: Option<&str>,
    target: &str,
    outcome: ProxyOutcome,
) -> ProxyOutcome {
    if let ProxyOutcome::Failure(failure) = &outcome {
        let (code, text) = (failure.code.as_str(), failure.reason());
        let what = format!("{code}: {}: {text}", short(target));
        let why = Why::new(failure.class, Some(target));
        context.audit_refusal(Action::ProxyTicketNotCreated, who, what, why);
    }
    outcome
}
