//! Validates a ticket, for every endpoint and format. The ticket is consumed before it is checked
//! (rule 11 in `docs/internals/claims.md`), so it is spent even if the service is wrong, `renew` is
//! not met, the user is denied, or a callback fails.
//!
//! | endpoint | tickets | response |
//! |---|---|---|
//! | `/validate` | service tickets | name |
//! | `/serviceValidate`, `/p3/serviceValidate` | service tickets | name, attributes |
//! | `/proxyValidate`, `/p3/proxyValidate` | service and proxy tickets | name, attributes, proxies |
//! | `/samlValidate` | service tickets | name, attributes |

use std::sync::Arc;

use castor_proto::ticket::{Payload, TicketId};
use castor_proto::time::WallMs;

use crate::outcome::{AuthenticationFacts, ValidationOutcome, ValidationSuccess};
use crate::pgt_callback::PgtDelivery;
use crate::pgt_callback::deliver_pgt;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::{ClaimRequest, TicketDetails};
use castor_services::RegisteredService;
use castor_services::service_url::{self, ServiceUrl};
use castor_sso::gate::{self, ConsumeTicketError, ConsumedTicket};
use castor_sso::sign_in::request::{RequestContext, log_ticket};
use castor_util::clock;
use castor_web::form::{Form, FormError};

const MAX_AUDIT_URL_CHARS: usize = 900;

/// Which tickets an endpoint accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TicketKinds {
    Service,
    ServiceOrProxy,
}

/// The parsed parameters of a validation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ValidationRequest<'a> {
    /// Path of the endpoint below the prefix.
    pub(crate) endpoint: &'static str,
    /// Which tickets it accepts.
    pub(crate) accepts: TicketKinds,
    /// The service as sent.
    pub(crate) service: &'a str,
    /// The ticket as sent.
    pub(crate) ticket: &'a str,
    /// The URL for a proxy-granting ticket.
    pub(crate) pgt_url: Option<&'a str>,
    /// The format as sent.
    pub(crate) format: Option<&'a str>,
    /// Whether the service requires fresh credentials.
    pub(crate) renew: bool,
}

impl<'a> ValidationRequest<'a> {
    /// Parses the query of a validation, or returns the failure to send.
    pub(crate) fn parse(
        endpoint: &'static str,
        accepts: TicketKinds,
        query: &'a Result<Form, FormError>,
    ) -> Result<Self, ValidationOutcome> {
        let form = query.as_ref().map_err(ValidationOutcome::bad_request)?;
        let parameter = |name| form.single(name).map_err(ValidationOutcome::bad_request);
        let (service, ticket) = (parameter("service")?, parameter("ticket")?);
        let (pgt_url, format) = (parameter("pgtUrl")?, parameter("format")?);
        let (Some(service), Some(ticket)) = (service, ticket) else {
            return Err(ValidationOutcome::missing_parameters());
        };
        Ok(Self {
            endpoint,
            accepts,
            service,
            ticket,
            pgt_url,
            format,
            renew: form.is_truthy("renew"),
        })
    }

    /// Builds the request that claims the ticket's single use in the cluster. It includes every
    /// parameter that can affect the response (rule 4 in `docs/internals/claims.md`).
    fn build_claim_request<'b>(
        &'b self,
        request_id: &'b str,
        ticket: &'b TicketId,
    ) -> ClaimRequest<'b> {
        ClaimRequest {
            request_id,
            endpoint: self.endpoint,
            ticket,
            service: self.service,
            pgt_url: self.pgt_url,
            renew: self.renew,
            format: self.format,
        }
    }
}

struct TicketContent<'a> {
    service: &'a str,
    from_new_login: bool,
    proxies: &'a [String],
}

