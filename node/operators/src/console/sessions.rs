//! `/console/sessions`: who is signed in, and where. Ends single sessions, or all of a person.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest};
use crate::admin::{Filter, LIMIT_MAX, Pick, Session, handle_of};
use castor_cluster::tickets::Offline;
use castor_ops::audit::masked;
use castor_services::url::without_session;
use castor_sso::sign_in::sites::SCHEME;
use castor_web::form;
use castor_web::routing::{get, post};

pub(super) const PAGE: Page = Page {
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
    texts: [
        include_str!("../../templates/console/sessions.en.toml"),
        include_str!("../../templates/console/sessions.de.toml"),
    ],
    routes,
};

const PATH: &str = "/sessions";
/// Sessions on one page.
const ROWS: usize = 50;
/// Most applications that are named for one session.
const APPLICATIONS: usize = 20;

fn routes(console: &Console) -> Router<Console> {
    Router::new()
        .route(&console.at(PATH), get(list))
        .route(&console.at("/sessions/end"), post(end))
}

/// What people search for.
struct Search {
    user: String,
    service: String,
    address: String,
}

impl Search {
    fn of(request: &SignedInRequest) -> Self {
        let text = |name| request.asked(name).unwrap_or_default().to_owned();
        Self {
            user: text("user"),
            service: text("service"),
            address: text("address"),
        }
    }

    fn filter(&self, limit: usize) -> Filter {
        let given = |text: &String| (!text.is_empty()).then(|| text.clone());
        Filter {
            user: given(&self.user),
            service: given(&self.service),
            address: given(&self.address),
            limit: Some(limit),
            ..Filter::default()
        }
    }

    /// This search as a query, for links to its other pages.
    fn query(&self) -> String {
        let pairs = [
            ("user", &self.user),
            ("service", &self.service),
            ("address", &self.address),
        ];
        let pairs = pairs.iter().filter(|(_, value)| !value.is_empty());
        pairs
            .map(|(name, value)| format!("{name}={}&", form::encode(value)))
            .collect()
    }
}

async fn list(request: SignedInRequest) -> Response {
    let search = Search::of(&request);
    let asked = request.asked("page").and_then(|page| page.parse().ok());
    let page: usize = asked.unwrap_or(1).clamp(1, LIMIT_MAX / ROWS);
    let filter = search.filter(page * ROWS);
    let admin = &request.site.admin;
    let filter = match admin.meaning(filter).await {
        Ok(filter) => filter,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    admin.record_search(&request.actor(), &filter).await;
    let found = match admin.find_sessions(&filter, Pick::LastUsed).await {
        Ok(found) => found,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let pages = found.total.div_ceil(ROWS).max(1);
    // Sessions have ended since the link to this page was made.
    if page > pages {
        let target = format!("{PATH}?{}page={pages}", search.query());
        return request.go(&target);
    }
    let shown = found.sessions.iter().skip((page - 1) * ROWS);
    let rows: Vec<Value> = shown.map(|session| row(&request, session)).collect();
    request.page(
        "sessions.html",
        context! {
            rows,
            page,
            pages,
            last => pages.min(LIMIT_MAX / ROWS),
            total => found.total,
            query => search.query(),
            is_search => !filter.is_empty(),
            user => search.user,
            service => search.service,
            address => search.address,
        },
    )
}

pub(super) fn row(request: &SignedInRequest, session: &Session) -> Value {
    let tickets = &request.site.sso.replica;
    let Session { entry, body, tgt } = session;
    let visited = entry.services.iter().map(|(_, visited)| visited);
    let mut visited: Vec<_> = visited
        .filter(|visited| !visited.url.starts_with(SCHEME))
        .collect();
    visited.sort_by_key(|visited| std::cmp::Reverse(visited.stamp));
    let applications = visited.iter().take(APPLICATIONS).map(|visited| {
        let definition = request
            .site
            .sso
            .services
            .find(&without_session(&visited.url));
        context! {
            name => definition.map(|definition| definition.name.clone()),
            url => masked(&visited.url),
            at => tickets.date(visited.stamp),
        }
    });
    context! {
        handle => handle_of(&tickets.keyring(), &entry.key),
        user => tgt.principal.name.as_str(),
        user_query => form::encode(tgt.principal.name.as_str()),
        address => tgt.client_address.as_str(),
        began => tickets.date(tgt.authenticated_at),
        used => tickets.date(entry.last_used),
        ends => tickets.date(body.hard_expiry),
        provider => tgt.principal.login.provider(),
        remembered => tgt.remember_me,
        offline => Offline::of(&body.fields).map(|offline| offline.application),
        is_own => entry.key == request.session.key(),
        count => visited.len(),
        applications => applications.collect::<Vec<_>>(),
    }
}

/// `POST /console/sessions/end`: ends the session `handle`, or all sessions of `user`.
async fn end(request: SignedInRequest) -> Response {
    let given = |name| request.form.one(name).ok().flatten().map(str::to_owned);
    let (handle, user) = (given("handle"), given("user"));
    let filter = Filter {
        user: user.clone().filter(|_| handle.is_none()),
        handle,
        limit: Some(LIMIT_MAX),
        ..Filter::default()
    };
    let back = format!("{PATH}?{}", given("back").unwrap_or_default());
    if filter.is_empty() {
        return request.done(&back, "sessions_none", &[]);
    }
    let ended = match request.site.admin.end_meant(&request.actor(), filter).await {
        Ok((ended, _)) => ended,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let told = ended.sessions.iter().map(|one| one.applications.len());
    let key = match (ended.failure(), ended.sessions.len()) {
        (Some(why), _) => {
            tracing::warn!(why, "the console could not end all sessions");
            "sessions_partly"
        }
        (None, 0) => "sessions_none",
        (None, _) if ended.more => "sessions_partly",
        (None, _) if ended.unconfirmed > 0 => "sessions_unconfirmed",
        (None, _) => "sessions_ended",
    };
    let values = [
        ("number", ended.sessions.len().to_string()),
        ("told", told.sum::<usize>().to_string()),
        ("name", user.unwrap_or_default()),
    ];
    request.done(&back, key, &values)
}
