//! `[oidc]`: the OpenID Connect provider and OAuth 2 server.

use super::schema::{Reader, section};
use std::path::Path;

use super::types::{Period, PublicUrl};
use super::value::{ListItem, Mismatch, Value, from_string};

section! {
    /// The [OpenID Connect (OIDC)](../operating/openid-connect.md) and OAuth 2 provider.
    pub struct Oidc("oidc") {
        /// Issuer identifier, which clients compare as an exact string. Defaults to
        /// `http.public_url` followed by `/oidc`. One of these two settings is required.
        issuer: Option<PublicUrl> = "", Shared;
        /// Lifetime of an access token, unless the service definition overrides it. A token never
        /// outlives its session.
        access_token_life: Period = "8h" in "1m"..="24h", Shared;
        /// Lifetime of a refresh token, unless the service definition overrides it. A token never
        /// outlives its session; with `offline_access` it has a session of its own.
        refresh_token_life: Period = "14d" in "1m"..="90d", Shared;
        /// Maps claims to attributes, overriding the attribute that Castor would use by default.
        /// The claim keeps its name.
        claims: Vec<Assigned> = "", Shared;
        /// Custom scopes, each with its claims.
        scopes: Vec<Assigned> = "", Shared;
        /// Whether the `email_verified` claim is true for a user's email address. Set it to false
        /// if users can edit their address in the directory.
        email_verified: bool = "true", Shared;
        /// Whether users are asked once for [consent to release
        /// claims](../operating/openid-connect.md#consent) to a client. A service
        /// definition with `bypassApprovalPrompt` skips the consent page.
        ask_consent: bool = "true", Shared;
    }
}

/// Claims that the provider sets itself, whatever attributes a user has.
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
pub enum IgnoredClaim {
    /// `sub`
    #[error(
        "sub comes from the service definition: set usernameAttributeProvider in each definition"
    )]
    Subject,
    /// Another claim of the protocol.
    #[error("Castor sets this claim itself: remove the entry")]
    Reserved,
    /// Only one of them would be used.
    #[error("a claim can have only one attribute: keep one")]
    SeveralAttributes,
}

impl IgnoredClaim {
    /// Checks a claim that is mapped to so many attributes.
    pub fn find(claim: &str, attributes: usize) -> Option<Self> {
        match claim {
            "sub" => Some(Self::Subject),
            _ if RESERVED_CLAIMS.contains(&claim) => Some(Self::Reserved),
            _ => (attributes > 1).then_some(Self::SeveralAttributes),
        }
    }
}

impl Oidc {
    pub(super) fn check(&self, reader: &mut Reader<'_>) {
        for claim in &self.claims {
            let is_rival = |other: &&Assigned| other.name == claim.name && *other != claim;
            let attributes = claim.values.len() + self.claims.iter().filter(is_rival).count();
            if let Some(why) = IgnoredClaim::find(&claim.name, attributes) {
                reader.note_key("oidc.claims", &format!("{}: {why}", claim.name));
            }
        }
    }
}

/// A name, and what stands for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assigned {
    /// Of a claim or a scope.
    pub name: String,
    /// One attribute, or several claims.
    pub values: Vec<String>,
}

impl Value for Assigned {
    const EXPECTED: &'static str = "a string such as \"given_name=firstName\"";

    fn from_toml(value: &toml::Value, _base: &Path) -> Result<Self, Mismatch> {
        from_string(value, |text| {
            let (name, values) = text.split_once('=').ok_or_else(Mismatch::default)?;
            let values = values.split([',', ' ']).filter(|value| !value.is_empty());
            let assigned = Self {
                name: name.trim().to_owned(),
                values: values.map(str::to_owned).collect(),
            };
            let is_whole = !assigned.name.is_empty() && !assigned.values.is_empty();
            is_whole.then_some(assigned).ok_or_else(Mismatch::default)
        })
    }
}

impl ListItem for Assigned {
    const EXPECTED_LIST: &'static str = "a list such as [\"campus=building,room\"]";
}
