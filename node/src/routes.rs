//! The table of all paths on the listener for people and applications.
//!
//! An unknown path is looked up a second time in its usual spelling ([`respelt`]). Known paths are not slowed down by
//! that.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::body::HttpBody as _;
use axum::extract::{DefaultBodyLimit, RawQuery, Request};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse as _;
use axum::response::{Redirect, Response};
use axum::routing::{Route, get};
use tower::layer::layer_fn;
use tower::{Service as _, ServiceExt as _, service_fn};

use castor_ops::server::Peer;
use castor_ops::server::{RequestMetrics, observe};
use castor_sso::sign_in::request::{Respelt, identify, not_found};
use castor_sso::sign_in::{Sso, assets, login};
use castor_web::paths::{ASSETS, LOGIN, respelt};

/// The router of the CAS listener. `others` has the pages for operators and the endpoints of the protocols,
/// `probes` the health paths for proxies.
pub fn router(
    sso: &Arc<Sso>,
    metrics: RequestMetrics,
    body_limit: DefaultBodyLimit,
    others: Router,
    probes: Router,
) -> Router {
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
    let mut router = Router::new()
        .route(&at(LOGIN), get(login::request).post(login::accept::submit))
        .route(&at(ASSETS), get(assets::get));
    if !prefix.is_empty() {
        router = router.route(prefix, get(home.clone()));
    }
    let common = Common {
        sso: Arc::clone(sso),
        metrics: metrics.clone(),
        body_limit,
    };
    let router = router
        .route(
            &at(castor_web::paths::DUO),
            get(login::duo::answer).head(|| async { StatusCode::METHOD_NOT_ALLOWED }),
        )
        .route(&at("/"), get(home))
        .fallback(not_found)
        .with_state(Arc::clone(sso))
        .merge(login::upstream::router(sso))
        .merge(others)
        .layer(layer_fn(move |route: Route| {
            let common = common.clone();
            service_fn(move |request| around(common.clone(), request, route.clone()))
        }))
        .merge(probes.layer(from_fn_with_state(metrics, observe)));
    let (prefix, usual) = (prefix.to_owned(), router.clone());
    router.fallback(move |request: Request| usual.clone().oneshot(as_usual(&prefix, request)))
}

/// What all routes but the probes have in common.
#[derive(Clone)]
struct Common {
    sso: Arc<Sso>,
    metrics: RequestMetrics,
    body_limit: DefaultBodyLimit,
}

/// The only middleware. Each further layer would box the request's future and clone the route again, and so would
/// `from_fn`.
async fn around(
    common: Common,
    mut request: Request,
    mut route: Route,
) -> Result<Response, Infallible> {
    let observation = common.metrics.start(&request);
    if !request.body().is_end_stream() {
        common.body_limit.apply(&mut request);
    }
    let response = match is_plain_from_stranger(&common.sso, &request) {
        true => (
            StatusCode::FORBIDDEN,
            "Plain HTTP is accepted only from http.trusted_proxies.\n",
        )
            .into_response(),
        false => {
            let handler = |request| async move { route.call(request).await.into_response() };
            identify(&common.sso, request, observation.started(), handler).await
        }
    };
    observation.finish(&response);
    Ok(response)
}

fn is_plain_from_stranger(sso: &Sso, request: &Request) -> bool {
    let plain = request.extensions().get::<Peer>().filter(|peer| !peer.tls);
    plain.and_then(Peer::ip).is_some_and(|ip| {
        let http = &sso.config.load().http;
        http.plain_from_proxies && !http.trusted_proxies.iter().any(|range| range.contains(ip))
    })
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
