//! Backups of what the cluster keeps itself.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/backup`. No member has a default: an empty backup must not look like a good one.
#[derive(Serialize, Deserialize)]
pub struct Backup {
    /// The name of the cluster.
    pub cluster: String,
    /// When it was made, in milliseconds since the Unix epoch.
    #[serde(rename = "when")]
    pub created_at_ms: u64,
    /// All versions of all documents.
    pub versions: Vec<String>,
    /// The key ring.
    pub ring: String,
}

/// `POST /admin/v1/backup/preview`: what a restore would do.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestorePreview {
    /// The documents that would change.
    pub changes: Vec<PlannedChange>,
    /// Those that would not come along, because the backup is of another cluster. A node of an earlier release brings
    /// everything, and does not name any.
    pub left_out: Option<Vec<PlannedChange>>,
    /// Second factors that would stay, because they were set up, changed or removed here.
    pub kept: Vec<PlannedChange>,
    /// What the author should know.
    pub notes: Vec<String>,
}

/// What a restore would do to a document, in words where its content is for programs or secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlannedChange {
    pub kind: String,
    pub key: String,
    /// What it says now.
    pub before: Option<String>,
    /// What it would say.
    pub after: Option<String>,
}
