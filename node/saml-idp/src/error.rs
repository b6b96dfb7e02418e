//! `/idp/error`: where services send users whom they have not let in. They fill in the placeholders of the `errorURL` in
//! the metadata, as the REFEDS profile for this address describes.
//!
//! *Security*: nothing in the address is signed. It only selects among Castor's own texts and the services that Castor knows.
//! The words themselves go to the audit record, shortened and marked as unverified.

use axum::Extension;
use axum::response::Response;
use http::{Method, StatusCode};
use jiff::Timestamp;

use crate::Saml;
use crate::application::Application;
use crate::recipient::in_language;
use castor_cluster::tickets::Found;
use castor_ops::audit::{self, Action, Reason, Why};
use castor_services::contexts::Context;
use castor_services::official;
use castor_sso::gate;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::cookies::Presented;
use castor_web::form;
use castor_web::headers::Needs;
use castor_web::pages::{ApplicationErrorPage, Missed, Page};

/// The query of the `errorURL`. Federations keep it for years, so its names never change.
pub(crate) const PLACEHOLDERS: &str =
    "?code=ERRORURL_CODE&ts=ERRORURL_TS&rp=ERRORURL_RP&tid=ERRORURL_TID&ctx=ERRORURL_CTX";

/// Most characters that are read of each parameter. It is the limit of SAML for an entity id.
const VALUE_MAX: usize = 1_024;
/// Most characters of the service's words in the record.
const CONTEXT_MAX: usize = 400;
/// The profile's limit for the id of a transaction.
const TRANSACTION_MAX: usize = 128;

/// What the address says.
struct ErrorReport {
    code: Option<String>,
    entity_id: Option<String>,
    when: Option<Timestamp>,
    transaction: Option<String>,
    context: Option<String>,
}

/// Answers `GET /idp/error`.
pub(crate) async fn get(Extension(saml): Extension<Saml>, request: HttpRequest) -> Response {
    let context = request.context();
    let reported = ErrorReport::read(request.raw_query());
    let (missed, reason) = reported.missed();
    // Who only tests that the page is there has not been refused.
    if request.head.method == Method::GET {
        let user = find_user(&context).await;
        let (entity_id, detail) = (reported.entity_id.as_deref(), reported.detail());
        let what = format!(
            "{}: {}",
            entity_id.unwrap_or("an application"),
            reason.name()
        );
        let why = Why::new(reason, entity_id);
        let (what, why) = match detail {
            Some(detail) => (format!("{what}; {detail}"), why.saying(&detail)),
            None => (what, why),
        };
        context.audit_refusal(Action::SamlErrorReported, user.as_deref(), what, why);
    }
    // No server is asked: a service at which a user has just logged in is known.
    let (providers, services) = (&saml.inner.providers, &context.sso.services);
    let known = |id: &String| providers.known(services, id, context.date()).ok();
    let application = reported
        .entity_id
        .as_ref()
        .and_then(known)
        .map(Application::from);
    let page = page(&context, missed, application.as_ref());
    let page = Page::ApplicationError(Box::new(page));
    context.page(StatusCode::OK, &page, &Needs::default())
}

/// Who is logged in in this browser.
async fn find_user(context: &RequestContext<'_>) -> Option<String> {
    let Presented::Session { id, .. } = context.presented() else {
        return None;
    };
    match gate::find_session(context, &id).await {
        Found::Live(session) => Some(session.user_name().to_owned()),
        Found::Idle(_) | Found::Gone | Found::Unplaced | Found::Undecided => None,
    }
}

fn page(
    context: &RequestContext<'_>,
    missed: Missed,
    application: Option<&Application>,
) -> ApplicationErrorPage {
    let config = context.sso.config.load();
    let languages = context.languages();
    let support = config.federation.contacts.support.as_ref();
    let help = config.federation.help_url.as_ref();
    let help = help.map(|pages| pages.by_language(&["en"]));
    let help = help
        .as_ref()
        .and_then(|pages| in_language(pages, &languages.tags()));
    // The address of the response only decides about the logo, which this page does not show.
    let shown = application.map(|application| application.shown(&languages, ""));
    ApplicationErrorPage {
        missed,
        service: shown.as_ref().map(|shown| shown.name.clone()),
        service_url: shown.and_then(|shown| shown.information_url),
        help_name: support.and_then(|support| support.name.clone()),
        help_email: support.map(|support| support.email.clone()),
        help_url: help.map(str::to_owned),
        factor_url: config.web.help.factor.as_ref().map(|link| link.0.clone()),
        reference: audit::reference(&context.client.request_id),
    }
}

impl ErrorReport {
    /// A parameter that cannot be read, or that is still its placeholder, counts as absent.
    fn read(query: &[u8]) -> Self {
        let value = |name: &str| {
            let value = form::only(query, name)?;
            let value = value.trim();
            let is_filled = !value.is_empty() && !value.starts_with("ERRORURL_");
            is_filled.then(|| plain(value, VALUE_MAX))
        };
        let seconds = value("ts").and_then(|seconds| seconds.parse().ok());
        Self {
            code: value("code"),
            entity_id: value("rp").filter(|id| !id.contains(' ')),
            when: seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()),
            transaction: value("tid"),
            context: value("ctx"),
        }
    }

    /// What the user is told, and the help desk.
    fn missed(&self) -> (Missed, Reason) {
        let context = self.context.as_deref().unwrap_or_default();
        let mut words = context.split([' ', ',', ';']);
        let needs_factor = |class| Context::find(class).is_some_and(|way| !way.factors.is_empty());
        let is_level = |word: &str| word.starts_with("http") && word.contains("/assurance");
        match self.code.as_deref() {
            Some("IDENTIFICATION_FAILURE") => {
                let names = words.filter_map(well_known).collect();
                (Missed::Attributes(names), Reason::MissesAttributes)
            }
            Some("AUTHENTICATION_FAILURE") => match words.any(needs_factor) {
                true => (Missed::Factor, Reason::MissesMethod),
                false => (Missed::Method, Reason::MissesMethod),
            },
            Some("AUTHORIZATION_FAILURE") => match words.any(is_level) {
                true => (Missed::Assurance, Reason::MissesPermission),
                false => (Missed::Permission, Reason::MissesPermission),
            },
            _ => (Missed::Unknown, Reason::FailedAtApplication),
        }
    }

    /// What operators need to ask the service.
    fn detail(&self) -> Option<String> {
        let quoted = |name: &str, text: &Option<String>, most: usize| {
            Some(format!("{name} \"{}\"", plain(text.as_ref()?, most)))
        };
        let parts = [
            quoted("context", &self.context, CONTEXT_MAX),
            quoted("transaction", &self.transaction, TRANSACTION_MAX),
            self.when.map(|when| format!("time {when}")),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| format!("unverified, from the URL: {}", parts.join(", ")))
    }
}

/// The usual name of an attribute that federations agree on, whichever of its names this is.
fn well_known(name: &str) -> Option<&'static str> {
    official::usual(official::official(official::plain(name))?)
}

/// The beginning of a text in visible ASCII, without the marks that end a quotation or begin a command in advice.
fn plain(text: &str, most: usize) -> String {
    let shown = |c: char| match c {
        '"' | '`' => '\'',
        c if c.is_ascii_graphic() => c,
        c if c.is_whitespace() => ' ',
        _ => '?',
    };
    text.chars().take(most).map(shown).collect()
}
