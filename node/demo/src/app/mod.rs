//! Small web applications that sign people in, as any application would: two by CAS, one by SAML 2 ([`saml`]), and one by
//! OpenID Connect ([`oidc`]).
//!
//! Promises: they use the front door only, over HTTPS verified against the demo's authority;
//! every page works without JavaScript; sessions are bounded.
//! Does not: keep anything longer than the process lives.

mod client;
mod oidc;
mod pages;
mod saml;
mod sessions;
mod tags;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::extract::{Form, Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use castor_saml::keys::Credential;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use serde::Deserialize;

use super::fetch::Fetch;
use castor_config::Listen;
use castor_ops::server::{self, Limits, Options, Running, ServerMetrics};
use castor_util::clock::{Clock, Rng};
use client::SignInFailure;
use pages::Pages;
use saml::Partner;
use sessions::{Sessions, SignedInPerson};

pub(super) use castor_util::percent::encode;
pub(super) use saml::{credential, metadata};
pub(super) use tags::learn as learn_tags;

/// Bounds of the applications' listeners.
const LIMITS: Limits = Limits {
    connections: 256,
    head: Duration::from_secs(5),
    request: Duration::from_secs(15),
    idle: Duration::from_secs(75),
};

/// Who an application is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(super) struct Identity {
    name: &'static str,
    title: &'static str,
    tagline: &'static str,
    /// Whether it has the page [`SECRET`].
    has_secret: bool,
    #[serde(skip)]
    icon: &'static str,
}

const IDENTITIES: [Identity; 4] = [
    Identity {
        name: "library",
        title: "Library",
        tagline: "the first application",
        has_secret: true,
        icon: include_str!("../../app/library.svg"),
    },
    Identity {
        name: "timetable",
        title: "Timetable",
        tagline: "the second application",
        has_secret: false,
        icon: include_str!("../../app/timetable.svg"),
    },
    Identity {
        name: "laboratory",
        title: "Laboratory",
        tagline: "the SAML application",
        has_secret: false,
        icon: include_str!("../../app/laboratory.svg"),
    },
    Identity {
        name: "observatory",
        title: "Observatory",
        tagline: "the OIDC application",
        has_secret: false,
        icon: include_str!("../../app/observatory.svg"),
    },
];

/// Path of the page that needs a second factor.
pub(super) const SECRET: &str = "secret";

/// What all applications need to know.
#[derive(Clone)]
pub(super) struct Setup {
    /// Front door, with the context path.
    pub(super) front: String,
    pub(super) fetch: Fetch,
    /// Nodes by the port of their listener, to name the one that answered.
    pub(super) nodes_by_port: BTreeMap<u16, String>,
    /// Nodes by their tag in ticket ids.
    pub(super) nodes_by_tag: BTreeMap<String, String>,
    /// What the SAML application signs with.
    pub(super) credential: Arc<Credential>,
    pub(super) clock: Clock,
    pub(super) rng: Rng,
}

/// One application, with what it knows of each visitor.
struct Application<V> {
    identity: Identity,
    others: Vec<Link>,
    /// This application's own address, which is also the service that it asks tickets for.
    url: String,
    setup: Setup,
    sessions: Sessions<V>,
    pages: Arc<Pages>,
}

#[derive(Debug, Clone, serde::Serialize)]
struct Link {
    title: &'static str,
    url: String,
}

type App = State<Arc<Application<SignedInPerson>>>;

/// The address of the application on `port`.
pub(super) fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}/")
}

/// Serves all applications on loopback; the third one speaks SAML, and the last one OpenID Connect.
///
/// # Errors
/// When a port is taken.
pub(super) fn serve(ports: [u16; 4], setup: &Setup) -> anyhow::Result<Vec<Running>> {
    let pages = Arc::new(Pages::new()?);
    let metrics = ServerMetrics::register(&prometheus::Registry::new())?;
    let [library, timetable, laboratory, observatory] = IDENTITIES;
    let routers = [
        (
            library,
            router(Application::new(library, ports, setup, &pages)),
        ),
        (
            timetable,
            router(Application::new(timetable, ports, setup, &pages)),
        ),
        (
            laboratory,
            Partner::new(Application::new(laboratory, ports, setup, &pages)).router(),
        ),
        (
            observatory,
            oidc::Client::new(Application::new(observatory, ports, setup, &pages)).router(),
        ),
    ];
    let mut running = Vec::new();
    for ((identity, router), port) in routers.into_iter().zip(ports) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = server::bind(&Listen::Tcp(address), None)
            .with_context(|| format!("the application {}", identity.title))?;
        let options = Options {
            name: identity.name,
            limits: LIMITS,
            tls: None,
            closing: Arc::new(|| false),
            admission: None,
            turns_away: None,
            extra_time: None,
            metrics: metrics.clone(),
        };
        let router = router.merge(looks(identity));
        let router = router.layer(axum::middleware::map_response(secure));
        running.push(server::run(listener, router, options));
    }
    Ok(running)
}

