//! `/logout`: ends the session of the browser.
//!
//! The sealed cookie is enough, even if it is pinned to another address or browser, so that users
//! can log out after their address has changed. A request that the browser makes by itself, such as
//! a prefetch, does not end the session ([`prefetch`]). The CAS 2 parameter `url` is ignored.
//! `service` is followed only if it is registered and the configuration allows it, because
//! otherwise a link to this page could lead users to any site.

use axum::response::Response;
use http::{Method, StatusCode};

use castor_services::service_url::ServiceUrl;
use castor_sso::sign_in::front_logout::LogoutDestination;
use castor_sso::sign_in::logout::{PROOF_PARAMETER, confirm_logout, log_out, logout_requester};
use castor_sso::sign_in::request::{HttpRequest, RequestContext};
use castor_web::cookies::SessionCookie;
use castor_web::form::{self, Form};
use castor_web::origin::FormOrigin;
use castor_web::pages::ErrorPageKind;
use castor_web::prefetch;

/// Handles `/logout`.
pub(crate) async fn logout(request: HttpRequest) -> Response {
    let context = request.context();
    if !context.sso.is_serving() {
        return context.error(ErrorPageKind::NotReady);
    }
    let cookie = context.read_session_cookie();
    let query = request.head.uri.query();
    if !prefetch::is_intentional(&request.head.method, &request.head.headers) {
        return respond_to_prefetch(&context, &request.head.method, query);
    }
    if must_confirm(&context, &request.head.method, query, &cookie) {
        return confirm_logout(&context, query);
    }
    let (requester, requested) = logout_requester(context.sso, query).unzip();
    let destination = requested.flatten().or_else(|| {
        let url = find_return_url(&context, query)?;
        Some(LogoutDestination::Url(url.redirect()))
    });
    log_out(&context, requester, destination).await
}

/// Returns whether confirmation is configured, there is a session, and the user has not yet
/// confirmed on Castor's own form.
fn must_confirm(
    context: &RequestContext<'_>,
    method: &Method,
    query: Option<&str>,
    cookie: &SessionCookie,
) -> bool {
    let token = form::find_single(query.unwrap_or_default().as_bytes(), PROOF_PARAMETER);
    let is_confirmed =
        *method == Method::POST && context.check_origin(token.as_deref()) == FormOrigin::Own;
    context.sso.config.load().logout.confirm && cookie.id_for_logout().is_some() && !is_confirmed
}

/// Responds to a request that the user did not initiate. If the page is displayed, the user can log
/// out from it. Status 403 makes the browser discard a prefetched response and repeat the request
/// when the user opens the page.
fn respond_to_prefetch(
    context: &RequestContext<'_>,
    method: &Method,
    query: Option<&str>,
) -> Response {
    let mut response = confirm_logout(context, query);
    if *method != Method::HEAD {
        *response.status_mut() = StatusCode::FORBIDDEN;
    }
    response
}

/// Returns where the browser goes after the logout. A malformed query does not prevent the logout.
fn find_return_url(context: &RequestContext<'_>, query: Option<&str>) -> Option<ServiceUrl> {
    let config = context.sso.config.load();
    let default = || ServiceUrl::parse(config.logout.redirect_url.as_deref()?).ok();
    if !config.logout.follow_service_redirects {
        return default();
    }
    find_registered_url(context, query).or_else(default)
}

fn find_registered_url(context: &RequestContext<'_>, query: Option<&str>) -> Option<ServiceUrl> {
    let query = Form::parse(query?.as_bytes()).ok()?;
    let url = ServiceUrl::parse(query.single("service").ok()??).ok()?;
    let registered = context.sso.services.cas_service(&url)?;
    registered
        .allows_request(&context.access_request())
        .then_some(url)
}
