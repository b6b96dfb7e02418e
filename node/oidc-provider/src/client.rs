//! Identifies and authenticates the client that sent a request.

use std::sync::Arc;

use axum::response::Response;
use castor_oidc::authorization::ClientCallback;
use castor_oidc::client_authentication::{ClientCredential, UnverifiedClient};
use castor_oidc::token::OAuthTokenError;
use http::{HeaderValue, Method, StatusCode, header};
use serde_json::Value;

use crate::issuer::OidcIssuer;
use crate::parameters::read_credentials;
use castor_audit::{AuditAction, RefusalDetails, RefusalReason};
use castor_cluster::tickets::{AcceptorSet, MAX_VALUE_LIFETIME_MS, SingleUseOutcome};
use castor_services::RegisteredService;
use castor_services::oidc::{ClientAuthMethod, OidcClientSettings};
use castor_sso::gate::ActiveClient;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_sso::sign_in::target::{LoginRefusal, refuse_unregistered};
use castor_util::clock;
use castor_web::form::{self, Form};
use castor_web::headers;
use castor_web::paths::OIDC_TOKEN;

const RETRY_AFTER_SECS: u64 = 5;

/// How far a client's clock may be ahead.
const MAX_CLOCK_SKEW_MS: u64 = 60_000;

/// Why a client is not authenticated.
#[derive(Debug, thiserror::Error)]
enum ClientCredentialError {
    #[error("the secret is wrong")]
    WrongSecret,
    #[error("the secret or the signed assertion is missing")]
    Missing,
    #[error("its definition requires another client authentication method")]
    WrongMethod,
    #[error("the signed assertion is invalid, expired or for another audience")]
    InvalidAssertion,
    #[error("the signed assertion is too old")]
    StaleAssertion,
    #[error("the signed assertion was used before")]
    Replayed,
    #[error("too many wrong secrets from this IP address; blocked for {0} s")]
    Throttled(u64),
    #[error("its signed assertion cannot be checked now")]
    Unavailable,
}

/// Handles a CORS preflight request. Any origin is allowed, because these requests carry no
/// cookies.
pub(crate) async fn preflight(request: HttpRequest) -> Response {
    let context = request.context();
    let mut response = json_response(&context, StatusCode::OK, &Value::Null);
    let headers = response.headers_mut();
    let requested = context
        .headers
        .get(header::ACCESS_CONTROL_REQUEST_HEADERS)
        .cloned();
    let allowed = requested.unwrap_or(HeaderValue::from_static("Authorization, Content-Type"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    let methods = HeaderValue::from_static("GET, POST");
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    response
}

/// Reads the form body of a POST request.
pub(crate) async fn read_form(request: &mut HttpRequest) -> Option<Form> {
    if request.head.method != Method::POST {
        return None;
    }
    let body = request.take_body();
    let limit = request.context().sso.config.load().http.max_body.0;
    Form::parse(&form::read_body(body, limit).await?).ok()
}

/// Builds a JSON response that scripts of any origin may read.
pub(crate) fn json_response(
    context: &RequestContext<'_>,
    status: StatusCode,
    body: &Value,
) -> Response {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers::add_private_headers(headers, context.client.https);
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let any_origin = HeaderValue::from_static("*");
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, any_origin);
    headers.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("WWW-Authenticate, Retry-After"),
    );
    if status == StatusCode::SERVICE_UNAVAILABLE {
        headers.insert(header::RETRY_AFTER, RETRY_AFTER_SECS.into());
    }
    response
}

/// Finds the client of an authorization request and checks its redirect URI. Audits a failure.
pub(crate) fn find_client(
    context: &RequestContext<'_>,
    callback: &ClientCallback,
) -> Result<Arc<RegisteredService>, LoginRefusal> {
    let service = context.sso.services.client(&callback.client_id);
    let service = service.ok_or_else(|| refuse_unregistered(context, &callback.client_id))?;
    if service.allows_redirect_uri(&callback.redirect_uri) {
        return Ok(service);
    }
    let message = format!(
        "{} sent the redirect URI {}, which does not match its definition",
        callback.client_id, callback.redirect_uri
    );
    let details = RefusalDetails::new(RefusalReason::NotRegistered, Some(&callback.redirect_uri))
        .with_detail(&message);
    context.audit_refusal(
        AuditAction::ServiceAccessEnforcementTriggered,
        None,
        message,
        details,
    );
    Err(LoginRefusal::UnknownRedirectUri(service.name.clone()))
}

