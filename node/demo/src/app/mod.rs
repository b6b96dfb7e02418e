//! The sample web applications: two CAS clients, a SAML SP ([`saml`]) and an OIDC client
//! ([`oidc`]).
//!
//! They reach Castor only through its public URL, over HTTPS verified against the demo's CA. Every
//! page works without JavaScript. Sessions are kept in memory, and their number is limited.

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
use castor_saml::keys::SamlCredential;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use serde::Deserialize;

use super::http_client::DemoClient;
use castor_config::ListenAddress;
use castor_server::{ListenerLimits, ListenerOptions, RunningListener, ServerMetrics};
use castor_util::clock::{Clock, Rng};
use client::AppLoginError;
use pages::AppPages;
use saml::SamlApp;
use sessions::{AppSessions, CasSession};

pub(super) use castor_util::percent::encode;
pub(super) use saml::{credential, metadata};
pub(super) use tags::discover as discover_tags;

const LIMITS: ListenerLimits = ListenerLimits {
    connections: 256,
    head: Duration::from_secs(5),
    request: Duration::from_secs(15),
    idle: Duration::from_secs(75),
};

/// The name and appearance of an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(super) struct AppIdentity {
    name: &'static str,
    title: &'static str,
    tagline: &'static str,
    /// Whether it serves [`MFA_PAGE`].
    #[serde(rename = "has_secret")]
    has_mfa_page: bool,
    #[serde(skip)]
    icon: &'static str,
}

const IDENTITIES: [AppIdentity; 4] = [
    AppIdentity {
        name: "library",
        title: "Library",
        tagline: "the first application",
        has_mfa_page: true,
        icon: include_str!("../../app/library.svg"),
    },
    AppIdentity {
        name: "timetable",
        title: "Timetable",
        tagline: "the second application",
        has_mfa_page: false,
        icon: include_str!("../../app/timetable.svg"),
    },
    AppIdentity {
        name: "laboratory",
        title: "Laboratory",
        tagline: "the SAML application",
        has_mfa_page: false,
        icon: include_str!("../../app/laboratory.svg"),
    },
    AppIdentity {
        name: "observatory",
        title: "Observatory",
        tagline: "the OIDC application",
        has_mfa_page: false,
        icon: include_str!("../../app/observatory.svg"),
    },
];

/// Path of the page that needs a second factor.
pub(super) const MFA_PAGE: &str = "secret";

/// The configuration that all applications share.
#[derive(Clone)]
pub(super) struct AppSetup {
    /// Castor's public URL, including the context path.
    pub(super) public_url: String,
    pub(super) client: DemoClient,
    /// Node names by listener port, to show which node responded.
    pub(super) nodes_by_port: BTreeMap<u16, String>,
    /// Nodes by their tag in ticket ids.
    pub(super) nodes_by_tag: BTreeMap<String, String>,
    /// The signing key of the SAML application.
    pub(super) credential: Arc<SamlCredential>,
    pub(super) clock: Clock,
    pub(super) rng: Rng,
}

/// A sample application. `V` is the data of one session.
struct DemoApp<V> {
    identity: AppIdentity,
    other_apps: Vec<AppLink>,
    /// The URL of this application, which is also its CAS `service`.
    url: String,
    setup: AppSetup,
    sessions: AppSessions<V>,
    pages: Arc<AppPages>,
}

#[derive(Debug, Clone, serde::Serialize)]
struct AppLink {
    title: &'static str,
    url: String,
}

type CasAppState = State<Arc<DemoApp<CasSession>>>;

/// Returns the URL of the application on `port`.
pub(super) fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}/")
}

/// Serves all applications on loopback. The third uses SAML, and the fourth OIDC.
///
/// # Errors
/// Fails if a port is in use.
pub(super) fn serve(ports: [u16; 4], setup: &AppSetup) -> anyhow::Result<Vec<RunningListener>> {
    let pages = Arc::new(AppPages::new()?);
    let metrics = ServerMetrics::register(&prometheus::Registry::new())?;
    let [library, timetable, laboratory, observatory] = IDENTITIES;
    let routers = [
        (
            library,
            cas_router(DemoApp::new(library, ports, setup, &pages)),
        ),
        (
            timetable,
            cas_router(DemoApp::new(timetable, ports, setup, &pages)),
        ),
        (
            laboratory,
            SamlApp::new(DemoApp::new(laboratory, ports, setup, &pages)).router(),
        ),
        (
            observatory,
            oidc::OidcApp::new(DemoApp::new(observatory, ports, setup, &pages)).router(),
        ),
    ];
    let mut running = Vec::new();
    for ((identity, router), port) in routers.into_iter().zip(ports) {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let listener = castor_server::bind(&ListenAddress::Tcp(address), None)
            .with_context(|| format!("the application {}", identity.title))?;
        let options = ListenerOptions {
            name: identity.name,
            limits: LIMITS,
            tls: None,
            closing: Arc::new(|| false),
            admission: None,
            should_reject: None,
            extra_time: None,
            metrics: metrics.clone(),
        };
        let router = router.merge(asset_routes(identity));
        let router = router.layer(axum::middleware::map_response(add_security_headers));
        running.push(castor_server::run(listener, router, options));
    }
    Ok(running)
}

