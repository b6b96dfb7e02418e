//! `[oidc]`: the OpenID Connect provider and OAuth 2 server.

use super::schema::{SettingReader, section};
use std::path::Path;

use super::types::{ConfigDuration, PreferredUsername, PublicUrl};
use super::value::{ListItem, SettingValue, ValueError, from_string};

section! {
    /// The [OpenID Connect (OIDC)](../operating/openid-connect.md) and OAuth 2 provider.
    pub struct OidcConfig("oidc") {
        /// Issuer identifier, which clients compare as an exact string. Defaults to
        /// `http.public_url` followed by `/oidc`. One of these two settings is required.
        issuer: Option<PublicUrl> = "", Shared;
        /// Lifetime of an access token, unless the service definition overrides it. A token never
        /// outlives its session.
        access_token_life: ConfigDuration = "8h" in "1m"..="24h", Shared;
        /// Lifetime of a refresh token, unless the service definition overrides it. A token never
        /// outlives its session; with `offline_access` it has a session of its own.
        refresh_token_life: ConfigDuration = "14d" in "1m"..="90d", Shared;
        /// Maps claims to attributes, overriding the attribute that Castor would use by default.
        /// The claim keeps its name.
        claims: Vec<OidcMapping> = "", Shared;
        /// Source of the claim `preferred_username`, unless it is mapped to an attribute. With
        /// `attribute` it is `uid` or `sAMAccountName`, or the user name if the user has neither.
        /// With `user_name` it is the user name that the service definition produces, and is sent
        /// even without the scope `profile`, as in Apereo CAS. After a change, clients that find
        /// accounts by this claim may [see other users](../reference/oidc.md#preferred_username).
        preferred_username: PreferredUsername = "attribute", Shared;
        /// Custom scopes, each with its claims.
        scopes: Vec<OidcMapping> = "", Shared;
        /// Whether the `email_verified` claim is true for a user's email address. Set it to false
        /// if users can edit their address in the directory.
        email_verified: bool = "true", Shared;
        /// Whether users are asked once for [consent to release
        /// claims](../operating/openid-connect.md#consent) to a client. A service
        /// definition with `bypassApprovalPrompt` skips the consent page.
        ask_consent: bool = "true", Shared;
    }
}

/// Claims that the provider sets itself, regardless of the user's attributes.
const RESERVED_CLAIMS: [&str; 17] = [
    "iss",
    "sub",
    "aud",
    "azp",
    "exp",
    "iat",
    "nbf",
    "jti",
    "auth_time",
    "nonce",
    "acr",
    "amr",
    "sid",
    "at_hash",
    "c_hash",
    "events",
    "cnf",
];

/// Why an entry of `oidc.claims` would have no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimMappingError {
    /// The claim is `sub`.
    #[error(
        "sub comes from the service definition: set usernameAttributeProvider in each definition"
    )]
    Subject,
    /// The claim is reserved by the protocol.
    #[error("Castor sets this claim itself: remove the entry")]
    Reserved,
    /// The claim maps to several attributes, of which only one would be used.
    #[error("a claim can have only one attribute: keep one")]
    MultipleAttributes,
}

impl ClaimMappingError {
    /// Returns the error, if any, in mapping `claim` to `attribute_count` attributes.
    pub fn detect(claim: &str, attribute_count: usize) -> Option<Self> {
        match claim {
            "sub" => Some(Self::Subject),
            _ if RESERVED_CLAIMS.contains(&claim) => Some(Self::Reserved),
            _ => (attribute_count > 1).then_some(Self::MultipleAttributes),
        }
    }
}

impl OidcConfig {
    pub(super) fn validate(&self, reader: &mut SettingReader<'_>) {
        for claim in &self.claims {
            let conflicts = |other: &&OidcMapping| other.name == claim.name && *other != claim;
            let attribute_count = claim.values.len() + self.claims.iter().filter(conflicts).count();
            if let Some(error) = ClaimMappingError::detect(&claim.name, attribute_count) {
                reader.report("oidc.claims", &format!("{}: {error}", claim.name));
            }
        }
    }
}

/// An entry of `oidc.claims` or `oidc.scopes`, written as `name=value,…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OidcMapping {
    /// The name of the claim or scope.
    pub name: String,
    /// The attribute of the claim, or the claims of the scope.
    pub values: Vec<String>,
}

impl SettingValue for OidcMapping {
    const EXPECTED: &'static str = "a string such as \"given_name=firstName\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, ValueError> {
        from_string(value, |text| {
            let (name, values) = text.split_once('=').ok_or_else(ValueError::default)?;
            let values = values.split([',', ' ']).filter(|value| !value.is_empty());
            let mapping = Self {
                name: name.trim().to_owned(),
                values: values.map(str::to_owned).collect(),
            };
            let is_complete = !mapping.name.is_empty() && !mapping.values.is_empty();
            is_complete
                .then_some(mapping)
                .ok_or_else(ValueError::default)
        })
    }
}

impl ListItem for OidcMapping {
    const EXPECTED_LIST: &'static str = "a list such as [\"campus=building,room\"]";
}
