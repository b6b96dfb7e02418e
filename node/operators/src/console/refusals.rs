//! `/console/refusals`: why something was refused, by person, application, time or the reference from an error page.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest};
use crate::admin::Helper;
use castor_api::refusals::{Refusal, RefusalQuery};
use castor_web::routing::get;

pub(super) const PAGE: Page = Page {
    name: "refusals",
    path: PATH,
    templates: &[
        (
            "refusals_rows.html",
            include_str!("../../templates/console/refusals_rows.html"),
        ),
        (
            "refusals.html",
            include_str!("../../templates/console/refusals.html"),
        ),
    ],
    texts: [
        include_str!("../../templates/console/refusals.en.toml"),
        include_str!("../../templates/console/refusals.de.toml"),
    ],
    routes,
};

pub(super) const PATH: &str = "/refusals";
/// Most refusals on the page.
const ROWS: usize = 100;
/// The times that can be chosen, in seconds; 0 stands for all.
const TIMES: [u64; 5] = [900, 3_600, 86_400, 604_800, 0];

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.at(PATH), get(list))
}

async fn list(request: SignedInRequest) -> Response {
    let text = |name| request.asked(name).unwrap_or_default().to_owned();
    let given = |text: &String| (!text.is_empty()).then(|| text.clone());
    let (user, application, reference) = (text("user"), text("application"), text("reference"));
    let since = request.asked("since").and_then(|since| since.parse().ok());
    let since = since.filter(|since| TIMES.contains(since)).unwrap_or(0);
    let query = RefusalQuery {
        user: given(&user),
        application: given(&application),
        reference: given(&reference),
        since: Some(since).filter(|since| *since > 0),
        limit: Some(ROWS),
        ..RefusalQuery::default()
    };
    let helper = Helper {
        actor: request.actor(),
        is_help_desk: !request.role.sees_all,
    };
    let found = match request.site.admin.refusals_for(&helper, &query).await {
        Ok(found) => found,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let is_asked = found.is_some();
    let found = found.unwrap_or_default();
    request.page(
        "refusals.html",
        context! {
            is_asked,
            rows => found.refusals.iter().map(row).collect::<Vec<_>>(),
            more => found.more,
            silent => found.silent_nodes.join(", "),
            withheld => found.withheld,
            times => TIMES,
            user,
            application,
            reference,
            since,
        },
    )
}

/// What is said about a refusal in languages other than English.
fn text_of(refusal: &Refusal) -> String {
    let application = refusal.application.as_deref().unwrap_or_default();
    let reason = match refusal.reason.as_str() {
        _ if !refusal.registered.is_empty() => "other_redirect_uri",
        // Addresses and entity ids have a colon.
        "not_registered" if !application.is_empty() && !application.contains(':') => {
            "unknown_client"
        }
        reason => reason,
    };
    format!("reason_{reason}")
}

pub(super) fn row(refusal: &Refusal) -> Value {
    let when: Option<jiff::Timestamp> = refusal.when.parse().ok();
    let when = when.and_then(|when| u64::try_from(when.as_millisecond()).ok());
    context! {
        when => when.unwrap_or_default(),
        node => refusal.node.as_str(),
        person => refusal.person.as_deref(),
        application => refusal.application.as_deref(),
        issued_for => refusal.issued_for.as_deref(),
        registered => &refusal.registered,
        action => refusal.action.as_str(),
        reason => refusal.reason.as_str(),
        text => text_of(refusal),
        says => refusal.says.as_str(),
        rule => refusal.rule.as_deref(),
        reference => refusal.reference.as_deref(),
        request => refusal.request_id.as_deref(),
        ticket => refusal.ticket.as_deref(),
        age => refusal.age_ms.map(|ms| format!("{:.1} s", ms as f64 / 1_000.0)),
        address => refusal.address.as_deref(),
    }
}