impl<'a> TicketContent<'a> {
    fn from_payload(payload: &'a Payload, accepts: TicketKinds) -> Option<Self> {
        match payload {
            Payload::St(st) => Some(Self {
                service: &st.service,
                from_new_login: st.from_new_login,
                proxies: &[],
            }),
            Payload::Pt(pt) if accepts == TicketKinds::ServiceOrProxy => Some(Self {
                service: &pt.service,
                from_new_login: pt.from_new_login,
                proxies: &pt.proxies,
            }),
            Payload::Pt(_) | Payload::Tgt(_) | Payload::Pgt(_) | Payload::Tst(_) => None,
        }
    }
}

/// Validates the ticket if the request could be parsed. A node that is not ready reports every
/// request as undecided, so that the load balancer tries another node.
pub(crate) async fn validate(
    context: &RequestContext<'_>,
    parsed: Result<ValidationRequest<'_>, ValidationOutcome>,
) -> ValidationOutcome {
    if !context.sso.is_serving() {
        return ValidationOutcome::undecided();
    }
    match parsed {
        Ok(validation) => validate_and_record(context, &validation).await,
        Err(outcome) => {
            // The service parameter is untrusted, so the audit event omits it.
            if let ValidationOutcome::Failure(failure) = &outcome {
                let message = format!("{}: {}", failure.code.as_str(), failure.text);
                let details = RefusalDetails::new(failure.reason, None);
                context.audit_refusal(
                    AuditAction::ServiceTicketValidateFailed,
                    None,
                    message,
                    details,
                );
            }
            outcome
        }
    }
}

async fn validate_and_record(
    context: &RequestContext<'_>,
    validation: &ValidationRequest<'_>,
) -> ValidationOutcome {
    let id = TicketId::parse(validation.ticket);
    let masked = match &id {
        Ok(id) => id.masked(),
        Err(_) => "a malformed ticket".to_owned(),
    };
    log_ticket(&masked);
    let (outcome, ticket_details) = match &id {
        Ok(id) => consume_and_check(context, validation, id, &masked).await,
        Err(_) => (ValidationOutcome::not_recognized(validation.ticket), None),
    };
    let service = validation.service;
    let user = ticket_details
        .as_ref()
        .and_then(|ticket_details| ticket_details.user.as_deref());
    if let ValidationOutcome::Failure(failure) = &outcome {
        let (code, text) = (failure.code.as_str(), failure.audit_text());
        let message = format!("{code}: {masked} for {}: {text}", truncate_url(service));
        let ticket_service = ticket_details
            .as_ref()
            .map(|ticket_details| ticket_details.service.as_str());
        let details = RefusalDetails {
            issued_for: ticket_service
                .filter(|ticket_service| !service_url::is_same_service(ticket_service, service))
                .map(str::to_owned),
            ticket: id.is_ok().then_some(masked),
            age_ms: ticket_details.as_ref().map(|ticket_details| {
                context
                    .sso
                    .replica
                    .now()
                    .millis_since(ticket_details.created)
            }),
            ..RefusalDetails::new(failure.reason, Some(service))
        };
        context.audit_refusal(
            AuditAction::ServiceTicketValidateFailed,
            user,
            message,
            details,
        );
    }
    outcome
}

/// Consumes the ticket, then checks it. Audits a success. With a failure, also returns what is
/// known about the ticket.
async fn consume_and_check(
    context: &RequestContext<'_>,
    validation: &ValidationRequest<'_>,
    id: &TicketId,
    masked: &str,
) -> (ValidationOutcome, Option<TicketDetails>) {
    let claim = validation.build_claim_request(&context.client.request_id, id);
    match gate::consume(context, &claim).await {
        Err(ConsumeTicketError::Refused(rejection, ticket_details)) => (
            ValidationOutcome::refused(validation.ticket, rejection),
            ticket_details,
        ),
        Err(ConsumeTicketError::Undecided) => (ValidationOutcome::undecided(), None),
        Ok(ticket) => match check_ticket(context, validation, &claim, &ticket).await {
            success @ ValidationOutcome::Success(_) => {
                context.audit(
                    AuditAction::ServiceTicketValidated,
                    Some(ticket.user_name()),
                    [masked, " for ", validation.service].concat(),
                );
                (success, None)
            }
            failure => (failure, Some(ticket.describe())),
        },
    }
}

