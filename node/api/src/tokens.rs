//! Hardware TOTP tokens, for users without a phone.

use castor_factors::token::HardwareToken;
use serde::{Deserialize, Serialize};

/// A token as described in the vendor's file.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewHardwareToken {
    /// The serial number printed on the token.
    pub serial: String,
    /// The secret and the TOTP parameters.
    pub token: HardwareToken,
    /// Positive if the token's clock is ahead.
    #[serde(rename = "ahead", default)]
    pub drift_steps: i64,
}

/// `GET /admin/v1/factors/tokens`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareTokenList<T = HardwareTokenSummary> {
    pub tokens: Vec<T>,
}

/// An inventory entry, without the secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareTokenSummary {
    pub serial: String,
    /// The user to whom the token is assigned.
    pub user: Option<String>,
    pub digits: u8,
    /// The length of a time step.
    pub seconds: u32,
    pub algorithm: String,
    /// Positive if the token's clock is ahead.
    #[serde(rename = "ahead_seconds")]
    pub drift_seconds: i64,
    pub used: Option<String>,
}

/// `POST /admin/v1/factors/tokens/give`, `take` and `remove`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareTokenChanged {
    pub serial: String,
    /// The current or former holder.
    pub user: String,
    /// Whether the user now has no second factor, and needs a bypass code to enroll one. Absent
    /// unless the token was unassigned.
    #[serde(rename = "needs_pass", skip_serializing_if = "Option::is_none")]
    pub needs_bypass_code: Option<bool>,
}
