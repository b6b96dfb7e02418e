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

mod attempt;
mod callback;
mod failure;
mod logout;
mod metadata;
mod selection;

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use castor_ops::server::Peer;
use castor_upstream::{
    BrowserMessage, CallbackMessage, LOGOUT_PARAMETER, NAME_PARAMETER, UpstreamContext,
    UpstreamProvider,
};
use castor_web::routing::{get, post};
use http::{Method, StatusCode};

use crate::sign_in::Sso;
use crate::sign_in::request::{HttpRequest, RequestContext};
use castor_config::Config;
use castor_config::upstream::UpstreamProtocolConfig;
use castor_web::form::{self, Form};
use castor_web::headers::CspOptions;
use castor_web::pages::{ErrorPageKind, Page};
use castor_web::paths::{CLIENT_REDIRECT, LOGIN_CALLBACK, SP_METADATA, SP_PROVIDER_METADATA};

pub(in crate::sign_in) use logout::idp_logout_hop;
pub(super) use selection::MethodSelection;

/// What nodes tell each other that know sessions from other providers.
pub(in crate::sign_in) const UPSTREAM_FEATURE: &str = "upstream";

/// The parameter of a form that Castor's own page has sent again.
const REPOSTED_PARAMETER: &str = "posted_again";
/// Longest form with a SAML response, unless `http.max_body` is larger.
const MAX_SAML_BODY_BYTES: usize = 1 << 20;
/// The parameter of a link that asks the provider for another account.
const OTHER_ACCOUNT_PARAMETER: &str = "other_account";
/// The parameters of which an answer has one.
const RESPONSE_PARAMETERS: [&str; 5] = ["state", "code", "error", "ticket", "SAMLResponse"];

/// The endpoints that only other providers need.
pub fn router(sso: &Arc<Sso>) -> Router {
    let prefixed = |path: &str| format!("{}{path}", sso.prefix());
    let [sp, default_sp] = SP_METADATA.map(prefixed);
    let [idp, default_idp] = SP_PROVIDER_METADATA.map(prefixed);
    let reject_head = || async { StatusCode::METHOD_NOT_ALLOWED };
    Router::new()
        .route(
            &prefixed(LOGIN_CALLBACK),
            get(handle_provider_path)
                .merge(post(handle_provider_path))
                .head(reject_head),
        )
        .route(&prefixed(CLIENT_REDIRECT), get(client_redirect))
        .route(&sp, get(metadata::sp_metadata))
        .route(&default_sp, get(metadata::sp_metadata))
        .route(&idp, get(metadata::idp_metadata))
        .route(&default_idp, get(metadata::idp_metadata))
        .with_state(Arc::clone(sso))
}

/// The provider that the query of a request names.
pub(super) fn provider_from_query(request: &HttpRequest) -> Option<Arc<UpstreamProvider>> {
    let upstreams = &request.sso.upstreams;
    if upstreams.all().is_empty() {
        return None;
    }
    upstreams.find(&form::find_single(request.raw_query(), NAME_PARAMETER)?)
}

/// Answers `/clientredirect`.
async fn client_redirect(request: HttpRequest) -> Response {
    let context = request.context();
    match provider_from_query(&request) {
        Some(provider) => {
            context
                .start_upstream_login(&provider, request.head.uri.query())
                .await
        }
        None => context.error_with_status(StatusCode::FORBIDDEN, ErrorPageKind::NotFound),
    }
}

/// Answers `/login/NAME`.
async fn handle_provider_path(Path(name): Path<String>, request: HttpRequest) -> Response {
    match request.sso.upstreams.find(&name) {
        Some(provider) => handle_callback(request, &provider, true).await,
        None => request.context().error(ErrorPageKind::NotFound),
    }
}

