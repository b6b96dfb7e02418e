//! What the provider calls itself, and its addresses.

use castor_config::Config;

/// The end of the usual issuer.
const OIDC: &str = "/oidc";

/// The name and the addresses of the provider. Clients compare them byte by byte, so they come from the settings alone, never
/// from a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issuer {
    /// The name.
    pub name: String,
    /// The URL of Castor, as users see it.
    base: String,
}

impl Issuer {
    /// `None` if neither `oidc.issuer` nor `http.public_url` is set.
    pub fn of(config: &Config) -> Option<Self> {
        let own = config.oidc.issuer.as_ref().map(|url| url.0.as_str());
        let base = match &config.http.public_url {
            Some(url) => url.0.as_str(),
            None => own?.strip_suffix(OIDC)?,
        };
        Some(Self {
            name: own.map_or_else(|| format!("{base}{OIDC}"), str::to_owned),
            base: base.to_owned(),
        })
    }

    /// The URL of one of its paths.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }
}
