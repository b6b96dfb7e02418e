//! Who can sign in.

use serde::{Deserialize, Serialize};

/// `POST /admin/v1/accounts/unknown`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UnknownAccounts {
    /// The names that no source of accounts has; `None` if that cannot be told.
    pub unknown: Option<Vec<String>>,
}
