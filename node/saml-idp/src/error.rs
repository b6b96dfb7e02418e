//! The `errorURL` page, `/idp/error`, to which SPs send users whom they have denied access. The SP
//! fills in the placeholders of the URL in our metadata, as the REFEDS profile specifies.
//!
//! *Security*: the parameters are unsigned. On the page they only select among Castor's own
//! messages and known SPs. Their text goes only to the audit log, truncated and marked as
//! unverified.

use axum::Extension;
use axum::response::Response;
use http::{Method, StatusCode};
use jiff::Timestamp;

use crate::SamlIdp;
use crate::display::select_translation;
use crate::sp::SamlSp;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::SessionLookup;
use castor_services::attribute_names;
use castor_services::authn_context::AuthnContext;
use castor_sso::gate;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::cookies::SessionCookie;
use castor_web::form;
use castor_web::headers::CspOptions;
use castor_web::pages::{Page, ServiceErrorPage, UnmetRequirement};

/// Federations keep this URL for years, so the parameter names must not change.
pub(crate) const ERROR_URL_QUERY: &str =
    "?code=ERRORURL_CODE&ts=ERRORURL_TS&rp=ERRORURL_RP&tid=ERRORURL_TID&ctx=ERRORURL_CTX";

/// Each parameter is truncated to SAML's limit for an entity id.
const MAX_VALUE_CHARS: usize = 1_024;
/// The limit for `ctx` in the audit log.
const MAX_CONTEXT_CHARS: usize = 400;
/// The profile's limit for a transaction id.
const MAX_TRANSACTION_CHARS: usize = 128;

/// The parameters that the SP filled in.
struct SpErrorReport {
    code: Option<String>,
    entity_id: Option<String>,
    timestamp: Option<Timestamp>,
    transaction: Option<String>,
    context: Option<String>,
}

/// Handles `GET /idp/error`.
pub(crate) async fn get(Extension(idp): Extension<SamlIdp>, request: HttpRequest) -> Response {
    let context = request.context();
    let report = SpErrorReport::parse(request.raw_query());
    let (unmet_requirement, reason) = report.classify();
    // Do not audit a HEAD request, which only checks that the page exists.
    if request.head.method == Method::GET {
        let user = find_user(&context).await;
        let (entity_id, detail) = (report.entity_id.as_deref(), report.audit_detail());
        let message = format!(
            "{}: {}",
            entity_id.unwrap_or("an application"),
            reason.name()
        );
        let details = RefusalDetails::new(reason, entity_id);
        let (message, details) = match detail {
            Some(detail) => (format!("{message}; {detail}"), details.with_detail(&detail)),
            None => (message, details),
        };
        context.audit_refusal(
            AuditAction::SamlErrorReported,
            user.as_deref(),
            message,
            details,
        );
    }
    // No MDQ lookup is needed: the user has just logged in to the SP, so its metadata is cached.
    let (resolver, services) = (&idp.inner.resolver, &context.sso.services);
    let find_sp = |id: &String| resolver.resolve(services, id, context.wall_now()).ok();
    let sp = report
        .entity_id
        .as_ref()
        .and_then(find_sp)
        .map(SamlSp::from);
    let page = build_page(&context, unmet_requirement, sp.as_ref());
    let page = Page::ServiceError(Box::new(page));
    context.page(StatusCode::OK, &page, &CspOptions::default())
}

/// Returns the user of the browser's SSO session.
async fn find_user(context: &RequestContext<'_>) -> Option<String> {
    let SessionCookie::Session { id, .. } = context.read_session_cookie() else {
        return None;
    };
    match gate::find_session(context, &id).await {
        SessionLookup::Live(session) => Some(session.user_name().to_owned()),
        SessionLookup::Idle(_)
        | SessionLookup::Ended
        | SessionLookup::NotFound
        | SessionLookup::Undecided => None,
    }
}

