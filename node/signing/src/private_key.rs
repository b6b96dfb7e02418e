//! Private keys: parsing, signing, decryption and PEM export.

use std::fmt;
use std::sync::OnceLock;

use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{OaepAlgorithm, OaepPrivateDecryptingKey, PrivateDecryptingKey};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls_pki_types::PrivateKeyDer;
use zeroize::{Zeroize as _, Zeroizing};

use crate::pem::PemBundle;
use crate::{KeyKind, PublicKey, PublicKeyComponents};

/// Why a private key cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrivateKeyError {
    /// The input contains no private key. It may be a certificate.
    #[error("not a private key in PEM format")]
    NoKey,
    /// The key has a passphrase, which cannot be entered when a node starts.
    #[error("the private key has a passphrase; remove it: openssl pkey -in KEY -out PLAIN-KEY")]
    Encrypted,
    /// The algorithm, curve, size or encoding is not supported.
    #[error("the private key is neither RSA nor EC P-256 in PKCS#8 form")]
    Unsupported,
}

/// A private key with its public part. It is never printed.
///
/// An RSA key signs with RSASSA-PKCS1-v1_5, an EC key with ECDSA; both with SHA-256.
pub struct PrivateKey {
    pair: SigningKeyPair,
    public: PublicKey,
    /// Initialized lazily. The library must parse and check the key again, and most keys never
    /// decrypt.
    decryption_key: OnceLock<Option<OaepPrivateDecryptingKey>>,
}

enum SigningKeyPair {
    Rsa(RsaKeyPair),
    P256(EcdsaKeyPair),
}

impl PrivateKey {
    /// Parses a key in PKCS#8, or in PKCS#1 for RSA.
    ///
    /// # Errors
    ///
    /// Fails if the text contains no usable key.
    pub fn from_pem(pem: &str) -> Result<Self, PrivateKeyError> {
        // The word appears in the label, or in a header of the legacy format.
        if pem.contains("ENCRYPTED") {
            return Err(PrivateKeyError::Encrypted);
        }
        let der = PemBundle::parse(pem).and_then(|pem| pem.private_key());
        let mut der = der.map_err(|_| PrivateKeyError::NoKey)?;
        let key = Self::from_der(&der);
        der.zeroize();
        key.ok_or(PrivateKeyError::Unsupported)
    }

    fn from_der(der: &PrivateKeyDer<'_>) -> Option<Self> {
        let rsa = match der {
            PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
            PrivateKeyDer::Pkcs8(key) => RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()),
            _ => return None,
        };
        if let Ok(pair) = rsa {
            return Self::from_rsa(pair);
        }
        let PrivateKeyDer::Pkcs8(key) = der else {
            return None;
        };
        EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key.secret_pkcs8_der())
            .ok()
            .and_then(Self::from_p256)
    }

    /// Generates a 2048-bit RSA key. Blocking.
    #[must_use]
    pub fn generate_rsa() -> Option<Self> {
        Self::from_rsa(RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).ok()?)
    }

    /// Wraps an RSA key. Returns `None` unless it has 2048 to 8192 bits.
    #[must_use]
    pub fn from_rsa(pair: RsaKeyPair) -> Option<Self> {
        let public = RsaPublic::from(pair.public_key());
        let public = PublicKey::new(PublicKeyComponents::Rsa {
            modulus: public.n,
            exponent: public.e,
        })?;
        let pair = SigningKeyPair::Rsa(pair);
        Some(Self {
            pair,
            public,
            decryption_key: OnceLock::new(),
        })
    }

    /// Wraps an EC key. Returns `None` unless its algorithm is `ECDSA_P256_SHA256_FIXED_SIGNING`.
    #[must_use]
    pub fn from_p256(pair: EcdsaKeyPair) -> Option<Self> {
        if pair.algorithm() != &ECDSA_P256_SHA256_FIXED_SIGNING {
            return None;
        }
        let point = pair.public_key().as_ref().strip_prefix(&[4])?;
        let (x, y) = point.split_first_chunk()?;
        let public = PublicKey::new(PublicKeyComponents::P256 {
            x: *x,
            y: y.try_into().ok()?,
        })?;
        let pair = SigningKeyPair::P256(pair);
        Some(Self {
            pair,
            public,
            decryption_key: OnceLock::new(),
        })
    }

    /// Returns the key type, which determines the algorithm.
    #[must_use]
    pub fn kind(&self) -> KeyKind {
        self.public.kind()
    }

    /// Returns the matching public key.
    #[must_use]
    pub fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// Returns the public key as encoded in certificates: PKCS#1 for RSA, the point for EC.
    #[must_use]
    pub fn public_bytes(&self) -> &[u8] {
        match &self.pair {
            SigningKeyPair::Rsa(pair) => pair.public_key().as_ref(),
            SigningKeyPair::P256(pair) => pair.public_key().as_ref(),
        }
    }

    /// Signs a message. An ECDSA signature is `r` followed by `s`, 64 bytes in total.
    ///
    /// # Errors
    ///
    /// Fails only if the cryptographic library does.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Unspecified> {
        let rng = SystemRandom::new();
        match &self.pair {
            SigningKeyPair::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &rng, message, &mut signature)?;
                Ok(signature)
            }
            SigningKeyPair::P256(pair) => Ok(pair.sign(&rng, message)?.as_ref().to_owned()),
        }
    }

    /// Decrypts a short secret with RSA-OAEP. Returns `None` on any failure, and for an EC key.
    #[must_use]
    pub fn decrypt(
        &self,
        algorithm: &'static OaepAlgorithm,
        encrypted: &[u8],
        label: Option<&[u8]>,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let SigningKeyPair::Rsa(pair) = &self.pair else {
            return None;
        };
        let key = self.decryption_key.get_or_init(|| {
            let der: Pkcs8V1Der<'_> = pair.as_der().ok()?;
            let key = PrivateDecryptingKey::from_pkcs8(der.as_ref()).ok()?;
            OaepPrivateDecryptingKey::new(key).ok()
        });
        let key = key.as_ref()?;
        let mut secret = Zeroizing::new(vec![0; key.min_output_size()]);
        let length = key
            .decrypt(algorithm, encrypted, &mut secret, label)
            .ok()?
            .len();
        secret.truncate(length);
        Some(secret)
    }

    /// Exports the key as PKCS#8 PEM, which [`from_pem`](Self::from_pem) accepts.
    ///
    /// *Security*: the result is unencrypted key material.
    ///
    /// # Errors
    ///
    /// Fails only if the cryptographic library does.
    pub fn to_pem(&self) -> Result<Zeroizing<String>, Unspecified> {
        let base64 = match &self.pair {
            SigningKeyPair::Rsa(pair) => {
                let der: Pkcs8V1Der<'_> = pair.as_der()?;
                STANDARD.encode(der.as_ref())
            }
            SigningKeyPair::P256(pair) => STANDARD.encode(pair.to_pkcs8v1()?.as_ref()),
        };
        let base64 = Zeroizing::new(base64);
        // Preallocate, because a reallocation would leave a copy that is not wiped.
        let mut pem = Zeroizing::new(String::with_capacity(base64.len() / 64 + base64.len() + 64));
        pem.push_str("-----BEGIN PRIVATE KEY-----\n");
        for (index, c) in base64.chars().enumerate() {
            if index > 0 && index % 64 == 0 {
                pem.push('\n');
            }
            pem.push(c);
        }
        pem.push_str("\n-----END PRIVATE KEY-----\n");
        Ok(pem)
    }
}

