//! Sends somebody to a provider. A ticket keeps the attempt meanwhile, which any node can take, once. Its id is the state that
//! comes back with the answer, and a cookie binds it to the browser.

use std::time::Duration;

use axum::response::Response;
use castor_proto::ticket::{TicketId, Tst};
use castor_upstream::{
    BrowserMessage, UpstreamError, UpstreamErrorKind, UpstreamProvider, UpstreamRequest,
};
use serde::{Deserialize, Serialize};

use super::super::attempt::{ATTEMPT_COOKIE, attempt_cookie, digest};
use super::super::warn::ConsentResponse;
use super::super::{LoginRequest, parse_login_query};
use super::selection;
use super::{OTHER_ACCOUNT_PARAMETER, UPSTREAM_FEATURE};
use crate::sign_in::gate;
use crate::sign_in::request::{ClientInfo, RequestContext, set_cookie};
use castor_cluster::tickets::{Session, SessionLookup, TicketError};
use castor_user::User;
use castor_util::formatting::to_hex;
use castor_web::flow::FlowState;
use castor_web::language::LocaleTag;
use castor_web::{cookies, form};

/// How long somebody can stay at the provider.
const ATTEMPT_LIFETIME: Duration = Duration::from_secs(20 * 60);
/// How long the second request of a double click waits for the session of the first, and how old that may be.
const DOUBLE_CLICK_TIMEOUT: Duration = Duration::from_secs(4);
const DOUBLE_CLICK_MAX_AGE_MS: u64 = 5_000;
/// Ends the state of an attempt that Castor has begun by itself. It is not in the ticket, which may be what gets lost.
const RETRY_SUFFIX: &str = "_again";
/// The cookie with a copy of what the latest attempt was for, and its longest value in bytes. It leads to the application if the
/// ticket is gone: that ends with the processes that keep it, as in an upgrade.
const BACKUP_COOKIE: &str = "__Host-CASAWAY";
const MAX_BACKUP_BYTES: usize = 2048;
const BACKUP_LIFETIME_SECS: u32 = 3600;
/// The parameter of a link for `castor accounts test --upstream`, and the most characters of its value.
const TRIAL_PARAMETER: &str = "trial";
const MAX_TRIAL_ID_BYTES: usize = 64;

/// A sign-in whose person is at a provider.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UpstreamAttempt {
    pub(super) provider: String,
    pub(super) request: UpstreamRequest,
    /// The provider was asked for a second factor, in this attempt or the one before.
    #[serde(rename = "has_demanded")]
    pub(super) mfa_requested: bool,
    /// Nobody is signed in; the command that knows this id shows the result.
    pub(super) trial: Option<String>,
    /// The sealed parameters of the login request, and those that are not in them.
    flow: String,
    locale: Option<String>,
    authn_method: Option<String>,
    /// Digest of the cookie.
    browser: String,
    /// It follows one that was lost.
    #[serde(skip)]
    pub(super) is_retry: bool,
}

impl UpstreamAttempt {
    /// The attempt after one with this state, of which nothing is left.
    pub(super) fn from_lost_state(state: Option<&str>) -> Self {
        Self {
            is_retry: state.is_some_and(|state| state.ends_with(RETRY_SUFFIX)),
            ..Self::default()
        }
    }

    /// The attempt of a login that goes back to its provider.
    pub(super) fn with_request(request: UpstreamRequest, mfa_requested: bool) -> Self {
        Self {
            request,
            mfa_requested,
            ..Self::default()
        }
    }

    /// The client with the parameters that it had at the begin.
    pub(super) fn restore_client(&self, current: &ClientInfo) -> ClientInfo {
        ClientInfo {
            locale: self.locale.as_deref().and_then(LocaleTag::parse),
            authn_method: self.authn_method.clone(),
            ..current.clone()
        }
    }
}

