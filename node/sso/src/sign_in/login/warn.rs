//! Asks before going on to an application: people who chose this (`warn`), and those who have to allow what it learns, or
//! to be told of it.
//!
//! Any node knows whether to ask: the choice is in a cookie, and the cluster keeps what people allow. The page has a form that sends
//! `_eventId=proceed`, and one for consent also `refuse`. They are accepted only if they come from Castor's own page, the sealed state
//! is recent, and it names the same application. Consent counts only for what the page has shown. Otherwise the page is shown again,
//! and no ticket is granted. Nobody is asked twice in a row.
//!
//! With `gateway` the application expects that no page is shown, and the person expects to be asked. The browser then goes on
//! without a ticket, which satisfies both.

use axum::response::Response;
use http::{HeaderValue, StatusCode};

use super::{LoginRequest, SIGNED_IN, action};
use crate::consents::{Disclosure, noticed};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::{NoTicket, Target};
use castor_cluster::tickets::Session;
use castor_ops::audit::{Action, Reason, Why};
use castor_services::access::Access;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_url::Url;
use castor_web::cookies;
use castor_web::flow::FlowState;
use castor_web::headers::Needs;
use castor_web::pages::{ConsentPage, ErrorKind, Failure, Page, WarnPage};

/// Whether the user has agreed to go on to an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consent {
    /// The user has not been asked yet.
    NotAsked,
    /// The user agreed on Castor's page, which showed what has this digest, if anything.
    Given(Option<u64>),
    /// The answer cannot be accepted; ask again with this status.
    Unclear(StatusCode),
}

/// What to ask before going on.
enum Question {
    /// Whether to go on at all, because the user wants to be asked.
    Proceed,
    /// Whether the application may learn this. A notice has only one answer.
    Allow(Disclosure),
}