type RsaPublic = aws_lc_rs::signature::RsaPublicKeyComponents<Vec<u8>>;

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey({:?})", self.kind())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RSA: &str = include_str!("../../saml/testdata/idp.key");
    const PKCS1: &str = include_str!("../../saml/testdata/idp-pkcs1.key");
    const P256: &str = include_str!("../../saml/testdata/ec.key");

    #[test]
    fn public_key_verifies_signature() {
        for (pem, length) in [(RSA, 256), (P256, 64)] {
            let key = PrivateKey::from_pem(pem).unwrap();
            let signature = key.sign(b"text").unwrap();
            assert_eq!(signature.len(), length);
            let public = PublicKey::new(key.public_key().components().clone()).unwrap();
            assert!(public.verify(b"text", &signature));
            assert!(!public.verify(b"Text", &signature) && !public.verify(b"text", &[]));
        }
    }

    #[test]
    fn pem_round_trips_and_debug_is_redacted() {
        for pem in [RSA, PKCS1, P256] {
            let key = PrivateKey::from_pem(pem).unwrap();
            let text = key.to_pem().unwrap();
            assert!(text.lines().all(|line| line.len() <= 64));
            let reparsed = PrivateKey::from_pem(&text).unwrap();
            assert_eq!(reparsed.public_key(), key.public_key());
            assert_eq!(reparsed.public_bytes(), key.public_bytes());
            assert!(format!("{key:?}").len() < 20);
        }
    }

    #[test]
    fn rejects_unusable_keys() {
        let error_for = |pem: &str| PrivateKey::from_pem(pem).map(|_| ()).unwrap_err();
        assert_eq!(error_for(""), PrivateKeyError::NoKey);
        assert_eq!(
            error_for("-----BEGIN ENCRYPTED PRIVATE KEY-----"),
            PrivateKeyError::Encrypted
        );
        assert_eq!(
            error_for(&RSA.replacen("MII", "MIJ", 1)),
            PrivateKeyError::Unsupported
        );
        let components = |bytes, exponent: &[u8]| PublicKeyComponents::Rsa {
            modulus: vec![0x81; bytes],
            exponent: exponent.to_vec(),
        };
        let rsa = |bytes| components(bytes, &[1, 0, 1]);
        for exponent in [&[][..], &[1], &[4], &[0, 3], &[0x81; 200]] {
            assert!(
                PublicKey::new(components(256, exponent)).is_none(),
                "{exponent:?}"
            );
        }
        assert!(PublicKey::new(rsa(256)).is_some());
        assert!(PublicKey::new(rsa(255)).is_none() && PublicKey::new(rsa(1025)).is_none());
        assert!(PublicKey::new(rsa(0)).is_none());
        assert!(
            PublicKey::new(PublicKeyComponents::P256 {
                x: [1; 32],
                y: [1; 32]
            })
            .is_none()
        );
    }
}
