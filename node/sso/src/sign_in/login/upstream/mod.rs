//! Signing in at another provider: the way there and back. [`castor_upstream`] speaks the protocols.
//!
//! | file | subject |
//! |---|---|
//! | `ways` | which providers the login page offers, and who is sent on at once |
//! | `attempt` | sends somebody to a provider, and keeps the state meanwhile |
//! | `answer` | takes the answer, at any node, and lets the person in |
//! | `failure` | says why that did not work |
//! | `sign_out` | ends sessions, in both directions |
//! | `metadata` | what SAML providers have to know of Castor |
//!
//! Providers know the addresses of Apereo CAS, where one address takes everything. So the parameters say what a request is.

mod answer;
mod attempt;
mod failure;
mod metadata;
mod sign_out;
mod ways;

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use castor_ops::server::Peer;
use castor_upstream::{Calls, Hop, LOGOUT_PARAMETER, Message, NAME_PARAMETER, Provider};
use castor_web::routing::{get, post};
use http::{Method, StatusCode};

use crate::sign_in::Sso;
use crate::sign_in::request::{HttpRequest, RequestContext};
use castor_config::Config;
use castor_config::upstream::Protocol;
use castor_web::form::{self, Form};
use castor_web::headers::Needs;
use castor_web::pages::{ErrorKind, Page};
use castor_web::paths::{CLIENT_REDIRECT, LOGIN_AT, SP_METADATA, SP_PROVIDER_METADATA};

pub(in crate::sign_in) use sign_out::errand_stop;
pub(super) use ways::Choose;

/// What nodes tell each other that know sessions from other providers.
pub(in crate::sign_in) const KNOWN_AS: &str = "upstream";

/// The parameter of a form that Castor's own page has sent again.
const AGAIN: &str = "posted_again";
/// Longest form with a SAML response, unless `http.max_body` is larger.
const SAML_BODY_MAX: usize = 1 << 20;
/// The parameter of a link that asks the provider for another account.
const OTHER_ACCOUNT: &str = "other_account";
/// The parameters of which an answer has one.
const OF_ANSWERS: [&str; 5] = ["state", "code", "error", "ticket", "SAMLResponse"];

/// The endpoints that only other providers need.
pub fn router(sso: &Arc<Sso>) -> Router {
    let at = |path: &str| format!("{}{path}", sso.prefix());
    let [own, first_own] = SP_METADATA.map(at);
    let [theirs, first_theirs] = SP_PROVIDER_METADATA.map(at);
    let not_head = || async { StatusCode::METHOD_NOT_ALLOWED };
    Router::new()
        .route(
            &at(LOGIN_AT),
            get(by_path).merge(post(by_path)).head(not_head),
        )
        .route(&at(CLIENT_REDIRECT), get(client_redirect))
        .route(&own, get(metadata::own))
        .route(&first_own, get(metadata::own))
        .route(&theirs, get(metadata::of_provider))
        .route(&first_theirs, get(metadata::of_provider))
        .with_state(Arc::clone(sso))
}

/// The provider that the query of a request names.
pub(super) fn named_by_query(request: &HttpRequest) -> Option<Arc<Provider>> {
    let upstreams = &request.sso.upstreams;
    if upstreams.all().is_empty() {
        return None;
    }
    upstreams.find(&form::only(request.raw_query(), NAME_PARAMETER)?)
}

/// Answers `/clientredirect`.
async fn client_redirect(request: HttpRequest) -> Response {
    let context = request.context();
    match named_by_query(&request) {
        Some(provider) => context.begin_at(&provider, request.head.uri.query()).await,
        None => context.error_as(StatusCode::FORBIDDEN, ErrorKind::Missing),
    }
}

/// Answers `/login/NAME`.
async fn by_path(Path(name): Path<String>, request: HttpRequest) -> Response {
    match request.sso.upstreams.find(&name) {
        Some(provider) => received(request, &provider, true).await,
        None => request.context().error(ErrorKind::Missing),
    }
}

