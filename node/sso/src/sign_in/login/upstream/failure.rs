//! Says why a sign-in at a provider has failed: to the person, to the help desk, and to operators.

use axum::response::Response;
use castor_api::upstream::UpstreamTrial;
use castor_upstream::{Cause, Failure, Provider};
use http::StatusCode;

use super::super::LoginRequest;
use super::OTHER_ACCOUNT;
use super::attempt::Attempt;
use crate::sign_in::request::RequestContext;
use castor_ops::audit::{self, Action, Reason, Why};
use castor_web::headers::Needs;
use castor_web::pages::{Page, UpstreamPage};

/// The reason for the help desk, and the status of the page. No status is one by which a proxy takes the node for broken.
fn judged(cause: Cause) -> (Reason, StatusCode) {
    match cause {
        Cause::Silent => (Reason::UpstreamSilent, StatusCode::FAILED_DEPENDENCY),
        Cause::NotNow => (Reason::NotNow, StatusCode::FAILED_DEPENDENCY),
        Cause::Invalid | Cause::NotFresh => (Reason::UpstreamInvalid, StatusCode::BAD_REQUEST),
        Cause::Lost => (Reason::UpstreamLost, StatusCode::BAD_REQUEST),
        Cause::Cancelled => (Reason::UpstreamRefused, StatusCode::OK),
        Cause::Refused | Cause::Context => (Reason::UpstreamRefused, StatusCode::UNAUTHORIZED),
        Cause::Missing | Cause::NotAllowed | Cause::NameTaken => {
            (Reason::UpstreamRules, StatusCode::FORBIDDEN)
        }
        Cause::NoAccount => (Reason::UnknownUser, StatusCode::FORBIDDEN),
        Cause::Disabled => (Reason::Disabled, StatusCode::FORBIDDEN),
    }
}

impl RequestContext<'_> {
    /// Records a failure, and shows its page. `contact` is whom the provider names for help.
    pub(super) fn failed_at(
        &self,
        provider: &Provider,
        (asked, attempt): (&LoginRequest, &Attempt),
        failure: Failure,
        contact: Option<String>,
    ) -> Response {
        if let Some(id) = attempt.trial.clone() {
            let trial = UpstreamTrial {
                failure: Some(failure.detail),
                ..UpstreamTrial::default()
            };
            return self.end_trial(provider, id, trial);
        }
        self.sso
            .upstreams
            .count_end(provider, Some(&failure), self.date());
        let cause = failure.cause;
        let (reason, status) = judged(cause);
        let what = format!("{}: {}", provider.name(), failure.detail);
        let why = Why::new(reason, asked.address()).saying(&what);
        self.audit_refusal(
            Action::AuthenticationFailed,
            failure.user.as_deref(),
            what,
            why,
        );
        let offered = self.offered(asked).len();
        let has_choice = offered > 1 || self.offers_password(asked, offered);
        // The provider would name the same person again.
        let is_final = matches!(cause, Cause::NameTaken | Cause::Disabled | Cause::NoAccount);
        let is_about_account = is_final || matches!(cause, Cause::NotAllowed | Cause::Missing);
        let can_switch = is_about_account && provider.has_sessions();
        let own = provider.settings.help.as_ref().map(|link| link.0.clone());
        let page = UpstreamPage {
            kind: cause.as_str(),
            provider: self.title_of(provider),
            shown: failure.shown.filter(|_| cause != Cause::Cancelled),
            user: failure.user,
            help: match cause {
                // Only the provider can send what is missing.
                Cause::Missing => contact.or(own),
                _ => own.or(contact),
            },
            again_url: (!is_final || !has_choice).then(|| self.way_to(asked, provider)),
            other_account_url: can_switch
                .then(|| format!("{}&{OTHER_ACCOUNT}=true", self.way_to(asked, provider))),
            choice_url: has_choice.then(|| self.way_to_choice(asked)),
            reference: (cause != Cause::Cancelled)
                .then(|| audit::reference(&self.client.request_id)),
        };
        self.page(status, &Page::Upstream(Box::new(page)), &Needs::default())
    }

    /// Keeps the result of a trial for its command, and says so.
    pub(super) fn end_trial(
        &self,
        provider: &Provider,
        id: String,
        trial: UpstreamTrial,
    ) -> Response {
        self.sso.upstreams.keep_trial(id, trial);
        let page = UpstreamPage {
            kind: "trial",
            provider: self.title_of(provider),
            ..UpstreamPage::default()
        };
        self.page(
            StatusCode::OK,
            &Page::Upstream(Box::new(page)),
            &Needs::default(),
        )
    }
}
