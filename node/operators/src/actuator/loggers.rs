//! `/loggers`: the log levels, in Spring Boot's format. A level that is set here applies to this
//! node until it stops or `log.level` changes.

use axum::Json;
use axum::extract::{Extension, Path, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Actuator;
use super::input::{JsonOrForm, bad_request};
use crate::admin::Actor;
use castor_audit::AuditAction;
use castor_ops::levels::{LEVELS, TargetLevel, is_target, parse_level};

/// Spring's name for the level of every logger that has none of its own.
const ROOT: &str = "ROOT";

/// A missing or null level restores the configured one.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct SetLevelRequest {
    configured_level: Option<String>,
}

/// `GET /loggers`.
pub(super) async fn list(State(actuator): State<Actuator>) -> Response {
    let levels = actuator.logging.levels().all();
    let loggers: Map<String, Value> = (levels.iter())
        .map(|level| (logger_name(level).to_owned(), level_to_json(level)))
        .collect();
    Json(json!({ "levels": LEVELS, "loggers": loggers, "groups": {} })).into_response()
}

/// `GET /loggers/{name}`.
pub(super) async fn show(State(actuator): State<Actuator>, Path(name): Path<String>) -> Response {
    match resolve_target(&name) {
        Ok(target) => {
            Json(level_to_json(&actuator.logging.levels().level_for(target))).into_response()
        }
        Err(response) => *response,
    }
}

/// `POST /loggers/{name}`.
pub(super) async fn set(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    Path(name): Path<String>,
    JsonOrForm(requested): JsonOrForm<SetLevelRequest>,
) -> Response {
    let target = match resolve_target(&name) {
        Ok(target) => target,
        Err(response) => return *response,
    };
    let requested = match requested
        .configured_level
        .as_deref()
        .filter(|text| !text.is_empty())
    {
        None => None,
        Some(text) => match parse_level(text) {
            Some(level) => Some(level),
            None => {
                return bad_request(format!(
                    "configuredLevel must be one of {}",
                    LEVELS.join(", ")
                ));
            }
        },
    };
    let resource = format!("{name} {}", requested.unwrap_or("as configured"));
    match actuator.logging.set_override(target, requested) {
        Ok(()) => {
            actuator
                .admin
                .audit_action(&actor, AuditAction::LogLevelChanged, resource);
            StatusCode::NO_CONTENT.into_response()
        }
        Err(error) => bad_request(error.to_string()),
    }
}

fn resolve_target(name: &str) -> Result<Option<&str>, Box<Response>> {
    if name.eq_ignore_ascii_case(ROOT) {
        Ok(None)
    } else if is_target(name) {
        Ok(Some(name))
    } else {
        Err(Box::new(bad_request(
            "the name of a logger is ROOT or a target of log lines, such as castor_cas",
        )))
    }
}

fn logger_name(level: &TargetLevel) -> &str {
    level.target.as_deref().unwrap_or(ROOT)
}

fn level_to_json(level: &TargetLevel) -> Value {
    match level.explicit {
        Some(configured) => {
            json!({ "configuredLevel": configured, "effectiveLevel": level.effective })
        }
        None => json!({ "effectiveLevel": level.effective }),
    }
}
