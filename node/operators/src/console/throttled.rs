//! `/console/throttled`: lists and clears the throttles that block logins after too many failures.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::role::hidden_user_key;
use super::{Console, ConsolePage, SignedInRequest, USER_PATH};
use crate::admin::AdminError;
use crate::admin::throttles::{ThrottleQuery, ThrottleSelection, clear_throttles, find_throttles};
use crate::admin::user_access::{UserAccess, UserAction};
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
    let query = ThrottleQuery {
        user: param("user"),
        address: param("address"),
        all: request.query.has("all"),
        ..ThrottleQuery::default()
    };

    let mut access = request.user_access();
    let results = match find_throttles(&mut access, &query, MAX_ROWS).await {
        Ok(found) => {
            let rows = rows(&request, &mut access, &found.counters).await;
            context! { rows, total => found.total }
        }
        Err(AdminError::Forbidden(error)) => context! { hidden => hidden_user_key(&error) },
        Err(error) => return request.admin_error_page(&error),
    };

    request.render(
        "throttled.html",
        context! {
            all => query.all,
            is_on => request.site.sso.throttle.is_enabled(),
            user => query.user.unwrap_or_default(),
            address => query.address.unwrap_or_default(),
            ..results
        },
    )
}

pub(super) async fn rows(
    request: &SignedInRequest,
    access: &mut UserAccess<'_>,
    counters: &[ThrottleCounter],
) -> Vec<Value> {
    let mut rows = Vec::new();
    for counter in counters {
        let may_clear = request.may_help()
            && access
                .check_counter(UserAction::ClearThrottle, counter)
                .await
                .is_ok();
        rows.push(row(counter, may_clear));
    }
    rows
}

fn row(counter: &ThrottleCounter, may_clear: bool) -> Value {
    context! {
        may_clear,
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

/// `POST /console/throttled/free`: clears the counter `handle`. The field `user` identifies its
/// owner, whose name is not stored. If the field `back` names a user, redirects to that user's page.
async fn clear(request: SignedInRequest) -> Response {
    let selection = match request.selectors(["handle", "user"], &["back"]) {
        Ok([None, _]) => return request.bad_request(),
        Ok([handle, user]) => ThrottleSelection {
            handle,
            user,
            ..ThrottleSelection::default()
        },
        Err(response) => return *response,
    };
    let return_path = match request.form.single("back") {
        Ok(Some(user)) => format!("{USER_PATH}?user={}", form::encode(user)),
        _ => PATH.to_owned(),
    };

    match clear_throttles(&mut request.user_access(), selection).await {
        Ok(0) => request.flash_success(&return_path, "throttled_none", &[]),
        Ok(_) => request.flash_success(&return_path, "throttled_freed", &[]),
        Err(AdminError::Forbidden(error)) => request.flash_forbidden(&return_path, &error),
        Err(error) => request.admin_error_page(&error),
    }
}
