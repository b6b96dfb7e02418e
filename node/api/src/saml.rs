//! The keys of the SAML identity provider, and the SPs that a node knows.

use serde::{Deserialize, Serialize};

use crate::decisions::ReleaseDecision;

/// `GET /admin/v1/saml`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SamlReport {
    /// `None` until the IdP can serve logins.
    pub entity_id: Option<String>,
    pub applications: Vec<ServiceProviderInfo>,
    pub keys: Vec<SamlKeyInfo>,
}

/// An SP, or a metadata source that cannot be read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceProviderInfo {
    pub entity_id: Option<String>,
    /// Where its metadata is from.
    pub source: Option<String>,
    /// When the metadata was loaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Option<String>>,
    /// The ids of its definitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definitions: Option<Vec<i64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<Option<String>>,
    /// Why logins to this SP fail.
    pub problem: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<Option<String>>,
    /// The names of its definitions.
    pub names: Vec<Option<String>>,
}

/// A key of the identity provider.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SamlKeyInfo {
    pub id: String,
    pub state: SigningKeyState,
    pub kind: String,
    #[serde(rename = "ends")]
    pub expires: String,
    pub fingerprint: String,
}

/// The current use of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SigningKeyState {
    /// The key is used for signing.
    Active,
    /// The key is only listed in the metadata.
    #[default]
    Published,
}

/// `POST /admin/v1/saml/keys`, `activate` and `retire`: the ids of the keys that have changed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SamlKeysChanged {
    pub keys: Vec<String>,
}

/// `POST /admin/v1/saml/trial`: what an SP would receive about a user.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SamlPreview {
    /// `None` if the SP is not registered.
    pub name_id: Option<NameIdPreview>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<Vec<(String, Vec<String>)>>,
    /// Why each attribute is released or withheld.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<ReleaseDecision>,
    /// The ids of the definitions that cover the entity id, but whose metadata does not have it.
    #[serde(rename = "passed_over", skip_serializing_if = "Vec::is_empty")]
    pub skipped_definitions: Vec<i64>,
    /// Why the assertion is not encrypted although the service has a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The `NameID` that a user gets if the request specifies no format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameIdPreview {
    /// Its format, a URN.
    pub format: String,
    /// `None` if the value differs for each session.
    pub value: Option<String>,
    /// A stored persistent id, which is used only if the request specifies the persistent format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<String>,
}

impl NameIdPreview {
    /// Returns the last part of the format, such as `persistent`.
    pub fn short_format(&self) -> &str {
        self.format.rsplit(':').next().unwrap_or_default()
    }
}

/// `POST /admin/v1/saml/name-ids`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NameIdsImported {
    /// The number of changed ids.
    pub changed: usize,
}
