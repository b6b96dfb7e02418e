//! What the identity provider calls itself, and its addresses.

use castor_saml::address;

use crate::application::Application;
use castor_config::Config;
use castor_url::Url;
use castor_web::paths::{
    SAML_ECP, SAML_POST_SLO, SAML_POST_SSO, SAML_REDIRECT_SLO, SAML_REDIRECT_SSO,
    SAML_SIMPLE_SIGN_SSO,
};

/// The end of the usual entity id.
const IDP: &str = "/idp";

/// The names under which services know the identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Issuer {
    /// Its entity id.
    pub(crate) entity_id: String,
    /// The URL of Castor, as users see it.
    base: String,
    /// The same without the path.
    origin: String,
}

impl Issuer {
    /// `None` if neither `http.public_url` nor an entity id of the usual form tells the address of Castor: services
    /// compare addresses, so these must not depend on a request.
    pub(crate) fn of(config: &Config) -> Option<Self> {
        let own = config.saml.entity_id.as_deref();
        let base = match &config.http.public_url {
            Some(url) => url.0.as_str(),
            None => own?.strip_suffix(IDP)?,
        };
        Some(Self {
            entity_id: own.map_or_else(|| format!("{base}{IDP}"), str::to_owned),
            base: base.to_owned(),
            origin: Url::parse(base)?.root(),
        })
    }

    /// The URL of one of its paths.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }

    /// Whether a message that names this destination is for the identity provider. Services that knew Shibboleth use
    /// the same paths at the root of the host.
    pub(crate) fn is_at(&self, destination: &str) -> bool {
        let own = [
            SAML_REDIRECT_SSO,
            SAML_POST_SSO,
            SAML_SIMPLE_SIGN_SSO,
            SAML_ECP,
            SAML_REDIRECT_SLO,
            SAML_POST_SLO,
        ];
        let mut urls = own
            .iter()
            .flat_map(|path| [&self.base, &self.origin].map(|at| format!("{at}{path}")));
        urls.any(|url| address::is_same(&url, destination))
    }
}

impl Application {
    /// What the identity provider calls itself to this service.
    pub(crate) fn issuer(&self, issuer: &Issuer) -> String {
        let own = self.terms.issuer.as_ref();
        own.unwrap_or(&issuer.entity_id).clone()
    }
}
