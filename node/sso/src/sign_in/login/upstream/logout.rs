//! Logout with an external IdP in both directions: Castor redirects the browser to the IdP, or the
//! IdP ends sessions at Castor.

use axum::response::{IntoResponse as _, Response};
use castor_proto::seal::KeyPurpose;
use castor_proto::seal::aead::SealedValue;
use castor_upstream::{
    BrowserMessage, CallbackMessage, LOGOUT_PARAMETER, RemoteSession, UpstreamProvider,
};
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use super::base_url;
use crate::sign_in::front_logout::{LogoutDestination, LogoutHop};
use crate::sign_in::logout::{LogoutInitiator, LogoutOutcome};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::slo::FrontChannelRequest;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_config::upstream::UpstreamLogoutMode;
use castor_user::User;
use castor_web::cookies::SessionCookie;
use castor_web::pages::{ErrorPageKind, ProviderSession};
use castor_web::{headers, prefetch};

const SEALING_CONTEXT: &[u8] = b"session at a provider";
/// The parameter of the IdP logout link that holds the sealed remote session.
const SESSION_PARAMETER: &str = "session";

/// A step of the logout redirect chain that visits an external IdP.
#[derive(Serialize, Deserialize)]
struct IdpLogoutTask {
    upstream: String,
    url: String,
    form: Vec<(String, String)>,
}

fn encode_task(title: &str, BrowserMessage { url, form }: BrowserMessage) -> String {
    let upstream = title.to_owned();
    serde_json::json!(IdpLogoutTask {
        upstream,
        url,
        form
    })
    .to_string()
}

/// Decodes a logout task. Returns `None` if it is for a service rather than an IdP.
pub(in crate::sign_in) fn idp_logout_hop(task: &str) -> Option<LogoutHop> {
    let IdpLogoutTask {
        upstream,
        url,
        form,
    } = serde_json::from_str(task).ok()?;
    let name = upstream;
    Some(LogoutHop { url, name, form })
}

fn front_channel_request(title: String, hop: BrowserMessage) -> FrontChannelRequest {
    FrontChannelRequest {
        task: Some(encode_task(&title, hop)),
        name: title,
        url: String::new(),
        framed: false,
    }
}

/// Describes a session at the IdP that is still active. `url` ends it.
fn active_session(title: String, url: Option<String>) -> ProviderSession {
    ProviderSession {
        title,
        url,
        has_ended: false,
    }
}

pub(super) fn is_logout_request(message: &CallbackMessage<'_>) -> bool {
    message.has_any(&["logout_token", "logoutRequest", "SAMLRequest"])
        || message.has_any(&[LOGOUT_PARAMETER]) && message.has_any(&["sid"])
}

