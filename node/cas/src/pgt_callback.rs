//! Delivers a proxy-granting ticket to the URL that a service named (section 2.5.4 of the
//! specification). This is one request with `pgtId` and `pgtIou`, over verified TLS.
//!
//! The proxy policy of the service definition decides which URLs may get a ticket. For any other
//! URL the validation succeeds without a proxy-granting ticket, as in Apereo CAS. If an allowed URL
//! cannot be reached, the validation fails with `INVALID_PROXY_CALLBACK`, and the proxy-granting
//! ticket is destroyed. The validation also fails if the URL is malformed or ambiguous, whether or
//! not it matches the policy.

use std::time::Duration;

use castor_proto::ticket::TicketId;
use http::StatusCode;

use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::{ClaimRequest, TicketError};
use castor_outbound::{CallError, CallPurpose, CallTarget, NetworkScope, OutboundRequest};
use castor_services::RegisteredService;
use castor_services::service_url::{ServiceUrl, ServiceUrlError};
use castor_sso::gate::{self, Authorized, ConsumedTicket};
use castor_sso::sign_in::request::RequestContext;
use castor_url::Url;
use castor_web::form;

const MAX_CALLBACK_URL_BYTES: usize = 2048;

pub(crate) const MAX_PROXY_CHAIN: usize = 8;

/// The maximum time from the start of a validation to the end of its callback, even if
/// `outbound.timeout` is longer. The reverse proxy waits three seconds and then tries another node,
/// which would find the ticket consumed.
const CALLBACK_TIME: Duration = Duration::from_millis(2_500);

/// Statuses by which a service accepts the ticket. A redirect is not one of them, because it may lead to another
/// service.
const SUCCESS_STATUSES: [StatusCode; 3] =
    [StatusCode::OK, StatusCode::ACCEPTED, StatusCode::NO_CONTENT];

/// The result of a delivery.
pub(crate) enum PgtDelivery {
    /// The service has the ticket, under this PGTIOU.
    Delivered(TicketId),
    /// The policy does not allow the URL.
    NotAllowed,
    /// The URL is malformed or ambiguous.
    Malformed,
    /// The service did not accept the ticket.
    Failed,
    /// No ticket can be created now; another node may be able to.
    Unavailable,
}

/// Creates a proxy-granting ticket and delivers it to a URL.
pub(crate) async fn deliver_pgt(
    context: &RequestContext<'_>,
    claim: &ClaimRequest<'_>,
    ticket: &ConsumedTicket,
    authorized: &Authorized<'_>,
    proxies: &[String],
    pgt_url: &str,
) -> PgtDelivery {
    // The fragment of a URL is never sent, so it must not affect the decision.
    let url = pgt_url.split('#').next().unwrap_or(pgt_url);
    let (user, service) = (authorized.user().name(), authorized.user().service());
    let audit_not_created = |cause: &str| {
        context.audit(
            AuditAction::ProxyGrantingTicketNotCreated,
            Some(user.as_str()),
            format!("{cause}: {}", redact_url(url)),
        );
    };
    if let Err(refusal) = check_policy(service, proxies, url) {
        // Log reference: tickets/pgt-callback | The definition does not allow the callback, or the callback did not respond | See
        // [Proxying](http.md#proxying)
        tracing::warn!(
            service = service.id,
            callback = %redact_url(url),
            "no proxy-granting ticket: {refusal}"
        );
        return match refusal {
            // The validation succeeds without the ticket, so this event is the only trace of the
            // refusal.
            CallbackRefusal::Policy => {
                let cause =
                    RefusalDetails::new(RefusalReason::CallbackRefused, Some(&redact_url(url)));
                let message = format!("{refusal}: {}", redact_url(url));
                let action = AuditAction::ProxyGrantingTicketNotCreated;
                context.audit_refusal(action, Some(user.as_str()), message, cause);
                PgtDelivery::NotAllowed
            }
            CallbackRefusal::Malformed(_) => {
                audit_not_created(&refusal.to_string());
                PgtDelivery::Malformed
            }
        };
    }
    let pgt = match gate::create_proxy_grant(context, claim, ticket, authorized, url).await {
        Ok(pgt) => pgt,
        Err(error) => {
            audit_not_created(&error.to_string());
            return match error {
                TicketError::SessionEnded
                | TicketError::TooLarge
                | TicketError::Field(_)
                | TicketError::SessionLimit => PgtDelivery::Failed,
                TicketError::Full | TicketError::Unavailable => PgtDelivery::Unavailable,
            };
        }
    };
    let full_url = append_ticket_parameters(url, pgt.iou.as_str(), pgt.id.as_str());
    if let Err(error) = send_callback(context, &full_url, service.proxy.pins_host(url)).await {
        // Log reference: tickets/pgt-callback
        tracing::warn!(service = service.id, %error, "proxy-granting ticket not delivered");
        audit_not_created(&error.to_string());
        gate::revoke_proxy_grant(context, &pgt.id).await;
        return PgtDelivery::Failed;
    }
    let message = format!("{} for {}", pgt.id.masked(), redact_url(url));
    let action = AuditAction::ProxyGrantingTicketCreated;
    context.audit(action, Some(user.as_str()), message);
    PgtDelivery::Delivered(pgt.iou)
}

