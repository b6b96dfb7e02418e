//! Ends sessions for all protocols.
//!
//! A logout completes when all connected nodes have acknowledged it, or after one second. From then
//! on, those nodes accept no ticket of the session. Back-channel requests are sent at the same
//! time, and the page carries the front-channel requests. The page waits briefly for the services,
//! and reports a complete logout only if all have confirmed it.

use axum::response::Response;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use http::{HeaderValue, StatusCode};

use super::Sso;
use super::front_logout::{LogoutDestination, respond_to_logout};
use super::gate::{end_other_session, session_end};
use super::idp_logout::add_idp_logout;
use super::login::{clear_attempt_cookie, clear_interrupt_cookie};
use super::logout_page::LogoutOutcome;
use super::request::{RequestContext, set_cookie};
use super::target::visited_service_names;
use crate::slo::{BrowserLogout, SessionEnd, SessionEndReason};
use castor_audit::AuditAction;
use castor_cluster::tickets::{RetryMode, SessionLookup, TicketError};
use castor_util::boxed;
use castor_web::cookies::{self, SessionCookie};
use castor_web::headers::CspOptions;
use castor_web::pages::{ErrorPageKind, Page};
use castor_web::paths::LOGOUT;
use castor_web::proof;

/// The parameter that must match the cookie of an older browser; see [`proof`].
pub const PROOF_PARAMETER: &str = "execution";
/// The parameter with the sealed identifier of the service that requested the logout.
const REQUESTER_PARAMETER: &str = "asked_by";
const SEALING_CONTEXT: &[u8] = b"logout question";
/// Limits the names on the logout page, which have to fit into the ticket of a redirect chain.
const MAX_LISTED_SERVICES: usize = 50;

/// The client that requests a logout. Only a browser can carry front-channel logout requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogoutInitiator {
    Browser,
    /// A browser that has logged out at the external IdP.
    IdpFrontChannel,
    /// The server of the external IdP.
    IdpBackChannel,
    ApiClient,
}

/// Ends the browser's session, notifies the services, and continues to `destination`.
#[boxed]
pub async fn log_out(
    context: &RequestContext<'_>,
    requester: Option<String>,
    destination: Option<LogoutDestination>,
) -> Response {
    let cookie = context.read_session_cookie();
    // The other nodes may have sealed the cookie with a key that has not reached this one.
    if cookie == SessionCookie::Unusable && !context.sso.tickets.reaches_majority() {
        return context.error(ErrorPageKind::NotReady);
    }

    // Only a node that has the session knows its user and its services.
    if context.retry_mode() == RetryMode::ByProxy
        && let Some(id) = cookie.id_for_logout()
        && matches!(
            context.sso.tickets.find_session(id).await,
            SessionLookup::NotFound
        )
    {
        return context.error(ErrorPageKind::NotReady);
    }
    let outcome = match end_session(context, &cookie, LogoutInitiator::Browser, requester).await {
        Ok(outcome) => outcome,
        // Keep the cookie, so that the user can try again.
        Err(error) => {
            tracing::warn!(%error, "a session could not be ended");
            return context.error(ErrorPageKind::NotReady);
        }
    };
    let mut response = respond_to_logout(context, outcome, destination).await;
    let cookies = context.sso.cookies();
    if cookie != SessionCookie::None {
        set_cookie(&mut response, cookies.remove());
    }
    if cookies::has_warn_cookie(context.headers) {
        set_cookie(&mut response, cookies.remove_warn());
    }
    set_cookie(&mut response, clear_attempt_cookie(context.headers));
    set_cookie(&mut response, clear_interrupt_cookie(context.headers));
    response
}

