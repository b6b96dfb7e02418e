//! Ends sessions for all protocols, and renders the logout page.
//!
//! A logout completes when all connected nodes have acknowledged it, or after one second. From then
//! on, those nodes accept no ticket of the session. Back-channel requests are sent at the same
//! time, and the page carries the front-channel requests. The page waits briefly for the services,
//! and reports a complete logout only if all have confirmed it.

use axum::response::Response;
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_proto::ticket::TicketId;
use http::{HeaderValue, StatusCode};

use super::front_logout::LogoutDestination;
use super::gate::end_other_session;
use super::request::{RequestContext, set_cookie};
use crate::slo::{
    BrowserLogout, FrontChannelRequest, LogoutConfirmation, LogoutOrigin, SessionEnd,
    SessionEndReason,
};
use castor_audit::AuditAction;
use castor_cluster::tickets::{RetryMode, SessionLookup, TicketError};
use castor_util::boxed;
use castor_web::cookies::{self, SessionCookie};
use castor_web::headers::CspOptions;
use castor_web::pages::{ErrorPageKind, FrontChannelService, LoggedOutPage, Page, ProviderSession};
use castor_web::paths::LOGOUT;
use castor_web::proof;

/// The parameter that must match the cookie of an older browser; see [`proof`].
pub const PROOF_PARAMETER: &str = "execution";
/// The parameter with the sealed identifier of the service that requested the logout.
const REQUESTER_PARAMETER: &str = "asked_by";
const SEALING_CONTEXT: &[u8] = b"logout question";

/// The result of a logout.
#[derive(Default)]
pub struct LogoutOutcome {
    had_session: bool,
    /// Whether the end of the session has not reached all nodes.
    pub(crate) partial: bool,
    /// Whether some services cannot be notified.
    pub has_undelivered: bool,
    pub(crate) confirmation: LogoutConfirmation,
    /// Whether every service has confirmed the logout.
    pub(crate) confirmed: bool,
    pub front: Vec<FrontChannelRequest>,
    /// The names of the services that the browser has visited to log out.
    pub visited: Vec<String>,
    /// The user's session at the external IdP.
    pub upstream: Option<ProviderSession>,
}

impl LogoutOutcome {
    /// Creates the outcome for an ended session, after the browser has visited these services.
    pub fn ended(partial: bool, visited: Vec<String>) -> Self {
        Self {
            had_session: true,
            partial,
            visited,
            ..Self::default()
        }
    }

    /// Returns whether there was a session to end.
    pub fn had_session(&self) -> bool {
        self.had_session
    }
}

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

