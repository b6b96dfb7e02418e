//! The metadata of the SAML identity provider, and the copies that federations have of it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/saml/metadata`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IdpMetadataResponse {
    /// The document as served at `/idp/metadata`.
    pub text: String,
    /// The entity categories to which a definition releases attributes.
    pub released: Vec<String>,
    /// `outbound.ca_file`
    pub ca_file: Option<PathBuf>,
}

/// `POST /admin/v1/saml/metadata/copies`. Without `url`, the node queries the MDQ servers of its
/// service definitions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FederationCopyQuery {
    /// The URL of a federation's aggregate, or of its MDQ server with `{0}` for the entity id.
    pub url: Option<String>,
    /// PEM certificates. The metadata at `url` must be signed with one of them.
    pub certificates: Option<String>,
}

/// The response to a [`FederationCopyQuery`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FederationCopies {
    pub copies: Vec<FederationCopy>,
}

/// A federation's copy of the IdP metadata.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FederationCopy {
    /// A URL or a file.
    pub source: String,
    /// Whether its signature was verified.
    pub is_verified: bool,
    /// The `EntityDescriptor`; `None` if the federation does not have it, or if there is a problem.
    pub text: Option<String>,
    /// Why the copy is unavailable.
    pub problem: Option<String>,
    /// Whether the metadata was fetched but rejected, for example because of its signature.
    pub is_refused: bool,
}
