//! The document format of an OIDC signing key.

use castor_signing::PrivateKey;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use super::saml_key::{SigningKeyState, StoredKeyError};

/// An OIDC signing key, as stored in a document.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredOidcKey {
    /// The key's role in a rotation.
    pub state: SigningKeyState,
    /// The key id in tokens and in the JWKS.
    pub kid: String,
    /// The private key in PEM format.
    pub private_key: String,
}

impl Drop for StoredOidcKey {
    fn drop(&mut self) {
        self.private_key.zeroize();
    }
}

/// Omits the private key.
impl std::fmt::Debug for StoredOidcKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoredOidcKey({:?}, {})", self.state, self.kid)
    }
}

impl StoredOidcKey {
    /// Parses a document.
    ///
    /// # Errors
    /// Fails unless it contains a usable signing key.
    pub fn parse(text: &str) -> Result<(Self, PrivateKey), StoredKeyError> {
        let stored: Self = serde_json::from_str(text)?;
        let key = PrivateKey::from_pem(&stored.private_key)?;
        Ok((stored, key))
    }

    /// Serializes the key as document content.
    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }
}
