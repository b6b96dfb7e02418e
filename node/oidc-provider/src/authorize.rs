//! The authorization endpoint, `/oidc/oidcAuthorize`.
//!
//! Until the client and its redirect URI are validated, errors are shown on an error page, so that
//! the endpoint is not an open redirector. Later errors are returned to the client.

use axum::Extension;
use axum::response::Response;
use castor_oidc::authorization::{
    AuthorizationError, AuthorizationRequest, ClientCallback, parse_request,
};
use castor_oidc::jws::{JwtKind, verify};
use http::StatusCode;

use crate::OidcServer;
use crate::client::find_client;
use crate::keys::public_jwks;
use crate::request::PendingAuthorization;
use crate::request::redirect_to_login;
use crate::request::send_response;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_services::RegisteredService;
use castor_services::oidc::{AllowedGrant, ClientAuthMethod};
use castor_sso::sign_in::OIDC_FEATURE;
use castor_sso::sign_in::login::{
    ConsentResponse, login_with_cookie, refuse_login, resolve_login_request,
};
use castor_sso::sign_in::request::{ClientInfo, HttpRequest, RequestContext};
use castor_sso::sign_in::target::{LoginRefusal, check_service_access};
use castor_web::cookies::SessionCookie;
use castor_web::form::{self, Form};
use castor_web::language::LocaleTag;
use castor_web::pages::ErrorPageKind;

/// Handles `GET /oidc/oidcAuthorize`.
pub(crate) async fn get(Extension(oidc): Extension<OidcServer>, request: HttpRequest) -> Response {
    let context = request.context();
    match request.query() {
        Ok(query) => oidc.authorize(&context, &query).await,
        Err(error) => refuse_login(&context, &error.into()),
    }
}

/// Handles `POST /oidc/oidcAuthorize`.
pub(crate) async fn post(
    Extension(oidc): Extension<OidcServer>,
    mut request: HttpRequest,
) -> Response {
    let body = request.take_body();
    let context = request.context();
    let limit = context.sso.config.load().http.max_body.0;
    let Some(body) = form::read_body(body, limit).await else {
        return context.error_with_status(StatusCode::PAYLOAD_TOO_LARGE, ErrorPageKind::BadRequest);
    };
    match Form::parse(&body) {
        Ok(form) => oidc.authorize(&context, &form).await,
        Err(error) => refuse_login(&context, &error.into()),
    }
}

/// Returns the client info with the first available language of `ui_locales`. The `locale`
/// parameter takes precedence.
pub(crate) fn apply_ui_locales<'a>(
    context: &RequestContext<'_>,
    ui_locales: impl Iterator<Item = &'a str>,
) -> ClientInfo {
    let renderer = context.sso.web.renderer();
    let is_available = |requested: &LocaleTag| {
        let mut languages = renderer.messages.languages();
        languages.any(|tag| tag.language() == requested.language())
    };
    let mut requested = ui_locales.filter_map(LocaleTag::parse);
    let locale = context.client.locale.clone();
    ClientInfo {
        locale: locale.or_else(|| requested.find(is_available)),
        ..context.client.clone()
    }
}

impl OidcServer {
    async fn authorize(&self, context: &RequestContext<'_>, params: &Form) -> Response {
        let (callback, request) = match parse_request(params.iter()) {
            Ok(parsed) => parsed,
            Err(error) => {
                let message = format!("OpenID Connect: {error}");
                return refuse_login(context, &LoginRefusal::Malformed(message));
            }
        };
        let service = match find_client(context, &callback) {
            Ok(service) => service,
            Err(refusal) => return refuse_login(context, &refusal),
        };
        context.use_service_theme(&service);
        if let Err(refusal) = check_service_access(context, &callback.redirect_uri, &service) {
            return refuse_login(context, &refusal);
        }
        if !context.sso.accepts_logins() {
            return context.error(ErrorPageKind::NotReady);
        }
        let request = request.and_then(|request| self.check_request(context, &service, request));
        match request {
            Ok(request) => {
                let client =
                    apply_ui_locales(context, request.ui_locales.iter().map(String::as_str));
                let context = RequestContext {
                    client: &client,
                    ..*context
                };
                self.continue_login(&context, callback, request).await
            }
            Err(error) => {
                let id = &callback.client_id;
                let message = match error {
                    AuthorizationError::Server => {
                        "there is no signing key for it: run castor oidc keys init".to_owned()
                    }
                    error => error.to_string(),
                };
                tracing::warn!(client = id, "a login was refused: {message}");
                let details = RefusalDetails::new(RefusalReason::MalformedRequest, Some(id))
                    .with_detail(&message);
                let action = AuditAction::ServiceAccessEnforcementTriggered;
                context.audit_refusal(action, None, format!("{id}: {message}"), details);
                send_response(context, &callback, &service.name, Err(error))
            }
        }
    }

    /// Checks a request against the client's service definition.
    fn check_request(
        &self,
        context: &RequestContext<'_>,
        service: &RegisteredService,
        request: AuthorizationRequest,
    ) -> Result<AuthorizationRequest, AuthorizationError> {
        // A node of an older release could not redeem the code.
        if !context.sso.replica.all_support_format(OIDC_FEATURE) {
            return Err(AuthorizationError::TemporarilyUnavailable);
        }
        let settings = service
            .oidc
            .as_ref()
            .ok_or(AuthorizationError::UnauthorizedClient)?;
        if !settings.grants.contains(&AllowedGrant::AuthorizationCode) {
            return Err(AuthorizationError::UnauthorizedClient);
        }
        if matches!(settings.auth_method, ClientAuthMethod::Public)
            && request.code_challenge.is_none()
        {
            return Err(AuthorizationError::MissingChallenge);
        }
        if settings.select_audiences(&[], &request.resources).is_none() {
            return Err(AuthorizationError::InvalidTarget);
        }
        // Without a signing key, fail before the user enters a password.
        if request.is_openid()
            && settings.allows_openid
            && !self.can_sign(settings.signing_key_kind)
        {
            return Err(AuthorizationError::Server);
        }
        Ok(request)
    }

    /// Uses the browser's SSO session if possible, and otherwise redirects to the login page.
    async fn continue_login(
        &self,
        context: &RequestContext<'_>,
        callback: ClientCallback,
        mut request: AuthorizationRequest,
    ) -> Response {
        if let Some(hint) = request.id_token_hint.take() {
            let keys = public_jwks(&self.keys.load());
            let hint = verify(&hint, JwtKind::IdToken, &keys).ok();
            let subject = hint.as_ref().and_then(|claims| claims.string("sub").ok()?);
            request.claims.subject = subject.map(str::to_owned).or(request.claims.subject);
        }
        let passive = request.prompt.none;
        let pending = PendingAuthorization {
            callback,
            force: request.prompt.login,
            request,
            received_at: context.sso.replica.now(),
        };
        let Some(flow) = pending.into_flow(context) else {
            let message = "OpenID Connect: the request is too long".to_owned();
            return refuse_login(context, &LoginRefusal::Malformed(message));
        };
        if matches!(context.read_session_cookie(), SessionCookie::Session { .. }) && !flow.renew {
            return match resolve_login_request(context, flow, passive) {
                Ok(login) => login_with_cookie(context, &login, ConsentResponse::NotPrompted).await,
                Err(refusal) => refuse_login(context, &refusal),
            };
        }
        // Browsers may withhold the cookie from a cross-site POST, but they send it to the login
        // page.
        redirect_to_login(context, &flow, passive)
    }
}