impl RequestContext<'_> {
    /// Goes on to the application with an existing session, or asks first.
    pub(super) async fn ask_or_grant(
        &self,
        asked: &LoginRequest,
        target: &Target,
        session: &Session,
        consent: Consent,
    ) -> Response {
        match self.question_before(target, session, consent).await {
            Some(question) => self.ask(asked, target, session, (question, consent)),
            None => self.grant_by_session(asked, target, session).await,
        }
    }

    /// If access is refused anyway, there is no need to ask.
    async fn question_before(
        &self,
        target: &Target,
        session: &Session,
        consent: Consent,
    ) -> Option<Question> {
        let tgt = &session.tgt;
        let registered = &target.registered;
        // Also if this account is refused: another one may not be.
        if matches!(consent, Consent::NotAsked) && target.onward.with_other_account(self).is_some()
        {
            return Some(Question::Proceed);
        }
        if registered.access(&tgt.principal, &tgt.handler, &self.access_request())
            != Access::Granted
        {
            return None;
        }
        let disclosed = self.not_allowed(
            target,
            &tgt.principal,
            tgt.authentication_time().unwrap_or(0),
        );
        match (disclosed.await, consent) {
            (Some(disclosed), Consent::Given(shown)) if shown == Some(disclosed.digest()) => {
                self.allow(&tgt.principal, &disclosed).await;
                None
            }
            (Some(disclosed), _) => Some(Question::Allow(disclosed)),
            (None, Consent::Given(_)) => None,
            (None, Consent::Unclear(_)) => Some(Question::Proceed),
            (None, Consent::NotAsked) => {
                let wished = self.offers_warn() && cookies::warns(self.headers);
                wished.then_some(Question::Proceed)
            }
        }
    }

    /// Takes somebody who has just typed the password to the page that asks. The browser fetches it, so that a reload does not
    /// send the password again.
    pub(super) fn to_question(&self, asked: &LoginRequest, target: &Target) -> Response {
        let changed = target.onward.after_password(self);
        let page = self.login_page(changed.as_ref().unwrap_or(&asked.flow));
        self.redirect(&format!("{page}&{SIGNED_IN}=true"))
    }

    /// The login page for these parameters.
    pub fn login_page(&self, flow: &FlowState) -> String {
        format!("{}/{}", self.sso.prefix(), action(flow, self.client))
    }

    /// The page that asks; with `gateway` a redirect without a ticket.
    fn ask(
        &self,
        asked: &LoginRequest,
        target: &Target,
        session: &Session,
        (question, consent): (Question, Consent),
    ) -> Response {
        if asked.gateway {
            let why = match question {
                Question::Proceed => NoTicket::Page,
                Question::Allow(_) => NoTicket::Consent,
            };
            return target.onward.send_back(self, why);
        }
        let Some(execution) = self.sealed(&asked.flow) else {
            return self.error(ErrorKind::Request);
        };
        let status = match consent {
            Consent::Unclear(status) => status,
            Consent::NotAsked | Consent::Given(_) => StatusCode::OK,
        };
        let usual = || (self.shown(target), target.address.as_str());
        let own = matches!(question, Question::Allow(_)).then(|| target.onward.recipient(self));
        let (service, address) = own.flatten().unwrap_or_else(usual);
        let needs = Needs {
            leads_anywhere: asked.target.is_some(),
            picture: service.logo.clone(),
            ..Needs::default()
        };
        let cookie = self.proof(&execution, None);
        let (action, address) = (self.action(&asked.flow), origin_of(address));
        let page = match question {
            Question::Proceed => Page::Warn(Box::new(WarnPage {
                execution,
                action,
                service,
                address,
                username: session.tgt.principal.name.to_string(),
                other_account_url: target
                    .onward
                    .with_other_account(self)
                    .map(|flow| self.login_page(&flow)),
            })),
            Question::Allow(disclosed) => {
                let kind = match noticed(&disclosed.application) {
                    Some(_) => Page::AttributeNotice,
                    None => Page::Consent,
                };
                kind(Box::new(ConsentPage {
                    execution,
                    action,
                    service,
                    address,
                    lasts: disclosed.scopes.contains(OFFLINE_ACCESS),
                    shown: format!("{:016x}", disclosed.digest()),
                    facts: disclosed.attributes,
                }))
            }
        };
        let mut response = self.page(status, &page, &needs);
        set_cookie(&mut response, cookie);
        response
    }

    /// Accepts the form of the page. `shown` is what it says about itself.
    pub(super) async fn proceed(
        &self,
        asked: &LoginRequest,
        failure: Option<Failure>,
        (shown, stop_asking): (&str, bool),
    ) -> Response {
        let shown = u64::from_str_radix(shown, 16).ok();
        let consent = failure.map_or(Consent::Given(shown), |failure| {
            Consent::Unclear(failure.status())
        });
        let mut response = self.by_cookie(asked, consent).await;
        if stop_asking && failure.is_none() {
            set_cookie(&mut response, self.sso.cookies().remove_warn());
        }
        response
    }

    /// Goes back to an application that the person does not allow to learn anything.
    pub(super) async fn decline(&self, asked: &LoginRequest, failure: Option<Failure>) -> Response {
        match &asked.target {
            Some(target) if failure.is_none() => {
                let session = self.live_session().await;
                let who = session.as_ref().map(|one| one.tgt.principal.name.as_str());
                let why = Why::new(Reason::ConsentDeclined, Some(&target.address));
                self.audit_refusal(Action::ConsentDeclined, who, target.address.clone(), why);
                let mut response = target.onward.send_back(self, NoTicket::Declined);
                set_cookie(&mut response, self.forget_new_login());
                response
            }
            _ => self.proceed(asked, failure, ("", false)).await,
        }
    }

    /// The cookie with the choice after a sign-in. It lasts as long as the cookie of the session, or is removed.
    pub(super) fn warn_cookie(&self, wished: bool, session: &Session) -> Option<HeaderValue> {
        if wished && self.offers_warn() {
            self.sso.cookies().set_warn(self.max_age(session))
        } else if cookies::warns(self.headers) {
            self.sso.cookies().remove_warn()
        } else {
            None
        }
    }

    pub(super) fn offers_warn(&self) -> bool {
        self.sso.config.load().web.offer_warn
    }
}

/// Scheme and host of a service URL, which users recognise. Any other name is returned whole.
fn origin_of(name: &str) -> String {
    let root = Url::parse(name).map(|url| url.root());
    // Java servers may put `;jsessionid` right after the host.
    root.as_deref()
        .map_or(name, |root| root.split(';').next().unwrap_or(root))
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::origin_of;

    #[test]
    fn people_are_shown_scheme_and_host() {
        for (url, expected) in [
            ("https://a.edu/x?y#z", "https://a.edu"),
            ("https://a.edu:8443", "https://a.edu:8443"),
            ("https://é.edu;jsessionid=1/x", "https://é.edu"),
            ("app://?x", "app://"),
            ("mailto:x", "mailto:x"),
        ] {
            assert_eq!(origin_of(url), expected, "{url}");
        }
    }
}
