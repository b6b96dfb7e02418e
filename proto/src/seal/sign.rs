//! Ed25519 signatures that authenticate a node's messages.
//!
//! A node signs with the key of its TLS certificate, so a link's verified certificate provides the
//! peer's public key and no key list is needed. Signed data starts with a domain prefix. That
//! prevents reuse of a signature for another purpose or for TLS, whose signed content starts with
//! 64 spaces.
//!
//! The private key never leaves [`NodeSigner`] and never appears in `Debug` output. Verification
//! never panics. Certificates and their expiry are checked by the driver.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, ParsedPublicKey};

use crate::error::{InvalidSigningKeyError, SealError};

/// The length of a signature.
pub const SIGNATURE_BYTES: usize = 64;
/// The length of a signed digest.
pub const DIGEST_BYTES: usize = 32;

/// The raw bytes of an Ed25519 public key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PublicKey(pub [u8; 32]);

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ed25519:{}", hex::encode(&self.0[..8]))
    }
}

/// The domain separator of a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureDomain {
    /// An envelope between nodes, up to wire version 2.
    Envelope,
    /// A payload, for any receiver.
    Payload,
}

impl SignatureDomain {
    fn prefix(self) -> &'static [u8] {
        match self {
            Self::Envelope => b"castor envelope v1\0",
            Self::Payload => b"castor payload v1\0",
        }
    }
}

/// The cache only needs to cover payloads that are sent to all peers at about the same time.
const SIGNATURE_CACHE_SIZE: usize = 8;

/// A node's signing key.
pub struct NodeSigner {
    pair: Ed25519KeyPair,
    public: PublicKey,
    /// The digests of the last signed payloads, with their signatures.
    cache: Mutex<VecDeque<([u8; DIGEST_BYTES], [u8; SIGNATURE_BYTES])>>,
}

impl NodeSigner {
    /// Loads a key from PKCS#8 DER.
    ///
    /// # Errors
    ///
    /// Fails unless it is an Ed25519 private key.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, InvalidSigningKeyError> {
        Self::new(Ed25519KeyPair::from_pkcs8(der).map_err(|_| InvalidSigningKeyError)?)
    }

    /// Derives a key from a seed.
    ///
    /// # Errors
    ///
    /// Fails if the library rejects the seed, which it currently never does.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, InvalidSigningKeyError> {
        Self::new(Ed25519KeyPair::from_seed_unchecked(seed).map_err(|_| InvalidSigningKeyError)?)
    }

    fn new(pair: Ed25519KeyPair) -> Result<Self, InvalidSigningKeyError> {
        let bytes = pair
            .public_key()
            .as_ref()
            .try_into()
            .map_err(|_| InvalidSigningKeyError)?;
        Ok(Self {
            pair,
            public: PublicKey(bytes),
            cache: Mutex::default(),
        })
    }

    /// Returns the public key.
    #[must_use]
    pub fn public_key(&self) -> PublicKey {
        self.public
    }

    /// Signs a digest within a domain.
    ///
    /// # Errors
    /// Returns [`SealError::Crypto`] if the library fails, which does not happen with a valid key.
    pub fn sign(
        &self,
        domain: SignatureDomain,
        digest: &[u8; DIGEST_BYTES],
    ) -> Result<[u8; SIGNATURE_BYTES], SealError> {
        let signature = self.pair.try_sign(&message(domain, digest));
        let signature = signature.map_err(|_| SealError::Crypto)?;
        signature.as_ref().try_into().map_err(|_| SealError::Crypto)
    }

    /// Signs the digest of a payload, and caches the signature for other receivers.
    ///
    /// # Errors
    ///
    /// See [`Self::sign`].
    pub fn sign_payload(
        &self,
        digest: &[u8; DIGEST_BYTES],
    ) -> Result<[u8; SIGNATURE_BYTES], SealError> {
        // The lock is held while signing, so that another thread with the same payload waits for this
        // signature.
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, signature)) = cache.iter().rev().find(|(cached, _)| cached == digest) {
            return Ok(*signature);
        }
        let signature = self.sign(SignatureDomain::Payload, digest)?;
        if cache.len() >= SIGNATURE_CACHE_SIZE {
            cache.pop_front();
        }
        cache.push_back((*digest, signature));
        Ok(signature)
    }
}

impl fmt::Debug for NodeSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NodeSigner").field(&self.public).finish()
    }
}

/// Returns whether `signature` was made with this key for `digest` within `domain`.
#[must_use]
pub fn verify(
    key: &PublicKey,
    domain: SignatureDomain,
    digest: &[u8; DIGEST_BYTES],
    signature: &[u8; SIGNATURE_BYTES],
) -> bool {
    ParsedPublicKey::new(&ED25519, key.0)
        .is_ok_and(|key| key.verify_sig(&message(domain, digest), signature).is_ok())
}

fn message(domain: SignatureDomain, digest: &[u8; DIGEST_BYTES]) -> Vec<u8> {
    [domain.prefix(), digest].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payload_signatures_are_cached_up_to_limit() {
        let signer = NodeSigner::from_seed(&[1; 32]).unwrap();
        for digest in [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 8].map(|byte| [byte; 32]) {
            let signature = signer.sign_payload(&digest).unwrap();
            assert!(verify(
                &signer.public_key(),
                SignatureDomain::Payload,
                &digest,
                &signature
            ));
        }
        let cache = signer.cache.lock().unwrap();
        let cache: Vec<u8> = cache.iter().map(|(digest, _)| digest[0]).collect();
        assert_eq!(cache, [3, 4, 5, 6, 7, 8, 9, 10]);
    }

    #[test]
    fn verification_needs_matching_key_and_digest() {
        let signer = NodeSigner::from_seed(&[1; 32]).unwrap();
        let other = NodeSigner::from_seed(&[2; 32]).unwrap();
        let digest = [3; 32];
        let signature = signer.sign(SignatureDomain::Envelope, &digest).unwrap();
        assert!(verify(
            &signer.public_key(),
            SignatureDomain::Envelope,
            &digest,
            &signature
        ));
        assert!(!verify(
            &other.public_key(),
            SignatureDomain::Envelope,
            &digest,
            &signature
        ));
        assert!(!verify(
            &signer.public_key(),
            SignatureDomain::Envelope,
            &[4; 32],
            &signature
        ));
        for index in 0..SIGNATURE_BYTES {
            let mut changed = signature;
            changed[index] ^= 1;
            assert!(!verify(
                &signer.public_key(),
                SignatureDomain::Envelope,
                &digest,
                &changed
            ));
        }
        assert!(!verify(
            &PublicKey([0xff; 32]),
            SignatureDomain::Envelope,
            &digest,
            &signature
        ));
    }

    #[test]
    fn signature_covers_domain() {
        let signer = NodeSigner::from_seed(&[1; 32]).unwrap();
        let pair = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
        let bare: [u8; 64] = pair.sign(&[3; 32]).as_ref().try_into().unwrap();
        assert!(!verify(
            &signer.public_key(),
            SignatureDomain::Envelope,
            &[3; 32],
            &bare
        ));
    }

    #[test]
    fn invalid_key_is_rejected_and_debug_hides_private_key() {
        assert!(NodeSigner::from_pkcs8(b"not a key").is_err());
        let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
        let signer = NodeSigner::from_pkcs8(pair.to_pkcs8().unwrap().as_ref()).unwrap();
        assert_eq!(
            signer.public_key(),
            NodeSigner::from_seed(&[7; 32]).unwrap().public_key()
        );
        assert!(!format!("{signer:?}").contains("0707"));
    }
}
