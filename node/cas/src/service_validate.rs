//! `/serviceValidate` (CAS 2) and `/p3/serviceValidate` (CAS 3): validate a service ticket once.
//!
//! Both release attributes, as other CAS servers do.

use axum::response::Response;

use crate::response::respond;
use crate::response::select_format;
use crate::validation::validate;
use crate::validation::{TicketKinds, ValidationRequest};
use castor_sso::sign_in::request::HttpRequest;
use castor_web::paths::{P3_SERVICE_VALIDATE, SERVICE_VALIDATE};

/// Handles `GET /serviceValidate`.
pub(crate) async fn get(request: HttpRequest) -> Response {
    handle_validation(SERVICE_VALIDATE, TicketKinds::Service, request).await
}

/// Handles `GET /p3/serviceValidate`.
pub(crate) async fn get_p3(request: HttpRequest) -> Response {
    handle_validation(P3_SERVICE_VALIDATE, TicketKinds::Service, request).await
}

/// Handles a CAS 2 or CAS 3 validation.
pub(crate) async fn handle_validation(
    endpoint: &'static str,
    accepts: TicketKinds,
    request: HttpRequest,
) -> Response {
    let context = request.context();
    let query = request.query();
    let format = select_format(&request, &query);
    let parsed = ValidationRequest::parse(endpoint, accepts, &query);
    let outcome = validate(&context, parsed).await;
    respond(&outcome, format, context.client.https)
}
