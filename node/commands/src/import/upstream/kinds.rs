//! The types of pac4j client in Apereo CAS, and the rules for which configured ones are active.

use std::collections::BTreeMap;

use super::super::convert::{ImportStatus, PropertyOutcome};
use super::super::directories::split_index;
use super::super::group::PropertyGroup;
use super::super::rule::{Rule, Rules};

const UNSUPPORTED_SOCIAL_CLIENTS: [&str; 11] = [
    "bitbucket",
    "dropbox",
    "facebook",
    "foursquare",
    "hiorgserver",
    "linkedin",
    "paypal",
    "twitter",
    "windowslive",
    "wordpress",
    "yahoo",
];

/// The client types within one `oidc[n]`. Apereo CAS uses the first that has an id.
const OIDC_KINDS: [(&str, Pac4jClientKind); 5] = [
    ("azure.", Pac4jClientKind::Azure),
    ("google.", Pac4jClientKind::Google),
    ("keycloak.", Pac4jClientKind::Keycloak),
    ("apple.", Pac4jClientKind::Apple),
    ("generic.", Pac4jClientKind::Generic),
];

pub(super) const UNSUPPORTED_IDP_RULES: Rules = &[(
    &["withstate"],
    Rule::ManualUnless(
        &["true"],
        "is refused: without the state parameter, a link can log a user in as the attacker. \
         Castor always sends it",
    ),
)];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pac4jClientKind {
    Azure,
    Google,
    Keycloak,
    Apple,
    Generic,
    /// `oidc[n]` without a client type, as written for older versions.
    LegacyOidc,
    Saml,
    Cas,
    GitHub,
    /// `google` outside `oidc[n]`. Castor uses OpenID Connect for it too.
    GoogleOAuth,
    Orcid,
    OAuth,
    /// One of [`UNSUPPORTED_SOCIAL_CLIENTS`]. Its position in that list serves as the index.
    Social,
}

impl Pac4jClientKind {
    /// Splits a canonical name under `cas.authn.pac4j.` into client type, index and field.
    pub(super) fn split_property(name: &str) -> Option<(Self, usize, &str)> {
        let (first, rest) = name.split_at_checked(name.find(['.', '['])?)?;
        let (index, field) = split_index(rest)?;
        let kind = match first {
            "oidc" => {
                let mut kinds = OIDC_KINDS.iter();
                let matched = kinds
                    .find_map(|(prefix, kind)| Some((*kind, index, field.strip_prefix(prefix)?)));
                return matched.or(Some((Self::LegacyOidc, index, field)));
            }
            "saml" => Self::Saml,
            "cas" => Self::Cas,
            "github" => Self::GitHub,
            "google" => Self::GoogleOAuth,
            "orcid" => Self::Orcid,
            "oauth2" => Self::OAuth,
            _ => {
                let index = UNSUPPORTED_SOCIAL_CLIENTS
                    .iter()
                    .position(|candidate| *candidate == first)?;
                return Some((Self::Social, index, field));
            }
        };
        Some((kind, index, field))
    }

    /// Returns advice for the operator if this type cannot be imported.
    pub(super) fn unsupported_reason(self) -> Option<&'static str> {
        match self {
            Self::OAuth | Self::Social => Some(
                "Castor supports plain OAuth 2 only with GitHub. If the IdP supports OIDC, add a \
                 table [[authn.upstream]] with oidc.issuer; otherwise use a broker such as \
                 Keycloak",
            ),
            Self::Apple => Some(
                "Castor cannot create the signed client secret that Apple requires: use a broker \
                 such as Keycloak, and add a table [[authn.upstream]] for it",
            ),
            Self::LegacyOidc => Some(
                "is from an older Apereo CAS version: write generic, azure, google or keycloak \
                 after oidc[n], and import the file again",
            ),
            _ => None,
        }
    }

    /// Returns the name for a client without `client-name`.
    pub(super) fn default_name(self, index: usize) -> String {
        match self {
            Self::GitHub => "github".to_owned(),
            Self::GoogleOAuth => "google".to_owned(),
            Self::Orcid => "orcid".to_owned(),
            Self::Saml => format!("saml{index}"),
            Self::Cas => format!("cas{index}"),
            _ => format!("oidc{index}"),
        }
    }

    /// Returns the attribute that identifies the user in Apereo CAS by default.
    pub(super) fn default_user_attribute(self) -> &'static str {
        match self {
            Self::Saml => "NameID",
            Self::Cas => "user",
            Self::GitHub => "id",
            _ => "sub",
        }
    }

    /// Returns the prefix that `typed-id-used` adds to user names: the Java class of the profile.
    pub(super) fn typed_prefix(self) -> String {
        let class = match self {
            Self::Azure => "oidc.profile.azuread.AzureAd",
            Self::Google => "oidc.profile.google.GoogleOidc",
            Self::Keycloak => "oidc.profile.keycloak.KeycloakOidc",
            Self::Saml => "saml.profile.SAML2",
            Self::Cas => "cas.profile.Cas",
            Self::GitHub => "oauth.profile.github.GitHub",
            Self::GoogleOAuth => "oauth.profile.google2.Google2",
            Self::Orcid => "oauth.profile.orcid.Orcid",
            _ => "oidc.profile.Oidc",
        };
        format!("org.pac4j.{class}Profile#")
    }
}

/// Returns the clients that Apereo CAS uses, with their indexes. The properties of the others are
/// recorded as not needed.
pub(super) fn select_active(
    groups: BTreeMap<(Pac4jClientKind, usize), PropertyGroup>,
    outcomes: &mut [PropertyOutcome],
) -> Vec<(Pac4jClientKind, usize, PropertyGroup)> {
    let is_oidc =
        |kind: Pac4jClientKind| OIDC_KINDS.iter().any(|(_, candidate)| *candidate == kind);
    let mut active: Vec<(Pac4jClientKind, usize, PropertyGroup)> = Vec::new();
    for ((kind, index), group) in groups {
        let takes_precedence =
            |(other, other_index, group): &(Pac4jClientKind, usize, PropertyGroup)| {
                is_oidc(kind) && is_oidc(*other) && *other_index == index && group.has("id")
            };
        // A missing field may be set in a profile's file, but an empty one is deliberate.
        let required_fields = ["id", "loginurl", "keystorepath"];
        let reason = if group.is_false("enabled") {
            "the IdP is disabled"
        } else if required_fields
            .iter()
            .any(|field| group.peek(field) == Some(""))
        {
            "Apereo CAS does not use this IdP, because its id, login-url or keystore-path is empty"
        } else if active.iter().any(takes_precedence) {
            "Apereo CAS uses another type of IdP with this index"
        } else {
            active.push((kind, index, group));
            continue;
        };
        group.write_outcomes(&ImportStatus::NotNeeded, reason, outcomes);
    }
    active
}
