//! What a node and the commands say to each other over the administration socket: a file for each field of work.
//!
//! A command may talk to a node of another release: members that it does not know are ignored, and missing ones have a
//! default. An `Option<Option<_>>` tells a missing member from one that is `null`.

pub mod accounts;
pub mod backup;
pub mod capacity;
pub mod decisions;
pub mod doctor;
pub mod documents;
pub mod factors;
pub mod federation;
pub mod keys;
pub mod lifecycle;
pub mod mail;
pub mod members;
pub mod missing;
pub mod oidc;
pub mod refusals;
pub mod saml;
pub mod sessions;
pub mod settings;
pub mod status;
pub mod throttles;
pub mod tokens;
pub mod upstream;

use serde::{Deserialize, Deserializer, Serialize};

/// Why a node does not do what it was asked for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ErrorResponse {
    pub error: Option<String>,
}

/// Reads `null` as `Some(None)`.
fn deserialize_some<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

#[cfg(test)]
mod tests;
