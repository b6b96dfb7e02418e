//! Keys that sign and verify, parsed once: RSA and EC P-256, both with SHA-256. An RSA key also decrypts.
//!
//! SAML and OpenID Connect share them. Nothing here opens a file or a connection or reads a clock. The cryptographic
//! library draws the random numbers that signatures need.

pub mod pem;
mod private_key;
mod public_key;

pub use private_key::{PrivateKey, PrivateKeyError};
pub use public_key::{PublicKey, PublicKeyComponents};

/// What a key can be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// Signs and encrypts.
    Rsa,
    /// Signs only.
    P256,
}
