//! Redirects a user to Duo after the password, and handles the callback at `GET /duo`.
//!
//! In between, the [`attempt`](super::attempt) is a ticket whose id is sent as Duo's `state`. Any
//! node can therefore accept the callback, but only once, and only from the browser that submitted
//! the password.

use axum::response::Response;
use castor_config::DuoConfig;
use castor_oidc::duo::{DuoPrompt, MAX_STATE_CHARS, sanitize_for_log};
use http::StatusCode;

use super::LoginRequest;
use super::attempt::{DuoState, MAX_FAILURES, PendingMfa};
use crate::factors::MfaRecord;
use crate::factors::kinds::duo::client::{DuoApi, DuoError};
use crate::factors::metrics::DuoOutcome;
use crate::sign_in::refused_factor;
use crate::sign_in::request::{ClientInfo, HttpRequest, RequestContext, set_cookie};
use castor_audit::{AuditAction, RefusalDetails};
use castor_cluster::tickets::PreviousSession;
use castor_services::RegisteredService;
use castor_services::duo::{DuoOutageMode, DuoPolicy};
use castor_services::factors::Factor;
use castor_user::attributes;
use castor_util::boxed;
use castor_web::flow::FlowState;
use castor_web::form::Form;
use castor_web::headers::CspOptions;
use castor_web::language::LocaleTag;
use castor_web::pages::{
    DuoFailure, DuoPage, DuoRetry, ErrorPageKind, FactorFailure, FactorField, LoginFailure, Page,
};

/// Separates the attempt id in `state` from the sealed request, which never contains this
/// character.
const SEPARATOR: char = '.';

/// A login on its way to or from Duo.
pub(super) struct DuoLogin<'a> {
    pub(super) request: &'a LoginRequest,
    pub(super) pending: PendingMfa,
    pub(super) record: &'a MfaRecord,
    /// The session to which the factor is added.
    pub(super) earlier: Option<PreviousSession>,
}

