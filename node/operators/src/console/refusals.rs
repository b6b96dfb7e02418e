//! `/console/refusals`: searches refused requests by user, service, time or the reference from an
//! error page.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, ConsolePage, SignedInRequest};
use crate::admin::SupportAgent;
use crate::admin::refusals::visible_refusals;
use castor_api::refusals::{RefusalQuery, RefusalRecord};
use castor_web::routing::get;

pub(super) const PAGE: ConsolePage = ConsolePage {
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
    messages: [
        include_str!("../../templates/console/refusals.en.toml"),
        include_str!("../../templates/console/refusals.de.toml"),
    ],
    routes,
};

pub(super) const PATH: &str = "/refusals";
const MAX_ROWS: usize = 100;
/// The selectable time ranges. 0 means no limit.
const TIME_RANGES_SECS: [u64; 5] = [900, 3_600, 86_400, 604_800, 0];

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.full_path(PATH), get(list))
}

async fn list(request: SignedInRequest) -> Response {
    let param = |name| request.query_param(name).unwrap_or_default().to_owned();
    let non_empty = |param: &String| (!param.is_empty()).then(|| param.clone());
    let (user, application, reference) = (param("user"), param("application"), param("reference"));
    let since = request
        .query_param("since")
        .and_then(|since| since.parse().ok());
    let since = since
        .filter(|since| TIME_RANGES_SECS.contains(since))
        .unwrap_or(0);
    let query = RefusalQuery {
        user: non_empty(&user),
        application: non_empty(&application),
        reference: non_empty(&reference),
        since: Some(since).filter(|since| *since > 0),
        limit: Some(MAX_ROWS),
        ..RefusalQuery::default()
    };
    let agent = SupportAgent {
        actor: request.actor(),
        is_help_desk: !request.role.can_view_all,
    };
    let results = match visible_refusals(&request.site.admin, &agent, &query).await {
        Ok(results) => results,
        Err(error) => return request.admin_error_page(&error),
    };
    let is_asked = results.is_some();
    let results = results.unwrap_or_default();
    request.render(
        "refusals.html",
        context! {
            is_asked,
            rows => results.refusals.iter().map(row).collect::<Vec<_>>(),
            more => results.more,
            silent => results.silent_nodes.join(", "),
            withheld => results.withheld,
            times => TIME_RANGES_SECS,
            user,
            application,
            reference,
            since,
        },
    )
}

/// Returns the key of the message that explains a refusal in languages other than English.
fn message_key(refusal: &RefusalRecord) -> String {
    let service = refusal.application.as_deref().unwrap_or_default();
    let reason = match refusal.reason.as_str() {
        _ if !refusal.registered.is_empty() => "other_redirect_uri",
        // URLs and entity ids contain a colon.
        "not_registered" if !service.is_empty() && !service.contains(':') => "unknown_client",
        reason => reason,
    };
    format!("reason_{reason}")
}

pub(super) fn row(refusal: &RefusalRecord) -> Value {
    let time: Option<jiff::Timestamp> = refusal.when.parse().ok();
    let time = time.and_then(|time| u64::try_from(time.as_millisecond()).ok());
    context! {
        when => time.unwrap_or_default(),
        node => refusal.node.as_str(),
        person => refusal.user.as_deref(),
        application => refusal.application.as_deref(),
        issued_for => refusal.issued_for.as_deref(),
        registered => &refusal.registered,
        action => refusal.action.as_str(),
        reason => refusal.reason.as_str(),
        text => message_key(refusal),
        says => refusal.explanation.as_str(),
        rule => refusal.rule.as_deref(),
        reference => refusal.reference.as_deref(),
        request => refusal.request_id.as_deref(),
        ticket => refusal.ticket.as_deref(),
        age => refusal.age_ms.map(|ms| format!("{:.1} s", ms as f64 / 1_000.0)),
        address => refusal.address.as_deref(),
    }
}
