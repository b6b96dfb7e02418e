//! `/console/throttled`: lists and clears the throttles that block logins after too many failures.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, ConsolePage, SignedInRequest, USER_PATH};
use crate::admin::throttles::{
    ThrottleQuery, audit_throttle_search, clear_throttles, find_throttles,
};
use castor_authn::throttle::{ThrottleCounter, ThrottleScope};
use castor_proto::time::WallMs;
use castor_web::form;
use castor_web::routing::{get, post};

pub(super) const PAGE: ConsolePage = ConsolePage {
    name: "throttled",
    path: PATH,
    templates: &[
        (
            "throttled_rows.html",
            include_str!("../../templates/console/throttled_rows.html"),
        ),
        (
            "throttled.html",
            include_str!("../../templates/console/throttled.html"),
        ),
    ],
    messages: [
        include_str!("../../templates/console/throttled.en.toml"),
        include_str!("../../templates/console/throttled.de.toml"),
    ],
    routes,
};

pub(super) const PATH: &str = "/throttled";
pub(super) const CLEAR_PATH: &str = "/throttled/free";
/// The list is truncated to the counters with the latest failures.
const MAX_ROWS: usize = 200;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.full_path(PATH), get(list))
        .route(&console.full_path(CLEAR_PATH), post(clear))
}

async fn list(request: SignedInRequest) -> Response {
    let param = |name| request.query_param(name).map(str::to_owned);
    let (user, address) = (param("user"), param("address"));
    let query = ThrottleQuery {
        user: user.clone(),
        address: address.clone(),
        all: request.query.has("all"),
        ..ThrottleQuery::default()
    };
    let admin = &request.site.admin;
    audit_throttle_search(&admin.accounts, &admin.audit, &request.actor(), &query).await;
    let counters = match find_throttles(admin, &query).await {
        Ok(counters) => counters,
        Err(error) => return request.admin_error_page(&error),
    };
    let rows: Vec<Value> = counters.iter().take(MAX_ROWS).map(row).collect();
    request.render(
        "throttled.html",
        context! {
            rows,
            total => counters.len(),
            all => query.all,
            is_on => request.site.sso.throttle.is_enabled(),
            user => user.unwrap_or_default(),
            address => address.unwrap_or_default(),
        },
    )
}

pub(super) fn row(counter: &ThrottleCounter) -> Value {
    context! {
        handle => counter.handle.as_str(),
        by_address => counter.scope == ThrottleScope::Address,
        by_code => counter.scope == ThrottleScope::Code,
        by_client => counter.scope == ThrottleScope::Client,
        by_device => counter.scope == ThrottleScope::Device,
        user => counter.user.as_deref(),
        address => counter.address.as_str(),
        failures => counter.failures,
        last => counter.last_failure.as_millis(),
        until => counter.blocked_until.map(WallMs::as_millis),
    }
}

/// `POST /console/throttled/free`: clears the counter `handle`. If the field `back` names a user,
/// redirects to that user's page.
async fn clear(request: SignedInRequest) -> Response {
    let Ok(Some(handle)) = request.form.single("handle") else {
        return request.flash_success(PATH, "throttled_none", &[]);
    };
    let query = ThrottleQuery {
        handle: Some(handle.to_owned()),
        ..ThrottleQuery::default()
    };
    let return_path = match request.form.single("back") {
        Ok(Some(user)) => format!("{USER_PATH}?user={}", form::encode(user)),
        _ => PATH.to_owned(),
    };
    let actor = request.actor();
    match clear_throttles(&request.site.admin, &actor, &query).await {
        Ok(0) => request.flash_success(&return_path, "throttled_none", &[]),
        Ok(_) => request.flash_success(&return_path, "throttled_freed", &[]),
        Err(error) => request.admin_error_page(&error),
    }
}
