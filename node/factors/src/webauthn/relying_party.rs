//! The relying party id and its allowed origins.

use castor_url::Url;
use std::net::IpAddr;

/// Invalid settings of the relying party.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelyingPartyError {
    #[error(
        "the relying party id {0:?} must be a host name in lower case, without scheme, port and path: sso.example.edu"
    )]
    Id(String),
    #[error(
        "the origin {0:?} must be https and a lower-case host, without a path, and with a port \
         only if it is not 443: https://sso.example.edu"
    )]
    Origin(String),
    #[error("no allowed origin is on {0} or a subdomain of it, so browsers would refuse every key")]
    NoOrigin(String),
}

/// Castor as a WebAuthn relying party.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelyingParty {
    id: String,
    name: String,
    origins: Vec<String>,
}

impl RelyingParty {
    /// Creates a relying party from its id, its display name, and the origins that may use its
    /// credentials.
    ///
    /// *Security*: all arguments must come from the configuration, never from a request. Any page
    /// on a subdomain of `id` can request a signature, and only the list of origins excludes it.
    /// Changing `id` invalidates all registered keys.
    ///
    /// # Errors
    /// Fails if browsers would reject the settings, or if no response could match them.
    pub fn new(id: &str, name: &str, origins: &[&str]) -> Result<Self, RelyingPartyError> {
        if !is_host(id) || id.parse::<IpAddr>().is_ok() {
            return Err(RelyingPartyError::Id(id.to_owned()));
        }
        let mut has_matching_origin = false;
        for origin in origins {
            let host = origin_host(origin)
                .ok_or_else(|| RelyingPartyError::Origin((*origin).to_owned()))?;
            has_matching_origin |= host
                .strip_suffix(id)
                .is_some_and(|subdomain| subdomain.is_empty() || subdomain.ends_with('.'));
        }
        if !has_matching_origin {
            return Err(RelyingPartyError::NoOrigin(id.to_owned()));
        }
        Ok(Self {
            id: id.to_owned(),
            name: name.to_owned(),
            origins: origins.iter().map(|origin| (*origin).to_owned()).collect(),
        })
    }

    /// Returns the relying party id.
    pub fn id(&self) -> &str {
        &self.id
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn allows_origin(&self, origin: &str) -> bool {
        self.origins.iter().any(|allowed| allowed == origin)
    }
}

/// Returns the host of a canonical origin. Browsers allow WebAuthn only over HTTPS and on
/// `localhost`.
fn origin_host(origin: &str) -> Option<&str> {
    let url = Url::parse_web(origin)?;
    let is_secure = url.has_scheme("https") || url.host() == "localhost";
    (is_secure && is_host(url.host()) && url.origin()? == origin).then(|| url.host())
}

fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        let mut bytes = label.bytes();
        !label.is_empty() && bytes.all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    text.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_origins_are_accepted() {
        let new = |id, origins: &[&str]| RelyingParty::new(id, "Castor", origins).map(|_| ());
        for (id, origin) in [
            ("sso.example.edu", "https://sso.example.edu"),
            ("example.edu", "https://sso.example.edu:8443"),
            ("localhost", "http://localhost:8080"),
        ] {
            assert_eq!(
                new(id, &["https://old.example.org", origin]),
                Ok(()),
                "{origin}"
            );
        }
        for id in [
            "",
            "https://sso.example.edu",
            "SSO.example.edu",
            "sso.example.edu:443",
            "192.0.2.1",
            "a..b",
        ] {
            let error = RelyingPartyError::Id(id.to_owned());
            assert_eq!(new(id, &["https://sso.example.edu"]), Err(error));
        }
        for origin in [
            "sso.example.edu",
            "http://sso.example.edu",
            "https://sso.example.edu/",
            "https://sso.example.edu/cas",
            "https://SSO.example.edu",
            "https://sso.example.edu:443",
            "https://sso.example.edu:08443",
            "https://sso.example.edu:+84",
            "https://",
        ] {
            let error = RelyingPartyError::Origin(origin.to_owned());
            assert_eq!(new("sso.example.edu", &[origin]), Err(error));
        }
        let foreign = RelyingPartyError::NoOrigin("sso.example.edu".to_owned());
        for origins in [
            &[][..],
            &["https://example.edu"],
            &["https://notsso.example.edu"],
        ] {
            assert_eq!(new("sso.example.edu", origins), Err(foreign.clone()));
        }
    }
}
