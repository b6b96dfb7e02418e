//! The issuer and endpoints of the OIDC provider, for operators who configure clients.

use castor_api::oidc::OidcEndpoints;
use castor_config::Config;
use castor_oidc_provider::OidcIssuer;
use castor_web::paths::{OIDC_AUTHORIZE, OIDC_JWKS, OIDC_LOGOUT, OIDC_TOKEN, OIDC_USERINFO};

/// Returns the same URLs as the discovery document, or `None` if neither `http.public_url` nor
/// `oidc.issuer` is set.
pub(super) fn oidc_endpoints(config: &Config) -> Option<OidcEndpoints> {
    let issuer = OidcIssuer::from_config(config)?;
    let url = |paths: &[&str]| issuer.url(paths.first().copied().unwrap_or_default());
    Some(OidcEndpoints {
        authorization_endpoint: url(&OIDC_AUTHORIZE),
        token_endpoint: url(&OIDC_TOKEN),
        userinfo_endpoint: url(&OIDC_USERINFO),
        jwks_uri: url(&OIDC_JWKS),
        end_session_endpoint: url(&OIDC_LOGOUT),
        issuer: issuer.identifier,
    })
}
