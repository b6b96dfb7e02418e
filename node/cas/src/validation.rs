//! Validates a ticket, for every endpoint and format. The ticket is consumed first and checked afterwards (rule 11). So
//! it is used up even if the service is wrong, `renew` is not met, the user has no permission, or a callback fails.
//!
//! | endpoint | tickets | answer |
//! |---|---|---|
//! | `/validate` | service tickets | the name |
//! | `/serviceValidate`, `/p3/serviceValidate` | service tickets | name, attributes |
//! | `/proxyValidate`, `/p3/proxyValidate` | service and proxy tickets | name, attributes, proxies |
//! | `/samlValidate` | service tickets | name, attributes |

use std::sync::Arc;

use castor_proto::ticket::{Payload, TicketId};

use crate::outcome::{AuthenticationFacts, Outcome, Success};
use crate::pgt_callback::Delivery;
use crate::pgt_callback::deliver_pgt;
use castor_cluster::tickets::{ClaimRequest, Recalled};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::RegisteredService;
use castor_services::service_url::{self, ServiceUrl};
use castor_sso::gate::{self, ConsumedTicket, NotConsumed};
use castor_sso::sign_in::request::{RequestContext, log_ticket};
use castor_util::clock;
use castor_web::form::{Form, FormError};

/// Most characters of a URL in the audit event of a refusal.
const URL_CHARS_MAX: usize = 900;

/// Which tickets an endpoint accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TicketKinds {
    /// Service tickets.
    Service,
    /// Service and proxy tickets.
    Proxied,
}

/// The parsed parameters of a validation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Validation<'a> {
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

impl<'a> Validation<'a> {
    /// Parses the query of a validation; an error result if it is malformed.
    pub(crate) fn read(
        endpoint: &'static str,
        accepts: TicketKinds,
        query: &'a Result<Form, FormError>,
    ) -> Result<Self, Outcome> {
        let form = query.as_ref().map_err(Outcome::bad_request)?;
        let one = |name| form.one(name).map_err(Outcome::bad_request);
        let (service, ticket) = (one("service")?, one("ticket")?);
        let (pgt_url, format) = (one("pgtUrl")?, one("format")?);
        let (Some(service), Some(ticket)) = (service, ticket) else {
            return Err(Outcome::missing_parameters());
        };
        Ok(Self {
            endpoint,
            accepts,
            service,
            ticket,
            pgt_url,
            format,
            renew: form.says_yes("renew"),
        })
    }

    /// The claim of this request. It contains every parameter that can change the answer (rule 4).
    fn claim<'b>(&'b self, request_id: &'b str, ticket: &'b TicketId) -> ClaimRequest<'b> {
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

/// The content of the ticket.
struct TicketContent<'a> {
    service: &'a str,
    from_new_login: bool,
    proxies: &'a [String],
}

impl<'a> TicketContent<'a> {
    fn of(payload: &'a Payload, accepts: TicketKinds) -> Option<Self> {
        match payload {
            Payload::St(st) => Some(Self {
                service: &st.service,
                from_new_login: st.from_new_login,
                proxies: &[],
            }),
            Payload::Pt(pt) if accepts == TicketKinds::Proxied => Some(Self {
                service: &pt.service,
                from_new_login: pt.from_new_login,
                proxies: &pt.proxies,
            }),
            Payload::Pt(_) | Payload::Tgt(_) | Payload::Pgt(_) | Payload::Tst(_) => None,
        }
    }
}

/// Validates the ticket if the request could be parsed. A node that is not ready says so for every request, so that
/// the proxy asks another node.
pub(crate) async fn validate(
    context: &RequestContext<'_>,
    read: Result<Validation<'_>, Outcome>,
) -> Outcome {
    if !context.sso.serves() {
        return Outcome::undecided();
    }
    match read {
        Ok(validation) => validate_and_record(context, &validation).await,
        Err(outcome) => {
            // The log does not get the value, because it can be anything.
            if let Outcome::Failure(failure) = &outcome {
                let what = format!("{}: {}", failure.code.as_str(), failure.text);
                let why = Why::new(failure.class, None);
                context.audit_refusal(Action::ServiceTicketValidateFailed, None, what, why);
            }
            outcome
        }
    }
}

