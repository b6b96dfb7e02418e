//! `/samlValidate`: validates a service ticket once, with a request and a response in SAML 1.1.
//!
//! `TARGET` is the service, and the SOAP body has the ticket. Proxy tickets are refused, because
//! SAML 1.1 has no such concept. The response is unsigned: clients of this protocol do not check
//! signatures and rely on TLS.

use axum::body::{Body, to_bytes};
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};

use crate::outcome::{CasErrorCode, ValidationOutcome};
use crate::response::saml1::{self, Saml1ResponseParams};
use crate::saml_request::{self, MAX_REQUEST_BYTES, SamlRequest, SamlRequestError};
use crate::validation::validate;
use crate::validation::{TicketKinds, ValidationRequest, iso_8601};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::form::{Form, FormError};
use castor_web::headers;
use castor_web::paths::SAML_VALIDATE;

/// The assertion is valid for this time before and after its issue, in milliseconds, because clocks differ. Clients
/// themselves tolerate only one second.
const VALIDITY_MARGIN_MS: u64 = 30_000;

/// Handles `POST /samlValidate`.
pub(crate) async fn post(mut request: HttpRequest) -> Response {
    let body = request.take_body();
    let context = request.context();
    let query = request.query();
    let parsed = match to_bytes(body, MAX_REQUEST_BYTES).await {
        Ok(body) => saml_request::parse(&body),
        Err(_) => Err(SamlRequestError::TooLarge),
    };
    let parameters = parse_parameters(&query);
    let target = parameters.as_ref().map_or("", |(target, _)| target);
    let validation = match (&parameters, &parsed) {
        (Err(outcome), _) => Err(outcome.clone()),
        (_, Err(error)) => Err(ValidationOutcome::bad_request(error)),
        (Ok((service, renew)), Ok(saml)) => Ok(ValidationRequest {
            endpoint: SAML_VALIDATE,
            accepts: TicketKinds::Service,
            service,
            ticket: &saml.artifact,
            pgt_url: None,
            format: None,
            renew: *renew,
        }),
    };
    let outcome = validate(&context, validation).await;
    write_response(&context, &outcome, target, parsed.as_ref().ok())
}

/// Returns `TARGET` and `renew`. Some clients send `service` instead of `TARGET`.
fn parse_parameters(query: &Result<Form, FormError>) -> Result<(&str, bool), ValidationOutcome> {
    let form = query.as_ref().map_err(ValidationOutcome::bad_request)?;
    let parameter = |name| form.single(name).map_err(ValidationOutcome::bad_request);
    let target = match parameter("TARGET")? {
        Some(target) => Some(target),
        None => parameter("service")?,
    };
    let target = target.ok_or_else(ValidationOutcome::missing_target)?;
    Ok((target, form.is_truthy("renew")))
}

fn write_response(
    context: &RequestContext<'_>,
    outcome: &ValidationOutcome,
    target: &str,
    saml: Option<&SamlRequest>,
) -> Response {
    let now = context.sso.replica.wall_now();
    let id = |label: &str| {
        let mut hasher = blake3::Hasher::new();
        hasher.update(context.client.request_id.as_bytes());
        hasher.update(label.as_bytes());
        // An XML name must not begin with a digit.
        format!("_{}", hasher.finalize().to_hex())
    };
    let config = context.sso.config.load();
    let params = Saml1ResponseParams {
        in_response_to: saml.and_then(|saml| saml.id.as_deref()),
        response_id: &id("response"),
        assertion_id: &id("assertion"),
        issuer: &config.saml.issuer,
        audience: target,
        attribute_namespace: &config.saml.attribute_namespace,
        issue_instant: &iso_8601(now),
        not_before: &iso_8601(now.saturating_sub(VALIDITY_MARGIN_MS)),
        not_after: &iso_8601(now.saturating_add(VALIDITY_MARGIN_MS)),
    };
    let mut response = Response::new(Body::from(saml1::write(outcome, &params)));
    if matches!(outcome, ValidationOutcome::Failure(f) if f.code == CasErrorCode::InternalError) {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    let response_headers = response.headers_mut();
    let xml = HeaderValue::from_static("text/xml;charset=UTF-8");
    response_headers.insert(header::CONTENT_TYPE, xml);
    headers::add_private_headers(response_headers, context.client.https);
    response
}
