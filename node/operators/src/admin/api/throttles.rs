//! Lists and clears the throttles on failed logins.
//!
//! There are two formats: Castor's own, and that of Apereo's actuator endpoint `throttles` for
//! existing scripts.

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use http::StatusCode;
use serde_json::{Value, json};

use super::error_response;
use crate::admin::Admin;
use crate::admin::access::Actor;
use crate::admin::throttles::{
    ThrottleQuery, audit_throttle_search, clear_throttles, find_throttles,
};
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
    Extension(actor): Extension<Actor>,
    Query(filter): Query<ThrottleQuery>,
) -> Response {
    audit_throttle_search(&admin.accounts, &admin.audit, &actor, &filter).await;
    match find_throttles(&admin, &filter).await {
        Ok(counters) => {
            let limit = filter.limit.unwrap_or(DEFAULT_LIMIT).clamp(1, MAX_LIMIT);
            Json(ThrottleList {
                enabled: Some(admin.throttle.is_enabled()),
                throttles: counters.iter().take(limit).map(throttle_info).collect(),
                more: counters.len() > limit,
            })
            .into_response()
        }
        Err(error) => error.to_response(),
    }
}

/// `POST /admin/v1/throttles/clear`.
pub(in crate::admin) async fn clear(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(filter): Form<ThrottleQuery>,
) -> Response {
    if filter.has_selector() == filter.all {
        return error_response(
            StatusCode::BAD_REQUEST,
            "specify which throttles to clear: handle, user, address, or all=true",
        );
    }
    clear_matching(&admin, &actor, &filter).await
}

async fn clear_matching(admin: &Admin, actor: &Actor, filter: &ThrottleQuery) -> Response {
    match clear_throttles(admin, actor, filter).await {
        Ok(cleared) => Json(ThrottlesCleared { cleared }).into_response(),
        Err(error) => error.to_response(),
    }
}

/// `GET /cas/actuator/throttles`: the counters that block logins, in the format of Apereo's
/// `ThrottledSubmission`.
pub(in crate::admin) async fn list_for_actuator(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let filter = ThrottleQuery::default();
    audit_throttle_search(&admin.accounts, &admin.audit, &actor, &filter).await;
    match find_throttles(&admin, &filter).await {
        Ok(counters) => {
            let rows = counters.iter().take(MAX_LIMIT).map(to_submission);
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

/// `DELETE /cas/actuator/throttles`: clears all throttles.
pub(in crate::admin) async fn clear_all(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let filter = ThrottleQuery {
        all: true,
        ..ThrottleQuery::default()
    };
    clear_matching(&admin, &actor, &filter).await
}
