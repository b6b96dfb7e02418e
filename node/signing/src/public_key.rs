//! Public keys and their components.

use std::fmt;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ParsedPublicKey, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
};

use crate::KeyKind;

/// The accepted sizes of an RSA modulus.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;

/// The components of a public key, as big-endian bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PublicKeyComponents {
    /// An RSA key, without leading zeros.
    Rsa {
        /// `n`.
        modulus: Vec<u8>,
        /// `e`.
        exponent: Vec<u8>,
    },
    /// A point on the curve.
    P256 {
        /// The first coordinate.
        x: [u8; 32],
        /// The second coordinate.
        y: [u8; 32],
    },
}

/// A public key that verifies signatures with SHA-256.
#[derive(Clone)]
pub struct PublicKey {
    components: PublicKeyComponents,
    parsed: ParsedPublicKey,
}

impl PublicKey {
    /// Creates a key from its components. Returns `None` if they are invalid, or an RSA key is
    /// outside 2048 to 8192 bits.
    #[must_use]
    pub fn new(components: PublicKeyComponents) -> Option<Self> {
        let parsed = match &components {
            PublicKeyComponents::Rsa { modulus, exponent } => {
                let zeros = usize::try_from(modulus.first()?.leading_zeros()).ok()?;
                if !RSA_BITS.contains(&(modulus.len() * 8 - zeros)) {
                    return None;
                }
                let (n, e) = (modulus, exponent);
                let der = RsaPublicKeyComponents { n, e }.as_der().ok()?;
                ParsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, der.as_ref())
            }
            PublicKeyComponents::P256 { x, y } => {
                let point = [&[4], x.as_slice(), y.as_slice()].concat();
                ParsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point)
            }
        };
        Some(Self {
            components,
            parsed: parsed.ok()?,
        })
    }

    /// Returns the key type, which determines the algorithm.
    #[must_use]
    pub fn kind(&self) -> KeyKind {
        match self.components {
            PublicKeyComponents::Rsa { .. } => KeyKind::Rsa,
            PublicKeyComponents::P256 { .. } => KeyKind::P256,
        }
    }

    /// Returns the components of the key.
    #[must_use]
    pub fn components(&self) -> &PublicKeyComponents {
        &self.components
    }

    /// Verifies a signature. An ECDSA signature is `r` followed by `s`, 64 bytes in total.
    #[must_use]
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        self.parsed.verify_sig(message, signature).is_ok()
    }
}

impl PartialEq for PublicKey {
    fn eq(&self, other: &Self) -> bool {
        self.components == other.components
    }
}

impl Eq for PublicKey {}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({:?})", self.kind())
    }
}
