//! `/logout`: ends the session of the browser.
//!
//! The sealed cookie is enough, even if it is bound to another address or browser, so that users can log out after
//! their address has changed. A request that the browser makes by itself, such as a prefetch, ends nothing
//! ([`purpose`]). `url` of CAS 2 is ignored. `service` is followed only if it is registered and the configuration
//! allows it, because otherwise a link to this page could lead users to any site.

use axum::response::Response;
use http::{Method, StatusCode};

use castor_services::service_url::ServiceUrl;
use castor_sso::sign_in::front_logout::Last;
use castor_sso::sign_in::logout::PROOF;
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::cookies::Presented;
use castor_web::form::{self, Form};
use castor_web::origin::Origin;
use castor_web::pages::ErrorKind;
use castor_web::purpose;

/// Answers `/logout`.
pub(crate) async fn logout(request: HttpRequest) -> Response {
    let context = request.context();
    if !context.sso.serves() {
        return context.error(ErrorKind::Unready);
    }
    let presented = context.presented();
    let query = request.head.uri.query();
    if !purpose::is_meant(&request.head.method, &request.head.headers) {
        return answer_prefetch(&context, &request.head.method, query);
    }
    if must_confirm(&context, &request.head.method, query, &presented) {
        return context.ask_whether_to_sign_out(query);
    }
    let (asked_by, answer) = context.asked_by(query).unzip();
    let last = answer.flatten().or_else(|| {
        let url = find_return_url(&context, query)?;
        Some(Last::Url(url.redirect()))
    });
    context.sign_out(asked_by, last).await
}

/// Whether to ask before logout: if configured, if there is a session, and unless Castor's own form has
/// confirmed it.
fn must_confirm(
    context: &RequestContext<'_>,
    method: &Method,
    query: Option<&str>,
    presented: &Presented,
) -> bool {
    let written = form::only(query.unwrap_or_default().as_bytes(), PROOF);
    let answered = *method == Method::POST && context.origin_of(written.as_deref()) == Origin::Own;
    context.sso.config.load().logout.confirm && presented.held().is_some() && !answered
}

/// Answers a request that the browser made by itself. A user who sees the page can log out from it. After a
/// prefetch, the status 403 makes the browser ask again when the user really opens the page.
fn answer_prefetch(context: &RequestContext<'_>, method: &Method, query: Option<&str>) -> Response {
    let mut response = context.ask_whether_to_sign_out(query);
    if *method != Method::HEAD {
        *response.status_mut() = StatusCode::FORBIDDEN;
    }
    response
}

/// Where the browser goes after logout. A malformed query does not prevent logout.
fn find_return_url(context: &RequestContext<'_>, query: Option<&str>) -> Option<ServiceUrl> {
    let config = context.sso.config.load();
    let otherwise = || ServiceUrl::parse(config.logout.redirect_url.as_deref()?).ok();
    if !config.logout.follow_service_redirects {
        return otherwise();
    }
    find_registered_url(context, query).or_else(otherwise)
}

fn find_registered_url(context: &RequestContext<'_>, query: Option<&str>) -> Option<ServiceUrl> {
    let query = Form::parse(query?.as_bytes()).ok()?;
    let url = ServiceUrl::parse(query.one("service").ok()??).ok()?;
    let registered = context.sso.services.cas_service(&url)?;
    registered.is_open(&context.access_request()).then_some(url)
}
