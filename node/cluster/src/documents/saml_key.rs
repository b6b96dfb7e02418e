//! The document format of a SAML signing key.

pub use castor_api::saml::SigningKeyState;
use castor_saml::keys::{SamlCredential, SamlKeyError};
use castor_signing::PrivateKeyError;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

/// A SAML signing key, as stored in a document.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredSamlKey {
    /// The key's role in a rotation.
    pub state: SigningKeyState,
    /// The certificate in PEM format.
    pub certificate: String,
    /// The private key in PEM format.
    pub private_key: String,
}

/// Why a document contains no usable signing key.
#[derive(Debug, thiserror::Error)]
pub enum StoredKeyError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Credential(#[from] SamlKeyError),
    #[error(transparent)]
    PrivateKey(#[from] PrivateKeyError),
}

impl Drop for StoredSamlKey {
    fn drop(&mut self) {
        self.private_key.zeroize();
    }
}

/// Omits the private key.
impl std::fmt::Debug for StoredSamlKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoredSamlKey({:?})", self.state)
    }
}

impl StoredSamlKey {
    /// Parses a document.
    ///
    /// # Errors
    /// Fails unless it contains a usable signing key.
    pub fn parse(text: &str) -> Result<(Self, SamlCredential), StoredKeyError> {
        let stored: Self = serde_json::from_str(text)?;
        let credential = stored.credential()?;
        Ok((stored, credential))
    }

    /// Returns the signing credential.
    ///
    /// # Errors
    /// Fails if the key or the certificate is invalid, or they do not match.
    pub fn credential(&self) -> Result<SamlCredential, SamlKeyError> {
        SamlCredential::from_pem(&self.private_key, &self.certificate)
    }

    /// Serializes the key as document content.
    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }
}
