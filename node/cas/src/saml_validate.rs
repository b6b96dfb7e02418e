//! `/samlValidate`: validates a service ticket once, with a request and an answer in SAML 1.1.
//!
//! `TARGET` is the service, and the SOAP body has the ticket. Proxy tickets are refused, because SAML 1.1 does not know
//! them. The answer has no signature: clients of this protocol do not check one and rely on TLS.

use axum::body::{Body, to_bytes};
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};

use crate::outcome::{Code, Outcome};
use crate::response::saml1::{self, Frame};
use crate::saml_request::{self, REQUEST_MAX, SamlRequest, SamlRequestError};
use crate::validation::validate;
use crate::validation::{TicketKinds, Validation, iso_8601};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::{Form, FormError};
use castor_web::headers;
use castor_web::paths::SAML_VALIDATE;

/// The assertion is valid for this time before and after its issue, in milliseconds, because clocks differ. Clients
/// themselves tolerate only one second.
const HOLDS_MS: u64 = 30_000;

/// Answers `POST /samlValidate`.
pub(crate) async fn post(mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    let query = request.query();
    let read = match to_bytes(body, REQUEST_MAX).await {
        Ok(body) => saml_request::read(&body),
        Err(_) => Err(SamlRequestError::TooLarge),
    };
    let parameters = parameters(&query);
    let target = parameters.as_ref().map_or("", |(target, _)| target);
    let validation = match (&parameters, &read) {
        (Err(outcome), _) => Err(outcome.clone()),
        (_, Err(error)) => Err(Outcome::bad_request(error)),
        (Ok((service, renew)), Ok(asked)) => Ok(Validation {
            endpoint: SAML_VALIDATE,
            accepts: TicketKinds::Service,
            service,
            ticket: &asked.artifact,
            pgt_url: None,
            format: None,
            renew: *renew,
        }),
    };
    let outcome = validate(&context, validation).await;
    write_response(&context, &outcome, target, read.as_ref().ok())
}

/// `TARGET` and `renew`; some clients send the service as `service`.
fn parameters(query: &Result<Form, FormError>) -> Result<(&str, bool), Outcome> {
    let form = query.as_ref().map_err(Outcome::bad_request)?;
    let one = |name| form.one(name).map_err(Outcome::bad_request);
    let target = match one("TARGET")? {
        Some(target) => Some(target),
        None => one("service")?,
    };
    let target = target.ok_or_else(Outcome::missing_target)?;
    Ok((target, form.says_yes("renew")))
}

fn write_response(
    context: &RequestContext<'_>,
    outcome: &Outcome,
    target: &str,
    asked: Option<&SamlRequest>,
) -> Response {
    let now = context.sso.replica.date_now();
    let id = |what: &str| {
        let mut hasher = blake3::Hasher::new();
        hasher.update(context.client.request_id.as_bytes());
        hasher.update(what.as_bytes());
        // An XML name must not begin with a digit.
        format!("_{}", hasher.finalize().to_hex())
    };
    let config = context.sso.config.load();
    let frame = Frame {
        in_response_to: asked.and_then(|asked| asked.id.as_deref()),
        response_id: &id("response"),
        assertion_id: &id("assertion"),
        issuer: &config.saml.issuer,
        audience: target,
        attribute_namespace: &config.saml.attribute_namespace,
        issued: &iso_8601(now),
        not_before: &iso_8601(now.saturating_sub(HOLDS_MS)),
        not_after: &iso_8601(now.saturating_add(HOLDS_MS)),
    };
    let mut response = Response::new(Body::from(saml1::write(outcome, &frame)));
    if matches!(outcome, Outcome::Failure(f) if f.code == Code::InternalError) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let out = response.headers_mut();
    let xml = HeaderValue::from_static("text/xml;charset=UTF-8");
    out.insert(header::CONTENT_TYPE, xml);
    headers::of_any(out, context.client.https);
    response
}
