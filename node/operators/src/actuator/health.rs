//! `GET /health`: whether this node serves, and the state of its sessions and peers. No personal data.

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use castor_proto::ticket::TicketKind;
use castor_replication::driver::Readiness;
use http::StatusCode;
use serde_json::{Value, json};

use super::Actuator;
use crate::admin::error_response;
use castor_ops::replica;

const UP: &str = "UP";
/// Something is wrong, but the node can stay in service.
const WARN: &str = "WARN";
const OUT_OF_SERVICE: &str = "OUT_OF_SERVICE";

/// Percentage of `tickets.max_sessions` at which sessions, or proxy-granting tickets, cause a warning.
const WARN_PERCENT: u128 = 90;

/// `GET /health`.
pub(super) async fn health(State(actuator): State<Actuator>) -> Response {
    let status = readiness(&actuator);
    let body = json!({
        "status": status,
        "components": components(&actuator).await,
        "groups": ["liveness", "readiness"],
    });
    health_response(status, body)
}

/// `GET /health/{component}`: one component, or one of the groups `liveness` and `readiness`.
pub(super) async fn component(
    State(actuator): State<Actuator>,
    Path(name): Path<String>,
) -> Response {
    let key = match name.as_str() {
        "liveness" => "livenessState",
        "readiness" => "readinessState",
        other => other,
    };
    let mut components = components(&actuator).await;
    let details = components.get_mut(key).map(Value::take);
    let Some(details) = details else {
        return error_response(
            StatusCode::NOT_FOUND,
            "no such component; GET /health without a name lists them",
        );
    };
    let status = details["status"].as_str().unwrap_or(UP).to_owned();
    if key == name {
        health_response(&status, details)
    } else {
        let body = json!({ "status": status, "components": { key: details } });
        health_response(&status, body)
    }
}

fn health_response(status: &str, body: Value) -> Response {
    let code = if status == OUT_OF_SERVICE {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        StatusCode::OK
    };
    (code, Json(body)).into_response()
}

fn readiness(actuator: &Actuator) -> &'static str {
    match actuator.health.readiness() {
        Readiness::Ready => UP,
        Readiness::Bootstrapping | Readiness::Draining | Readiness::Unready => OUT_OF_SERVICE,
    }
}

async fn components(actuator: &Actuator) -> Value {
    let state = replica::readiness_label(actuator.health.readiness());
    json!({
        "livenessState": { "status": UP },
        "readinessState": { "status": readiness(actuator), "details": { "state": state } },
        "session": session_health(actuator),
        "cluster": cluster_health(actuator).await,
    })
}

fn session_health(actuator: &Actuator) -> Value {
    let gauges = actuator.replication.store().gauges();
    let count = |kind| u64::try_from(gauges.tickets(kind)).unwrap_or(0);
    let (sessions, pgts) = (count(TicketKind::Tgt), count(TicketKind::Pgt));
    let limit = actuator.sso.config.load().tickets.max_sessions as u128;
    let is_near_limit = u128::from(sessions.max(pgts)) * 100 >= limit * WARN_PERCENT;
    json!({
        "status": if is_near_limit { WARN } else { UP },
        "details": {
            "sessionCount": sessions,
            "proxyGrantingTicketCount": pgts,
            "maximum": u64::try_from(limit).unwrap_or(u64::MAX),
        },
    })
}

async fn cluster_health(actuator: &Actuator) -> Value {
    let status = actuator.health.status().await;
    let members = &status.members;
    let details: Vec<Value> = members
        .iter()
        .map(|member| {
            json!({
                "node": member.node,
                "state": member.state,
                "link": member.link,
                "lagSeconds": member.lag_seconds,
                "backlogDeltas": member.backlog_deltas,
            })
        })
        .collect();
    let lag = members.iter().filter_map(|member| member.lag_seconds);
    let all_ready = members
        .iter()
        .all(|member| member.state == "ready" && member.link == Some(true));
    json!({
        "status": if all_ready && status.problem.is_none() { UP } else { WARN },
        "details": {
            "node": status.node,
            "members": details,
            "replicationLagSeconds": lag.fold(0.0, f64::max),
        },
    })
}