impl<V: Clone> DemoApp<V> {
    fn new(
        identity: AppIdentity,
        ports: [u16; 4],
        setup: &AppSetup,
        pages: &Arc<AppPages>,
    ) -> Self {
        let (own, other_apps): (Vec<_>, Vec<_>) = IDENTITIES
            .iter()
            .zip(ports)
            .map(|(app, port)| AppLink {
                title: app.title,
                url: url(port),
            })
            .partition(|link| link.title == identity.title);
        Self {
            identity,
            other_apps,
            url: own.into_iter().map(|link| link.url).collect(),
            setup: setup.clone(),
            sessions: AppSessions::new(identity.name, setup.rng.clone()),
            pages: Arc::clone(pages),
        }
    }

    /// Creates a session and redirects to `target`. `ticket` identifies the session in logout
    /// requests.
    fn start_session(&self, ticket: &str, session: V, target: &str) -> Response {
        let cookie = self.sessions.create(ticket, session);
        let mut response = redirect(target);
        response.headers_mut().insert(header::SET_COOKIE, cookie);
        response
    }

    fn error_page(&self, error: &AppLoginError) -> Response {
        self.pages
            .login_error(&self.identity, &self.other_apps, error)
    }
}

fn cas_router(app: DemoApp<CasSession>) -> Router {
    let mut router = Router::new()
        .route("/", get(home).post(logout_request))
        .route("/again", get(login_again))
        .route("/signout", get(logout));
    if app.identity.has_mfa_page {
        let handler = get(mfa_page).post(logout_request);
        router = router.route(&format!("/{MFA_PAGE}"), handler);
    }
    router.with_state(Arc::new(app))
}

/// Serves the style sheet and the icon.
fn asset_routes(identity: AppIdentity) -> Router {
    let icon = ([(header::CONTENT_TYPE, "image/svg+xml")], identity.icon);
    Router::new()
        .route("/app.css", get(stylesheet))
        .route("/icon.svg", get(async move || icon))
}

/// Forbids external resources, framing and caching.
async fn add_security_headers(mut response: Response) -> Response {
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

async fn home(
    State(app): CasAppState,
    Query(query): Query<HomeQuery>,
    headers: HeaderMap,
) -> Response {
    if let Some(ticket) = query.ticket {
        return accept_ticket(&app, &app.url, &ticket).await;
    }
    match app.sessions.find(&headers) {
        Some(session) => app.pages.cas_home(&app.identity, &app.other_apps, &session),
        None => redirect_to_login(&app, &app.url),
    }
}

/// The service definition for this URL requires MFA, so only a ticket for this URL is accepted.
async fn mfa_page(
    State(app): CasAppState,
    Query(query): Query<HomeQuery>,
    headers: HeaderMap,
) -> Response {
    let service = format!("{}{MFA_PAGE}", app.url);
    if let Some(ticket) = query.ticket {
        return accept_ticket(&app, &service, &ticket).await;
    }
    match app.sessions.find(&headers) {
        Some(session) if session.service == service => app.pages.mfa_page(&app.identity, &session),
        _ => redirect_to_login(&app, &service),
    }
}

async fn login_again(State(app): CasAppState) -> Response {
    redirect_to_login(&app, &app.url)
}

fn redirect_to_login(app: &DemoApp<CasSession>, service: &str) -> Response {
    let service = encode(service);
    redirect(&format!("{}/login?service={service}", app.setup.public_url))
}

fn redirect(location: &str) -> Response {
    match HeaderValue::from_str(location) {
        Ok(location) => (StatusCode::FOUND, [(header::LOCATION, location)]).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn accept_ticket(app: &DemoApp<CasSession>, service: &str, ticket: &str) -> Response {
    match client::validate(&app.setup, service, ticket).await {
        // Redirect to remove the used ticket from the address bar.
        Ok(session) => app.start_session(ticket, session, service),
        Err(error) => app.error_page(&error),
    }
}

async fn logout(State(app): CasAppState, headers: HeaderMap) -> Response {
    app.sessions.remove(&headers);
    let mut response = redirect(&format!("{}/logout", app.setup.public_url));
    response
        .headers_mut()
        .insert(header::SET_COOKIE, app.sessions.removal_cookie());
    response
}

#[derive(Debug, Deserialize)]
struct LogoutForm {
    #[serde(rename = "logoutRequest")]
    logout_request: Option<String>,
}

/// Handles a CAS back-channel logout request, which names the ticket of the ended session.
async fn logout_request(State(app): CasAppState, Form(form): Form<LogoutForm>) -> Response {
    let index = form
        .logout_request
        .as_deref()
        .and_then(client::session_index);
    match index {
        Some(ticket) => {
            app.sessions.remove_by_ticket(ticket);
            StatusCode::OK.into_response()
        }
        None => (StatusCode::BAD_REQUEST, "no SessionIndex\n").into_response(),
    }
}

async fn stylesheet() -> Response {
    let content_type = [(header::CONTENT_TYPE, "text/css; charset=utf-8")];
    (content_type, include_str!("../../app/app.css")).into_response()
}

#[cfg(test)]
mod oidc_tests;
#[cfg(test)]
mod saml_tests;
#[cfg(test)]
mod tests;
