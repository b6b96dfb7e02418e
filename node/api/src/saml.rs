//! The SAML identity provider: its keys, and the applications that a node knows.

use serde::{Deserialize, Serialize};

use crate::decisions::Decision;

/// `GET /admin/v1/saml`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// `None` while nobody can sign in.
    pub entity_id: Option<String>,
    pub applications: Vec<Application>,
    pub keys: Vec<Key>,
}

/// An application, or metadata that nobody can read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Application {
    pub entity_id: Option<String>,
    /// Where its metadata is from.
    pub source: Option<String>,
    /// When it was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Option<String>>,
    /// The ids of its definitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definitions: Option<Vec<i64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_until: Option<Option<String>>,
    /// Why nobody can sign in there.
    pub problem: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<Option<String>>,
    /// The names of its definitions.
    pub names: Vec<Option<String>>,
}

/// A key of the identity provider.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Key {
    pub id: String,
    pub state: KeyState,
    pub kind: String,
    pub ends: String,
    pub fingerprint: String,
}

/// What a key is used for at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyState {
    /// It signs.
    Active,
    /// Applications can learn it.
    #[default]
    Published,
}

/// `POST /admin/v1/saml/keys`, `activate` and `retire`: the ids of the keys that have changed.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Changed {
    pub keys: Vec<String>,
}

/// `POST /admin/v1/saml/trial`: what an application would be told of a person.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SamlTrial {
    /// `None` if the application is not set up.
    pub name_id: Option<NameId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<Vec<(String, Vec<String>)>>,
    /// Why each attribute is there or is not.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub decisions: Vec<Decision>,
    /// The ids of the definitions that cover the entity id, but whose metadata does not have it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub passed_over: Vec<i64>,
    /// Why the assertion is not encrypted although the service has a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The name of a person in a SAML response, if the request wants no special one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameId {
    /// Its format, a URN.
    pub format: String,
    /// The name; `None` if each session has another one.
    pub value: Option<String>,
    /// A stored persistent name, which only requests for a persistent one get.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<String>,
}

impl NameId {
    /// The last part of the format, such as `persistent`.
    pub fn short_format(&self) -> &str {
        self.format.rsplit(':').next().unwrap_or_default()
    }
}

/// `POST /admin/v1/saml/name-ids`
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Imported {
    /// How many names.
    pub changed: usize,
}
