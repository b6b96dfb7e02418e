//! The endpoints for external IdPs. [`castor_upstream`] implements the protocols.
//!
//! | module | subject |
//! |---|---|
//! | `callback` | handling the IdP's response on any node |
//! | `logout` | logout in both directions |
//! | `metadata` | SAML metadata endpoints |
//!
//! IdPs are configured with the URLs of Apereo CAS, where one URL receives all messages. The kind
//! of message is therefore determined from its parameters.

mod callback;
mod logout;
mod metadata;

use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::response::Response;
use http::{HeaderMap, Method, StatusCode};

use super::attempt::ATTEMPT_COOKIE;
use super::idp_attempt::UpstreamAttempt;
use super::idp_failure::OTHER_ACCOUNT_PARAMETER;
use super::idp_redirect::redirect_to_idp;
use super::methods::{is_offered, requires_fresh_login};
use super::pages::render_login_form;
use super::request::{parse_login_query, refuse_login};
use super::session::live_session;
use super::single_sign_on::login_with_cookie;
use super::warn::ConsentResponse;
use crate::sign_in::Sso;
use crate::sign_in::request::{HttpRequest, RequestContext};
use callback::handle_idp_response;
use castor_cluster::tickets::Session;
use castor_config::upstream::UpstreamProtocolConfig;
use castor_server::Peer;
use castor_upstream::{
    CallbackMessage, LOGOUT_PARAMETER, NAME_PARAMETER, UpstreamProvider, UpstreamRequest,
};
use castor_web::form::{self, Form};
use castor_web::headers::CspOptions;
use castor_web::pages::{ErrorPageKind, Page};
use castor_web::paths::{CLIENT_REDIRECT, LOGIN_CALLBACK, SP_METADATA, SP_PROVIDER_METADATA};
use castor_web::routing::{get, post};
use logout::{handle_idp_logout, handle_idp_logout_request};

/// Marks a form that Castor's own page has posted again.
const REPOSTED_PARAMETER: &str = "posted_again";
/// The size limit of a posted SAML message, unless `http.max_body` is larger.
const MAX_SAML_BODY_BYTES: usize = 1 << 20;
/// Every authentication response has at least one of these parameters.
const RESPONSE_PARAMETERS: [&str; 5] = ["state", "code", "error", "ticket", "SAMLResponse"];
/// The parameter in links from `castor accounts test --upstream`.
const TRIAL_PARAMETER: &str = "trial";
const MAX_TRIAL_ID_BYTES: usize = 64;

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
        Some(provider) => start_upstream_login(&context, &provider, request.head.uri.query()).await,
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
    is_provider_path: bool,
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
        (Err(error), _) | (_, Err(error)) => return refuse_login(&context, &error.into()),
    };
    let peer = request
        .head
        .extensions
        .get::<Peer>()
        .filter(|_| is_provider_path);
    let message = CallbackMessage {
        fields: &query.iter().chain(form.iter()).collect::<Vec<_>>(),
        query: request.head.uri.query().unwrap_or_default(),
        is_posted,
        connection: peer.map(|peer| (context.headers, peer.ip())),
    };
    if logout::is_logout_request(&message) {
        handle_idp_logout_request(&context, provider, &message, &request.head.method).await
    } else if is_posted
        && !query.has(REPOSTED_PARAMETER)
        && !has_required_cookie(context.headers, &message)
    {
        repost_form(&context, &request.head.uri, &form)
    } else if message.has_any(&[LOGOUT_PARAMETER]) {
        handle_idp_logout(&context, provider, &message).await
    } else if is_posted || message.has_any(&RESPONSE_PARAMETERS) {
        handle_idp_response(&context, provider, &message).await
    } else {
        start_upstream_login(&context, provider, request.head.uri.query()).await
    }
}

/// Returns whether the request has the cookie that is needed to process this message.
fn has_required_cookie(headers: &HeaderMap, message: &CallbackMessage<'_>) -> bool {
    let name = if message.has_any(&[LOGOUT_PARAMETER]) {
        castor_web::cookies::LOGOUT_CHAIN
    } else {
        ATTEMPT_COOKIE
    };
    castor_web::cookies::values(headers, name).next().is_some()
}

/// Posts the form again from Castor's own page, because browsers withhold cookies from a
/// cross-site POST.
fn repost_form(context: &RequestContext<'_>, uri: &http::Uri, form: &Form) -> Response {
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
        service: context.sso.config.load().web.title.clone(),
        fields: fields.collect(),
    };
    let csp = CspOptions {
        // The service is not known until the state is consumed.
        any_form_action: true,
        script: true,
        ..CspOptions::default()
    };
    context.page(StatusCode::OK, &page, &csp)
}

/// Handles a link to an IdP. An existing session from that IdP is reused.
async fn start_upstream_login(
    context: &RequestContext<'_>,
    provider: &UpstreamProvider,
    query: Option<&str>,
) -> Response {
    let request = match parse_login_query(context, query) {
        Ok(request) => request,
        Err(refusal) => return refuse_login(context, &refusal),
    };
    if !is_offered(&context.sso.tickets, &request, provider) {
        return render_login_form(context, &request, None, "");
    }
    let trial = form::find_single(query.unwrap_or_default().as_bytes(), TRIAL_PARAMETER);
    let trial = trial.filter(|id| id.len() <= MAX_TRIAL_ID_BYTES);
    let session = live_session(context).await;
    let is_from_provider =
        |session: Session| session.tgt.principal.login.provider() == Some(provider.name());
    let can_reuse = session.is_some_and(is_from_provider)
        && !requires_fresh_login(&context.sso.tickets, &request, provider);
    let other_account = form::find_single(
        query.unwrap_or_default().as_bytes(),
        OTHER_ACCOUNT_PARAMETER,
    )
    .is_some();
    if request.gateway || can_reuse && trial.is_none() && !other_account {
        return login_with_cookie(context, &request, ConsentResponse::NotPrompted).await;
    }
    let attempt = UpstreamAttempt {
        trial,
        request: UpstreamRequest {
            other_account,
            ..UpstreamRequest::default()
        },
        ..UpstreamAttempt::default()
    };
    redirect_to_idp(context, provider, &request, attempt).await
}
