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
use http::{HeaderValue, StatusCode};

use super::{LoginRequest, SIGNED_IN_PARAMETER, relative_form_action};
use crate::consents::{ConsentRequest, strip_notice_prefix};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::{LoginTarget, NoTicketReason};
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::Session;
use castor_services::access::AccessDecision;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_url::Url;
use castor_web::cookies;
use castor_web::flow::FlowState;
use castor_web::headers::CspOptions;
use castor_web::pages::{ConsentPage, ErrorPageKind, LoginFailure, Page, WarnPage};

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

impl RequestContext<'_> {
    /// Issues a ticket from an existing session, unless the user has to confirm first.
    pub(super) async fn confirm_or_grant(
        &self,
        request: &LoginRequest,
        target: &LoginTarget,
        session: &Session,
        consent: ConsentResponse,
    ) -> Response {
        match self.required_prompt(target, session, consent).await {
            Some(prompt) => self.render_prompt(request, target, session, prompt, consent),
            None => self.grant_from_session(request, target, session).await,
        }
    }

    /// Returns the prompt to display, if any. There is none if access will be denied anyway.
    async fn required_prompt(
        &self,
        target: &LoginTarget,
        session: &Session,
        consent: ConsentResponse,
    ) -> Option<ConfirmationPrompt> {
        let tgt = &session.tgt;
        let service = &target.service;
        // Offer the choice even if this account is denied, because another one may have access.
        if matches!(consent, ConsentResponse::NotPrompted)
            && target.responder.flow_for_other_account(self).is_some()
        {
            return Some(ConfirmationPrompt::Warn);
        }
        if service.check_access(&tgt.principal, &tgt.handler, &self.access_request())
            != AccessDecision::Granted
        {
            return None;
        }
        let release = self.missing_consent(
            target,
            &tgt.principal,
            tgt.authentication_time().unwrap_or(0),
        );
        match (release.await, consent) {
            (Some(release), ConsentResponse::Given(digest)) if digest == Some(release.digest()) => {
                self.record_consent(&tgt.principal, &release).await;
                None
            }
            (Some(release), _) => Some(ConfirmationPrompt::Release(release)),
            (None, ConsentResponse::Given(_)) => None,
            (None, ConsentResponse::Invalid(_)) => Some(ConfirmationPrompt::Warn),
            (None, ConsentResponse::NotPrompted) => {
                let warn = self.offers_warn() && cookies::has_warn_cookie(self.headers);
                warn.then_some(ConfirmationPrompt::Warn)
            }
        }
    }

    /// Redirects to the prompt after a password login, so that reloading it does not resubmit the
    /// password.
    pub(super) fn redirect_to_prompt(
        &self,
        request: &LoginRequest,
        target: &LoginTarget,
    ) -> Response {
        let updated = target.responder.flow_after_password(self);
        let url = self.login_url(updated.as_ref().unwrap_or(&request.flow));
        self.redirect(&format!("{url}&{SIGNED_IN_PARAMETER}=true"))
    }

    /// Returns the URL of the login page with these parameters.
    pub fn login_url(&self, flow: &FlowState) -> String {
        format!(
            "{}/{}",
            self.sso.prefix(),
            relative_form_action(flow, self.client)
        )
    }

    /// Renders the prompt. With `gateway`, redirects without a ticket instead.
    fn render_prompt(
        &self,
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
            return target.responder.send_without_ticket(self, reason);
        }
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        let status = match consent {
            ConsentResponse::Invalid(status) => status,
            ConsentResponse::NotPrompted | ConsentResponse::Given(_) => StatusCode::OK,
        };
        let default = || (self.target_info(target), target.address.as_str());
        let recipient = matches!(prompt, ConfirmationPrompt::Release(_))
            .then(|| target.responder.recipient(self));
        let (service, address) = recipient.flatten().unwrap_or_else(default);
        let needs = CspOptions {
            any_form_action: request.target.is_some(),
            image: service.logo.clone(),
            ..CspOptions::default()
        };
        let cookie = self.origin_proof_cookie(&execution, None);
        let (action, address) = (self.form_action(&request.flow), display_origin(address));
        let page = match prompt {
            ConfirmationPrompt::Warn => Page::Warn(Box::new(WarnPage {
                execution,
                action,
                service,
                address,
                username: session.tgt.principal.name.to_string(),
                other_account_url: target
                    .responder
                    .flow_for_other_account(self)
                    .map(|flow| self.login_url(&flow)),
            })),
            ConfirmationPrompt::Release(release) => {
                let kind = match strip_notice_prefix(&release.service) {
                    Some(_) => Page::AttributeNotice,
                    None => Page::Consent,
                };
                kind(Box::new(ConsentPage {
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
        let mut response = self.page(status, &page, &needs);
        set_cookie(&mut response, cookie);
        response
    }

    /// Handles the confirmation form. `digest` identifies what the page displayed.
    pub(super) async fn accept_confirmation(
        &self,
        request: &LoginRequest,
        failure: Option<LoginFailure>,
        digest: &str,
        disable_warn: bool,
    ) -> Response {
        let digest = u64::from_str_radix(digest, 16).ok();
        let consent = failure.map_or(ConsentResponse::Given(digest), |failure| {
            ConsentResponse::Invalid(failure.status())
        });
        let mut response = self.login_with_cookie(request, consent).await;
        if disable_warn && failure.is_none() {
            set_cookie(&mut response, self.sso.cookies().remove_warn());
        }
        response
    }

    /// Returns to the service without a ticket after the user has declined.
    pub(super) async fn decline_consent(
        &self,
        request: &LoginRequest,
        failure: Option<LoginFailure>,
    ) -> Response {
        match &request.target {
            Some(target) if failure.is_none() => {
                let session = self.live_session().await;
                let user_name = session
                    .as_ref()
                    .map(|session| session.tgt.principal.name.as_str());
                let details =
                    RefusalDetails::new(RefusalReason::ConsentDeclined, Some(&target.address));
                self.audit_refusal(
                    AuditAction::ConsentDeclined,
                    user_name,
                    target.address.clone(),
                    details,
                );
                let mut response = target
                    .responder
                    .send_without_ticket(self, NoTicketReason::Declined);
                set_cookie(&mut response, self.clear_new_login_cookie());
                response
            }
            _ => self.accept_confirmation(request, failure, "", false).await,
        }
    }

    /// Sets or removes the `warn` cookie after a login. It lasts as long as the session cookie.
    pub(super) fn warn_cookie(&self, warn: bool, session: &Session) -> Option<HeaderValue> {
        if warn && self.offers_warn() {
            self.sso.cookies().set_warn(self.cookie_max_age(session))
        } else if cookies::has_warn_cookie(self.headers) {
            self.sso.cookies().remove_warn()
        } else {
            None
        }
    }

    pub(super) fn offers_warn(&self) -> bool {
        self.sso.config.load().web.offer_warn
    }
}

/// Returns the scheme and host of a service URL, which users recognize. Other identifiers are
/// returned unchanged.
fn display_origin(name: &str) -> String {
    let root = Url::parse(name).map(|url| url.root());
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
