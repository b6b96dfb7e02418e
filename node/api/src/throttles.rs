//! Who has to wait after failed sign-ins.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/throttles`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ThrottleList {
    /// Whether passwords count, too, and not only codes of second factors.
    pub enabled: Option<bool>,
    pub throttles: Vec<ThrottleInfo>,
    /// Whether there are more.
    pub more: bool,
}

/// The failures of a person, an address, or both.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ThrottleInfo {
    pub handle: String,
    /// What is counted.
    pub by: String,
    pub user: Option<String>,
    pub address: String,
    pub failures: u64,
    pub last: String,
    /// Until when sign-ins are refused.
    pub until: Option<String>,
}

/// `POST /admin/v1/throttles/clear`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ThrottlesCleared {
    /// How many.
    pub cleared: usize,
}
