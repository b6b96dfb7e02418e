//! The IdP's entity id and endpoint URLs.

use castor_saml::address;

use crate::sp::SamlSp;
use castor_config::Config;
use castor_url::Url;
use castor_web::paths::{
    SAML_ECP, SAML_POST_SLO, SAML_POST_SSO, SAML_REDIRECT_SLO, SAML_REDIRECT_SSO,
    SAML_SIMPLE_SIGN_SSO,
};

const DEFAULT_ENTITY_PATH: &str = "/idp";

/// The identifiers by which SPs know the IdP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SamlIssuer {
    pub(crate) entity_id: String,
    /// Castor's public URL.
    base_url: String,
    /// The public URL without its path.
    origin: String,
}

impl SamlIssuer {
    /// Returns `None` if `http.public_url` is unset and cannot be derived from the entity id. The
    /// URL must not come from a request, because SPs compare URLs.
    pub(crate) fn from_config(config: &Config) -> Option<Self> {
        let configured = config.saml.entity_id.as_deref();
        let base = match &config.http.public_url {
            Some(url) => url.0.as_str(),
            None => configured?.strip_suffix(DEFAULT_ENTITY_PATH)?,
        };
        Some(Self {
            entity_id: configured
                .map_or_else(|| format!("{base}{DEFAULT_ENTITY_PATH}"), str::to_owned),
            base_url: base.to_owned(),
            origin: Url::parse(base)?.raw_origin(),
        })
    }

    /// Returns the public URL for a path.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base_url)
    }

    /// Returns whether a `Destination` is one of our endpoints. SPs that were set up for Shibboleth
    /// use the same paths at the root of the host.
    pub(crate) fn matches_destination(&self, destination: &str) -> bool {
        let paths = [
            SAML_REDIRECT_SSO,
            SAML_POST_SSO,
            SAML_SIMPLE_SIGN_SSO,
            SAML_ECP,
            SAML_REDIRECT_SLO,
            SAML_POST_SLO,
        ];
        let mut urls = paths
            .iter()
            .flat_map(|path| [&self.base_url, &self.origin].map(|base| format!("{base}{path}")));
        urls.any(|url| address::is_same_url(&url, destination))
    }
}

impl SamlSp {
    /// Returns our entity id for this SP. The service definition may override it.
    pub(crate) fn idp_entity_id(&self, issuer: &SamlIssuer) -> String {
        let configured = self.settings.issuer.as_ref();
        configured.unwrap_or(&issuer.entity_id).clone()
    }
}
