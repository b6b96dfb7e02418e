//! Redirects a user to an external IdP. The attempt is stored in a ticket, which any node can
//! consume once. The ticket id is the state that the IdP returns, and a cookie binds it to the
//! browser.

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
use castor_web::flow::FlowState;
use castor_web::language::LocaleTag;
use castor_web::{cookies, form};

/// How long the user may take at the IdP.
const ATTEMPT_LIFETIME: Duration = Duration::from_secs(20 * 60);
/// How long the second request of a double click waits for the session from the first.
const DOUBLE_CLICK_TIMEOUT: Duration = Duration::from_secs(4);
const DOUBLE_CLICK_MAX_AGE_MS: u64 = 5_000;
/// Appended to the state of an automatically restarted attempt. It is not stored in the ticket,
/// because the ticket may be lost.
const RETRY_SUFFIX: &str = "_again";
/// Holds a copy of the latest attempt's login request, so that the service is still known if the
/// ticket is lost. That happens when the processes that store it stop, as in an upgrade.
const BACKUP_COOKIE: &str = "__Host-CASAWAY";
const MAX_BACKUP_BYTES: usize = 2048;
const BACKUP_LIFETIME_SECS: u32 = 3600;
/// The parameter in links from `castor accounts test --upstream`.
const TRIAL_PARAMETER: &str = "trial";
const MAX_TRIAL_ID_BYTES: usize = 64;

/// A login that is pending at an external IdP.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UpstreamAttempt {
    pub(super) provider: String,
    pub(super) request: UpstreamRequest,
    /// Whether this attempt or the previous one requested a second factor from the IdP.
    #[serde(rename = "has_demanded")]
    pub(super) mfa_requested: bool,
    /// Set for a test login, which creates no session. The command fetches the result by this id.
    pub(super) trial: Option<String>,
    /// The sealed login request. The next two fields are parameters that it does not include.
    flow: String,
    locale: Option<String>,
    authn_method: Option<String>,
    /// Digest of the cookie.
    browser: String,
    /// Whether this attempt is an automatic restart.
    #[serde(skip)]
    pub(super) is_retry: bool,
}

impl UpstreamAttempt {
    /// Creates a replacement for the lost attempt with this state.
    pub(super) fn from_lost_state(state: Option<&str>) -> Self {
        Self {
            is_retry: state.is_some_and(|state| state.ends_with(RETRY_SUFFIX)),
            ..Self::default()
        }
    }

    /// Creates the attempt for a follow-up request to the IdP.
    pub(super) fn with_request(request: UpstreamRequest, mfa_requested: bool) -> Self {
        Self {
            request,
            mfa_requested,
            ..Self::default()
        }
    }

    /// Returns the client with the parameters of the original request.
    pub(super) fn restore_client(&self, current: &ClientInfo) -> ClientInfo {
        ClientInfo {
            locale: self.locale.as_deref().and_then(LocaleTag::parse),
            authn_method: self.authn_method.clone(),
            ..current.clone()
        }
    }
}

impl RequestContext<'_> {
    /// Handles a link to an IdP. An existing session from that IdP is reused.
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

    /// Redirects to the session's IdP for a missing second factor, if the IdP can provide one.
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

    /// Returns the authentication contexts with which the IdP could meet the MFA requirement. Users
    /// with a local factor use that instead.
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

    /// Redirects the browser to an IdP. `attempt` carries over the state of a previous attempt.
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
        attempt.request.secret = hex::encode(self.sso.rng.bytes::<32>());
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
                self.render_upstream_failure(provider, request, &attempt, failure, None)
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

    /// Returns the client address, unless it is configured as shared by many users.
    pub(super) fn unshared_client_address(&self) -> Option<std::net::IpAddr> {
        let shared = &self.sso.config.load().authn.throttle.shared_addresses;
        let address = self.client.client.address;
        address.filter(|address| !shared.iter().any(|network| network.contains(*address)))
    }

    /// Consumes the attempt with this state, and returns whether it belongs to this browser. Only
    /// the same request can consume it again, when the reverse proxy retries on another node.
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

    /// Returns the alias of the session that a response with this state creates in this browser.
    pub(super) fn attempt_alias(&self, provider: &UpstreamProvider, state: &str) -> Option<String> {
        let browser = cookies::values(self.headers, ATTEMPT_COOKIE).next()?;
        Some(provider.alias(&["attempt", state, browser]))
    }

    /// Waits for the session from the first request of a double click. The browser has discarded
    /// that response and its cookie.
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
                // Poll, because the session may be created on any node and the store has no
                // notifications.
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

    /// Returns the parameters of the login request that started an attempt.
    pub(super) fn attempt_flow(&self, attempt: &UpstreamAttempt) -> FlowState {
        self.open_upstream_flow(&attempt.flow).unwrap_or_default()
    }

    /// Recovers the login request of a lost attempt from the cookie, if it was this browser's
    /// latest.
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
