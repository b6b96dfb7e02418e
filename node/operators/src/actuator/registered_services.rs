//! `/registeredServices`: a read-only view of the active service definitions, as they are written
//! in their files.

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;

use super::Actuator;
use super::input::bad_request;
use crate::admin::error_response;
use castor_services::definition::DefinitionStatus;

/// `GET /registeredServices`: the definitions in order of evaluation.
pub(super) async fn list(State(actuator): State<Actuator>) -> Json<Vec<Value>> {
    let services = actuator.sso.services.snapshot();
    Json(
        services
            .iter()
            .filter(|service| service.status == DefinitionStatus::Valid)
            .map(|service| service.document.clone())
            .collect(),
    )
}

/// `GET /registeredServices/{id}`.
pub(super) async fn show(State(actuator): State<Actuator>, Path(id): Path<String>) -> Response {
    let Ok(id) = id.parse::<i64>() else {
        return bad_request(
            "give the id of a definition, which is a number; GET registeredServices lists them",
        );
    };
    match actuator.sso.services.by_id(id) {
        Some(service) => Json(service.document.clone()).into_response(),
        None => error_response(StatusCode::NOT_FOUND, "no definition has this id"),
    }
}

/// Rejects any request that would change a definition.
pub(super) async fn reject_write() -> Response {
    let message = "this endpoint is read-only: use `castor services put`, the console, or the files in services.folder";
    let mut response = error_response(StatusCode::METHOD_NOT_ALLOWED, message);
    let allowed = HeaderValue::from_static("GET,HEAD");
    response.headers_mut().insert(header::ALLOW, allowed);
    response
}
