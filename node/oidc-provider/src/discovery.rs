//! What clients read before anything else: addresses, abilities and keys of the provider.

use axum::Extension;
use axum::response::Response;
use castor_oidc::claims::SCOPES;
use castor_oidc::discovery::Provider;
use castor_oidc::jwk;
use castor_signing::KeyKind;
use http::{HeaderValue, StatusCode, header};
use serde_json::json;

use crate::Oidc;
use crate::claims::claim_names;
use crate::client::json_response;
use crate::issuer::Issuer;
use crate::keys::{published, signing};
use castor_services::contexts::CONTEXTS;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_services::oidc::OPENID;
use castor_sso::sign_in::request::HttpRequest;
use castor_web::pages::ErrorKind;
use castor_web::paths::{
    OIDC_AUTHORIZE, OIDC_DEVICE_AUTHORIZATION, OIDC_INTROSPECT, OIDC_JWKS, OIDC_LOGOUT,
    OIDC_REVOKE, OIDC_TOKEN, OIDC_USERINFO,
};

/// How long clients may keep the answers.
const KEPT: HeaderValue = HeaderValue::from_static("public, max-age=900");
/// The claims that need no scope.
const ABOUT_SIGN_IN: [&str; 5] = ["sub", "auth_time", "acr", "amr", "sid"];

/// Answers `GET /oidc/.well-known/openid-configuration`.
pub(crate) async fn get(Extension(oidc): Extension<Oidc>, received: HttpRequest) -> Response {
    let context = received.context();
    let config = context.sso.config.load();
    let Some(issuer) = Issuer::of(&config) else {
        tracing::error!("OpenID Connect needs an issuer: set http.public_url or oidc.issuer");
        return context.error(ErrorKind::Missing);
    };
    let url = |paths: &[&str]| issuer.url(paths.first().copied().unwrap_or_default());
    let keys = oidc.keys.load();
    let kinds = [KeyKind::Rsa, KeyKind::P256].into_iter();
    let signs = kinds.filter(|kind| signing(&keys, *kind).is_some());
    let algorithms: Vec<_> = signs.map(jwk::algorithm).collect();
    if algorithms.is_empty() {
        // Clients would keep it.
        tracing::error!("OpenID Connect has no signing key: run castor oidc keys init");
        let body = json!({ "error": "server_error", "error_description": "the OIDC provider has no signing key: run castor oidc keys init" });
        return json_response(&context, StatusCode::SERVICE_UNAVAILABLE, &body);
    }
    let own = claim_names(&context).scopes;
    let scopes = SCOPES.iter().map(|(scope, _)| *scope);
    let claims = SCOPES.iter().flat_map(|(_, claims)| claims.iter().copied());
    let claims = ABOUT_SIGN_IN.into_iter().chain(claims);
    let claims = claims.chain(own.values().flatten().map(String::as_str));
    let provider = Provider {
        issuer: issuer.name.clone(),
        authorization: url(&OIDC_AUTHORIZE),
        token: url(&OIDC_TOKEN),
        userinfo: url(&OIDC_USERINFO),
        jwks: url(&OIDC_JWKS),
        end_session: url(&OIDC_LOGOUT),
        introspection: url(&OIDC_INTROSPECT),
        revocation: url(&OIDC_REVOKE),
        device_authorization: Some(url(&OIDC_DEVICE_AUTHORIZATION)),
        algorithms,
        scopes: std::iter::once(OPENID)
            .chain(scopes)
            .chain(own.keys().map(String::as_str))
            .chain([OFFLINE_ACCESS])
            .map(str::to_owned)
            .collect(),
        claims: claims.map(str::to_owned).collect(),
        acr_values: CONTEXTS.iter().map(|one| one.class.to_owned()).collect(),
        ui_locales: vec!["en".to_owned(), "de".to_owned()],
    };
    let mut response = json_response(&context, StatusCode::OK, &provider.to_json());
    response.headers_mut().insert(header::CACHE_CONTROL, KEPT);
    response
}

/// Answers `GET /oidc/jwks`.
pub(crate) async fn jwks(Extension(oidc): Extension<Oidc>, received: HttpRequest) -> Response {
    let keys = published(&oidc.keys.load());
    let context = received.context();
    let mut response = json_response(&context, StatusCode::OK, &jwk::set(&keys));
    response.headers_mut().insert(header::CACHE_CONTROL, KEPT);
    response
}
