//! Redirects a user to an external IdP: to log in, or again for a second factor or a fresh login.

use axum::response::Response;

use super::attempt::{attempt_cookie, attempt_cookie_value, digest};
use super::authenticated::AuthenticatedLogin;
use super::idp_attempt::{
    BACKUP_COOKIE, BACKUP_LIFETIME_SECS, MAX_BACKUP_BYTES, UpstreamAttempt, prepare_idp_request,
};
use super::idp_failure::render_upstream_failure;
use super::methods::{offered_providers, offers_password, requires_fresh_login};
use super::pages::render_login_form;
use super::request::{LoginRequest, MethodSelection, seal_flow};
use crate::factors::record::MAX_LOGIN_AGE_MS;
use crate::sign_in::gate::{has_duo, mark_exemption, missing_factors, principal_for_request};
use crate::sign_in::idp::{
    LOGGED_OUT_COOKIE, clear_logged_out_cookie, open_remote_session, provider_title, send_browser,
};
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_cluster::tickets::Session;
use castor_upstream::{UpstreamErrorKind, UpstreamProvider, UpstreamRequest};
use castor_user::User;
use castor_web::cookies;

/// What has to be requested from the IdP in a second round.
pub(super) enum FollowUpRequest {
    NotNeeded,
    /// One of these authentication contexts.
    Contexts(Vec<String>),
    FreshLogin,
}

/// Redirects to an IdP if there is nothing to choose, and otherwise renders the login page.
pub(super) async fn prompt_for_login(
    context: &RequestContext<'_>,
    request: &LoginRequest,
) -> Response {
    let offered = offered_providers(context.sso, request);
    let automatic = match offered.as_slice() {
        [only] if !offers_password(&context.sso.config.load(), request, 1) => Some(only),
        providers => providers
            .iter()
            .find(|provider| provider.settings.automatic),
    };
    let has_logged_out = cookies::values(context.headers, LOGGED_OUT_COOKIE)
        .next()
        .is_some();
    match automatic.filter(|_| request.selection == MethodSelection::IfNeeded && !has_logged_out) {
        Some(provider) => {
            redirect_to_idp(context, provider, request, UpstreamAttempt::default()).await
        }
        None => render_login_form(context, request, None, ""),
    }
}

/// Redirects to the session's IdP for a missing second factor, if the IdP can provide one.
pub(super) async fn step_up_at_idp(
    context: &RequestContext<'_>,
    login_request: &LoginRequest,
    session: &Session,
) -> Option<Response> {
    let user = principal_for_request(context, &session.tgt.principal);
    let provider = context.sso.upstreams.find(user.login.provider()?)?;
    let request = UpstreamRequest {
        contexts: mfa_contexts(context, &provider, login_request, &user)?,
        entity: open_remote_session(&context.sso.tickets, &user.login.upstream()?.logout_state)
            .and_then(|remote| remote.entity),
        ..UpstreamRequest::default()
    };
    let attempt = UpstreamAttempt {
        request,
        mfa_requested: true,
        ..UpstreamAttempt::default()
    };
    Some(redirect_to_idp(context, &provider, login_request, attempt).await)
}

/// Reevaluates an upstream login, because the login hook may have required a factor. Returns
/// `None` if it can proceed.
pub(super) async fn recheck_upstream_login(
    context: &RequestContext<'_>,
    request: &LoginRequest,
    auth: &AuthenticatedLogin,
) -> Option<Response> {
    let login = auth.principal.login.upstream()?;
    let Some(provider) = context.sso.upstreams.find(&login.provider) else {
        return Some(render_login_form(context, request, None, ""));
    };
    let authn_request = UpstreamRequest {
        contexts: mfa_contexts(context, &provider, request, &auth.principal).unwrap_or_default(),
        entity: open_remote_session(&context.sso.tickets, &login.logout_state)
            .and_then(|session| session.entity),
        force: auth.idp_requests.fresh_login,
        ..UpstreamRequest::default()
    };
    let attempt = UpstreamAttempt::with_request(authn_request, auth.idp_requests.factor);
    let now = context.sso.tickets.wall_now();
    let age = login.authenticated_at.map(|date| now.millis_since(date));
    let follow_up = required_follow_up(context, &provider, request, &attempt, auth, age, false);
    send_follow_up(context, &provider, request, &attempt, follow_up).await
}