fn build_page(
    context: &RequestContext<'_>,
    unmet_requirement: UnmetRequirement,
    sp: Option<&SamlSp>,
) -> ServiceErrorPage {
    let config = context.sso.config.load();
    let languages = context.languages();
    let support = config.federation.contacts.support.as_ref();
    let help = config.federation.help_url.as_ref();
    let help = help.map(|pages| pages.by_language(&["en"]));
    let help = help
        .as_ref()
        .and_then(|pages| select_translation(pages, &languages.tags()));
    // The ACS URL affects only the logo, which this page does not show.
    let info = sp.map(|sp| sp.display_info(&languages, ""));
    ServiceErrorPage {
        requirement: unmet_requirement,
        service: info.as_ref().map(|info| info.name.clone()),
        service_url: info.and_then(|info| info.information_url),
        help_name: support.and_then(|support| support.name.clone()),
        help_email: support.map(|support| support.email.clone()),
        help_url: help.map(str::to_owned),
        factor_url: config.web.help.factor.as_ref().map(|link| link.0.clone()),
        reference: castor_audit::reference(&context.client.request_id),
    }
}

impl SpErrorReport {
    /// A parameter that is invalid, or still holds its placeholder, is treated as absent.
    fn parse(query: &[u8]) -> Self {
        let value = |name: &str| {
            let value = form::find_single(query, name)?;
            let value = value.trim();
            let is_filled = !value.is_empty() && !value.starts_with("ERRORURL_");
            is_filled.then(|| sanitize(value, MAX_VALUE_CHARS))
        };
        let seconds = value("ts").and_then(|seconds| seconds.parse().ok());
        Self {
            code: value("code"),
            entity_id: value("rp").filter(|id| !id.contains(' ')),
            timestamp: seconds.and_then(|seconds| Timestamp::from_second(seconds).ok()),
            transaction: value("tid"),
            context: value("ctx"),
        }
    }

    /// Returns the explanation for the user and the reason for the audit log.
    fn classify(&self) -> (UnmetRequirement, RefusalReason) {
        let context = self.context.as_deref().unwrap_or_default();
        let mut tokens = context.split([' ', ',', ';']);
        let needs_factor =
            |class| AuthnContext::find(class).is_some_and(|context| !context.factors.is_empty());
        let is_assurance_level =
            |token: &str| token.starts_with("http") && token.contains("/assurance");
        match self.code.as_deref() {
            Some("IDENTIFICATION_FAILURE") => {
                let names = tokens.filter_map(standard_friendly_name).collect();
                (
                    UnmetRequirement::Attributes(names),
                    RefusalReason::MissesAttributes,
                )
            }
            Some("AUTHENTICATION_FAILURE") => {
                if tokens.any(needs_factor) {
                    (UnmetRequirement::Factor, RefusalReason::MissesMethod)
                } else {
                    (UnmetRequirement::Method, RefusalReason::MissesMethod)
                }
            }
            Some("AUTHORIZATION_FAILURE") => {
                if tokens.any(is_assurance_level) {
                    (UnmetRequirement::Assurance, RefusalReason::MissesPermission)
                } else {
                    (
                        UnmetRequirement::Permission,
                        RefusalReason::MissesPermission,
                    )
                }
            }
            _ => (
                UnmetRequirement::Unknown,
                RefusalReason::FailedAtApplication,
            ),
        }
    }

    /// Formats the details that an operator needs when contacting the SP.
    fn audit_detail(&self) -> Option<String> {
        let quote = |name: &str, text: &Option<String>, max_chars: usize| {
            Some(format!(
                "{name} \"{}\"",
                sanitize(text.as_ref()?, max_chars)
            ))
        };
        let parts = [
            quote("context", &self.context, MAX_CONTEXT_CHARS),
            quote("transaction", &self.transaction, MAX_TRANSACTION_CHARS),
            self.timestamp.map(|time| format!("time {time}")),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| format!("unverified, from the URL: {}", parts.join(", ")))
    }
}

/// Returns the friendly name of a standard attribute, given any of its names.
fn standard_friendly_name(name: &str) -> Option<&'static str> {
    attribute_names::friendly_name_for_urn(attribute_names::attribute_urn(
        attribute_names::to_friendly_name(name),
    )?)
}

/// Truncates a text and restricts it to printable ASCII. Quotes and backticks are replaced, because
/// they delimit values and commands in messages to operators.
fn sanitize(text: &str, max_chars: usize) -> String {
    let replace = |c: char| match c {
        '"' | '`' => '\'',
        c if c.is_ascii_graphic() => c,
        c if c.is_whitespace() => ' ',
        _ => '?',
    };
    text.chars().take(max_chars).map(replace).collect()
}
