//! Renders the redirect to Duo after the password, and the pages for its failures.
//!
//! In between, the [`attempt`](super::attempt) is a ticket whose id is sent as Duo's `state`. Any
//! node can therefore accept the callback, but only once, and only from the browser that submitted
//! the password.

use axum::response::Response;
use http::StatusCode;

use super::attempt::{DuoState, MAX_FAILURES, PendingMfa, store_mfa_attempt};
use super::mfa_prompt::render_mfa_prompt;
use super::pages::{mfa_help_link, origin_proof_cookie, render_login_form, render_ticket_error};
use super::request::{LoginRequest, form_action, seal_flow};
use crate::factors::MfaRecord;
use crate::factors::kinds::duo::client::{DuoApi, DuoError};
use crate::factors::metrics::DuoOutcome;
use crate::sign_in::gate::{duo_fails_open, missing_factors};
use crate::sign_in::refused_factor;
use crate::sign_in::request::{RequestContext, set_cookie};
use castor_audit::{AuditAction, RefusalDetails};
use castor_cluster::tickets::PreviousSession;
use castor_oidc::duo::MAX_STATE_CHARS;
use castor_services::factors::Factor;
use castor_web::headers::CspOptions;
use castor_web::pages::{
    DuoFailure, DuoPage, DuoRetry, ErrorPageKind, FactorFailure, FactorField, LoginFailure, Page,
};

/// Separates the attempt id in `state` from the sealed request, which never contains this
/// character.
pub(super) const SEPARATOR: char = '.';

/// A login on its way to or from Duo.
pub(super) struct DuoLogin<'a> {
    pub(super) request: &'a LoginRequest,
    pub(super) pending: PendingMfa,
    pub(super) record: &'a MfaRecord,
    /// The session to which the factor is added.
    pub(super) previous_session: Option<PreviousSession>,
}

pub(super) async fn check_duo_health(api: &DuoApi<'_>) -> Result<(), DuoError> {
    api.health_check().await.inspect_err(|error| {
        tracing::warn!(%error, "the health check of Duo has failed; run `castor doctor`");
    })
}

/// Stores the attempt, and renders the page that forwards to Duo. `user` is the user name at Duo.
pub(super) async fn render_duo_redirect(
    context: &RequestContext<'_>,
    mut login: DuoLogin<'_>,
    api: &DuoApi<'_>,
    user: String,
) -> Response {
    let request = login.request;
    let Some(execution) = seal_flow(context.sso, &request.flow) else {
        return context.error(ErrorPageKind::BadRequest);
    };
    let duo_state = DuoState {
        user,
        nonce: api.random_token(),
        execution,
        authn_method: context.client.authn_method.clone(),
        locale: context
            .client
            .locale
            .as_ref()
            .map(|tag| tag.as_str().into()),
    };
    login.pending.is_sealed = false;
    login.pending.duo = Some(duo_state.clone());
    let mut state = match store_mfa_attempt(context.sso, &login.pending).await {
        Ok(id) => format!("{id}{SEPARATOR}"),
        Err(error) => return render_ticket_error(context, error),
    };
    // Include the request, so that the service is still known if the attempt is lost.
    if state.len() + duo_state.execution.len() <= MAX_STATE_CHARS {
        state.push_str(&duo_state.execution);
    }
    context.sso.factors.count_duo(DuoOutcome::Redirected);
    let page = DuoPage::Forward(api.authorization_url(duo_state.prompt(), &state));
    context.page(
        StatusCode::OK,
        &Page::Duo(Box::new(page)),
        &CspOptions::default(),
    )
}

/// Returns whether the password alone is accepted while Duo is down.
///
/// *Security*: never for a user who has another acceptable factor. The attempt may have been
/// started for another service, and any client can narrow the requirement to Duo with
/// `authn_method`, so neither is trusted.
pub(super) fn may_skip_duo(context: &RequestContext<'_>, login: &DuoLogin<'_>) -> bool {
    let service = login.request.service();
    let missing = missing_factors(context, service, &login.pending.user.clone());
    let has_other_factor =
        context.client.authn_method.is_some() || login.record.can_satisfy(&missing);
    duo_fails_open(&context.sso.config.load(), service)
        && missing.contains(&Factor::Duo)
        && !(login.record.is_protected() && has_other_factor)
}

pub(super) async fn handle_duo_error(
    context: &RequestContext<'_>,
    login: DuoLogin<'_>,
    error: &DuoError,
) -> Response {
    let (failure, detail) = match error {
        DuoError::Down(detail) => (DuoFailure::Unreachable, detail),
        DuoError::Failed(detail) => (DuoFailure::ProtocolError, detail),
        DuoError::Denied(detail) => (DuoFailure::Denied, detail),
    };
    render_duo_failure(context, login, failure, detail).await
}

/// Audits the failure, and renders a page on which the user can retry or choose another factor.
pub(super) async fn render_duo_failure(
    context: &RequestContext<'_>,
    login: DuoLogin<'_>,
    failure: DuoFailure,
    detail: &str,
) -> Response {
    let (request, mut pending) = (login.request, login.pending);
    let reason = refused_factor::audit_reason(FactorFailure::Duo(failure));
    let message = format!("{}: {detail}", Factor::Duo.id());
    let cause = RefusalDetails::new(reason, request.service_address()).with_detail(detail);
    context.audit_refusal(
        AuditAction::SecondFactorFailed,
        Some(pending.user.name.as_str()),
        message,
        cause,
    );
    context.sso.factors.count_duo(match failure {
        DuoFailure::Denied => DuoOutcome::Denied,
        DuoFailure::Unreachable => DuoOutcome::Down,
        DuoFailure::ProtocolError | DuoFailure::MissingUserName => DuoOutcome::Failed,
    });
    pending.tries += 1;
    if pending.tries >= MAX_FAILURES {
        return render_login_form(
            context,
            request,
            Some(LoginFailure::Expired),
            pending.user.name.as_str(),
        );
    }
    if login.record.can_satisfy(&pending.factors()) {
        let failure = (FactorFailure::Duo(failure), FactorField::Code);
        return render_mfa_prompt(context, request, pending, login.record, Some(failure)).await;
    }
    pending.is_sealed = false;
    let attempt = match store_mfa_attempt(context.sso, &pending).await {
        Ok(attempt) => attempt,
        Err(error) => return render_ticket_error(context, error),
    };
    let Some(execution) = seal_flow(context.sso, &request.flow) else {
        return context.error(ErrorPageKind::BadRequest);
    };
    let cookie = origin_proof_cookie(context.headers, &execution, None);
    let page = DuoPage::Failed(DuoRetry {
        execution,
        action: form_action(context, &request.flow),
        attempt,
        failure,
        reference: castor_audit::reference(&context.client.request_id),
        help: mfa_help_link(&context.sso.config.load()),
    });
    let csp = CspOptions {
        any_form_action: request.target.is_some(),
        ..CspOptions::default()
    };
    let mut response = context.page(failure.status(), &Page::Duo(Box::new(page)), &csp);
    set_cookie(&mut response, cookie);
    response
}