/// Handles `GET /duo`.
#[boxed]
pub async fn handle_callback(http: HttpRequest) -> Response {
    let context = http.context();
    if !context.sso.config.load().factors.duo.is_enabled() {
        return context.error(ErrorPageKind::NotFound);
    }
    let query = http.query().unwrap_or_default();
    let state = query_parameter(&query, "state").unwrap_or_default();
    let (id, execution) = state.rsplit_once(SEPARATOR).unwrap_or_default();
    let attempt = match context.take_mfa_attempt(id).await {
        Ok(attempt) => attempt.and_then(|(_, mut pending)| Some((pending.duo.take()?, pending))),
        Err(error) => return context.render_ticket_error(error),
    };
    let Some((duo_state, pending)) = attempt else {
        return context.restart_duo_login(execution).await;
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
    context
        .complete_duo_login(&query, &duo_state, pending)
        .await
}

fn query_parameter<'q>(query: &'q Form, name: &'static str) -> Option<&'q str> {
    query.single(name).ok().flatten()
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

impl DuoState {
    fn prompt(&self) -> DuoPrompt<'_> {
        DuoPrompt {
            user: &self.user,
            nonce: &self.nonce,
        }
    }
}

impl RequestContext<'_> {
    /// Redirects the browser to Duo, or applies the failure mode if the health check fails.
    pub(super) async fn redirect_to_duo(&self, mut login: DuoLogin<'_>) -> Response {
        let config = self.sso.config.load_full();
        let factors = self.sso.factors.as_ref();
        let Some(api) = factors.and_then(|factors| factors.duo(&config, &self.sso.outbound)) else {
            return self.error(ErrorPageKind::NotReady);
        };
        let (request, duo) = (login.request, &config.factors.duo);
        let Some(user) = login.pending.duo_user_name(duo.user_attribute.as_deref()) else {
            let detail = "the user has no Duo user name";
            return self
                .render_duo_failure(login, DuoFailure::MissingUserName, detail)
                .await;
        };
        if request.duo_policy().effective_failure_mode(duo) != DuoOutageMode::Unchecked
            && let Err(error) = api.health_check().await
        {
            tracing::warn!(%error, "the health check of Duo has failed; run `castor doctor`");
            if matches!(error, DuoError::Down(_)) && self.may_skip_duo(&login) {
                return self.continue_without_duo(login, &error).await;
            }
            return self.handle_duo_error(login, &error).await;
        }
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        let duo_state = DuoState {
            user,
            nonce: api.random_token(),
            execution,
            authn_method: self.client.authn_method.clone(),
            locale: self.client.locale.as_ref().map(|tag| tag.as_str().into()),
        };
        login.pending.is_sealed = false;
        login.pending.duo = Some(duo_state.clone());
        let mut state = match self.store_mfa_attempt(&login.pending).await {
            Ok(id) => format!("{id}{SEPARATOR}"),
            Err(error) => return self.render_ticket_error(error),
        };
        // Include the request, so that the service is still known if the attempt is lost.
        if state.len() + duo_state.execution.len() <= MAX_STATE_CHARS {
            state.push_str(&duo_state.execution);
        }
        self.count_duo(DuoOutcome::Redirected);
        let page = DuoPage::Forward(api.authorization_url(duo_state.prompt(), &state));
        self.page(
            StatusCode::OK,
            &Page::Duo(Box::new(page)),
            &CspOptions::default(),
        )
    }

    async fn complete_duo_login(
        &self,
        query: &Form,
        duo_state: &DuoState,
        pending: PendingMfa,
    ) -> Response {
        let request = match self.restore_login_request(&duo_state.execution) {
            Ok(request) => request,
            Err(refusal) => return *refusal,
        };
        if self.has_completed_mfa(&request, &pending).await
            && let Some(response) = self
                .reuse_concurrent_session(&request, pending.user.name.as_str())
                .await
        {
            return response;
        }
        let earlier = self.step_up_session(&request, &pending).await;
        if pending.is_step_up && earlier.is_none() {
            return self.render_login_form(&request, None, "");
        }
        let (factors, record) = match self.load_mfa_record(&pending.user.name) {
            Ok(loaded) => loaded,
            Err(refusal) => return *refusal,
        };
        let config = self.sso.config.load_full();
        let Some(api) = factors.duo(&config, &self.sso.outbound) else {
            return self.error(ErrorPageKind::NotFound);
        };
        let login = DuoLogin {
            request: &request,
            pending,
            record: &record,
            earlier,
        };
        let method = match verify_callback(&api, query, duo_state).await {
            Ok(method) => method,
            Err(error) => return self.handle_duo_error(login, &error).await,
        };
        let Some(mut auth) = self.login_from_attempt(&login.pending, earlier) else {
            return self.render_login_form(&request, Some(LoginFailure::Expired), "");
        };
        let message = format!("{} as {}: {method}", Factor::Duo.id(), duo_state.user);
        self.audit(
            AuditAction::SecondFactorVerified,
            Some(login.pending.user.name.as_str()),
            message,
        );
        self.count_duo(DuoOutcome::Allowed);
        auth.principal
            .login
            .set_duo(&config.factors.duo.id, DuoConfig::ID);
        self.complete_login(&request, auth).await
    }

    /// Restores the original login request. If it cannot be opened, returns a request without a
    /// service.
    pub(super) fn restore_login_request(
        &self,
        execution: &str,
    ) -> Result<LoginRequest, Box<Response>> {
        let tickets = &self.sso.tickets;
        // No age limit: the attempt has its own, and a request is not a credential.
        let flow = FlowState::open(execution, &tickets.keyring(), tickets.now(), u64::MAX);
        let request = self.resolve_login_request(flow.unwrap_or_default(), false);
        request.map_err(|refusal| Box::new(self.refuse_login(&refusal)))
    }

    /// Handles a callback without an attempt. After the back button, the browser already has a
    /// session; otherwise it gets the login form.
    async fn restart_duo_login(&self, execution: &str) -> Response {
        match self.restore_login_request(execution) {
            Ok(request) => self.handle_missing_attempt(&request).await,
            Err(refusal) => *refusal,
        }
    }

    /// Returns whether the password alone is accepted while Duo is down.
    ///
    /// *Security*: never for a user who has another acceptable factor. The attempt may have been
    /// started for another service, and any client can narrow the requirement to Duo with
    /// `authn_method`, so neither is trusted.
    fn may_skip_duo(&self, login: &DuoLogin<'_>) -> bool {
        let service = login.request.service();
        let missing = self.missing_factors(service, &login.pending.user.clone());
        let has_other = self.client.authn_method.is_some() || login.record.can_satisfy(&missing);
        self.duo_fails_open(service)
            && missing.contains(&Factor::Duo)
            && !(login.record.is_protected() && has_other)
    }

    /// Completes the login with a Duo waiver, as the failure mode allows.
    async fn continue_without_duo(&self, login: DuoLogin<'_>, error: &DuoError) -> Response {
        let request = login.request;
        let Some(mut auth) = self.login_from_attempt(&login.pending, login.earlier) else {
            return self.render_login_form(request, Some(LoginFailure::Expired), "");
        };
        let principal = &mut auth.principal;
        if let Some(service) = request.service() {
            principal
                .login
                .add_duo_waiver(service.id, self.sso.tickets.now());
        }
        let message = format!(
            "without Duo for {}: {error}",
            request.service_address().unwrap_or("-")
        );
        self.audit(
            AuditAction::SecondFactorBypassed,
            Some(principal.name.as_str()),
            message,
        );
        self.count_duo(DuoOutcome::Bypassed);
        self.complete_login(request, auth).await
    }

    async fn handle_duo_error(&self, login: DuoLogin<'_>, error: &DuoError) -> Response {
        let (failure, detail) = match error {
            DuoError::Down(detail) => (DuoFailure::Unreachable, detail),
            DuoError::Failed(detail) => (DuoFailure::ProtocolError, detail),
            DuoError::Denied(detail) => (DuoFailure::Denied, detail),
        };
        self.render_duo_failure(login, failure, detail).await
    }

    /// Audits the failure, and renders a page on which the user can retry or choose another factor.
    async fn render_duo_failure(
        &self,
        login: DuoLogin<'_>,
        failure: DuoFailure,
        detail: &str,
    ) -> Response {
        let (request, mut pending) = (login.request, login.pending);
        let reason = refused_factor::audit_reason(FactorFailure::Duo(failure));
        let message = format!("{}: {detail}", Factor::Duo.id());
        let cause = RefusalDetails::new(reason, request.service_address()).with_detail(detail);
        self.audit_refusal(
            AuditAction::SecondFactorFailed,
            Some(pending.user.name.as_str()),
            message,
            cause,
        );
        self.count_duo(match failure {
            DuoFailure::Denied => DuoOutcome::Denied,
            DuoFailure::Unreachable => DuoOutcome::Down,
            DuoFailure::ProtocolError | DuoFailure::MissingUserName => DuoOutcome::Failed,
        });
        pending.tries += 1;
        if pending.tries >= MAX_FAILURES {
            return self.render_login_form(
                request,
                Some(LoginFailure::Expired),
                pending.user.name.as_str(),
            );
        }
        if login.record.can_satisfy(&pending.factors()) {
            let failure = (FactorFailure::Duo(failure), FactorField::Code);
            return self
                .render_mfa_prompt(request, pending, login.record, Some(failure))
                .await;
        }
        pending.is_sealed = false;
        let attempt = match self.store_mfa_attempt(&pending).await {
            Ok(attempt) => attempt,
            Err(error) => return self.render_ticket_error(error),
        };
        let Some(execution) = self.seal_flow(&request.flow) else {
            return self.error(ErrorPageKind::BadRequest);
        };
        let cookie = self.origin_proof_cookie(&execution, None);
        let page = DuoPage::Failed(DuoRetry {
            execution,
            action: self.form_action(&request.flow),
            attempt,
            failure,
            reference: castor_audit::reference(&self.client.request_id),
            help: self.mfa_help_link(),
        });
        let needs = CspOptions {
            any_form_action: request.target.is_some(),
            ..CspOptions::default()
        };
        let mut response = self.page(failure.status(), &Page::Duo(Box::new(page)), &needs);
        set_cookie(&mut response, cookie);
        response
    }

    fn count_duo(&self, outcome: DuoOutcome) {
        if let Some(factors) = &self.sso.factors {
            factors.count_duo(outcome);
        }
    }
}

impl LoginRequest {
    fn service(&self) -> Option<&RegisteredService> {
        self.target.as_ref().map(|target| &*target.service)
    }

    /// Returns the Duo policy of the requested service.
    pub(super) fn duo_policy(&self) -> DuoPolicy {
        let policy = self.service().map(|service| service.factors.duo.clone());
        policy.unwrap_or_default()
    }
}

impl PendingMfa {
    /// Returns the first value of `attribute`, or the user name if no attribute is configured.
    fn duo_user_name(&self, attribute: Option<&str>) -> Option<String> {
        let name = match attribute {
            Some(attribute) => attributes::get(&self.user.attributes, attribute)?
                .first()?
                .as_str(),
            None => self.user.name.as_str(),
        };
        (!name.is_empty()).then(|| name.to_owned())
    }
}
