//! Encrypts values with a service's public key.
//!
//! Uses RSA with PKCS #1 v1.5 padding, because that is what existing services decrypt.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::rsa::{Pkcs1PublicEncryptingKey, PublicEncryptingKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_config::pem;

/// The maximum size of a key file.
pub const MAX_KEY_BYTES: usize = 16 * 1024;

/// A service's RSA public key.
#[derive(Clone)]
pub struct ServicePublicKey {
    key: Arc<Pkcs1PublicEncryptingKey>,
}

/// Why a service's public key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ServiceKeyError {
    #[error(transparent)]
    Pem(#[from] pem::PemFileError),
    #[error("holds no `PUBLIC KEY` in PEM or DER")]
    Missing,
    #[error("is not an RSA public key of at least 2048 bits")]
    Unsupported,
    #[error("is not usable for encryption")]
    CannotEncrypt,
}

impl fmt::Debug for ServicePublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "ServicePublicKey(RSA, {} bits)",
            self.key.key_size_bits()
        )
    }
}

impl ServicePublicKey {
    /// Parses a key in PEM (`PUBLIC KEY`) or DER (SubjectPublicKeyInfo) format.
    ///
    /// # Errors
    /// Fails unless the input is an RSA public key of at least 2048 bits.
    pub fn parse(bytes: &[u8]) -> Result<Self, ServiceKeyError> {
        let pem = pem::decode(bytes)?;
        let der = pem.public_key().ok_or(ServiceKeyError::Missing)?;
        let key = PublicEncryptingKey::from_der(der).map_err(|_| ServiceKeyError::Unsupported)?;
        let key = Pkcs1PublicEncryptingKey::new(key).map_err(|_| ServiceKeyError::CannotEncrypt)?;
        Ok(Self { key: Arc::new(key) })
    }

    /// Encrypts `text` and encodes it in Base64. Returns `None` if it is too long for the key.
    pub fn encrypt(&self, text: &str) -> Option<String> {
        let mut out = vec![0; self.key.ciphertext_size()];
        let encrypted = self.key.encrypt(text.as_bytes(), &mut out).ok()?;
        Some(STANDARD.encode(encrypted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::encoding::AsDer as _;
    use aws_lc_rs::rsa::{KeySize, Pkcs1PrivateDecryptingKey, PrivateDecryptingKey};

    #[test]
    fn ciphertext_decrypts_with_private_key() {
        let private_key = PrivateDecryptingKey::generate(KeySize::Rsa2048).unwrap();
        let der = private_key.public_key().as_der().unwrap().as_ref().to_vec();
        let body = STANDARD.encode(&der);
        let pem = format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n");
        let private_key = Pkcs1PrivateDecryptingKey::new(private_key).unwrap();
        for file in [der.as_slice(), pem.as_bytes()] {
            let key = ServicePublicKey::parse(file).unwrap();
            assert_eq!(format!("{key:?}"), "ServicePublicKey(RSA, 2048 bits)");
            let ciphertext = STANDARD.decode(key.encrypt("Zoë").unwrap()).unwrap();
            let mut out = vec![0; private_key.min_output_size()];
            assert_eq!(
                private_key.decrypt(&ciphertext, &mut out).unwrap(),
                "Zoë".as_bytes()
            );
            assert_eq!(key.encrypt(&"x".repeat(246)), None);
        }
        assert!(ServicePublicKey::parse(b"-----BEGIN CERTIFICATE-----\n").is_err());
        assert!(ServicePublicKey::parse(b"").is_err());
    }
}
