//! `/validate` (CAS 1): validates a service ticket, and answers with two lines of text.

use axum::response::Response;

use crate::response::{Format, respond};
use crate::validation::validate;
use crate::validation::{TicketKinds, Validation};
use castor_sso::sign_in::request::HttpRequest;
use castor_web::paths::VALIDATE;

/// Answers `GET /validate`.
pub(crate) async fn get(request: HttpRequest) -> Response {
    let context = request.context();
    let query = request.query();
    let read = Validation::read(VALIDATE, TicketKinds::Service, &query);
    // CAS 1 has no proxy tickets.
    let read = read.map(|validation| Validation {
        pgt_url: None,
        ..validation
    });
    let outcome = validate(&context, read).await;
    respond(&outcome, Format::Plain, context.client.https)
}