async fn validate_and_record(context: &RequestContext<'_>, validation: &Validation<'_>) -> Outcome {
    let id = TicketId::parse(validation.ticket);
    let shown = match &id {
        Ok(id) => id.masked(),
        Err(_) => "a malformed ticket".to_owned(),
    };
    log_ticket(&shown);
    let (outcome, about) = match &id {
        Ok(id) => consume_and_check(context, validation, id).await,
        Err(_) => (Outcome::not_recognized(validation.ticket), None),
    };
    let service = validation.service;
    let who = about.as_ref().and_then(|about| about.person.as_deref());
    match &outcome {
        Outcome::Success(_) => context.audit(
            Action::ServiceTicketValidated,
            who,
            [&shown, " for ", service].concat(),
        ),
        Outcome::Failure(failure) => {
            let (code, text) = (failure.code.as_str(), failure.reason());
            let what = format!("{code}: {shown} for {}: {text}", short(service));
            let other = about.as_ref().map(|about| about.service.as_str());
            let why = Why {
                issued_for: other
                    .filter(|other| !service_url::is_same(other, service))
                    .map(str::to_owned),
                ticket: id.is_ok().then_some(shown),
                age_ms: about
                    .as_ref()
                    .map(|about| context.sso.replica.now().saturating_sub(about.created)),
                ..Why::new(failure.class, Some(service))
            };
            context.audit_refusal(Action::ServiceTicketValidateFailed, who, what, why);
        }
    }
    outcome
}

/// Consumes the ticket, then checks it. Also returns what is known about the ticket.
async fn consume_and_check(
    context: &RequestContext<'_>,
    validation: &Validation<'_>,
    id: &TicketId,
) -> (Outcome, Option<Recalled>) {
    let claim = validation.claim(&context.client.request_id, id);
    match gate::consume(context, &claim).await {
        Err(NotConsumed::Refused(refusal, about)) => {
            (Outcome::refused(validation.ticket, refusal), about)
        }
        Err(NotConsumed::Undecided) => (Outcome::undecided(), None),
        Ok(ticket) => (
            check_ticket(context, validation, &claim, &ticket).await,
            Some(ticket.describe()),
        ),
    }
}

async fn check_ticket(
    context: &RequestContext<'_>,
    validation: &Validation<'_>,
    claim: &ClaimRequest<'_>,
    ticket: &ConsumedTicket,
) -> Outcome {
    let Some(content) = TicketContent::of(ticket.payload(), validation.accepts) else {
        return Outcome::wrong_kind(validation.ticket);
    };
    if !service_url::is_same(content.service, validation.service) {
        return Outcome::other_service().because(format!("issued for {}", short(content.service)));
    }
    if validation.renew && !content.from_new_login {
        return Outcome::not_from_new_login(validation.ticket);
    }
    let Some((service, url)) = find_service(context, &content, validation) else {
        return Outcome::unauthorized(Reason::NotRegistered)
            .because("no service definition matches");
    };
    let authorized = match ticket.authorize(context, service) {
        Ok(authorized) => authorized,
        Err(denial) => return Outcome::unauthorized(denial.reason()).because(denial.to_string()),
    };
    let Some(released) = authorized.user().release(&url) else {
        return Outcome::unauthorized(Reason::NoUserName)
            .because("the user has no user name for this service");
    };
    let pgt_iou = match validation.pgt_url {
        None => None,
        Some(url) => {
            match deliver_pgt(context, claim, ticket, &authorized, content.proxies, url).await {
                Delivery::Delivered(iou) => Some(iou.as_str().to_owned()),
                Delivery::NotAllowed => None,
                Delivery::Malformed => return Outcome::malformed_proxy_callback(),
                Delivery::Failed => return Outcome::invalid_proxy_callback(),
                Delivery::NotNow => return Outcome::undecided(),
            }
        }
    };
    let facts = released.authentication.then_some(AuthenticationFacts {
        long_term: authorized.is_remembered(),
        new_login: content.from_new_login,
    });
    Outcome::Success(Box::new(Success {
        user: released.user,
        attributes: released.attributes,
        facts,
        authenticated_at: iso_8601(context.sso.replica.date(authorized.logged_in_at())),
        pgt_iou,
        proxies: content.proxies.to_vec(),
    }))
}

/// The definition of the service, and the URL that definitions match. The ticket and the validation may have
/// different spellings of the URL; then the same definition must match both.
fn find_service(
    context: &RequestContext<'_>,
    content: &TicketContent<'_>,
    validation: &Validation<'_>,
) -> Option<(Arc<RegisteredService>, String)> {
    let url = ServiceUrl::parse(content.service).ok()?;
    let registered = context.sso.services.cas_service(&url)?;
    if validation.service != content.service {
        let presented = ServiceUrl::parse(validation.service).ok()?;
        (context.sso.services.cas_service(&presented)?.id == registered.id).then_some(())?;
    }
    Some((registered, url.matchable().into_owned()))
}

/// Cuts a URL so that two of them fit into one audit event.
pub(crate) fn short(url: &str) -> &str {
    let end = url.char_indices().nth(URL_CHARS_MAX);
    end.map_or(url, |(end, _)| url.get(..end).unwrap_or_default())
}

/// A time as clients expect it: UTC, with milliseconds and `Z`.
pub(crate) fn iso_8601(wall_ms: u64) -> String {
    format!("{:.3}", clock::timestamp(wall_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_plain_iso_8601_in_utc() {
        assert_eq!(iso_8601(1_795_195_800_123), "2026-11-20T17:30:00.123Z");
        assert_eq!(iso_8601(0), "1970-01-01T00:00:00.000Z");
    }
}
