//! Mail that notifies users of changes to their second factors.

use serde::{Deserialize, Serialize};

/// `POST /admin/v1/mail/test`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TestMailResponse {
    pub sent: bool,
    pub address: String,
    /// The mail server that accepted the message.
    pub server: Option<String>,
}