/// Answers whatever comes to a return address.
pub(super) async fn handle_callback(
    mut request: HttpRequest,
    provider: &UpstreamProvider,
    is_by_path: bool,
) -> Response {
    let body = request.take_body();
    // Forms of the next page must not go to this address.
    request.client.is_path_rewritten = true;
    let context = request.context();
    let is_posted = request.head.method == Method::POST;
    let limit = context.sso.config.load().http.max_body.0;
    let limit = if matches!(
        provider.settings.protocol(),
        Some(UpstreamProtocolConfig::Saml(_))
    ) {
        limit.max(MAX_SAML_BODY_BYTES)
    } else {
        limit
    };
    let Some(body) = form::read_body(body, limit).await else {
        tracing::warn!(
            provider = provider.name(),
            limit,
            "an IdP's response is longer than http.max_body"
        );
        return context.error_with_status(StatusCode::PAYLOAD_TOO_LARGE, ErrorPageKind::BadRequest);
    };
    let (query, form) = match (request.query(), Form::parse(&body)) {
        (Ok(query), Ok(form)) => (query, form),
        (Err(error), _) | (_, Err(error)) => return context.refuse_login(&error.into()),
    };
    let peer = request.head.extensions.get::<Peer>().filter(|_| is_by_path);
    let message = CallbackMessage {
        fields: &query.iter().chain(form.iter()).collect::<Vec<_>>(),
        query: request.head.uri.query().unwrap_or_default(),
        is_posted,
        connection: peer.map(|peer| (context.headers, peer.ip())),
    };
    if logout::is_logout_request(&message) {
        context
            .handle_idp_logout_request(provider, &message, &request.head.method)
            .await
    } else if is_posted && !query.has(REPOSTED_PARAMETER) && !context.has_required_cookie(&message)
    {
        context.repost_form(&request.head.uri, &form)
    } else if message.has_any(&[LOGOUT_PARAMETER]) {
        context.handle_idp_logout(provider, &message).await
    } else if is_posted || message.has_any(&RESPONSE_PARAMETERS) {
        context.handle_idp_response(provider, &message).await
    } else {
        context
            .start_upstream_login(provider, request.head.uri.query())
            .await
    }
}

impl RequestContext<'_> {
    fn upstream_context<'c>(&'c self, config: &'c Config) -> UpstreamContext<'c> {
        UpstreamContext::new(&self.sso.outbound, base_url(config), self.date())
    }

    /// What people call a provider, in the language of the page.
    pub fn provider_title(&self, provider: &UpstreamProvider) -> String {
        let language = self.message("lang");
        let language = language.split('-').next().unwrap_or_default();
        let titles = provider.settings.title.as_ref().map(|titles| &titles.0);
        let title = titles.and_then(|titles| {
            titles
                .get(language)
                .or(titles.get("en"))
                .or(titles.values().next())
        });
        title.map_or(provider.name(), String::as_str).to_owned()
    }

    fn send_browser(&self, message: BrowserMessage, title: &str) -> Response {
        match message.form.is_empty() {
            true => self.redirect(&message.url),
            false => self.auto_post_page(&message.url, title, message.form),
        }
    }

    /// Whether the cookie has come that this message needs.
    fn has_required_cookie(&self, message: &CallbackMessage<'_>) -> bool {
        let name = match message.has_any(&[LOGOUT_PARAMETER]) {
            true => castor_web::cookies::LOGOUT_CHAIN,
            false => super::attempt::ATTEMPT_COOKIE,
        };
        castor_web::cookies::values(self.headers, name)
            .next()
            .is_some()
    }

    /// Lets a page of Castor send a form again: browsers keep cookies back when another site posts one.
    fn repost_form(&self, uri: &http::Uri, form: &Form) -> Response {
        let query = uri.query().map(|query| format!("{query}&"));
        let fields = form
            .iter()
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let page = Page::Post {
            action: format!(
                "{}?{}{REPOSTED_PARAMETER}",
                uri.path(),
                query.unwrap_or_default()
            ),
            service: self.sso.config.load().web.title.clone(),
            fields: fields.collect(),
        };
        let needs = CspOptions {
            // The application is known only once the state is taken.
            any_form_action: true,
            script: true,
            ..CspOptions::default()
        };
        self.page(StatusCode::OK, &page, &needs)
    }
}

/// `http.public_url`, which is set wherever there are providers.
fn base_url(config: &Config) -> &str {
    let url = config.http.public_url.as_ref();
    url.map_or("", |url| url.0.as_str())
}
