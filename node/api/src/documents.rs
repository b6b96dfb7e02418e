//! Service definitions and settings that are stored in the cluster.

use serde::{Deserialize, Serialize};

/// Separates the operator from the imported file or folder in the author of a version.
pub const SOURCE_SEPARATOR: &str = ", from ";

/// `GET /admin/v1/documents/{kind}`: all documents that are not deleted.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentList<D = DocumentVersionInfo> {
    pub documents: Vec<D>,
    /// The nodes whose documents currently differ.
    pub differing_nodes: Vec<String>,
}

/// `GET /admin/v1/documents/{kind}/{key}`: the versions of a document, latest first.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentHistory<D = DocumentVersionInfo> {
    pub versions: Vec<D>,
}

/// One version of a document.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentVersionInfo {
    pub version: String,
    #[serde(rename = "when")]
    pub created_at: String,
    #[serde(rename = "by")]
    pub author: String,
    /// Absent if this version deletes the document. Secrets are masked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// The key of the document.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// A concurrent change that lost to this version.
    #[serde(rename = "overtook", skip_serializing_if = "Option::is_none")]
    pub superseded: Option<Box<Self>>,
}

/// A requested change to a document. The kind is given by the route.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DocumentChangeRequest {
    pub key: String,
    /// `None` deletes the document.
    pub content: Option<String>,
    /// The version on which the change is based, or `none`.
    #[serde(rename = "seen", skip_serializing_if = "Option::is_none")]
    pub expected_version: Option<String>,
}

/// `POST /admin/v1/documents/{kind}` and `POST /admin/v1/backup`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DocumentsChanged {
    /// The number of documents in the request.
    #[serde(rename = "asked")]
    pub requested: usize,
    /// The new versions. Unchanged documents get none.
    pub changed: Vec<DocumentVersionInfo>,
    /// The peers that have persisted the changes.
    pub nodes: Vec<String>,
    /// The peers that will receive the changes when they are reachable.
    pub missing: Vec<String>,
    /// Notes for the author.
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
