//! SSO sessions. They are identified by handles, and ticket ids are never exposed.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/sessions`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionList {
    pub sessions: Vec<SessionInfo>,
    /// Whether the list is truncated.
    pub more: bool,
}

/// An SSO session. `S` is the number of visited services in a list, and their details for a single
/// session.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionInfo<S = usize> {
    pub handle: String,
    pub user: String,
    /// The client address at login.
    pub address: String,
    pub authenticated: String,
    pub last_used: String,
    pub expires: String,
    pub remember_me: bool,
    pub services: S,
    /// The id of the client that holds this session through `offline_access`. Such a session is not
    /// tied to a browser.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offline: Option<String>,
    /// The external IdP at which the user logged in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// The authentication handler that checked the password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handler: Option<String>,
    /// Only the names, because the values are personal data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<Vec<String>>,
}

/// A service that was visited during a session.
#[derive(Debug, Serialize, Deserialize)]
pub struct VisitedServiceInfo {
    pub url: String,
    pub last_ticket: String,
}

/// `POST /admin/v1/sessions/end`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionsEnded {
    pub ended: usize,
    /// The number of ended sessions that some node has not confirmed.
    pub unconfirmed: usize,
    /// Whether every node has confirmed the revocation, which also ends the sessions that only other
    /// nodes have. Present only if all sessions of a user, or of all users, were selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revocation_confirmed: Option<bool>,
    /// Whether a journal that is kept after a long outage may have matching sessions. They return if
    /// the clocks turn out to have been ahead.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_in_journal: bool,
    /// Whether more sessions match.
    pub more: bool,
    /// Present only if a search by user name found no session.
    #[serde(rename = "known", skip_serializing_if = "Option::is_none")]
    pub user_exists: Option<bool>,
}
