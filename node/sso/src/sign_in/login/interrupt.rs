//! The browser side of the login hook: displays its denials and interrupts.
//!
//! An interrupted login has no session yet. Its state is stored, and any node can consume it once,
//! for the same browser only. The hook is then called again, because only the hook knows whether
//! the user has met its conditions.

use axum::response::{IntoResponse as _, Response};
use castor_proto::ticket::Principal;
use castor_proto::time::TicketTime;
use http::{HeaderMap, HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};

use super::attempt::{digest, load_mfa_record};
use super::authenticated::{AuthenticatedLogin, IdpRequests, Interstitial, LoginOptions};
use super::pages::{error_details, origin_proof_cookie, render_hook_error, render_ticket_error};
use super::request::{
    INTERRUPT_PARAMETER, LoginRequest, form_action, relative_form_action, seal_flow,
};
use crate::sign_in::Sso;
use crate::sign_in::gate::{HookStop, LoginStart, factors_digest};
use crate::sign_in::pending::{PendingKind, store_pending, take_pending};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::sign_in::target::NoTicketReason;
use castor_cluster::tickets::{Session, TicketError};
use castor_upstream::hook::{Interrupt, InterruptKind, ResumedInterrupt};
use castor_user::{FactorProof, User};
use castor_web::flow::FlowState;
use castor_web::headers::CspOptions;
use castor_web::pages::{ErrorPageKind, HookPage, InterruptForm, Page};
use castor_web::{cookies, form};

/// How long a user has for all interrupts of one call.
const INTERRUPT_LIFETIME_MS: u64 = 15 * 60_000;
const COOKIE: &str = "__Host-CASINTERRUPT";
const COOKIE_DIGITS: usize = 32;

/// A login that the hook has interrupted.
#[derive(Serialize, Deserialize)]
pub(super) struct PendingInterrupt {
    /// The sealed login request.
    pub(super) execution: String,
    /// The digest of the interrupt cookie.
    browser: String,
    pub(super) progress: InterruptProgress,
    pub(super) waiting: InterruptedStep,
}

/// The state that is carried from an interrupt to the next hook call.
#[derive(Serialize, Deserialize)]
pub(super) struct InterruptProgress {
    pub(super) resumed: ResumedInterrupt,
    /// The ticket time by which the user must finish. Further interrupts do not extend it.
    deadline: TicketTime,
}

/// What is created once the hook allows it.
#[derive(Serialize, Deserialize)]
pub(super) enum InterruptedStep {
    Session(SuspendedLogin),
    /// A service ticket for the session with this key.
    Ticket {
        session: String,
        from_new_login: bool,
        /// The user whose limit on pending logins applies.
        #[serde(skip)]
        user: String,
    },
}

#[derive(Serialize, Deserialize)]
pub(super) struct SuspendedLogin {
    name: String,
    attributes: Vec<(String, Vec<String>)>,
    handler: String,
    remember_me: bool,
    warn: bool,
    #[serde(rename = "steps_up")]
    is_step_up: bool,
    #[serde(rename = "told")]
    interstitial: Option<Interstitial>,
    #[serde(rename = "asked_of_idp")]
    idp_requests: IdpRequests,
    authenticated_at: TicketTime,
    /// The digest of the user's factors, or `None` if they were unreadable.
    factors: Option<String>,
    /// The state at the time of the first factor. Earlier releases do not set it.
    #[serde(default)]
    start: Option<LoginStart>,
}

impl InterruptedStep {
    fn user_name(&self) -> &str {
        match self {
            Self::Session(login) => &login.name,
            Self::Ticket { user, .. } => user,
        }
    }
}