/// Determines what is still missing, now that the user is known. `age` is the age of the login
/// at the IdP in milliseconds. `had_factor` means that its second factor has expired.
pub(super) fn required_follow_up(
    context: &RequestContext<'_>,
    provider: &UpstreamProvider,
    request: &LoginRequest,
    attempt: &UpstreamAttempt,
    auth: &AuthenticatedLogin,
    age: Option<u64>,
    had_factor: bool,
) -> FollowUpRequest {
    let mut user = auth.principal.clone();
    mark_exemption(context, &mut user);
    let service = request.service();
    if missing_factors(context, service, &user).is_empty()
        || context.sso.factors.is_protected(&user.name)
    {
        return FollowUpRequest::NotNeeded;
    }
    // An unattended browser must not be enough to enroll a first factor.
    let too_old_to_enroll =
        !has_duo(&context.sso.config.load()) && age.is_none_or(|age| age > MAX_LOGIN_AGE_MS);
    match mfa_contexts(context, provider, request, &user) {
        Some(contexts) if !attempt.mfa_requested => FollowUpRequest::Contexts(contexts),
        _ if (had_factor || too_old_to_enroll) && !attempt.request.force => {
            FollowUpRequest::FreshLogin
        }
        _ => FollowUpRequest::NotNeeded,
    }
}

/// Redirects to the IdP again, or refuses the login. Returns `None` if no follow-up is needed.
pub(super) async fn send_follow_up(
    context: &RequestContext<'_>,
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
            return Some(render_upstream_failure(
                context, provider, request, attempt, failure, None,
            ));
        }
    }
    Some(redirect_to_idp(context, provider, request, next).await)
}

/// Redirects the browser to an IdP. `attempt` carries over the state of a previous attempt.
pub(super) async fn redirect_to_idp(
    context: &RequestContext<'_>,
    provider: &UpstreamProvider,
    request: &LoginRequest,
    mut attempt: UpstreamAttempt,
) -> Response {
    let cookie = attempt_cookie_value(context);
    if !attempt.mfa_requested {
        let mut anonymous = User::default();
        mark_exemption(context, &mut anonymous);
        attempt.request.contexts =
            mfa_contexts(context, provider, request, &anonymous).unwrap_or_default();
        attempt.mfa_requested = !attempt.request.contexts.is_empty();
    }
    attempt.request.force |= requires_fresh_login(&context.sso.tickets, request, provider);
    attempt.request.secret = hex::encode(context.sso.rng.bytes::<32>());
    attempt.request.started_at = context.sso.tickets.wall_now();
    attempt.provider = provider.name().to_owned();
    attempt.flow = seal_flow(context.sso, &request.flow).unwrap_or_default();
    attempt.locale = context
        .client
        .locale
        .as_ref()
        .map(|tag| tag.as_str().to_owned());
    attempt
        .authn_method
        .clone_from(&context.client.authn_method);
    attempt.browser = digest(&cookie);
    match prepare_idp_request(context, provider, &mut attempt).await {
        Ok(message) => {
            context.sso.upstreams.record_login_start(provider);
            let mut response = send_browser(context, message, &provider_title(context, provider));
            set_cookie(&mut response, attempt_cookie(&cookie));
            set_cookie(&mut response, clear_logged_out_cookie(context.headers));
            let backup = format!("{}.{}", digest(&attempt.request.state), attempt.flow);
            let backup = (backup.len() <= MAX_BACKUP_BYTES).then_some(backup);
            set_cookie(
                &mut response,
                backup.and_then(|value| {
                    cookies::host_cookie(BACKUP_COOKIE, &value, Some(BACKUP_LIFETIME_SECS))
                }),
            );
            response
        }
        Err(failure) => {
            render_upstream_failure(context, provider, request, &attempt, failure, None)
        }
    }
}

/// Returns the authentication contexts with which the IdP could meet the MFA requirement. Users
/// with a local factor use that instead.
fn mfa_contexts(
    context: &RequestContext<'_>,
    provider: &UpstreamProvider,
    request: &LoginRequest,
    user: &User,
) -> Option<Vec<String>> {
    let service = request.service();
    let contexts = provider.contexts_for(&missing_factors(context, service, user));
    (!contexts.is_empty() && !context.sso.factors.is_protected(&user.name)).then_some(contexts)
}