/// Why a service has not accepted its ticket.
#[derive(Debug, thiserror::Error)]
enum CallbackError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no response within {CALLBACK_TIME:?}")]
    Timeout,
    #[error("it answered {}", .0.as_u16())]
    Status(StatusCode),
}

async fn send_callback(
    context: &RequestContext<'_>,
    url: &str,
    is_host_pinned: bool,
) -> Result<(), CallbackError> {
    let request = OutboundRequest {
        purpose: CallPurpose::ProxyCallback,
        target: CallTarget::parse(url)?,
        scope: if is_host_pinned {
            NetworkScope::AllowPrivate
        } else {
            NetworkScope::Public
        },
        allow_http: false,
        body: None,
        max_response_bytes: 0,
    };
    let remaining = CALLBACK_TIME.saturating_sub(context.client.started.elapsed());
    let response = tokio::time::timeout(remaining, context.sso.outbound.call(request)).await;
    let response = response.map_err(|_| CallbackError::Timeout)??;
    if SUCCESS_STATUSES.contains(&response.status) {
        Ok(())
    } else {
        Err(CallbackError::Status(response.status))
    }
}

/// Why a URL gets no proxy-granting ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum CallbackRefusal {
    #[error("the definition does not allow it")]
    Policy,
    #[error("malformed, {0}")]
    Malformed(ServiceUrlError),
}

/// Checks whether a URL may receive a proxy-granting ticket for a service.
fn check_policy(
    service: &RegisteredService,
    proxies: &[String],
    url: &str,
) -> Result<(), CallbackRefusal> {
    let https = url
        .get(..8)
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case("https://"));
    let is_eligible = https
        && url.len() <= MAX_CALLBACK_URL_BYTES
        && proxies.len() < MAX_PROXY_CHAIN
        && service.proxy.may_proxy();
    if !is_eligible {
        return Err(CallbackRefusal::Policy);
    }
    ServiceUrl::parse(url).map_err(CallbackRefusal::Malformed)?;
    if service.proxy.allows(url) {
        Ok(())
    } else {
        Err(CallbackRefusal::Policy)
    }
}

/// Adds the ticket and its PGTIOU to the URL, and drops any fragment.
fn append_ticket_parameters(url: &str, iou: &str, id: &str) -> String {
    let bare = url.split('#').next().unwrap_or(url);
    let separator = if bare.contains('?') { '&' } else { '?' };
    let (iou, id) = (form::encode(iou), form::encode(id));
    format!("{bare}{separator}pgtIou={iou}&pgtId={id}")
}

/// Returns the part of a callback URL that may be logged, without user name, password, path or
/// query.
fn redact_url(url: &str) -> String {
    let printable = url.split(char::is_control).next().unwrap_or_default();
    if let Some(url) = Url::parse(printable) {
        return url.raw_origin();
    }
    let with_scheme = format!("https://{printable}");
    Url::parse(&with_scheme)
        .map_or("", |url| url.host_and_port())
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacted_url_has_only_scheme_and_host() {
        assert_eq!(redact_url("https://a.edu/x?pgt=1"), "https://a.edu");
        assert_eq!(redact_url("https://a.edu"), "https://a.edu");
        assert_eq!(redact_url("nonsense/x"), "nonsense");
        assert_eq!(redact_url("https://u:secret@a.edu/x"), "https://a.edu");
        assert_eq!(redact_url("u:secret@a.edu/x"), "a.edu");
        assert_eq!(redact_url("https://a.edu\r\nX: y"), "https://a.edu");
    }

    #[test]
    fn parameters_are_appended_to_the_query() {
        let added = "pgtIou=PGTIOU-1-a&pgtId=PGT-1-b";
        for (url, prefix) in [
            ("https://a.edu/pgt", "https://a.edu/pgt?"),
            ("https://a.edu/pgt?x=1", "https://a.edu/pgt?x=1&"),
            ("https://a.edu/pgt#a?b", "https://a.edu/pgt?"),
        ] {
            let full_url = append_ticket_parameters(url, "PGTIOU-1-a", "PGT-1-b");
            assert_eq!(full_url, format!("{prefix}{added}"), "{url}");
        }
    }
}
