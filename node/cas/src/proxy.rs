//! `/proxy` (section 2.7 of the specification): exchanges a proxy-granting ticket for a proxy ticket for another
//! service.

use axum::response::Response;
use castor_proto::ticket::{TicketId, TicketKind};
use http::StatusCode;

use crate::outcome::ProxyOutcome;
use crate::response::respond_proxy;
use crate::response::select_format;
use crate::validation::truncate_url;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::TicketError;
use castor_services::service_url::ServiceUrl;
use castor_sso::gate::{self, Denial, HookStop, ProxyGrant, TicketDestination};
use castor_sso::sign_in::request::{HttpRequest, RequestContext, log_ticket, set_retry_after};
use castor_web::form::Form;

const RETRY_AFTER_SECS: u64 = 5;

/// Handles `GET /proxy`.
pub(crate) async fn get(request: HttpRequest) -> Response {
    let context = request.context();
    let query = request.query();
    let format = select_format(&request, &query);
    let outcome = match query {
        Ok(form) => issue_proxy_ticket(&context, &form).await,
        Err(error) => audit_malformed(&context, ProxyOutcome::bad_request(error)),
    };

    let mut response = respond_proxy(&outcome, format, context.client.https);
    if response.status() == StatusCode::SERVICE_UNAVAILABLE {
        set_retry_after(&mut response, RETRY_AFTER_SECS);
    }
    response
}

async fn issue_proxy_ticket(context: &RequestContext<'_>, form: &Form) -> ProxyOutcome {
    if !context.sso.is_serving() {
        return ProxyOutcome::undecided();
    }
    let (pgt, target) = match (form.single("pgt"), form.single("targetService")) {
        (Ok(Some(pgt)), Ok(Some(target))) => (pgt, target),
        (Err(error), _) | (_, Err(error)) => {
            return audit_malformed(context, ProxyOutcome::bad_request(error));
        }
        _ => return audit_malformed(context, ProxyOutcome::missing_parameters()),
    };
    let id = match TicketId::parse(pgt) {
        Ok(id) if id.kind() == Some(TicketKind::Pgt) => id,
        _ => return audit_failure(context, None, target, ProxyOutcome::not_recognized()),
    };
    log_ticket(&id.masked());
    let grant = match gate::find_proxy_grant(context, &id).await {
        Ok(grant) => grant,
        Err(denial) => return audit_failure(context, None, target, to_outcome(&denial)),
    };
    let user = Some(grant.user_name());
    match exchange(context, &grant, target).await {
        Ok(ticket) => {
            log_ticket(&ticket.masked());
            context.audit(
                AuditAction::ProxyTicketCreated,
                user,
                format!("{} for {target}", ticket.masked()),
            );
            ProxyOutcome::Success(ticket.as_str().to_owned())
        }
        Err(outcome) => audit_failure(context, user, target, outcome),
    }
}

async fn exchange(
    context: &RequestContext<'_>,
    grant: &ProxyGrant,
    target: &str,
) -> Result<TicketId, ProxyOutcome> {
    // A service that may not proxy must not find out which targets are registered.
    grant
        .check_holder(context)
        .map_err(|denial| to_outcome(&denial))?;
    let url = ServiceUrl::parse(target).map_err(|error| {
        ProxyOutcome::unauthorized(RefusalReason::MalformedRequest).with_detail(error.to_string())
    })?;
    let service = &context.sso.services.cas_service(&url).ok_or_else(|| {
        ProxyOutcome::unauthorized(RefusalReason::NotRegistered)
            .with_detail("no service definition matches")
    })?;
    grant
        .issue(
            context,
            TicketDestination {
                address: target,
                service,
            },
        )
        .await
        .map_err(|denial| to_outcome(&denial))
}

fn to_outcome(denial: &Denial) -> ProxyOutcome {
    match denial {
        Denial::Cluster(TicketError::SessionEnded) => ProxyOutcome::not_recognized(),
        Denial::Cluster(_) | Denial::RestorePending | Denial::Hook(HookStop::Failed(_)) => {
            ProxyOutcome::undecided().with_detail(denial.to_string())
        }
        Denial::NotPermitted(_) => ProxyOutcome::may_not_proxy(),
        Denial::GenerationEnded => ProxyOutcome::may_not_proxy().with_detail(denial.to_string()),
        _ => ProxyOutcome::unauthorized(denial.reason()).with_detail(denial.to_string()),
    }
}

/// Records a malformed request, without its content.
fn audit_malformed(context: &RequestContext<'_>, outcome: ProxyOutcome) -> ProxyOutcome {
    if let ProxyOutcome::Failure(failure) = &outcome {
        let message = format!("{}: {}", failure.code.as_str(), failure.text);
        let details = RefusalDetails::new(failure.reason, None);
        context.audit_refusal(AuditAction::ProxyTicketNotCreated, None, message, details);
    }
    outcome
}

fn audit_failure(
    context: &RequestContext<'_>,
    user: Option<&str>,
    target: &str,
    outcome: ProxyOutcome,
) -> ProxyOutcome {
    if let ProxyOutcome::Failure(failure) = &outcome {
        let (code, text) = (failure.code.as_str(), failure.audit_text());
        let message = format!("{code}: {}: {text}", truncate_url(target));
        let details = RefusalDetails::new(failure.reason, Some(target));
        context.audit_refusal(AuditAction::ProxyTicketNotCreated, user, message, details);
    }
    outcome
}
