//! The state of the external IdPs, as a node reports it.

use serde::{Deserialize, Serialize};

/// The state of one external IdP on one node, since that node started. Times are in milliseconds
/// since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamState {
    /// Its name in `authn.upstream`.
    pub name: String,
    /// `oidc`, `github`, `saml`, `cas` or `header`.
    pub protocol: String,
    /// The URL to which the IdP redirects users after login.
    pub return_url: String,
    /// When its metadata, or its discovery document and keys, were fetched or read.
    pub fetched: Option<u64>,
    /// Why the last fetch failed, or why the metadata is no longer valid.
    pub problem: Option<String>,
    /// When the last of the IdP's certificates expires.
    #[serde(rename = "certificate_ends")]
    pub certificate_expires: Option<u64>,
    /// When Castor's certificate for this IdP expires.
    #[serde(rename = "own_certificate_ends")]
    pub own_certificate_expires: Option<u64>,
    /// The time of the last successful login.
    pub last_success: Option<u64>,
    /// The time and cause of the last failed login. It contains no user name.
    pub last_error: Option<(u64, String)>,
}

/// `GET /admin/v1/upstreams`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamList {
    /// The IdPs configured on the queried node.
    pub providers: Vec<UpstreamState>,
    /// `http.public_url`
    pub public_url: String,
    /// The nodes whose release does not support external IdPs. While there are any, no node
    /// delegates a login.
    pub older_nodes: Vec<String>,
}

/// `POST /admin/v1/upstreams/trial`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamTrialResponse {
    /// `None` as long as no node has the result.
    pub trial: Option<UpstreamTrial>,
}

/// What an IdP sent in a test login, and how Castor would map it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamTrial {
    /// The claims or attributes that the IdP sent.
    pub sent: Vec<(String, Vec<String>)>,
    /// The authentication context or `acr`.
    pub context: Option<String>,
    /// The user name, or `None` if the login would fail.
    pub user: Option<String>,
    /// The handler that has the account, if there is one.
    pub account: Option<String>,
    /// The attributes that the session would have.
    pub attributes: Vec<(String, Vec<String>)>,
    /// The second factor that the login would satisfy.
    pub factor: Option<String>,
    /// Why the login would fail, and how to fix it.
    pub failure: Option<String>,
}
