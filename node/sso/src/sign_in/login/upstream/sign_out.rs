//! Signing out where a provider is concerned: Castor takes the browser there, and a provider ends sessions here.

use axum::response::{IntoResponse as _, Response};
use castor_proto::seal::Purpose;
use castor_proto::seal::aead::SealedValue;
use castor_upstream::{Hop, LOGOUT_PARAMETER, Message, Provider, RemoteSession};
use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use super::base;
use crate::sign_in::front_logout::{Last, LogoutHop};
use crate::sign_in::logout::{Outcome, Way};
use crate::sign_in::request::{RequestContext, set_cookie};
use crate::slo::FrontNotice;
use castor_config::upstream::SignOut;
use castor_ops::audit::{Action, Reason, Why};
use castor_user::User;
use castor_util::words::hexadecimal;
use castor_web::cookies::Presented;
use castor_web::pages::{ErrorKind, ProviderSession};
use castor_web::{headers, purpose};

const CONTEXT: &[u8] = b"session at a provider";
/// The parameter of the link that signs out at a provider: the session there, sealed.
const SESSION: &str = "session";

/// A visit of the browser at a provider, on its round after a logout.
#[derive(Serialize, Deserialize)]
struct Errand {
    upstream: String,
    url: String,
    form: Vec<(String, String)>,
}

fn errand(title: &str, Hop { url, form }: Hop) -> String {
    let upstream = title.to_owned();
    serde_json::json!(Errand {
        upstream,
        url,
        form
    })
    .to_string()
}

/// Where an errand leads; `None` if it is one for an application.
pub(in crate::sign_in) fn errand_stop(errand: &str) -> Option<LogoutHop> {
    let Errand {
        upstream,
        url,
        form,
    } = serde_json::from_str(errand).ok()?;
    let name = upstream;
    Some(LogoutHop { url, name, form })
}

fn visit(title: String, hop: Hop) -> FrontNotice {
    FrontNotice {
        errand: Some(errand(&title, hop)),
        name: title,
        url: String::new(),
        framed: false,
    }
}

/// A session at a provider that goes on; `url` ends it.
fn going_on(title: String, url: Option<String>) -> ProviderSession {
    ProviderSession {
        title,
        url,
        has_ended: false,
    }
}

/// Whether a provider wants sessions to end.
pub(super) fn is_request(message: &Message<'_>) -> bool {
    message.has(&["logout_token", "logoutRequest", "SAMLRequest"])
        || message.has(&[LOGOUT_PARAMETER]) && message.has(&["sid"])
}

