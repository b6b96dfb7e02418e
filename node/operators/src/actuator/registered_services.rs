//! `/registeredServices`: the service definitions in force, as they are in their files. They cannot be changed here.

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, StatusCode, header};
use serde_json::Value;

use super::Actuator;
use super::input::bad;
use crate::admin::refusal;
use castor_services::definition::Standing;

/// `GET /registeredServices`: the definitions in order of evaluation.
pub(super) async fn list(State(actuator): State<Actuator>) -> Json<Vec<Value>> {
    let services = actuator.sso.services.snapshot();
    Json(
        services
            .iter()
            .filter(|service| service.standing == Standing::Good)
            .map(|service| service.document.clone())
            .collect(),
    )
}

/// `GET /registeredServices/{id}`.
pub(super) async fn show(State(actuator): State<Actuator>, Path(id): Path<String>) -> Response {
    let Ok(id) = id.parse::<i64>() else {
        return bad(
            "give the id of a definition, which is a number; GET registeredServices lists them",
        );
    };
    match actuator.sso.services.by_id(id) {
        Some(service) => Json(service.document.clone()).into_response(),
        None => refusal(StatusCode::NOT_FOUND, "no definition has this id"),
    }
}

/// Answers each request that would change a definition.
pub(super) async fn refused() -> Response {
    let says = "this endpoint is read-only: use `castor services put`, the console, or the files in services.folder";
    let mut response = refusal(StatusCode::METHOD_NOT_ALLOWED, says);
    let allowed = HeaderValue::from_static("GET,HEAD");
    response.headers_mut().insert(header::ALLOW, allowed);
    response
}
