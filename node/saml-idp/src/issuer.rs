//! What the identity provider calls itself, and its addresses.

use castor_saml::address;

use crate::sp::SamlSp;
use castor_config::Config;
use castor_url::Url;
use castor_web::paths::{
    SAML_ECP, SAML_POST_SLO, SAML_POST_SSO, SAML_REDIRECT_SLO, SAML_REDIRECT_SSO,
    SAML_SIMPLE_SIGN_SSO,
};

/// The end of the usual entity id.
const DEFAULT_ENTITY_PATH: &str = "/idp";

/// The names under which services know the identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SamlIssuer {
    /// Its entity id.
    pub(crate) entity_id: String,
    /// The URL of Castor, as users see it.
    base_url: String,
    /// The same without the path.
    origin: String,
}

impl SamlIssuer {
    /// `None` if neither `http.public_url` nor an entity id of the usual form tells the address of Castor: services
    /// compare addresses, so these must not depend on a request.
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
            origin: Url::parse(base)?.root(),
        })
    }

    /// The URL of one of its paths.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base_url)
    }

    /// Whether a message that names this destination is for the identity provider. Services that knew Shibboleth use
    /// the same paths at the root of the host.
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
    /// What the identity provider calls itself to this service.
    pub(crate) fn idp_entity_id(&self, issuer: &SamlIssuer) -> String {
        let configured = self.settings.issuer.as_ref();
        configured.unwrap_or(&issuer.entity_id).clone()
    }
}
