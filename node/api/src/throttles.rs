//! Throttling after failed logins.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/throttles`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ThrottleList {
    /// Whether wrong passwords are throttled, in addition to wrong MFA codes.
    pub enabled: Option<bool>,
    pub throttles: Vec<ThrottleInfo>,
    /// Whether the list is truncated.
    pub more: bool,
}

/// The failed attempts of a user, an address, or a combination of both.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ThrottleInfo {
    pub handle: String,
    /// What the failures are grouped by.
    pub by: String,
    pub user: Option<String>,
    pub address: String,
    pub failures: u64,
    pub last: String,
    /// Logins are refused until this time.
    pub until: Option<String>,
}

/// `POST /admin/v1/throttles/clear`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ThrottlesCleared {
    /// The number of cleared throttles.
    pub cleared: usize,
}
