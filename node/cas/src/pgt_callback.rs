//! Delivers a proxy-granting ticket to the URL that a service named (section 2.5.4 of the specification). This is
//! one request with `pgtId` and `pgtIou`, over verified TLS.
//!
//! The proxy policy of the service definition decides which URLs may get a ticket. For any other URL the validation
//! goes on without a proxy-granting ticket, as in Apereo CAS. If an allowed URL cannot be reached, the validation fails
//! with `INVALID_PROXY_CALLBACK`, and the proxy-granting ticket is destroyed. The validation also fails if the URL is
//! ambiguous; the policy is then not even asked.

use std::time::Duration;

use castor_proto::ticket::TicketId;
use http::StatusCode;

use castor_cluster::tickets::{ClaimRequest, TicketError};
use castor_ops::audit::{Action, Reason, Why};
use castor_ops::outbound::{CallError, OutboundRequest, Purpose, Reach, Target};
use castor_services::RegisteredService;
use castor_services::service_url::{ServiceUrl, ServiceUrlError};
use castor_sso::gate::{self, Authorized, ConsumedTicket};
use castor_sso::sign_in::request::RequestContext;
use castor_url::Url;
use castor_web::form;

/// Longest callback URL, as received.
const CALLBACK_MAX: usize = 2048;

/// Most proxies in one chain.
pub(crate) const CHAIN_MAX: usize = 8;

/// Longest time from the request of a validation to the end of its callback, even if `outbound.timeout` is longer. The
/// proxy in front waits three seconds for a validation. After that it would ask another node, for which the ticket is
/// used up.
const CALLBACK_TIME: Duration = Duration::from_millis(2_500);

/// Statuses by which a service accepts the ticket. A redirect is not one of them, because it may lead to another
/// service.
const TAKEN: [StatusCode; 3] = [StatusCode::OK, StatusCode::ACCEPTED, StatusCode::NO_CONTENT];

/// The result of a delivery.
pub(crate) enum Delivery {
    /// The service has the ticket, under this PGTIOU.
    Delivered(TicketId),
    /// The policy does not allow the URL.
    NotAllowed,
    /// The URL is ambiguous.
    Malformed,
    /// The service did not accept the ticket.
    Failed,
    /// No ticket can be created now; another node may be able to.
    NotNow,
}

