//! Which client sends a request, and whether it is the one that it says.

use std::sync::Arc;

use axum::response::Response;
use castor_oidc::authorization::Sender;
use castor_oidc::client_authentication::{Presented, Proof, read};
use castor_oidc::token::Error;
use http::{HeaderValue, Method, StatusCode, header};
use jiff::Timestamp;
use serde_json::Value;

use crate::issuer::Issuer;
use castor_cluster::tickets::{Deciders, UsedOnce, VALUE_LIFE_MAX_MS};
use castor_ops::audit::{Action, Reason, Why};
use castor_services::RegisteredService;
use castor_services::oidc::{ClientProof, OidcTerms};
use castor_sso::gate::ActiveClient;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_sso::sign_in::target::LoginRefusal;
use castor_util::clock;
use castor_web::form::{self, Form};
use castor_web::headers;
use castor_web::paths::OIDC_TOKEN;

/// How far the clock of a client may be ahead, in milliseconds.
const AHEAD_MS: u64 = 60_000;

/// Why a client is not authenticated.
#[derive(Debug, thiserror::Error)]
enum ProofError {
    #[error("the secret is wrong")]
    WrongSecret,
    #[error("the secret or the signed assertion is missing")]
    Missing,
    #[error("its definition requires another client authentication method")]
    OtherMethod,
    #[error("the signed assertion is invalid, expired or for another audience")]
    WrongAssertion,
    #[error("the signed assertion is too old")]
    OldAssertion,
    #[error("the signed assertion was used before")]
    Replayed,
    #[error("too many wrong secrets from this IP address; blocked for {0} s")]
    Throttled(u64),
    #[error("its signed assertion cannot be checked now")]
    Unavailable,
}

/// Answers `OPTIONS`: clients that run in a browser may ask from anywhere. They send no cookies.
pub(crate) async fn preflight(received: HttpRequest) -> Response {
    let context = received.context();
    let mut response = json_response(&context, StatusCode::OK, &Value::Null);
    let headers = response.headers_mut();
    let wanted = context
        .headers
        .get(header::ACCESS_CONTROL_REQUEST_HEADERS)
        .cloned();
    let allowed = wanted.unwrap_or(HeaderValue::from_static("Authorization, Content-Type"));
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, allowed);
    let methods = HeaderValue::from_static("GET, POST");
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    response
}

/// The fields of a posted form.
pub(crate) async fn read_form(received: &mut HttpRequest) -> Option<Form> {
    if received.head.method != Method::POST {
        return None;
    }
    let body = received.take_body();
    let limit = received.context().sso.config.load().http.max_body.0;
    Form::parse(&form::read_body(body, limit).await?).ok()
}

/// An answer for programs. Those that run in a browser may read it from anywhere.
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
    headers::of_any(headers, context.client.https);
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let anywhere = HeaderValue::from_static("*");
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, anywhere);
    headers.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("WWW-Authenticate"),
    );
    response
}

/// The client that a browser comes from, if its address is registered. A refusal is recorded.
pub(crate) fn find_client(
    context: &RequestContext<'_>,
    sender: &Sender,
) -> Result<Arc<RegisteredService>, LoginRefusal> {
    let found = context.sso.services.client(&sender.client_id);
    let found = found.ok_or_else(|| context.not_registered(&sender.client_id))?;
    if found.takes_redirect_uri(&sender.redirect_uri) {
        return Ok(found);
    }
    let says = format!(
        "{} sent the redirect URI {}, which does not match its definition",
        sender.client_id, sender.redirect_uri
    );
    let why = Why::new(Reason::NotRegistered, Some(&sender.redirect_uri)).saying(&says);
    context.audit_refusal(Action::ServiceAccessEnforcementTriggered, None, says, why);
    Err(LoginRefusal::Service)
}