impl RequestContext<'_> {
    pub(super) fn seal_remote_session(&self, session: &RemoteSession) -> String {
        let (ring, nonce) = (self.sso.tickets.keyring(), self.sso.nonce());
        let text = serde_json::json!(session).to_string();
        let sealed = SealedValue::seal(&ring, Purpose::LoginFlow, CONTEXT, nonce, text.as_bytes());
        sealed.map(|sealed| sealed.to_text()).unwrap_or_default()
    }

    pub(super) fn remote_session(&self, sealed: &str) -> Option<RemoteSession> {
        let sealed = SealedValue::from_text(sealed).ok()?;
        let opened = sealed.open(&self.sso.tickets.keyring(), Purpose::LoginFlow, CONTEXT);
        serde_json::from_slice(&opened.ok()?.plaintext).ok()
    }

    fn random_id(&self) -> String {
        hexadecimal(&self.sso.rng.bytes::<20>())
    }

    async fn way_out(&self, provider: &Provider, sealed: &str) -> Option<Hop> {
        let (config, session) = (self.sso.config.load_full(), self.remote_session(sealed)?);
        provider
            .sign_out(&self.calls(&config), &session, &self.random_id())
            .await
    }

    /// Adds to the outcome of a logout what is to happen at the person's provider.
    pub(in crate::sign_in) async fn leave_provider(&self, person: &User, outcome: &mut Outcome) {
        let provider = person
            .login
            .provider()
            .and_then(|name| self.sso.upstreams.find(name));
        let provider = provider.filter(|provider| provider.has_sessions());
        let Some((provider, noted)) = provider.zip(person.login.upstream()) else {
            return;
        };
        let (title, wanted) = (self.title_of(&provider), provider.settings.sign_out);
        let hop = match wanted {
            SignOut::Never => None,
            SignOut::Offer | SignOut::Always => self.way_out(&provider, &noted.logout).await,
        };
        match hop {
            Some(hop) if wanted == SignOut::Always => outcome.front.push(visit(title, hop)),
            hop => {
                // The message is written at the click, which may come much later.
                let own = provider.logout_url(base(&self.sso.config.load()));
                let url = hop.map(|_| format!("{own}&{SESSION}={}", noted.logout));
                outcome.upstream = Some(going_on(title, url));
            }
        }
    }

    /// Answers the link that signs out at a provider, and the return from there.
    pub(super) async fn sign_out_at(&self, provider: &Provider, message: &Message<'_>) -> Response {
        let title = self.title_of(provider);
        let mut outcome = Outcome::ended(false, Vec::new());
        let Some(sealed) = message.one(SESSION) else {
            let still = provider.has_refused_logout(message);
            return self
                .next_stop_after(still.then_some(going_on(title, None)))
                .await;
        };
        match self.way_out(provider, sealed).await {
            Some(hop) => outcome.front.push(visit(title, hop)),
            None => outcome.upstream = Some(going_on(title, None)),
        }
        self.leave(outcome, None).await
    }

    /// Ends the sessions that a provider names. If one is that of this browser, the browser also tells the applications that only
    /// it can reach.
    pub(super) async fn end_for(
        &self,
        provider: &Provider,
        message: &Message<'_>,
        method: &Method,
    ) -> Response {
        // Anybody can name an unknown member of a federation, which is then looked up.
        let (starts, is_counted) = (
            self.sso.upstreams.starts(),
            provider.settings.is_federation(),
        );
        if is_counted && !starts.begin(self.own_address(), 0) {
            return self.error_as(StatusCode::TOO_MANY_REQUESTS, ErrorKind::Busy);
        }
        let config = self.sso.config.load_full();
        let logout = match provider
            .logout(&self.calls(&config), message, &self.random_id())
            .await
        {
            Ok(logout) => logout,
            Err(failure) => {
                let what = format!(
                    "{}: a request to sign out: {}",
                    provider.name(),
                    failure.detail
                );
                let why = Why::new(Reason::UpstreamInvalid, None).saying(&what);
                self.audit_refusal(Action::AuthenticationFailed, None, what, why);
                return self.error(ErrorKind::Request);
            }
        };
        if is_counted {
            starts.end(self.own_address());
        }
        let title = self.title_of(provider);
        let presented = self.presented();
        let can_go_round = logout.answer.is_some() && purpose::is_meant(method, self.headers);
        let mut own = None;
        for id in self.sso.tickets.sessions_with_aliases(&logout.aliases) {
            let is_own = can_go_round && presented.held() == Some(&id);
            let way = if is_own {
                Way::FromProvider
            } else {
                Way::ByProvider
            };
            match self.end(&Presented::Elsewhere { id }, way, None).await {
                Ok(outcome) if is_own => own = Some(outcome),
                Ok(_) => {}
                Err(error) => return self.ticket_error(error),
            }
        }
        match (logout.answer, own) {
            (Some(answer), Some(outcome)) => {
                let last = Last::Errand(errand(&title, answer));
                let mut response = self.leave(outcome, Some(last)).await;
                set_cookie(&mut response, self.sso.cookies().remove());
                response
            }
            (Some(answer), None) => self.hop(answer, &title),
            (None, _) => {
                // No page, because the provider may load it in a frame.
                let mut response = StatusCode::OK.into_response();
                headers::of_any(response.headers_mut(), self.client.https);
                response
            }
        }
    }
}
