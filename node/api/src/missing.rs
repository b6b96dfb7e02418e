//! What is missing from users files and folders of definitions, where many entries went at once.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/missing` and `POST /admin/v1/missing/confirm`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterMissingEntries {
    pub nodes: Vec<NodeMissingEntries>,
    /// The nodes that do not answer.
    pub silent_nodes: Vec<String>,
}

/// What one node misses.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeMissingEntries {
    pub node: String,
    /// Whether something has just been confirmed there.
    pub confirmed: bool,
    pub missing: Vec<MissingEntries>,
}

/// Entries that are missing from a list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MissingEntries {
    /// [`USERS`] or [`DEFINITIONS`]
    #[serde(rename = "what")]
    pub kind: String,
    /// The file or folder.
    #[serde(rename = "place")]
    pub path: String,
    pub missing: usize,
    /// How many there were.
    #[serde(rename = "of")]
    pub total: usize,
    /// The first names.
    pub names: Vec<String>,
    /// Tells whether the same is missing on other nodes.
    #[serde(rename = "mark")]
    pub fingerprint: String,
}

pub const USERS: &str = "people";
pub const DEFINITIONS: &str = "definitions";
