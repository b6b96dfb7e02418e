//! Which protocol a definition is for. Its class says so.

use super::reader;

/// The protocol of the applications that a definition is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// CAS.
    Cas,
    /// SAML 2: the definition is for service providers and covers their entity ids.
    Saml,
    /// OpenID Connect.
    Oidc,
    /// OAuth 2 without OpenID Connect.
    OAuth,
    /// One that Castor does not serve; the text says what the application is.
    Other(&'static str),
    /// The class is missing or unknown.
    Unknown,
}

const CAS: [&str; 4] = [
    "org.apereo.cas.services.CasRegisteredService",
    "org.apereo.cas.services.RegexRegisteredService",
    "org.jasig.cas.services.RegexRegisteredService",
    "org.jasig.cas.services.RegisteredServiceImpl",
];

const SERVED: [(&str, Protocol); 3] = [
    ("SamlRegisteredService", Protocol::Saml),
    ("OidcRegisteredService", Protocol::Oidc),
    ("OAuthRegisteredService", Protocol::OAuth),
];

const OTHERS: [(&str, &str); 1] = [(
    "WSFederationRegisteredService",
    "a WS-Federation relying party",
)];

impl Protocol {
    /// The protocol for a complete `@class`.
    pub fn of(class: &str) -> Self {
        if CAS.contains(&class) {
            return Self::Cas;
        }
        let own = class.rsplit_once('.');
        let own = own.filter(|(package, _)| reader::is_own(package));
        let Some((_, short)) = own else {
            return Self::Unknown;
        };
        let served = SERVED.iter().find(|(name, _)| *name == short);
        let other = || OTHERS.iter().find(|(name, _)| *name == short);
        let other = || other().map_or(Self::Unknown, |(_, what)| Self::Other(what));
        served.map_or_else(other, |(_, protocol)| *protocol)
    }

    /// Whether applications have a client id, and `serviceId` is for redirect URIs.
    pub fn has_clients(self) -> bool {
        matches!(self, Self::Oidc | Self::OAuth)
    }

    /// Its name in one word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cas => "cas",
            Self::Saml => "saml",
            Self::Oidc => "oidc",
            Self::OAuth => "oauth",
            Self::Other(_) => "other",
            Self::Unknown => "unknown",
        }
    }
}

/// The message about a definition for another protocol.
pub(super) fn skipped(what: &str) -> String {
    format!(
        "is {what}: Castor serves CAS, SAML 2, OpenID Connect and OAuth 2, so it skips this \
         definition and refuses the URLs that it matches, even if a broader definition also \
         matches them"
    )
}

/// Why a class of definitions is refused.
pub(super) fn unsupported(class: &str) -> String {
    if class.is_empty() {
        return "is missing; write org.apereo.cas.services.CasRegisteredService".to_owned();
    }
    format!(
        "is {class}; supported are CasRegisteredService and RegexRegisteredService and OidcRegisteredService in \
         org.apereo.cas.services, SamlRegisteredService in org.apereo.cas.support.saml.services, and OAuthRegisteredService in \
         org.apereo.cas.support.oauth.services"
    )
}

/// What to write in place of a class name of CAS 4.
pub(super) fn renamed(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Saml => {
            "is the name that CAS 4 used; write org.apereo.cas.support.saml.services.SamlRegisteredService"
        }
        Protocol::Oidc | Protocol::OAuth => {
            "is the name that CAS 4 used; write org.apereo.cas.support.oauth.services.OAuthRegisteredService"
        }
        _ => "is the name that CAS 4 used; write org.apereo.cas.services.CasRegisteredService",
    }
}
