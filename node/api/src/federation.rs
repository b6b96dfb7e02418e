//! The metadata of the SAML identity provider, and the copies that federations have of it.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// `GET /admin/v1/saml/metadata`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct IdpMetadataResponse {
    /// The document, as `/idp/metadata` has it.
    pub text: String,
    /// The entity categories to which a definition releases attributes.
    pub released: Vec<String>,
    /// `outbound.ca_file`
    pub ca_file: Option<PathBuf>,
}

/// `POST /admin/v1/saml/metadata/copies`. Without `url`, the node asks the MDQ servers of its definitions.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FederationCopyQuery {
    /// The file of a federation, or its MDQ server with `{0}` for the entity id.
    pub url: Option<String>,
    /// The certificates, as PEM, of which one must have signed what `url` has.
    pub certificates: Option<String>,
}

/// The answer to a [`FederationCopyQuery`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FederationCopies {
    pub copies: Vec<FederationCopy>,
}

/// What a federation says about the identity provider.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FederationCopy {
    /// A URL or a file.
    pub source: String,
    /// Whether its signature was verified.
    pub is_verified: bool,
    /// The `EntityDescriptor`; `None` if the federation does not have it, or if there is a problem.
    pub text: Option<String>,
    /// Why nothing is known.
    pub problem: Option<String>,
    /// Whether the problem is with a text that has come, such as its signature.
    pub is_refused: bool,
}
