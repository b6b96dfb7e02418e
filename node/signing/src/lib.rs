//! Parsed RSA and P-256 keys for signing and verifying with SHA-256. RSA keys can also decrypt.
//!
//! SAML and OpenID Connect share these types. This crate does no I/O and reads no clock. The
//! cryptographic library supplies the randomness for signatures.

pub mod pem;
mod private_key;
mod public_key;

pub use private_key::{PrivateKey, PrivateKeyError};
pub use public_key::{PublicKey, PublicKeyComponents};

/// The type of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// RSA, for signing and encryption.
    Rsa,
    /// EC P-256, for signing only.
    P256,
}
