//! The keys of the cluster.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/keys`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterKeyList {
    pub keys: Vec<ClusterKeyInfo>,
}

/// A key by its public id.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterKeyInfo {
    pub id: String,
    pub role: String,
    pub created: String,
    /// Since when nodes seal with it.
    pub used: Option<String>,
}

/// `GET /admin/v1/keys/export`: the keys themselves.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyRingExport {
    pub ring: String,
}

/// `POST /admin/v1/keys/install`, `use`, `rotate` and `remove`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyRingChanged {
    pub key: String,
    /// Old keys that a rotation has removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed: Option<Vec<String>>,
    /// How many sessions have ended with a removed key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<usize>,
}
