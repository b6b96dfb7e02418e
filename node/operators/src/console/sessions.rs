//! `/console/sessions`: lists SSO sessions, and ends one session or all sessions of a user.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, ConsolePage, SignedInRequest, USER_PATH};
use crate::admin::lookup::{audit_session_search, resolve_and_end_sessions};
use crate::admin::{
    MAX_SESSION_LIMIT, SessionFilter, SessionSelection, StoredSession, ticket_handle,
};
use castor_audit::mask_tickets;
use castor_cluster::tickets::{BROWSER_FIELD, OfflineAccess};
use castor_services::url::strip_jsessionid;
use castor_sso::sign_in::sites::SCHEME;
use castor_web::routing::{get, post};
use castor_web::{agent, form};

pub(super) const PAGE: ConsolePage = ConsolePage {
    name: "sessions",
    path: PATH,
    templates: &[
        (
            "sessions_rows.html",
            include_str!("../../templates/console/sessions_rows.html"),
        ),
        (
            "sessions.html",
            include_str!("../../templates/console/sessions.html"),
        ),
    ],
    messages: [
        include_str!("../../templates/console/sessions.en.toml"),
        include_str!("../../templates/console/sessions.de.toml"),
    ],
    routes,
};

const PATH: &str = "/sessions";
const PAGE_SIZE: usize = 50;
const MAX_LISTED_SERVICES: usize = 20;
/// A scan of a million sessions takes seconds, so the operator has to ask for it.
pub(super) const MAX_SCANNED_SESSIONS: usize = 20_000;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.full_path(PATH), get(list))
        .route(&console.full_path("/sessions/end"), post(end))
}

/// The fields of the search form.
struct SessionSearch {
    user: String,
    service: String,
    address: String,
    scans_all: bool,
}

impl SessionSearch {
    fn from_request(request: &SignedInRequest) -> Self {
        let param = |name| request.query_param(name).unwrap_or_default().to_owned();
        Self {
            user: param("user"),
            service: param("service"),
            address: param("address"),
            scans_all: request.query.has("all"),
        }
    }

    fn to_filter(&self, limit: usize) -> SessionFilter {
        let non_empty = |text: &String| (!text.is_empty()).then(|| text.clone());
        SessionFilter {
            user: non_empty(&self.user),
            service: non_empty(&self.service),
            address: non_empty(&self.address),
            limit: Some(limit),
            max_scanned: (!self.scans_all).then_some(MAX_SCANNED_SESSIONS),
            ..SessionFilter::default()
        }
    }

    /// Encodes the search for pagination links.
    fn query_string(&self) -> String {
        let pairs = [
            ("user", &self.user),
            ("service", &self.service),
            ("address", &self.address),
        ];
        let pairs = pairs.iter().filter(|(_, value)| !value.is_empty());
        pairs
            .map(|(name, value)| format!("{name}={}&", form::encode(value)))
            .chain(self.scans_all.then(|| "all=true&".to_owned()))
            .collect()
    }
}

async fn list(request: SignedInRequest) -> Response {
    let search = SessionSearch::from_request(&request);
    let requested = request
        .query_param("page")
        .and_then(|page| page.parse().ok());
    let page: usize = requested
        .unwrap_or(1)
        .clamp(1, MAX_SESSION_LIMIT / PAGE_SIZE);
    let filter = search.to_filter(page * PAGE_SIZE);
    let admin = &request.site.admin;
    let filter = match admin.accounts.resolve_filter(filter).await {
        Ok(filter) => filter,
        Err(error) => return request.admin_error_page(&error),
    };
    audit_session_search(&admin.accounts, &admin.audit, &request.actor(), &filter).await;
    let found = match admin
        .sessions
        .find(&filter, SessionSelection::LastUsed)
        .await
    {
        Ok(found) => found,
        Err(error) => return request.admin_error_page(&error),
    };
    let pages = found.total.div_ceil(PAGE_SIZE).max(1);
    // Sessions may have ended since the link to this page was rendered.
    if page > pages {
        let target = format!("{PATH}?{}page={pages}", search.query_string());
        return request.redirect(&target);
    }
    let visible = found.sessions.iter().skip((page - 1) * PAGE_SIZE);
    let rows: Vec<Value> = visible.map(|session| row(&request, session)).collect();
    request.render(
        "sessions.html",
        context! {
            rows,
            page,
            pages,
            last => pages.min(MAX_SESSION_LIMIT / PAGE_SIZE),
            total => found.total,
            scanned => found.is_partial.then_some(MAX_SCANNED_SESSIONS),
            query => search.query_string(),
            is_search => !filter.is_empty(),
            user => search.user,
            service => search.service,
            address => search.address,
        },
    )
}

