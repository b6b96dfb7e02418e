//! The configuration in force.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/config`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningConfig<S> {
    pub node: String,
    pub settings: Vec<S>,
    /// Settings of the cluster that this node cannot take, and why.
    #[serde(rename = "left_out")]
    pub rejected: Vec<String>,
}
