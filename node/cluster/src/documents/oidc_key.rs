//! What a document has that keeps a key of the OpenID Connect provider.

use castor_signing::PrivateKey;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

use super::saml_key::SamlKeyState;

/// A key as a document has it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredOidcKey {
    /// What it is used for.
    pub state: SamlKeyState,
    /// Its name in tokens and in the published set.
    pub kid: String,
    /// PEM text.
    pub private_key: String,
}

impl Drop for StoredOidcKey {
    fn drop(&mut self) {
        self.private_key.zeroize();
    }
}

/// Without the private key.
impl std::fmt::Debug for StoredOidcKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoredOidcKey({:?}, {})", self.state, self.kid)
    }
}

impl StoredOidcKey {
    /// Reads a document.
    ///
    /// # Errors
    /// Why it is no key that can sign.
    pub fn parse(text: &str) -> Result<(Self, PrivateKey), String> {
        let stored: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let key = PrivateKey::from_pem(&stored.private_key).map_err(|error| error.to_string())?;
        Ok((stored, key))
    }

    /// The content of a document.
    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }
}
