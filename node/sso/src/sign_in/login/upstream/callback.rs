//! Handles the response of an external IdP and completes the login.
//!
//! A response is accepted only for a pending attempt of the same browser at the same IdP. Any other
//! response may belong to a different user, so the login is restarted instead, at most once. For
//! the legitimate user that is just another redirect.

use axum::response::Response;
use castor_api::upstream::UpstreamTrial;
use castor_upstream::{
    CallbackMessage, UpstreamClaims, UpstreamError, UpstreamErrorKind, UpstreamProvider,
    UpstreamRequest, UpstreamUser,
};

use super::super::LoginRequest;
use super::super::complete::{AuthenticatedLogin, IdpRequests, LoginOptions};
use super::super::warn::ConsentResponse;
use super::attempt::UpstreamAttempt;
use crate::factors::record::MAX_LOGIN_AGE_MS;
use crate::sign_in::gate::{fit_into_session, to_principal};
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_audit::AuditAction;
use castor_config::upstream::UPSTREAM_HANDLER;
use castor_services::roles::find_upstream_roles;
use castor_user::{AttributeOrigin, FactorProof, LoginMethod, UpstreamLogin, User};
use castor_web::cookies;

/// What has to be requested from the IdP in a second round.
enum FollowUpRequest {
    NotNeeded,
    /// One of these authentication contexts.
    Contexts(Vec<String>),
    FreshLogin,
}

