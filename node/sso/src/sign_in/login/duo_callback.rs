//! Handles the return from Duo at `GET /duo`.

use axum::response::Response;

use super::attempt::{
    DuoState, PendingMfa, has_completed_mfa, load_mfa_record, login_from_attempt, step_up_session,
    take_mfa_attempt,
};
use super::duo::{DuoLogin, SEPARATOR, handle_duo_error};
use super::pages::{render_login_form, render_ticket_error};
use super::request::restore_login_request;
use super::reset;
use super::single_sign_on::{handle_missing_attempt, reuse_concurrent_session};
use super::steps::complete_login;
use crate::factors::kinds::duo::client::{DuoApi, DuoError};
use crate::factors::metrics::DuoOutcome;
use crate::sign_in::request::{ClientInfo, HttpRequest, RequestContext};
use castor_audit::AuditAction;
use castor_config::DuoConfig;
use castor_oidc::duo::sanitize_for_log;
use castor_services::factors::Factor;
use castor_util::boxed;
use castor_web::form::Form;
use castor_web::language::LocaleTag;
use castor_web::pages::{ErrorPageKind, LoginFailure};

/// Handles `GET /duo`.
#[boxed]
pub async fn handle_duo_callback(http: HttpRequest) -> Response {
    let context = http.context();
    if !context.sso.config.load().factors.duo.is_enabled() {
        return context.error(ErrorPageKind::NotFound);
    }
    let query = http.query().unwrap_or_default();
    let state = query_parameter(&query, "state").unwrap_or_default();
    if let Some(challenge) = state.strip_prefix(reset::DUO_STATE_PREFIX) {
        return reset::handle_duo_callback(
            &context,
            challenge,
            query_parameter(&query, "duo_code"),
        )
        .await;
    }
    let (id, execution) = state.rsplit_once(SEPARATOR).unwrap_or_default();
    let attempt = match take_mfa_attempt(&context, id).await {
        Ok(attempt) => attempt.and_then(|(_, mut pending)| Some((pending.duo.take()?, pending))),
        Err(error) => return render_ticket_error(&context, error),
    };
    let Some((duo_state, pending)) = attempt else {
        return restart_duo_login(&context, execution).await;
    };
    // The redirect URI is fixed, so restore the parameters of the original request.
    let client = ClientInfo {
        authn_method: duo_state.authn_method.clone(),
        locale: duo_state.locale.as_deref().and_then(LocaleTag::parse),
        ..context.client.clone()
    };
    let context = RequestContext {
        client: &client,
        ..context
    };
    complete_duo_login(&context, &query, &duo_state, pending).await
}

async fn complete_duo_login(
    context: &RequestContext<'_>,
    query: &Form,
    duo_state: &DuoState,
    pending: PendingMfa,
) -> Response {
    let request = match restore_login_request(context, &duo_state.execution) {
        Ok(request) => request,
        Err(refusal) => return *refusal,
    };
    if has_completed_mfa(context, &request, &pending).await
        && let Some(response) =
            reuse_concurrent_session(context, &request, pending.user.name.as_str()).await
    {
        return response;
    }
    let previous_session = step_up_session(context, &request, &pending).await;
    if pending.is_step_up && previous_session.is_none() {
        return render_login_form(context, &request, None, "");
    }
    let record = match load_mfa_record(context, &pending.user.name) {
        Ok(record) => record,
        Err(refusal) => return *refusal,
    };
    let config = context.sso.config.load_full();
    let Some(api) = context.sso.factors.duo(&config, &context.sso.outbound) else {
        return context.error(ErrorPageKind::NotFound);
    };
    let login = DuoLogin {
        request: &request,
        pending,
        record: &record,
        previous_session,
    };
    let method = match verify_callback(&api, query, duo_state).await {
        Ok(method) => method,
        Err(error) => return handle_duo_error(context, login, &error).await,
    };
    let Some(mut auth) = login_from_attempt(context.sso, &login.pending, previous_session) else {
        return render_login_form(context, &request, Some(LoginFailure::Expired), "");
    };
    let message = format!("{} as {}: {method}", Factor::Duo.id(), duo_state.user);
    context.audit(
        AuditAction::SecondFactorVerified,
        Some(login.pending.user.name.as_str()),
        message,
    );
    context.sso.factors.count_duo(DuoOutcome::Allowed);
    auth.principal
        .login
        .set_duo_factor(&config.factors.duo.id, DuoConfig::ID);
    complete_login(context, &request, auth).await
}

/// Handles a callback without an attempt. If the user pressed the back button, the browser already
/// has a session; otherwise it gets the login form.
async fn restart_duo_login(context: &RequestContext<'_>, execution: &str) -> Response {
    match restore_login_request(context, execution) {
        Ok(request) => handle_missing_attempt(context, &request).await,
        Err(refusal) => *refusal,
    }
}

/// Exchanges the code in the callback, or converts its error parameters.
async fn verify_callback(
    api: &DuoApi<'_>,
    query: &Form,
    duo_state: &DuoState,
) -> Result<String, DuoError> {
    if let Some(code) = query_parameter(query, "duo_code") {
        return api.exchange_code(code, duo_state.prompt()).await;
    }
    let [error, description] = ["error", "error_description"]
        .map(|name| sanitize_for_log(query_parameter(query, name).unwrap_or_default()));
    let detail = format!("the browser brings error={error}, error_description={description}");
    Err(match error.as_str() {
        "access_denied" => DuoError::Denied(detail),
        _ => DuoError::Failed(detail),
    })
}

fn query_parameter<'q>(query: &'q Form, name: &'static str) -> Option<&'q str> {
    query.single(name).ok().flatten()
}
