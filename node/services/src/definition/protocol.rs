//! Determines a definition's protocol from its `@class`.

use super::reader;

/// The protocol that a registered service uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceProtocol {
    /// CAS.
    Cas,
    /// SAML 2. The definition matches the entity ids of SPs.
    Saml,
    /// OpenID Connect.
    Oidc,
    /// OAuth 2 without OpenID Connect.
    OAuth,
    /// A protocol that Castor does not support, with a description for messages.
    Unsupported(&'static str),
    /// The class is missing or unknown.
    Unknown,
}

const CAS_CLASSES: [&str; 4] = [
    "org.apereo.cas.services.CasRegisteredService",
    "org.apereo.cas.services.RegexRegisteredService",
    "org.jasig.cas.services.RegexRegisteredService",
    "org.jasig.cas.services.RegisteredServiceImpl",
];

const SUPPORTED_CLASSES: [(&str, ServiceProtocol); 3] = [
    ("SamlRegisteredService", ServiceProtocol::Saml),
    ("OidcRegisteredService", ServiceProtocol::Oidc),
    ("OAuthRegisteredService", ServiceProtocol::OAuth),
];

const UNSUPPORTED_CLASSES: [(&str, &str); 1] = [(
    "WSFederationRegisteredService",
    "a WS-Federation relying party",
)];

impl ServiceProtocol {
    /// Returns the protocol for a fully qualified class name.
    pub fn from_class(class: &str) -> Self {
        if CAS_CLASSES.contains(&class) {
            return Self::Cas;
        }
        let parts = class.rsplit_once('.');
        let parts = parts.filter(|(package, _)| reader::is_apereo_package(package));
        let Some((_, short_name)) = parts else {
            return Self::Unknown;
        };
        let supported = SUPPORTED_CLASSES
            .iter()
            .find(|(name, _)| *name == short_name);
        let unsupported = || {
            UNSUPPORTED_CLASSES
                .iter()
                .find(|(name, _)| *name == short_name)
        };
        let unsupported = || {
            unsupported().map_or(Self::Unknown, |(_, description)| {
                Self::Unsupported(description)
            })
        };
        supported.map_or_else(unsupported, |(_, protocol)| *protocol)
    }

    /// Returns whether services have a client id, in which case `serviceId` matches redirect URIs.
    pub fn has_clients(self) -> bool {
        matches!(self, Self::Oidc | Self::OAuth)
    }

    /// Returns the short, lowercase name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cas => "cas",
            Self::Saml => "saml",
            Self::Oidc => "oidc",
            Self::OAuth => "oauth",
            Self::Unsupported(_) => "other",
            Self::Unknown => "unknown",
        }
    }
}

pub(super) fn skipped_message(description: &str) -> String {
    format!(
        "is {description}: Castor serves CAS, SAML 2, OpenID Connect and OAuth 2, so it skips this \
         definition and refuses the URLs that it matches, even if a broader definition also \
         matches them"
    )
}

pub(super) fn unknown_class_message(class: &str) -> String {
    if class.is_empty() {
        return "is missing; write org.apereo.cas.services.CasRegisteredService".to_owned();
    }
    format!(
        "is {class}; supported are CasRegisteredService and RegexRegisteredService and OidcRegisteredService in \
         org.apereo.cas.services, SamlRegisteredService in org.apereo.cas.support.saml.services, and OAuthRegisteredService in \
         org.apereo.cas.support.oauth.services"
    )
}

/// Returns the warning for a class name from CAS 4.
pub(super) fn legacy_class_message(protocol: ServiceProtocol) -> &'static str {
    match protocol {
        ServiceProtocol::Saml => {
            "is the name that CAS 4 used; write org.apereo.cas.support.saml.services.SamlRegisteredService"
        }
        ServiceProtocol::Oidc | ServiceProtocol::OAuth => {
            "is the name that CAS 4 used; write org.apereo.cas.support.oauth.services.OAuthRegisteredService"
        }
        _ => "is the name that CAS 4 used; write org.apereo.cas.services.CasRegisteredService",
    }
}
