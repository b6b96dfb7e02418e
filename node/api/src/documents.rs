//! Service definitions and settings that the cluster keeps itself.

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/documents/{kind}`: all that are not deleted.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentList<D = DocumentVersionInfo> {
    pub documents: Vec<D>,
    /// The nodes that have others at the moment.
    pub differing_nodes: Vec<String>,
}

/// `GET /admin/v1/documents/{kind}/{key}`: the versions of one, the latest first.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentHistory<D = DocumentVersionInfo> {
    pub versions: Vec<D>,
}

/// A version.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentVersionInfo {
    /// Its number.
    pub version: String,
    /// When it was made.
    #[serde(rename = "when")]
    pub created_at: String,
    /// Who made it.
    #[serde(rename = "by")]
    pub author: String,
    /// What it says; absent if it deletes the document. Of a secret only that there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// The document.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// A change at the same time, which is not in force.
    #[serde(rename = "overtook", skip_serializing_if = "Option::is_none")]
    pub superseded: Option<Box<Self>>,
}

/// A wanted change of a document whose kind is known.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DocumentChangeRequest {
    pub key: String,
    /// `None` deletes it.
    pub content: Option<String>,
    /// The number of the version that the author has seen, or `none`.
    #[serde(rename = "seen", skip_serializing_if = "Option::is_none")]
    pub expected_version: Option<String>,
}

/// `POST /admin/v1/documents/{kind}` and `POST /admin/v1/backup`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentsChanged {
    /// How many were named.
    #[serde(rename = "asked")]
    pub requested: usize,
    /// The new versions; none for what said the same before.
    pub changed: Vec<DocumentVersionInfo>,
    /// The other nodes that have them on their disks.
    pub nodes: Vec<String>,
    /// The other nodes that get them as soon as they can be reached.
    pub missing: Vec<String>,
    /// What the author should know.
    pub notes: Vec<String>,
}

/// `POST /admin/v1/preview/documents/{kind}`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangePreview {
    /// Why the changes would be refused.
    pub refused: Option<String>,
    pub notes: Vec<String>,
}