pub(super) fn row(request: &SignedInRequest, session: &StoredSession) -> Value {
    let replica = &request.site.sso.replica;
    let StoredSession { entry, body, tgt } = session;
    let visited = entry.services.iter().map(|(_, visited)| visited);
    let mut visited: Vec<_> = visited
        .filter(|visited| !visited.url.starts_with(SCHEME))
        .collect();
    visited.sort_by_key(|visited| std::cmp::Reverse(visited.stamp));
    let services = visited.iter().take(MAX_LISTED_SERVICES).map(|visited| {
        let definition = request
            .site
            .sso
            .services
            .find(&strip_jsessionid(&visited.url));
        context! {
            name => definition.map(|definition| definition.name.clone()),
            url => mask_tickets(&visited.url),
            at => replica.to_wall_time(visited.stamp).as_millis(),
        }
    });
    let user_agent = String::from_utf8_lossy(body.fields.get(BROWSER_FIELD).unwrap_or_default());
    let (browser, system) = agent::browser_and_system(&user_agent);
    context! {
        browser => browser.into_iter().chain(system).collect::<Vec<_>>(),
        handle => ticket_handle(&replica.keyring(), &entry.key),
        user => tgt.principal.name.as_str(),
        user_query => form::encode(tgt.principal.name.as_str()),
        address => tgt.client_address.as_str(),
        began => replica.to_wall_time(tgt.authenticated_at).as_millis(),
        used => replica.to_wall_time(entry.last_used).as_millis(),
        ends => replica.to_wall_time(body.hard_expiry).as_millis(),
        provider => tgt.principal.login.provider(),
        remembered => tgt.remember_me,
        offline => OfflineAccess::from_fields(&body.fields).map(|offline| offline.client_id),
        is_own => entry.key == request.session.key(),
        count => visited.len(),
        applications => services.collect::<Vec<_>>(),
    }
}

/// `POST /console/sessions/end`: ends the session `handle`, or all sessions of `user`.
async fn end(request: SignedInRequest) -> Response {
    let (handle, user) = match request.selectors(["handle", "user"], &["back", "user_page"]) {
        Ok([None, None]) => return request.bad_request(),
        Ok([handle, user]) => (handle.map(String::from), user.map(String::from)),
        Err(response) => return *response,
    };

    let filter = SessionFilter {
        user: user.clone().filter(|_| handle.is_none()),
        handle,
        limit: Some(MAX_SESSION_LIMIT),
        ..SessionFilter::default()
    };
    let page = if request.form.has("user_page") {
        USER_PATH
    } else {
        PATH
    };
    let back = request.form.single("back").ok().flatten();
    let return_path = format!("{page}?{}", back.unwrap_or_default());

    let ended = match resolve_and_end_sessions(&request.site.admin, &request.actor(), filter).await
    {
        Ok((ended, _)) => ended,
        Err(error) => return request.admin_error_page(&error),
    };
    let notified = ended
        .sessions
        .iter()
        .map(|session| session.notified_services.len());
    let key = match (ended.describe_shortfall(), ended.sessions.len()) {
        (Some(why), _) => {
            tracing::warn!(why, "the console could not end all sessions");
            "sessions_partly"
        }
        (None, _) if ended.more => "sessions_partly",
        (None, _) if ended.is_unconfirmed() => "sessions_unconfirmed",
        (None, 0) => "sessions_none",
        (None, _) => "sessions_ended",
    };
    let values = [
        ("number", ended.sessions.len().to_string()),
        ("told", notified.sum::<usize>().to_string()),
        ("name", user.unwrap_or_default()),
    ];
    request.flash_success(&return_path, key, &values)
}
