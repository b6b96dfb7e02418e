//! Lists people and addresses with failed sign-ins, and lets them sign in again.
//!
//! There are two forms: Castor's own, and that of Apereo's actuator `throttles` for existing scripts.

use axum::extract::{Extension, Query, State};
use axum::response::{IntoResponse as _, Response};
use axum::{Form, Json};
use http::StatusCode;
use serde_json::{Value, json};

use super::refusal;
use crate::admin::Admin;
use crate::admin::access::Actor;
use crate::admin::throttles::Throttled;
use castor_api::throttles::{Cleared, Throttle, Throttles};
use castor_authn::throttle::Counted;
use castor_util::clock;

/// Rows in one answer: the default, then the maximum.
const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 10_000;

fn when(ms: u64) -> String {
    clock::stamp(ms)
}

fn shown(counted: &Counted) -> Throttle {
    Throttle {
        handle: counted.handle.clone(),
        by: counted.by.as_str().to_owned(),
        user: counted.user.clone(),
        address: counted.address.clone(),
        failures: counted.failures,
        last: when(counted.last),
        until: counted.until.map(when),
    }
}

/// `GET /admin/v1/throttles`.
pub(in crate::admin) async fn list(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Query(filter): Query<Throttled>,
) -> Response {
    admin.record_throttled(&actor, &filter).await;
    match admin.find_throttled(&filter).await {
        Ok(counted) => {
            let limit = filter.limit.unwrap_or(LIMIT_DEFAULT).clamp(1, LIMIT_MAX);
            Json(Throttles {
                enabled: Some(admin.throttle.is_enabled()),
                throttles: counted.iter().take(limit).map(shown).collect(),
                more: counted.len() > limit,
            })
            .into_response()
        }
        Err(hindrance) => hindrance.answer(),
    }
}

/// `POST /admin/v1/throttles/clear`.
pub(in crate::admin) async fn clear(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(filter): Form<Throttled>,
) -> Response {
    if filter.names_somebody() == filter.all {
        return refusal(
            StatusCode::BAD_REQUEST,
            "specify which throttles to clear: handle, user, address, or all=true",
        );
    }
    clear_all_of(&admin, &actor, &filter).await
}

async fn clear_all_of(admin: &Admin, actor: &Actor, wanted: &Throttled) -> Response {
    match admin.clear_throttled(actor, wanted).await {
        Ok(cleared) => Json(Cleared { cleared }).into_response(),
        Err(hindrance) => hindrance.answer(),
    }
}

/// `GET /cas/actuator/throttles`: the counters that refuse sign-ins, in the shape of Apereo's submissions.
pub(in crate::admin) async fn submissions(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let filter = Throttled::default();
    admin.record_throttled(&actor, &filter).await;
    match admin.find_throttled(&filter).await {
        Ok(counted) => {
            let rows = counted.iter().take(LIMIT_MAX).map(submission);
            Json(rows.collect::<Vec<Value>>()).into_response()
        }
        Err(hindrance) => hindrance.answer(),
    }
}

fn submission(counted: &Counted) -> Value {
    let key = match &counted.user {
        Some(user) => format!("{};{user}", counted.address),
        None => counted.address.clone(),
    };
    json!({
        "id": counted.handle,
        "key": key,
        "value": when(counted.last),
        "username": counted.user,
        "clientIpAddress": counted.address,
        "expiration": counted.until.map(when),
    })
}

/// `DELETE /cas/actuator/throttles`: lets everybody sign in again.
pub(in crate::admin) async fn release(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let filter = Throttled {
        all: true,
        ..Throttled::default()
    };
    clear_all_of(&admin, &actor, &filter).await
}
