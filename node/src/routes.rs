//! The table of all paths on the listener for people and applications.
//!
//! A validation consumes its ticket, so HEAD is refused: it would do the same and discard the answer.
//!
//! An unknown path is looked up a second time in its usual spelling ([`respelt`]). Known paths are not slowed down by
//! that.

use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, Request};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::from_fn_with_state;
use axum::response::Redirect;
use axum::routing::{MethodRouter, get, post};
use tower::ServiceExt as _;

use castor_ops::server::{RequestMetrics, observe};
use castor_sso::cas::{
    logout, proxy, proxy_validate, rest, saml_validate, service_validate, validate,
};
use castor_sso::sign_in::request::{Respelt, identify, not_found};
use castor_sso::sign_in::{Sso, assets, login};
use castor_web::paths::{
    ASSETS, LOGIN, LOGOUT, P3_PROXY_VALIDATE, P3_SERVICE_VALIDATE, PROXY, PROXY_VALIDATE,
    REST_TICKET, REST_TICKETS, REST_USERS, SAML_VALIDATE, SERVICE_VALIDATE, VALIDATE, respelt,
};

/// The router of the CAS listener. `others` has the pages for operators and the SAML endpoints,
/// `probes` the health paths for proxies.
pub fn router(sso: &Arc<Sso>, metrics: RequestMetrics, others: Router, probes: Router) -> Router {
    let prefix = sso.prefix();
    let at = |path: &str| format!("{prefix}{path}");
    let login_page = format!("{prefix}{LOGIN}");
    // Keeps the query, because it may name the application that the person wants to open.
    let home = move |RawQuery(query): RawQuery| {
        let target = match query.filter(|query| !query.is_empty()) {
            Some(query) => format!("{login_page}?{query}"),
            None => login_page.clone(),
        };
        async move { Redirect::temporary(&target) }
    };
    let table: [(&str, MethodRouter<Arc<Sso>>); 13] = [
        (LOGIN, get(login::request).post(login::accept::submit)),
        (LOGOUT, get(logout::logout).post(logout::logout)),
        (VALIDATE, once(get(validate::get))),
        (SERVICE_VALIDATE, once(get(service_validate::get))),
        (P3_SERVICE_VALIDATE, once(get(service_validate::get_p3))),
        (PROXY_VALIDATE, once(get(proxy_validate::get))),
        (P3_PROXY_VALIDATE, once(get(proxy_validate::get_p3))),
        (SAML_VALIDATE, post(saml_validate::post)),
        (REST_TICKETS, post(rest::tickets::post)),
        (
            REST_TICKET,
            once(get(rest::ticket::get))
                .post(rest::ticket::post)
                .delete(rest::ticket::delete),
        ),
        (REST_USERS, post(rest::users::post)),
        (PROXY, once(get(proxy::get))),
        (ASSETS, get(assets::get)),
    ];
    let mut router = Router::new();
    for (path, endpoint) in table {
        router = router.route(&at(path), endpoint);
    }
    if !prefix.is_empty() {
        router = router.route(prefix, get(home.clone()));
    }
    let router = router
        .route(&at(castor_web::paths::DUO), once(get(login::duo::answer)))
        .route(&at("/"), get(home))
        .fallback(not_found)
        .with_state(Arc::clone(sso))
        .merge(login::upstream::router(sso))
        .merge(others)
        .layer(from_fn_with_state(Arc::clone(sso), identify))
        .merge(probes)
        .layer(from_fn_with_state(metrics, observe));
    let (prefix, usual) = (prefix.to_owned(), router.clone());
    router.fallback(move |request: Request| usual.clone().oneshot(as_usual(&prefix, request)))
}

/// The request with its path in the usual spelling, if there is one. The login form is accepted only at the exact path,
/// because proxies limit the number of sign-ins there.
fn as_usual(prefix: &str, mut request: Request) -> Request {
    let uri = request.uri();
    let Some(path) = respelt(prefix, uri.path()) else {
        return request;
    };
    if request.method() == Method::POST && path.ends_with(LOGIN) {
        return request;
    }
    let usual = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    };
    if let Ok(usual) = usual.parse::<Uri>() {
        *request.uri_mut() = usual;
        request.extensions_mut().insert(Respelt);
    }
    request
}

fn once(endpoint: MethodRouter<Arc<Sso>>) -> MethodRouter<Arc<Sso>> {
    endpoint.head(|| async { StatusCode::METHOD_NOT_ALLOWED })
}
