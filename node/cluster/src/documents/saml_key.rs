//! What a document has that keeps a key of the SAML identity provider.

pub use castor_api::saml::SamlKeyState;
use castor_saml::keys::{SamlCredential, SamlKeyError};
use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

/// A key as a document has it.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredSamlKey {
    /// What it is used for.
    pub state: SamlKeyState,
    /// PEM text.
    pub certificate: String,
    /// PEM text.
    pub private_key: String,
}

impl Drop for StoredSamlKey {
    fn drop(&mut self) {
        self.private_key.zeroize();
    }
}

/// Without the private key.
impl std::fmt::Debug for StoredSamlKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoredSamlKey({:?})", self.state)
    }
}

impl StoredSamlKey {
    /// Reads a document.
    ///
    /// # Errors
    /// Why it is no key that can sign.
    pub fn parse(text: &str) -> Result<(Self, SamlCredential), String> {
        let stored: Self = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let credential = stored.credential().map_err(|error| error.to_string())?;
        Ok((stored, credential))
    }

    /// The key, ready to sign.
    ///
    /// # Errors
    /// Key and certificate cannot be used, or do not belong together.
    pub fn credential(&self) -> Result<SamlCredential, SamlKeyError> {
        SamlCredential::from_pem(&self.private_key, &self.certificate)
    }

    /// The content of a document.
    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }
}
