//! `/console/refusals`: searches refused requests by user, service, time or the reference from an
//! error page.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, ConsolePage, SignedInRequest};
use crate::admin::events::find_definition;
use crate::admin::refusals::visible_refusals;
use crate::admin::{Admin, AdminError};
use castor_api::refusals::{RefusalList, RefusalQuery, RefusalRecord};
use castor_authn::throttle::is_mask;
use castor_services::ServiceRegistry;
use castor_sso::sign_in::sites::{ACCOUNT, CONSOLE};
use castor_util::clock;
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
/// How many refusals are fetched before repeats are grouped.
pub(super) const MAX_REFUSALS: usize = 500;
const MAX_ROWS: usize = 100;
/// The selectable time ranges. 0 means no limit.
pub(super) const TIME_RANGES_SECS: [u64; 5] = [900, 3_600, 86_400, 604_800, 0];

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.full_path(PATH), get(list))
}

async fn list(request: SignedInRequest) -> Response {
    let param = |name| request.query_param(name).unwrap_or_default().to_owned();
    let non_empty = |param: &String| (!param.is_empty()).then(|| param.clone());
    let (user, application, reference) = (param("user"), param("application"), param("reference"));
    let since = selected_time_range(&request);
    let query = RefusalQuery {
        user: non_empty(&user),
        application: non_empty(&application),
        reference: non_empty(&reference),
        since: Some(since).filter(|since| *since > 0),
        limit: Some(MAX_REFUSALS),
        ..RefusalQuery::default()
    };
    let results = match visible_refusals(&mut request.user_access(), &query).await {
        Ok(results) => results,
        Err(error) => return request.admin_error_page(&error),
    };
    let is_asked = results.is_some();
    let results = results.unwrap_or_default();
    let list = match list_context(&request.site.admin, results, MAX_ROWS).await {
        Ok(list) => list,
        Err(error) => return request.admin_error_page(&error),
    };
    request.render(
        "refusals.html",
        context! {
            is_asked,
            times => TIME_RANGES_SECS,
            user,
            application,
            reference,
            since,
            ..list
        },
    )
}

/// Builds the rows on a blocking thread, because each matches a URL against the definitions.
pub(super) async fn list_context(
    admin: &Admin,
    list: RefusalList,
    max_rows: usize,
) -> Result<Value, AdminError> {
    let services = Arc::clone(&admin.services);
    let rows = admin.scanner.run_lookup(move |_| {
        let mut groups = group_repeats(&list.refusals);
        let more = list.more || groups.len() > max_rows;
        groups.truncate(max_rows);
        context! {
            rows => groups.iter().map(|group| row(&services, group)).collect::<Vec<_>>(),
            total => groups.iter().map(|group| group.count).sum::<usize>(),
            more,
            silent => list.silent_nodes.join(", "),
            withheld => list.withheld,
        }
    });
    rows.await
}

/// Returns the parameter `since` if it is one of [`TIME_RANGES_SECS`], or else 0.
pub(super) fn selected_time_range(request: &SignedInRequest) -> u64 {
    let since = request
        .query_param("since")
        .and_then(|since| since.parse().ok());
    since
        .filter(|since| TIME_RANGES_SECS.contains(since))
        .unwrap_or(0)
}

/// Refusals of one user at one service, from one address and for the same reason.
struct RefusalGroup<'a> {
    newest: &'a RefusalRecord,
    oldest: &'a RefusalRecord,
    count: usize,
    nodes: BTreeSet<&'a str>,
}

/// Groups refusals, which must be sorted with the newest first.
fn group_repeats(refusals: &[RefusalRecord]) -> Vec<RefusalGroup<'_>> {
    let (mut groups, mut positions) = (Vec::new(), HashMap::new());
    for refusal in refusals {
        let fields = [
            &refusal.user,
            &refusal.application,
            &refusal.issued_for,
            &refusal.address,
            &refusal.rule,
        ];
        let position = *positions
            .entry((fields, &refusal.reason))
            .or_insert_with(|| {
                groups.push(RefusalGroup {
                    newest: refusal,
                    oldest: refusal,
                    count: 0,
                    nodes: BTreeSet::new(),
                });
                groups.len() - 1
            });
        if let Some(group) = groups.get_mut(position) {
            group.oldest = refusal;
            group.count += 1;
            group.nodes.insert(&refusal.node);
        }
    }
    groups
}

/// Names the definition or the built-in site for a URL, an entity id or a client id.
pub(super) fn describe_service(services: &ServiceRegistry, action: &str, url: &str) -> Value {
    let definition = find_definition(services, action, url);
    let site = match url.split('?').next() {
        Some(base) if base == CONSOLE.service => Some("site"),
        Some(base) if base == ACCOUNT.service => Some("events_account_page"),
        _ => None,
    };
    context! {
        url,
        site,
        id => definition.as_ref().map(|definition| definition.id),
        name => definition.as_ref().map(|definition| definition.name.clone()),
    }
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

fn row(services: &ServiceRegistry, group: &RefusalGroup<'_>) -> Value {
    let time = |refusal: &RefusalRecord| {
        clock::from_timestamp(refusal.when.parse().unwrap_or_default()).as_millis()
    };
    let refusal = group.newest;
    let text = refusal.explanation.as_str();
    let (says, details) = text.split_once(" Details: ").unwrap_or((text, ""));
    let service = refusal.application.as_deref();
    context! {
        when => time(refusal),
        first => time(group.oldest),
        count => group.count,
        nodes => group.nodes.iter().map(ToString::to_string).collect::<Vec<_>>(),
        is_masked => refusal.user.as_deref().is_some_and(is_mask),
        service => service.map(|service| describe_service(services, &refusal.action, service)),
        person => refusal.user.as_deref(),
        application => refusal.application.as_deref(),
        issued_for => refusal.issued_for.as_deref(),
        registered => &refusal.registered,
        action => refusal.action.as_str(),
        reason => refusal.reason.as_str(),
        text => message_key(refusal),
        says,
        details,
        rule => refusal.rule.as_deref(),
        reference => refusal.reference.as_deref(),
        age => refusal.age_ms.map(|ms| format!("{:.1} s", ms as f64 / 1_000.0)),
        address => refusal.address.as_deref(),
    }
}
