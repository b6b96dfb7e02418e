//! Account lookups.

use serde::{Deserialize, Serialize};

/// `POST /admin/v1/accounts/unknown`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UnknownAccounts {
    /// The names that exist in no account source, or `None` if that cannot be determined.
    pub unknown: Option<Vec<String>>,
}
