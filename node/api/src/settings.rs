//! The effective configuration of a node.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/config`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunningConfig<S> {
    pub node: String,
    pub settings: Vec<S>,
    /// Cluster settings that this node cannot apply, with reasons.
    #[serde(rename = "left_out")]
    pub rejected: Vec<String>,
}
