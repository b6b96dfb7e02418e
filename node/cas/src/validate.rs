//! `/validate` (CAS 1): validates a service ticket, and responds with two lines of text.

use axum::response::Response;

use crate::response::{ResponseFormat, respond};
use crate::validation::validate;
use crate::validation::{TicketKinds, ValidationRequest};
use castor_sso::sign_in::request::HttpRequest;
use castor_web::paths::VALIDATE;

/// Handles `GET /validate`.
pub(crate) async fn get(request: HttpRequest) -> Response {
    let context = request.context();
    let query = request.query();
    let parsed = ValidationRequest::parse(VALIDATE, TicketKinds::Service, &query);
    // CAS 1 has no proxy tickets.
    let parsed = parsed.map(|validation| ValidationRequest {
        pgt_url: None,
        ..validation
    });
    let outcome = validate(&context, parsed).await;
    respond(&outcome, ResponseFormat::Plain, context.client.https)
}
