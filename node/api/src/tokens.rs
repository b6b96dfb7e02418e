//! Hardware tokens, for people without a phone.

use castor_factors::token::HardwareToken;
use serde::{Deserialize, Serialize};

/// A token, as its maker describes it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewHardwareToken {
    /// The number on its back.
    pub serial: String,
    /// How it makes its codes.
    pub token: HardwareToken,
    /// By how many steps its clock is ahead.
    #[serde(rename = "ahead", default)]
    pub drift_steps: i64,
}

/// `GET /admin/v1/factors/tokens`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareTokenList<T = HardwareTokenSummary> {
    pub tokens: Vec<T>,
}

/// A token of the list, without its secret.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareTokenSummary {
    pub serial: String,
    /// Who has it.
    pub user: Option<String>,
    /// How long a code is.
    pub digits: u8,
    /// How long a code is shown.
    pub seconds: u32,
    pub algorithm: String,
    /// By how much its clock is ahead.
    #[serde(rename = "ahead_seconds")]
    pub drift_seconds: i64,
    pub used: Option<String>,
}

/// `POST /admin/v1/factors/tokens/give`, `take` and `remove`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HardwareTokenChanged {
    pub serial: String,
    /// Who has it, or had it.
    pub user: String,
    /// Whether the person has no second factor now, and gets one only with a pass. Absent if nobody gave it back.
    #[serde(rename = "needs_pass", skip_serializing_if = "Option::is_none")]
    pub needs_bypass_code: Option<bool>,
}
