//! What a node says about the other providers at which people sign in.

use serde::{Deserialize, Serialize};

/// One provider, as one node has seen it since its start. Dates are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamState {
    /// Its name in `authn.upstream`.
    pub name: String,
    /// `oidc`, `github`, `saml`, `cas` or `header`.
    pub protocol: String,
    /// The address to which it sends people back.
    pub return_url: String,
    /// When its metadata, or its discovery document and keys, were fetched or read.
    pub fetched: Option<u64>,
    /// Why they could not be fetched at the last attempt, or do not count now.
    pub problem: Option<String>,
    /// When the last of its certificates ends.
    #[serde(rename = "certificate_ends")]
    pub certificate_expires: Option<u64>,
    /// When the certificate of Castor's key for it ends.
    #[serde(rename = "own_certificate_ends")]
    pub own_certificate_expires: Option<u64>,
    /// When somebody last signed in there.
    pub last_success: Option<u64>,
    /// When a sign-in last failed, and why. It names nobody.
    pub last_error: Option<(u64, String)>,
}

/// `GET /admin/v1/upstreams`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamList {
    /// The providers of the asked node.
    pub providers: Vec<UpstreamState>,
    /// `http.public_url`
    pub public_url: String,
    /// The nodes whose release knows no providers. While there is one, no node sends anybody to a provider.
    pub older_nodes: Vec<String>,
}

/// `POST /admin/v1/upstreams/trial`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamTrialResponse {
    /// `None` as long as no node has the result.
    pub trial: Option<UpstreamTrial>,
}

/// What a provider has sent in a trial, and what Castor would make of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamTrial {
    /// The claims or attributes that came.
    pub sent: Vec<(String, Vec<String>)>,
    /// The authentication context or `acr`.
    pub context: Option<String>,
    /// The user name; `None` if nobody would be signed in.
    pub user: Option<String>,
    /// The handler that has the account, if there is one.
    pub account: Option<String>,
    /// The attributes that the session would have.
    pub attributes: Vec<(String, Vec<String>)>,
    /// The second factor for which the sign-in would count.
    pub factor: Option<String>,
    /// Why nobody would be signed in, with the remedy.
    pub failure: Option<String>,
}