impl RequestContext<'_> {
    /// Handles the return from an IdP or from the discovery service of a federation.
    pub(super) async fn handle_idp_response(
        &self,
        provider: &UpstreamProvider,
        message: &CallbackMessage<'_>,
    ) -> Response {
        let (state, entity) = provider.peek_state_and_entity(message);
        let stored = match &state {
            Some(state) => self.take_upstream_attempt(state).await,
            None => Ok(None),
        };
        let (attempt, is_same_browser) = match stored {
            Ok(Some(stored)) => stored,
            Ok(None) => {
                return self
                    .handle_unsolicited_response(provider, state.as_deref(), entity)
                    .await;
            }
            Err(error) => return self.render_ticket_error(error),
        };
        let client = attempt.restore_client(self.client);
        let context = RequestContext {
            client: &client,
            ..*self
        };
        let request = match context.resolve_login_request(self.attempt_flow(&attempt), false) {
            Ok(request) => request,
            Err(refusal) => return context.refuse_login(&refusal),
        };
        let failure = if attempt.provider != provider.name() {
            UpstreamErrorKind::Invalid
                .with_detail("the response has the state of a login at another IdP")
        } else if !context.is_offered(&request, provider) {
            return context.render_login_form(&request, None, "");
        } else if !is_same_browser {
            UpstreamErrorKind::StateLost
                .with_detail("the browser has not sent the cookie of the attempt")
        } else if provider.settings.is_federation() && attempt.request.entity.is_none() {
            match entity {
                Some(entity) => {
                    let mut next = attempt;
                    next.request.entity = Some(entity);
                    return context.redirect_to_idp(provider, &request, next).await;
                }
                None => UpstreamErrorKind::Cancelled
                    .with_detail("no IdP was chosen at the discovery service"),
            }
        } else {
            let config = self.sso.config.load_full();
            let upstream = self.upstream_context(&config);
            match provider
                .verify_response(&upstream, &attempt.request, message)
                .await
            {
                Ok(claims) => {
                    return context
                        .complete_upstream_login(provider, &request, attempt, claims)
                        .await;
                }
                Err(failure) => failure,
            }
        };
        context
            .retry_or_fail(provider, &request, attempt, failure)
            .await
    }

    /// Handles a response that is unsolicited, late or repeated.
    async fn handle_unsolicited_response(
        &self,
        provider: &UpstreamProvider,
        state: Option<&str>,
        entity: Option<String>,
    ) -> Response {
        let flow = state.and_then(|state| self.backup_flow(state));
        let was_started_here = flow.is_some();
        let request = flow
            .and_then(|flow| self.resolve_login_request(flow, false).ok())
            .unwrap_or_default();
        if !request.flow.renew && self.live_session().await.is_some() {
            return self
                .login_with_cookie(&request, ConsentResponse::NotPrompted)
                .await;
        }
        if let Some(state) = state.filter(|_| was_started_here)
            && let Some(session) = self.await_first_click(provider, state).await
        {
            let mut response = self.redirect(&self.login_url(&request.flow));
            set_cookie(&mut response, self.session_cookie(&session, None));
            return response;
        }
        let mut attempt = UpstreamAttempt::from_lost_state(state);
        attempt.request.entity = entity;
        let failure =
            UpstreamErrorKind::StateLost.with_detail("the response matches no pending login");
        self.retry_or_fail(provider, &request, attempt, failure)
            .await
    }

    async fn retry_or_fail(
        &self,
        provider: &UpstreamProvider,
        request: &LoginRequest,
        mut attempt: UpstreamAttempt,
        failure: UpstreamError,
    ) -> Response {
        match failure.kind {
            UpstreamErrorKind::StateLost if !attempt.is_retry => attempt.is_retry = true,
            UpstreamErrorKind::Refused if failure.may_be_timeout && !attempt.is_retry => {
                attempt.is_retry = true
            }
            // Castor will prompt for its own second factor instead.
            UpstreamErrorKind::ContextUnsupported if !attempt.request.contexts.is_empty() => {
                attempt.request.contexts.clear()
            }
            _ => return self.render_upstream_failure(provider, request, &attempt, failure, None),
        }
        let (name, why) = (provider.name(), &failure.detail);
        tracing::info!(
            provider = name,
            why,
            "restarting a login at an external IdP"
        );
        self.redirect_to_idp(provider, request, attempt).await
    }

    async fn complete_upstream_login(
        &self,
        provider: &UpstreamProvider,
        request: &LoginRequest,
        mut attempt: UpstreamAttempt,
        claims: UpstreamClaims,
    ) -> Response {
        let config = self.sso.config.load_full();
        let identity = provider.identify(&claims, &self.sso.authn, &config).await;
        if let Some(id) = attempt.trial.take() {
            return self.finish_trial(provider, id, build_trial_result(claims, identity));
        }
        let mut user = match identity {
            Ok(user) => user,
            Err(failure) => {
                return self.render_upstream_failure(
                    provider,
                    request,
                    &attempt,
                    failure,
                    claims.support_contact,
                );
            }
        };
        let message = describe_login(provider, &attempt, &claims, &user);
        let age = claims
            .authenticated_at
            .map(|date| self.date().duration_since(date).as_millis());
        let age = age.map(|age| u64::try_from(age).unwrap_or(0));
        // The IdP reports the factor of its original login, however old that is.
        let is_expired =
            |_: &mut String| age.is_some_and(|age| config.factors.is_verification_expired(age));
        let had_factor = user.factor.take_if(is_expired).is_some();
        let factor = user.factor.clone();
        let auth = self.login_from_claims(provider, &attempt, &claims, user);
        let follow_up =
            self.required_follow_up(provider, request, &attempt, &auth, age, had_factor);
        if let Some(response) = self
            .send_follow_up(provider, request, &attempt, follow_up)
            .await
        {
            return response;
        }
        // A login through a discovery service was counted twice.
        for _ in 0..=usize::from(attempt.request.entity.is_some()) {
            self.sso
                .upstreams
                .login_limiter()
                .release(self.unshared_client_address());
        }
        let user_name = Some(auth.principal.name.as_str());
        self.sso
            .upstreams
            .record_login_result(provider, None, self.date());
        self.audit(
            AuditAction::AuthenticationEventTriggered,
            None,
            provider.name(),
        );
        self.audit(AuditAction::AuthenticationSuccess, user_name, message);
        if let Some(factor) = factor {
            let message = format!("{factor}, at {}", provider.name());
            self.audit(AuditAction::SecondFactorVerified, user_name, message);
        }
        self.store_idp_roles(provider, &auth.principal).await;
        let mut response = self.continue_after_first_factor(request, auth).await;
        set_cookie(&mut response, self.clear_backup_cookie());
        response
    }

    /// Redirects to the IdP again, or refuses the login. Returns `None` if no follow-up is needed.
    async fn send_follow_up(
        &self,
        provider: &UpstreamProvider,
        request: &LoginRequest,
        attempt: &UpstreamAttempt,
        follow_up: FollowUpRequest,
    ) -> Option<Response> {
        let mut next = attempt.clone();
        match follow_up {
            FollowUpRequest::NotNeeded => return None,
            FollowUpRequest::Contexts(contexts) => {
                (next.request.contexts, next.mfa_requested) = (contexts, true);
            }
            FollowUpRequest::FreshLogin if provider.can_force_authn() => next.request.force = true,
            FollowUpRequest::FreshLogin => {
                let detail = "enrolling a first second factor needs a fresh login, which this IdP cannot \
                     prove; give the user a bypass code, or see counts_as_fresh";
                let failure = UpstreamErrorKind::NotFresh.with_detail(detail);
                return Some(
                    self.render_upstream_failure(provider, request, attempt, failure, None),
                );
            }
        }
        Some(self.redirect_to_idp(provider, request, next).await)
    }

    /// Reevaluates an upstream login, because the login hook may have required a factor. Returns
    /// `None` if it can proceed.
    pub(in crate::sign_in::login) async fn recheck_upstream_login(
        &self,
        request: &LoginRequest,
        auth: &AuthenticatedLogin,
    ) -> Option<Response> {
        let login = auth.principal.login.upstream()?;
        let Some(provider) = self.sso.upstreams.find(&login.provider) else {
            return Some(self.render_login_form(request, None, ""));
        };
        let authn_request = UpstreamRequest {
            contexts: self
                .mfa_contexts(&provider, request, &auth.principal)
                .unwrap_or_default(),
            entity: self
                .open_remote_session(&login.logout_state)
                .and_then(|session| session.entity),
            force: auth.idp_requests.fresh_login,
            ..UpstreamRequest::default()
        };
        let attempt = UpstreamAttempt::with_request(authn_request, auth.idp_requests.factor);
        let now = self.sso.tickets.date_now();
        let age = login.authenticated_at.map(|date| now.saturating_sub(date));
        let follow_up = self.required_follow_up(&provider, request, &attempt, auth, age, false);
        self.send_follow_up(&provider, request, &attempt, follow_up)
            .await
    }

    /// Builds the login, with everything that the session stores about the external IdP.
    fn login_from_claims(
        &self,
        provider: &UpstreamProvider,
        attempt: &UpstreamAttempt,
        claims: &UpstreamClaims,
        user: UpstreamUser,
    ) -> AuthenticatedLogin {
        let handler = user.account.handler;
        let mut principal = to_principal(user.account);
        let authenticated_at = claims
            .authenticated_at
            .map(|date| u64::try_from(date.as_millisecond()).unwrap_or(0));
        let is_fresh = provider.is_fresh(&attempt.request, claims);
        let aliases = claims
            .aliases
            .iter()
            .cloned()
            .chain(self.attempt_alias(provider, &attempt.request.state));
        principal.login.method = LoginMethod::Upstream(Box::new(UpstreamLogin {
            provider: provider.name().to_owned(),
            authenticated_at,
            is_fresh,
            has_account: handler != UPSTREAM_HANDLER,
            has_factor: user.factor.is_some(),
            logout_state: self.seal_remote_session(&claims.session),
            aliases: aliases.collect(),
        }));
        // An attribute that several claims feed can be both unknown and present.
        for (name, cause) in user.unknown {
            principal
                .attributes
                .add(AttributeOrigin::Idp, &name, Err(cause));
        }
        for (name, values) in user.idp_attributes {
            principal
                .attributes
                .add(AttributeOrigin::Idp, &name, Ok(values));
        }
        if let Some(factor) = &user.factor {
            principal.login.set_factor(factor, FactorProof::Presented);
            if let Some(date) = authenticated_at.filter(|_| !is_fresh) {
                let tickets = &self.sso.tickets;
                principal.login.set_factor_time(
                    tickets
                        .now()
                        .saturating_sub(tickets.date_now().saturating_sub(date)),
                );
            }
        }
        fit_into_session(self.sso, &mut principal);
        if handler != UPSTREAM_HANDLER {
            self.sso.throttle.remember_name(principal.name.as_str());
        }
        let wishes = LoginOptions {
            remember_me: false,
            warn: cookies::has_warn_cookie(self.headers),
        };
        AuthenticatedLogin {
            idp_requests: IdpRequests {
                factor: attempt.mfa_requested,
                fresh_login: attempt.request.force,
            },
            ..self.start_login(principal, handler, wishes)
        }
    }

    /// Stores the user's operator roles, so that help desk checks see them while the user is logged
    /// out.
    async fn store_idp_roles(&self, provider: &UpstreamProvider, user: &User) {
        let granted = find_upstream_roles(user, &self.sso.config.load());
        if let Some(factors) = &self.sso.factors
            && let Err(error) = factors
                .store_upstream_roles(&user.name, provider.name(), &granted)
                .await
        {
            tracing::warn!(%error, "the roles that an IdP has granted were not stored; the next login tries again");
        }
    }

    /// Determines what is still missing, now that the user is known. `age` is the age of the login
    /// at the IdP in milliseconds. `had_factor` means that its second factor has expired.
    fn required_follow_up(
        &self,
        provider: &UpstreamProvider,
        request: &LoginRequest,
        attempt: &UpstreamAttempt,
        auth: &AuthenticatedLogin,
        age: Option<u64>,
        had_factor: bool,
    ) -> FollowUpRequest {
        let mut user = auth.principal.clone();
        self.mark_exemption(&mut user);
        let service = request.target.as_ref().map(|target| &*target.service);
        if self.missing_factors(service, &user).is_empty() || self.is_mfa_protected(&user.name) {
            return FollowUpRequest::NotNeeded;
        }
        // An unattended browser must not be enough to enroll a first factor.
        let too_old_to_enroll = !self.has_duo() && age.is_none_or(|age| age > MAX_LOGIN_AGE_MS);
        match self.mfa_contexts(provider, request, &user) {
            Some(contexts) if !attempt.mfa_requested => FollowUpRequest::Contexts(contexts),
            _ if (had_factor || too_old_to_enroll) && !attempt.request.force => {
                FollowUpRequest::FreshLogin
            }
            _ => FollowUpRequest::NotNeeded,
        }
    }
}

