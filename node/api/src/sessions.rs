//! Sessions, by their handles. No ticket id is shown.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/sessions`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionList {
    pub sessions: Vec<SessionInfo>,
    /// Whether there are more.
    pub more: bool,
}

/// A session: in a list with the number of visited applications, and by itself with what is known of them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionInfo<S = usize> {
    pub handle: String,
    pub user: String,
    /// Where the person signed in from.
    pub address: String,
    pub authenticated: String,
    pub last_used: String,
    pub expires: String,
    pub remember_me: bool,
    pub services: S,
    /// The client id of the application that keeps this session with `offline_access`; no browser has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offline: Option<String>,
    /// The other provider at which the person signed in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
    /// What checked the password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handler: Option<String>,
    /// Only the names, because the values are personal data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<Vec<String>>,
}

/// An application that somebody has visited.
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
    /// How many of these not every node has confirmed.
    pub unconfirmed: usize,
    /// Whether there are more.
    pub more: bool,
    /// Whether somebody has the name. Only of a search by name that has found nothing.
    #[serde(rename = "known", skip_serializing_if = "Option::is_none")]
    pub user_exists: Option<bool>,
}