pub(super) async fn handle_hook_stop(
    context: &RequestContext<'_>,
    request: &LoginRequest,
    stop: &HookStop,
    step: InterruptedStep,
    previous: Option<&InterruptProgress>,
) -> Response {
    if context.notes().is_deferred() {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    match (stop, request.target.as_ref().filter(|_| request.gateway)) {
        (HookStop::Denied(_), Some(target)) => target
            .responder
            .send_without_ticket(context, NoTicketReason::AccessDenied),
        (_, Some(target)) => target
            .responder
            .send_without_ticket(context, NoTicketReason::InteractionRequired),
        (HookStop::Interrupt(page), None) => {
            let deadline = previous.map_or(
                context.sso.tickets.now() + INTERRUPT_LIFETIME_MS,
                |previous| previous.deadline,
            );
            render_interrupt(context, request, page, step, deadline).await
        }
        (_, None) => {
            let details = error_details(context, request, Some(step.user_name()));
            render_hook_error(context, stop, details)
        }
    }
}

/// Stores the login and renders the interrupt page.
async fn render_interrupt(
    context: &RequestContext<'_>,
    request: &LoginRequest,
    page: &Interrupt,
    step: InterruptedStep,
    deadline: TicketTime,
) -> Response {
    let Some(execution) = seal_flow(context.sso, &request.flow) else {
        return context.error(ErrorPageKind::BadRequest);
    };
    // Reuse the cookie value, so that logins in other tabs stay valid.
    let is_valid = |value: &&str| {
        value.len() == COOKIE_DIGITS && value.bytes().all(|digit| digit.is_ascii_hexdigit())
    };
    let browser_cookie = cookies::values(context.headers, COOKIE)
        .find(is_valid)
        .map_or_else(|| hex::encode(context.sso.rng.bytes::<16>()), str::to_owned);
    let resumed = ResumedInterrupt {
        kind: page.kind,
        state: page.state.clone(),
    };
    let pending = PendingInterrupt {
        execution,
        browser: digest(&browser_cookie),
        progress: InterruptProgress { resumed, deadline },
        waiting: step,
    };
    let id = match store_interrupt(context.sso, &pending).await {
        Ok(id) => id,
        Err(error) => return render_ticket_error(context, error),
    };
    let proof_cookie = origin_proof_cookie(context.headers, &pending.execution, None);
    let page = match page.kind {
        InterruptKind::Redirect => HookPage::Forward(with_parameter(
            &page.url,
            "return_to",
            &interrupt_return_url(context, &id),
        )),
        InterruptKind::Message | InterruptKind::Terms => HookPage::Form(InterruptForm {
            execution: pending.execution,
            action: form_action(context, &request.flow),
            attempt: id,
            is_terms: page.kind == InterruptKind::Terms,
            title: page.title.clone(),
            text: page.text.clone(),
            links: page
                .links
                .iter()
                .map(|link| (link.text.clone(), link.url.clone()))
                .collect(),
        }),
    };
    let csp = CspOptions {
        any_form_action: request.target.is_some(),
        ..CspOptions::default()
    };
    let mut response = context.page(StatusCode::OK, &Page::Hook(Box::new(page)), &csp);
    set_cookie(&mut response, proof_cookie);
    set_cookie(
        &mut response,
        cookies::host_cookie(COOKIE, &browser_cookie, Some(INTERRUPT_LIFETIME_MS / 1000)),
    );
    response
}

fn interrupt_return_url(context: &RequestContext<'_>, id: &str) -> String {
    let config = context.sso.config.load();
    let base = config
        .http
        .public_url
        .as_ref()
        .map_or("", |url| url.0.trim_end_matches('/'));
    let login = format!(
        "{base}/{}",
        relative_form_action(&FlowState::default(), context.client)
    );
    with_parameter(&login, INTERRUPT_PARAMETER, id)
}

async fn store_interrupt(sso: &Sso, pending: &PendingInterrupt) -> Result<String, TicketError> {
    let json = serde_json::to_string(pending).map_err(|_| TicketError::TooLarge)?;
    let user = pending.waiting.user_name();
    store_pending(
        sso,
        PendingKind::Interrupt,
        user,
        json,
        pending.progress.deadline,
    )
    .await
}

/// Consumes the stored interrupt. Returns `None` if it was already consumed, has expired, or
/// belongs to another browser.
pub(super) async fn take_interrupt(
    context: &RequestContext<'_>,
    state_id: &str,
) -> Result<Option<PendingInterrupt>, TicketError> {
    let cookie_digests: Vec<String> = cookies::values(context.headers, COOKIE)
        .map(digest)
        .collect();
    // A link checker has no cookie, and must not consume the state.
    if cookie_digests.is_empty() {
        return Ok(None);
    }
    let tickets = &context.sso.tickets;
    let json = take_pending(context, PendingKind::Interrupt, state_id).await?;
    let pending = json.and_then(|json| serde_json::from_str::<PendingInterrupt>(&json).ok());
    Ok(pending.filter(|pending| {
        cookie_digests.contains(&pending.browser) && tickets.now() < pending.progress.deadline
    }))
}

/// Restores a suspended login. Returns `None` if the authentication handler or the step-up session
/// is gone, or if the login's passkey may have been removed.
pub(super) fn restore_login(
    context: &RequestContext<'_>,
    suspended: SuspendedLogin,
    session: Option<&Session>,
) -> Option<AuthenticatedLogin> {
    let mut principal = User::decode(Principal {
        id: suspended.name,
        attributes: suspended.attributes,
    });
    let is_unchanged = suspended.factors.is_some()
        && suspended.factors == factors_digest(context, &principal.name);
    // The passkey was the only credential of this login.
    if !is_unchanged && principal.login.is_passkey() {
        return None;
    }
    if !is_unchanged || !is_factor_still_valid(context, &principal) {
        principal.login.clear_factor();
    }
    let own_session = session.filter(|session| session.tgt.principal.is_same_account(&principal));
    let previous_session = if suspended.is_step_up {
        Some(own_session?.to_previous())
    } else {
        None
    };
    let options = LoginOptions {
        remember_me: suspended.remember_me,
        warn: suspended.warn,
    };
    let start = suspended
        .start
        .unwrap_or(LoginStart::from_time(suspended.authenticated_at));
    Some(AuthenticatedLogin {
        is_account_checked: false,
        previous_session,
        interstitial: suspended.interstitial,
        idp_requests: suspended.idp_requests,
        authenticated_at: Some(suspended.authenticated_at),
        ..AuthenticatedLogin::new(
            principal,
            context.sso.authn.find_handler_name(&suspended.handler)?,
            options,
            start,
        )
    })
}

/// Converts a login to its stored form. Records the current time, so that the credentials do
/// not appear newer on resumption.
pub(super) fn suspend_login(
    context: &RequestContext<'_>,
    mut auth: AuthenticatedLogin,
) -> SuspendedLogin {
    let now = context.sso.tickets.now();
    if auth.principal.login.factor_time().is_none() {
        auth.principal.login.set_factor_time(now);
    }
    let factors = factors_digest(context, &auth.principal.name);
    let stored = auth.principal.encode();
    SuspendedLogin {
        name: stored.id,
        attributes: stored.attributes,
        handler: auth.handler.to_owned(),
        remember_me: auth.options.remember_me,
        warn: auth.options.warn,
        is_step_up: auth.previous_session.is_some(),
        interstitial: auth.interstitial,
        idp_requests: auth.idp_requests,
        authenticated_at: auth.authenticated_at.unwrap_or(now),
        factors,
        start: Some(auth.start),
    }
}

/// Returns whether the factor of a suspended login has neither expired nor been revoked.
fn is_factor_still_valid(context: &RequestContext<'_>, user: &User) -> bool {
    let (login, now) = (&user.login, context.sso.tickets.now());
    let age = now.millis_since(login.factor_time().unwrap_or(now));
    if context
        .sso
        .config
        .load()
        .factors
        .is_verification_expired(age)
    {
        return false;
    }
    match login.factor_proof() {
        Some(FactorProof::BypassCode { expires_at }) => load_mfa_record(context, &user.name)
            .is_ok_and(|record| {
                context
                    .sso
                    .factors
                    .active_bypass_code(&record)
                    .is_some_and(|code| code.until == expires_at)
            }),
        // The browser's cookie will be checked again.
        Some(FactorProof::TrustedBrowser) => false,
        Some(FactorProof::Presented) | None => true,
    }
}

/// Removes the interrupt cookie at logout, so that interrupted logins cannot be resumed.
pub fn clear_interrupt_cookie(headers: &HeaderMap) -> Option<HeaderValue> {
    cookies::clear_host_cookie(headers, COOKIE)
}

pub(super) fn session_key_hex(session: &Session) -> String {
    hex::encode(session.key().0)
}

fn with_parameter(url: &str, name: &str, value: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{name}={}", form::encode(value))
}