impl<V: Clone> Application<V> {
    fn new(identity: Identity, ports: [u16; 4], setup: &Setup, pages: &Arc<Pages>) -> Self {
        let (own, others): (Vec<_>, Vec<_>) = IDENTITIES
            .iter()
            .zip(ports)
            .map(|(one, port)| Link {
                title: one.title,
                url: url(port),
            })
            .partition(|link| link.title == identity.title);
        Self {
            identity,
            others,
            url: own.into_iter().map(|link| link.url).collect(),
            setup: setup.clone(),
            sessions: Sessions::new(identity.name, setup.rng.clone()),
            pages: Arc::clone(pages),
        }
    }

    /// Begins a session, which `ticket` names at Castor, and goes on to `to`.
    fn let_in(&self, ticket: &str, visit: V, to: &str) -> Response {
        let cookie = self.sessions.create(ticket, visit);
        let mut response = found(to);
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        response
    }

    /// The page of somebody who is not let in.
    fn problem(&self, refused: &SignInFailure) -> Response {
        self.pages.problem(&self.identity, &self.others, refused)
    }
}

fn router(application: Application<SignedInPerson>) -> Router {
    let mut router = Router::new()
        .route("/", get(home).post(logout_request))
        .route("/again", get(again))
        .route("/signout", get(sign_out));
    if application.identity.has_secret {
        let secret = get(secret).post(logout_request);
        router = router.route(&format!("/{SECRET}"), secret);
    }
    router.with_state(Arc::new(application))
}

/// Style sheet and picture.
fn looks(identity: Identity) -> Router {
    let icon = ([(header::CONTENT_TYPE, "image/svg+xml")], identity.icon);
    Router::new()
        .route("/app.css", get(style))
        .route("/icon.svg", get(async move || icon))
}

/// Headers of every answer: nothing from elsewhere, never in a frame, never kept.
async fn secure(mut response: Response) -> Response {
    let headers = response.headers_mut();
    for (name, value) in [
        (
            "content-security-policy",
            "default-src 'none'; style-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        ),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
    ] {
        headers.insert(
            HeaderName::from_static(name),
            HeaderValue::from_static(value),
        );
    }
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}

#[derive(Debug, Deserialize)]
struct HomeQuery {
    ticket: Option<String>,
}

async fn home(State(app): App, Query(query): Query<HomeQuery>, headers: HeaderMap) -> Response {
    if let Some(ticket) = query.ticket {
        return accept_ticket(&app, &app.url, &ticket).await;
    }
    match app.sessions.find(&headers) {
        Some(visit) => app.pages.home(&app.identity, &app.others, &visit),
        None => to_login(&app, &app.url),
    }
}

/// The page that needs a second factor: the definition for its address demands it, so only a ticket for this address will
/// do.
async fn secret(State(app): App, Query(query): Query<HomeQuery>, headers: HeaderMap) -> Response {
    let service = format!("{}{SECRET}", app.url);
    if let Some(ticket) = query.ticket {
        return accept_ticket(&app, &service, &ticket).await;
    }
    match app.sessions.find(&headers) {
        Some(visit) if visit.service == service => app.pages.secret(&app.identity, &visit),
        _ => to_login(&app, &service),
    }
}

async fn again(State(app): App) -> Response {
    to_login(&app, &app.url)
}

fn to_login(app: &Application<SignedInPerson>, service: &str) -> Response {
    let service = encode(service);
    found(&format!("{}/login?service={service}", app.setup.front))
}

fn found(location: &str) -> Response {
    match HeaderValue::from_str(location) {
        Ok(location) => (StatusCode::FOUND, [(header::LOCATION, location)]).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn accept_ticket(app: &Application<SignedInPerson>, service: &str, ticket: &str) -> Response {
    match client::validate(&app.setup, service, ticket).await {
        // The ticket leaves the address bar; it is used up anyway.
        Ok(visit) => app.let_in(ticket, visit, service),
        Err(refused) => app.problem(&refused),
    }
}

async fn sign_out(State(app): App, headers: HeaderMap) -> Response {
    app.sessions.remove(&headers);
    let mut response = found(&format!("{}/logout", app.setup.front));
    response
        .headers_mut()
        .insert(header::SET_COOKIE, app.sessions.removal());
    response
}

#[derive(Debug, Deserialize)]
struct LogoutForm {
    #[serde(rename = "logoutRequest")]
    logout_request: Option<String>,
}

/// Back-channel logout, as CAS servers send it: names the ticket of the session that ended.
async fn logout_request(State(app): App, Form(form): Form<LogoutForm>) -> Response {
    let ended = form
        .logout_request
        .as_deref()
        .and_then(client::session_index);
    match ended {
        Some(ticket) => {
            app.sessions.remove_by_ticket(ticket);
            StatusCode::OK.into_response()
        }
        None => (StatusCode::BAD_REQUEST, "no SessionIndex\n").into_response(),
    }
}

async fn style() -> Response {
    let kind = [(header::CONTENT_TYPE, "text/css; charset=utf-8")];
    (kind, include_str!("../../app/app.css")).into_response()
}

#[cfg(test)]
mod oidc_tests;
#[cfg(test)]
mod saml_tests;
#[cfg(test)]
mod tests;