/// Creates a proxy-granting ticket and delivers it to a URL.
pub(crate) async fn deliver_pgt(
    context: &RequestContext<'_>,
    claim: &ClaimRequest<'_>,
    ticket: &ConsumedTicket,
    authorized: &Authorized<'_>,
    proxies: &[String],
    received: &str,
) -> Delivery {
    // The fragment of a URL is never sent, so it must not affect the decision.
    let url = received.split('#').next().unwrap_or(received);
    let (who, registered) = (authorized.user().name(), authorized.user().service());
    let not_created = |why: &str| {
        context.audit(
            Action::ProxyGrantingTicketNotCreated,
            Some(who.as_str()),
            format!("{why}: {}", host_of(url)),
        );
    };
    if let Err(refused) = permit(registered, proxies, url) {
        // Log reference: tickets/pgt-callback | The definition does not allow the callback, or the callback did not respond | See
        // [Proxying](http.md#proxying)
        tracing::warn!(
            service = registered.id,
            callback = %host_of(url),
            "no proxy-granting ticket: {refused}"
        );
        return match refused {
            // The validation succeeds without the ticket, so only this event tells of it.
            CallbackRefusal::Policy => {
                let why = Why::new(Reason::CallbackRefused, Some(&host_of(url)));
                let what = format!("{refused}: {}", host_of(url));
                let action = Action::ProxyGrantingTicketNotCreated;
                context.audit_refusal(action, Some(who.as_str()), what, why);
                Delivery::NotAllowed
            }
            CallbackRefusal::Malformed(_) => {
                not_created(&refused.to_string());
                Delivery::Malformed
            }
        };
    }
    let made = match gate::create_proxy_grant(context, claim, ticket, authorized, url).await {
        Ok(made) => made,
        Err(error) => {
            not_created(&error.to_string());
            return match error {
                TicketError::SessionEnded
                | TicketError::TooLarge
                | TicketError::Field(_)
                | TicketError::TooMany => Delivery::Failed,
                TicketError::Full | TicketError::NotNow => Delivery::NotNow,
            };
        }
    };
    let whole = with_ids(url, made.iou.as_str(), made.id.as_str());
    if let Err(error) = call_back(context, &whole, registered.proxy.names_host(url)).await {
        // Log reference: tickets/pgt-callback
        tracing::warn!(service = registered.id, %error, "proxy-granting ticket not delivered");
        not_created(&error.to_string());
        gate::revoke_proxy_grant(context, &made.id).await;
        return Delivery::Failed;
    }
    context.audit(
        Action::ProxyGrantingTicketCreated,
        Some(who.as_str()),
        format!("{} for {}", made.id.masked(), host_of(url)),
    );
    Delivery::Delivered(made.iou)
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

async fn call_back(
    context: &RequestContext<'_>,
    url: &str,
    named: bool,
) -> Result<(), CallbackError> {
    let call = OutboundRequest {
        purpose: Purpose::ProxyCallback,
        target: Target::parse(url)?,
        reach: if named { Reach::Named } else { Reach::Public },
        plain: false,
        posted: None,
        answer_max: 0,
    };
    let left = CALLBACK_TIME.saturating_sub(context.client.began.elapsed());
    let answer = tokio::time::timeout(left, context.sso.outbound.call(call)).await;
    let answer = answer.map_err(|_| CallbackError::Timeout)??;
    if TAKEN.contains(&answer.status) {
        Ok(())
    } else {
        Err(CallbackError::Status(answer.status))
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

/// Whether a URL may get a proxy-granting ticket for a service.
fn permit(
    registered: &RegisteredService,
    proxies: &[String],
    url: &str,
) -> Result<(), CallbackRefusal> {
    let https = url
        .get(..8)
        .is_some_and(|scheme| scheme.eq_ignore_ascii_case("https://"));
    let may = https
        && url.len() <= CALLBACK_MAX
        && proxies.len() < CHAIN_MAX
        && registered.proxy.may_proxy();
    if !may {
        return Err(CallbackRefusal::Policy);
    }
    ServiceUrl::parse(url).map_err(CallbackRefusal::Malformed)?;
    if registered.proxy.allows(url) {
        Ok(())
    } else {
        Err(CallbackRefusal::Policy)
    }
}

/// The URL with the ticket and its PGTIOU, without a fragment.
fn with_ids(url: &str, iou: &str, id: &str) -> String {
    let bare = url.split('#').next().unwrap_or(url);
    let joint = if bare.contains('?') { '&' } else { '?' };
    let (iou, id) = (form::encode(iou), form::encode(id));
    format!("{bare}{joint}pgtIou={iou}&pgtId={id}")
}

/// The part of a callback URL that may appear in logs: no user name, password, path or query.
fn host_of(url: &str) -> String {
    let printable = url.split(char::is_control).next().unwrap_or_default();
    if let Some(url) = Url::parse(printable) {
        return url.root();
    }
    let completed = format!("https://{printable}");
    Url::parse(&completed)
        .map_or("", |url| url.host_and_port())
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_have_no_path() {
        assert_eq!(host_of("https://a.edu/x?pgt=1"), "https://a.edu");
        assert_eq!(host_of("https://a.edu"), "https://a.edu");
        assert_eq!(host_of("nonsense/x"), "nonsense");
        assert_eq!(host_of("https://u:secret@a.edu/x"), "https://a.edu");
        assert_eq!(host_of("u:secret@a.edu/x"), "a.edu");
        assert_eq!(host_of("https://a.edu\r\nX: y"), "https://a.edu");
    }

    #[test]
    fn what_is_added_stands_in_the_query() {
        let added = "pgtIou=PGTIOU-1-a&pgtId=PGT-1-b";
        for (url, begins) in [
            ("https://a.edu/pgt", "https://a.edu/pgt?"),
            ("https://a.edu/pgt?x=1", "https://a.edu/pgt?x=1&"),
            ("https://a.edu/pgt#a?b", "https://a.edu/pgt?"),
        ] {
            let whole = with_ids(url, "PGTIOU-1-a", "PGT-1-b");
            assert_eq!(whole, format!("{begins}{added}"), "{url}");
        }
    }
}