async fn check_ticket(
    context: &RequestContext<'_>,
    validation: &ValidationRequest<'_>,
    claim: &ClaimRequest<'_>,
    ticket: &ConsumedTicket,
) -> ValidationOutcome {
    let Some(content) = TicketContent::from_payload(ticket.payload(), validation.accepts) else {
        return ValidationOutcome::wrong_kind(validation.ticket);
    };
    if !service_url::is_same_service(content.service, validation.service) {
        return ValidationOutcome::service_mismatch()
            .with_detail(format!("issued for {}", truncate_url(content.service)));
    }
    if validation.renew && !content.from_new_login {
        return ValidationOutcome::not_from_new_login(validation.ticket);
    }
    let Some((service, url)) = find_service(context, &content, validation) else {
        return ValidationOutcome::unauthorized(RefusalReason::NotRegistered)
            .with_detail("no service definition matches");
    };
    let authorized = match ticket.authorize(context, service) {
        Ok(authorized) => authorized,
        Err(denial) => {
            return ValidationOutcome::unauthorized(denial.reason())
                .with_detail(denial.to_string());
        }
    };
    let Some(released) = authorized.user().release(&url.matchable()) else {
        return ValidationOutcome::unauthorized(RefusalReason::NoUserName)
            .with_detail("the user has no user name for this service");
    };
    let pgt_iou = match validation.pgt_url {
        None => None,
        Some(url) => {
            match deliver_pgt(context, claim, ticket, &authorized, content.proxies, url).await {
                PgtDelivery::Delivered(iou) => Some(iou.as_str().to_owned()),
                PgtDelivery::NotAllowed => None,
                PgtDelivery::Malformed => return ValidationOutcome::malformed_proxy_callback(),
                PgtDelivery::Failed => return ValidationOutcome::invalid_proxy_callback(),
                PgtDelivery::Unavailable => return ValidationOutcome::undecided(),
            }
        }
    };
    let facts = released.authentication.then(|| AuthenticationFacts {
        long_term: authorized.is_remembered(),
        new_login: content.from_new_login,
        credentials: authorized.credentials(&context.sso.config.load().authn),
    });
    ValidationOutcome::Success(Box::new(ValidationSuccess {
        user: released.user,
        attributes: released.attributes,
        facts,
        authenticated_at: iso_8601(context.sso.replica.to_wall_time(authorized.logged_in_at())),
        pgt_iou,
        proxies: content.proxies.to_vec(),
    }))
}

/// Returns the service definition and the ticket's URL. If the ticket and the validation spell
/// the URL differently, both spellings must match the same definition.
fn find_service(
    context: &RequestContext<'_>,
    content: &TicketContent<'_>,
    validation: &ValidationRequest<'_>,
) -> Option<(Arc<RegisteredService>, ServiceUrl)> {
    let url = ServiceUrl::parse(content.service).ok()?;
    let service = context.sso.services.cas_service(&url)?;
    if validation.service != content.service {
        let presented = ServiceUrl::parse(validation.service).ok()?;
        (context.sso.services.cas_service(&presented)?.id == service.id).then_some(())?;
    }
    Some((service, url))
}

/// Truncates a URL so that two of them fit into one audit event.
pub(crate) fn truncate_url(url: &str) -> &str {
    let end = url.char_indices().nth(MAX_AUDIT_URL_CHARS);
    end.map_or(url, |(end, _)| url.get(..end).unwrap_or_default())
}

/// Formats a time as clients expect it: UTC, with milliseconds and `Z`.
pub(crate) fn iso_8601(wall_ms: WallMs) -> String {
    format!("{:.3}", clock::timestamp(wall_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_plain_iso_8601_in_utc() {
        assert_eq!(
            iso_8601(WallMs::from_millis(1_795_195_800_123)),
            "2026-11-20T17:30:00.123Z"
        );
        assert_eq!(iso_8601(WallMs::ZERO), "1970-01-01T00:00:00.000Z");
    }
}