impl RequestContext<'_> {
    pub(super) fn seal_remote_session(&self, session: &RemoteSession) -> String {
        let (ring, nonce) = (self.sso.tickets.keyring(), self.sso.nonce());
        let json = serde_json::json!(session).to_string();
        let sealed = SealedValue::seal(
            &ring,
            KeyPurpose::LoginFlow,
            SEALING_CONTEXT,
            nonce,
            json.as_bytes(),
        );
        sealed.map(|sealed| sealed.to_text()).unwrap_or_default()
    }

    pub(super) fn open_remote_session(&self, sealed: &str) -> Option<RemoteSession> {
        let sealed = SealedValue::from_text(sealed).ok()?;
        let opened = sealed.open(
            &self.sso.tickets.keyring(),
            KeyPurpose::LoginFlow,
            SEALING_CONTEXT,
        );
        serde_json::from_slice(&opened.ok()?.plaintext).ok()
    }

    fn random_id(&self) -> String {
        hex::encode(self.sso.rng.bytes::<20>())
    }

    async fn build_idp_logout(
        &self,
        provider: &UpstreamProvider,
        sealed: &str,
    ) -> Option<BrowserMessage> {
        let (config, session) = (
            self.sso.config.load_full(),
            self.open_remote_session(sealed)?,
        );
        provider
            .start_logout(&self.upstream_context(&config), &session, &self.random_id())
            .await
    }

    /// Adds the logout at the user's IdP to `outcome`, as a redirect or as a link.
    pub(in crate::sign_in) async fn add_idp_logout(
        &self,
        user: &User,
        outcome: &mut LogoutOutcome,
    ) {
        let provider = user
            .login
            .provider()
            .and_then(|name| self.sso.upstreams.find(name));
        let provider = provider.filter(|provider| provider.has_sessions());
        let Some((provider, upstream)) = provider.zip(user.login.upstream()) else {
            return;
        };
        let (title, policy) = (self.provider_title(&provider), provider.settings.sign_out);
        let hop = match policy {
            UpstreamLogoutMode::Never => None,
            UpstreamLogoutMode::Offer | UpstreamLogoutMode::Always => {
                self.build_idp_logout(&provider, &upstream.logout_state)
                    .await
            }
        };
        match hop {
            Some(hop) if policy == UpstreamLogoutMode::Always => {
                outcome.front.push(front_channel_request(title, hop))
            }
            hop => {
                // The request is built when the link is clicked, which may be much later.
                let logout_url = provider.logout_url(base_url(&self.sso.config.load()));
                let url = hop
                    .map(|_| format!("{logout_url}&{SESSION_PARAMETER}={}", upstream.logout_state));
                outcome.upstream = Some(active_session(title, url));
            }
        }
    }

    /// Handles the link that logs out at an IdP, and the return from the IdP.
    pub(super) async fn handle_idp_logout(
        &self,
        provider: &UpstreamProvider,
        message: &CallbackMessage<'_>,
    ) -> Response {
        let title = self.provider_title(provider);
        let mut outcome = LogoutOutcome::ended(false, Vec::new());
        let Some(sealed) = message.single(SESSION_PARAMETER) else {
            let is_still_active = provider.has_refused_logout(message);
            return self
                .continue_logout_after_upstream(
                    is_still_active.then_some(active_session(title, None)),
                )
                .await;
        };
        match self.build_idp_logout(provider, sealed).await {
            Some(hop) => outcome.front.push(front_channel_request(title, hop)),
            None => outcome.upstream = Some(active_session(title, None)),
        }
        self.respond_to_logout(outcome, None).await
    }

    /// Ends the sessions that an IdP's logout request identifies. If one belongs to this browser,
    /// front-channel logout is performed too.
    pub(super) async fn handle_idp_logout_request(
        &self,
        provider: &UpstreamProvider,
        message: &CallbackMessage<'_>,
        method: &Method,
    ) -> Response {
        // Rate-limited, because any client can trigger a lookup by naming an unknown member of the
        // federation.
        let (limiter, is_limited) = (
            self.sso.upstreams.login_limiter(),
            provider.settings.is_federation(),
        );
        if is_limited && !limiter.try_acquire(self.unshared_client_address(), 0) {
            return self.error_with_status(StatusCode::TOO_MANY_REQUESTS, ErrorPageKind::Busy);
        }
        let config = self.sso.config.load_full();
        let logout = match provider
            .handle_logout_request(&self.upstream_context(&config), message, &self.random_id())
            .await
        {
            Ok(logout) => logout,
            Err(failure) => {
                let detail = format!(
                    "{}: a request to sign out: {}",
                    provider.name(),
                    failure.detail
                );
                let details =
                    RefusalDetails::new(RefusalReason::UpstreamInvalid, None).with_detail(&detail);
                self.audit_refusal(AuditAction::AuthenticationFailed, None, detail, details);
                return self.error(ErrorPageKind::BadRequest);
            }
        };
        if is_limited {
            limiter.release(self.unshared_client_address());
        }
        let title = self.provider_title(provider);
        let cookie = self.read_session_cookie();
        let can_redirect =
            logout.response.is_some() && prefetch::is_intentional(method, self.headers);
        let mut own_outcome = None;
        for id in self.sso.tickets.sessions_with_aliases(&logout.aliases) {
            let is_own = can_redirect && cookie.id_for_logout() == Some(&id);
            let initiator = if is_own {
                LogoutInitiator::IdpFrontChannel
            } else {
                LogoutInitiator::IdpBackChannel
            };
            match self
                .end_session(&SessionCookie::PinMismatch { id }, initiator, None)
                .await
            {
                Ok(outcome) if is_own => own_outcome = Some(outcome),
                Ok(_) => {}
                Err(error) => return self.render_ticket_error(error),
            }
        }
        match (logout.response, own_outcome) {
            (Some(reply), Some(outcome)) => {
                let destination = LogoutDestination::Response(encode_task(&title, reply));
                let mut response = self.respond_to_logout(outcome, Some(destination)).await;
                set_cookie(&mut response, self.sso.cookies().remove());
                response
            }
            (Some(reply), None) => self.send_browser(reply, &title),
            (None, _) => {
                // No page, because the provider may load it in a frame.
                let mut response = StatusCode::OK.into_response();
                headers::add_private_headers(response.headers_mut(), self.client.https);
                response
            }
        }
    }
}