impl RequestContext<'_> {
    /// Ends the browser's session, notifies the services, and continues to `destination`.
    #[boxed]
    pub async fn log_out(
        &self,
        requester: Option<String>,
        destination: Option<LogoutDestination>,
    ) -> Response {
        let cookie = self.read_session_cookie();
        // Only a node that has the session knows its user and its services.
        if self.retry() == RetryMode::ByProxy
            && let Some(id) = cookie.id_for_logout()
            && matches!(
                self.sso.tickets.find_session(id).await,
                SessionLookup::NotFound
            )
        {
            return self.error(ErrorPageKind::NotReady);
        }
        let outcome = match self
            .end_session(&cookie, LogoutInitiator::Browser, requester)
            .await
        {
            Ok(outcome) => outcome,
            // Keep the cookie, so that the user can try again.
            Err(error) => {
                tracing::warn!(%error, "a session could not be ended");
                return self.error(ErrorPageKind::NotReady);
            }
        };
        let mut response = self.respond_to_logout(outcome, destination).await;
        let cookies = self.sso.cookies();
        if cookie != SessionCookie::None {
            set_cookie(&mut response, cookies.remove());
        }
        if cookies::has_warn_cookie(self.headers) {
            set_cookie(&mut response, cookies.remove_warn());
        }
        set_cookie(&mut response, self.clear_attempt_cookie());
        set_cookie(&mut response, self.clear_interrupt_cookie());
        response
    }

    /// Ends the session and sends logout requests to all its services except `requester`.
    #[boxed]
    pub async fn end_session(
        &self,
        cookie: &SessionCookie,
        initiator: LogoutInitiator,
        requester: Option<String>,
    ) -> Result<LogoutOutcome, TicketError> {
        let Some(id) = cookie.id_for_logout() else {
            return Ok(LogoutOutcome::default());
        };
        let found = self.sso.tickets.find_session(id).await;
        let is_unplaced = matches!(found, SessionLookup::NotFound | SessionLookup::Undecided);
        let principal = match found {
            SessionLookup::Live(session) | SessionLookup::Idle(session) => {
                Some(session.tgt.principal)
            }
            SessionLookup::Ended | SessionLookup::NotFound | SessionLookup::Undecided => None,
        };
        let ended = self.sso.tickets.end_session(id).await?;
        if ended.existed {
            let user_name = principal.as_ref().map(|principal| principal.name.as_str());
            let message = match initiator {
                LogoutInitiator::Browser | LogoutInitiator::ApiClient => id.masked(),
                LogoutInitiator::IdpFrontChannel | LogoutInitiator::IdpBackChannel => {
                    format!("{} signed out at its provider", id.masked())
                }
            };
            self.audit(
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
            self.end_sibling_sessions(login.family_alias(id.key()))
                .await;
        }
        let partial = (ended.existed || is_unplaced) && ended.unacknowledged > 0;
        let end = SessionEnd {
            principal: principal.clone(),
            visited: ended.visited,
            partial: ended.unacknowledged > 0,
            requester,
            ..self.session_end(id, SessionEndReason::Logout)
        };
        let browser = match initiator {
            LogoutInitiator::Browser | LogoutInitiator::IdpFrontChannel => {
                self.sso.slo.notify_with_browser(end).await
            }
            LogoutInitiator::ApiClient | LogoutInitiator::IdpBackChannel => {
                self.sso.slo.notify(end);
                BrowserLogout::default()
            }
        };
        let mut outcome = LogoutOutcome {
            had_session: ended.existed,
            partial,
            has_undelivered: browser.has_undelivered,
            confirmation: browser.confirmation,
            front: browser.front,
            ..LogoutOutcome::default()
        };
        if let Some(user) = principal.filter(|_| initiator == LogoutInitiator::Browser) {
            Box::pin(self.add_idp_logout(&user, &mut outcome)).await;
        }
        Ok(outcome)
    }

    /// Two tabs may have replaced one session at once. The browser has lost the cookie of one successor, which would keep
    /// tokens alive after the logout.
    async fn end_sibling_sessions(&self, family: String) {
        for id in self.sso.tickets.sessions_with_aliases(&[family]) {
            if let SessionLookup::Live(sibling) | SessionLookup::Idle(sibling) =
                self.sso.tickets.find_session(&id).await
            {
                end_other_session(
                    self,
                    *sibling,
                    SessionEndReason::Logout,
                    "ended with another session of its browser",
                )
                .await;
            }
        }
    }

    /// Describes the end of a session by this request. The caller adds the visited services.
    pub(super) fn session_end(&self, id: &TicketId, reason: SessionEndReason) -> SessionEnd {
        SessionEnd {
            key: id.key(),
            masked: id.masked(),
            principal: None,
            visited: Vec::new(),
            partial: false,
            reason,
            origin: LogoutOrigin {
                actor: None,
                client: self.client.client.address,
                request: Some(self.client.request_id.clone()),
            },
            requester: None,
        }
    }

    /// Renders the logout confirmation page. Its form is posted to `/logout` with the parameters of
    /// `query`.
    pub fn confirm_logout(&self, query: Option<&str>) -> Response {
        let (proof, cookie) = self.new_origin_proof().unzip();
        let original = query.unwrap_or_default().split('&');
        let original = original
            .filter(|pair| !pair.is_empty() && pair.split('=').next() != Some(PROOF_PARAMETER));
        let pairs: Vec<&str> = original.chain(proof.as_deref()).collect();
        let action = match pairs.as_slice() {
            [] => format!("{}{LOGOUT}", self.sso.prefix()),
            pairs => format!("{}{LOGOUT}?{}", self.sso.prefix(), pairs.join("&")),
        };
        let needs = CspOptions {
            any_form_action: true,
            ..CspOptions::default()
        };
        let mut response = self.page(StatusCode::OK, &Page::ConfirmLogout { action }, &needs);
        set_cookie(&mut response, cookie);
        response
    }

    /// Returns a parameter and the matching cookie if the browser needs them.
    fn new_origin_proof(&self) -> Option<(String, HeaderValue)> {
        if !proof::may_need_cookie(self.headers, false) {
            return None;
        }
        let token = hex::encode(self.sso.rng.bytes::<16>());
        let cookie = proof::cookie(&token)?;
        Some((format!("{PROOF_PARAMETER}={token}"), cookie))
    }

    /// Renders the confirmation page for an unauthenticated logout request from a service. After
    /// confirmation, all other services are notified and the browser goes to `destination`.
    pub fn confirm_service_logout(
        &self,
        service: Option<&str>,
        destination: Option<LogoutDestination>,
    ) -> Option<Response> {
        let (ring, nonce) = (self.sso.tickets.keyring(), self.sso.nonce());
        // Older nodes expect a string. The empty string is safe, because no service has that
        // identifier.
        let json = serde_json::to_vec(&(service.unwrap_or_default(), destination)).ok()?;
        let sealed =
            SealedValue::seal(&ring, KeyPurpose::LoginFlow, SEALING_CONTEXT, nonce, &json).ok()?;
        let query = format!("{REQUESTER_PARAMETER}={}", sealed.to_text());
        Some(self.confirm_logout(Some(&query)))
    }

    /// Returns the service and the destination that [`Self::confirm_service_logout`] sealed.
    pub fn logout_requester(
        &self,
        query: Option<&str>,
    ) -> Option<(String, Option<LogoutDestination>)> {
        let mut pairs = query?.split('&');
        let sealed =
            pairs.find_map(|pair| pair.strip_prefix(REQUESTER_PARAMETER)?.strip_prefix('='))?;
        let sealed = SealedValue::from_text(sealed).ok()?;
        let opened = sealed.open(
            &self.sso.tickets.keyring(),
            KeyPurpose::LoginFlow,
            SEALING_CONTEXT,
        );
        serde_json::from_slice(&opened.ok()?.plaintext).ok()
    }

    /// Renders the logout page, with a link to `continue_url`.
    pub(crate) fn render_logged_out(
        &self,
        outcome: LogoutOutcome,
        continue_url: Option<String>,
    ) -> Response {
        let urls = outcome.front.iter().map(|request| request.url.clone());
        let framed = outcome.front.iter().filter(|request| request.framed);
        let needs = CspOptions {
            // Templates without support for frames load all URLs as images.
            image_urls: urls.collect(),
            frame_urls: framed.map(|request| request.url.clone()).collect(),
            script: continue_url.is_some(),
            ..CspOptions::default()
        };
        let services = outcome
            .front
            .into_iter()
            .map(|request| FrontChannelService {
                name: request.name,
                url: request.url,
                framed: request.framed,
            });
        let page = Page::LoggedOut(Box::new(LoggedOutPage {
            had_session: outcome.had_session,
            partial: outcome.partial,
            confirmed: outcome.confirmed,
            services: services.collect(),
            visited: outcome.visited,
            continue_url,
            upstream: outcome.upstream,
        }));
        self.page(StatusCode::OK, &page, &needs)
    }
}
