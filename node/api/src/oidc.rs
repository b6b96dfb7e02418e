//! The OpenID Connect provider: its addresses, its keys, and what applications need to know.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The answer of `GET /admin/v1/oidc`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcKeys {
    /// All keys that applications can learn.
    pub keys: Vec<OidcKey>,
}

/// One of them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcKey {
    /// Its name in tokens.
    pub kid: String,
    /// `active` if it signs, otherwise `published`.
    pub state: String,
    /// `RS256` or `ES256`.
    pub algorithm: String,
}

/// The body of `POST /admin/v1/oidc/keys`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NewOidcKey {
    /// Its name; by default a digest of the key.
    pub kid: Option<String>,
    /// PEM text.
    pub private_key: String,
}

/// The body of a request about one key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcKeyRequest {
    /// Its name.
    pub kid: String,
}

/// The answer of `GET /admin/v1/oidc/provider`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcProvider {
    /// Absent until `http.public_url` or `oidc.issuer` is set.
    pub addresses: Option<OidcEndpoints>,
    /// Whether a key signs.
    pub signs: bool,
}

/// What the provider calls itself, and its addresses, under the names that the discovery document has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcEndpoints {
    /// Applications compare it letter by letter.
    pub issuer: String,
    /// Where browsers bring requests.
    pub authorization_endpoint: String,
    /// Where codes become tokens.
    pub token_endpoint: String,
    /// Where applications learn about a person.
    pub userinfo_endpoint: String,
    /// Where the public keys are.
    pub jwks_uri: String,
    /// Where browsers sign out.
    pub end_session_endpoint: String,
}

/// An application that speaks OpenID Connect, and the answer of `GET /admin/v1/oidc/client`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcClient {
    /// What people read on the sign-in page.
    pub name: String,
    /// The id of its definition.
    pub definition: i64,
    /// The file that has the definition; absent if the cluster keeps it.
    pub file: Option<PathBuf>,
    /// By which name it introduces itself.
    pub client_id: String,
    /// Absent if it has none, or if only a file has it.
    pub client_secret: Option<String>,
    /// How it proves who it is: `client_secret_basic`, `private_key_jwt` or `none`.
    pub token_endpoint_auth_method: String,
    /// Where people may go back to; empty if the definition has a pattern for more than one address.
    pub redirect_uris: Vec<String>,
    /// What it may ask for; empty for everything.
    pub scopes: Vec<String>,
}

/// The answer of `GET /admin/v1/oidc/claims`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MissingClaims {
    /// The claims for which no known attribute stands.
    pub missing: Vec<String>,
    /// The attributes that the users file has, and that the configuration takes from other sources.
    pub attributes: Vec<String>,
    /// Sources of which the configuration takes whatever they have.
    pub unlisted: Vec<String>,
}