/// Ends the session and sends logout requests to all its services except `requester`.
#[boxed]
pub async fn end_session(
    context: &RequestContext<'_>,
    cookie: &SessionCookie,
    initiator: LogoutInitiator,
    requester: Option<String>,
) -> Result<LogoutOutcome, TicketError> {
    let Some(id) = cookie.id_for_logout() else {
        return Ok(LogoutOutcome::default());
    };
    let found = context.sso.tickets.find_session(id).await;
    let principal = match found {
        SessionLookup::Live(session) | SessionLookup::Idle(session) => Some(session.tgt.principal),
        // The reaper skips a revoked session once this logout has written its tombstone.
        SessionLookup::Ended => {
            let revoked = context.sso.tickets.find_revoked_session(id.key());
            revoked.map(|session| session.tgt.principal)
        }
        SessionLookup::NotFound | SessionLookup::Undecided => None,
    };
    let ended = context.sso.tickets.end_session(id).await?;
    if ended.existed {
        let user_name = principal.as_ref().map(|principal| principal.name.as_str());
        let message = match initiator {
            LogoutInitiator::Browser | LogoutInitiator::ApiClient => id.masked(),
            LogoutInitiator::IdpFrontChannel | LogoutInitiator::IdpBackChannel => {
                format!("{} signed out at its provider", id.masked())
            }
        };
        context.audit(
            AuditAction::TicketGrantingTicketDestroyed,
            user_name,
            message,
        );
    }
    if let Some(login) = principal
        .as_ref()
        .map(|user| &user.login)
        .filter(|login| login.family.is_some())
    {
        end_sibling_sessions(context, login.family_alias(id.key())).await;
    }
    let partial = ended.unacknowledged > 0;
    let mut used = visited_service_names(context, &ended.visited);
    used.truncate(MAX_LISTED_SERVICES);
    let end = SessionEnd {
        principal: principal.clone(),
        visited: ended.visited,
        partial,
        requester,
        ..session_end(context.client, id, SessionEndReason::Logout)
    };
    let browser = match initiator {
        LogoutInitiator::Browser | LogoutInitiator::IdpFrontChannel => {
            context.sso.slo.notify_with_browser(end).await
        }
        LogoutInitiator::ApiClient | LogoutInitiator::IdpBackChannel => {
            context.sso.slo.notify(end);
            BrowserLogout::default()
        }
    };
    let mut outcome = LogoutOutcome {
        had_session: ended.existed,
        may_be_undone: ended.may_be_undone,
        partial,
        has_undelivered: browser.has_undelivered,
        confirmation: browser.confirmation,
        front: browser.front_channel,
        used,
        ..LogoutOutcome::default()
    };
    if let Some(user) = principal.filter(|_| initiator == LogoutInitiator::Browser) {
        Box::pin(add_idp_logout(context, &user, &mut outcome)).await;
    }
    Ok(outcome)
}

/// Ends the other sessions of a family. If two tabs replace a session at once, the browser keeps
/// only one of the new cookies, and the other session would keep tokens alive after the logout.
async fn end_sibling_sessions(context: &RequestContext<'_>, family: String) {
    for id in context.sso.tickets.sessions_with_aliases(&[family]) {
        if let SessionLookup::Live(sibling) | SessionLookup::Idle(sibling) =
            context.sso.tickets.find_session(&id).await
        {
            end_other_session(
                context,
                *sibling,
                SessionEndReason::Logout,
                "ended with another session of its browser",
            )
            .await;
        }
    }
}

/// Renders the logout confirmation page. Its form is posted to `/logout` with the parameters of
/// `query`.
pub fn confirm_logout(context: &RequestContext<'_>, query: Option<&str>) -> Response {
    let (proof, cookie) = new_origin_proof(context).unzip();
    let original = query.unwrap_or_default().split('&');
    let original =
        original.filter(|pair| !pair.is_empty() && pair.split('=').next() != Some(PROOF_PARAMETER));
    let pairs: Vec<&str> = original.chain(proof.as_deref()).collect();
    let action = match pairs.as_slice() {
        [] => format!("{}{LOGOUT}", context.sso.prefix()),
        pairs => format!("{}{LOGOUT}?{}", context.sso.prefix(), pairs.join("&")),
    };
    let csp = CspOptions {
        any_form_action: true,
        ..CspOptions::default()
    };
    let mut response = context.page(StatusCode::OK, &Page::ConfirmLogout { action }, &csp);
    set_cookie(&mut response, cookie);
    response
}

/// Returns a parameter and the matching cookie if the browser needs them.
fn new_origin_proof(context: &RequestContext<'_>) -> Option<(String, HeaderValue)> {
    if !proof::may_need_cookie(context.headers, false) {
        return None;
    }
    let token = hex::encode(context.sso.rng.bytes::<16>());
    let cookie = proof::cookie(&token)?;
    Some((format!("{PROOF_PARAMETER}={token}"), cookie))
}

/// Renders the confirmation page for an unauthenticated logout request from a service. After
/// confirmation, all other services are notified and the browser goes to `destination`.
pub fn confirm_service_logout(
    context: &RequestContext<'_>,
    service: Option<&str>,
    destination: Option<LogoutDestination>,
) -> Option<Response> {
    let (ring, nonce) = (context.sso.tickets.keyring(), context.sso.nonce());
    // Older nodes expect a string. The empty string is safe, because no service has that
    // identifier.
    let json = serde_json::to_vec(&(service.unwrap_or_default(), destination)).ok()?;
    let sealed =
        SealedValue::seal(&ring, KeyPurpose::LoginFlow, SEALING_CONTEXT, nonce, &json).ok()?;
    let query = format!("{REQUESTER_PARAMETER}={}", sealed.to_text());
    Some(confirm_logout(context, Some(&query)))
}

/// Returns the service and the destination that [`confirm_service_logout`] sealed.
pub fn logout_requester(
    sso: &Sso,
    query: Option<&str>,
) -> Option<(String, Option<LogoutDestination>)> {
    let mut pairs = query?.split('&');
    let sealed =
        pairs.find_map(|pair| pair.strip_prefix(REQUESTER_PARAMETER)?.strip_prefix('='))?;
    let sealed = SealedValue::from_text(sealed).ok()?;
    let opened = sealed.open(
        &sso.tickets.keyring(),
        KeyPurpose::LoginFlow,
        SEALING_CONTEXT,
    );
    serde_json::from_slice(&opened.ok()?.plaintext).ok()
}