/// Authenticates the client. Call this before consuming a code, because some clients retry the same
/// code with another authentication method.
pub(crate) async fn authenticate_client(
    context: &RequestContext<'_>,
    form: &Form,
) -> Result<ActiveClient, OAuthTokenError> {
    let auth = read_credentials(context, form)?;
    let mut ids = auth.client_ids.iter();
    let Some(service) = ids.find_map(|id| context.sso.services.client(id)) else {
        let id = auth.client_ids.first().map(String::as_str);
        let message = format!(
            "{}: no definition has this client id",
            id.unwrap_or_default()
        );
        let details = RefusalDetails::new(RefusalReason::NotRegistered, id);
        context.audit_refusal(AuditAction::TokensNotCreated, None, message, details);
        return Err(OAuthTokenError::InvalidClient);
    };
    let settings = service.oidc.clone().ok_or(OAuthTokenError::InvalidClient)?;
    let id = &settings.client_id;
    if let Err(error) = verify_credentials(context, &auth, &settings).await {
        let (reason, token_error) = match error {
            ClientCredentialError::Throttled(seconds) => (
                RefusalReason::SecretThrottled,
                OAuthTokenError::Throttled(seconds),
            ),
            ClientCredentialError::Unavailable => (
                RefusalReason::Unavailable,
                OAuthTokenError::TemporarilyUnavailable,
            ),
            _ => (RefusalReason::WrongClient, OAuthTokenError::InvalidClient),
        };
        audit_refusal(context, id, reason, &error.to_string());
        return Err(token_error);
    }
    ActiveClient::new(context, service).map_err(|denial| {
        audit_refusal(context, id, denial.reason(), &denial.to_string());
        OAuthTokenError::UnauthorizedClient
    })
}

/// Audits a rejected token request.
pub(crate) fn audit_refusal(
    context: &RequestContext<'_>,
    client: &str,
    reason: RefusalReason,
    message: &str,
) {
    let details = RefusalDetails::new(reason, Some(client)).with_detail(message);
    context.audit_refusal(
        AuditAction::TokensNotCreated,
        None,
        format!("{client}: {message}"),
        details,
    );
}

async fn verify_credentials(
    context: &RequestContext<'_>,
    auth: &UnverifiedClient,
    settings: &OidcClientSettings,
) -> Result<(), ClientCredentialError> {
    let (assertion, keys) = match (&auth.credential, &settings.auth_method) {
        (ClientCredential::None, ClientAuthMethod::Public) => return Ok(()),
        (ClientCredential::Secret(candidates), ClientAuthMethod::Secret(secrets)) => {
            let is_valid = secrets
                .iter()
                .filter(|secret| candidates.contains(secret))
                .count()
                > 0;
            let attempt = context.sso.throttle.record_client_secret(
                &settings.client_id,
                context.client.remote.address,
                is_valid,
            );
            attempt
                .await
                .map_err(|throttled| ClientCredentialError::Throttled(throttled.seconds))?;
            return is_valid
                .then_some(())
                .ok_or(ClientCredentialError::WrongSecret);
        }
        (ClientCredential::Assertion(assertion), ClientAuthMethod::PrivateKeyJwt(keys)) => {
            (assertion, keys)
        }
        (ClientCredential::None, _) => return Err(ClientCredentialError::Missing),
        _ => return Err(ClientCredentialError::WrongMethod),
    };
    let issuer = OidcIssuer::from_config(&context.sso.config.load())
        .ok_or(ClientCredentialError::Unavailable)?;
    let token_urls = OIDC_TOKEN.map(|path| issuer.url(path));
    let audiences: Vec<&str> = std::iter::once(issuer.identifier.as_str())
        .chain(token_urls.iter().map(String::as_str))
        .collect();
    let now = clock::timestamp(context.sso.replica.wall_now());
    let verified = assertion.verify(&settings.client_id, keys, &audiences, now);
    let verified = verified.map_err(|_| ClientCredentialError::InvalidAssertion)?;
    // The replay window must be the same each time the assertion is presented. After it, the
    // cluster forgets the `jti`.
    let valid_from = clock::from_timestamp(verified.issued_at).saturating_sub(MAX_CLOCK_SKEW_MS);
    let valid_until =
        clock::from_timestamp(verified.expires_at).min(valid_from + MAX_VALUE_LIFETIME_MS);
    if clock::from_timestamp(now) >= valid_until {
        return Err(ClientCredentialError::StaleAssertion);
    }
    let replay_key = format!("{} {}", settings.client_id, verified.jti);
    let replica = &context.sso.replica;
    let attempt = &context.client.request_id;
    match replica
        .use_value_once(
            replay_key.as_bytes(),
            (valid_from, valid_until),
            attempt,
            &AcceptorSet::Voters,
        )
        .await
    {
        SingleUseOutcome::Accepted => Ok(()),
        SingleUseOutcome::Rejected => Err(ClientCredentialError::Replayed),
        SingleUseOutcome::Undecided => Err(ClientCredentialError::Unavailable),
    }
}
