//! Serves the discovery document and the public keys.

use axum::Extension;
use axum::response::Response;
use castor_oidc::claims::STANDARD_SCOPES;
use castor_oidc::discovery::DiscoveryDocument;
use castor_oidc::jwk;
use castor_signing::KeyKind;
use http::{HeaderValue, StatusCode, header};
use serde_json::json;

use crate::OidcServer;
use crate::claims::configured_claim_mapping;
use crate::client::json_response;
use crate::issuer::OidcIssuer;
use crate::keys::{find_signing_key, public_jwks};
use castor_services::authn_context::AUTHN_CONTEXTS;
use castor_services::oidc::OFFLINE_ACCESS;
use castor_services::oidc::OPENID;
use castor_sso::sign_in::request::HttpRequest;
use castor_web::pages::ErrorPageKind;
use castor_web::paths::{
    OIDC_AUTHORIZE, OIDC_DEVICE_AUTHORIZATION, OIDC_INTROSPECT, OIDC_JWKS, OIDC_LOGOUT,
    OIDC_REVOKE, OIDC_TOKEN, OIDC_USERINFO,
};

const CACHE_POLICY: HeaderValue = HeaderValue::from_static("public, max-age=900");
/// The claims that need no scope.
const LOGIN_CLAIMS: [&str; 5] = ["sub", "auth_time", "acr", "amr", "sid"];

/// Handles `GET /oidc/.well-known/openid-configuration`.
pub(crate) async fn get(Extension(oidc): Extension<OidcServer>, request: HttpRequest) -> Response {
    let context = request.context();
    let config = context.sso.config.load();
    let Some(issuer) = OidcIssuer::from_config(&config) else {
        tracing::error!("OpenID Connect needs an issuer: set http.public_url or oidc.issuer");
        return context.error(ErrorPageKind::NotFound);
    };
    let url = |paths: &[&str]| issuer.url(paths.first().copied().unwrap_or_default());
    let keys = oidc.keys.load();
    let kinds = [KeyKind::Rsa, KeyKind::P256].into_iter();
    let available = kinds.filter(|kind| find_signing_key(&keys, *kind).is_some());
    let algorithms: Vec<_> = available.map(jwk::algorithm).collect();
    if algorithms.is_empty() {
        // Clients would cache a document without algorithms.
        tracing::error!("OpenID Connect has no signing key: run castor oidc keys init");
        let body = json!({ "error": "server_error", "error_description": "the OIDC provider has no signing key: run castor oidc keys init" });
        return json_response(&context, StatusCode::SERVICE_UNAVAILABLE, &body);
    }
    let custom_scopes = configured_claim_mapping(&context).scopes;
    let scopes = STANDARD_SCOPES.iter().map(|(scope, _)| *scope);
    let claims = STANDARD_SCOPES
        .iter()
        .flat_map(|(_, claims)| claims.iter().copied());
    let claims = LOGIN_CLAIMS.into_iter().chain(claims);
    let claims = claims.chain(custom_scopes.values().flatten().map(String::as_str));
    let renderer = context.sso.web.renderer();
    let languages = renderer.messages.languages();
    let document = DiscoveryDocument {
        issuer: issuer.identifier.clone(),
        authorization_endpoint: url(&OIDC_AUTHORIZE),
        token_endpoint: url(&OIDC_TOKEN),
        userinfo_endpoint: url(&OIDC_USERINFO),
        jwks_uri: url(&OIDC_JWKS),
        end_session_endpoint: url(&OIDC_LOGOUT),
        introspection_endpoint: url(&OIDC_INTROSPECT),
        revocation_endpoint: url(&OIDC_REVOKE),
        device_authorization_endpoint: Some(url(&OIDC_DEVICE_AUTHORIZATION)),
        algorithms,
        scopes: std::iter::once(OPENID)
            .chain(scopes)
            .chain(custom_scopes.keys().map(String::as_str))
            .chain([OFFLINE_ACCESS])
            .map(str::to_owned)
            .collect(),
        claims: claims.map(str::to_owned).collect(),
        acr_values: AUTHN_CONTEXTS
            .iter()
            .map(|acr| acr.class.to_owned())
            .collect(),
        ui_locales: languages.map(|tag| tag.as_str().to_owned()).collect(),
    };
    let mut response = json_response(&context, StatusCode::OK, &document.to_json());
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, CACHE_POLICY);
    response
}

/// Handles `GET /oidc/jwks`.
pub(crate) async fn jwks(Extension(oidc): Extension<OidcServer>, request: HttpRequest) -> Response {
    let keys = public_jwks(&oidc.keys.load());
    let context = request.context();
    let mut response = json_response(&context, StatusCode::OK, &jwk::to_jwks(&keys));
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, CACHE_POLICY);
    response
}
