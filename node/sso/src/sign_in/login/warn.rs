//! Prompts before continuing to a service: for confirmation (`warn`), for consent, or with an
//! attribute release notice.
//!
//! Any node can decide whether to prompt, because the `warn` choice is in a cookie and consents are
//! replicated. The form sends `_eventId=proceed`, or `refuse` on the consent page. It is accepted
//! only if it comes from Castor's own page, its sealed state is recent, and it names the same
//! service. Consent covers only what the page displayed. Otherwise the page is displayed again and
//! no ticket is issued. A user never gets two prompts in a row.
//!
//! With `gateway`, the service expects no page while the user expects a prompt. The browser then
//! returns without a ticket, which satisfies both.

use axum::response::Response;
use http::StatusCode;

use super::consent::{missing_consent, record_consent};
use super::grant::grant_from_session;
use super::pages::{origin_proof_cookie, target_info};
use super::request::{LoginRequest, form_action, login_url, seal_flow};
use super::session::offers_warn;
use crate::consents::{ConsentRequest, strip_notice_prefix};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::{LoginTarget, NoTicketReason};
use castor_cluster::tickets::Session;
use castor_proto::time::TicketTime;
use castor_services::access::AccessDecision;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_url::Url;
use castor_web::cookies;
use castor_web::headers::CspOptions;
use castor_web::pages::{ConsentPage, ErrorPageKind, Page, WarnPage};

/// The user's response to a confirmation or consent page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsentResponse {
    /// No page has been displayed yet.
    NotPrompted,
    /// The user confirmed. A consent page includes the digest of what it displayed.
    Given(Option<u64>),
    /// The form was not accepted. The page is displayed again with this status.
    Invalid(StatusCode),
}

/// A page that the user has to confirm before continuing to the service.
enum ConfirmationPrompt {
    /// Asks whether to continue at all.
    Warn,
    /// Asks for consent to an attribute release, or displays a notice about it.
    Release(ConsentRequest),
}

/// Issues a ticket from an existing session, unless the user has to confirm first.
pub(super) async fn confirm_or_grant(
    context: &RequestContext<'_>,
    request: &LoginRequest,
    target: &LoginTarget,
    session: &Session,
    consent: ConsentResponse,
) -> Response {
    match required_prompt(context, target, session, consent).await {
        Some(prompt) => render_prompt(context, request, target, session, prompt, consent),
        None => grant_from_session(context, request, target, session).await,
    }
}

/// Returns the prompt to display, if any. There is none if access will be denied anyway.
async fn required_prompt(
    context: &RequestContext<'_>,
    target: &LoginTarget,
    session: &Session,
    consent: ConsentResponse,
) -> Option<ConfirmationPrompt> {
    let tgt = &session.tgt;
    let service = &target.service;
    // Offer the choice even if this account is denied, because another one may have access.
    if matches!(consent, ConsentResponse::NotPrompted)
        && target.responder.flow_for_other_account(context).is_some()
    {
        return Some(ConfirmationPrompt::Warn);
    }
    if service.check_access(&tgt.principal, &tgt.handler, &context.access_request())
        != AccessDecision::Granted
    {
        return None;
    }
    let release = missing_consent(
        context,
        target,
        &tgt.principal,
        tgt.authentication_time().unwrap_or(TicketTime::ZERO),
    );
    match (release.await, consent) {
        (Some(release), ConsentResponse::Given(digest)) if digest == Some(release.digest()) => {
            record_consent(context, &tgt.principal, &release).await;
            None
        }
        (Some(release), _) => Some(ConfirmationPrompt::Release(release)),
        (None, ConsentResponse::Given(_)) => None,
        (None, ConsentResponse::Invalid(_)) => Some(ConfirmationPrompt::Warn),
        (None, ConsentResponse::NotPrompted) => {
            let warn = offers_warn(&context.sso.config.load())
                && cookies::has_warn_cookie(context.headers);
            warn.then_some(ConfirmationPrompt::Warn)
        }
    }
}

/// Renders the prompt. With `gateway`, redirects without a ticket instead.
fn render_prompt(
    context: &RequestContext<'_>,
    request: &LoginRequest,
    target: &LoginTarget,
    session: &Session,
    prompt: ConfirmationPrompt,
    consent: ConsentResponse,
) -> Response {
    if request.gateway {
        let reason = match prompt {
            ConfirmationPrompt::Warn => NoTicketReason::InteractionRequired,
            ConfirmationPrompt::Release(_) => NoTicketReason::ConsentRequired,
        };
        return target.responder.send_without_ticket(context, reason);
    }
    let Some(execution) = seal_flow(context.sso, &request.flow) else {
        return context.error(ErrorPageKind::BadRequest);
    };
    let status = match consent {
        ConsentResponse::Invalid(status) => status,
        ConsentResponse::NotPrompted | ConsentResponse::Given(_) => StatusCode::OK,
    };
    let default_recipient = || (target_info(context, target), target.address.as_str());
    let recipient = matches!(prompt, ConfirmationPrompt::Release(_))
        .then(|| target.responder.recipient(context));
    let (service, address) = recipient.flatten().unwrap_or_else(default_recipient);
    let csp = CspOptions {
        any_form_action: request.target.is_some(),
        image: service.logo.clone(),
        ..CspOptions::default()
    };
    let cookie = origin_proof_cookie(context.headers, &execution, None);
    let (action, address) = (form_action(context, &request.flow), display_origin(address));
    let page = match prompt {
        ConfirmationPrompt::Warn => Page::Warn(Box::new(WarnPage {
            execution,
            action,
            service,
            address,
            username: session.tgt.principal.name.to_string(),
            other_account_url: target
                .responder
                .flow_for_other_account(context)
                .map(|flow| login_url(context, &flow)),
        })),
        ConfirmationPrompt::Release(release) => {
            let to_page = match strip_notice_prefix(&release.service) {
                Some(_) => Page::AttributeNotice,
                None => Page::Consent,
            };
            to_page(Box::new(ConsentPage {
                execution,
                action,
                service,
                address,
                offline_access: release.scopes.contains(OFFLINE_ACCESS),
                digest: format!("{:016x}", release.digest()),
                attributes: release.attributes,
            }))
        }
    };
    let mut response = context.page(status, &page, &csp);
    set_cookie(&mut response, cookie);
    response
}

/// Returns the scheme and host of a service URL, which users recognize. Other identifiers are
/// returned unchanged.
fn display_origin(name: &str) -> String {
    let root = Url::parse(name).map(|url| url.raw_origin());
    // Java servers may put `;jsessionid` right after the host.
    root.as_deref()
        .map_or(name, |root| root.split(';').next().unwrap_or(root))
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::display_origin;

    #[test]
    fn only_scheme_and_host_are_displayed() {
        for (url, expected) in [
            ("https://a.edu/x?y#z", "https://a.edu"),
            ("https://a.edu:8443", "https://a.edu:8443"),
            ("https://é.edu;jsessionid=1/x", "https://é.edu"),
            ("app://?x", "app://"),
            ("mailto:x", "mailto:x"),
        ] {
            assert_eq!(display_origin(url), expected, "{url}");
        }
    }
}