/// The client that sends a form. It is checked before anything is used up, because some clients try a second way to prove who
/// they are with the same code.
pub(crate) async fn authenticate_client(
    context: &RequestContext<'_>,
    form: &Form,
) -> Result<ActiveClient, Error> {
    let header = context.headers.get(header::AUTHORIZATION);
    let header = header.map(HeaderValue::to_str).transpose();
    let header = header.map_err(|_| Error::Client)?;
    let presented = read(header, form.iter())?;
    let mut ids = presented.client_ids.iter();
    let Some(registered) = ids.find_map(|id| context.sso.services.client(id)) else {
        let id = presented.client_ids.first().map(String::as_str);
        let what = format!(
            "{}: no definition has this client id",
            id.unwrap_or_default()
        );
        let why = Why::new(Reason::NotRegistered, id);
        context.audit_refusal(Action::TokensNotCreated, None, what, why);
        return Err(Error::Client);
    };
    let terms = registered.oidc.clone().ok_or(Error::Client)?;
    let id = &terms.client_id;
    if let Err(error) = verify_credentials(context, &presented, &terms).await {
        let (reason, answer) = match error {
            ProofError::Throttled(seconds) => (Reason::SecretThrottled, Error::Throttled(seconds)),
            ProofError::Unavailable => (Reason::NotNow, Error::TemporarilyUnavailable),
            _ => (Reason::WrongClient, Error::Client),
        };
        audit_refusal(context, id, reason, &error.to_string());
        return Err(answer);
    }
    ActiveClient::new(context, registered).map_err(|denial| {
        audit_refusal(context, id, denial.reason(), &denial.to_string());
        Error::UnauthorizedClient
    })
}

/// Records why a client gets no tokens.
pub(crate) fn audit_refusal(
    context: &RequestContext<'_>,
    client: &str,
    reason: Reason,
    cause: &str,
) {
    let why = Why::new(reason, Some(client)).saying(cause);
    context.audit_refusal(
        Action::TokensNotCreated,
        None,
        format!("{client}: {cause}"),
        why,
    );
}

async fn verify_credentials(
    context: &RequestContext<'_>,
    presented: &Presented,
    terms: &OidcTerms,
) -> Result<(), ProofError> {
    let (assertion, keys) = match (&presented.proof, &terms.proof) {
        (Proof::None, ClientProof::Public) => return Ok(()),
        (Proof::Secret(shown), ClientProof::Secret(own)) => {
            let is_right = own.iter().filter(|secret| shown.contain(secret)).count() > 0;
            let attempt = context.sso.throttle.shown_secret(
                &terms.client_id,
                context.client.client.address,
                is_right,
            );
            attempt
                .await
                .map_err(|throttled| ProofError::Throttled(throttled.seconds))?;
            return is_right.then_some(()).ok_or(ProofError::WrongSecret);
        }
        (Proof::Assertion(assertion), ClientProof::Keys(keys)) => (assertion, keys),
        (Proof::None, _) => return Err(ProofError::Missing),
        _ => return Err(ProofError::OtherMethod),
    };
    let issuer = Issuer::of(&context.sso.config.load()).ok_or(ProofError::Unavailable)?;
    let token = OIDC_TOKEN.map(|path| issuer.url(path));
    let audiences: Vec<&str> = std::iter::once(issuer.name.as_str())
        .chain(token.iter().map(String::as_str))
        .collect();
    let now = clock::timestamp(context.sso.replica.date_now());
    let verified = assertion.verify(&terms.client_id, keys, &audiences, now);
    let verified = verified.map_err(|_| ProofError::WrongAssertion)?;
    // The same whenever the assertion is shown. Nobody remembers it for longer than that.
    let since = millis(verified.issued).saturating_sub(AHEAD_MS);
    let until = millis(verified.expires).min(since + VALUE_LIFE_MAX_MS);
    if millis(now) >= until {
        return Err(ProofError::OldAssertion);
    }
    let what = format!("{} {}", terms.client_id, verified.jti);
    let tickets = &context.sso.replica;
    let attempt = &context.client.request_id;
    match tickets
        .use_value_once(what.as_bytes(), (since, until), attempt, &Deciders::Voters)
        .await
    {
        UsedOnce::Won => Ok(()),
        UsedOnce::Lost => Err(ProofError::Replayed),
        UsedOnce::Undecided => Err(ProofError::Unavailable),
    }
}

fn millis(at: Timestamp) -> u64 {
    u64::try_from(at.as_millisecond()).unwrap_or(0)
}
