//! Lists and clears the throttles on failed logins.
//!
//! There are two formats: Castor's own, and that of Apereo's actuator endpoint `throttles` for
//! existing scripts.

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error_response;
use crate::admin::Admin;
use crate::admin::access::SupportAgent;
use crate::admin::selection::{BodySelection, QuerySelection};
use crate::admin::throttles::{ThrottleQuery, ThrottleSelection, clear_throttles, find_throttles};
use crate::admin::user_access::UserAccess;
use castor_api::throttles::{ThrottleInfo, ThrottleList, ThrottlesCleared};
use castor_authn::throttle::ThrottleCounter;
use castor_proto::time::WallMs;
use castor_util::clock;

/// The default number of rows in a response.
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 10_000;

fn format_time(ms: WallMs) -> String {
    clock::format_timestamp(ms)
}

fn throttle_info(counter: &ThrottleCounter) -> ThrottleInfo {
    ThrottleInfo {
        handle: counter.handle.clone(),
        by: counter.scope.as_str().to_owned(),
        user: counter.user.clone(),
        address: counter.address.clone(),
        failures: counter.failures,
        last: format_time(counter.last_failure),
        until: counter.blocked_until.map(format_time),
    }
}

/// `GET /admin/v1/throttles`.
pub(in crate::admin) async fn list(
    State(admin): State<Admin>,
    Extension(agent): Extension<SupportAgent>,
    Query(filter): Query<ThrottleQuery>,
) -> Response {
    let limit = filter.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, MAX_LIMIT);
    match find_throttles(&mut UserAccess::new(&admin, agent), &filter, limit).await {
        Ok(found) => Json(ThrottleList {
            enabled: Some(admin.throttle.is_enabled()),
            throttles: found.counters.iter().map(throttle_info).collect(),
            more: found.total > limit,
        })
        .into_response(),
        Err(error) => error.to_response(),
    }
}

/// `POST /admin/v1/throttles/clear`.
pub(in crate::admin) async fn clear(
    State(admin): State<Admin>,
    Extension(agent): Extension<SupportAgent>,
    BodySelection(Form(selection)): BodySelection<Form<ThrottleSelection>>,
) -> Response {
    if selection.has_selector() == selection.all {
        return error_response(
            StatusCode::BAD_REQUEST,
            "specify which throttles to clear: handle, user, address, or all=true",
        );
    }
    clear_matching(&admin, agent, selection).await
}

async fn clear_matching(
    admin: &Admin,
    agent: SupportAgent,
    selection: ThrottleSelection,
) -> Response {
    match clear_throttles(&mut UserAccess::new(admin, agent), selection).await {
        Ok(cleared) => Json(ThrottlesCleared { cleared }).into_response(),
        Err(error) => error.to_response(),
    }
}

/// `GET /cas/actuator/throttles`: the counters that block logins, in the format of Apereo's
/// `ThrottledSubmission`.
pub(in crate::admin) async fn list_for_actuator(
    State(admin): State<Admin>,
    Extension(agent): Extension<SupportAgent>,
) -> Response {
    let mut access = UserAccess::new(&admin, agent);
    match find_throttles(&mut access, &ThrottleQuery::default(), MAX_LIMIT).await {
        Ok(found) => {
            let rows = found.counters.iter().map(to_submission);
            Json(rows.collect::<Vec<Value>>()).into_response()
        }
        Err(error) => error.to_response(),
    }
}

fn to_submission(counter: &ThrottleCounter) -> Value {
    let key = match &counter.user {
        Some(user) => format!("{};{user}", counter.address),
        None => counter.address.clone(),
    };
    json!({
        "id": counter.handle,
        "key": key,
        "value": format_time(counter.last_failure),
        "username": counter.user,
        "clientIpAddress": counter.address,
        "expiration": counter.blocked_until.map(format_time),
    })
}

/// The parameters of Apereo's endpoint that do not narrow the selection.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::admin) struct ClearAllQuery {
    clear: Option<bool>,
}

/// `DELETE /cas/actuator/throttles`: clears all throttles.
pub(in crate::admin) async fn clear_all(
    State(admin): State<Admin>,
    Extension(agent): Extension<SupportAgent>,
    QuerySelection(query): QuerySelection<ClearAllQuery>,
) -> Response {
    if query.clear == Some(false) {
        let message = "clear=false is not supported: this request clears all throttles, and expired ones need no clearing";
        return error_response(StatusCode::BAD_REQUEST, message);
    }

    let selection = ThrottleSelection {
        all: true,
        ..ThrottleSelection::default()
    };
    clear_matching(&admin, agent, selection).await
}
