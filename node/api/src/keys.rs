//! The key ring of the cluster.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/keys`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterKeyList {
    pub keys: Vec<ClusterKeyInfo>,
}

/// The public details of a key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterKeyInfo {
    pub id: String,
    pub role: String,
    pub created: String,
    /// When nodes began to seal with this key.
    pub used: Option<String>,
}

/// `GET /admin/v1/keys/export`: the secret key material.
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
    /// The number of sessions that the removal of a key ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sessions: Option<usize>,
}
