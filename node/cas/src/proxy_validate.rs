//! `/proxyValidate` (CAS 2) and `/p3/proxyValidate` (CAS 3): validate a service or proxy ticket once.

use axum::response::Response;

use crate::service_validate::handle_validation;
use crate::validation::TicketKinds;
use castor_sso::sign_in::request::HttpRequest;
use castor_web::paths::{P3_PROXY_VALIDATE, PROXY_VALIDATE};

/// Handles `GET /proxyValidate`.
pub(crate) async fn get(request: HttpRequest) -> Response {
    handle_validation(PROXY_VALIDATE, TicketKinds::ServiceOrProxy, request).await
}

/// Handles `GET /p3/proxyValidate`.
pub(crate) async fn get_p3(request: HttpRequest) -> Response {
    handle_validation(P3_PROXY_VALIDATE, TicketKinds::ServiceOrProxy, request).await
}
