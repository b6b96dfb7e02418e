//! Reports of many entries disappearing at once from a users file or a folder of service
//! definitions.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/missing` and `POST /admin/v1/missing/confirm`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterMissingEntries {
    pub nodes: Vec<NodeMissingEntries>,
    /// The nodes that did not respond.
    pub silent_nodes: Vec<String>,
}

/// The entries that are missing on one node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeMissingEntries {
    pub node: String,
    /// Whether this request confirmed a removal on the node.
    pub confirmed: bool,
    pub missing: Vec<MissingEntries>,
}

/// The entries that are missing from one file or folder.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MissingEntries {
    /// [`USERS`] or [`DEFINITIONS`].
    #[serde(rename = "what")]
    pub kind: String,
    #[serde(rename = "place")]
    pub path: String,
    pub missing: usize,
    /// The previous number of entries.
    #[serde(rename = "of")]
    pub total: usize,
    /// The names of the first few missing entries.
    pub names: Vec<String>,
    /// Identifies the set of missing entries, for comparison between nodes.
    #[serde(rename = "mark")]
    pub fingerprint: String,
}

pub const USERS: &str = "people";
pub const DEFINITIONS: &str = "definitions";
