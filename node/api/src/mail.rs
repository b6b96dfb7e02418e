//! Mail that tells people what happens to their second factors.

use serde::{Deserialize, Serialize};

/// `POST /admin/v1/mail/test`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TestMailResponse {
    pub sent: bool,
    pub address: String,
    /// The mail server that has taken it.
    pub server: Option<String>,
}
