//! Draining and resuming nodes, finishing an upgrade, and shutting down the cluster.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The longest time for which an operator can allow MFA without the quorum.
pub const MAX_QUORUM_OVERRIDE: Duration = Duration::from_secs(24 * 3_600);

/// `GET` and `POST /admin/v1/factors/without-quorum`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct QuorumOverrideStatus {
    pub node: String,
    /// `factors.accept_without_quorum`.
    pub setting: bool,
    /// The remaining time of an operator's override.
    pub seconds_left: u64,
}

/// `POST /admin/v1/drain`, `resume` and `start-alone`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStateResponse {
    /// The node's current state.
    pub state: String,
}

/// `POST /admin/v1/shutdown`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ShutdownResponse {
    /// The nodes that stop.
    pub stopping: Vec<String>,
}

/// `POST /admin/v1/upgrade/finish`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UpgradeResponse {
    /// The state of the upgrade.
    pub upgrade: String,
}
