//! Delegated login at an external IdP. [`castor_upstream`] implements the protocols.
//!
//! | module | subject |
//! |---|---|
//! | `selection` | which IdPs the login page offers, and when it redirects automatically |
//! | `attempt` | the redirect to the IdP, and the state in between |
//! | `callback` | handling the IdP's response on any node |
//! | `failure` | error pages and audit events |
//! | `logout` | logout in both directions |
//! | `metadata` | SAML metadata endpoints |
//!
//! IdPs are configured with the URLs of Apereo CAS, where one URL receives all messages. The kind
//! of message is therefore determined from its parameters.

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
use castor_server::Peer;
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

/// The feature that a node advertises if it supports sessions from external IdPs.
pub(in crate::sign_in) const UPSTREAM_FEATURE: &str = "upstream";

/// Marks a form that Castor's own page has posted again.
const REPOSTED_PARAMETER: &str = "posted_again";
/// Applies unless `http.max_body` is larger.
const MAX_SAML_BODY_BYTES: usize = 1 << 20;
/// Asks the IdP to let the user choose another account.
const OTHER_ACCOUNT_PARAMETER: &str = "other_account";
/// Every authentication response has at least one of these parameters.
const RESPONSE_PARAMETERS: [&str; 5] = ["state", "code", "error", "ticket", "SAMLResponse"];

/// Returns the routes for delegated login.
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

pub(super) fn provider_from_query(request: &HttpRequest) -> Option<Arc<UpstreamProvider>> {
    let upstreams = &request.sso.upstreams;
    if upstreams.all().is_empty() {
        return None;
    }
    upstreams.find(&form::find_single(request.raw_query(), NAME_PARAMETER)?)
}

/// Handles `/clientredirect`.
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

/// Handles `/login/NAME`.
async fn handle_provider_path(Path(name): Path<String>, request: HttpRequest) -> Response {
    match request.sso.upstreams.find(&name) {
        Some(provider) => handle_callback(request, &provider, true).await,
        None => request.context().error(ErrorPageKind::NotFound),
    }
}

/// Dispatches any request to an IdP's callback URL.
pub(super) async fn handle_callback(
    mut request: HttpRequest,
    provider: &UpstreamProvider,
    is_by_path: bool,
) -> Response {
    let body = request.take_body();
    // Forms on the next page must not be posted to this URL.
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

    /// Returns the display name of an IdP in the language of the page.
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
        if message.form.is_empty() {
            self.redirect(&message.url)
        } else {
            self.auto_post_page(&message.url, title, message.form)
        }
    }

    /// Returns whether the request has the cookie that is needed to process this message.
    fn has_required_cookie(&self, message: &CallbackMessage<'_>) -> bool {
        let name = if message.has_any(&[LOGOUT_PARAMETER]) {
            castor_web::cookies::LOGOUT_CHAIN
        } else {
            super::attempt::ATTEMPT_COOKIE
        };
        castor_web::cookies::values(self.headers, name)
            .next()
            .is_some()
    }

    /// Posts the form again from Castor's own page, because browsers withhold cookies from a
    /// cross-site POST.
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
            // The service is not known until the state is consumed.
            any_form_action: true,
            script: true,
            ..CspOptions::default()
        };
        self.page(StatusCode::OK, &page, &needs)
    }
}

/// Returns `http.public_url`, which is always set if there are external IdPs.
fn base_url(config: &Config) -> &str {
    let url = config.http.public_url.as_ref();
    url.map_or("", |url| url.0.as_str())
}