/// Answers whatever comes to a return address.
pub(super) async fn received(
    mut request: HttpRequest,
    provider: &Provider,
    is_by_path: bool,
) -> Response {
    let body = request.take_body();
    // Forms of the next page must not go to this address.
    request.client.respelt = true;
    let context = request.context();
    let is_posted = request.head.method == Method::POST;
    let limit = context.sso.config.load().http.max_body.0;
    let limit = if matches!(provider.settings.protocol(), Some(Protocol::Saml(_))) {
        limit.max(SAML_BODY_MAX)
    } else {
        limit
    };
    let Some(body) = form::read_body(body, limit).await else {
        tracing::warn!(
            provider = provider.name(),
            limit,
            "an IdP's response is longer than http.max_body"
        );
        return context.error_as(StatusCode::PAYLOAD_TOO_LARGE, ErrorKind::Request);
    };
    let (query, form) = match (request.query(), Form::parse(&body)) {
        (Ok(query), Ok(form)) => (query, form),
        (Err(error), _) | (_, Err(error)) => return context.refuse(&error.into()),
    };
    let peer = request.head.extensions.get::<Peer>().filter(|_| is_by_path);
    let message = Message {
        fields: &query.iter().chain(form.iter()).collect::<Vec<_>>(),
        query: request.head.uri.query().unwrap_or_default(),
        is_posted,
        connection: peer.map(|peer| (context.headers, peer.ip())),
    };
    if sign_out::is_request(&message) {
        context
            .end_for(provider, &message, &request.head.method)
            .await
    } else if is_posted && !query.has(AGAIN) && !context.has_own_cookie(&message) {
        context.post_once_more(&request.head.uri, &form)
    } else if message.has(&[LOGOUT_PARAMETER]) {
        context.sign_out_at(provider, &message).await
    } else if is_posted || message.has(&OF_ANSWERS) {
        context.answer_of(provider, &message).await
    } else {
        context.begin_at(provider, request.head.uri.query()).await
    }
}

impl RequestContext<'_> {
    fn calls<'c>(&'c self, config: &'c Config) -> Calls<'c> {
        Calls::new(&self.sso.outbound, base(config), self.date())
    }

    /// What people call a provider, in the language of the page.
    pub fn title_of(&self, provider: &Provider) -> String {
        let language = self.text("lang");
        let language = language.split('-').next().unwrap_or_default();
        let titles = provider.settings.title.as_ref().map(|titles| &titles.0);
        let title =
            titles.and_then(|all| all.get(language).or(all.get("en")).or(all.values().next()));
        title.map_or(provider.name(), String::as_str).to_owned()
    }

    fn hop(&self, hop: Hop, title: &str) -> Response {
        match hop.form.is_empty() {
            true => self.redirect(&hop.url),
            false => self.post_page(&hop.url, title, hop.form),
        }
    }

    /// Whether the cookie has come that this message needs.
    fn has_own_cookie(&self, message: &Message<'_>) -> bool {
        let name = match message.has(&[LOGOUT_PARAMETER]) {
            true => castor_web::cookies::ROUND,
            false => super::attempt::ATTEMPT_COOKIE,
        };
        castor_web::cookies::values(self.headers, name)
            .next()
            .is_some()
    }

    /// Lets a page of Castor send a form again: browsers keep cookies back when another site posts one.
    fn post_once_more(&self, uri: &http::Uri, form: &Form) -> Response {
        let query = uri.query().map(|query| format!("{query}&"));
        let fields = form.iter().map(|(n, v)| (n.to_owned(), v.to_owned()));
        let page = Page::Post {
            action: format!("{}?{}{AGAIN}", uri.path(), query.unwrap_or_default()),
            service: self.sso.config.load().web.title.clone(),
            fields: fields.collect(),
        };
        let needs = Needs {
            // The application is known only once the state is taken.
            leads_anywhere: true,
            script: true,
            ..Needs::default()
        };
        self.page(StatusCode::OK, &page, &needs)
    }
}

/// `http.public_url`, which is set wherever there are providers.
fn base(config: &Config) -> &str {
    let url = config.http.public_url.as_ref();
    url.map_or("", |url| url.0.as_str())
}
