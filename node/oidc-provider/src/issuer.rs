//! The provider's issuer identifier and endpoint URLs.

use castor_config::Config;

const DEFAULT_ISSUER_PATH: &str = "/oidc";

/// The provider's identifier and base URL. Clients compare them exactly, so they come from the
/// configuration and never from a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcIssuer {
    /// The value of `iss`.
    pub identifier: String,
    /// Castor's public URL.
    base_url: String,
}

impl OidcIssuer {
    /// Returns `None` if neither `oidc.issuer` nor `http.public_url` is set.
    pub fn from_config(config: &Config) -> Option<Self> {
        let configured = config.oidc.issuer.as_ref().map(|url| url.0.as_str());
        let base = match &config.http.public_url {
            Some(url) => url.0.as_str(),
            None => configured?.strip_suffix(DEFAULT_ISSUER_PATH)?,
        };
        Some(Self {
            identifier: configured
                .map_or_else(|| format!("{base}{DEFAULT_ISSUER_PATH}"), str::to_owned),
            base_url: base.to_owned(),
        })
    }

    /// Returns the public URL for a path.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base_url)
    }
}