impl RequestContext<'_> {
    /// Answers a link to a provider. Whoever has a session from there needs no other one.
    pub(super) async fn start_upstream_login(
        &self,
        provider: &UpstreamProvider,
        query: Option<&str>,
    ) -> Response {
        let request = match parse_login_query(self, query) {
            Ok(request) => request,
            Err(refusal) => return self.refuse_login(&refusal),
        };
        if !self.is_offered(&request, provider) {
            return self.render_login_form(&request, None, "");
        }
        let trial = form::find_single(query.unwrap_or_default().as_bytes(), TRIAL_PARAMETER);
        let trial = trial.filter(|id| id.len() <= MAX_TRIAL_ID_BYTES);
        let session = self.live_session().await;
        let is_from_provider =
            |session: Session| session.tgt.principal.login.provider() == Some(provider.name());
        let can_reuse =
            session.is_some_and(is_from_provider) && !self.requires_fresh_login(&request, provider);
        let other_account = form::find_single(
            query.unwrap_or_default().as_bytes(),
            OTHER_ACCOUNT_PARAMETER,
        )
        .is_some();
        if request.gateway || can_reuse && trial.is_none() && !other_account {
            return self
                .login_with_cookie(&request, ConsentResponse::NotPrompted)
                .await;
        }
        let attempt = UpstreamAttempt {
            trial,
            request: UpstreamRequest {
                other_account,
                ..UpstreamRequest::default()
            },
            ..UpstreamAttempt::default()
        };
        self.redirect_to_idp(provider, &request, attempt).await
    }

    /// Sends somebody whose session lacks a second factor to their provider, if that can be asked for one.
    pub(in crate::sign_in::login) async fn step_up_at_idp(
        &self,
        login_request: &LoginRequest,
        session: &Session,
    ) -> Option<Response> {
        let user = self.principal_for_request(&session.tgt.principal);
        let provider = self.sso.upstreams.find(user.login.provider()?)?;
        let request = UpstreamRequest {
            contexts: self.mfa_contexts(&provider, login_request, &user)?,
            entity: self
                .open_remote_session(&user.login.upstream()?.logout_state)
                .and_then(|remote| remote.entity),
            ..UpstreamRequest::default()
        };
        let attempt = UpstreamAttempt {
            request,
            mfa_requested: true,
            ..UpstreamAttempt::default()
        };
        Some(
            self.redirect_to_idp(&provider, login_request, attempt)
                .await,
        )
    }

    /// What the provider can be asked for, so that this person need not show Castor a factor. Whoever has one here uses that.
    pub(super) fn mfa_contexts(
        &self,
        provider: &UpstreamProvider,
        request: &LoginRequest,
        user: &User,
    ) -> Option<Vec<String>> {
        let service = request.target.as_ref().map(|target| &*target.service);
        let contexts = provider.contexts_for(&self.missing_factors(service, user));
        (!contexts.is_empty() && !self.is_mfa_protected(&user.name)).then_some(contexts)
    }

    /// Sends the browser to a provider. `attempt` has what stays of an earlier one.
    pub(super) async fn redirect_to_idp(
        &self,
        provider: &UpstreamProvider,
        request: &LoginRequest,
        mut attempt: UpstreamAttempt,
    ) -> Response {
        let cookie = self.attempt_cookie_value();
        if !attempt.mfa_requested {
            let mut anonymous = User::default();
            self.mark_exemption(&mut anonymous);
            attempt.request.contexts = self
                .mfa_contexts(provider, request, &anonymous)
                .unwrap_or_default();
            attempt.mfa_requested = !attempt.request.contexts.is_empty();
        }
        attempt.request.force |= self.requires_fresh_login(request, provider);
        attempt.request.secret = to_hex(&self.sso.rng.bytes::<32>());
        attempt.request.started_at = self.sso.tickets.date_now();
        attempt.provider = provider.name().to_owned();
        attempt.flow = self.seal_flow(&request.flow).unwrap_or_default();
        attempt.locale = self
            .client
            .locale
            .as_ref()
            .map(|tag| tag.as_str().to_owned());
        attempt.authn_method.clone_from(&self.client.authn_method);
        attempt.browser = digest(&cookie);
        match self.prepare_idp_request(provider, &mut attempt).await {
            Ok(message) => {
                self.sso.upstreams.record_login_start(provider);
                let mut response = self.send_browser(message, &self.provider_title(provider));
                set_cookie(&mut response, attempt_cookie(&cookie));
                set_cookie(&mut response, self.clear_logged_out_cookie());
                let backup = format!("{}.{}", digest(&attempt.request.state), attempt.flow);
                let backup = (backup.len() <= MAX_BACKUP_BYTES).then_some(backup);
                set_cookie(
                    &mut response,
                    backup.and_then(|value| {
                        selection::cookie(BACKUP_COOKIE, &value, Some(BACKUP_LIFETIME_SECS))
                    }),
                );
                response
            }
            Err(failure) => {
                self.render_upstream_failure(provider, (request, &attempt), failure, None)
            }
        }
    }

    async fn prepare_idp_request(
        &self,
        provider: &UpstreamProvider,
        attempt: &mut UpstreamAttempt,
    ) -> Result<BrowserMessage, UpstreamError> {
        let tickets = &self.sso.tickets;
        if !tickets.all_support_format(UPSTREAM_FEATURE) {
            return Err(UpstreamErrorKind::Unavailable
                .with_detail("a node runs an older release; finish the upgrade"));
        }
        let json = serde_json::json!(attempt).to_string();
        if !self
            .sso
            .upstreams
            .login_limiter()
            .try_acquire(self.unshared_client_address(), json.len())
        {
            return Err(UpstreamErrorKind::Unavailable.with_detail(
                "too many unfinished logins; if many users share the IP address, add it to \
                 authn.throttle.shared_addresses",
            ));
        }
        let state = Tst {
            subject: UPSTREAM_FEATURE.to_owned(),
            properties: vec![(UPSTREAM_FEATURE.to_owned(), json)],
        };
        let id = tickets.store_state(state, ATTEMPT_LIFETIME).await;
        let id = id.map_err(|error| UpstreamErrorKind::Unavailable.with_detail(error))?;
        let suffix = if attempt.is_retry { RETRY_SUFFIX } else { "" };
        attempt.request.state = format!("{}{suffix}", id.as_str());
        let config = self.sso.config.load_full();
        provider
            .start_login(&self.upstream_context(&config), &attempt.request)
            .await
    }

    /// The address of the client, unless many people share it.
    pub(super) fn unshared_client_address(&self) -> Option<std::net::IpAddr> {
        let shared = &self.sso.config.load().authn.throttle.shared_addresses;
        let address = self.client.client.address;
        address.filter(|address| !shared.iter().any(|network| network.contains(*address)))
    }

    /// Uses up the attempt with this state, and says whether it is that of this browser. Only the same request gets it again,
    /// if the reverse proxy sends it to a second node.
    pub(super) async fn take_upstream_attempt(
        &self,
        state: &str,
    ) -> Result<Option<(UpstreamAttempt, bool)>, TicketError> {
        let Ok(id) = TicketId::parse(state.strip_suffix(RETRY_SUFFIX).unwrap_or(state)) else {
            return Ok(None);
        };
        let browser = cookies::values(self.headers, ATTEMPT_COOKIE)
            .next()
            .map(digest);
        let ticket = self.take_state(&id, &self.client.request_id).await?;
        let ticket = ticket.filter(|ticket| ticket.subject == UPSTREAM_FEATURE);
        let json = ticket.and_then(|ticket| ticket.properties.into_iter().next());
        let attempt =
            json.and_then(|(_, json)| serde_json::from_str::<UpstreamAttempt>(&json).ok());
        Ok(attempt.map(|mut attempt| {
            attempt.request.state = state.to_owned();
            attempt.is_retry = state.ends_with(RETRY_SUFFIX);
            let is_same_browser = browser.as_ref() == Some(&attempt.browser);
            (attempt, is_same_browser)
        }))
    }

    /// The alias of the session that this browser's answer with this state creates.
    pub(super) fn attempt_alias(&self, provider: &UpstreamProvider, state: &str) -> Option<String> {
        let browser = cookies::values(self.headers, ATTEMPT_COOKIE).next()?;
        Some(provider.alias(&["attempt", state, browser]))
    }

    /// The session that the first request of a double click creates. The browser has dropped that response, and its cookie.
    pub(super) async fn await_first_click(
        &self,
        provider: &UpstreamProvider,
        state: &str,
    ) -> Option<Session> {
        let (tickets, aliases) = (&self.sso.tickets, [self.attempt_alias(provider, state)?]);
        let poll = async {
            loop {
                if let Some(id) = tickets.sessions_with_aliases(&aliases).pop() {
                    return id;
                }
                // The session may come from any node, and the store announces no arrivals.
                tokio::time::sleep(DOUBLE_CLICK_TIMEOUT / 100).await;
            }
        };
        let id = tokio::time::timeout(DOUBLE_CLICK_TIMEOUT, poll)
            .await
            .ok()?;
        match gate::look_up(self, &id).await {
            SessionLookup::Live(session)
                if tickets.now() <= session.created + DOUBLE_CLICK_MAX_AGE_MS =>
            {
                Some(*session)
            }
            _ => None,
        }
    }

    /// The parameters of the login request with which an attempt began.
    pub(super) fn attempt_flow(&self, attempt: &UpstreamAttempt) -> FlowState {
        self.open_upstream_flow(&attempt.flow).unwrap_or_default()
    }

    /// The same for an attempt that is lost, if it was the latest of this browser.
    pub(super) fn backup_flow(&self, state: &str) -> Option<FlowState> {
        let backup = cookies::values(self.headers, BACKUP_COOKIE).next()?;
        let (_, flow) = backup
            .split_once('.')
            .filter(|(state_digest, _)| *state_digest == digest(state))?;
        self.open_upstream_flow(flow)
    }

    pub(super) fn clear_backup_cookie(&self) -> Option<http::HeaderValue> {
        self.clear_cookie(BACKUP_COOKIE)
    }

    fn open_upstream_flow(&self, sealed: &str) -> Option<FlowState> {
        let (tickets, lifetime_ms) = (&self.sso.tickets, u64::from(BACKUP_LIFETIME_SECS) * 1000);
        FlowState::open(sealed, &tickets.keyring(), tickets.now(), lifetime_ms).ok()
    }
}
