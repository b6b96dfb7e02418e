//! Serves the IdP's metadata at `/idp/metadata`. The document is identical on every node.

use axum::Extension;
use axum::response::Response;
use castor_saml::binding::{POST, REDIRECT, SIMPLE_SIGN, SOAP};
use castor_saml::metadata::{LocalIdpMetadata, SamlEndpoint};

use crate::SamlIdp;
use crate::error::ERROR_URL_QUERY;
use crate::issuer::SamlIssuer;
use castor_config::Config;
use castor_sso::sign_in::institution::{institution_metadata, saml_metadata};
use castor_sso::sign_in::request::HttpRequest;
use castor_web::pages::ErrorPageKind;
use castor_web::paths::{
    SAML_ECP, SAML_ERROR, SAML_POST_SLO, SAML_POST_SSO, SAML_REDIRECT_SLO, SAML_REDIRECT_SSO,
    SAML_SIMPLE_SIGN_SSO,
};

/// The first is the default.
const NAME_ID_FORMATS: [&str; 4] = [
    "urn:oasis:names:tc:SAML:2.0:nameid-format:transient",
    "urn:oasis:names:tc:SAML:2.0:nameid-format:persistent",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:emailAddress",
    "urn:oasis:names:tc:SAML:1.1:nameid-format:unspecified",
];

/// Handles `GET /idp/metadata`.
pub(crate) async fn get(Extension(idp): Extension<SamlIdp>, request: HttpRequest) -> Response {
    let context = request.context();
    let Some(text) = idp.metadata(&context.sso.config.load()) else {
        tracing::info!("no SAML metadata: set http.public_url, and run `castor saml keys init`");
        return context.error(ErrorPageKind::NotFound);
    };
    saml_metadata(&context, text.into_bytes())
}

impl SamlIdp {
    /// Returns the IdP's metadata, or `None` if there is no public URL or no active key.
    pub fn metadata(&self, config: &Config) -> Option<String> {
        let (issuer, keys) = (SamlIssuer::from_config(config)?, self.inner.keys.load());
        keys.active()?;
        let endpoint = |binding: &str, path: &str| SamlEndpoint {
            binding: binding.to_owned(),
            location: issuer.url(path),
            response_location: None,
        };
        let metadata = LocalIdpMetadata {
            entity_id: issuer.entity_id.clone(),
            scopes: config.saml.scopes.clone(),
            error_url: Some(issuer.url(SAML_ERROR) + ERROR_URL_QUERY),
            signing: keys.certificates().cloned().collect(),
            logout_services: vec![
                endpoint(REDIRECT, SAML_REDIRECT_SLO),
                endpoint(POST, SAML_POST_SLO),
            ],
            name_id_formats: NAME_ID_FORMATS.map(str::to_owned).to_vec(),
            sso_services: vec![
                endpoint(REDIRECT, SAML_REDIRECT_SSO),
                endpoint(POST, SAML_POST_SSO),
                endpoint(SIMPLE_SIGN, SAML_SIMPLE_SIGN_SSO),
                endpoint(SOAP, SAML_ECP),
            ],
            ..institution_metadata(config)
        };
        Some(metadata.write())
    }
}
