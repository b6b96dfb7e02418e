//! What the provider calls itself, and its addresses.

use castor_config::Config;

/// The end of the usual issuer.
const DEFAULT_ISSUER_PATH: &str = "/oidc";

/// The name and the addresses of the provider. Clients compare them byte by byte, so they come from the settings alone, never
/// from a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcIssuer {
    /// The name.
    pub identifier: String,
    /// The URL of Castor, as users see it.
    base_url: String,
}

impl OidcIssuer {
    /// `None` if neither `oidc.issuer` nor `http.public_url` is set.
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

    /// The URL of one of its paths.
    pub fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base_url)
    }
}