/// Formats the audit text of a login, including any missing attributes and the cause.
fn describe_login(
    provider: &UpstreamProvider,
    attempt: &UpstreamAttempt,
    claims: &UpstreamClaims,
    user: &UpstreamUser,
) -> String {
    let entity = attempt
        .request
        .entity
        .as_ref()
        .map(|entity| format!(" ({entity})"));
    let missing: Vec<&str> = user.unknown.iter().map(|(name, _)| name.as_str()).collect();
    let suffix = claims
        .incomplete
        .as_ref()
        .filter(|_| !missing.is_empty())
        .map(|cause| format!(", without {}: {cause}", missing.join(", ")));
    format!(
        "{}{}: accepted{}",
        provider.name(),
        entity.unwrap_or_default(),
        suffix.unwrap_or_default()
    )
}

fn build_trial_result(
    claims: UpstreamClaims,
    identity: Result<UpstreamUser, UpstreamError>,
) -> UpstreamTrial {
    let received = UpstreamTrial {
        sent: claims.attributes,
        context: claims.context,
        ..UpstreamTrial::default()
    };
    match identity {
        Ok(user) => UpstreamTrial {
            user: Some(user.account.principal.name.into()),
            account: (user.account.handler != UPSTREAM_HANDLER)
                .then(|| user.account.handler.to_owned()),
            attributes: [
                user.account.principal.attributes.into(),
                user.idp_attributes,
            ]
            .concat(),
            factor: user.factor,
            ..received
        },
        Err(UpstreamError { detail, user, .. }) => UpstreamTrial {
            failure: Some(match user {
                Some(user) => format!("{user}: {detail}"),
                None => detail,
            }),
            ..received
        },
    }
}
