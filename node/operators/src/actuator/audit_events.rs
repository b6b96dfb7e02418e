//! `/auditevents`: the newest audit events of this node, as Spring Boot shows events.

use axum::Json;
use axum::extract::{Extension, State};
use axum::response::{IntoResponse as _, Response};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Actuator;
use super::input::{ParsedQuery, bad, given};
use crate::admin::Actor;
use castor_ops::audit::Action;
use castor_user::UserKey;

/// Selects events; an event must match every given field.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Query {
    principal: Option<String>,
    after: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
}

/// `GET /auditevents`.
pub(super) async fn events(
    State(actuator): State<Actuator>,
    Extension(actor): Extension<Actor>,
    ParsedQuery(query): ParsedQuery<Query>,
) -> Response {
    let after = match given(query.after.as_ref()).map(str::parse::<jiff::Timestamp>) {
        None => None,
        Some(Ok(after)) => Some(after),
        Some(Err(_)) => {
            return bad(
                "after must be a time with an offset from UTC, such as 2026-07-01T08:00:00Z",
            );
        }
    };
    let (principal, kind) = (given(query.principal.as_ref()), given(query.kind.as_ref()));
    let kept = actuator.sso.audit.recent();
    let shown_principal = match principal {
        Some(principal) => Some(actuator.admin.named(principal).await),
        None => None,
    };
    let words = [
        ("principal", shown_principal.as_deref()),
        ("type", kind),
        ("after", given(query.after.as_ref())),
    ];
    let words: Vec<String> = (words.into_iter())
        .filter_map(|(name, text)| Some(format!("{name}={}", text?)))
        .collect();
    let words = if words.is_empty() {
        "all events".to_owned()
    } else {
        words.join(" ")
    };
    actuator.admin.record(&actor, Action::AuditListed, words);
    let masks = principal.map(|principal| actuator.sso.throttle.masks(principal));
    let is_asked = |who: &Value| {
        let who = who.as_str().unwrap_or_default();
        principal.is_none_or(|principal| UserKey::of(principal) == UserKey::of(who))
            || masks.as_ref().is_some_and(|masks| masks.contains(who))
    };
    let events: Vec<Value> = (kept.iter())
        .filter(|kept| after.is_none_or(|after| kept.when > after))
        .filter_map(|kept| serde_json::from_str::<Value>(&kept.json).ok())
        .filter(|event| is_asked(&event["who"]))
        .filter(|event| kind.is_none_or(|kind| event["action"] == kind))
        .map(|event| shown(&event))
        .collect();
    Json(json!({ "events": events })).into_response()
}

fn shown(event: &Value) -> Value {
    json!({
        "timestamp": event["when"],
        "principal": event["who"],
        "type": event["action"],
        "data": {
            "resource": event["what"],
            "clientIpAddress": event["clientIpAddress"],
            "serverIpAddress": event["serverIpAddress"],
            "node": event["node"],
            "requestId": event["requestId"],
        },
    })
}
