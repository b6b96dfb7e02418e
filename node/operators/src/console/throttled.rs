//! `/console/throttled`: who cannot sign in because too many attempts have failed, and lets them try again.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest, USER};
use crate::admin::Throttled;
use castor_authn::throttle::{By, Counted};
use castor_web::form;
use castor_web::routing::{get, post};

pub(super) const PAGE: Page = Page {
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
    texts: [
        include_str!("../../templates/console/throttled.en.toml"),
        include_str!("../../templates/console/throttled.de.toml"),
    ],
    routes,
};

pub(super) const PATH: &str = "/throttled";
pub(super) const FREE: &str = "/throttled/free";
/// Most rows; the latest failures come first.
const ROWS: usize = 200;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.at(PATH), get(list))
        .route(&console.at(FREE), post(free))
}

async fn list(request: SignedInRequest) -> Response {
    let text = |name| request.asked(name).map(str::to_owned);
    let (user, address) = (text("user"), text("address"));
    let wanted = Throttled {
        user: user.clone(),
        address: address.clone(),
        all: request.query.has("all"),
        ..Throttled::default()
    };
    let admin = &request.site.admin;
    admin.record_throttled(&request.actor(), &wanted).await;
    let found = match admin.find_throttled(&wanted).await {
        Ok(found) => found,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let rows: Vec<Value> = found.iter().take(ROWS).map(row).collect();
    request.page(
        "throttled.html",
        context! {
            rows,
            total => found.len(),
            all => wanted.all,
            is_on => request.site.sso.throttle.is_enabled(),
            user => user.unwrap_or_default(),
            address => address.unwrap_or_default(),
        },
    )
}

pub(super) fn row(counted: &Counted) -> Value {
    context! {
        handle => counted.handle.as_str(),
        by_address => counted.by == By::Address,
        by_code => counted.by == By::Code,
        by_client => counted.by == By::Client,
        by_device => counted.by == By::Device,
        user => counted.user.as_deref(),
        address => counted.address.as_str(),
        failures => counted.failures,
        last => counted.last,
        until => counted.until,
    }
}

/// `POST /console/throttled/free`: clears the counter `handle`. Goes on to the page of the user `back`, if the form came from there.
async fn free(request: SignedInRequest) -> Response {
    let Ok(Some(handle)) = request.form.one("handle") else {
        return request.done(PATH, "throttled_none", &[]);
    };
    let wanted = Throttled {
        handle: Some(handle.to_owned()),
        ..Throttled::default()
    };
    let back = match request.form.one("back") {
        Ok(Some(user)) => format!("{USER}?user={}", form::encode(user)),
        _ => PATH.to_owned(),
    };
    let actor = request.actor();
    match request.site.admin.clear_throttled(&actor, &wanted).await {
        Ok(0) => request.done(&back, "throttled_none", &[]),
        Ok(_) => request.done(&back, "throttled_freed", &[]),
        Err(hindrance) => request.hindered(&hindrance),
    }
}
